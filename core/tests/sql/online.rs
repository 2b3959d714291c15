//! Schema changes that let writers continue.

use std::time::Duration;

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, send_waiting};

const INDEXES: &str = "select string_agg(indexrelid::regclass || ' ' || indisvalid, ', ' order by indexrelid), shardforge_check_table('t')
    from pg_index where indrelid = 't'::regclass and not indisprimary";

fn start() -> (World, [Client; 3]) {
    let mut world = World::new();
    let clients = [(); 3].map(|()| world.client());
    world.query(&clients[0], "create table t (id int primary key, v int); insert into t select g, g from generate_series(1, 300) g");
    (world, clients)
}

/// Returns the replies within ten seconds.
fn later(world: &mut World, client: &Client) -> String {
    (0..200).for_each(|_| world.advance(Duration::from_millis(50)));
    new_replies(world, client)
}

fn complete(world: &mut World, client: &Client, sql: &str) -> String {
    client.send(ClientRequest::Query(sql.into()));
    world.run();
    later(world, client)
}

#[test]
fn a_build_waits_for_older_transactions_and_no_writer_waits_for_it() {
    for first in [
        "begin isolation level read committed; update t set v = 0 where id = 1",
        "begin isolation level repeatable read; select random() from t",
    ] {
        let (mut world, [builder, old, new]) = start();
        world.query(&old, first);
        assert_eq!(
            complete(&mut world, &builder, "create unique index concurrently i on t (v)"),
            ""
        );
        assert_eq!(world.query(&new, "update t set v = -v where id > 200"), "UPDATE 100\n");
        assert_eq!(world.query(&new, "select id from t where v = 7"), "7\nSELECT 1\n");
        assert_eq!(
            world.query(&new, "select phase from pg_stat_progress_create_index"),
            "waiting for writers before build\nSELECT 1\n"
        );
        assert_eq!(
            world.query(&old, "update t set v = 500 where id = 2; commit"),
            "UPDATE 1\nCOMMIT\n"
        );
        assert_eq!(later(&mut world, &builder), "CREATE INDEX\n");
        assert_eq!(world.query(&new, INDEXES), "i true|{}\nSELECT 1\n");
    }
}

#[test]
fn a_failed_build_enforces_nothing_and_reindex_continues_it() {
    for (definition, state) in [
        ("unique index concurrently i on t (v)", "23505"),
        ("index concurrently i on t ((1 / v))", "22012"),
        ("index concurrently i on t using gin ((array[1 / v]))", "22012"),
    ] {
        let (mut world, [client, ..]) = start();
        world.query(&client, "update t set v = 0 where id in (100, 299)");
        assert!(complete(&mut world, &client, &format!("create {definition}")).contains(state));
        assert_eq!(world.query(&client, INDEXES), "i false|{}\nSELECT 1\n");
        assert_eq!(
            world.query(&client, "update t set v = 0 where id = 1; delete from t where v = 0"),
            "UPDATE 1\nDELETE 3\n"
        );
        assert_eq!(complete(&mut world, &client, "reindex index concurrently i"), "REINDEX\n");
        assert_eq!(world.query(&client, INDEXES), "i true|{}\nSELECT 1\n");
    }
}

/// Lets a waiting build pass the transaction of one client, and then wait for that of another one.
fn pass(world: &mut World, ending: &Client, beginning: &Client) {
    world.query(beginning, "begin; lock t in row exclusive mode");
    assert_eq!(complete(world, ending, "commit"), "COMMIT\n");
}

/// Begins a build, which then has loaded its entries and waits for the first returned client.
fn start_loaded(definition: &str) -> (World, Client, [Client; 3]) {
    let (mut world, [builder, first, second]) = start();
    let writer = world.client();
    world.query(&second, "begin; lock t in row exclusive mode");
    assert_eq!(complete(&mut world, &builder, &format!("create {definition}")), "");
    pass(&mut world, &second, &first);
    let progress = "select phase, tuples_done from pg_stat_progress_create_index";
    assert_eq!(world.query(&writer, progress), "building index|300\nSELECT 1\n");
    (world, builder, [first, second, writer])
}

#[test]
fn a_build_does_not_wait_for_the_lock_of_an_unchanged_row() {
    let (mut world, [builder, locker, _]) = start();
    world.query(&locker, "begin isolation level read committed; select from t for update");
    let answer = complete(&mut world, &builder, "create unique index concurrently i on t (v)");
    assert_eq!(answer, "CREATE INDEX\n");
}

#[test]
fn rows_that_change_during_the_load_get_their_present_entries() {
    for index in ["(nap(v))", "using gin ((array[nap(v), 7]))", "(id) include (v) where 0 < nap(v)"]
    {
        let (mut world, [builder, writer, _]) = start();
        world.query(&writer, "create function nap(v int) returns int immutable language plpgsql as
            $$ begin perform pg_advisory_xact_lock_shared(1); return v; end $$; select pg_advisory_lock(1)");
        let create = format!("create index concurrently i on t {index}");
        send_waiting(&mut world, &builder, &create);
        later(&mut world, &builder);
        let changes = "update t set v = -v where id % 7 = 0; delete from t where id % 5 = 0;
            update t set id = -id where id % 11 = 0; insert into t values (1000, 5); vacuum t";
        for change in changes.split(';') {
            assert!(!complete(&mut world, &writer, change).contains("ERROR"), "{change}");
        }
        complete(&mut world, &writer, "select pg_advisory_unlock(1)");
        assert_eq!(later(&mut world, &builder), "CREATE INDEX\n");
        assert_eq!(world.query(&writer, INDEXES), "i true|{}\nSELECT 1\n", "{index}");
    }
}

#[test]
fn a_transaction_that_began_before_the_load_commits_after_it() {
    for level in ["read committed", "repeatable read", "serializable"] {
        let (mut world, [builder, first, writer]) = start();
        world.query(&first, "begin; lock t in row exclusive mode");
        assert_eq!(complete(&mut world, &builder, "create index concurrently i on t (v)"), "");
        world.query(
            &writer,
            &format!("begin isolation level {level}; update t set v = 0 where v < 9"),
        );
        complete(&mut world, &first, "commit");
        assert_eq!(complete(&mut world, &writer, "commit"), "COMMIT\n", "{level}");
        assert_eq!(later(&mut world, &builder), "CREATE INDEX\n");
        assert_eq!(world.query(&writer, INDEXES), "i true|{}\nSELECT 1\n");
    }
}

#[test]
fn a_build_ends_on_a_table_that_each_commit_empties() {
    let (mut world, [client, ..]) = start();
    world.query(&client, "create temp table e (v int) on commit delete rows");
    assert_eq!(world.query(&client, "create index concurrently i on e (v)"), "CREATE INDEX\n");
    assert_eq!(world.query(&client, "reindex index concurrently i"), "REINDEX\n");
}

#[test]
fn a_build_begins_again_after_a_truncate_but_not_without_end() {
    for (truncates, answer) in [(8, "CREATE INDEX"), (24, "ERROR 55000")] {
        let (mut world, [builder, writer, _]) = start();
        world.query(&writer, "begin; lock t in row exclusive mode");
        assert_eq!(complete(&mut world, &builder, "create index concurrently i on t (v)"), "");
        for _ in 0..truncates {
            complete(&mut world, &writer, "truncate t; commit; begin; lock t");
        }
        complete(&mut world, &writer, "commit");
        assert!(later(&mut world, &builder).starts_with(answer), "{truncates}");
    }
}

#[test]
fn a_unique_index_is_enforced_from_its_second_phase_on() {
    let (mut world, builder, [first, second, writer]) =
        start_loaded("unique index concurrently i on t (v)");
    world.query(&writer, "delete from t where id = 1");
    pass(&mut world, &first, &second);
    assert_eq!(world.query(&writer, "insert into t values (301, 1)"), "INSERT 0 1\n");
    assert!(world.query(&writer, "insert into t values (302, 2)").contains("23505"));
    complete(&mut world, &second, "commit");
    assert_eq!(later(&mut world, &builder), "CREATE INDEX\n");
    assert_eq!(world.query(&writer, INDEXES), "i true|{}\nSELECT 1\n");
}

#[test]
fn a_duplicate_after_the_load_fails_the_build_unless_it_is_removed() {
    for (removed, answer) in [(301, "CREATE INDEX"), (1, "CREATE INDEX"), (2, "ERROR 23505")] {
        let (mut world, builder, [first, _, writer]) =
            start_loaded("unique index concurrently i on t (v)");
        world.query(&writer, "insert into t values (301, 1)");
        world.query(&writer, &format!("delete from t where id = {removed}"));
        complete(&mut world, &first, "commit");
        assert!(later(&mut world, &builder).starts_with(answer), "{removed}");
        let is_valid = removed != 2;
        assert_eq!(world.query(&writer, INDEXES), format!("i {is_valid}|{{}}\nSELECT 1\n"));
    }
}

#[test]
fn a_session_that_has_lost_its_build_to_another_one_ends_with_it() {
    let (mut world, builder, [first, second, writer]) =
        start_loaded("index concurrently i on t (v)");
    assert_eq!(complete(&mut world, &second, "reindex index concurrently i"), "");
    world.query(&writer, "update t set v = 0 where id < 9");
    complete(&mut world, &first, "commit");
    assert_eq!(later(&mut world, &builder), "CREATE INDEX\n");
    assert_eq!(later(&mut world, &second), "REINDEX\n");
    assert_eq!(world.query(&writer, INDEXES), "i true|{}\nSELECT 1\n");
}

#[test]
fn a_build_ends_with_a_cancel_and_continues_without_its_session() {
    for function in [Some("pg_cancel_backend"), Some("pg_terminate_backend"), None] {
        let is_valid = function.is_none();
        let (mut world, [builder, old, operator]) = start();
        world.query(&old, "begin; delete from t where id = 1");
        send_waiting(&mut world, &builder, "create index concurrently i on t (v)");
        match function {
            Some(name) => drop(world.query(
                &operator,
                &format!("select {name}(pid) from pg_stat_progress_create_index"),
            )),
            None => builder.disconnect(),
        }
        assert!(!later(&mut world, &builder).contains("CREATE INDEX\n"));
        assert_eq!(complete(&mut world, &old, "commit"), "COMMIT\n");
        assert_eq!(world.query(&operator, INDEXES), format!("i {is_valid}|{{}}\nSELECT 1\n"));
    }
}

#[test]
fn reindex_keeps_the_index_with_its_constraints() {
    let (mut world, [client, reader, _]) = start();
    world.query(&client, "alter table t add unique (v); create table child (v int references t (v)); create role ann");
    world.query(&reader, "begin isolation level read committed; select from t");
    assert_eq!(complete(&mut world, &client, "reindex table concurrently t"), "");
    assert_eq!(
        world.query(&reader, &format!("commit; {INDEXES}")),
        "COMMIT\nt_v_key true, t_v_key_ccnew false|{}\nSELECT 1\n"
    );
    assert_eq!(later(&mut world, &client), "REINDEX\n");
    for target in ["index t_v_key", "schema concurrently public", "database postgres"] {
        assert_eq!(complete(&mut world, &client, &format!("reindex {target}")), "REINDEX\n");
        assert_eq!(world.query(&client, INDEXES), "t_v_key true|{}\nSELECT 1\n");
        assert_eq!(world.query(&client, "insert into child values (5)"), "INSERT 0 1\n");
        world.query(&reader, "set role ann");
        assert!(world.query(&reader, &format!("reindex {target}")).contains("42501"));
    }
}

#[test]
fn a_constraint_is_validated_beside_writers() {
    for (constraint, state) in
        [("check (v > 0)", "23514"), ("foreign key (v) references t", "23503")]
    {
        let (mut world, [client, writer, _]) = start();
        world.query(&client, &format!("update t set v = 0 where id = 9; alter table t add constraint c {constraint} not valid"));
        world.query(&writer, "begin; update t set v = 2 where id = 1");
        assert!(
            complete(&mut world, &client, "alter table t validate constraint c").contains(state)
        );
        world.query(&client, "update t set v = 9 where id = 9");
        assert_eq!(
            complete(&mut world, &client, "alter table t validate constraint c"),
            "ALTER TABLE\n"
        );
        assert_eq!(
            world.query(
                &writer,
                "commit; select convalidated from pg_constraint where conname = 'c'"
            ),
            "COMMIT\nt\nSELECT 1\n"
        );
    }
}

#[test]
fn a_materialized_view_is_read_during_its_refresh() {
    let (mut world, [client, reader, _]) = start();
    world.query(&client, "create materialized view m as select id, pg_sleep(1)::text from t where id = 0; insert into t values (0)");
    world.query(&client, "set default_transaction_isolation = 'read committed'");
    send_waiting(&mut world, &client, "refresh materialized view concurrently m");
    reader.send(ClientRequest::Query("select id from m; update t set v = 1 where id = 0".into()));
    assert_eq!(new_replies(&mut world, &reader), "SELECT 0\nUPDATE 1\n");
    assert_eq!(later(&mut world, &client), "REFRESH MATERIALIZED VIEW\n");
    assert_eq!(world.query(&reader, "select id from m"), "0\nSELECT 1\n");
}

#[test]
fn a_slow_build_without_a_session_does_not_delay_that_of_another_owner() {
    let (mut world, [slow, builder, operator]) = start();
    world.query(&operator, "create role ann; alter table t owner to ann; create table a as select 1 as v;
        create function nap(v int) returns int immutable language plpgsql as 'begin perform pg_sleep(1000); return v; end'");
    for (client, target) in [(slow, "on a (nap(v))"), (builder, "i on t (v)")] {
        world.query(&operator, "begin; update t set v = 0 where id = 1");
        send_waiting(&mut world, &client, &format!("create index concurrently {target}"));
        client.disconnect();
        complete(&mut world, &operator, "commit");
    }
    assert_eq!(world.query(&operator, INDEXES), "i true|{}\nSELECT 1\n");
}

#[test]
fn a_detached_partition_gets_no_invalid_index() {
    let (mut world, [client, ..]) = start();
    world.query(&client, "create table p (a int) partition by list (a); create table q partition of p default; insert into p values (1), (1)");
    assert!(
        complete(&mut world, &client, "create unique index concurrently on p (a)")
            .contains("0A000")
    );
    assert_eq!(
        complete(&mut world, &client, "create unique index on only p (a)"),
        "CREATE INDEX\n"
    );
    assert_eq!(complete(&mut world, &client, "alter table p detach partition q"), "ALTER TABLE\n");
}

#[test]
fn a_validation_and_a_refresh_end_with_a_cancel_and_continue_without_their_session() {
    for (statement, check) in [
        (
            "alter table t validate constraint c",
            "select convalidated from pg_constraint where conname = 'c'",
        ),
        ("refresh materialized view concurrently c", "select count(*) = 301 from c"),
    ] {
        for is_cancelled in [true, false] {
            let (mut world, [client, operator, _]) = start();
            world.query(&client, "create function nap(v int) returns bool language sql as 'select true from pg_sleep(v)';
                create materialized view c as select id from t where 0 < id or nap(1); insert into t values (0);
                alter table t add constraint c check (0 < id or nap(1)) not valid");
            send_waiting(&mut world, &client, statement);
            assert_eq!(
                world.query(
                    &operator,
                    "select name, tuples_done = 301 or relid = 'c'::regclass from shardforge_jobs"
                ),
                "c|t\nSELECT 1\n"
            );
            if is_cancelled {
                world.query(&operator, "select pg_cancel_backend(pid) from shardforge_jobs");
            } else {
                client.disconnect();
            }
            later(&mut world, &client);
            assert_eq!(
                world.query(&operator, check).starts_with("f\n"),
                is_cancelled,
                "{statement}"
            );
            assert_eq!(world.query(&operator, "table shardforge_jobs"), "SELECT 0\n");
        }
    }
}

#[test]
fn a_job_without_its_session_has_the_owner_as_its_user() {
    let (mut world, [client, operator, _]) = start();
    world.query(&client, "create role ann connection limit 0; grant select on t to ann;
        create materialized view m as select session_user::text as who, pg_sleep(1)::text from t where id = 0;
        alter materialized view m owner to ann; insert into t values (0)");
    send_waiting(&mut world, &client, "refresh materialized view concurrently m");
    client.disconnect();
    later(&mut world, &client);
    assert_eq!(world.query(&operator, "select who from m"), "ann\nSELECT 1\n");
}

#[test]
fn a_primary_key_from_an_index_writes_no_row() {
    let (mut world, [client, ..]) = start();
    world.query(&client, "create table h as table t; create unique index i on h (id)");
    let twice = "create unique index j on h (v, v); alter table h add primary key using index j";
    assert!(world.query(&client, twice).contains("42701"));
    let before = world.row_versions();
    assert_eq!(
        world.query(&client, "alter table h add primary key using index i"),
        "ALTER TABLE\n"
    );
    assert_eq!(world.row_versions(), before);
}

#[test]
fn a_raised_error_ends_a_build_whatever_its_code_is() {
    for (code, has_client) in
        [("08000", true), ("40001", true), ("55P03", true), ("57P03", false), ("57014", false)]
    {
        let (mut world, [builder, operator, _]) = start();
        world.query(&operator, &format!("create sequence calls; create function f(v int) returns int immutable language plpgsql
            as $$ begin perform nextval('calls'); raise sqlstate '{code}'; end $$"));
        world.query(&operator, "begin; delete from t where id = 1");
        send_waiting(&mut world, &builder, "create index concurrently i on t (f(v))");
        if !has_client {
            builder.disconnect();
        }
        complete(&mut world, &operator, "commit");
        let state = "select nextval('calls'), (select count(*) from pg_stat_progress_create_index), (select count(*) from shardforge_alarms)";
        assert_eq!(
            world.query(&operator, state),
            format!("2|0|{}\nSELECT 1\n", u8::from(!has_client)),
            "{code}"
        );
        complete(&mut world, &operator, "drop index i");
        assert_eq!(world.query(&operator, state), "3|0|0\nSELECT 1\n");
    }
}

#[test]
fn a_job_that_its_owner_may_not_continue_ends_with_an_alarm() {
    let (mut world, [client, operator, _]) = start();
    world.query(&client, "create role ann; create schema s; create materialized view s.m as select pg_sleep(1)::text with no data;
        alter materialized view s.m owner to ann");
    complete(&mut world, &client, "refresh materialized view s.m");
    let refresh = "REFRESH MATERIALIZED VIEW CONCURRENTLY s.m";
    send_waiting(&mut world, &client, refresh);
    client.disconnect();
    later(&mut world, &client);
    assert_eq!(world.query(&operator, "table shardforge_jobs"), "SELECT 0\n");
    assert!(world.query(&operator, "table shardforge_alarms").contains(refresh));
    complete(&mut world, &operator, refresh);
    assert_eq!(world.query(&operator, "table shardforge_alarms"), "SELECT 0\n");
}

#[test]
fn a_publication_does_not_wait_for_a_new_table_and_no_slot_misses_its_rows() {
    for (has_slot, tables, expected) in [
        (false, "all tables", "COMMIT"),
        (true, "table t", "COMMIT"),
        (true, "all tables", "ERROR 40001"),
    ] {
        let (mut world, [creator, publisher, _]) = start();
        if has_slot {
            complete(
                &mut world,
                &publisher,
                "select pg_create_logical_replication_slot('s', 'pgoutput')",
            );
        }
        world.query(
            &creator,
            "begin isolation level read committed; create table fresh as select 1 as id",
        );
        assert_eq!(
            world.query(&publisher, &format!("create publication p for {tables}")),
            "CREATE PUBLICATION\n"
        );
        let answer = world.query(&creator, "commit");
        assert!(answer.starts_with(expected), "{tables}: {answer}");
    }
}
