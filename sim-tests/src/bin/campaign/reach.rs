//! The marks and lines that the runs of a campaign have reached.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::Fallible;
use crate::case::{Outcome, list};
use crate::probes::{self, ProbeSet};

#[derive(Default)]
pub(crate) struct Reach {
    marks: BTreeSet<String>,
    probes: ProbeSet,
}

impl Reach {
    /// Returns whether the run has reached something new.
    pub(crate) fn add(&mut self, outcome: &Outcome) -> bool {
        let before = self.marks.len();
        self.marks.extend(outcome.marks.iter().cloned());
        self.probes.add(&outcome.probes) || before < self.marks.len()
    }

    /// Prints the marks that no run has hit. Returns whether all were hit.
    pub(crate) fn report_marks(&self) -> bool {
        let all = shardforge_harness::scenario::all_marks();
        let missed = Vec::from_iter(all.iter().filter(|mark| !self.marks.contains(**mark)));
        println!("{} of {} marks were hit by passing runs", all.len() - missed.len(), all.len());
        if !missed.is_empty() && !self.marks.is_empty() {
            println!("  not hit: {}", list(&missed).replace(',', ", "));
        }
        missed.is_empty()
    }

    /// Prints the line coverage of each module, if the build has probes. Writes the other lines to `uncovered.txt`.
    pub(crate) fn report_lines(&self, folder: &Path) -> Fallible<()> {
        let sites = probes::sites()?;
        let mut modules = BTreeMap::<_, (usize, usize)>::new();
        let mut missed = BTreeMap::<_, BTreeSet<u32>>::new();
        for site in sites.iter().filter(|site| site.change.is_none() && !site.lines.is_empty()) {
            let module = site.file.split('/').skip_while(|part| *part != "src").nth(1);
            let (covered, all) = modules.entry(module.unwrap_or("")).or_default();
            *all += site.lines.len();
            match self.probes.contains(site.number) {
                true => *covered += site.lines.len(),
                false => {
                    missed.entry((&site.file, &site.function)).or_default().extend(&site.lines)
                }
            }
        }
        for (module, (covered, all)) in &modules {
            let percent = 100.0 * *covered as f64 / *all as f64;
            println!("{module:8} {percent:5.1} % of {all} lines");
        }
        if !sites.is_empty() {
            let rows = missed
                .iter()
                .map(|((file, name), lines)| format!("{file} {name} {}\n", list(lines)));
            let path = folder.join("uncovered.txt");
            std::fs::write(&path, String::from_iter(rows))?;
            println!("The other lines are in {}.", path.display());
        }
        Ok(())
    }
}
