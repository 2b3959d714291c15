//! The command `mutants`: draws mutants, and runs seeds against each.
//!
//! The seeds first run without a mutant. A mutant whose probe such a run has not reached would give the same run, so it skips that seed.

use std::collections::BTreeMap;
use std::path::PathBuf;

use shardforge_core::base::map::stable_hash;

use crate::case::{Case, Outcome};
use crate::probes::{self, ProbeSite};
use crate::runner::Runner;
use crate::{Fallible, Seeds};

/// The share of the mutants that must be found, apart from harmless ones.
const FOUND_PERCENT_MIN: usize = 90;
/// A mutant counts as endless if its run takes so many times longer. The time of a seed is rounded up to whole seconds.
const SLOWDOWN_MAX: u64 = 15;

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

/// Returns whether a seed finds the mutant, and a description.
fn attack(runner: &Runner, mutant: u16, clean: &[(Case, Outcome)]) -> Fallible<(bool, String)> {
    let (mut reached, mut changed) = (0, 0);
    for (case, before) in clean.iter().filter(|(_, own)| own.probes.contains(mutant)) {
        let case = Case { mutant: Some(mutant), ..case.clone() };
        let after = runner.run_within(&case, SLOWDOWN_MAX * before.processor_s.ceil() as u64)?;
        if let Some(failure) = after.failure {
            return Ok((true, format!("found by {}: {failure}", case.arguments())));
        }
        reached += 1;
        changed += usize::from(before.trace_hash != after.trace_hash);
    }
    Ok((
        false,
        format!(
            "mutant {mutant} survives: it acts in {reached} seeds, and changes {changed} traces"
        ),
    ))
}

impl Mutants {
    pub(crate) fn run(self) -> Fallible<bool> {
        let (sites, runner) = (probes::required()?, self.seeds.runner()?);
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
        eprintln!("running {} seeds without a mutant", cases.len());
        let runs = runner.each(&cases, |case| Ok((case.clone(), runner.run(case)?)))?;
        let (mut clean, unclean): (Vec<_>, Vec<_>) =
            runs.into_iter().partition(|(_, own)| own.failure.is_none());
        unclean.iter().for_each(|(case, _)| println!("Fails without a mutant: {}", case.command()));
        clean.sort_by_key(|(_, own)| own.processor_s as u64);
        let results = runner.each(&mutants, |(name, site)| {
            let (is_found, text) = attack(&runner, site.number, &clean)?;
            println!("{name}\n    line {}, {text}", site.lines[0]);
            Ok(is_found)
        })?;
        let found = results.iter().filter(|is_found| **is_found).count();
        println!("{found} of {} mutants were found", results.len());
        Ok(0 < drawn && unclean.is_empty() && FOUND_PERCENT_MIN * results.len() <= 100 * found)
    }
}
