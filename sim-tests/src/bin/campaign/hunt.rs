//! The command `bugs`: searches for planted bugs.
//!
//! A bug is found by a seed that fails with it and passes without it.

use std::collections::BTreeSet;

use sim_tests::planted::BUGS;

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
    known.ok_or("sim-tests/src/planted.rs lists the planted bugs")
}

/// The search for one bug in one range.
struct Attempt {
    /// The number of seeds that it has needed, and the checker.
    found: Option<(u64, String)>,
    processor_s: f64,
    /// Whether a seed fails without the bug too.
    is_unclean: bool,
}

impl Hunt {
    fn attempt(&self, runner: &Runner, bug: u16, range: u8) -> Fallible<Attempt> {
        let offset = u64::from(range) * u64::from(RANGE_DISTANCE.max(self.seeds.count.get()));
        let mut attempt = Attempt { found: None, processor_s: 0.0, is_unclean: false };
        for (tried, seed) in (1..).zip(self.seeds.range()) {
            let clean = self.seeds.case(seed + offset);
            let case = Case { bug: Some(bug), ..clean.clone() };
            let outcome = runner.run(&case)?;
            attempt.processor_s += outcome.processor_s;
            let Some(failure) = outcome.failure else { continue };
            if let Some(failure) = runner.run(&clean)?.failure {
                println!("Fails without a planted bug: {}\n  {failure}", clean.command());
                attempt.is_unclean = true;
                continue;
            }
            eprintln!("{}: {failure}", case.arguments());
            attempt.found = failure.split(':').next().map(|checker| (tried, checker.to_owned()));
            break;
        }
        Ok(attempt)
    }

    pub(crate) fn run(self) -> Fallible<bool> {
        let runner = self.seeds.runner()?;
        let chosen =
            BUGS.iter().filter(|bug| self.bugs.is_empty() || self.bugs.contains(&bug.number));
        let jobs = chosen.clone().flat_map(|bug| (0..self.ranges).map(|range| (bug.number, range)));
        let mut attempts = runner
            .each(&Vec::from_iter(jobs), |(bug, range)| self.attempt(&runner, *bug, *range))?;
        println!("| bug | seeds | processor s | checkers |\n|---|---|---|---|");
        for (bug, own) in chosen.zip(attempts.chunks(self.ranges.into())) {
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
