//! Runs seeds against many mutants or planted bugs.
//!
//! The seeds first run without them. A target whose probe such a run has not reached would give the same run, so it skips that seed.
//! The more seeds a target has survived, the more likely its next run passes. So these targets share their runs.

use std::collections::{BTreeMap, VecDeque};

use crate::Fallible;
use crate::case::{Case, Outcome};
use crate::runner::{Progress, Runner};

/// A run counts as endless if it takes so many times longer than without a target. That time is rounded up to whole seconds.
const SLOWDOWN_MAX: u64 = 15;
/// The most targets of one run.
const GROUP_MAX: usize = 32;

/// A seed without a target, and its outcome.
pub(crate) type CleanRun = (Case, Outcome);

/// A mutant or a planted bug, and what the runs have shown so far.
#[derive(Default)]
pub(crate) struct Target {
    pub(crate) number: u16,
    /// The positions of the seeds in which it acts, and which have not run against it.
    untried: VecDeque<usize>,
    /// The number of seeds that have run against it.
    pub(crate) tried: usize,
    /// The position of the seed that has found it, and the failure.
    pub(crate) found: Option<(usize, String)>,
}

impl Target {
    pub(crate) fn new(number: u16, probe: u16, clean: &[CleanRun]) -> Self {
        let mut target = Self { number, ..Self::default() };
        target.add_seeds(probe, clean, 0);
        target
    }

    /// Adds the seeds from the position `first` on that reach its probe.
    pub(crate) fn add_seeds(&mut self, probe: u16, clean: &[CleanRun], first: usize) {
        self.untried.extend((first..clean.len()).filter(|at| clean[*at].1.probes.contains(probe)));
    }
}

/// Returns the runs that pass, and prints the others.
pub(crate) fn clean_runs(runner: &Runner, cases: &[Case]) -> Fallible<Vec<CleanRun>> {
    let first = cases.first().map(Case::arguments).unwrap_or_default();
    eprintln!("running {} seeds of the unchanged code, from {first}", cases.len());
    let progress = Progress::of(cases.len());
    let mut runs = runner
        .each(cases, |case| Ok((case.clone(), runner.run(case).inspect(|_| progress.count())?)))?;
    for (case, outcome) in runs.extract_if(.., |run| run.1.failure.is_some()) {
        println!(
            "The unchanged code fails: {}\n  {}",
            case.command(),
            outcome.failure.unwrap_or_default()
        );
    }
    Ok(runs)
}

/// The targets that a run has found, each with its failure.
type Finds = Vec<(u16, String)>;

/// Runs a seed with several targets at once. After a failure it runs each half, so only a single target counts as found.
fn attack(run: &impl Fn(&[u16]) -> Fallible<Option<String>>, targets: &[u16]) -> Fallible<Finds> {
    let Some(failure) = run(targets)? else { return Ok(Vec::new()) };
    if let [target] = targets {
        return Ok(vec![(*target, failure)]);
    }
    let (first, second) = targets.split_at(targets.len() / 2);
    Ok([attack(run, first)?, attack(run, second)?].concat())
}

/// Returns the next runs: the position of a seed, and its targets. Shared runs have at most `width` seeds.
fn next_runs(targets: &mut [Target], width: usize) -> Vec<(usize, Vec<u16>)> {
    let are_alone = targets.iter().any(|target| target.tried == 0 && !target.untried.is_empty());
    let first =
        targets.iter().filter_map(|target| target.untried.front().copied()).min().unwrap_or(0);
    let mut seeds = BTreeMap::<_, Vec<_>>::new();
    for target in targets {
        while let Some(seed) = target
            .untried
            .pop_front_if(|seed| if are_alone { target.tried == 0 } else { *seed < first + width })
        {
            seeds.entry(seed).or_default().push((target.tried, target.number));
            target.tried += 1;
        }
    }
    let mut runs = Vec::new();
    for (seed, mut all) in seeds {
        all.sort_unstable();
        while let Some((survived, _)) = all.first() {
            let size = (2 * survived + 1).min(GROUP_MAX).min(all.len());
            runs.push((seed, all.drain(..size).map(|tried_target| tried_target.1).collect()));
        }
    }
    runs
}

/// Runs the seeds in their order, until each target is found or has no seed left. `with` adds targets to a run.
pub(crate) fn attack_all(
    runner: &Runner,
    targets: &mut [Target],
    clean: &[CleanRun],
    with: fn(Case, Vec<u16>) -> Case,
) -> Fallible<()> {
    while targets.iter().any(|target| !target.untried.is_empty()) {
        let runs = next_runs(targets, runner.jobs.get());
        let finds = runner.each(&runs, |(seed, numbers)| {
            let (case, before) = &clean[*seed];
            let seconds = SLOWDOWN_MAX * before.processor_s.ceil() as u64;
            let run = |group: &[u16]| {
                Ok(runner.run_within(&with(case.clone(), group.into()), seconds)?.failure)
            };
            attack(&run, numbers)
        })?;
        for ((seed, _), finds) in runs.into_iter().zip(finds) {
            for target in targets.iter_mut().filter(|target| target.found.is_none()) {
                let Some((_, failure)) = finds.iter().find(|find| find.0 == target.number) else {
                    continue;
                };
                eprintln!(
                    "{}: {failure}",
                    with(clean[seed].0.clone(), vec![target.number]).arguments()
                );
                (target.found, target.untried) = (Some((seed, failure.clone())), VecDeque::new());
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mutant_that_fails_alone_is_found() {
        let fails =
            |targets: &[u16]| targets.contains(&3) || targets.contains(&5) && targets.contains(&6);
        let run = |targets: &[u16]| Ok(fails(targets).then(String::new));
        assert_eq!(attack(&run, &[1, 2, 3, 4, 5, 6, 7]).unwrap(), [(3, String::new())]);
    }

    #[test]
    fn mutants_share_a_run_after_their_first_seeds() {
        let mut targets = [(1, [0, 2, 3]), (2, [0, 1, 2])].map(|(number, seeds)| Target {
            number,
            untried: seeds.into(),
            ..Target::default()
        });
        assert_eq!(next_runs(&mut targets, 1), [(0, vec![1]), (0, vec![2])]);
        assert_eq!(next_runs(&mut targets, 1), [(1, vec![2])]);
        assert_eq!(next_runs(&mut targets, 1), [(2, vec![1, 2])]);
        assert_eq!(next_runs(&mut targets, 1), [(3, vec![1])]);
    }
}
