//! Tests of nodes that start from an old copy of their disk.

use std::ops::Range;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD};
use shardforge_core::node::admin::HandOver;
use shardforge_harness::checker::drills;
use shardforge_harness::checker::watch::Watch;
use shardforge_harness::finding::Reporter;
use shardforge_harness::invariants;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, World};

use crate::elastic::SECOND;
use crate::filler::inject;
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

/// The returning node deposes the leader by its higher term, and its mark makes the voter from the old disk recover.
#[test]
fn the_others_continue_after_a_fork_whose_lost_side_has_the_higher_term() {
    for seed in 1..5 {
        let cluster = Cluster { real_times: true, ..Cluster::of(3) };
        let world = &mut World::new(seed, &cluster, &FaultPlan::none(), Trace::default());
        world.init();
        let nodes @ [one, two, three] = [1, 2, 3].map(NodeId::machine);
        Puppet::at(world, 1).run(world, "CREATE TABLE t (n int)");

        // Only the first node has a later mark of the second one's disk.
        world.net.partition(&nodes, &[three]);
        world.run_for(3 * SECOND);
        let copy = world.copy_disk(two);
        for to in [one, two, one, two, one] {
            let leader = world.leader_of(SYSTEM_SHARD).unwrap();
            world.operate(leader, HandOver { shard: SYSTEM_SHARD, to: Some(to) });
            world.run_for(SECOND);
        }
        Puppet::at(world, 1).run(world, "INSERT INTO t VALUES (1)");
        world.run_for(SECOND);

        inject(world, Fault::Kill(one, 8 * SECOND));
        world.run_for(SECOND);
        world.net.heal();
        world.start_from(copy);
        world.run_for(4 * SECOND);
        Puppet::at(world, 3).run(world, "INSERT INTO t VALUES (2)");
        world.run_for(12 * SECOND);
        assert!(world.hosts()[&one].halted.is_some(), "seed {seed}");
        let query = "INSERT INTO t VALUES (4); SELECT sum(n) FROM t";
        assert_eq!(Puppet::at(world, 3).ask(world, query), "6", "seed {seed}");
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
