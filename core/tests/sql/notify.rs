//! Tests of LISTEN, UNLISTEN and NOTIFY with several sessions of one node.

use std::time::Duration;

use shardforge_core::sql::protocol::{ClientReply, ClientRequest, TransactionStatus};

use crate::harness::{Client, World, new_replies, render};

/// Process numbers of the first two sessions: the machine number 1, and a counter.
const FIRST: u32 = 1 << 20 | 1;
const SECOND: u32 = FIRST + 1;

fn world() -> (World, Client, Client) {
    let mut world = World::new();
    let clients = (world.client(), world.client());
    (world, clients.0, clients.1)
}

#[test]
fn an_idle_session_receives_notifications_at_once() {
    let (mut world, listener, other) = world();
    assert_eq!(world.query(&listener, "listen Jobs"), "LISTEN\n");
    assert_eq!(world.query(&other, "notify jobs, 'a'"), "NOTIFY\n");
    assert_eq!(new_replies(&mut world, &listener), format!("jobs(a) from {SECOND}\n"));
    assert_eq!(world.query(&other, "notify JOBS"), "NOTIFY\n");
    assert_eq!(new_replies(&mut world, &listener), format!("jobs() from {SECOND}\n"));
    assert_eq!(world.query(&other, "notify \"Jobs\", 'b'"), "NOTIFY\n");
    assert_eq!(new_replies(&mut world, &listener), "", "another channel");
    let pid = world.query(&other, "select pg_backend_pid()");
    assert_eq!(pid, format!("{SECOND}\nSELECT 1\n"));
}

#[test]
fn a_session_receives_its_own_notifications_before_it_is_ready() {
    let (mut world, client, _) = world();
    let notification = |payload: &str| format!("a({payload}) from {FIRST}\n");
    world.query(&client, "listen a");
    client.send(ClientRequest::Query("notify a, '1'".to_owned()));
    world.run();
    let replies = client.take();
    assert_eq!(render(&replies), format!("NOTIFY\n{}", notification("1")));
    let ready = ClientReply::ReadyForQuery(TransactionStatus::Idle);
    assert_eq!(replies.last(), Some(&ready));
    world.query(&client, "unlisten a");
    let both = world.query(&client, "begin; listen a; notify a, '2'; commit");
    assert_eq!(both, format!("BEGIN\nLISTEN\nNOTIFY\nCOMMIT\n{}", notification("2")));
}

#[test]
fn only_a_commit_sends_notifications() {
    let (mut world, listener, other) = world();
    world.query(&listener, "listen a");
    world.query(&other, "create table t (a int primary key)");
    world.query(&other, "begin; insert into t values (1); notify a, '1'");
    assert_eq!(new_replies(&mut world, &listener), "", "before the commit");
    world.query(&other, "rollback");
    world.query(&other, "begin; notify a, '2'; select 1/0");
    assert_eq!(world.query(&other, "commit"), "ROLLBACK\n");
    world.query(&other, "insert into t values (2)");
    let failed = "insert into t select 2 where pg_notify('a', '3') is not null";
    assert!(world.query(&other, failed).starts_with("ERROR 23505"));
    assert_eq!(new_replies(&mut world, &listener), "", "after a rollback");
    world.query(&other, "begin; insert into t values (1); notify a, '4'");
    world.query(&other, "commit");
    assert_eq!(new_replies(&mut world, &listener), format!("a(4) from {SECOND}\n"));
}

#[test]
fn a_commit_that_fails_sends_nothing() {
    let (mut world, listener, other) = world();
    world.query(&listener, "listen a; create table t (a int primary key, b int)");
    world.query(&listener, "insert into t values (1, 1), (2, 2)");
    world.query(&other, "begin; select * from t; notify a, 'lost'");
    world.query(&listener, "update t set b = 5 where a = 1; select * from t");
    let update = world.query(&other, "update t set b = 6 where a = 2");
    assert_eq!(update, "UPDATE 1\n-- InTransaction\n");
    assert!(world.query(&other, "commit").starts_with("ERROR 40001"));
    assert_eq!(new_replies(&mut world, &listener), "");
    // The position of the failed transaction does not delay the next notification.
    world.query(&other, "notify a, 'next'");
    assert_eq!(new_replies(&mut world, &listener), format!("a(next) from {SECOND}\n"));
}

#[test]
fn notifications_wait_for_the_end_of_the_listeners_transaction() {
    let (mut world, listener, other) = world();
    world.query(&listener, "listen a");
    world.query(&listener, "begin");
    world.query(&other, "notify a, '1'");
    assert_eq!(new_replies(&mut world, &listener), "");
    assert_eq!(world.query(&listener, "select 1"), "1\nSELECT 1\n-- InTransaction\n");
    let received = format!("COMMIT\na(1) from {SECOND}\n");
    assert_eq!(world.query(&listener, "commit"), received);
}

#[test]
fn listen_and_unlisten_take_effect_at_the_commit() {
    let (mut world, listener, other) = world();
    let channels = "select pg_listening_channels()";
    world.query(&other, "notify a, 'too early'");
    world.query(&listener, "begin; listen a");
    assert_eq!(world.query(&listener, channels), "SELECT 0\n-- InTransaction\n");
    world.query(&listener, "rollback");
    assert_eq!(world.query(&listener, channels), "SELECT 0\n");
    assert_eq!(world.query(&listener, "begin; listen b; listen a; commit").lines().count(), 4);
    assert_eq!(world.query(&listener, channels), "a\nb\nSELECT 2\n");
    world.query(&listener, "begin; unlisten a");
    world.query(&other, "notify a, '1'");
    assert_eq!(world.query(&listener, "rollback"), format!("ROLLBACK\na(1) from {SECOND}\n"));
    world.query(&listener, "unlisten a");
    world.query(&other, "notify a; notify b");
    assert_eq!(new_replies(&mut world, &listener), format!("b() from {SECOND}\n"));
    assert_eq!(world.query(&listener, "unlisten *"), "UNLISTEN\n");
    assert_eq!(world.query(&listener, "select * from pg_listening_channels()"), "SELECT 0\n");
    world.query(&listener, "listen a");
    assert_eq!(world.query(&listener, "discard all"), "DISCARD ALL\n");
    world.query(&other, "notify a");
    assert_eq!(new_replies(&mut world, &listener), "");
}

#[test]
fn a_transaction_sends_equal_notifications_once() {
    let (mut world, listener, other) = world();
    world.query(&listener, "listen a");
    world.query(&other, "begin; notify a, '1'; notify a, '2'; notify a, '1'; notify a; commit");
    let received = format!("a(1) from {SECOND}\na(2) from {SECOND}\na() from {SECOND}\n");
    assert_eq!(new_replies(&mut world, &listener), received);
    let sql = "select count(pg_notify('a', (g % 3)::text)) from generate_series(1, 9) g";
    assert_eq!(world.query(&other, sql), "9\nSELECT 1\n");
    let received = format!("a(1) from {SECOND}\na(2) from {SECOND}\na(0) from {SECOND}\n");
    assert_eq!(new_replies(&mut world, &listener), received);
}

#[test]
fn invalid_notifications_fail_as_in_postgresql() {
    let (mut world, listener, other) = world();
    world.query(&listener, "listen a");
    let long = |n: usize| "x".repeat(n);
    for (sql, expected) in [
        (format!("notify a, '{}'", long(8_000)), "ERROR 22023: payload string too long\n"),
        ("select pg_notify('', 'x')".to_owned(), "ERROR 22023: channel name cannot be empty\n"),
        ("select pg_notify(null, 'x')".to_owned(), "ERROR 22023: channel name cannot be empty\n"),
        (format!("select pg_notify('{}', '')", long(64)), "ERROR 22023: channel name too long\n"),
        ("notify a, 1".to_owned(), "ERROR 42601: syntax error at or near \"1\" @11\n"),
        ("notify *".to_owned(), "ERROR 42601: syntax error at or near \"*\" @8\n"),
        ("listen a.b".to_owned(), "ERROR 42601: syntax error at or near \".\" @9\n"),
    ] {
        let answer = world.query(&other, &sql);
        assert!(answer.ends_with(expected), "{sql}: {answer}");
    }
    assert_eq!(new_replies(&mut world, &listener), "");
    assert_eq!(world.query(&other, &format!("notify a, '{}'", long(7_999))), "NOTIFY\n");
    let received = format!("a({}) from {SECOND}\n", long(7_999));
    assert_eq!(new_replies(&mut world, &listener), received);
    // NOTIFY shortens a name as every identifier.
    world.query(&listener, &format!("listen {}", long(70)));
    world.query(&other, &format!("select pg_notify('{}', null)", long(63)));
    assert_eq!(new_replies(&mut world, &listener), format!("{}() from {SECOND}\n", long(63)));
}

#[test]
fn sessions_of_another_database_receive_nothing() {
    let (mut world, listener, other) = world();
    world.query(&other, "create database d");
    let stranger = world.silent_client();
    stranger.send(ClientRequest::Startup {
        user: "postgres".to_owned(),
        database: "d".to_owned(),
        parameters: Vec::new(),
    });
    new_replies(&mut world, &stranger);
    assert_eq!(world.query(&stranger, "listen a"), "LISTEN\n");
    world.query(&listener, "listen a");
    world.query(&other, "notify a");
    assert_eq!(new_replies(&mut world, &listener), format!("a() from {SECOND}\n"));
    assert_eq!(new_replies(&mut world, &stranger), "");
}

#[test]
fn the_extended_protocol_sends_notifications_before_ready_for_query() {
    let (mut world, listener, other) = world();
    world.query(&listener, "listen a");
    listener.send(ClientRequest::Parse {
        name: String::new(),
        sql: "select 1".to_owned(),
        parameter_types: Vec::new(),
    });
    listener.send(ClientRequest::Flush);
    world.run();
    assert_eq!(listener.take(), [ClientReply::ParseComplete]);
    world.query(&other, "notify a, '1'");
    assert_eq!(new_replies(&mut world, &listener), "", "within a batch");
    listener.send(ClientRequest::Sync);
    assert_eq!(new_replies(&mut world, &listener), format!("a(1) from {SECOND}\n"));
}

#[test]
fn a_client_that_reads_no_notifications_is_disconnected() {
    let (mut world, listener, other) = world();
    world.query(&listener, "listen a");
    world.query(&listener, "begin");
    let sql = "select count(pg_notify('a', repeat('x', 7000) || g)) from generate_series(1, 500) g";
    for _ in 0..5 {
        assert_eq!(world.query(&other, sql), "500\nSELECT 1\n");
        world.advance(Duration::from_secs(1));
    }
    let answer = world.query(&listener, "select 1");
    assert!(answer.starts_with("FATAL 54000: terminating connection"), "{answer}");
    assert!(listener.received.closed.get());
    assert_eq!(world.query(&other, "notify a"), "NOTIFY\n", "others are not affected");
}

#[test]
fn a_handler_undoes_the_notifications_of_its_block() {
    let (mut world, client, _) = world();
    let create = "listen jobs; create function undone() returns int language plpgsql as
        'begin notify jobs; raise division_by_zero; exception when others then return 1; end'";
    world.query(&client, create);
    assert_eq!(world.query(&client, "select undone()"), "1\nSELECT 1\n");
}

#[test]
fn the_usage_is_that_of_the_fullest_queue() {
    let (mut world, listener, other) = world();
    let usage = "select pg_notification_queue_usage() * 65536";
    world.query(&listener, "listen a");
    world.query(&listener, "begin");
    world.query(&other, "select pg_notify('a', n::text) from generate_series(1, 3) n");
    assert_eq!(world.query(&other, usage), "3\nSELECT 1\n");
    world.query(&listener, "commit");
    assert_eq!(world.query(&other, usage), "0\nSELECT 1\n");
}
