//! Panics on both sides of the border between a statement and its node.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use shardforge_core::base::border::PanicSite;
use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, send_waiting};

const FATAL: &str = "FATAL XX000: terminating connection due to an internal error";

/// Returns a node that is configured as the server's, with a table and a client.
fn server() -> (World, Client) {
    let mut world = World::with(CoreConfig { contains_panics: true, ..CoreConfig::default() });
    let client = world.client();
    world.query(&client, "create table t(k int primary key, v int)");
    world.query(&client, "insert into t values (1, 10), (2, 20)");
    (world, client)
}

#[test]
fn a_panic_in_a_statement_rolls_it_back_and_ends_only_its_session() {
    let long = format!("select /* {} */ 1", "x".repeat(20_000));
    for (site, sql) in [
        (PanicSite::Parser, "select 1 + 2"),
        (PanicSite::Binder, "select 1 + 2"),
        (PanicSite::Optimizer, "select 1 + 2"),
        (PanicSite::Function, "select abs(v) from t"),
        (PanicSite::Decoder, "select * from t"),
        (PanicSite::Encoder, "select * from t"),
        (PanicSite::Worker, "analyze t"),
        (PanicSite::Worker, &long),
    ] {
        let (mut world, failing) = server();
        let other = world.client();
        world.query(&failing, "select count(*) from t");
        world.query(&failing, "begin; update t set v = 0 where k = 1; select pg_advisory_lock(7)");
        send_waiting(&mut world, &other, "update t set v = v + 1 where k = 1");
        site.plant();
        let replies = world.query(&failing, sql);
        assert!(replies.starts_with(FATAL), "{site:?}: {replies}");
        assert!(failing.received.closed.get(), "{site:?}");
        assert_eq!(new_replies(&mut world, &other), "UPDATE 1\n", "{site:?}");
        let after = world.query(&other, "select v, pg_try_advisory_lock(7) from t where k = 1");
        assert_eq!(after, "11|t\nSELECT 1\n", "{site:?}");
    }
}

#[test]
fn a_panic_raises_an_alarm_that_ends_by_itself() {
    let (mut world, client) = server();
    PanicSite::Binder.plant();
    world.query(&client, "select 1 + 2");
    let lines = |world: &World, start: &str| {
        let line = format!("{start}: query: a statement has failed with an internal error");
        world.log.iter().filter(|logged| logged.starts_with(&line)).count()
    };
    world.advance(Duration::from_secs(1));
    assert_eq!((lines(&world, "alarm"), lines(&world, "resolved")), (1, 0));
    world.advance(Duration::from_secs(600));
    assert_eq!((lines(&world, "alarm"), lines(&world, "resolved")), (1, 1));
}

#[test]
fn no_exception_block_catches_a_panic() {
    let (mut world, client) = server();
    PanicSite::Function.plant();
    let code = "do $$ begin perform abs(v) from t; exception when internal_error or others then \
                delete from t; end $$";
    assert!(world.query(&client, code).starts_with(FATAL));
    let other = world.client();
    assert_eq!(world.query(&other, "select count(*) from t"), "2\nSELECT 1\n");
}

#[test]
fn a_panic_on_the_fast_path_sends_no_part_of_a_row() {
    let (mut world, client) = server();
    let sql = "select v from t where k = 1".to_owned();
    client.send(ClientRequest::Parse { name: "q".into(), sql, parameter_types: Vec::new() });
    client.send(ClientRequest::Sync);
    let run = |world: &mut World| {
        client.send(ClientRequest::Bind {
            portal: String::new(),
            statement: "q".into(),
            parameter_formats: Vec::new(),
            parameters: Vec::new(),
            result_formats: Vec::new(),
        });
        client.send(ClientRequest::DescribePortal(String::new()));
        client.send(ClientRequest::Execute { portal: String::new(), rows_max: 0 });
        client.send(ClientRequest::Sync);
        new_replies(world, &client)
    };
    assert_eq!(run(&mut world), "10\nSELECT 1\n");
    PanicSite::Encoder.plant();
    assert!(run(&mut world).starts_with(FATAL));
    // The second run of a simple query takes the fast path, too.
    let simple = world.client();
    assert_eq!(world.query(&simple, "select v from t where k = 2"), "20\nSELECT 1\n");
    PanicSite::Encoder.plant();
    assert!(world.query(&simple, "select v from t where k = 2").starts_with(FATAL));
}

#[test]
fn a_panic_drops_the_shared_plans_and_routines() {
    let (mut world, client) = server();
    world.query(&client, "create function f() returns int language sql as 'select 1'");
    let cached = "select v from t where k = 1";
    let routine = "execute call";
    for (sql, site) in [(cached, PanicSite::Optimizer), (routine, PanicSite::Parser)] {
        let [first, second, failing] = [(); 3].map(|()| world.client());
        for client in [&first, &second] {
            world.query(client, "prepare call as select f()");
        }
        let prepared = |world: &mut World, client: &Client| {
            if sql == cached {
                return world.query(client, sql);
            }
            client.send(ClientRequest::Bind {
                portal: String::new(),
                statement: "call".into(),
                parameter_formats: Vec::new(),
                parameters: Vec::new(),
                result_formats: Vec::new(),
            });
            client.send(ClientRequest::Execute { portal: String::new(), rows_max: 0 });
            client.send(ClientRequest::Sync);
            new_replies(world, client)
        };
        let answer = prepared(&mut world, &first);
        site.plant();
        assert_eq!(prepared(&mut world, &second), answer, "the cache avoids the site");
        assert!(world.query(&failing, "select 1 + 2").starts_with(FATAL));
        site.plant();
        assert!(prepared(&mut world, &second).starts_with(FATAL), "{sql} is still cached");
    }
}

#[test]
fn a_panic_in_shared_state_leaves_the_node_although_a_statement_has_called_it() {
    for (site, sql) in [
        (PanicSite::Replica, "select v from t where k = 2"),
        (PanicSite::RowLock, "update t set v = 0 where k = 2"),
        (PanicSite::RowLock, "select * from t for update"),
        (PanicSite::TableLock, "begin; select count(*) from t"),
        (PanicSite::Storage, "select count(*) from t"),
        (PanicSite::Storage, "analyze t"),
        (PanicSite::Commit, "insert into t values (3, 30)"),
        (PanicSite::Commit, "select nextval('s')"),
        (PanicSite::Raft, "insert into t values (3, 30)"),
    ] {
        let (mut world, client) = server();
        world.query(&client, "create sequence s");
        world.query(&client, "select v from t where k = 2");
        site.plant();
        let thrown = catch_unwind(AssertUnwindSafe(|| world.query(&client, sql)));
        let message = thrown.map_err(|panic| *panic.downcast::<String>().unwrap());
        assert_eq!(message, Err(format!("planted in {site:?}")), "{sql}");
    }
}

#[test]
fn every_panic_leaves_a_node_that_is_not_the_server() {
    for (site, sql) in [(PanicSite::Binder, "select 1 + 2"), (PanicSite::Worker, "analyze t")] {
        let mut world = World::new();
        let client = world.client();
        world.query(&client, "create table t(k int)");
        site.plant();
        assert!(catch_unwind(AssertUnwindSafe(|| world.query(&client, sql))).is_err(), "{site:?}");
    }
}
