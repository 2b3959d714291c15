//! Tests of the copies that a node keeps of tables which seldom change.

use shardforge_core::base::id::{SYSTEM_SHARD, ShardId};
use shardforge_core::node::admin::HandOver;
use shardforge_io_sim::conditions::{Conditions, LinkCondition};
use shardforge_io_sim::{Fault, World};

use crate::elastic::{HOUR, SECOND, n, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;

const DATA: ShardId = ShardId(1);
const QUERY: &str = "SELECT sum(price) FROM items WHERE id IN (1, 2, 3)";
/// An update of so many rows spills.
const SPILLED_ROWS: usize = 300;

pub(crate) fn lead(world: &mut World, shard: ShardId, machine: u32) {
    while world.leader_of(shard) != Some(n(machine)) {
        if let Some(leader) = world.leader_of(shard) {
            world.operate(leader, HandOver { shard, to: Some(n(machine)) });
        }
        world.run_for(SECOND / 2);
    }
}

/// Returns a cluster whose oracle is on n1 and whose rows are on n2, with a writer at n1 and a reader at n3.
fn begin() -> (World, Puppet, Puppet) {
    let mut world = start(3, |cluster| {
        cluster.config.initial_shard_count = 1;
        cluster.config.tuning.sql.default_isolation = None;
        cluster.config.spill_bytes = 20_000;
    });
    lead(&mut world, SYSTEM_SHARD, 1);
    lead(&mut world, DATA, 2);
    let [writer, reader] = [1, 3].map(|machine| Puppet::at(&mut world, machine));
    writer.run(&mut world, "CREATE TABLE items (id int PRIMARY KEY, price int, name text)");
    writer.run(&mut world, "INSERT INTO items SELECT generate_series(1, 300), 1, repeat('x', 200)");
    (world, writer, reader)
}

/// Reads until the reader's node has a copy. It then answers while the leader of the rows is paused.
fn copy(world: &mut World, reader: &Puppet, sum: &str) {
    world.run_for(3 * SECOND);
    (0..300).for_each(|_| assert_eq!(reader.ask(world, QUERY), sum));
    let leader = world.leader_of(DATA).unwrap();
    inject(world, Fault::Pause(leader, SECOND / 20));
    let began = world.now();
    assert_eq!(reader.ask(world, QUERY), sum);
    assert!(world.now().since(began) < SECOND / 40, "the query has asked the leader");
    world.run_for(SECOND / 10);
}

#[test]
fn a_copy_ends_with_a_small_or_a_spilled_write() {
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    copy(world, &reader, "3");
    writer.run(world, "UPDATE items SET price = 2 WHERE id = 1");
    assert_eq!(reader.ask(world, QUERY), "4");

    // The batches are in the shard before the lease is given.
    writer.run(world, "BEGIN; UPDATE items SET price = 5");
    copy(world, &reader, "4");
    writer.run(world, "COMMIT");
    assert_eq!(reader.ask(world, QUERY), "15");
}

/// Returns the second answer of a snapshot whose first one came from a copy. An update of so many rows commits in between.
fn answer_after_commit(rows: usize) -> String {
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    copy(world, &reader, "3");
    writer.run(world, &format!("BEGIN; UPDATE items SET price = 5 WHERE id <= {rows}"));

    // The snapshot begins while the recall of the commit is on its way to the oracle.
    let mut conditions =
        Conditions::uniform(&world.ids(), LinkCondition::default(), Default::default());
    conditions.links.get_mut(&(n(2), n(1))).unwrap().one_way = SECOND / 20;
    world.set_conditions(conditions);
    let recalls = |world: &World| world.marks().get("LeasesRecalled").copied();
    let before = recalls(world);
    writer.send(world, "COMMIT");
    assert!((0..1_000).any(|_| {
        world.run_for(SECOND / 1_000);
        recalls(world) != before
    }));
    assert_eq!(reader.ask(world, &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {QUERY}")), "3");
    assert_eq!(writer.answer(world), "");
    reader.ask(world, QUERY)
}

#[test]
fn a_write_commits_above_a_snapshot_that_has_read_a_copy() {
    assert_eq!([1, SPILLED_ROWS].map(answer_after_commit), ["3"; 2]);
}

#[cfg(planted)]
#[test]
fn planted_b345_and_b349_change_a_snapshot() {
    use shardforge_core::probe::with_bug;
    assert_eq!(with_bug(345, || answer_after_commit(1)), "7");
    assert_eq!(with_bug(349, || answer_after_commit(SPILLED_ROWS)), "15");
}

#[test]
fn a_query_of_one_row_finds_each_write_and_each_revoke() {
    const ONE_ROW: &str = "SELECT price FROM items WHERE id = 1";
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    writer.run(world, "CREATE ROLE app; GRANT SELECT ON items TO app");
    reader.run(world, "SET ROLE app");
    assert_eq!(reader.ask(world, ONE_ROW), "1");
    copy(world, &reader, "3");
    assert_eq!(reader.ask(world, ONE_ROW), "1");
    writer.run(world, "UPDATE items SET price = 2 WHERE id = 1");
    assert_eq!(reader.ask(world, ONE_ROW), "2");

    copy(world, &reader, "4");
    assert_eq!(reader.ask(world, ONE_ROW), "2");
    writer.run(world, "REVOKE SELECT ON items FROM app");
    assert_eq!(reader.ask(world, ONE_ROW), "42501");
}

#[test]
fn a_copy_ends_with_the_term_of_its_leader() {
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    copy(world, &reader, "3");
    inject(world, Fault::Crash(n(2), HOUR));
    until(world, "no other node leads", |world| world.leader_of(DATA).is_some());
    writer.run(world, "UPDATE items SET price = 2 WHERE id = 1");
    assert_eq!(reader.ask(world, QUERY), "4");
}

#[test]
fn a_copy_respects_the_snapshot_and_the_writes_of_its_reader() {
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    let older = Puppet::at(world, 3);
    assert_eq!(older.ask(world, &format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {QUERY}")), "3");
    writer.run(world, "UPDATE items SET price = 2 WHERE id = 1");
    copy(world, &reader, "4");
    assert_eq!(older.ask(world, QUERY), "3");

    reader.run(world, "BEGIN ISOLATION LEVEL SERIALIZABLE; DELETE FROM items WHERE id = 2");
    assert_eq!(reader.ask(world, QUERY), "3");
    assert_eq!(reader.ask(world, "SELECT max(id) FROM items WHERE id < 3"), "1");
    reader.run(world, "ROLLBACK");
}

#[test]
fn the_reads_of_a_copy_are_serializable() {
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    writer.run(world, "CREATE TABLE totals (total int)");
    copy(world, &reader, "3");
    let begin = "SET transaction_retry = off; COMMIT; BEGIN ISOLATION LEVEL SERIALIZABLE";
    assert_eq!(reader.ask(world, &format!("{begin}; {QUERY}")), "3");
    assert_eq!(writer.ask(world, &format!("{begin}; SELECT count(*) FROM totals")), "0");
    writer.run(world, "UPDATE items SET price = 2 WHERE id = 1; COMMIT");
    assert_eq!(reader.ask(world, "INSERT INTO totals VALUES (3); COMMIT"), "40001");
}

/// Returns what a node with a copy answers after a REVOKE that was acknowledged while the node was cut off.
fn answer_after_revoke(has_new_oracle: bool) -> String {
    const ONE_ROW: &str = "SELECT price FROM items WHERE id = 1";
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    writer.run(world, "CREATE ROLE app; GRANT SELECT ON items TO app");
    reader.run(world, "SET ROLE app");
    copy(world, &reader, "3");
    writer.run(world, "BEGIN; REVOKE SELECT ON items FROM app");
    (0..2).for_each(|_| assert_eq!(reader.ask(world, ONE_ROW), "1"));
    inject(world, Fault::Partition(vec![n(3)]));
    if has_new_oracle {
        world.operate(n(1), HandOver { shard: SYSTEM_SHARD, to: Some(n(2)) });
    }
    writer.run(world, "COMMIT");
    reader.send(world, ONE_ROW);
    world.run_for(SECOND / 10);
    world.heal();
    reader.answer(world)
}

#[test]
fn a_revoke_outwaits_the_catalog_lease_of_a_node_that_is_cut_off() {
    assert_eq!([false, true].map(answer_after_revoke), ["42501"; 2]);
}

/// Returns what a node with a copy answers after a REVOKE at that node.
fn answer_after_local_revoke() -> String {
    const ONE_ROW: &str = "SELECT price FROM items WHERE id = 1";
    let (mut world, writer, reader) = begin();
    let world = &mut world;
    writer.run(world, "CREATE ROLE app; GRANT SELECT ON items TO app");
    let revoker = Puppet::at(world, 3);
    reader.run(world, "SET ROLE app");
    copy(world, &reader, "3");
    revoker.run(world, "BEGIN; REVOKE SELECT ON items FROM app");
    (0..2).for_each(|_| assert_eq!(reader.ask(world, ONE_ROW), "1"));
    revoker.run(world, "COMMIT");
    reader.ask(world, ONE_ROW)
}

#[test]
fn the_node_of_a_revoke_ends_its_own_catalog_lease() {
    assert_eq!(answer_after_local_revoke(), "42501");
}

#[cfg(planted)]
#[test]
fn planted_b347_b348_and_b350_let_a_node_read_after_a_revoke() {
    use shardforge_core::probe::with_bug;
    assert_eq!(with_bug(347, || answer_after_revoke(false)), "1");
    assert_eq!(with_bug(348, || answer_after_revoke(true)), "1");
    assert_eq!(with_bug(350, answer_after_local_revoke), "1");
}

#[cfg(planted)]
#[test]
fn planted_b344_and_b346_read_a_copy_after_a_write() {
    use shardforge_core::probe::with_bug;
    let answer_after_write = |query: &str| {
        let (mut world, writer, reader) = begin();
        let world = &mut world;
        reader.ask(world, query);
        copy(world, &reader, "3");
        reader.ask(world, query);
        writer.run(world, "UPDATE items SET price = 2 WHERE id = 1");
        reader.ask(world, query)
    };
    assert_eq!(with_bug(344, || answer_after_write(QUERY)), "3");
    let one_row = "SELECT price FROM items WHERE id = 1";
    assert_eq!(with_bug(346, || answer_after_write(one_row)), "1");
}
