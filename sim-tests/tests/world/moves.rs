//! Tests of replicas that are copied to another node, after failures that other databases have reported.

use shardforge_core::base::format::ClusterVersion;
use shardforge_core::base::id::{NodeId, ShardId};
use shardforge_core::node::admin::SetFactor;
use shardforge_core::node::message::{PeerMessage, ReplicaOrder};
use shardforge_core::raft::RaftStatus;
use shardforge_harness::checker::converged;
use shardforge_io_sim::topology::Change;
use shardforge_io_sim::{Fault, World};

use crate::elastic::{HOUR, SECOND, call, close, count, join, n, settle, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;

fn installs_on(world: &World, node: &str) -> usize {
    let is_install = |line: &&String| line.contains(node) && line.contains("snapshot installed");
    world.trace().lines().iter().filter(is_install).count()
}

/// cockroachdb/cockroach#12768
#[test]
fn the_shards_survive_the_loss_of_a_zone_in_the_middle_of_a_move() {
    let world = &mut start(1, |_| ());
    let join = |world: &mut World, machine, zone: &str| {
        world.change(Change::Join(n(machine), zone.to_owned()))
    };
    join(world, 2, "b");
    join(world, 3, "c");
    settle(world, 3);
    let books = count(world, 1);
    join(world, 4, "c");
    let is_joint = |world: &World| {
        let groups = world.hosts()[&n(1)].node.as_ref().unwrap().raft_status();
        groups.iter().any(|(_, status)| 1 < status.membership.membership.voters.len())
    };
    let is_found = (0..100_000).any(|_| {
        world.run_for(SECOND / 10_000);
        is_joint(world)
    });
    assert!(is_found, "no voter moves");
    [3, 4].into_iter().for_each(|machine| inject(world, Fault::Crash(n(machine), HOUR)));
    let before = books.borrow().commits.len();
    until(world, "nothing commits", |_| before + 20 < books.borrow().commits.len());
    world.heal();
    close(world, &books);
}

/// scylladb/scylladb#20788
#[test]
fn rows_that_are_deleted_and_collected_during_a_transfer_stay_deleted() {
    let world = &mut start(1, |cluster| {
        let config = &mut cluster.config;
        (config.initial_shard_count, config.tuning.snapshot_bytes_per_s) = (1, 500_000);
        (config.log_keep_entries, config.tuning.log_flush_entries) = (0, 0);
        (config.versions_ttl, config.versions_min) = (SECOND / 10, 1);
    });
    let session = Puppet::at(world, 1);
    session.run(
        world,
        "CREATE TABLE t AS SELECT id, repeat('x', 10000) FROM generate_series(1, 300) id",
    );
    world.run_for(SECOND);
    join(world, &[2]);
    world.run_for(3 * SECOND);
    session.run(world, "DELETE FROM t WHERE 1 < id");
    session.run(world, "VACUUM t");
    assert_eq!(installs_on(world, "n2 Info s1"), 0);
    until(world, "the replicas differ", |world| converged::check(world).is_ok());
    assert_eq!(installs_on(world, "n2 Info s1"), 1);
    assert_eq!(session.ask(world, "SELECT count(*), shardforge_check_replicas() FROM t"), "1|{}");
}

/// tigerbeetle/tigerbeetle#2745
#[test]
fn an_old_program_starts_with_the_snapshot_of_a_new_one() {
    let world = &mut start(3, |cluster| cluster.config.version_max = ClusterVersion::FIRST);
    for machine in [1, 2] {
        world.change(Change::Install(n(machine), ClusterVersion::TEST));
        world.run_for(2 * SECOND);
    }
    inject(world, Fault::Crash(n(3), HOUR));
    let books = count(world, 3);
    until(world, "nothing commits", |_| 300 < books.borrow().commits.len());
    world.heal();
    close(world, &books);
    assert!(0 < installs_on(world, "n3 Info"));
    inject(world, Fault::Crash(n(3), SECOND));
    until(world, "the node does not start", |world| world.hosts()[&n(3)].serving);
    assert_eq!(world.topology().version, ClusterVersion::FIRST);
}

/// Returns the state of a node's replica of the only data shard.
fn status(world: &World, node: NodeId) -> Option<RaftStatus> {
    let groups = world.hosts()[&node].node.as_ref()?.raft_status();
    Some(groups.into_iter().find(|(id, _)| *id == ShardId(1))?.1)
}

/// Seed 61001127. There the replica had begun an election just before its removal.
#[test]
fn a_replica_returns_to_a_node_whose_last_vote_is_above_the_term_of_the_leader() {
    let world = &mut start(3, |cluster| cluster.config.initial_shard_count = 1);
    assert_eq!(call(world, 1, SetFactor(1)), Ok(()));
    settle(world, 3);
    let (holder, others): (Vec<_>, Vec<_>) =
        world.ids().into_iter().partition(|node| status(world, *node).is_some());
    let leader = status(world, holder[0]).unwrap();
    let shard = ShardId(1);
    let term = leader.term + 5;
    let mut membership = leader.applied.unwrap();
    for order in [PeerMessage::CreateReplica, PeerMessage::RemoveReplica] {
        membership.index += 1;
        let message = order(ReplicaOrder { shard, term, membership }).encode();
        world.net.delayed.insert((others[0], others[1]), vec![message]);
        world.run_for(SECOND);
    }
    assert!(status(world, others[1]).is_none());
    let session = Puppet::at(world, 1);
    session.run(world, "CREATE TABLE t (a int)");
    (0..3).for_each(|_| session.run(world, "INSERT INTO t VALUES (1)"));
    assert_eq!(call(world, 1, SetFactor(3)), Ok(()));
    settle(world, 3);
    assert!(term < status(world, others[1]).unwrap().term);
}

/// rethinkdb/rethinkdb#5289
#[test]
fn a_late_order_does_not_revive_a_removed_replica() {
    let world = &mut start(3, |cluster| cluster.config.initial_shard_count = 1);
    let shard = ShardId(1);
    Puppet::at(world, 1).run(world, "CREATE TABLE t AS SELECT 7");
    let before = status(world, n(1)).unwrap();
    let order = ReplicaOrder { shard, term: before.term, membership: before.applied.unwrap() };
    assert_eq!(call(world, 1, SetFactor(1)), Ok(()));
    settle(world, 3);
    let (holder, others): (Vec<_>, Vec<_>) =
        world.ids().into_iter().partition(|node| status(world, *node).is_some());
    // Only a leader would remove the replicas again.
    inject(world, Fault::Crash(holder[0], HOUR));
    inject(world, Fault::Crash(others[0], SECOND));
    world.run_for(2 * SECOND);
    for link in [(others[0], others[1]), (others[1], others[0])] {
        world.net.delayed.insert(link, vec![PeerMessage::CreateReplica(order).encode()]);
    }
    world.run_for(3 * SECOND);
    assert!(
        world.net.delayed.is_empty() && others.iter().all(|node| status(world, *node).is_none())
    );
}

/// `scripts/campaign.sh scale 30 1000` is the long form.
#[test]
fn a_cluster_that_grows_by_half_levels_itself_and_stays_still() {
    assert_eq!(shardforge_harness::scale::run(6, 16, |line| println!("{line}")), Ok(()));
}
