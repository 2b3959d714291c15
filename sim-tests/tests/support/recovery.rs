//! Tests of the recovery table: partition, disk full, corruption and deadlock. Shared by the targets `madsim` and `turmoil`.
//!
//! Each file of `io-sim/harness/scenarios/` has the faults, and the errors and lines of the log that prove their effect.

use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use shardforge_harness::external::{self, Scheduler};
use shardforge_harness::named::Named;
use shardforge_harness::optional_workloads::Setting;
use shardforge_harness::scenario::Report;
use shardforge_io_sim::trace::Trace;

use crate::simulator::Cluster;

#[test]
fn a_minority_refuses_writes_and_the_partition_heals() {
    keeps_its_contract("partition", "a_minority_refuses");
}

#[test]
fn full_disks_refuse_writes_until_space_returns() {
    keeps_its_contract("disk-full", "full_disks_refuse");
}

#[test]
fn damaged_replicas_are_found_and_restored() {
    keeps_its_contract("corruption", "damaged_replicas");
}

#[test]
fn a_deadlock_ends_with_a_victim() {
    keeps_its_contract("deadlock", "a_deadlock_ends");
}

/// Both schedulers can add a lasting distance. Slow disks and processors exist only in our own simulator.
#[test]
fn distant_nodes_survive_a_crash() {
    const SCENARIO: &str = r#"unavailable_ms = 8000
        faults = [{ at_ms = 8000, for_ms = 8000, kind = "crash", nodes = [3] }]"#;
    for seed in seeds() {
        let report = in_own_thread(move || {
            let cluster = &mut Cluster::new(seed);
            cluster.set_round_trip(Duration::from_millis(150));
            let setting = Setting { is_light: true, ..Setting::new(seed) };
            check(cluster, &setting, "distant_nodes", &Named::parse(SCENARIO).unwrap())
        });
        assert!(0 < report.committed, "{report:?}");
    }
}

/// The deadlocks of that scenario, together with the three other faults and a crash.
#[test]
fn a_seed_gives_the_same_trace_in_another_process() {
    const TEST: &str = "recovery::a_seed_gives_the_same_trace_in_another_process";
    let (_, clients) = include_str!("../../../io-sim/harness/scenarios/deadlock.toml")
        .split_once("schema =")
        .unwrap();
    let faults = r#"faults = [
        { at_ms = 100, kind = "damaged-block", nodes = [2] },
        { at_ms = 300, for_ms = 600, kind = "disk-full", nodes = [1, 3] },
        { at_ms = 1000, for_ms = 800, kind = "partition", nodes = [1] },
        { at_ms = 2000, for_ms = 200, kind = "crash", nodes = [3] },
    ]"#;
    let named = Named::parse(&format!("{faults}\nschema ={clients}")).unwrap();
    let (hash, count) = run(seed_or(3), TEST, named).trace;
    assert!(1_000 < count, "the trace is empty");
    let line = format!("trace {hash:016x} of {count} events");
    if std::env::var_os("SIM_IS_REPLAY").is_none() {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args([TEST, "--exact", "--nocapture"]).env("SIM_IS_REPLAY", "1");
        let other = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert!(other.contains(&line), "this process has the {line}, the other one:\n{other}");
    }
}

fn keeps_its_contract(name: &str, test: &'static str) {
    let text = std::fs::read_to_string(format!("../io-sim/harness/scenarios/{name}.toml")).unwrap();
    for seed in seeds() {
        let report = run(seed, test, Named::parse(&text).unwrap());
        assert!(10 < report.committed, "too few transactions for a meaningful test: {report:?}");
    }
}

/// With an odd seed the standard clients make long pauses, which halves the cost of the run.
fn run(seed: u64, test: &'static str, named: Named) -> Report {
    in_own_thread(move || {
        let setting = Setting { is_light: seed % 2 == 1, ..Setting::new(seed) };
        check(&mut Cluster::new(seed), &setting, test, &named)
    })
}

/// Runs a scenario and prints its report. Writes the trace and the nodes' logs to the directory `SIM_TRACE`.
///
/// # Panics
///
/// At a violation. The output then has the command that repeats the run.
pub(crate) fn check(cluster: &mut Cluster, setting: &Setting, test: &str, named: &Named) -> Report {
    let target = env!("CARGO_CRATE_NAME");
    let seed = setting.seed;
    println!("replay: SIM_SEED={seed} cargo test -p sim-tests --test {target} {test}");
    let verdict = external::run(cluster, setting, named);
    let trace = cluster.take_trace();
    if let Some(folder) = std::env::var_os("SIM_TRACE") {
        let path =
            Path::new(&folder).join(format!("{target}-{test}-{seed}.trace").replace("::", "-"));
        let notes = cluster.machines().notes().into_iter();
        let log: String = notes.map(|(us, line)| format!("{} ms {line}\n", us / 1_000)).collect();
        std::fs::write(&path, trace.lines().join("\n")).expect("SIM_TRACE is a folder");
        std::fs::write(path.with_extension("log"), log).expect("SIM_TRACE is a folder");
    }
    let report = verdict.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    let Report { committed, errors, summary, .. } = &report;
    println!("trace {:016x} of {} events", trace.hash(), trace.count());
    println!("{committed} transactions, errors {errors:?}\n{}", summary.join("\n"));
    Report { trace: (trace.hash(), trace.count()), ..report }
}

/// Returns an empty trace. It keeps its lines if `SIM_TRACE` names a directory for them.
pub(crate) fn new_trace() -> Trace {
    if std::env::var_os("SIM_TRACE").is_some() { Trace::recording() } else { Trace::default() }
}

/// Runs a simulation on a thread of its own, because std draws the hash keys of a thread only once.
pub(crate) fn in_own_thread<T: Send + 'static>(scenario: impl FnOnce() -> T + Send + 'static) -> T {
    std::thread::spawn(scenario).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns `SIM_SEED` alone, or else `SIM_SEEDS` seeds from `SIM_BASE`. The default is the seeds 1 to 3.
pub(crate) fn seeds() -> Range<u64> {
    let first = seed_or(number("SIM_BASE").unwrap_or(1));
    let count = if number("SIM_SEED").is_some() { 1 } else { number("SIM_SEEDS").unwrap_or(3) };
    first..first + count
}

/// Returns `SIM_SEED` if it is set.
pub(crate) fn seed_or(otherwise: u64) -> u64 {
    number("SIM_SEED").unwrap_or(otherwise)
}

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is not a number")))
}
