//! Writes that are undone with savepoints, under faults.

use std::collections::BTreeSet;

use shardforge_harness::optional_workloads::{Extra, Extras};
use shardforge_harness::scenario::{self, Depth, Run};

fn run(seed: u64) -> Run {
    let extras = Extras::These(BTreeSet::from([Extra::Savepoints]));
    Run { extras, ..Run::of(seed, Depth::Everything) }
}

#[cfg(planted)]
#[test]
fn planted_b25_keeps_an_undone_index_entry() {
    let search = || (1..=8).find_map(|seed| scenario::run(&run(seed)).err());
    let found = shardforge_core::probe::with_bug(25, search).expect("no checker reports B25");
    assert!(found.violation.checker.counts(), "{}", found.violation);
}

#[test]
fn seeds_with_savepoints_pass() {
    for seed in 1..=2 {
        let result = scenario::run(&run(seed));
        assert!(result.is_ok(), "seed {seed}: {}", result.unwrap_err().violation);
    }
}
