//! Tests of the strengths of row locks, of LOCK TABLE, and of the views and messages that show locks.

use std::collections::BTreeSet;
use std::time::Duration;

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, render, send_waiting};

/// Creates a table and three clients at READ COMMITTED.
fn world() -> (World, Client, Client, Client) {
    let mut world = World::new();
    let options = [("options", "-c default_transaction_isolation=read\\ committed")];
    let [one, two, three] = [(); 3].map(|()| world.client_with(&options));
    let table = "create table t (a int primary key, u int unique, b int); \
                 insert into t values (1, 10, 100), (2, 20, 200)";
    assert!(world.query(&one, table).ends_with("INSERT 0 2\n"));
    (world, one, two, three)
}

#[test]
fn row_locks_exclude_each_other_as_in_postgresql() {
    let clauses = ["key share", "share", "no key update", "update"];
    let conflicts = ["...X", "..XX", ".XXX", "XXXX"];
    let (mut world, one, two, _) = world();
    for (held, line) in clauses.iter().zip(conflicts) {
        world.query(&one, &format!("begin; select a from t where a = 1 for {held}"));
        for (wanted, mark) in clauses.iter().zip(line.chars()) {
            let sql = format!("select a from t where a = 1 for {wanted} nowait");
            let expected = match mark {
                'X' => "ERROR 55P03: could not obtain lock on row in relation \"t\"\n",
                _ => "1\nSELECT 1\n",
            };
            assert_eq!(world.query(&two, &sql), expected, "{held}, {wanted}");
        }
        world.query(&one, "rollback");
    }
}

#[test]
fn rollback_to_restores_the_weaker_mode_of_a_row_lock() {
    let (mut world, one, two, _) = world();
    let admits = |world: &mut World, mode: &str| {
        !world
            .query(&two, &format!("select from t where a = 1 for {mode} nowait"))
            .contains("55P03")
    };
    world.query(&one, "begin; select from t where a = 1 for key share; savepoint first");
    world.query(&one, "select from t where a = 1 for share; savepoint second");
    for change in ["update t set b = 0 where a = 1", "delete from t where a = 1"] {
        world.query(&one, change);
        assert!(!admits(&mut world, "share"));
        world.query(&one, "rollback to second");
        assert!(admits(&mut world, "share") && !admits(&mut world, "no key update"));
    }
    world.query(&one, "rollback to first");
    assert!(admits(&mut world, "no key update") && !admits(&mut world, "update"));
    // The commit does not check a lock that was taken, made stronger and released.
    world.query(&one, "select from t where a = 2 for share; delete from t where a = 2");
    world.query(&one, "rollback to first; set local transaction_retry = off");
    assert_eq!(world.query(&two, "delete from t where a = 2"), "DELETE 1\n");
    assert_eq!(world.query(&one, "insert into t values (3); commit"), "INSERT 0 1\nCOMMIT\n");
}

#[test]
fn a_row_lock_waits_only_for_holders() {
    let (mut world, one, two, three) = world();
    world.query(&one, "begin; select from t where a = 1 for share");
    send_waiting(&mut world, &two, "delete from t where a = 1");
    assert_eq!(world.query(&three, "select a from t where a = 1 for share"), "1\nSELECT 1\n");
    world.query(&one, "commit");
    assert_eq!(new_replies(&mut world, &two), "DELETE 1\n");
}

#[test]
fn a_key_share_lock_delays_only_changes_of_keys() {
    for (sql, waits) in [
        ("update t set b = b + 1 where a = 1", false),
        ("update t set a = 1, u = 10, b = 0 where a = 1", false),
        ("update t set u = 11 where a = 1", true),
        ("update t set a = 9 where a = 1", true),
        ("delete from t where a = 1", true),
    ] {
        for begin in ["", "begin; "] {
            let (mut world, one, two, _) = world();
            world.query(&one, "begin; select a from t where a = 1 for key share");
            let sql = format!("{begin}{sql}");
            if waits {
                send_waiting(&mut world, &two, &sql);
                world.query(&one, "commit");
                assert!(new_replies(&mut world, &two).contains("E 1\n"), "{sql}");
            } else {
                assert!(world.query(&two, &sql).contains("UPDATE "), "{sql}");
                let end = if begin.is_empty() { "select 1" } else { "commit" };
                assert!(!world.query(&two, end).contains("ERROR"), "{sql}");
            }
        }
    }
}

#[test]
fn an_update_excludes_others_whatever_it_changes() {
    let (mut world, one, two, _) = world();
    world.query(&one, "begin; update t set b = 1 where a = 1");
    send_waiting(&mut world, &two, "update t set b = b + 1 where a = 1 returning b");
    assert_eq!(world.query(&one, "commit"), "COMMIT\n");
    assert_eq!(new_replies(&mut world, &two), "2\nUPDATE 1\n");
}

#[test]
fn only_the_named_tables_are_locked() {
    let (mut world, one, two, _) = world();
    world.query(&one, "create table v (a int primary key); insert into v values (1)");
    world.query(&one, "create table w (a int primary key); insert into w values (1)");
    let from = "select 1 from t, v, w where t.a = 1 and v.a = 1 and w.a = 1";
    let answer = world.query(&one, &format!("begin; {from} for update of t, w"));
    assert_eq!(answer, "BEGIN\n1\nSELECT 1\n-- InTransaction\n");
    for (table, is_free) in [("t", false), ("v", true), ("w", false)] {
        let sql = format!("select a from {table} where a = 1 for key share nowait");
        assert_eq!(world.query(&two, &sql) == "1\nSELECT 1\n", is_free, "{table}");
    }
}

#[test]
fn each_job_of_a_queue_runs_once() {
    let mut world = World::new();
    let options = [("options", "-c default_transaction_isolation=read\\ committed")];
    let workers: Vec<Client> = (0..5).map(|_| world.client_with(&options)).collect();
    let setup = "create table job (id int primary key, state text); \
                 insert into job select g, 'new' from generate_series(1, 23) g";
    world.query(&workers[0], setup);
    let take = "begin; update job set state = 'taken' where id = (select id from job \
                where state = 'new' order by id limit 1 for update skip locked) returning id";
    let mut done = BTreeSet::new();
    let mut empty = 0;
    for round in 0.. {
        for worker in &workers {
            worker.send(ClientRequest::Query(take.to_owned()));
        }
        world.run();
        for (number, worker) in workers.iter().enumerate() {
            let answer = render(&worker.take());
            let id = answer.lines().find_map(|line| line.parse::<u32>().ok());
            // One worker in seven fails, and its job is free again.
            let end = if (round + number) % 7 == 6 { "rollback" } else { "commit" };
            assert!(!world.query(worker, end).contains("ERROR"), "{answer}");
            match id {
                Some(id) if end == "commit" => assert!(done.insert(id), "job {id} ran twice"),
                Some(_) => {}
                None => empty += 1,
            }
        }
        if workers.len() <= empty {
            break;
        }
    }
    assert_eq!(done.len(), 23);
}

#[test]
fn table_locks_exclude_statements_and_each_other() {
    let modes = [
        ("access share", "rw"),
        ("row share", "rw"),
        ("row exclusive", "rw"),
        ("share update exclusive", "rw"),
        ("share", "r"),
        ("share row exclusive", "r"),
        ("exclusive", "r"),
        ("access exclusive", ""),
    ];
    for (mode, allowed) in modes {
        for (kind, sql) in [
            ('r', "select b from t where a = 1"),
            ('r', "begin; select count(*) from t; commit"),
            ('w', "update t set b = 5 where a = 1"),
            ('w', "begin; delete from t; commit"),
        ] {
            let (mut world, one, two, _) = world();
            let lock = format!("begin; lock table only t in {mode} mode");
            assert_eq!(world.query(&one, &lock), "BEGIN\nLOCK TABLE\n-- InTransaction\n");
            if allowed.contains(kind) {
                assert!(!world.query(&two, sql).is_empty(), "{mode}: {sql}");
            } else {
                send_waiting(&mut world, &two, sql);
            }
            assert!(world.query(&one, "update t set b = 7; commit").contains("COMMIT\n"));
            assert!(!new_replies(&mut world, &two).contains("ERROR"), "{mode}: {sql}");
        }
    }
    let (mut world, one, two, _) = world();
    world.query(&one, "begin; insert into t values (3)");
    for (sql, answer) in [
        ("lock t", "ERROR 25P01: LOCK TABLE can only be used in transaction blocks\n"),
        (
            "begin; lock t in share mode nowait",
            "BEGIN\nERROR 55P03: could not obtain lock on relation \"t\"\n-- Failed\n",
        ),
    ] {
        assert_eq!(world.query(&two, sql), answer, "{sql}");
    }
}

#[test]
fn the_views_show_sessions_and_locks() {
    let (mut world, one, two, three) = world();
    world.query(&one, "set application_name = 'web'; begin; update t set b = 1 where a = 1");
    world.query(&one, "select pg_advisory_lock(77), pg_advisory_lock(3, 4)");
    send_waiting(&mut world, &two, "delete from t");
    let sql = "select usename, datname, application_name, state, query, wait_event_type, \
               query_start is null, xact_start is null, state_change is null \
               from pg_stat_activity order by pid";
    let answer = world.query(&three, sql);
    let lines: Vec<&str> = answer.lines().collect();
    let first = "postgres|postgres|web|idle in transaction|\
                 select pg_advisory_lock(77), pg_advisory_lock(3, 4)|Client|f|f|f";
    assert_eq!(lines[0], first);
    assert_eq!(lines[1], "postgres|postgres||active|delete from t|Lock|f|f|f");
    assert!(lines[2].starts_with("postgres|postgres||active|select usename"), "{answer}");
    let sql = "select mode, granted, relation::regclass, classid, objid, objsubid from pg_locks \
               where locktype in ('relation', 'advisory') and pid = (select min(pid) from \
               pg_stat_activity) order by locktype, objsubid";
    assert_eq!(
        world.query(&three, sql),
        "ExclusiveLock|t||0|77|1\nExclusiveLock|t||3|4|2\nRowExclusiveLock|t|t|||\nSELECT 3\n"
    );
    let waits = "select count(*) from pg_locks where not granted";
    assert_eq!(world.query(&three, waits), "1\nSELECT 1\n");
}

#[test]
fn a_deadlock_names_its_processes() {
    let (mut world, one, two, _) = world();
    world.query(&one, "begin; update t set b = 1 where a = 1");
    world.query(&two, "begin; update t set b = 1 where a = 2");
    send_waiting(&mut world, &one, "update t set b = 1 where a = 2");
    let answer = world.query(&two, "update t set b = 1 where a = 1");
    let answer = answer + &new_replies(&mut world, &one);
    let detail = "ERROR 40P01: deadlock detected\nDETAIL Process ";
    assert!(answer.contains(detail), "{answer}");
    assert_eq!(answer.matches("; blocked by process ").count(), 2, "{answer}");
}

#[test]
fn a_deadlock_names_the_advisory_lock_that_its_victim_has_waited_for() {
    let (mut world, one, two, _) = world();
    world.query(&one, "begin; select pg_advisory_lock(7)");
    world.query(&two, "begin; lock t");
    send_waiting(&mut world, &one, "table t");
    let answer = world.query(&two, "select pg_advisory_lock(7)");
    for lock in ["an advisory lock", "a row or table lock"] {
        assert_eq!(answer.matches(&format!(" waits for {lock}; ")).count(), 1, "{answer}");
    }
}

#[test]
fn an_index_build_fails_if_the_holder_of_a_row_waits_for_its_advisory_lock() {
    let (mut world, one, two, _) = world();
    let writer = world.client();
    let pause = |world: &mut World| (0..40).for_each(|_| world.advance(Duration::from_millis(50)));
    world.query(&one, "select pg_advisory_lock(7)");

    // The build waits for one session before its load, and for another one afterwards. It then locks the changed row.
    world.query(&two, "begin; lock t in row exclusive mode");
    send_waiting(&mut world, &one, "create index concurrently on t (b)");
    pause(&mut world);
    world.query(&writer, "begin; lock t in row exclusive mode");
    world.query(&two, "commit");
    pause(&mut world);
    world.query(&two, "update t set b = b where a = 1");
    world.query(&two, "begin isolation level read committed; select from t where a = 1 for update");
    send_waiting(&mut world, &two, "select pg_advisory_lock(7)");
    world.query(&writer, "commit");
    pause(&mut world);
    let answer = new_replies(&mut world, &one);
    assert!(answer.starts_with("ERROR 40P01") && !answer.contains("continues"), "{answer}");
}

#[test]
fn a_weaker_table_lock_does_not_end_a_stronger_one() {
    for sql in ["lock t; lock t in share mode", "alter table t add c int; create index on t (c)"] {
        let (mut world, one, two, _) = world();
        assert!(!world.query(&one, &format!("begin; {sql}")).contains("ERROR"));
        send_waiting(&mut world, &two, "select count(*) from t");
        world.query(&one, "commit");
        assert_eq!(new_replies(&mut world, &two), "2\nSELECT 1\n", "{sql}");
    }
}

#[test]
fn a_table_lock_that_was_rolled_back_does_not_strengthen_the_next_one() {
    let (mut world, one, two, _) = world();
    let locks = "begin; savepoint s; lock t; rollback to s; lock t in share mode";
    assert!(!world.query(&one, locks).contains("ERROR"));
    assert_eq!(world.query(&two, "select count(*) from t"), "2\nSELECT 1\n");
    send_waiting(&mut world, &two, "delete from t");
    world.query(&one, "commit");
    assert_eq!(new_replies(&mut world, &two), "DELETE 2\n");
}

#[test]
fn nowait_and_skip_locked_of_a_weaker_clause_apply() {
    let (mut world, one, two, _) = world();
    world.query(&one, "begin; select from t where a = 1 for update");
    assert_eq!(
        world.query(&two, "select a from t for update for share skip locked"),
        "2\nSELECT 1\n"
    );
    let answer = world.query(&two, "select a from t for update skip locked for share nowait");
    assert!(answer.starts_with("ERROR 55P03"), "{answer}");
}

#[test]
fn a_cascade_from_a_generated_column_waits_for_a_table_lock() {
    let (mut world, one, two, _) = world();
    world.query(&one, "create table p (a int, g int generated always as (a + 1) stored unique); insert into p values (1);
        create table c (g int references p (g) on update cascade); insert into c values (2)");
    world.query(&one, "begin; lock c in share mode");
    send_waiting(&mut world, &two, "update p set a = 2");
    world.query(&one, "commit");
    assert_eq!(new_replies(&mut world, &two), "UPDATE 1\n");
}
