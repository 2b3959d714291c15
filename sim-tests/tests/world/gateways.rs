//! Tests of nodes without replicas: five nodes with a replication factor of three.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, SYSTEM_SHARD};
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, Fault, FaultPlan, Outcome, World};

use crate::filler::inject;
use crate::remote::Remote;

/// Returns the cluster with a client on each node.
fn five_nodes(seed: u64) -> (World, [Remote; 5]) {
    let mut world = World::new(seed, &Cluster::of(5), &FaultPlan::none(), Trace::default());
    world.init();
    let clients = [(); 5].map(|()| Remote::of(&mut world));
    world.run_for(Duration::from_secs(3));
    (world, clients)
}

#[test]
fn a_node_that_was_declared_dead_during_a_pause_gets_advisory_locks_again() {
    let (mut world, clients) = five_nodes(1);
    for (machine, client) in (3..).zip(&clients[2..]) {
        inject(&mut world, Fault::Pause(NodeId::machine(machine), Duration::from_millis(2_500)));
        world.run_for(Duration::from_secs(3));
        client.rows(&mut world, "SET lock_timeout = '1s'");
        client.rows(&mut world, &format!("SELECT pg_advisory_lock({machine})"));
    }
}

#[test]
fn a_new_leader_waits_for_the_advisory_locks_of_a_node_without_replicas() {
    for seed in 1..4 {
        let (mut world, [_, waiter, _, holder, _]) = five_nodes(seed);
        holder.rows(&mut world, "SELECT pg_advisory_lock(1)");
        let leader = world.leader_of(SYSTEM_SHARD).expect("there is a leader");
        // The leader hands over its shards. The pause is too short for the node to be declared dead.
        inject(&mut world, Fault::Degrade(leader, Degradation::Space(95)));
        inject(&mut world, Fault::Pause(NodeId::machine(4), Duration::from_millis(700)));
        world.run_for(Duration::from_millis(600));
        waiter.send("SELECT pg_advisory_lock(1)");
        world.run_for(Duration::from_secs(4));
        assert_ne!(world.leader_of(SYSTEM_SHARD), Some(leader));
        assert!(waiter.is_waiting(), "seed {seed}: two sessions have held the lock");
        holder.rows(&mut world, "SELECT pg_advisory_unlock(1)");
        assert!(matches!(waiter.outcome(&mut world), Outcome::Done { .. }));
    }
}
