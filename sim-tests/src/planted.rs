//! Planted bugs: their list, the search for them with the simulator, and the tables of results.
//!
//! A bug is found when a checker that counts ([`Checker::counts`]) reports a violation. Three disjoint ranges of
//! seeds are searched, and the median number of seeds must be within the budget. The same seeds must pass
//! without the bug.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::PathBuf;
use std::sync::Mutex;

use shardforge_io_sim::FaultClass;

use crate::finding::Checker;
use crate::optional_workloads::Extras;
use crate::scenario::{self, Depth, Finding, Report, Run};

/// A bug that the core contains under the feature `planted`.
#[derive(Clone, Copy, Debug)]
pub struct Bug {
    /// The number: `7` for B07.
    pub number: u16,
    /// A short description.
    pub what: &'static str,
    /// Whether the simulator must find it.
    pub required: bool,
}

const fn must(number: u16, what: &'static str) -> Bug {
    Bug { number, what, required: true }
}

const fn may(number: u16, what: &'static str) -> Bug {
    Bug { number, what, required: false }
}

/// All planted bugs, the required ones first.
pub const BUGS: &[Bug] = &[
    must(1, "acknowledged before the sync"),
    must(2, "vote granted before it is durable"),
    must(5, "a broken batch below the durable mark is taken for a torn tail"),
    must(7, "commit index without a quorum"),
    must(10, "one conflicting entry too many is kept"),
    must(12, "applied before it is committed"),
    must(13, "applied index in another batch than the data"),
    must(16, "a new leader serves before its no-op"),
    must(19, "a commit in several shards is reported when one of them has it"),
    must(20, "a commit whose coordinator is silent is aborted"),
    must(38, "a one-phase retry forgets the timestamps it tried"),
    must(40, "a tombstone is removed without the rows it hides"),
    must(42, "no vote gate after a restart"),
    must(44, "openraft's leader restore left on"),
    must(61, "a new index takes its number from the table's descriptor"),
    must(62, "the descriptor is not read again once the table is locked"),
    must(63, "a schema fence outlives its coordinator"),
    must(64, "a large value does not fit into a piece of a snapshot"),
    must(65, "what was read is refreshed in one step"),
    must(72, "notifications are sent before the commit"),
    may(4, "the error of a failed sync is ignored"),
    may(11, "purged one entry past the applied one"),
    may(14, "the lease is measured from the answer"),
    may(17, "the lease is measured with the wall clock"),
    may(18, "the locks of a failed coordinator remain"),
    may(26, "a new index lacks the rows that were written while it waited"),
    may(28, "a repaired store lacks the entries after its copy"),
    may(32, "a failed write of a store is ignored"),
    may(35, "a snapshot is sent without its damaged block"),
    may(36, "a replica that has lost entries votes"),
    may(41, "the lease is kept after a transfer"),
    may(29, "a transaction that may be committed is repeated"),
    may(30, "a snapshot does not restore the prepared transactions"),
    may(33, "no deadlock is found"),
    may(73, "a spilled transaction commits below a read that has skipped its rows"),
    may(74, "spilled rows survive ROLLBACK TO"),
    may(75, "the reads of PREPARE TRANSACTION are not locked"),
    may(76, "the results of a repeated transaction are not compared"),
    may(77, "a block with an exception handler is not rolled back"),
    may(78, "the AFTER triggers of deleted rows do not fire"),
    may(79, "a row that leaves a partial index keeps its entry"),
    may(80, "the check of an exclusion constraint takes no lock"),
    may(81, "a plan that one role may run is authorized for all"),
    may(82, "a cached column block is used after a write"),
    may(83, "a reader of cached blocks does not protect its span"),
    may(84, "an appended batch replaces existing rows"),
    may(85, "a statement finds its own spilled writes"),
    may(86, "a row with a new primary key is taken for a deleted one"),
    may(87, "a scan of several shards loses the rows beyond its batch"),
    may(88, "a removed replica's vote is forgotten"),
    may(89, "a new replica votes with an empty log"),
    may(90, "the locks of a leader are used after a skipped term"),
    may(91, "old versions are removed although a new node needs them"),
    may(92, "a version is finalized without a silent node"),
    may(93, "a late order removes a replica that was added again"),
    may(94, "a retired shard goes on serving"),
    may(95, "a child lacks the intents of its parent"),
    may(96, "a child lacks the fences of its parent"),
    may(97, "a child returns the rows of its sibling"),
    may(98, "the answer of one child counts for both"),
    may(99, "the marker of a spilled transaction reaches one child"),
    may(100, "the lock of a removed key in a retired shard is not checked"),
    may(101, "a transaction commits below a closed timestamp"),
    may(102, "a follower ignores intents"),
    may(103, "a merged shard lacks the intents of one parent"),
    may(104, "a merge copies rows that a parent has not trimmed"),
    may(105, "reads at the parent do not restrict the writes of a child"),
    may(106, "after a restart, a split overwrites a child"),
    may(107, "a child can be rebuilt from its log"),
    may(108, "a child lacks the spilled transactions of its parent"),
    may(109, "advisory locks are confirmed only for the first timestamp of a commit"),
    may(110, "a schema change commits although its locks were lost"),
    may(111, "the API repeats a transaction with an unknown outcome"),
    may(112, "the API reports the commit of a failed transaction as a success"),
    may(113, "the transaction of a caller that is gone stays open"),
    may(114, "each statement of a batch commits by itself"),
    may(115, "a load that is stopped commits the rows that it has"),
    may(116, "a row with a new key keeps its entries in an inverted index"),
    may(117, "an old reader skips keys that were deleted after its timestamp"),
    may(118, "an online build uses rows from before it has locked them"),
    may(119, "a default partition keeps the rows of a new partition"),
    may(120, "a locked row gets the large value of an older version"),
    may(121, "a deleted row stays in its column block"),
    may(130, "an old reader of a vector index uses the points of newer rows"),
    may(140, "an aborted version stays in the row cache"),
    may(141, "a refresh does not protect its spans"),
    may(142, "the oracle uses a limit before it is replicated"),
    may(143, "the report of a node ignores its running transactions"),
    may(144, "the record of a commit is removed before all its shards have settled it"),
    may(145, "the threshold passes the record of a commit"),
    may(146, "versions above the threshold are removed"),
    may(147, "the decision that a node is dead is not stored"),
    may(148, "a lock gets a stronger mode although other holders exclude it"),
    may(149, "aborted batches remain in an idle shard"),
    may(150, "two blocks of a sequence overlap"),
    may(151, "a small change of the catalog keeps its version"),
    may(152, "the write times of a leader lack the writes before its start"),
    may(153, "a merge is decided before its shards are frozen"),
    may(154, "a row that comes with its timestamp lacks the aborted batches of its reader"),
    may(170, "a refresh does not search the spans beyond its limit"),
    may(171, "a shortened list of the catalog's changes counts as complete"),
    may(172, "a leader assumes that all voters have its election timeout"),
    may(173, "a transaction that reads more than the timestamp cache holds never commits"),
    may(180, "the recovery of a commit takes a silent shard for a refusal"),
    may(181, "a crash after the tombstone of a replica leaves its store"),
    may(182, "a coordinator takes a silent shard for a refusal"),
    may(183, "an answer from before a restart is taken for that of a new request"),
    may(190, "a read of a dropped index or of a truncated table stays valid"),
    may(191, "ROLLBACK TO empties the read set"),
    may(192, "rows that were only locked are not checked in the other shards"),
    may(15, "a read after a pause does not look at the lease again"),
    may(21, "scanned ranges are not validated"),
    may(22, "some write-write conflicts are ignored"),
    may(23, "some read-write conflicts are ignored"),
    may(24, "reads under the previous leader are ignored"),
    may(25, "an index entry survives ROLLBACK TO"),
    may(31, "a definite error for what may be committed"),
    may(37, "a reader skips a proposal in flight"),
    may(39, "intents are readable"),
    may(43, "the schema fence is skipped"),
    may(51, "the lease lasts longer than the voters promise"),
    may(71, "advisory locks are granted before all nodes have reported theirs"),
];

/// Configuration of a campaign: a search for several planted bugs.
#[derive(Clone, Debug)]
pub struct Campaign {
    /// The first seed. The other two ranges begin far above it.
    pub base: u64,
    /// The maximum number of seeds for one bug in each range.
    pub seeds: u64,
    /// The number of threads.
    pub jobs: usize,
    /// Whether to repeat a run with a violation and mute its checker, until no other checker reports one.
    pub deep: bool,
    /// Whether to run `seeds` seeds without a planted bug, in addition to those that the search needed.
    pub clean: bool,
    /// The directory for the traces of all runs. `None`: no traces.
    pub traces: Option<PathBuf>,
    /// Workloads and faults in addition to the standard ones.
    pub extras: Extras,
}

impl Campaign {
    fn clean_run(&self, seed: u64) -> Run {
        Run { extras: self.extras.clone(), ..Run::of(seed, Depth::Everything) }
    }
}

/// Distance between the first seeds of two ranges.
const RANGE: u64 = 100_000;
/// The number of ranges.
pub const RANGES: u64 = 3;
/// The number of runs without a planted bug after which progress is reported.
const PROGRESS_EVERY: usize = 100;
/// The maximum for the median number of seeds needed to find a bug.
pub const MEDIAN_MAX: u64 = 50;

/// The search for one bug in one range of seeds.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// The bug.
    pub bug: u16,
    /// The first seed.
    pub base: u64,
    /// The number of seeds tried, including the one that found the bug.
    pub tried: u64,
    /// The violation that revealed the bug.
    pub found: Option<Box<Finding>>,
    /// All checkers that reported a violation for that seed.
    pub checkers: BTreeSet<Checker>,
    /// The number of seeds that ended in a panic of the core. Panics do not count as found.
    pub panics: u64,
}

/// The results of a campaign.
#[derive(Debug, Default)]
pub struct Results {
    /// Searches by bug, one for each range.
    pub hunts: BTreeMap<u16, Vec<Hunt>>,
    /// Seeds with a violation although no bug was planted.
    pub unclean: Vec<(u64, Box<Finding>)>,
    /// Seeds without a planted bug and without a violation.
    pub clean: Vec<Report>,
}

/// Runs one seed and writes its trace if the campaign keeps traces.
fn traced(run: &Run, campaign: &Campaign) -> Result<Report, Box<Finding>> {
    let Some(folder) = &campaign.traces else { return scenario::run(run) };
    let result = scenario::run(&Run { record: true, ..run.clone() });
    let lines = match &result {
        Ok(report) => &report.lines,
        Err(finding) => &finding.lines,
    };
    let what = run.bug.map_or("clean".to_owned(), |bug| format!("B{bug:02}"));
    // Traces are optional, so a write error is ignored.
    let _ = std::fs::write(folder.join(format!("{what}-{}.trace", run.seed)), lines.join("\n"));
    result
}

/// Searches for one bug in one range of seeds.
fn hunt(bug: u16, base: u64, campaign: &Campaign) -> Hunt {
    let mut hunt = Hunt { bug, base, tried: 0, found: None, checkers: BTreeSet::new(), panics: 0 };
    for seed in base..base + campaign.seeds {
        hunt.tried += 1;
        let run = Run { bug: Some(bug), ..campaign.clean_run(seed) };
        let mut result = traced(&run, campaign);
        if result.as_ref().is_err_and(|finding| finding.violation.checker == Checker::NoPanic) {
            // Repeat the run with nodes that restart after a panic. Another checker may find the consequences.
            hunt.panics += 1;
            result =
                traced(&Run { muted: BTreeSet::from([Checker::NoPanic]), ..run.clone() }, campaign);
        }
        match result {
            Ok(_) => {}
            Err(finding) if finding.violation.checker.counts() => {
                hunt.checkers.insert(finding.violation.checker);
                if campaign.deep {
                    hunt.checkers.extend(others(&run, finding.violation.checker));
                }
                hunt.found = Some(finding);
                break;
            }
            Err(_) => {}
        }
    }
    hunt
}

/// Repeats a run with muted checkers. Returns all checkers that report a violation.
fn others(run: &Run, finder: Checker) -> BTreeSet<Checker> {
    let mut muted = BTreeSet::from([finder]);
    loop {
        match scenario::run(&Run { muted: muted.clone(), ..run.clone() }) {
            Err(finding) if finding.violation.checker.counts() => {
                muted.insert(finding.violation.checker);
            }
            Ok(_) | Err(_) => return muted,
        }
    }
}

/// Runs jobs on several threads. Calls `done` with each result as soon as it is available.
fn share<J: Send, R: Send>(
    jobs: Vec<J>,
    threads: usize,
    work: impl Fn(J) -> R + Sync,
    done: impl FnMut(R) + Send,
) {
    let (jobs, done) = (Mutex::new(jobs.into_iter()), Mutex::new(done));
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            let thread =
                std::thread::Builder::new().stack_size(shardforge_core::base::stack::THREAD_BYTES);
            let spawned = thread.spawn_scoped(scope, || {
                loop {
                    let next = jobs.lock().ok().and_then(|mut jobs| jobs.next());
                    let Some(job) = next else { return };
                    let result = work(job);
                    if let Ok(mut done) = done.lock() {
                        done(result);
                    }
                }
            });
            assert!(spawned.is_ok(), "a thread cannot be started");
        }
    });
}

/// Searches for all `bugs`, then runs the same seeds without a planted bug. `on_progress` receives messages.
pub fn run(bugs: &[u16], campaign: &Campaign, mut on_progress: impl FnMut(&str) + Send) -> Results {
    let mut results = Results::default();
    let bases = (0..RANGES).map(|range| campaign.base + range * RANGE);
    let jobs = bugs.iter().flat_map(|bug| bases.clone().map(|base| (*bug, base))).collect();
    let hunts = &mut results.hunts;
    share(
        jobs,
        campaign.jobs,
        |(bug, base)| hunt(bug, base, campaign),
        |hunt: Hunt| {
            on_progress(&line(&hunt));
            hunts.entry(hunt.bug).or_default().push(hunt);
        },
    );
    let mut seeds = BTreeSet::new();
    if campaign.clean {
        seeds.extend(campaign.base..campaign.base + campaign.seeds);
    }
    for hunt in results.hunts.values().flatten() {
        seeds.extend(hunt.base..hunt.base + hunt.tried);
    }
    let clean = |seed| (seed, traced(&campaign.clean_run(seed), campaign));
    share(seeds.into_iter().collect(), campaign.jobs, clean, |(seed, result)| match result {
        Ok(report) => {
            results.clean.push(report);
            if results.clean.len().is_multiple_of(PROGRESS_EVERY) {
                on_progress(&format!("{} seeds clean", results.clean.len()));
            }
        }
        Err(finding) => {
            on_progress(&format!("clean seed {seed} at {}: {}", finding.at, finding.violation));
            results.unclean.push((seed, finding));
        }
    });
    results
}

fn short(text: &str) -> String {
    let first = text.lines().next().unwrap_or_default();
    first.chars().take(160).collect()
}

fn line(hunt: &Hunt) -> String {
    let Hunt { bug, base, tried, found, panics, .. } = hunt;
    match found {
        None => format!("B{bug:02} from seed {base}: not found in {tried} seeds, {panics} panics"),
        Some(finding) => format!(
            "B{bug:02} from seed {base}: {tried} seeds, at {}, {}",
            finding.at,
            short(&finding.violation.to_string())
        ),
    }
}

/// Returns the median number of seeds needed. `None` if the bug was not found in every range.
pub fn median(hunts: &[Hunt]) -> Option<u64> {
    let mut needed: Vec<u64> =
        hunts.iter().filter(|hunt| hunt.found.is_some()).map(|hunt| hunt.tried).collect();
    if needed.len() < hunts.len() || needed.is_empty() {
        return None;
    }
    needed.sort_unstable();
    Some(needed[needed.len() / 2])
}

impl Results {
    /// Returns whether every required bug was found within the budget and all runs without a bug passed.
    pub fn passed(&self) -> bool {
        let required = |bug: &u16| BUGS.iter().any(|b| b.number == *bug && b.required);
        let found = self.hunts.iter().filter(|(bug, _)| required(bug));
        let mut found = found.map(|(_, hunts)| median(hunts));
        found.all(|median| median.is_some_and(|n| n <= MEDIAN_MAX)) && self.unclean.is_empty()
    }

    /// Formats the result tables.
    pub fn tables(&self) -> String {
        let mut out = String::new();
        // Writing to a string cannot fail.
        let _ = self.write_tables(&mut out);
        out
    }

    fn write_tables(&self, out: &mut String) -> std::fmt::Result {
        writeln!(out, "bug   median  seeds of each range  what")?;
        for (bug, hunts) in &self.hunts {
            let median = median(hunts).map_or("-".to_owned(), |n| n.to_string());
            let what = BUGS.iter().find(|b| b.number == *bug).map_or("", |b| b.what);
            let mut each: Vec<(u64, String)> = hunts
                .iter()
                .map(|h| (h.base, if h.found.is_some() { h.tried.to_string() } else { "-".into() }))
                .collect();
            each.sort();
            let each: Vec<String> = each.into_iter().map(|(_, n)| n).collect();
            writeln!(out, "B{bug:02}  {median:>6}  {:<19}  {what}", each.join(" "))?;
        }
        writeln!(out, "\nbug x checker: ranges in which it reported a violation")?;
        self.matrix(out, &Checker::ALL, |hunt, checker| hunt.checkers.contains(checker))?;
        writeln!(
            out,
            "\nbug x fault: ranges in which the class was enabled when the bug was found"
        )?;
        let classes: Vec<FaultClass> = FaultClass::EVENTS
            .into_iter()
            .chain(FaultClass::WEATHER)
            .chain(FaultClass::EXTRA)
            .collect();
        self.matrix(out, &classes, |hunt, class| {
            hunt.found.as_ref().is_some_and(|finding| finding.classes.contains(class))
        })?;
        let committed: usize = self.clean.iter().map(|report| report.committed).sum();
        let inputs: u64 = self.clean.iter().map(|report| report.inputs).sum();
        let simulated: f64 = self.clean.iter().map(|report| report.simulated_s).sum();
        writeln!(
            out,
            "\nclean tree: {} seeds clean, {} not; {committed} transactions, {inputs} inputs in \
             {simulated:.0} simulated s",
            self.clean.len(),
            self.unclean.len()
        )
    }

    /// Writes a matrix with one row per element of `columns` and one column per bug, because bug names are
    /// short.
    fn matrix<C: std::fmt::Debug>(
        &self,
        out: &mut String,
        columns: &[C],
        has: impl Fn(&Hunt, &C) -> bool,
    ) -> std::fmt::Result {
        write!(out, "{:<22}", "")?;
        for bug in self.hunts.keys() {
            write!(out, " B{bug:02}")?;
        }
        writeln!(out)?;
        for column in columns {
            write!(out, "{:<22}", format!("{column:?}"))?;
            for hunts in self.hunts.values() {
                match hunts.iter().filter(|hunt| has(hunt, column)).count() {
                    0 => write!(out, "   .")?,
                    n => write!(out, " {n:>3}")?,
                }
            }
            writeln!(out)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hunt(tried: u64, found: bool) -> Hunt {
        let violation = crate::finding::Violation::new(Checker::Bank, "");
        let finding = Finding {
            recording: None,
            violation,
            classes: Vec::new(),
            heard: BTreeSet::new(),
            at: shardforge_core::base::time::Mono::ZERO,
            lines: Vec::new(),
        };
        let found = found.then(|| Box::new(finding));
        Hunt { bug: 7, base: 0, tried, found, checkers: BTreeSet::new(), panics: 0 }
    }

    #[test]
    fn a_median_needs_every_range() {
        assert_eq!(median(&[hunt(9, true), hunt(1, true), hunt(4, true)]), Some(4));
        assert_eq!(median(&[hunt(9, true), hunt(50, false), hunt(4, true)]), None);
        assert_eq!(median(&[]), None);
    }

    #[test]
    fn a_required_bug_that_is_missed_or_late_fails_the_campaign() {
        let results = |hunts: Vec<Hunt>| Results {
            hunts: BTreeMap::from([(7, hunts)]),
            ..Results::default()
        };
        assert!(results(vec![hunt(50, true)]).passed());
        assert!(!results(vec![hunt(51, true)]).passed());
        assert!(!results(vec![hunt(3, false)]).passed());
    }

    #[test]
    fn the_catalogue_names_each_bug_once() {
        let numbers: BTreeSet<u16> = BUGS.iter().map(|bug| bug.number).collect();
        assert_eq!(numbers.len(), BUGS.len());
        assert_eq!(BUGS.iter().filter(|bug| bug.required).count(), 20);
    }
}
