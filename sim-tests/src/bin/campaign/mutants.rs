//! The command `mutants`: draws mutants, and runs seeds against each.
//!
//! The seeds first run without a mutant. A mutant whose probe such a run has not reached would give the same run, so it skips that seed.
//! Most runs against a mutant that has survived its first seed pass. So these mutants share their runs.

use std::collections::{BTreeMap, VecDeque};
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
/// The most mutants of one run.
const GROUP_MUTANTS_MAX: usize = 32;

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

/// A seed without a mutant, and its outcome.
type CleanRun = (Case, Outcome);

/// A drawn mutant, and what the runs have shown so far.
struct Target<'a> {
    name: String,
    site: &'a ProbeSite,
    /// The positions of the seeds in which it acts, and which have not run against it. The cheapest one is the first.
    untried: VecDeque<usize>,
    /// The number of seeds that have run against it.
    tried: usize,
    is_found: bool,
}

/// The mutants that a run has found, each with its description.
type Finds = Vec<(u16, String)>;

/// Runs a seed with several mutants at once. After a failure it runs each half, so only a single mutant counts as found.
fn attack(run: &impl Fn(&[u16]) -> Fallible<Option<String>>, mutants: &[u16]) -> Fallible<Finds> {
    let Some(failure) = run(mutants)? else { return Ok(Vec::new()) };
    if let [mutant] = mutants {
        return Ok(vec![(*mutant, failure)]);
    }
    let (first, second) = mutants.split_at(mutants.len() / 2);
    Ok([attack(run, first)?, attack(run, second)?].concat())
}

/// Returns the next runs: the position of a seed, and its mutants. Shared runs have at most `width` seeds.
fn next_runs(targets: &mut [Target<'_>], width: usize) -> Vec<(usize, Vec<u16>)> {
    let is_new = |own: &Target<'_>| own.tried == 0 && !own.untried.is_empty();
    let are_alone = targets.iter().any(is_new);
    let first = targets.iter().filter_map(|own| own.untried.front().copied()).min().unwrap_or(0);
    let mut seeds = BTreeMap::<_, Vec<_>>::new();
    for own in targets {
        while let Some(seed) = own
            .untried
            .pop_front_if(|seed| if are_alone { own.tried == 0 } else { *seed < first + width })
        {
            own.tried += 1;
            seeds.entry(seed).or_default().push(own.site.number);
        }
    }
    let size = if are_alone { 1 } else { GROUP_MUTANTS_MAX };
    seeds.iter().flat_map(|(seed, all)| all.chunks(size).map(|own| (*seed, own.to_vec()))).collect()
}

/// Runs the seeds against the mutants until each is found or has no seed left. Prints each result.
fn attack_all(runner: &Runner, targets: &mut [Target<'_>], clean: &[CleanRun]) -> Fallible<()> {
    while targets.iter().any(|own| !own.untried.is_empty()) {
        let finds = runner.each(&next_runs(targets, runner.jobs.get()), |(seed, mutants)| {
            let (case, before) = &clean[*seed];
            let run = |mutants: &[u16]| {
                let case = Case { mutant: mutants.to_vec(), ..case.clone() };
                let seconds = SLOWDOWN_MAX * before.processor_s.ceil() as u64;
                let failure = runner.run_within(&case, seconds)?.failure;
                Ok(failure.map(|failure| format!("found by {}: {failure}", case.arguments())))
            };
            attack(&run, mutants)
        })?;
        let finds = BTreeMap::from_iter(finds.concat());
        for own in targets.iter_mut() {
            if let Some(text) = finds.get(&own.site.number) {
                (own.is_found, own.untried) = (true, VecDeque::new());
                println!(
                    "{}\n    line {}, seed {}, {text}",
                    own.name, own.site.lines[0], own.tried
                );
            }
        }
    }
    for Target { name, site, tried, .. } in targets.iter().filter(|own| !own.is_found) {
        let ProbeSite { number, lines, .. } = site;
        println!(
            "{name}\n    line {}, mutant {number} survives: it acts in {tried} seeds",
            lines[0]
        );
    }
    Ok(())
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
        clean.sort_by(|a, b| a.1.processor_s.total_cmp(&b.1.processor_s));
        let mut targets = Vec::from_iter(mutants.into_iter().map(|(name, site)| {
            let untried = (0..clean.len()).filter(|at| clean[*at].1.probes.contains(site.number));
            Target { name, site, untried: untried.collect(), tried: 0, is_found: false }
        }));
        attack_all(&runner, &mut targets, &clean)?;
        let found = targets.iter().filter(|own| own.is_found).count();
        println!("{found} of {} mutants were found", targets.len());
        Ok(0 < drawn && unclean.is_empty() && FOUND_PERCENT_MIN * targets.len() <= 100 * found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mutant_that_fails_alone_is_found() {
        let fails = |own: &[u16]| own.contains(&3) || own.contains(&5) && own.contains(&6);
        let run = |own: &[u16]| Ok(fails(own).then(String::new));
        assert_eq!(attack(&run, &[1, 2, 3, 4, 5, 6, 7]).unwrap(), [(3, String::new())]);
    }

    #[test]
    fn mutants_share_a_run_after_their_first_seeds() {
        let (file, function, lines) = (String::new(), String::new(), Vec::new());
        let one = ProbeSite { number: 1, file, function, lines, change: None };
        let two = ProbeSite { number: 2, ..one.clone() };
        let mut targets = [(&one, vec![0, 2, 3]), (&two, vec![0, 1, 2])].map(|(site, seeds)| {
            Target { name: String::new(), site, untried: seeds.into(), tried: 0, is_found: false }
        });
        assert_eq!(next_runs(&mut targets, 1), [(0, vec![1]), (0, vec![2])]);
        assert_eq!(next_runs(&mut targets, 1), [(1, vec![2])]);
        assert_eq!(next_runs(&mut targets, 1), [(2, vec![1, 2])]);
        assert_eq!(next_runs(&mut targets, 1), [(3, vec![1])]);
    }
}
