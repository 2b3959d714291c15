//! Tests of the requests that statements save at a node that does not lead.

use std::time::Duration;

use shardforge_core::base::id::{SYSTEM_SHARD, ShardId};
use shardforge_io_sim::World;
use shardforge_io_sim::conditions::{Conditions, LinkCondition};

use crate::elastic::start;
use crate::puppet::Puppet;
use crate::read_leases::lead;

/// Begins a transaction that has a timestamp to keep.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; DELETE FROM log WHERE id = 0";
const TABLES: &str =
    "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t SELECT generate_series(1, 9), 0;
    CREATE TABLE log (id serial PRIMARY KEY, at timestamp DEFAULT now(), n int CHECK (0 <= n));
    CREATE FUNCTION first_value() RETURNS int STABLE LANGUAGE sql AS 'SELECT v FROM t WHERE k = 1';
    CREATE TABLE checked (n int CHECK (n <= first_value()));
    CREATE DOMAIN small AS int CHECK (VALUE <= first_value()); CREATE TABLE typed (n small);
    CREATE TABLE filled (n int, v int DEFAULT first_value() CHECK (n <= v));
    CREATE TABLE history (n int); CREATE TABLE child (k int REFERENCES t)";

/// Returns a cluster whose two shards have different leaders, and two sessions at its third node.
fn third_node() -> (World, Puppet, Puppet) {
    let mut world = start(3, |cluster| {
        cluster.config.initial_shard_count = 1;
        cluster.config.tuning.sql.prepared_transactions_max = 1;
    });
    Puppet::at(&mut world, 1).run(&mut world, TABLES);
    lead(&mut world, SYSTEM_SHARD, 1);
    lead(&mut world, ShardId(1), 2);
    let [one, other] = [(); 2].map(|()| Puppet::at(&mut world, 3));
    (world, one, other)
}

fn hits(world: &World, mark: &str) -> u64 {
    world.marks().get(mark).copied().unwrap_or(0)
}

/// Runs statements in a transaction, so that their plans are cached, and rolls it back.
fn rehearse(world: &mut World, session: &Puppet, statements: &[&str]) {
    for sql in [&[BEGIN], statements, &["ROLLBACK"]].concat() {
        session.ask(world, sql);
    }
}

#[test]
fn a_statement_that_reads_no_row_of_its_snapshot_takes_no_timestamp() {
    let (mut world, session, other) = third_node();
    let world = &mut world;
    let steps = [
        ("UPDATE t SET v = v + 1 WHERE k = 1", "", [0, 1]),
        ("SELECT v FROM t WHERE k = 1", "6", [1, 0]),
        ("INSERT INTO history VALUES (1) RETURNING n", "1", [1, 0]),
        // It locks a key, and gets the timestamp beside that request.
        ("INSERT INTO log (n) VALUES (1) RETURNING n", "1", [0, 0]),
        ("SELECT v FROM t WHERE k = 2", "15", [0, 0]),
    ];
    rehearse(world, &session, &steps.map(|step| step.0));
    session.ask(world, BEGIN);
    other.run(world, "UPDATE t SET v = 5 WHERE k = 1");
    for (sql, answer, counts) in steps {
        let count = |world: &World| ["TimestampKept", "LockedBeside"].map(|mark| hits(world, mark));
        other.run(world, "UPDATE t SET v = v + 5 WHERE k = 2 AND v < 15");
        let before = count(world);
        assert_eq!(session.ask(world, sql), answer, "{sql}");
        assert_eq!(count(world), [before[0] + counts[0], before[1] + counts[1]], "{sql}");
    }
    session.run(world, "COMMIT");
    assert_eq!(other.ask(world, "SELECT v, (SELECT n FROM log) FROM t WHERE k = 1"), "6|1");
}

/// Returns what a snapshot finds of a later insert that keeps the timestamp of an earlier statement, for several such statements.
fn rows_of_later_inserts() -> [String; 3] {
    let insert = "INSERT INTO history VALUES (1)";
    ["SELECT now()", "SELECT sum(v) FROM t", "DELETE FROM log WHERE id = 0"].map(|first| {
        let (mut world, writer, reader) = third_node();
        let world = &mut world;
        rehearse(world, &writer, &[insert]);
        writer.ask(world, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {first}"));
        reader.ask(world, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT v FROM t WHERE k = 1");
        let before = hits(world, "TimestampKept");
        writer.run(world, insert);
        assert_eq!(hits(world, "TimestampKept"), before + 1, "{first}");
        writer.run(world, "COMMIT");
        reader.ask(world, "SELECT count(*) FROM history")
    })
}

#[test]
fn a_snapshot_lacks_a_later_insert_that_keeps_an_earlier_timestamp() {
    assert_eq!(rows_of_later_inserts(), ["0"; 3]);
}

#[cfg(planted)]
#[test]
fn planted_b234_commits_below_an_earlier_snapshot() {
    let counts = shardforge_core::probe::with_bug(234, rows_of_later_inserts);
    assert!(counts.iter().any(|count| count == "1"), "{counts:?}");
}

#[test]
fn an_insert_that_reads_rows_finds_those_that_were_committed_before_it() {
    let (mut world, session, other) = third_node();
    let world = &mut world;
    for (sql, answer) in [
        ("INSERT INTO log (n) VALUES (first_value()) RETURNING n", "1"),
        ("INSERT INTO history VALUES (first_value()) RETURNING n", "1"),
        ("INSERT INTO log (n) VALUES ((SELECT v FROM t WHERE k = 1)) RETURNING n", "1"),
        ("INSERT INTO history VALUES ((SELECT v FROM t WHERE k = 1)) RETURNING n", "1"),
        ("INSERT INTO log (n) VALUES (0) RETURNING first_value()", "1"),
        ("INSERT INTO history VALUES (0) RETURNING first_value()", "1"),
        ("INSERT INTO log (n) VALUES (0) RETURNING (SELECT v FROM t WHERE k = 1)", "1"),
        ("INSERT INTO history VALUES (0) RETURNING (SELECT v FROM t WHERE k = 1)", "1"),
        ("INSERT INTO checked VALUES (1)", ""),
        ("INSERT INTO typed VALUES (1)", ""),
        ("INSERT INTO filled VALUES (1)", ""),
        ("INSERT INTO child VALUES (10)", ""),
    ] {
        other.run(world, "UPDATE t SET v = 0 WHERE k = 1; DELETE FROM t WHERE k = 10");
        rehearse(world, &session, &[sql]);
        session.ask(world, BEGIN);
        other.run(world, "UPDATE t SET v = 1 WHERE k = 1; INSERT INTO t VALUES (10, 0)");
        assert_eq!(session.ask(world, sql), answer, "{sql}");
        session.run(world, "ROLLBACK");
    }
}

#[test]
fn an_insert_uses_a_table_that_was_created_before_it_in_an_earlier_schema() {
    let (mut world, session, other) = third_node();
    let world = &mut world;
    let insert = "INSERT INTO log (n) VALUES (1)";
    other.run(world, "CREATE SCHEMA front");
    session.run(world, "SET search_path = front, public");
    rehearse(world, &session, &[insert]);
    session.ask(world, BEGIN);
    let machine = world.leader_of(SYSTEM_SHARD).unwrap().machine_number();
    Puppet::at(world, machine).run(world, "CREATE TABLE front.log (n int)");
    session.run(world, insert);
    session.run(world, "COMMIT");
    assert_eq!(other.ask(world, "TABLE front.log"), "1");
}

#[test]
fn a_lock_beside_a_timestamp_does_not_follow_a_row_that_has_moved_before_its_statement() {
    let (mut world, session, other) = third_node();
    let world = &mut world;
    let update = "UPDATE t SET v = v + 1 WHERE k = 1 RETURNING k, v";
    for (change, answer) in [
        ("UPDATE t SET k = 11 WHERE k = 1", ""),
        ("UPDATE t SET k = 12, v = 3 WHERE k = 1; INSERT INTO t VALUES (1, 7)", "1|8"),
    ] {
        other.run(world, "INSERT INTO t VALUES (1, 0) ON CONFLICT DO NOTHING");
        rehearse(world, &session, &[update]);
        session.ask(world, BEGIN);
        other.run(world, change);
        let before = hits(world, "LockedBeside");
        assert_eq!(session.ask(world, update), answer);
        assert_eq!(hits(world, "LockedBeside"), before + 1);
        session.run(world, "COMMIT");
    }
}

/// Returns the answers of statements at a third node. Another node has changed their rows just before.
fn answers_after_other_writes() -> Vec<String> {
    let (mut world, session, _) = third_node();
    let world = &mut world;
    let machine = world.leader_of(SYSTEM_SHARD).unwrap().machine_number();
    let writer = Puppet::at(world, machine);
    session.run(world, "SET default_transaction_isolation = 'read committed'");
    let steps = [
        ("UPDATE t SET v = 7 WHERE k = 1", "SELECT v FROM t WHERE k = 1 LIMIT 1"),
        ("DELETE FROM t WHERE k = 2", "SELECT k FROM t WHERE 1 < k ORDER BY k LIMIT 1"),
        ("INSERT INTO t VALUES (20, 5)", "UPDATE t SET v = v + 1 WHERE k = 10 + 10 RETURNING v"),
        ("ALTER TABLE t RENAME v TO w", "SELECT v FROM t WHERE k = 3 LIMIT 1"),
    ];
    let answer = |(write, sql): (&str, &str)| {
        session.ask(world, sql);
        writer.run(world, write);
        session.ask(world, sql)
    };
    steps.map(answer).into()
}

#[test]
fn an_early_statement_finds_each_acknowledged_commit() {
    assert_eq!(answers_after_other_writes(), ["7", "3", "6", "42703"]);
}

#[cfg(planted)]
#[test]
fn planted_b341_and_b342_miss_acknowledged_commits() {
    use shardforge_core::probe::with_bug;
    assert_eq!(with_bug(341, answers_after_other_writes)[0], "0");
    assert_eq!(with_bug(342, answers_after_other_writes)[1], "2");
}

/// Returns the forms of statements that miss a row, with their answers. Another node has inserted it just before.
fn forms_that_miss_a_new_row() -> Vec<String> {
    const CONDITIONS: [&str; 4] = ["k = ?", "k IN (0, ?)", "k BETWEEN ? AND ? + 1", "v = ?"];
    const LOCKS: [&str; 4] = ["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"];
    let (mut world, session, _) = third_node();
    let world = &mut world;
    let writer = Puppet::at(world, 1);
    session.run(world, "SET default_transaction_isolation = 'read committed'");
    let mut forms = vec!["INSERT INTO child VALUES (?) RETURNING k".to_owned()];
    for condition in CONDITIONS {
        forms.push(format!("UPDATE t SET v = 0 WHERE {condition} RETURNING k"));
        for lock in LOCKS {
            forms.push(format!("SELECT k FROM t WHERE {condition} FOR {lock}"));
            forms.push(format!("SELECT k FROM t WHERE {condition} LIMIT 1 FOR {lock} SKIP LOCKED"));
        }
    }
    let miss = |(form, key): (String, u32)| {
        let sql = form.replace('?', &key.to_string());
        session.ask(world, "SELECT count(*) FROM t");
        writer.run(world, &format!("INSERT INTO t VALUES ({key}, {key})"));
        let answer = session.ask(world, &sql);
        (answer != key.to_string()).then(|| format!("{sql}: {answer}"))
    };
    forms.into_iter().zip((100..).step_by(2)).filter_map(miss).collect()
}

#[test]
fn an_early_statement_with_a_lock_finds_an_acknowledged_insert() {
    assert_eq!(forms_that_miss_a_new_row(), [""; 0]);
}

#[cfg(planted)]
#[test]
fn planted_b360_misses_an_acknowledged_insert() {
    let missed = shardforge_core::probe::with_bug(360, forms_that_miss_a_new_row);
    assert!(
        !missed.is_empty() && missed.iter().all(|form| form.contains("KEY SHARE")),
        "{missed:?}"
    );
}

#[test]
fn an_early_statement_with_a_large_result_sends_each_row_once() {
    let (mut world, session, _) = third_node();
    let world = &mut world;
    session.run(world, "SET default_transaction_isolation = 'read committed'");
    let sql = "SELECT repeat('x', 100) FROM t, generate_series(1, 1000)";
    for _ in 0..3 {
        assert_eq!(session.ask(world, sql).split(',').count(), 9_000);
    }
}

#[test]
fn an_outdated_statement_writes_its_rows_once() {
    let (mut world, session, _) = third_node();
    let world = &mut world;
    let machine = world.leader_of(SYSTEM_SHARD).unwrap().machine_number();
    let writer = Puppet::at(world, machine);
    session.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO log VALUES (1)");
    // The grant shows the new catalog only after the row is written.
    writer.run(world, "CREATE TABLE unrelated ()");
    session.run(world, "INSERT INTO log VALUES (2)");
    session.run(world, "COMMIT");
    assert_eq!(writer.ask(world, "SELECT id FROM log ORDER BY id"), "1,2");
}

#[test]
fn an_early_insert_with_a_large_result_draws_each_number_once() {
    let (mut world, session, _) = third_node();
    let world = &mut world;
    session.run(world, "SET default_transaction_isolation = 'read committed'");
    session.run(world, "TABLE log");
    session.ask(
        world,
        "INSERT INTO log (n) SELECT generate_series(1, 900) RETURNING repeat('x', 1000)",
    );
    assert_eq!(session.ask(world, "SELECT min(id), count(*) FROM log"), "1|900");
}

#[test]
fn an_outdated_insert_leaves_no_gap_in_its_sequence() {
    let (mut world, session, _) = third_node();
    let insert = "INSERT INTO log (n) VALUES (1) RETURNING id";
    for start in [500, 900] {
        session.ask(&mut world, &format!("SELECT setval('log_id_seq', {start})"));
        assert_eq!(session.ask(&mut world, insert), (start + 1).to_string());
        assert_eq!(session.ask(&mut world, "SELECT max(id) - lastval() FROM log"), "0");
    }
}

#[test]
fn an_early_statement_waits_for_no_table_of_an_outdated_plan() {
    let (mut world, reader, _) = third_node();
    let world = &mut world;
    reader.run(world, "CREATE VIEW v AS SELECT k FROM child");
    reader.run(world, "SELECT FROM v");
    let changer = Puppet::at(world, world.leader_of(SYSTEM_SHARD).unwrap().machine_number());
    changer.run(world, "CREATE OR REPLACE VIEW v AS SELECT 7 AS k");
    changer.run(world, "BEGIN; LOCK child");
    assert_eq!(reader.ask(world, "SELECT k FROM v"), "7");
}

#[test]
fn a_routine_locks_its_row_beside_the_timestamp_and_finds_each_earlier_commit() {
    let (mut world, session, other) = third_node();
    let world = &mut world;
    other.run(
        world,
        "CREATE FUNCTION pay(id int) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
            UPDATE t SET v = v + 1 WHERE k = id; INSERT INTO history VALUES (id);
            RETURN (SELECT sum(v) FROM t);
        END $$",
    );
    assert_eq!(session.ask(world, "SELECT pay(1)"), "1");
    other.run(world, "UPDATE t SET v = 10 WHERE k IN (1, 2)");
    let counts = |world: &World| ["TimestampKept", "LockedBeside"].map(|mark| hits(world, mark));
    let before = counts(world);
    let call = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pay(1)";
    assert_eq!(session.ask(world, call), "21");
    assert_eq!(counts(world), before.map(|count| count + 1));
}

#[test]
fn the_references_behind_a_busy_one_stay_unlocked() {
    let (mut world, session, other) = third_node();
    let world = &mut world;
    other.run(world, "CREATE TABLE pair (k int REFERENCES t, id int REFERENCES log)");
    other.run(world, "INSERT INTO log (id) VALUES (1)");
    other.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED; DELETE FROM t WHERE k = 1");
    session.run(world, "BEGIN ISOLATION LEVEL READ COMMITTED");
    session.send(world, "INSERT INTO pair VALUES (1, 1)");
    assert!(session.waits(world));
    assert_eq!(other.ask(world, "SELECT id FROM log FOR UPDATE NOWAIT"), "1");
    other.run(world, "ROLLBACK");
    assert_eq!(session.answer(world), "");

    // Free rows are locked together.
    session.run(
        world,
        "ROLLBACK; BEGIN ISOLATION LEVEL READ COMMITTED; INSERT INTO pair VALUES (2, 1)",
    );
    assert_eq!(other.ask(world, "SELECT id FROM log FOR UPDATE NOWAIT"), "55P03");
    assert_eq!(other.ask(world, "SELECT k FROM t WHERE k = 2 FOR UPDATE NOWAIT"), "55P03");
    assert_eq!(session.ask(world, "INSERT INTO pair VALUES (3, 2)"), "23503");
}

/// Delays all frames between nodes. Returns a function that runs a statement without rows, and returns its round trips.
fn delayed(world: &mut World) -> impl Fn(&mut World, &Puppet, &str) -> u32 + use<> {
    let round_trip = Duration::from_millis(20);
    let link = LinkCondition { one_way: round_trip / 2, ..Default::default() };
    world.set_conditions(Conditions::uniform(&world.ids(), link, Default::default()));
    world.run_for(Duration::from_secs(2));
    move |world, session, sql| {
        let began = world.now();
        session.run(world, sql);
        world.now().since(began).div_duration_f64(round_trip) as u32
    }
}

const TOTAL: &str =
    "CREATE FUNCTION total(times int) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE n bigint; BEGIN
        PERFORM pg_advisory_xact_lock(1);
        FOR i IN 1..times LOOP SELECT sum(v) INTO n FROM t; END LOOP;
        RETURN n;
    END $$; SET default_transaction_isolation = 'read committed'";

#[test]
fn a_query_of_a_routine_takes_one_round_trip() {
    let (mut world, session, _) = third_node();
    let world = &mut world;
    session.run(world, TOTAL);
    let trips = delayed(world);
    let call = |times| format!("SELECT WHERE total({times}) < 0");
    let [_, few, many] = [2, 2, 22].map(|times| trips(world, &session, &call(times)));
    assert!(many <= few + 25, "2 queries take {few} round trips, and 22 take {many}");
}

/// Returns what a routine at a third node reads just after it has waited for a writer.
fn totals_after_writers() -> [String; 5] {
    let (mut world, session, _) = third_node();
    let world = &mut world;
    let writer = Puppet::at(world, world.leader_of(SYSTEM_SHARD).unwrap().machine_number());
    session.run(world, TOTAL);
    session.ask(world, "SELECT total(2)");
    ["1", "2", "3", "4", "NULL; ALTER TABLE t RENAME v TO w"].map(|value| {
        writer.run(world, "BEGIN; SELECT WHERE NOT pg_try_advisory_xact_lock(1)");
        session.send(world, "SELECT total(1)");
        assert!(session.waits(world));
        writer.run(world, &format!("UPDATE t SET v = {value}; COMMIT"));
        session.answer(world)
    })
}

#[test]
fn an_early_query_of_a_routine_finds_each_acknowledged_commit() {
    assert_eq!(totals_after_writers(), ["9", "18", "27", "36", "42703"]);
}

#[test]
fn a_database_with_many_objects_is_dropped_in_few_round_trips() {
    let (mut world, session, _) = third_node();
    let world = &mut world;
    for (name, count) in [("few", 3), ("many", 30)] {
        session.run(world, &format!("CREATE DATABASE {name}"));
        let owner = Puppet::in_database(world, 1, name);
        for n in 0..count {
            let objects = format!(
                "CREATE TABLE t{n} (id serial PRIMARY KEY); CREATE VIEW v{n} AS TABLE t{n}; COMMENT ON TABLE t{n} IS 'x';
                CREATE TYPE e{n} AS ENUM (); CREATE SCHEMA s{n}; CREATE FUNCTION f{n}() RETURNS int RETURN 1"
            );
            owner.run(world, &objects);
        }
    }
    let trips = delayed(world);
    let [few, many] = ["few", "many"]
        .map(|name| trips(world, &session, &format!("DROP DATABASE {name} WITH (FORCE)")));
    assert!(many <= few + 10, "3 of each object take {few} round trips, and 30 take {many}");
}

#[test]
fn a_statement_that_waits_for_one_of_many_tables_holds_no_later_one() {
    let holders = [
        ("BEGIN; TABLE a", "COMMIT"),
        ("BEGIN; LOCK a IN SHARE MODE", "COMMIT"),
        ("BEGIN; INSERT INTO a VALUES (1); PREPARE TRANSACTION 'p'", "ROLLBACK PREPARED 'p'"),
    ];
    let (mut world, session, other) = third_node();
    let world = &mut world;
    let holder = Puppet::at(world, 2);
    holder.run(world, "CREATE TABLE whole (n int) PARTITION BY LIST (n)");
    for (name, n) in [("a", 1), ("b", 2), ("c", 3)] {
        holder.run(world, &format!("CREATE TABLE {name} PARTITION OF whole FOR VALUES IN ({n})"));
    }
    for (hold, release) in holders {
        holder.run(world, hold);
        session.run(world, "BEGIN; SELECT WHERE NOT pg_try_advisory_xact_lock(7)");
        session.send(world, "TRUNCATE whole");
        assert!(session.waits(world), "{hold}");
        other.run(world, "BEGIN; LOCK b, c NOWAIT; COMMIT");
        assert_eq!(other.ask(world, "SELECT pg_try_advisory_xact_lock(7)"), "f", "{hold}");
        holder.run(world, release);
        assert_eq!(session.answer(world), "");
        session.run(world, "COMMIT");
    }
    session.run(world, "BEGIN; TRUNCATE whole");
    assert_eq!(other.ask(world, "BEGIN; LOCK b IN ACCESS SHARE MODE NOWAIT"), "55P03");
}
