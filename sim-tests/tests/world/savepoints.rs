//! Writes that are undone with savepoints, under faults.

use std::collections::BTreeSet;

use shardforge_harness::optional_workloads::{Extra, Extras};
use shardforge_harness::scenario::{self, Depth, Run};

fn run(seed: u64, bug: Option<u16>) -> Run {
    let extras = Extras::These(BTreeSet::from([Extra::Savepoints]));
    Run { bug, extras, ..Run::of(seed, Depth::Everything) }
}

/// B25: an index entry survives ROLLBACK TO.
#[test]
fn an_undone_index_entry_that_stays_is_found() {
    let found = (1..=8).find_map(|seed| scenario::run(&run(seed, Some(25))).err());
    let found = found.expect("no checker reports B25");
    assert!(found.violation.checker.counts(), "{}", found.violation);
    for seed in 1..=2 {
        let result = scenario::run(&run(seed, None));
        assert!(result.is_ok(), "seed {seed}: {}", result.unwrap_err().violation);
    }
}
