//! Tests of locks on rows, tables and definitions, also of those that are lost with their leader.

use std::time::Duration;

use shardforge_core::base::id::ShardId;
use shardforge_io_sim::{Fault, FaultPlan, World};

use crate::elastic::{SECOND, count, n, start, until};
use crate::filler::inject;
use crate::puppet::Puppet;

/// Returns two sessions at a node that does not lead, with a table of one row.
fn sessions() -> (World, [Puppet; 2]) {
    sessions_with(1)
}

fn sessions_with(shards: u32) -> (World, [Puppet; 2]) {
    let mut world = start(3, |cluster| cluster.config.initial_shard_count = shards);
    let sessions = [3, 3].map(|machine| Puppet::at(&mut world, machine));
    sessions[0].run(&mut world, "CREATE TABLE t (id int PRIMARY KEY, code int UNIQUE, n int); INSERT INTO t VALUES (1, 1, 0)");
    sessions.iter().for_each(|session| session.run(&mut world, "SET transaction_retry = off"));
    (world, sessions)
}

fn lose_locks(world: &mut World) {
    let groups = world.hosts()[&n(1)].node.as_ref().unwrap().raft_status();
    assert!(
        groups.iter().any(|(shard, status)| *shard == ShardId(1) && status.leader == Some(n(1)))
    );
    inject(world, Fault::Crash(n(1), SECOND));
    world.run_for(3 * SECOND);
}

/// Runs a schema change while the node of the sessions is silent. Otherwise that node would report its table locks.
fn change_unnoticed(world: &mut World, change: &str) {
    lose_locks(world);
    let other = Puppet::at(world, 2);
    inject(world, Fault::Pause(n(3), 8 * SECOND));
    other.run(world, change);
    world.run_for(9 * SECOND);
}

#[test]
fn an_update_of_a_row_that_changed_under_a_lost_lock_is_a_conflict() {
    for (lock, expected) in [("UPDATE", "40001"), ("SHARE", "40001"), ("KEY SHARE", "")] {
        let (mut world, [holder, other]) = sessions();
        let world = &mut world;
        let read = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT n FROM t WHERE id = 1 FOR {lock}"
        );
        assert_eq!(holder.ask(world, &read), "0");
        lose_locks(world);
        other.run(world, "UPDATE t SET n = n + 10 WHERE id = 1");
        assert_eq!(
            holder.ask(world, "UPDATE t SET n = 1 WHERE id = 1; COMMIT"),
            expected,
            "{lock}"
        );
    }
}

/// Seed 50000283. A change of a key takes a second, stronger lock.
#[test]
fn a_newer_version_of_the_same_row_is_no_duplicate() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.send(world, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET code = 2 + length(pg_sleep(6)::text) WHERE id = 1");
    lose_locks(world);
    other.run(world, "UPDATE t SET code = 2 WHERE id = 1");
    assert_eq!(holder.answer(world), "40001");
}

#[test]
fn a_change_of_the_catalog_under_a_lost_lock_is_not_overwritten() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED");
    holder.run(world, "ALTER TABLE t ADD a int");
    change_unnoticed(world, "ALTER TABLE t ADD b int");
    assert_eq!(holder.ask(world, "ALTER TABLE t ADD c int; COMMIT"), "40001");
    assert_eq!(other.ask(world, "SELECT count(b) FROM t"), "0");
}

/// Seed 3083032774.
#[test]
fn a_definition_that_changed_under_a_lost_table_lock_is_a_conflict() {
    for (change, next, expected) in [
        (
            "ALTER TABLE t RENAME n TO m",
            "CREATE PROCEDURE p() BEGIN ATOMIC UPDATE t SET n = 1; END",
            "40001",
        ),
        ("ALTER TABLE t RENAME n TO m", "SELECT n FROM t", "40001"),
        (
            "ALTER TABLE t ALTER n SET DEFAULT 1",
            "ALTER TABLE t ALTER n SET DEFAULT 2; COMMIT",
            "40001",
        ),
        ("UPDATE t SET n = 1", "SELECT m FROM t", "42703"),
    ] {
        let (mut world, [holder, _]) = sessions();
        let world = &mut world;
        holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; LOCK t");
        change_unnoticed(world, change);
        assert_eq!(holder.ask(world, next), expected, "{next}");
    }
}

#[test]
fn the_holder_of_a_lost_table_lock_does_not_lose_rows() {
    for level in ["READ COMMITTED", "REPEATABLE READ"] {
        for removal in ["DELETE FROM t", "DROP TABLE t"] {
            let (mut world, [holder, other]) = sessions();
            let world = &mut world;
            holder.run(world, "CREATE TABLE archive (id int)");
            holder.run(world, &format!("BEGIN ISOLATION LEVEL {level}; LOCK t"));
            holder.run(world, "INSERT INTO archive SELECT id FROM t");
            lose_locks(world);
            other.run(world, "INSERT INTO t VALUES (9, 9, 9)");
            assert_eq!(
                holder.ask(world, &format!("{removal}; COMMIT")),
                "40001",
                "{level}: {removal}"
            );
            assert_eq!(other.ask(world, "SELECT count(*) FROM archive"), "0");
        }
    }
}

#[test]
fn a_lost_table_lock_is_no_conflict_if_no_other_transaction_has_written() {
    let (mut world, [holder, _]) = sessions();
    let world = &mut world;
    holder.run(
        world,
        "BEGIN ISOLATION LEVEL READ COMMITTED; LOCK t; UPDATE t SET n = (SELECT max(n) + 1 FROM t)",
    );
    lose_locks(world);
    holder.run(world, "UPDATE t SET n = n + 1; COMMIT");
}

#[test]
fn a_table_lock_survives_a_planned_change_of_the_leader() {
    let mut world =
        start(3, |cluster| cluster.config.tuning.placement.leaders_follow_clients = true);
    let world = &mut world;
    count(world, 3);
    let [holder, other] = [3, 3].map(|machine| Puppet::at(world, machine));
    holder.run(world, "CREATE TABLE locked (id int)");
    holder.run(world, "BEGIN; LOCK locked");
    assert_eq!(world.leader_of(ShardId(0)), Some(n(1)));
    [1, 2].into_iter().for_each(|machine| inject(world, Fault::CutClients(n(machine))));
    until(world, "the leader stays", |world| world.leader_of(ShardId(0)) == Some(n(3)));
    other.send(world, "INSERT INTO locked VALUES (1)");
    assert!(other.waits(world));
    holder.run(world, "COMMIT");
    assert_eq!(other.answer(world), "");
}

#[test]
fn a_rollback_to_a_savepoint_releases_only_later_table_locks() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.run(world, "CREATE TABLE u (id int)");
    holder.run(
        world,
        "BEGIN ISOLATION LEVEL READ COMMITTED; LOCK t; SAVEPOINT s; LOCK u; TABLE u; ROLLBACK TO s",
    );
    other.run(world, "INSERT INTO u VALUES (1)");
    other.send(world, "INSERT INTO t VALUES (9, 9, 9)");
    assert!(other.waits(world));
    holder.run(world, "COMMIT");
    assert_eq!(other.answer(world), "");
}

#[test]
fn a_commit_in_several_shards_that_finds_a_lost_lock_taken_is_a_conflict() {
    let (mut world, [holder, other]) = sessions_with(4);
    let world = &mut world;
    holder.run(world, "INSERT INTO t SELECT i, i, 0 FROM generate_series(2, 20) i");
    holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = 1");
    lose_locks(world);
    other.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; UPDATE t SET n = 2 WHERE id = 1");
    assert_eq!(holder.ask(world, "COMMIT"), "40001");
}

#[test]
fn a_single_statement_does_not_commit_under_a_later_table_lock() {
    let (mut world, [holder, _]) = sessions();
    let world = &mut world;
    let writer = Puppet::at(world, 2);
    writer.run(world, "SET default_transaction_isolation = 'read committed'");
    writer.send(world, "INSERT INTO t VALUES (2, 2, length(pg_sleep(1)::text))");
    assert!(writer.waits(world));
    holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; LOCK t IN SHARE MODE");
    let count = holder.ask(world, "SELECT count(*) FROM t");
    world.run_for(2 * SECOND);
    assert_eq!((count.as_str(), writer.waits(world)), ("1", true));
    assert_eq!(holder.ask(world, "SELECT count(*) FROM t"), "1");
    holder.run(world, "COMMIT");
    assert_eq!(writer.answer(world), "");
}

#[test]
fn a_table_lock_waits_for_a_single_statement_that_waits_for_a_row() {
    let (mut world, [holder, blocker]) = sessions();
    let world = &mut world;
    let writer = Puppet::at(world, 2);
    writer.run(world, "SET default_transaction_isolation = 'read committed'");
    assert_eq!(blocker.ask(world, "BEGIN; SELECT n FROM t WHERE id = 1 FOR UPDATE"), "0");
    writer.send(world, "UPDATE t SET n = 1 WHERE id = 1");
    assert!(writer.waits(world));
    holder.send(world, "BEGIN ISOLATION LEVEL READ COMMITTED; LOCK t IN SHARE MODE");
    assert!(holder.waits(world));
    blocker.run(world, "COMMIT");
    assert_eq!([writer.answer(world), holder.answer(world)], ["", ""]);
    assert_eq!(holder.ask(world, "SELECT n FROM t"), "1");
}

/// Each answer is that of PostgreSQL 15, except for the type, whose DROP succeeds there.
#[test]
fn an_object_is_not_removed_under_a_new_dependent() {
    for (first, second, expected) in [
        ("GRANT SELECT ON t TO r", "DROP ROLE r", "2BP01"),
        ("ALTER TABLE t OWNER TO r", "DROP ROLE r", "2BP01"),
        ("DROP ROLE r", "ALTER TABLE t OWNER TO r", "42704"),
        ("CREATE TABLE u (a e)", "DROP TYPE e", "2BP01"),
        ("CREATE VIEW w AS SELECT code FROM t", "ALTER TABLE t DROP code", "2BP01"),
        ("CREATE VIEW w AS SELECT code FROM t", "DROP TABLE t", "2BP01"),
        ("CREATE VIEW w AS TABLE v", "DROP VIEW v", "2BP01"),
        ("ALTER TABLE t DROP code", "CREATE VIEW w AS SELECT code FROM t", "42703"),
        ("DROP VIEW v", "CREATE VIEW w AS TABLE v", "42P01"),
    ] {
        let (mut world, [holder, other]) = sessions();
        let world = &mut world;
        holder.run(
            world,
            "CREATE ROLE r; CREATE TYPE e AS ENUM ('a'); CREATE VIEW v AS SELECT 1 AS a",
        );
        holder.run(world, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {first}"));
        other.send(world, second);
        assert!(other.waits(world), "{first} and {second}");
        holder.run(world, "COMMIT");
        assert_eq!(other.answer(world), expected, "{first} and {second}");
    }
}

const OBJECTS: &str = "CREATE ROLE r; GRANT CREATE ON SCHEMA public TO PUBLIC; CREATE TYPE e AS ENUM ('a'); \
    CREATE VIEW v AS SELECT 1 AS a; CREATE SCHEMA s; CREATE SEQUENCE q; \
    CREATE TABLE p (a int) PARTITION BY LIST (a); CREATE TABLE p1 PARTITION OF p DEFAULT; \
    CREATE TABLE owner (a serial, b int); CREATE VIEW of_b AS SELECT b FROM owner; \
    CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1'";

/// A new reference, and the removal of its object.
const REFERENCES: [[&str; 2]; 19] = [
    ["CREATE TABLE u (a regclass DEFAULT 'p1')", "DROP TABLE p1"],
    ["CREATE VIEW w AS SELECT 't'::regclass", "DROP TABLE t"],
    ["CREATE VIEW w AS SELECT 'v'::regclass", "DROP VIEW v"],
    ["CREATE TABLE u (a int DEFAULT nextval('owner_a_seq'))", "ALTER TABLE owner DROP a"],
    ["CREATE VIEW w AS SELECT n FROM t GROUP BY id", "ALTER TABLE t DROP CONSTRAINT t_pkey"],
    ["CREATE VIEW w AS SELECT (NULL::t).n", "ALTER TABLE t DROP n"],
    ["ALTER TABLE t OWNER TO r", "DROP ROLE r"],
    ["SET ROLE r; CREATE TABLE u (a int)", "DROP ROLE r"],
    ["SET ROLE r; CREATE TABLE u AS SELECT 1 AS a", "DROP ROLE r"],
    ["CREATE TABLE u (a e)", "DROP TYPE e"],
    ["CREATE TABLE s.u (a int)", "DROP SCHEMA s"],
    ["CREATE TABLE u (a int DEFAULT nextval('q'))", "DROP SEQUENCE q"],
    ["CREATE TABLE u (a int CHECK (0 < f(a)))", "DROP FUNCTION f"],
    ["CREATE INDEX ON t (f(n))", "DROP FUNCTION f"],
    ["CREATE VIEW w AS SELECT f(1)", "DROP FUNCTION f"],
    ["CREATE VIEW w AS SELECT 'a'::e", "DROP TYPE e"],
    ["CREATE VIEW w AS TABLE v", "DROP VIEW v"],
    ["CREATE VIEW w AS SELECT code FROM t", "ALTER TABLE t DROP code"],
    ["CREATE FUNCTION g(t) RETURNS int LANGUAGE sql AS 'SELECT 1'", "DROP TABLE t"],
];

/// Returns the pairs of [`REFERENCES`], in both orders, of which not exactly one statement commits.
fn unordered_references(loses_locks: bool) -> Vec<String> {
    let race = |[first, second]: [&str; 2]| {
        let (mut world, [holder, other]) = sessions();
        let world = &mut world;
        holder.run(world, OBJECTS);
        holder.run(world, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {first}"));
        if loses_locks {
            lose_locks(world);
        }
        other.send(world, second);
        world.run_for(SECOND);
        let answers = [holder.ask(world, "COMMIT"), other.answer(world)];
        (answers[0].is_empty() == answers[1].is_empty())
            .then(|| format!("{first} and {second}: {answers:?}"))
    };
    REFERENCES.into_iter().flat_map(|[a, b]| [[a, b], [b, a]]).filter_map(race).collect()
}

#[test]
fn a_reference_and_the_removal_of_its_object_exclude_each_other() {
    assert_eq!(unordered_references(false), [""; 0]);
}

#[test]
fn a_failover_does_not_let_a_reference_outlive_its_object() {
    assert_eq!(unordered_references(true), [""; 0]);
}

#[test]
fn a_schema_change_with_lost_locks_does_not_pass_their_next_holder() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.run(world, OBJECTS);
    holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; DROP TYPE e");
    lose_locks(world);
    other.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; CREATE TABLE u (a e)");
    assert!(holder.ask(world, "COMMIT").contains("40001"));
    other.run(world, "COMMIT; INSERT INTO u VALUES ('a')");
}

#[test]
fn a_schema_change_survives_a_failover_or_an_unrelated_change() {
    for loses_locks in [false, true] {
        let (mut world, [holder, other]) = sessions();
        let world = &mut world;
        holder.run(
            world,
            "BEGIN; SAVEPOINT s; CREATE ROLE r; ROLLBACK TO s; CREATE VIEW w AS TABLE t",
        );
        match loses_locks {
            true => lose_locks(world),
            false => other.run(world, "CREATE TABLE u (a int)"),
        }
        assert_eq!(holder.ask(world, "COMMIT; SELECT code FROM w"), "1");
    }
}

#[test]
fn a_new_sequence_is_dropped_with_the_table_that_owns_it() {
    let create = "CREATE SEQUENCE q OWNED BY t.n";
    let drop = "DROP TABLE t";
    for (first, second, expected) in [(create, drop, ""), (drop, create, "42P01")] {
        let (mut world, [holder, other]) = sessions();
        let world = &mut world;
        holder.run(world, &format!("BEGIN; {first}"));
        other.send(world, second);
        assert!(other.waits(world), "{second}");
        holder.run(world, "COMMIT");
        assert_eq!(other.answer(world), expected);
        assert_eq!(other.ask(world, "SELECT nextval('q')"), "42P01");
    }
}

#[test]
fn a_definition_that_only_names_a_table_does_not_delay_its_changes() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.run(
        world,
        "BEGIN; CREATE TABLE u (a regclass DEFAULT 't'); CREATE VIEW w AS SELECT 't'::regclass; \
         CREATE FUNCTION g(t) RETURNS int LANGUAGE sql AS 'SELECT 1'",
    );
    other.run(world, "SET lock_timeout = 500; ALTER TABLE t ADD a int; TRUNCATE t");
    holder.run(world, "COMMIT");
}

#[test]
fn a_cascade_from_a_column_reaches_a_view_that_it_has_waited_for() {
    for query in ["TABLE of_b", "SELECT 'of_b'::regclass"] {
        let (mut world, [holder, other]) = sessions();
        let world = &mut world;
        holder.run(world, OBJECTS);
        holder.run(world, &format!("BEGIN; CREATE VIEW w AS {query}"));
        other.send(world, "ALTER TABLE owner DROP b CASCADE");
        assert!(other.waits(world), "{query}");
        holder.run(world, "COMMIT");
        assert_eq!(other.answer(world), "");
        assert_eq!(other.ask(world, "SELECT count(*) FROM pg_class WHERE relname = 'w'"), "0");
    }
}

#[test]
fn a_new_column_does_not_delay_a_new_label() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.run(world, OBJECTS);
    holder.run(world, "BEGIN; CREATE TABLE u (a e); INSERT INTO u VALUES ('a')");
    other.run(world, "ALTER TYPE e ADD VALUE 'b' BEFORE 'a'");
    holder.run(world, "COMMIT");
    assert_eq!(other.ask(world, "INSERT INTO u VALUES ('b'); SELECT min(a) FROM u"), "b");
}

#[test]
fn a_new_view_does_not_delay_an_index() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; CREATE TABLE u (a int); CREATE VIEW w AS SELECT a, code FROM t, u");
    other.run(world, "CREATE INDEX ON t (n)");
    holder.run(world, "COMMIT");
}

#[test]
fn a_view_at_a_silent_node_does_not_lose_its_column() {
    let (mut world, [_, other]) = sessions();
    let world = &mut world;
    let holder = Puppet::at(world, 2);
    holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; CREATE VIEW w AS SELECT code FROM t");
    inject(world, Fault::Pause(n(2), 8 * SECOND));
    other.run(world, "ALTER TABLE t DROP code");
    world.run_for(8 * SECOND);
    assert_eq!(holder.ask(world, "COMMIT"), "40001");
}

/// Returns how often a commit under an advisory lock succeeds although the next holder has not seen it. The node of the
/// commit is paused at each of its steps.
fn commits_after_the_next_holder() -> usize {
    let is_missed = |pause_after_us: &u64| {
        let mut world = start(3, |_| ());
        let world = &mut world;
        let [holder, other] = [2, 1].map(|machine| Puppet::at(world, machine));
        other.run(world, "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)");
        holder.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED");
        holder.ask(world, "SELECT pg_advisory_xact_lock(1); UPDATE t SET n = 1 WHERE id = 1");
        other.send(world, "SELECT pg_advisory_lock(1)");
        let mut plan = FaultPlan::none();
        plan.events.push((Duration::from_micros(*pause_after_us), Fault::Pause(n(2), 2 * SECOND)));
        world.schedule(&plan);
        holder.send(world, "COMMIT");
        assert_eq!(other.answer(world), "");
        let seen = other.ask(world, "SELECT n FROM t WHERE id = 1");
        holder.answer(world);
        world.run_for(3 * SECOND);
        seen != other.ask(world, "SELECT n FROM t WHERE id = 1")
    };
    (0..3_000).step_by(150).filter(is_missed).count()
}

/// Seed 54000219.
#[test]
fn a_commit_does_not_outlast_its_advisory_lock() {
    assert_eq!(commits_after_the_next_holder(), 0);
}

/// Shows that a pause of the test above makes the commit take a second timestamp.
#[cfg(planted)]
#[test]
#[should_panic = "the advisory locks are not confirmed"]
fn planted_b109_takes_a_second_timestamp_without_a_confirmation() {
    shardforge_core::probe::with_bug(109, commits_after_the_next_holder);
}

#[test]
fn setval_does_not_wait_for_the_lock_of_its_own_transaction() {
    let (mut world, [holder, other]) = sessions();
    let world = &mut world;
    assert_eq!(other.ask(world, "CREATE SEQUENCE q; SELECT nextval('q')"), "1");
    holder.run(world, "BEGIN; ALTER SEQUENCE q OWNED BY t.n");
    assert_eq!(holder.ask(world, "SELECT setval('q', 500)"), "500");
    assert_eq!(holder.ask(world, "SELECT nextval('q')"), "501");
    holder.run(world, "COMMIT");
    assert_eq!(other.ask(world, "SELECT nextval('q')"), "502");

    holder.run(world, "BEGIN; ALTER SEQUENCE q RENAME TO p");
    assert_eq!(holder.ask(world, "SELECT setval('p', 900)"), "900");
    holder.run(world, "ALTER SEQUENCE p RENAME TO r; COMMIT");
    assert_eq!(other.ask(world, "SELECT nextval('r')"), "901");
}

#[test]
fn a_cascade_does_not_remove_the_other_fields_of_a_column() {
    let (mut world, [holder, _]) = sessions();
    let world = &mut world;
    holder.run(
        world,
        "CREATE TYPE e AS ENUM (); CREATE TYPE c AS (a e, b int); CREATE TABLE u (k int, v c[])",
    );
    holder.run(world, "INSERT INTO u VALUES (1, ARRAY[(NULL, 7)::c]); DROP TYPE e CASCADE");
    assert!(holder.ask(world, "SELECT v FROM u").contains("{(7)}"));
    holder.run(world, "DROP TYPE c CASCADE");
}
