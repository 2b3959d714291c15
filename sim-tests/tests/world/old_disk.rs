//! Tests of nodes that start from an old copy of their disk.

use std::ops::Range;
use std::panic::catch_unwind;

use shardforge_core::base::buggify::Faults;
use shardforge_harness::checker::drills;
use shardforge_harness::checker::watch::Watch;
use shardforge_harness::finding::Judge;
use shardforge_harness::invariants;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, World};

use crate::elastic::SECOND;
use crate::puppet::Puppet;
use crate::salvage::recover;

const SEEDS: Range<u64> = 1..13;

/// Returns a cluster after the drills with old disks. Panics at a violation.
fn after_drills(seed: u64, bug: Option<u16>) -> World {
    println!("seed {seed}, bug {bug:?}");
    let cluster = Cluster { real_times: true, faults: Faults::with_bug(bug), ..Cluster::of(3) };
    let mut world = World::new(seed, &cluster, &FaultPlan::none(), Trace::default());
    let mut watch = Watch::new(Judge::default(), 0);
    world.observe(Box::new(move |hosts, id| watch.look(hosts, id)));
    invariants::watch(&mut world, &Judge::default());
    world.init();
    drills::check_old_disks(seed, &mut world).unwrap();
    world
}

/// The last drill leaves a stopped node with rows that the others lack.
#[test]
fn an_old_disk_is_recognised_or_the_last_copy_of_its_rows_is_kept() {
    for seed in SEEDS {
        let world = &mut after_drills(seed, None);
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

#[test]
fn the_drills_find_each_missing_protection() {
    for bug in 280..=284 {
        let seed = SEEDS
            .into_iter()
            .find(|seed| catch_unwind(|| drop(after_drills(*seed, Some(bug)))).is_err());
        assert!(seed.is_some(), "B{bug} is not found");
    }
}
