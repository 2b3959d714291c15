//! Tests that kill and restart nodes while transactions run, on a network that loses, repeats and delays frames.

use shardforge_core::base::rng::Rng;
use shardforge_harness::named::{Named, Period, Trouble};
use shardforge_harness::optional_workloads::Setting;
use shardforge_harness::scenario::Report;
use shardforge_io_sim::net::NetworkFaults;

use crate::recovery::{check, in_own_thread, seeds};
use crate::simulator::Cluster;

/// Returns the report of a run, and how many of its kills found unsynced bytes.
fn run(seed: u64, named: Named, test: &'static str) -> (Report, u64) {
    in_own_thread(move || {
        let mut cluster = Cluster::new(seed);
        cluster.0.world.net().network_faults = NetworkFaults {
            latency_us: 1_000,
            loss: 0.01,
            duplication: 0.02,
            tail: 0.01,
            ..NetworkFaults::default()
        };
        (check(&mut cluster, &Setting::new(seed), test, &named), cluster.0.world.torn_count())
    })
}

/// Returns a scenario with these faults and then random kills: of one, two or all nodes at once.
fn with_kills(seed: u64, mut faults: Vec<Period>, kills: u32) -> Named {
    let mut rng = Rng::stream(seed, "kills");
    for _ in 0..kills {
        let end_ms = faults.iter().map(|period| period.at_ms + period.for_ms).max();
        let at_ms = end_ms.unwrap_or(0) + rng.between(200, 1_200) as u16;
        let mut victims = [1, 2, 3];
        rng.shuffle(&mut victims);
        for victim in victims.into_iter().take([1, 1, 1, 2, 3][rng.below(5) as usize]) {
            let for_ms = rng.between(1, 600) as u16;
            faults.push(Period { at_ms, for_ms, kind: Trouble::Crash, nodes: vec![victim] });
        }
    }
    let mut named = Named::default();
    named.faults = faults;
    named
}

/// The history is strictly serializable while nodes are killed, and no acknowledged write is lost.
#[test]
fn appends_are_serializable_under_kills() {
    for seed in seeds() {
        let named = with_kills(seed, Named::find("node-failure").unwrap().faults, 30);
        let (report, torn) = run(seed, named, "appends");
        assert!(100 < report.committed, "too few transactions for a meaningful test: {report:?}");
        assert!(0 < torn, "no kill found unsynced bytes: {report:?}");
    }
}

/// The same seed gives the same events at the same times.
#[test]
fn same_seed_same_trace() {
    let trace = |seed| run(seed, with_kills(2, Vec::new(), 3), "same_seed").0.trace;
    let first = trace(2);
    assert_eq!(first, trace(2));
    assert!(1_000 < first.1, "the trace is empty");
    assert_ne!(first, trace(3), "the trace does not depend on the seed");
}
