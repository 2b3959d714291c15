//! The command `run`: new seeds, variants of those that have reached something new, and a report of the failures.

use std::collections::BTreeMap;

use shardforge_core::base::map::stable_hash;
use shardforge_core::base::rng::Rng;

use crate::case::{Case, Outcome, cause};
use crate::reach::Reach;
use crate::runner::{Progress, Runner};
use crate::worker::PROCESS;
use crate::{Fallible, Seeds};

/// The new seeds of a round. Variants depend only on earlier rounds, so the number of cores does not change them.
const ROUND_SEEDS: u64 = 200;
/// A round has one variant for so many new seeds.
const SEEDS_PER_VARIANT: usize = 4;
/// Variants come from this many of the last kept runs. What is reached late is rare.
const PARENTS: usize = 32;
/// The processor seconds for shrinking one failure.
const SHRINK_SECONDS_MAX: u64 = 900;

#[derive(clap::Args)]
pub(crate) struct Search {
    #[command(flatten)]
    seeds: Seeds,
    /// Fails if no run has hit some mark.
    #[arg(long)]
    all_marks: bool,
    /// Runs only the seeds themselves.
    #[arg(long)]
    no_variants: bool,
    /// Only lists the failures.
    #[arg(long)]
    no_shrink: bool,
    /// Switches a planted bug on, such as B07.
    #[arg(long, value_parser = crate::planted::bug_number)]
    bug: Option<u16>,
}

#[derive(Default)]
struct Tally {
    runs: usize,
    sums: Outcome,
    reach: Reach,
    kept: Vec<Case>,
    failures: BTreeMap<String, Vec<(Case, Outcome)>>,
}

impl Tally {
    fn add(&mut self, case: Case, outcome: Outcome) {
        self.runs += 1;
        self.sums.undecided += outcome.undecided;
        self.sums.committed += outcome.committed;
        self.sums.simulated_s += outcome.simulated_s;
        self.sums.processor_s += outcome.processor_s;
        match &outcome.failure {
            Some(failure) => self.failures.entry(cause(failure)).or_default().push((case, outcome)),
            None if self.reach.add(&outcome) => self.kept.push(case),
            None => {}
        }
    }

    fn variant(&self, rng: &mut Rng) -> Option<Case> {
        let parent = rng.pick(&self.kept[self.kept.len().saturating_sub(PARENTS)..])?;
        Some(Case { variant: Some(rng.between(1, u32::MAX.into()) as u32), ..parent.clone() })
    }
}

impl Search {
    fn explore(&self, runner: &Runner) -> Fallible<Tally> {
        let range = self.seeds.range();
        let count = self.seeds.count.get();
        let mut tally = Tally::default();
        let mut rng = Rng::stream(range.start, "variants");
        let progress = Progress::of(count as usize);
        println!("seeds {} to {}", range.start, range.end - 1);
        for first in range.clone().step_by(ROUND_SEEDS as usize) {
            let seeds = first..range.end.min(first + ROUND_SEEDS);
            let mut cases = Vec::from_iter(
                seeds.map(|seed| Case { bug: Vec::from_iter(self.bug), ..self.seeds.case(seed) }),
            );
            let variants = if self.no_variants { 0 } else { cases.len() / SEEDS_PER_VARIANT };
            cases.extend((0..variants).filter_map(|_| tally.variant(&mut rng)));
            let outcomes = runner.each(&cases, |case| {
                let outcome = runner.run(case)?;
                outcome.failure.iter().for_each(|what| eprintln!("{}: {what}", case.arguments()));
                if 0 < outcome.undecided {
                    eprintln!("{}: a history is undecided", case.arguments());
                }
                if case.variant.is_none() {
                    progress.count();
                }
                Ok(outcome)
            })?;
            cases.into_iter().zip(outcomes).for_each(|(case, outcome)| tally.add(case, outcome));
        }
        Ok(tally)
    }

    /// Describes the failures of one cause. Shrinks the one that takes the least time.
    fn describe(&self, runner: &Runner, cause: &str, all: &[(Case, Outcome)]) -> Fallible<String> {
        let cheapest = all.iter().min_by(|a, b| a.1.processor_s.total_cmp(&b.1.processor_s));
        let (case, outcome) = cheapest.ok_or("a cause has no failure")?;
        let example = outcome.failure.as_deref().unwrap_or(cause);
        let head = format!("\n{} times {example}\nThe whole run: {}\n", all.len(), case.command());
        if self.no_shrink || cause.starts_with(PROCESS) {
            return Ok(head);
        }
        eprintln!("shrinking {}", case.arguments());
        let page =
            self.seeds.folder.join(format!("{:08x}.html", stable_hash(cause.as_bytes()) as u32));
        let mut replay = runner.replay(case, SHRINK_SECONDS_MAX);
        let shown = replay.args(["--shrink", "--html"]).arg(&page).output()?;
        Ok(match shown.status.code() {
            Some(1) => {
                format!("{head}{}Page: {}\n", String::from_utf8(shown.stdout)?, page.display())
            }
            _ => format!("{head}Shrinking has ended with {}.\n", shown.status),
        })
    }

    pub(crate) fn run(self) -> Fallible<bool> {
        let runner = self.seeds.runner()?;
        let folder = &self.seeds.folder;
        let Tally { runs, sums, reach, kept, failures } = self.explore(&runner)?;
        let Outcome { committed, undecided, simulated_s, processor_s, .. } = sums;
        let failed: usize = failures.values().map(Vec::len).sum();
        println!(
            "{runs} runs, {failed} failed, {processor_s:.0} processor s. The passing runs have {committed} \
             transactions, {simulated_s:.0} simulated s and {undecided} undecided histories."
        );
        let kept = String::from_iter(kept.iter().map(|case| case.arguments() + "\n"));
        std::fs::write(folder.join("kept.txt"), kept)?;
        let lacks_marks = !reach.report_marks() && self.all_marks;
        if lacks_marks {
            println!("The campaign fails, because --all-marks requires these marks.");
        }
        reach.report_lines(folder)?;
        let causes = Vec::from_iter(failures);
        let text =
            runner.each(&causes, |(cause, all)| self.describe(&runner, cause, all))?.concat();
        print!("{text}");
        std::fs::write(folder.join("failures.txt"), text)?;
        Ok(failed == 0 && !lacks_marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_that_differ_in_numbers_have_one_cause() {
        assert_eq!(cause("Lease: n1 serves s4 at 3.2"), cause("Lease: n3 serves s12 at 9.0"));
        assert_ne!(cause("Lease: n1 serves s4"), cause("Lease: n1 votes in s4"));
    }

    #[test]
    fn variants_come_from_runs_that_reach_something_new() {
        let mut tally = Tally::default();
        let mut rng = Rng::new(1);
        for (seed, mark) in [(1, "a"), (2, "a"), (3, "b")] {
            let outcome = Outcome { marks: [mark.to_owned()].into(), ..Outcome::default() };
            tally.add(Case { seed, ..Case::default() }, outcome);
        }
        let parents = (0..50).map(|_| tally.variant(&mut rng).unwrap().seed);
        assert_eq!(std::collections::BTreeSet::from_iter(parents), [1, 3].into());
    }
}
