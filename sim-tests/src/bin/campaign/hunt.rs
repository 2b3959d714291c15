//! The command `bugs`: searches for planted bugs.
//!
//! A bug is found by a seed that fails with it and passes without it.

use std::collections::BTreeSet;

use crate::planted::BUGS;
use shardforge_core::probe;

use crate::attack::{Target, attack_all, clean_runs};
use crate::case::{Case, list};
use crate::runner::Runner;
use crate::{Fallible, Seeds};

/// The least distance between the first seeds of two ranges.
const RANGE_DISTANCE: u32 = 100_000;

#[derive(clap::Args)]
pub(crate) struct Hunt {
    /// Such as B07. By default all.
    #[arg(value_parser = bug_number)]
    bugs: Vec<u16>,
    #[command(flatten)]
    seeds: Seeds,
    /// The number of disjoint ranges of seeds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    ranges: u8,
}

pub(crate) fn bug_number(name: &str) -> Result<u16, &'static str> {
    let number = name.trim_start_matches('B').parse().ok();
    let known = number.filter(|number| BUGS.iter().any(|bug| bug.number == *number));
    known.ok_or("sim-tests/src/bin/campaign/planted.rs lists the planted bugs")
}

/// The search for one bug in one range.
struct Attempt {
    /// The number of seeds that it has needed, and the checker.
    found: Option<(u64, String)>,
    /// The time of all seeds up to that one, also of those that the search has skipped.
    processor_s: f64,
    /// Whether a seed fails without the bug too.
    is_unclean: bool,
}

impl Hunt {
    fn attempts(&self, runner: &Runner, bugs: &[u16], range: u8) -> Fallible<Vec<Attempt>> {
        let offset = u64::from(range) * u64::from(RANGE_DISTANCE.max(self.seeds.count.get()));
        let cases = Vec::from_iter(self.seeds.range().map(|seed| self.seeds.case(seed + offset)));
        let clean = clean_runs(runner, &cases)?;
        let mut targets =
            Vec::from_iter(bugs.iter().map(|own| Target::new(*own, probe::of_bug(*own), &clean)));
        attack_all(runner, &mut targets, &clean, |case, bug| Case { bug, ..case })?;
        let attempt = |Target { found, .. }| {
            let needed = &clean[..found.as_ref().map_or(clean.len(), |own| own.0 + 1)];
            let checker = found.as_ref().and_then(|own| own.1.split(':').next());
            Attempt {
                found: checker.map(|own| (needed.len() as u64, own.to_owned())),
                processor_s: needed.iter().map(|own| own.1.processor_s).sum(),
                is_unclean: clean.len() < cases.len(),
            }
        };
        Ok(targets.into_iter().map(attempt).collect())
    }

    pub(crate) fn run(self) -> Fallible<bool> {
        let runner = self.seeds.runner()?;
        let chosen =
            BUGS.iter().filter(|bug| self.bugs.is_empty() || self.bugs.contains(&bug.number));
        let (numbers, mut attempts) =
            (Vec::from_iter(chosen.clone().map(|bug| bug.number)), Vec::new());
        for range in 0..self.ranges {
            attempts.extend(self.attempts(&runner, &numbers, range)?);
        }
        println!("| bug | seeds | processor s | checkers |\n|---|---|---|---|");
        for (at, bug) in chosen.enumerate() {
            let own = Vec::from_iter(attempts.iter().skip(at).step_by(numbers.len()));
            let seeds = own
                .iter()
                .map(|own| own.found.as_ref().map_or("-".to_owned(), |found| found.0.to_string()));
            let times = own.iter().map(|own| own.processor_s.ceil());
            let checkers =
                BTreeSet::from_iter(own.iter().flat_map(|own| &own.found).map(|found| &found.1));
            let cells = [list(seeds), list(times), list(checkers)].join(" | ").replace(',', " ");
            println!("| B{:02} {} | {cells} |", bug.number, bug.what);
        }
        let missed = attempts.iter().filter(|own| own.found.is_none()).count();
        attempts.sort_by_key(|own| (own.found.is_none(), (own.processor_s * 1e3) as u64));
        let [median, worst] = [attempts.len() / 2, attempts.len() - 1].map(|at| {
            let bound = if attempts[at].found.is_none() { "more than " } else { "" };
            format!("{bound}{:.1} s", attempts[at].processor_s)
        });
        println!("\n{missed} of {} searches have missed their bug", attempts.len());
        println!("processor time until a bug is found: median {median}, worst {worst}");
        Ok(missed == 0 && !attempts.iter().any(|own| own.is_unclean))
    }
}
