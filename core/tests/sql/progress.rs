//! The views that show the progress of long operations.

use std::time::Duration;

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, send_waiting};

const OPERATIONS: &str =
    "select operation, relid = 't'::regclass, tuples_done, tuples_total from shardforge_progress";

/// The function `gate` waits at the value 200, until the observer has released its lock.
fn start() -> (World, Client, Client) {
    let mut world = World::new();
    let [worker, observer] = [(); 2].map(|()| world.client());
    world.query(
        &observer,
        "create table t (id int primary key, v int);
        create function gate(v int) returns int immutable language plpgsql as
            $$ begin perform pg_advisory_xact_lock_shared(1) where v = 200; return v; end $$;
        insert into t select g, g from generate_series(1, 300) g; create index old on t (gate(v));
        analyze t; select pg_advisory_lock(1)",
    );
    (world, worker, observer)
}

#[test]
fn each_operation_on_a_table_is_shown_until_it_ends() {
    for (statement, shown) in [
        ("create index on t ((gate(v) + 1))", "index|t|300|300"),
        ("create index concurrently on t ((gate(v) + 1))", "index|t|300|300"),
        ("reindex index old", "index|t|300|300"),
        ("alter table t alter id type bigint using gate(id)", "rewrite|t|300|300"),
        ("alter table t add check (0 < gate(v))", "validate|t|300|300"),
        ("alter table t add check (200 <> gate(v))", "validate|t|300|300"),
        ("select shardforge_check_table('t')", "check|t|300|300"),
        ("create table copied as select gate(v) from t", "fill|f|128|"),
        ("copy (select gate(v) from t) to stdout", "copy to|f|128|"),
    ] {
        let (mut world, worker, observer) = start();
        begin(&mut world, &worker, statement);
        let row = world.query(&observer, OPERATIONS).replace("NULL", "");
        assert_eq!(row, format!("{shown}\nSELECT 1\n"), "{statement}");
        world.query(&observer, "select pg_advisory_unlock(1)");
        pass_time(&mut world);
        assert_eq!(world.query(&observer, OPERATIONS), "SELECT 0\n", "{statement}");
    }
}

fn begin(world: &mut World, client: &Client, sql: &str) {
    client.send(ClientRequest::Query(sql.to_owned()));
    pass_time(world);
}

fn pass_time(world: &mut World) {
    (0..100).for_each(|_| world.advance(Duration::from_millis(50)));
}

#[test]
fn an_index_build_has_the_command_and_the_index_of_postgresql() {
    let view = "select command, phase, index_relid = 'old'::regclass, 0 < blocks_done and blocks_done = blocks_total
        from pg_stat_progress_create_index where relid = 't'::regclass";
    for (statement, shown) in [
        ("create index on t ((gate(v) + 1))", "CREATE INDEX|building index: scanning table|f|t"),
        ("reindex index old", "REINDEX|building index: scanning table|t|t"),
    ] {
        let (mut world, worker, observer) = start();
        send_waiting(&mut world, &worker, statement);
        assert_eq!(world.query(&observer, view), format!("{shown}\nSELECT 1\n"));
    }
}

#[test]
fn a_copy_counts_its_bytes_and_rows_and_hides_them_from_other_roles() {
    let (mut world, worker, observer) = start();
    let view = "select relid::regclass, command, type, bytes_processed, tuples_processed, tuples_excluded from pg_stat_progress_copy";
    worker.send(ClientRequest::Query("copy t from stdin where 0 < v".to_owned()));
    worker.send(ClientRequest::CopyData("401\t1\n402\t0\n403\t1\n40".into()));
    pass_time(&mut world);
    assert_eq!(world.query(&observer, view), "t|COPY FROM|PIPE|20|2|1\nSELECT 1\n");

    world.query(&observer, "create role ann; set role ann");
    let hidden = "select datname, num_nonnulls(relid, command, bytes_processed, tuples_processed) from pg_stat_progress_copy";
    assert_eq!(world.query(&observer, hidden), "postgres|0\nSELECT 1\n");

    worker.send(ClientRequest::CopyFail("enough".to_owned()));
    assert!(new_replies(&mut world, &worker).contains("57014"));
    assert_eq!(world.query(&observer, view), "SELECT 0\n");
}

#[test]
fn an_operation_inside_another_one_hides_that_only_meanwhile() {
    let (mut world, worker, observer) = start();
    world.query(
        &observer,
        "create function nested() returns trigger language plpgsql as
            $$ begin create table made as select gate(200); return new; end $$;
        create trigger nested before insert on t for each row execute function nested()",
    );
    worker.send(ClientRequest::Query("copy t from stdin".to_owned()));
    worker.send(ClientRequest::CopyData("401\t1\n".into()));
    pass_time(&mut world);
    assert!(world.query(&observer, OPERATIONS).starts_with("fill|"));
    world.query(&observer, "select pg_advisory_unlock(1)");
    pass_time(&mut world);
    assert!(world.query(&observer, OPERATIONS).starts_with("copy from|t|1|"));
}

#[test]
fn vacuum_is_shown_while_it_waits_for_an_older_reader() {
    let (mut world, worker, observer) = start();
    world.query(&observer, "begin isolation level repeatable read; select from t");
    worker.send(ClientRequest::Query("vacuum".to_owned()));
    world.run();
    let phase = world.query(&observer, "select phase from pg_stat_progress_vacuum");
    assert!(phase.starts_with("vacuuming heap\n"), "{phase}");
}

#[test]
fn a_job_shows_only_its_process_to_other_roles() {
    for (statement, hidden) in [
        (
            "create index concurrently on t ((gate(v) + 1))",
            "select 0 < pid, num_nonnulls(relid, index_relid, command, phase, tuples_done) from pg_stat_progress_create_index",
        ),
        (
            "alter table t validate constraint c",
            "select 0 < pid, num_nonnulls(relid, command, name, tuples_done) from shardforge_jobs",
        ),
    ] {
        let (mut world, worker, observer) = start();
        world.query(&observer, "alter table t add constraint c check (0 < gate(v)) not valid; create role ann; set role ann");
        begin(&mut world, &worker, statement);
        assert_eq!(world.query(&observer, hidden), "t|0\nSELECT 1\n", "{statement}");
    }
}
