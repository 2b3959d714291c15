//! Tests of snapshots with large rows, slow installations and interrupted ones.

use std::time::Duration;

use shardforge_core::base::id::{NodeId, ShardId, Token};
use shardforge_core::storage::chunk::chunks_of;
use shardforge_core::storage::log::{Trust, recover};
use shardforge_core::storage::port::{Family, StorageEffect};
use shardforge_io_sim::host::Host;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim::{Cluster, FaultPlan, World};

use crate::filler::{add, execute, fill, keep_writing};
use crate::remote::Remote;

const SHARD: ShardId = ShardId(1);
const FAMILIES: &[Family] = &[Family::Data, Family::Index, Family::Lock];

fn checksum(world: &World, node: u32) -> u64 {
    let store = world.hosts()[&NodeId::machine(node)].stores.store(SHARD);
    store.expect("the shard has a store").checksum(FAMILIES)
}

/// Leaves a store as a crash during an installation does: the old content is removed, a part of the new one is
/// there, and the applied index is missing.
fn tear(host: &mut Host) {
    let token = Token(u64::MAX);
    let store = SHARD;
    let chunk = chunks_of(&vec![(Family::Data, "stray".into(), "row".into())]).remove(0);
    for effect in [
        StorageEffect::Stage { token, store, arrival: token, chunk },
        StorageEffect::Install { token, store, arrival: token },
        StorageEffect::Flush(token, store),
    ] {
        host.stores.perform(effect);
    }
}

/// A crash has interrupted the installation of a snapshot. The leader's log still covers the follower's log,
/// but the follower must fetch a new snapshot and may vote only after that.
#[test]
fn a_partly_installed_store_is_fetched_again() {
    let mut cluster = Cluster::of(3);
    cluster.config.log_keep_entries = 100;
    cluster.config.tuning.log_flush_entries = 200;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 600);
    let leader = world.leader_of(SHARD).expect("the shard has a leader");
    let victims = world.ids();
    let victim = *victims.iter().find(|id| **id != leader).expect("there is a follower");
    world.crash(victim);
    tear(world.host_mut(victim).expect("it exists"));
    world.heal();
    world.run_for(Duration::from_secs(5));
    let [first, second, third] = [1, 2, 3].map(|node| checksum(&world, node));
    assert!(first == second && second == third, "replicas differ: {first} {second} {third}");
    let image = world.hosts()[&victim].disk.image();
    let groups = recover(&image.segments, &image.vote_files, 1).groups;
    assert_eq!(groups[&SHARD].trust, Trust::Whole, "it would not vote after a restart");
    assert!(
        groups[&SHARD].purged.is_some_and(|purged| purged.index <= 400),
        "the repair has discarded the log"
    );
}

/// Creates a cluster in which a follower that lacks a hundred entries needs a snapshot.
fn short_logs() -> World {
    let mut cluster = Cluster::of(3);
    cluster.config.log_keep_entries = 50;
    cluster.config.tuning.log_flush_entries = 50;
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::default());
    world.init();
    fill(&mut world, 1, 10);
    world
}

/// Cuts a follower off while the others write more rows than their logs keep, and then reconnects it. The
/// client that writes them connects to `gateway`.
fn leave_behind(world: &mut World, gateway: u32) -> NodeId {
    let leader = world.leader_of(SHARD).expect("the shard has a leader");
    let all = world.ids();
    let others = |id: &&NodeId| **id != leader && **id != NodeId::machine(gateway);
    let behind = *all.iter().find(others).expect("there is a follower");
    world.net.partition(&all, &[behind]);
    add(world, 10, 300);
    world.run_for(Duration::from_secs(1));
    world.net.heal();
    behind
}

fn is_converged(world: &World) -> bool {
    let [first, second, third] = [1, 2, 3].map(|node| checksum(world, node));
    first == second && second == third
}

/// Returns whether a follower installs a snapshot with the largest possible row, which fills several chunks.
fn follows_after_large_rows() -> bool {
    let insert = [2_000_000, 8_380_000]
        .map(|length| format!("INSERT INTO t0 VALUES (-{length}, repeat('x', {length}))"));
    let mut world = short_logs();
    execute(&mut world, &[&insert[0], &insert[1]]);
    leave_behind(&mut world, 3);
    world.run_for(Duration::from_secs(10));
    is_converged(&world)
}

#[test]
fn a_snapshot_with_large_rows_is_installed() {
    assert!(follows_after_large_rows(), "replicas differ");
}

#[cfg(planted)]
#[test]
fn planted_b64_halts_the_leader_at_a_large_row() {
    assert!(!shardforge_core::probe::with_bug(64, follows_after_large_rows));
}

/// Returns how many entries a follower has applied less than the leader.
fn lag(world: &World, leader: NodeId, follower: NodeId) -> u64 {
    let [leads, follows] = [leader, follower].map(|id| {
        let statuses = world.hosts()[&id].node.as_ref().expect("it runs").raft_status();
        let shard = statuses.into_iter().find(|(shard, _)| *shard == SHARD);
        shard.and_then(|(_, status)| status.applied).map_or(0, |applied| applied.index)
    });
    leads.saturating_sub(follows)
}

/// The installation takes longer than any timeout, and meanwhile many more entries are written than the log
/// keeps for slow followers. The leader must wait, report the progress in its status, and send no second
/// snapshot.
#[test]
fn a_slow_installation_ends_under_load() {
    let mut world = short_logs();
    let behind = leave_behind(&mut world, 2);
    let leader = world.leader_of(SHARD).expect("the shard has a leader");
    world.host_mut(behind).expect("it exists").install_time = Duration::from_secs(12);
    keep_writing(&mut world, 2, 10);
    world.run_for(Duration::from_secs(5));
    assert!(2_000 < lag(&world, leader, behind), "hardly anything was written meanwhile");
    let status = world.hosts()[&leader].node.as_ref().expect("it runs").status();
    let shard = status.shards.iter().find(|shard| shard.id == SHARD).expect("it is there");
    let replica = shard.replicas.iter().find(|replica| replica.node == behind);
    let left =
        replica.and_then(|replica| replica.snapshot).and_then(|snapshot| snapshot.left_bytes);
    assert!(left.is_some_and(|left| 0 < left), "status shows no installation: {left:?}");
    world.run_for(Duration::from_secs(10));
    assert!(lag(&world, leader, behind) < 100, "the follower still waits for a snapshot");
}

/// Seed 8400056. During the installation, the leader purges entries that the snapshot contains.
#[test]
fn a_follower_that_lacks_nothing_gets_no_second_snapshot() {
    let mut cluster = Cluster::of(3);
    (cluster.config.log_keep_entries, cluster.config.log_transfer_bytes) = (0, 6_000);
    cluster.config.tuning.flush_every = Duration::from_secs(10);
    let mut world = World::new(1, &cluster, &FaultPlan::none(), Trace::recording());
    world.init();
    fill(&mut world, 1, 10);
    let all = world.ids();
    let leader = world.leader_of(SHARD);
    let writer = Remote::of(&mut world);
    let behind = if leader == Some(all[0]) { all[2] } else { all[0] };
    let insert = |world: &mut World, keys: std::ops::Range<u32>| {
        for key in keys {
            writer.rows(world, &format!("INSERT INTO t0 VALUES ({key}, repeat('x', 200))"));
        }
    };
    world.net.partition(&all, &[behind]);
    insert(&mut world, 100..130);
    world.run_for(Duration::from_secs(12));
    insert(&mut world, 200..230);
    world.host_mut(behind).expect("it exists").install_time = Duration::from_secs(10);
    world.net.heal();
    world.run_for(Duration::from_secs(60));
    assert!(is_converged(&world));
    // The system shard gets new entries meanwhile, so it may need several snapshots.
    let count = |text| world.trace().lines().iter().filter(|line| line.contains(text)).count();
    assert_eq!(world.marks()["SnapshotOpened"] as usize - count("s0: snapshot installed"), 1);
}
