//! The command `mutants`: draws mutants, and runs seeds against each.

use std::collections::BTreeMap;
use std::path::PathBuf;

use shardforge_core::base::map::stable_hash;

use crate::attack::{Target, attack_all, clean_runs};
use crate::case::Case;
use crate::probes::{self, ProbeSite};
use crate::{Fallible, Seeds};

/// The share of the mutants that must be found, apart from harmless ones.
const FOUND_PERCENT_MIN: usize = 90;

#[derive(clap::Args)]
pub(crate) struct Mutants {
    #[command(flatten)]
    seeds: Seeds,
    /// The number of mutants.
    #[arg(long, default_value_t = 150)]
    mutants: usize,
    /// Another number draws other mutants.
    #[arg(long, default_value_t = 1)]
    draw: u64,
    /// Draws only mutants whose names contain this text.
    #[arg(long, default_value = "core/kv/")]
    only: String,
    /// The names of harmless mutants, each with its reason in the next line. They do not run.
    #[arg(long, default_value = "sim-tests/harmless-mutants.txt")]
    harmless: PathBuf,
}

/// Returns the mutants with their names. A name has no line number, so it survives most changes of its file.
fn named(sites: &[ProbeSite]) -> Vec<(String, &ProbeSite)> {
    let mut counts = BTreeMap::new();
    let named = sites.iter().filter_map(|site| {
        let name = format!("{} {} {}", site.file, site.function, site.change.as_ref()?);
        let count = *counts.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1);
        Some((if count == 1 { name } else { format!("{name} #{count}") }, site))
    });
    named.collect()
}

impl Mutants {
    pub(crate) fn run(self) -> Fallible<bool> {
        let sites = probes::required()?;
        let runner = self.seeds.runner()?;
        let harmless = std::fs::read_to_string(&self.harmless)
            .map_err(|error| format!("{}: {error}", self.harmless.display()))?;
        let mut mutants = named(&sites);
        mutants.retain(|(name, _)| name.contains(&self.only));
        let all = mutants.len();
        mutants.sort_by_cached_key(|(name, _)| {
            stable_hash(format!("{} {name}", self.draw).as_bytes())
        });
        mutants.truncate(self.mutants);
        let drawn = mutants.len();
        mutants.retain(|(name, _)| !harmless.lines().any(|line| line == name));
        println!("{drawn} of {all} mutants; {} are listed as harmless", drawn - mutants.len());

        let cases = Vec::from_iter(self.seeds.range().map(|seed| self.seeds.case(seed)));
        let mut clean = clean_runs(&runner, &cases)?;
        clean.sort_by(|a, b| a.1.processor_s.total_cmp(&b.1.processor_s));
        let mut targets = Vec::from_iter(
            mutants.iter().map(|(_, site)| Target::new(site.number, site.number, &clean)),
        );
        attack_all(&runner, &mut targets, &clean, |case, mutant| Case { mutant, ..case })?;
        for ((name, site), Target { number, tried, found, .. }) in mutants.iter().zip(&targets) {
            let result = match found {
                Some((at, failure)) => format!("is found by {}: {failure}", clean[*at].0.seed),
                None => format!("survives: it acts in {tried} seeds"),
            };
            println!("{name}\n    line {}, mutant {number} {result}", site.lines[0]);
        }
        let found = targets.iter().filter(|target| target.found.is_some()).count();
        println!("{found} of {} mutants were found", targets.len());
        Ok(0 < drawn
            && clean.len() == cases.len()
            && FOUND_PERCENT_MIN * targets.len() <= 100 * found)
    }
}
