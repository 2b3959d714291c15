//! Functions, triggers and partial indexes under faults.

use std::collections::BTreeSet;

use shardforge_harness::optional_workloads::{Extra, Extras};
use shardforge_harness::scenario::{self, Depth, Run};
use shardforge_harness::workload::routines;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, World};

use crate::remote::Remote;

/// In this seed, a row once changed while its BEFORE trigger ran, because its lock was lost.
/// B77: a block with a handler is not rolled back.
#[test]
fn a_seed_fails_only_with_a_planted_bug() {
    let extras = Extras::These(BTreeSet::from([Extra::Routines]));
    let run = Run { extras, ..Run::of(1, Depth::Everything) };
    if let Err(finding) = scenario::run(&run) {
        panic!("{}", finding.violation);
    }
    let found = scenario::run(&Run { bug: Some(77), ..run }).expect_err("no checker reports B77");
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
