//! Runs the standard seeds with all checkers, and checks that the same seed gives the same trace.
//!
//! Seeds that failed in the past are in `seeds.txt` and run here, too.

use shardforge_harness::optional_workloads::Extras;
use shardforge_harness::page::Shown;
use shardforge_harness::scenario::{self, Depth, Report, Run};

const ONCE_FAILED: &str = include_str!("../../seeds.txt");

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(otherwise)
}

pub(crate) fn run(run: Run) -> Report {
    let seed = run.seed;
    let folder = std::env::var("SIM_TRACE").ok();
    let run = Run { record: folder.is_some(), ..run };
    let result = scenario::run(&run);
    if let Some(folder) = folder {
        let lines = match &result {
            Ok(report) => &report.lines,
            Err(finding) => &finding.lines,
        };
        let path = format!("{folder}/standard_seeds-{seed}.trace");
        std::fs::write(&path, lines.join("\n")).expect("SIM_TRACE is a folder");
    }
    result.unwrap_or_else(|finding| {
        // The search for the necessary faults can take minutes.
        eprintln!("seed {seed} has failed: {}", finding.violation);
        let shown = Shown::of_failure(&run, finding.violation.checker);
        let page = format!("{}/seed-{seed}.html", env!("CARGO_TARGET_TMPDIR"));
        std::fs::write(&page, shown.html()).expect("the folder is writable");
        eprintln!("{shown}page: {page}");
        panic!(
            "seed {seed} at {}, faults {:?}: {}\nreplay: SIM_SEED={seed} cargo test -p sim-tests \
             --test world standard_seeds",
            finding.at, finding.classes, finding.violation
        )
    })
}

/// Runs seeds on `SIM_JOBS` threads.
fn run_all(runs: &[Run]) -> Vec<Report> {
    let jobs = number("SIM_JOBS", 2).clamp(1, 64);
    let workers: Vec<_> = (0..jobs)
        .map(|job| {
            let mine = runs.iter().cloned().enumerate().filter(|(n, _)| *n as u64 % jobs == job);
            let mine: Vec<Run> = mine.map(|(_, run)| run).collect();
            std::thread::spawn(move || mine.into_iter().map(run).collect::<Vec<Report>>())
        })
        .collect();
    let mut reports = Vec::new();
    for worker in workers {
        match worker.join() {
            Ok(more) => reports.extend(more),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
    reports
}

/// `SIM_SEED` runs a single seed. `SIM_BASE` and `SIM_SEEDS` select a range, and `SIM_JOBS` the number of
/// threads.
#[test]
fn standard_seeds() {
    let (base, count) = match std::env::var("SIM_SEED") {
        Ok(seed) => (seed.parse().expect("SIM_SEED is a number"), 1),
        Err(_) => (number("SIM_BASE", 0), number("SIM_SEEDS", 4)),
    };
    let runs = (base..base + count).map(|seed| Run::of(seed, Depth::Everything));
    let began = std::time::Instant::now();
    let reports = run_all(&runs.collect::<Vec<_>>());
    let committed: usize = reports.iter().map(|report| report.committed).sum();
    let faults: u64 = reports.iter().map(|report| report.faults).sum();
    let simulated: f64 = reports.iter().map(|report| report.simulated_s).sum();
    let mut errors = std::collections::BTreeMap::new();
    for (state, count) in reports.iter().flat_map(|report| &report.errors) {
        *errors.entry(state).or_insert(0u64) += count;
    }
    let inputs: u64 = reports.iter().map(|report| report.inputs).sum();
    let n = reports.len();
    let took = began.elapsed().as_secs_f64();
    println!(
        "{n} seeds: {committed} transactions acknowledged, {faults} faults, {simulated:.0} simulated s \
         in {took:.0} s, errors {errors:?}\n\
         {:.0} transactions and {:.0} inputs a simulated second, {:.1} times real time",
        committed as f64 / simulated,
        inputs as f64 / simulated,
        simulated / took
    );
    assert!(500 * n <= committed, "too few transactions for a meaningful test");
    assert!(3 * n as u64 <= faults, "too few faults for a meaningful test");
    assert!(20.0 * n as f64 <= simulated, "the seeds are too short");
}

#[test]
fn seeds_that_once_failed_pass() {
    let line = |line: &str| {
        let mut words = line.split_whitespace();
        let seed =
            words.next().and_then(|seed| seed.parse().ok()).expect("a line begins with its seed");
        match words.next() {
            Some("plain") => Run::plain(seed, Depth::Everything),
            names => {
                let extras = names.and_then(Extras::parse).expect("the extras follow the seed");
                Run { extras, ..Run::of(seed, Depth::Everything) }
            }
        }
    };
    let lines = ONCE_FAILED.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    run_all(&lines.map(line).collect::<Vec<Run>>());
}

#[test]
fn same_seed_same_trace() {
    let [first, second] = [(); 2].map(|()| run(Run::of(3, Depth::Everything)));
    assert_eq!(first.trace, second.trace);
    assert!(1_000 < first.trace.1, "the trace is empty");
}
