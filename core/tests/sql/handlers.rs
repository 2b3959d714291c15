//! Tests of the errors of other sessions and of timeouts in the exception handlers of routines.

use std::time::Duration;

use crate::harness::{Client, World, new_replies, send_waiting};

fn start() -> (World, Client, Client) {
    let mut world = World::new();
    let [first, second] =
        [(); 2].map(|()| world.client_with(&[("default_transaction_isolation", "read committed")]));
    world.query(
        &first,
        "create table t (id int primary key, n int); insert into t values (1, 0), (2, 0)",
    );
    (world, first, second)
}

fn replies_after_a_second(world: &mut World, client: &Client) -> String {
    (0..10).for_each(|_| world.advance(Duration::from_millis(100)));
    new_replies(world, client)
}

#[test]
fn the_innermost_handler_for_query_canceled_catches_a_timeout() {
    let (mut world, holder, client) = start();
    world.query(&holder, "begin; update t set n = 1 where id = 1");
    world.query(&client, "set statement_timeout = 300");
    let block = "do $$ begin
        begin
            begin
                update t set n = 5 where id = 2;
                update t set n = 5 where id = 1;
            exception when others then raise notice 'others';
            end;
        exception when query_canceled then raise notice 'inner: %', sqlerrm;
        end;
        update t set n = n + 1 where id = 2;
        perform pg_sleep(0.4);
    exception when query_canceled then raise notice 'outer';
    end $$";
    send_waiting(&mut world, &client, block);
    let replies = replies_after_a_second(&mut world, &client);
    assert_eq!(replies, "Notice 00000: inner: canceling statement due to statement timeout\nDO\n");
    assert_eq!(world.query(&client, "select n from t where id = 2"), "1\nSELECT 1\n");

    // The next statement has a timeout of its own.
    send_waiting(
        &mut world,
        &client,
        "do $$ begin perform pg_sleep(5); exception when others then end $$",
    );
    assert!(replies_after_a_second(&mut world, &client).contains("57014"));
}

#[test]
fn a_handler_catches_a_deadlock() {
    let (mut world, older, victim) = start();
    world.query(&older, "begin; update t set n = 1 where id = 1");
    world.query(&victim, "begin; update t set n = 2 where id = 2");
    send_waiting(&mut world, &older, "update t set n = 1 where id = 2");
    let block = "do $$ begin update t set n = 2 where id = 1; exception when deadlock_detected then raise notice 'caught'; end $$";
    let replies = world.query(&victim, block) + &replies_after_a_second(&mut world, &victim);
    assert_eq!(replies, "Notice 00000: caught\nDO\n-- InTransaction\n");
    assert_eq!(world.query(&victim, "commit"), "COMMIT\n");
    assert_eq!(new_replies(&mut world, &older), "UPDATE 1\n-- InTransaction\n");
}

#[test]
fn a_handler_catches_a_conflict_at_repeatable_read() {
    let (mut world, writer, client) = start();
    world.query(&client, "begin isolation level repeatable read; select * from t");
    world.query(&writer, "update t set n = 1 where id = 1");
    let block = "do $$ begin update t set n = 2 where id = 1; exception when others then raise notice '%', sqlstate; end $$";
    assert_eq!(world.query(&client, block), "Notice 00000: 40001\nDO\n-- InTransaction\n");
    assert_eq!(
        world.query(&client, "update t set n = 2 where id = 2; commit"),
        "UPDATE 1\nCOMMIT\n"
    );
}

#[test]
fn a_handler_for_query_canceled_does_not_catch_a_termination() {
    let (mut world, other, client) = start();
    let block = "do $$ begin loop begin perform pg_sleep(9); exception when query_canceled then end; end loop; end $$";
    send_waiting(&mut world, &client, block);
    let others = "from pg_stat_activity where pid <> pg_backend_pid() and query like 'do %'";
    world.query(&other, &format!("select pg_terminate_backend(pid) {others}"));
    assert!(replies_after_a_second(&mut world, &client).contains("57P01"));
    assert_eq!(world.query(&other, &format!("select count(*) {others}")), "0\nSELECT 1\n");
}

#[test]
fn a_notice_arrives_before_its_statement_waits() {
    let (mut world, holder, client) = start();
    let function = "create function noisy(id int) returns int language plpgsql as $$
        begin raise notice 'before'; update t set n = 2 where t.id = noisy.id; return 1; end $$";
    world.query(&client, function);
    for (sql, early) in [
        ("select noisy(1)", ""),
        ("do $$ begin perform noisy(1); end $$", ""),
        ("select 7; do $$ begin perform noisy(1); end $$", "7\nSELECT 1\n"),
    ] {
        world.query(&holder, "begin; update t set n = 1 where id = 1");
        assert_eq!(world.query(&client, sql), format!("{early}Notice 00000: before\n"), "{sql}");
        world.query(&holder, "commit");
        let rest = replies_after_a_second(&mut world, &client);
        assert!(rest.ends_with("SELECT 1\n") || rest == "DO\n", "{sql}: {rest}");
    }
}

#[test]
fn a_statement_is_repeated_after_it_has_sent_a_notice() {
    let (mut world, holder, client) = start();
    world.query(&client, "set default_transaction_isolation = 'repeatable read'");
    world.query(&client, "set transaction_retry = on");
    world.query(&holder, "begin; update t set n = 1 where id = 1");
    let block = "do $$ begin perform from t; raise notice 'before'; update t set n = n + 1 where id <= 2; end $$";
    assert_eq!(world.query(&client, block), "Notice 00000: before\n");
    world.query(&holder, "commit");
    assert_eq!(replies_after_a_second(&mut world, &client), "Notice 00000: before\nDO\n");
    assert_eq!(world.query(&client, "select n from t where id = 1"), "2\nSELECT 1\n");
}

#[test]
fn a_loop_sends_more_notices_than_the_queue_holds() {
    let (mut world, _, client) = start();
    let block = "do $$ begin for i in 1..3000 loop raise notice '%', i; end loop; end $$";
    let replies = world.query(&client, block) + &replies_after_a_second(&mut world, &client);
    let notices = String::from_iter((1..=3_000).map(|number| format!("Notice 00000: {number}\n")));
    assert_eq!(replies, notices + "DO\n");
}
