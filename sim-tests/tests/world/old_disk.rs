//! Tests of nodes that start from an old copy of their disk.

use std::ops::Range;

use shardforge_harness::checker::drills;
use shardforge_harness::checker::watch::Watch;
use shardforge_harness::finding::Reporter;
use shardforge_harness::invariants;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, World};

use crate::elastic::SECOND;
use crate::puppet::Puppet;
use crate::salvage::recover;

const SEEDS: Range<u64> = 1..13;

/// Returns a cluster after the drills with old disks. Panics at a violation.
fn after_drills(seed: u64) -> World {
    println!("seed {seed}");
    let cluster = Cluster { real_times: true, ..Cluster::of(3) };
    let mut world = World::new(seed, &cluster, &FaultPlan::none(), Trace::default());
    let mut watch = Watch::new(Reporter::default(), 0);
    world.observe(Box::new(move |hosts, id| watch.look(hosts, id)));
    invariants::watch(&mut world, &Reporter::default());
    world.init();
    drills::check_old_disks(seed, &mut world).unwrap();
    world
}

/// The last drill leaves a stopped node with rows that the others lack.
#[test]
fn an_old_disk_is_recognised_or_the_last_copy_of_its_rows_is_kept() {
    for seed in SEEDS {
        let world = &mut after_drills(seed);
        world.run_for(3 * SECOND);
        let stopped = Vec::from_iter(
            world
                .hosts()
                .values()
                .filter(|host| !host.is_up())
                .map(|host| host.id.machine_number()),
        );
        assert_eq!(stopped.len(), 1, "seed {seed}");
        let query = "SELECT count(*) FILTER (WHERE k < 6100), count(*) FROM drill WHERE k >= 6000";
        assert_eq!(Puppet::at(world, stopped[0] % 3 + 1).ask(world, query), "0|30", "seed {seed}");
        recover(world, &stopped, SECOND);
        assert_eq!(Puppet::at(world, stopped[0]).ask(world, query), "8|8", "seed {seed}");
    }
}

#[cfg(planted)]
#[test]
fn planted_bugs_of_old_disks_are_found_by_the_drills() {
    for bug in 280..=284 {
        let fails = |seed: &u64| std::panic::catch_unwind(|| drop(after_drills(*seed))).is_err();
        let seed = shardforge_core::probe::with_bug(bug, || SEEDS.into_iter().find(fails));
        assert!(seed.is_some(), "B{bug} is not found");
    }
}
