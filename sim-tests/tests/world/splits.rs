//! Tests of shards that split.

use std::time::Duration;

use shardforge_core::base::id::{SYSTEM_SHARD, ShardId};
use shardforge_core::node::admin::{GetStatus, SplitShard};
use shardforge_harness::checker::converged;
use shardforge_harness::workload::pollers;
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::{Cluster, Fault, World};

use crate::elastic::{HOUR, SECOND, call, close, count, join, n, settle, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;

pub(crate) const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, n int); CREATE INDEX ON t (n); INSERT INTO t SELECT id, id FROM generate_series(1, 200) id";
pub(crate) const SUMS: &str = "SELECT count(*), sum(n) FROM t";

pub(crate) fn one_shard(nodes: u32, configure: impl FnOnce(&mut Cluster)) -> World {
    start(nodes, |cluster| {
        cluster.config.initial_shard_count = 1;
        configure(cluster);
    })
}

pub(crate) fn data_shards(world: &World) -> Vec<ShardId> {
    world.topology().data_shards().map(|(shard, _)| shard).collect()
}

/// Splits every data shard, so many times.
pub(crate) fn split_all(world: &mut World, times: usize) {
    for _ in 0..times {
        for shard in data_shards(world) {
            call(world, 1, SplitShard { shard, border: None }).unwrap();
        }
    }
}

#[test]
fn shards_split_under_load_without_a_client_error() {
    for nodes in [1, 3] {
        let mut world = one_shard(nodes, |_| ());
        let books = count(&mut world, 6);
        world.run_for(SECOND);
        split_all(&mut world, 3);
        close(&mut world, &books);
        let books = books.borrow();
        assert_eq!(books.errors, [""; 0]);
        let pause = books.commits.windows(2).map(|pair| pair[1].since(pair[0])).max().unwrap();
        assert!(pause < SECOND / 2, "{pause:?}");
        let hashes = "SELECT count(*), sum(last_hash - first_hash + 1), min(shard) FROM shardforge_shards WHERE shard <> 0";
        assert_eq!(Puppet::at(&mut world, 1).ask(&mut world, hashes), "8|65536|8");
    }
}

#[test]
fn locks_savepoints_and_cursors_go_on() {
    let world = &mut one_shard(3, |_| ());
    let [holder, waiter, reader] = [1, 2, 3].map(|machine| Puppet::at(world, machine));
    holder.run(world, TABLE);
    assert_eq!(
        reader.ask(world, "BEGIN; DECLARE c CURSOR FOR SELECT id FROM t ORDER BY id; FETCH 2 c"),
        "1,2"
    );
    holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = 0 WHERE id <= 20; SAVEPOINT a; DELETE FROM t WHERE 180 < id");
    waiter.send(
        world,
        "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = n + 1 WHERE 190 < id; COMMIT",
    );
    split_all(world, 1);
    holder.run(world, "UPDATE t SET n = 0 WHERE id BETWEEN 21 AND 40");
    split_all(world, 1);
    assert!(waiter.waits(world));
    holder.run(world, "ROLLBACK TO a");
    assert_eq!(waiter.answer(world), "");
    let free = "SELECT count(*) FROM (SELECT FROM t FOR UPDATE SKIP LOCKED) AS free";
    assert_eq!(waiter.ask(world, free), "180");
    holder.run(world, "COMMIT");
    assert_eq!(
        reader.ask(world, &format!("MOVE 197 c; FETCH ALL c; {SUMS}; COMMIT")),
        "200,200|20100"
    );
    assert_eq!(reader.ask(world, SUMS), "200|19900");
}

#[test]
fn a_read_of_the_parent_is_checked_in_both_children() {
    let world = &mut one_shard(1, |_| ());
    let [one, other] = [1, 1].map(|machine| Puppet::at(world, machine));
    one.run(world, &format!("{TABLE}; SET transaction_retry = off"));
    for id in 1..=4 {
        one.ask(world, &format!("BEGIN; {SUMS}"));
        split_all(world, usize::from(id <= 2));
        other.ask(world, &format!("BEGIN; {SUMS}; UPDATE t SET n = 0 WHERE id = {id}; COMMIT"));
        assert_eq!(one.ask(world, "INSERT INTO t VALUES (0, 0); COMMIT"), "40001");
    }
}

/// yugabyte/yugabyte-db#30555
#[test]
fn spilled_and_prepared_transactions_commit_in_all_children() {
    let world = &mut one_shard(3, |cluster| {
        (cluster.config.spill_bytes, cluster.config.tuning.sql.prepared_transactions_max) =
            (500, 10);
    });
    let [spilled, prepared, other] = [1, 2, 3].map(|machine| Puppet::at(world, machine));
    spilled.run(world, TABLE);
    let begin = "BEGIN ISOLATION LEVEL READ COMMITTED";
    spilled.run(world, &format!("{begin}; UPDATE t SET n = n + 1000 WHERE id <= 50; SAVEPOINT a; DELETE FROM t WHERE id <= 100"));
    prepared.run(world, &format!("{begin}; DELETE FROM t WHERE 150 < id; PREPARE TRANSACTION 'p'"));
    split_all(world, 1);
    spilled.run(world, "ROLLBACK TO a; INSERT INTO t SELECT -id, 1 FROM generate_series(1, 30) id");
    split_all(world, 1);
    assert_eq!(other.ask(world, SUMS), "200|20100");
    assert_eq!(other.ask(world, "SELECT FROM t WHERE id = 160 FOR UPDATE NOWAIT"), "55P03");
    spilled.run(world, "COMMIT");
    other.run(world, "COMMIT PREPARED 'p'");
    assert_eq!(other.ask(world, SUMS), "180|61355");
    assert_eq!(
        other.ask(world, "SELECT shardforge_check_table('t'), shardforge_check_replicas()"),
        "{}|{}"
    );
}

#[test]
fn a_backup_has_the_same_blocks_before_and_after_a_split() {
    let world = &mut start(1, |cluster| cluster.config.initial_shard_count = 2);
    let session = Puppet::at(world, 1);
    session.run(world, &TABLE.replace("200", "1500"));
    let export = "SELECT md5(shardforge_export(''))";
    let before = session.ask(world, &format!("BEGIN READ ONLY; {export}"));
    split_all(world, 2);
    assert_eq!((session.ask(world, export), before.len()), (before, 32));
}

#[test]
fn large_shards_split_and_are_levelled_and_one_large_hash_raises_an_alarm() {
    let world =
        &mut one_shard(3, |cluster| cluster.config.tuning.placement.shard_bytes_max = 100_000);
    let session = Puppet::at(world, 1);
    session.run(world, "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t SELECT id, repeat('x', 1000) FROM generate_series(1, 300) id");
    until(world, "the shard does not split", |world| data_shards(world).len() == 4);
    join(world, &[4]);
    settle(world, 4);
    assert_eq!(session.ask(world, "SELECT count(*), bool_and(bytes BETWEEN 70000 AND 90000) FROM shardforge_shards WHERE shard <> 0"), "4|t");
    assert_eq!(world.topology().shards_on(n(4)).len(), 4);
    session.run(world, "INSERT INTO t VALUES (0, repeat('x', 2000000))");
    world.run_for(8 * SECOND);
    let alarms = format!("{:?}", call(world, 1, GetStatus).unwrap().alarms);
    assert!(alarms.contains("cannot be split") && data_shards(world).len() == 4, "{alarms}");
}

#[test]
fn a_busy_shard_splits_only_if_another_node_can_take_a_child() {
    let world =
        &mut one_shard(3, |cluster| cluster.config.tuning.placement.leaders_follow_clients = true);
    Puppet::at(world, 1).run(world, "CREATE TABLE t (id serial PRIMARY KEY)");
    let insert = "INSERT INTO t DEFAULT VALUES";
    let _writers =
        [1, 2, 3].map(|machine| pollers::start(world, n(machine), 1, insert, SECOND / 20));
    let run_overloaded = |world: &mut World| {
        let until = world.now() + 32 * SECOND;
        while world.now() < until && data_shards(world).len() == 1 {
            for node in [1, 2, 3].map(n) {
                let percent = if world.leader_of(ShardId(1)) == Some(node) { 100 } else { 30 };
                inject(world, Fault::Degrade(node, Degradation::Load(percent)));
            }
            world.run_for(SECOND);
        }
        data_shards(world).len()
    };
    assert_eq!(run_overloaded(world), 1);
    join(world, &[4]);
    assert_eq!(run_overloaded(world), 2);
}

#[test]
fn splits_by_load_end_at_two_busy_shards_for_three_nodes() {
    let world =
        &mut one_shard(3, |cluster| cluster.config.tuning.placement.leaders_follow_clients = true);
    join(world, &[4]);
    Puppet::at(world, 1).run(world, "CREATE TABLE t (id int PRIMARY KEY)");
    let insert = "INSERT INTO t VALUES (random() * 1e9) ON CONFLICT DO NOTHING";
    let _writers =
        [1, 2, 3, 4].map(|machine| pollers::start(world, n(machine), 1, insert, SECOND / 20));
    for _ in 0..150 {
        let leaders = Vec::from_iter(data_shards(world).iter().map(|id| world.leader_of(*id)));
        for node in [1, 2, 3, 4].map(n) {
            let percent = if leaders.contains(&Some(node)) { 100 } else { 30 };
            inject(world, Fault::Degrade(node, Degradation::Load(percent)));
        }
        world.run_for(SECOND);
    }
    assert_eq!(data_shards(world).len(), 3);
}

/// yugabyte/yugabyte-db#8148 and #32697
#[test]
fn a_split_is_finished_after_a_crash_at_any_moment() {
    for (round, delay_ms) in (0..500).step_by(35).enumerate() {
        let mut world = one_shard([3, 3, 1][round % 3], |_| ());
        let books = count(&mut world, 2);
        world.operate(n(1), SplitShard { shard: ShardId(1), border: Some(30_000) });
        until(&mut world, "the split does not begin", |world| !world.topology().splits.is_empty());
        world.run_for(Duration::from_millis(delay_ms));
        inject(
            &mut world,
            if round % 3 == 0 { Fault::Crash(n(1), SECOND) } else { Fault::CrashAll(SECOND / 10) },
        );
        until(&mut world, "the split does not end", |world| {
            data_shards(world) == [2, 3].map(ShardId)
        });
        close(&mut world, &books);
    }
}

/// tikv/tikv#17469 and cockroachdb/cockroach#40470
#[test]
fn a_node_that_has_missed_several_splits_gets_the_children_from_their_leaders() {
    let world = &mut one_shard(3, |_| ());
    Puppet::at(world, 1).run(world, TABLE);
    inject(world, Fault::Crash(n(3), HOUR));
    world.run_for(2 * SECOND);
    split_all(world, 2);
    world.heal();
    until(world, "the node stays behind", |world| converged::check(world).is_ok());
    // A new replica votes after its next survey.
    world.run_for(SECOND);
    inject(world, Fault::Crash(n(1), HOUR));
    world.run_for(2 * SECOND);
    assert_eq!(Puppet::at(world, 3).ask(world, SUMS), "200|20100");
}

/// Seed 48000010. No other replica is left that could end the term of the old leader.
#[test]
fn a_leader_that_is_cut_off_during_a_split_removes_the_parent() {
    for delay_ms in (0..12).map(|step| step * step) {
        let world = &mut one_shard(3, |_| ());
        Puppet::at(world, 1).run(world, TABLE);
        let leader = call(world, 1, GetStatus).unwrap().shards[1].leader.unwrap();
        world.operate(leader, SplitShard { shard: ShardId(1), border: None });
        world.run_for(Duration::from_millis(delay_ms));
        inject(world, Fault::Partition(vec![leader]));
        world.run_for(6 * SECOND);
        world.heal();
        until(world, "the parent stays", |world| converged::check(world).is_ok());
    }
}

#[test]
fn an_impossible_split_is_refused_with_the_reason() {
    let world = &mut one_shard(1, |_| ());
    let mut split =
        |shard, border| call(world, 1, SplitShard { shard, border }).map(|split| split.ids());
    assert!(split(SYSTEM_SHARD, None).unwrap_err().contains("it is the system shard"));
    assert!(split(ShardId(9), None).unwrap_err().contains("there is no such shard"));
    assert!(split(ShardId(1), Some(0)).unwrap_err().contains("it has the hashes 0 to 65535"));
    assert_eq!(split(ShardId(1), Some(1)), Ok([2, 3].map(ShardId)));
    assert!(split(ShardId(1), None).unwrap_err().contains("was split into s2 and s3 already"));
    assert!(split(ShardId(2), None).unwrap_err().contains("it has the hashes 0 to 0"));
}

#[test]
fn a_check_of_the_replicas_follows_splits_and_moves() {
    let world = &mut start(3, |_| ());
    let session = Puppet::at(world, 1);
    session.run(world, TABLE);
    let check = "SELECT shardforge_check_replicas()";
    session.send(world, check);
    world.operate(n(2), SplitShard { shard: ShardId(4), border: None });
    assert_eq!(session.answer(world), "{}");
    join(world, &[4]);
    for _ in 0..3 {
        assert_eq!(session.ask(world, check), "{}");
    }
}

#[test]
fn a_check_of_the_replicas_is_repeated_after_another_scrub() {
    let world = &mut one_shard(3, |cluster| cluster.config.tuning.scrub_every = 2 * SECOND);
    let sessions = [1, 2].map(|node| Puppet::at(world, node));
    for session in &sessions {
        session.send(world, "SELECT shardforge_check_replicas()");
    }
    world.run_for(6 * SECOND);
    for session in &sessions {
        assert_eq!(session.answer(world), "{}");
    }
}

/// Cuts the power of n1, and damages the log of a child on n2. Then all nodes start.
fn damage_a_child(world: &mut World) {
    inject(world, Fault::Crash(n(1), HOUR));
    let is_damaged = (0..20).any(|_| {
        inject(world, Fault::Flip(n(2), SECOND / 10));
        world.run_for(SECOND);
        let groups = world.hosts()[&n(2)].node.as_ref().unwrap().raft_status();
        groups.iter().any(|(shard, status)| *shard != SYSTEM_SHARD && !status.trusted)
    });
    assert!(is_damaged);
    world.heal();
    until(world, "no SQL", |world| world.hosts().values().all(|host| host.serving));
}

fn split_without_n3(configure: impl FnOnce(&mut Cluster)) -> World {
    let mut world = one_shard(3, configure);
    inject(&mut world, Fault::Crash(n(3), HOUR));
    world.run_for(2 * SECOND);
    split_all(&mut world, 1);
    Puppet::at(&mut world, 1).run(&mut world, &TABLE.replace("200", "2000"));
    world
}

/// Seed 50000033. The election needs a reply of the voter that has no replica.
#[test]
fn a_child_elects_a_leader_if_one_voter_has_missed_the_split_and_one_has_a_damaged_log() {
    let world = &mut split_without_n3(|_| ());
    damage_a_child(world);
    until(world, "a child has no leader", |world| converged::check(world).is_ok());
    assert_eq!(Puppet::at(world, 3).ask(world, SUMS), "2000|2001000");
}

/// Seed 50000150. The election needs a reply of the voter whose snapshot has not arrived.
#[test]
fn a_child_elects_a_leader_if_one_voter_has_an_empty_replica_and_one_has_a_damaged_log() {
    let world = &mut split_without_n3(|cluster| cluster.config.tuning.snapshot_bytes_per_s = 1);
    world.heal();
    until(world, "n3 has no empty replicas", |world| {
        let groups = world.hosts()[&n(3)].node.iter().flat_map(|node| node.raft_status());
        groups.filter(|(_, status)| 0 < status.since && status.last_log.is_none()).count() == 2
    });
    damage_a_child(world);
    assert_eq!(Puppet::at(world, 1).ask(world, SUMS), "2000|2001000");
}
