//! Tests of shards that merge.

use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_core::node::admin::MergeShards;
use shardforge_harness::checker::converged;
use shardforge_io_sim::parts::{
    AffectedLinks, MessageFault, MessageHarm, PartFault, PeerMessageKind,
};
use shardforge_io_sim::{Cluster, Fault, World};

use crate::elastic::{HOUR, SECOND, call, close, count, join, n, settle, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;
use crate::splits::{SUMS, TABLE, data_shards, one_shard, split_all};

const CHECKS: &str = "SELECT shardforge_check_table('t'), shardforge_check_replicas()";

/// Returns a cluster whose shards are measured.
fn two_shards(nodes: u32, configure: impl FnOnce(&mut Cluster)) -> World {
    let mut world = start(nodes, |cluster| {
        cluster.config.initial_shard_count = 2;
        configure(cluster);
    });
    world.run_for(3 * SECOND);
    world
}

fn merge(world: &mut World, shards: [u32; 2]) -> Result<u32, String> {
    call(world, 1, MergeShards(shards.map(ShardId))).map(|merge| merge.child.0)
}

#[test]
fn shards_merge_under_load_without_a_client_error() {
    for nodes in [1, 3, 4] {
        let mut world = start(nodes, |cluster| cluster.config.initial_shard_count = 3);
        settle(&mut world, nodes as usize);
        let books = count(&mut world, 3);
        assert_eq!(merge(&mut world, [3, 2]), Ok(4));
        assert_eq!(merge(&mut world, [1, 4]), Ok(5));
        close(&mut world, &books);
        let books = books.borrow();
        assert_eq!(books.errors, [""; 0]);
        let pause = books.commits.windows(2).map(|pair| pair[1].since(pair[0])).max().unwrap();
        assert!(pause < SECOND / 2, "{pause:?} with {nodes} nodes");
        let hashes = "SELECT shard, first_hash, last_hash, is_merging FROM shardforge_shards WHERE shard <> 0";
        assert_eq!(Puppet::at(&mut world, 1).ask(&mut world, hashes), "5|0|65535|f");
    }
}

#[test]
fn locks_savepoints_and_cursors_go_on() {
    let world = &mut two_shards(3, |_| ());
    let [holder, waiter, reader] = [1, 2, 3].map(|machine| Puppet::at(world, machine));
    holder.run(world, TABLE);
    assert_eq!(
        reader.ask(world, "BEGIN; DECLARE c CURSOR FOR SELECT id FROM t ORDER BY id; FETCH 2 c"),
        "1,2"
    );
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
    holder.run(world, &format!("{begin}; UPDATE t SET n = 0 WHERE id <= 20"));
    waiter.send(world, &format!("{begin}; UPDATE t SET n = n + 1 WHERE id = 20; COMMIT"));
    assert_eq!(merge(world, [1, 2]), Ok(3));
    holder.run(world, "SAVEPOINT a; DELETE FROM t WHERE 180 < id");
    split_all(world, 1);
    holder.run(world, "ROLLBACK TO a");
    assert!(waiter.waits(world));
    let free = "SELECT count(*) FROM (SELECT FROM t FOR UPDATE SKIP LOCKED) AS free";
    assert_eq!(Puppet::at(world, 2).ask(world, free), "180");
    holder.run(world, "COMMIT");
    assert_eq!(waiter.answer(world), "");
    assert_eq!(merge(world, [4, 5]), Ok(6));
    assert_eq!(
        reader.ask(world, &format!("MOVE 197 c; FETCH ALL c; {SUMS}; COMMIT")),
        "200,200|20100"
    );
    assert_eq!(reader.ask(world, SUMS), "200|19891");
}

/// Each child of a split has a copy of the other's locks.
#[test]
fn a_merge_waits_for_transactions_with_inherited_locks() {
    let world = &mut one_shard(1, |_| ());
    let holder = Puppet::at(world, 1);
    holder.run(world, TABLE);
    holder.run(world, "BEGIN; DELETE FROM t WHERE id = 1");
    split_all(world, 1);
    assert!(merge(world, [2, 3]).unwrap_err().contains("a transaction holds locks from before"));
    holder.run(world, "COMMIT");
    assert_eq!(merge(world, [2, 3]), Ok(5));
}

#[test]
fn reads_of_both_parents_are_checked_in_the_child() {
    for id in 1..=4 {
        let world = &mut two_shards(1, |_| ());
        let [one, other] = [1, 1].map(|machine| Puppet::at(world, machine));
        one.run(world, &format!("{TABLE}; SET transaction_retry = off"));
        one.ask(world, &format!("BEGIN; SELECT n FROM t WHERE id = {id}"));
        assert_eq!(merge(world, [1, 2]), Ok(3));
        other.ask(world, &format!("BEGIN; {SUMS}; UPDATE t SET n = 0 WHERE id = {id}; COMMIT"));
        assert_eq!(one.ask(world, "INSERT INTO t VALUES (0, 0); COMMIT"), "40001");
    }
}

#[test]
fn a_merge_waits_for_spilled_transactions_and_later_ones_use_the_child() {
    let world = &mut two_shards(3, |cluster| {
        (cluster.config.spill_bytes, cluster.config.tuning.sql.prepared_transactions_max) =
            (1_000, 10);
    });
    let [early, late] = [2, 3].map(|machine| Puppet::at(world, machine));
    early.run(world, TABLE);
    early.run(world, "BEGIN; DELETE FROM t WHERE 150 < id; PREPARE TRANSACTION 'p'");
    assert!(merge(world, [1, 2]).unwrap_err().contains("a large or prepared transaction"));
    early.run(world, "COMMIT PREPARED 'p'");
    world.run_for(3 * SECOND);
    early.run(world, "VACUUM");
    late.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = 0 WHERE id = 1");
    assert_eq!(merge(world, [1, 2]), Ok(3));
    late.run(world, "UPDATE t SET n = n + 1000 WHERE id <= 50; PREPARE TRANSACTION 'q'");
    split_all(world, 1);
    early.run(world, "COMMIT PREPARED 'q'");
    assert_eq!(early.ask(world, &format!("{SUMS}; {CHECKS}")), "150|61324,{}|{}");
}

/// VACUUM raises the threshold of one parent above an intent of the other one, whose outcome is still on its way.
#[test]
fn a_merge_waits_for_the_outcome_of_an_old_intent() {
    for round in 0..8 {
        let world = &mut two_shards(3, |_| ());
        let [writer, operator] = [3, 1].map(|machine| Puppet::at(world, machine));
        writer.run(world, TABLE);
        writer.send(world, "UPDATE t SET n = n + 1");
        world.run_for(Duration::from_micros(1_500 * round));
        inject(world, Fault::Crash(n(3), SECOND / 10));
        world.run_for(2 * SECOND);
        operator.run(world, "VACUUM");
        assert_eq!(merge(world, [1, 2]), Ok(3), "round {round}");
        let sums = operator.ask(world, SUMS);
        assert!(["200|20100", "200|20300"].contains(&&*sums), "{sums}");
    }
}

#[test]
fn a_backup_has_the_same_blocks_before_and_after_a_merge() {
    let world = &mut two_shards(1, |_| ());
    let session = Puppet::at(world, 1);
    session.run(world, TABLE);
    let export = "SELECT md5(shardforge_export(''))";
    let before = session.ask(world, &format!("BEGIN READ ONLY; {export}"));
    assert_eq!(merge(world, [1, 2]), Ok(3));
    assert_eq!((&session.ask(world, export), before.len()), (&before, 32));
    split_all(world, 2);
    assert_eq!(session.ask(world, export), before);
}

#[test]
fn a_merge_is_finished_or_undone_after_a_failure_at_any_moment() {
    let mut outcomes = Vec::new();
    for round in 0..24_u32 {
        let mut world = two_shards([3, 3, 3, 1][round as usize % 4], |_| ());
        let books = count(&mut world, 2);
        world.operate(n(1), MergeShards([1, 2].map(ShardId)));
        let is_paused = (0..10_000).any(|_| {
            world.run_for(SECOND / 10_000);
            !world.hosts()[&n(1)].node.as_ref().unwrap().is_serving(ShardId(1))
        });
        assert!(is_paused);
        world.run_for(Duration::from_micros(25 * u64::from(round.pow(3))));
        let fault = match round % 4 {
            0 => Fault::Crash(n(1), 3 * SECOND),
            1 => Fault::Partition(vec![n(1)]),
            _ => Fault::CrashAll(SECOND / 10),
        };
        inject(&mut world, fault);
        world.run_for(3 * SECOND);
        world.heal();
        close(&mut world, &books);
        outcomes.push(data_shards(&world).len());
    }
    assert!(outcomes.contains(&1) && outcomes.contains(&2), "{outcomes:?}");
}

/// cockroachdb/cockroach#50265. The node that has missed the merge later gets the child from its leader.
#[test]
fn a_follower_of_the_parents_serves_no_state_after_the_merge() {
    let world = &mut two_shards(3, |cluster| cluster.config.tuning.sql.staleness_max = HOUR);
    let writer = Puppet::at(world, 1);
    writer.run(world, TABLE);
    world.run_for(6 * SECOND);
    let (stale, _) =
        Puppet::log_in(world, 3, &[("options", "-c consistency_level=bounded_staleness")]);
    let read = format!("BEGIN READ ONLY; {SUMS}; COMMIT");
    assert_eq!(stale.ask(world, &read), "200|20100");
    inject(world, Fault::Partition(vec![n(3)]));
    assert_eq!(merge(world, [1, 2]), Ok(3));
    writer.run(world, "UPDATE t SET n = 1");
    world.run_for(6 * SECOND);
    assert_eq!(stale.ask(world, &read), "200|20100");
    world.heal();
    let mut sums = Vec::from_iter((0..200).map(|_| {
        world.run_for(SECOND / 50);
        stale.ask(world, &read)
    }));
    sums.dedup();
    assert_eq!(sums, ["200|20100", "200|200"]);
    until(world, "the node stays behind", |world| converged::check(world).is_ok());
}

#[test]
fn small_children_of_splits_merge_by_themselves_and_the_shards_of_init_stay() {
    let world =
        &mut two_shards(3, |cluster| cluster.config.tuning.placement.merge_after = 10 * SECOND);
    let session = Puppet::at(world, 1);
    session.run(world, TABLE);
    split_all(world, 1);
    join(world, &[4]);
    world.run_for(5 * SECOND);
    assert_eq!(data_shards(world).len(), 4);
    until(world, "the shards stay", |world| data_shards(world).len() == 2);
    world.run_for(20 * SECOND);
    let borders = "SELECT first_hash FROM shardforge_shards WHERE shard <> 0 ORDER BY 1";
    assert_eq!(
        session.ask(world, &format!("{borders}; {SUMS}; {CHECKS}")),
        "0,32768,200|20100,{}|{}"
    );
}

#[test]
fn an_impossible_merge_is_refused_with_the_reason() {
    let world = &mut start(1, |_| ());
    for (shards, reason) in [
        ([0, 1], "s0 is the system shard"),
        ([1, 9], "there is no shard s9"),
        ([1, 3], "not adjacent"),
        ([2, 2], "not adjacent"),
    ] {
        let refusal = merge(world, shards).unwrap_err();
        assert!(refusal.contains(reason), "{refusal}");
    }
}

/// Seed 10000700. The election needs a reply of the voter that has no replica, before the merge is complete.
#[test]
fn the_child_elects_a_leader_if_one_voter_lacks_the_parents_and_one_has_a_damaged_log() {
    let world = &mut one_shard(3, |_| ());
    let child = ShardId(4);
    let is_trusted = |world: &World, machine| {
        let groups = world.hosts()[&n(machine)].node.as_ref()?.raft_status();
        groups.into_iter().find(|(shard, _)| *shard == child).map(|(_, status)| status.trusted)
    };
    let loss = MessageFault::on(AffectedLinks::To(n(3)), MessageHarm::Lose);
    for fault in [
        MessageFault { shard: Some(ShardId(1)), ..loss },
        MessageFault { kind: Some(PeerMessageKind::Order), ..loss },
    ] {
        inject(world, Fault::Part(PartFault::Messages(fault), HOUR));
    }
    world.run_for(2 * SECOND);
    split_all(world, 1);
    Puppet::at(world, 1).run(world, TABLE);
    world.run_for(3 * SECOND);
    for kind in [PeerMessageKind::Vote, PeerMessageKind::LogEnd] {
        let fault = MessageFault { kind: Some(kind), links: AffectedLinks::All, ..loss };
        inject(world, Fault::Part(PartFault::Messages(fault), HOUR));
    }
    world.operate(n(1), MergeShards([2, 3].map(ShardId)));
    until(world, "no child", |world| (1..=2).all(|machine| is_trusted(world, machine).is_some()));
    let is_damaged = (0..50).any(|_| {
        inject(world, Fault::Flip(n(2), SECOND / 10));
        world.run_for(SECOND);
        is_trusted(world, 2) == Some(false)
    });
    assert!(is_damaged && world.topology().running_merge().is_some());
    world.heal();
    until(world, "the child has no leader", |world| {
        data_shards(world) == [child] && converged::check(world).is_ok()
    });
    assert_eq!(Puppet::at(world, 3).ask(world, SUMS), "200|20100");
}
