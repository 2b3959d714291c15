//! The command `bugs`: searches for planted bugs.
//!
//! A bug is found by a seed that fails with it and passes without it. The search begins with the workloads that the bug's file
//! names, and continues with drawn ones.

use std::collections::{BTreeMap, BTreeSet};

use shardforge_core::probe;

use crate::attack::{Target, attack_all, clean_runs};
use crate::case::{Case, list};
use crate::planted::{self, Bug};
use crate::runner::Runner;
use crate::{Fallible, Seeds};

/// The least distance between the first seeds of two ranges.
const RANGE_DISTANCE: u32 = 100_000;
/// The most seeds that run with the workloads of a bug's file.
const CHOSEN_SEEDS_MAX: usize = 64;

#[derive(clap::Args)]
#[command(mut_arg("count", |seeds| seeds.default_value("600")))]
pub(crate) struct Hunt {
    /// Numbers such as B07, names of bugs, or subjects such as `raft`. By default all.
    bugs: Vec<String>,
    #[command(flatten)]
    seeds: Seeds,
    /// The number of disjoint ranges of seeds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    ranges: u8,
}

/// The search for one bug in one range.
#[derive(Default)]
struct Attempt {
    /// The checker that has found it.
    checker: Option<String>,
    /// The number of seeds up to that one, also of those that the search has skipped.
    seeds: usize,
    /// The time of these seeds without the bug.
    processor_s: f64,
    /// Whether a seed fails without the bug too.
    is_unclean: bool,
}

/// Runs cases until all `bugs` are found, and adds the results to their attempts.
fn search(
    runner: &Runner,
    cases: &[Case],
    bugs: &[u16],
    attempts: &mut BTreeMap<u16, Attempt>,
) -> Fallible<()> {
    let mut targets =
        Vec::from_iter(bugs.iter().map(|bug| Target::new(*bug, probe::of_bug(*bug), &[])));
    let mut clean = Vec::new();
    let mut is_unclean = false;
    for batch in cases.chunks(runner.jobs.get()) {
        if targets.iter().all(|target| target.found.is_some()) {
            break;
        }
        let first = clean.len();
        clean.extend(clean_runs(runner, batch)?);
        is_unclean |= clean.len() < first + batch.len();
        for target in targets.iter_mut().filter(|target| target.found.is_none()) {
            target.add_seeds(probe::of_bug(target.number), &clean, first);
        }
        attack_all(runner, &mut targets, &clean, |case, bug| Case { bug, ..case })?;
    }
    for Target { number, found, .. } in targets {
        let needed = &clean[..found.as_ref().map_or(clean.len(), |(seed, _)| seed + 1)];
        let attempt = attempts.entry(number).or_default();
        attempt.checker =
            found.and_then(|(_, failure)| failure.split(':').next().map(str::to_owned));
        attempt.seeds += needed.len();
        attempt.processor_s += needed.iter().map(|(_, outcome)| outcome.processor_s).sum::<f64>();
        attempt.is_unclean |= is_unclean;
    }
    Ok(())
}

impl Hunt {
    /// Searches one range of seeds. Returns the attempts by the numbers of their bugs.
    fn attempts(
        &self,
        runner: &Runner,
        bugs: &[Bug],
        range: u8,
    ) -> Fallible<BTreeMap<u16, Attempt>> {
        let offset = u64::from(range) * u64::from(RANGE_DISTANCE.max(self.seeds.count.get()));
        let cases = Vec::from_iter(self.seeds.range().map(|seed| self.seeds.case(seed + offset)));
        let mut attempts =
            BTreeMap::from_iter(bugs.iter().map(|bug| (bug.number, Attempt::default())));

        // `--extras` replaces the workloads of the files.
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for bug in bugs.iter().filter(|bug| bug.extras.is_some() && self.seeds.extras.is_none()) {
            groups.entry(&bug.extras).or_default().push(bug.number);
        }
        for (extras, numbers) in groups {
            let with_extras = |case: &Case| Case { extras: extras.clone(), ..case.clone() };
            let chosen = Vec::from_iter(cases.iter().take(CHOSEN_SEEDS_MAX).map(with_extras));
            search(runner, &chosen, &numbers, &mut attempts)?;
        }

        let missing = attempts.iter().filter(|(_, attempt)| attempt.checker.is_none());
        let numbers = Vec::from_iter(missing.map(|(number, _)| *number));
        search(runner, &cases, &numbers, &mut attempts)?;
        Ok(attempts)
    }

    pub(crate) fn run(self) -> Fallible<bool> {
        let bugs = planted::select(&self.bugs)?;
        let runner = self.seeds.runner()?;
        let ranges = (0..self.ranges).map(|range| self.attempts(&runner, &bugs, range));
        let ranges = ranges.collect::<Fallible<Vec<_>>>()?;
        println!("| bug | seeds | processor s | checkers |\n|---|---|---|---|");
        for bug in &bugs {
            let attempts = ranges.iter().map(|attempts| &attempts[&bug.number]);
            let seeds = attempts.clone().map(|attempt| match attempt.checker {
                Some(_) => attempt.seeds.to_string(),
                None => "-".to_owned(),
            });
            let times = attempts.clone().map(|attempt| attempt.processor_s.ceil());
            let checkers = BTreeSet::from_iter(attempts.flat_map(|attempt| &attempt.checker));
            let cells = [list(seeds), list(times), list(checkers)].join(" | ").replace(',', " ");
            println!("| B{:02} {} | {cells} |", bug.number, bug.description);
        }
        let mut attempts = Vec::from_iter(ranges.iter().flat_map(BTreeMap::values));
        let missed = attempts.iter().filter(|attempt| attempt.checker.is_none()).count();
        attempts
            .sort_by_key(|attempt| (attempt.checker.is_none(), (attempt.processor_s * 1e3) as u64));
        let [median, worst] = [attempts.len() / 2, attempts.len() - 1].map(|at| {
            let bound = if attempts[at].checker.is_none() { "more than " } else { "" };
            format!("{bound}{:.1} s", attempts[at].processor_s)
        });
        println!("\n{missed} of {} searches have missed their bug", attempts.len());
        println!("processor time until a bug is found: median {median}, worst {worst}");
        Ok(missed == 0 && !attempts.iter().any(|attempt| attempt.is_unclean))
    }
}
