//! Functions, triggers and partial indexes under faults.

use std::collections::BTreeSet;

use shardforge_harness::optional_workloads::{Extra, Extras};
use shardforge_harness::scenario::{self, Depth, Run};
use shardforge_harness::workload::routines;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, World};

use crate::remote::Remote;

fn run() -> Run {
    let extras = Extras::These(BTreeSet::from([Extra::Routines]));
    Run { extras, ..Run::of(1, Depth::Everything) }
}

/// In this seed, a row once changed while its BEFORE trigger ran, because its lock was lost.
#[test]
fn a_seed_with_routines_passes() {
    if let Err(finding) = scenario::run(&run()) {
        panic!("{}", finding.violation);
    }
}

#[cfg(planted)]
#[test]
fn planted_b77_keeps_the_writes_of_a_failed_block() {
    let result = shardforge_core::probe::with_bug(77, || scenario::run(&run()));
    let found = result.expect_err("no checker reports B77");
    assert!(found.violation.checker.counts(), "{}", found.violation);
}

#[test]
fn the_audits_read_through_the_partial_indexes() {
    let mut world = World::new(1, &Cluster::of(3), &FaultPlan::none(), Trace::default());
    world.init();
    let client = Remote::of(&mut world);
    let explained = routines::audits().into_iter().map(|audit| format!("EXPLAIN {audit}"));
    let queries = routines::schema().into_iter().chain(explained);
    let plans =
        format!("{:?}", queries.map(|sql| client.ask(&mut world, &sql)).collect::<Vec<_>>());
    // The inlined function reads through `purses_rich`, too.
    for (index, count) in
        [("purses_rich", 4), ("members_name", 2), ("Only Scan using purses_changes", 2)]
    {
        assert_eq!(plans.matches(index).count(), count, "{index}: {plans}");
    }
}
