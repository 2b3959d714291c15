//! Tests three replicas of a Raft group with network faults and crashes. Checkers verify Raft's invariants.
//!
//! The seeds are fixed. `RAFT_SEEDS` and `RAFT_BASE` select others. A failure prints its seed.

mod checker;
mod disk;
mod machine;
mod plan;
mod restart;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use plan::{Plan, Summary};
use world::World;

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Runs one seed. Returns its statistics and the hash of its trace.
fn run(plan: Plan) -> Summary {
    let mut world = World::new(plan);
    world.run();
    world.summary()
}

/// Runs many seeds with faults. The invariants hold all the time, and the group is available after the faults
/// have ended.
#[test]
fn invariants_of_raft_hold_under_faults() {
    let base = number("RAFT_BASE", 1);
    let seeds = number("RAFT_SEEDS", 12);
    let mut total = Summary::default();
    for seed in base..base + seeds {
        let ran = catch_unwind(AssertUnwindSafe(|| run(Plan::faulty(seed))));
        let Ok(summary) = ran else {
            panic!("seed {seed} violated an invariant: RAFT_BASE={seed} RAFT_SEEDS=1");
        };
        total.add(&summary);
    }
    println!("{seeds} seeds: {total:?}");
    assert!(50 * seeds < total.acknowledged, "too few writes: {total:?}");
    assert!(seeds < total.crashes, "too few crashes: {total:?}");
    assert!(seeds < total.elections, "too few elections: {total:?}");
    assert!(100 * seeds < total.lease_reads, "too few lease reads: {total:?}");
}

/// The same seed gives the same trace, also twice in one process.
#[test]
fn same_seed_same_trace() {
    let first = run(Plan::faulty(7));
    let second = run(Plan::faulty(7));
    println!("trace of seed 7: {:016x}", first.trace);
    assert_eq!(first, second);
    assert_ne!(first.trace, run(Plan::faulty(8)).trace, "the trace does not depend on the seed");
}

/// Without faults, groups of one and of three nodes keep their first leader.
#[test]
fn quiet_group_keeps_its_leader() {
    for nodes in [1, 3] {
        let summary = run(Plan::quiet(3, nodes));
        assert_eq!(summary.elections, 1, "a leader was lost without a fault");
        assert!(200 < summary.acknowledged, "{summary:?}");
        assert_eq!(summary.unknown, 0, "{summary:?}");
    }
}

/// A checker finds every planted bug of the Raft module within a bounded number of seeds.
#[cfg(planted)]
#[test]
fn planted_bugs_are_found() {
    let seeds = number("RAFT_SEEDS", 300);
    let base = number("RAFT_BASE", 1);
    let only = number("RAFT_BUG", 0);
    let quiet = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| ()));
    let mut missed = Vec::new();
    for bug in [1_u16, 2, 7, 10, 12, 16, 42, 44] {
        if only != 0 && only != u64::from(bug) {
            continue;
        }
        let found = (base..base + seeds).find_map(|seed| {
            let faulty = || shardforge_core::probe::with_bug(bug, || run(Plan::faulty(seed)));
            let ran = catch_unwind(AssertUnwindSafe(faulty));
            let violation = ran.err()?;
            let violation = violation
                .downcast_ref::<String>()
                .cloned()
                .or_else(|| violation.downcast_ref::<&str>().map(|text| (*text).to_owned()))
                .unwrap_or_default();
            Some((seed, violation))
        });
        match found {
            Some((seed, violation)) => println!("B{bug:02} found by seed {seed}: {violation}"),
            None => missed.push(bug),
        }
    }
    std::panic::set_hook(quiet);
    assert!(missed.is_empty(), "not found within {seeds} seeds: {missed:?}");
}
