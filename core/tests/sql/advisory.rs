//! Tests of advisory locks: how often they are held, when they end, and what waits for them.

use std::time::Duration;

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, render, send_waiting};

/// Whether another session could take the lock 7.
fn is_free(world: &mut World, client: &Client) -> bool {
    let answer = world.query(client, "select pg_try_advisory_lock(7)");
    let is_free = answer == "t\nSELECT 1\n";
    if is_free {
        assert_eq!(world.query(client, "select pg_advisory_unlock(7)"), "t\nSELECT 1\n");
    } else {
        assert_eq!(answer, "f\nSELECT 1\n");
    }
    is_free
}

#[test]
fn a_session_holds_a_lock_as_often_as_it_has_taken_it() {
    let mut world = World::new();
    let holder = world.client();
    let other = world.client();
    for _ in 0..2 {
        assert_eq!(world.query(&holder, "select pg_advisory_lock(7)"), "\nSELECT 1\n");
    }
    assert_eq!(world.query(&holder, "begin; select 1; rollback"), "BEGIN\n1\nSELECT 1\nROLLBACK\n");
    assert_eq!(world.query(&holder, "select pg_advisory_unlock(7)"), "t\nSELECT 1\n");
    assert!(!is_free(&mut world, &other), "taken twice");
    assert_eq!(
        world.query(&holder, "select pg_advisory_unlock(7), pg_advisory_unlock(7)"),
        "Warning 01000: you don't own a lock of type ExclusiveLock\nt|f\nSELECT 1\n"
    );
    assert!(is_free(&mut world, &other));
    assert_eq!(
        world.query(&holder, "select pg_advisory_unlock_shared(7)"),
        "Warning 01000: you don't own a lock of type ShareLock\nf\nSELECT 1\n"
    );
}

#[test]
fn locks_end_with_what_they_belong_to() {
    let mut world = World::new();
    let other = world.client();
    for (take, end) in [
        ("select pg_advisory_lock(7)", "select pg_advisory_unlock_all()"),
        ("select pg_advisory_lock(7), pg_advisory_lock(8)", "discard all"),
        ("begin; select pg_advisory_xact_lock(7)", "commit"),
        ("begin; select pg_advisory_xact_lock_shared(7)", "rollback"),
        ("begin; select pg_advisory_xact_lock(7), pg_advisory_xact_lock(8)", "select 1 / 0"),
        ("begin; select pg_advisory_xact_lock(7); insert into t values (1)", "commit"),
    ] {
        let holder = world.client();
        world.query(&holder, "create table if not exists t (a int)");
        world.query(&holder, take);
        assert!(!is_free(&mut world, &other), "{take}");
        world.query(&holder, end);
        assert!(is_free(&mut world, &other), "{take}; {end}");
    }
    let holder = world.client();
    world.query(&holder, "select pg_advisory_lock(7)");
    world.query(&holder, "begin; select pg_advisory_xact_lock(7); commit");
    assert!(!is_free(&mut world, &other), "the session's own lock is left");
    world.query(&holder, "begin; select pg_advisory_unlock(7); rollback");
    assert!(is_free(&mut world, &other), "an unlock is not rolled back");
    world.query(&holder, "select pg_advisory_lock(7)");
    send_waiting(&mut world, &other, "select pg_advisory_lock(7)");
    holder.send(ClientRequest::Terminate);
    assert_eq!(new_replies(&mut world, &other), "\nSELECT 1\n");
}

#[test]
fn keys_and_modes_exclude_as_in_postgresql() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    let taken = "select pg_try_advisory_lock(1), pg_try_advisory_lock(0, 1), \
                 pg_try_advisory_lock_shared(2), pg_try_advisory_lock(-1, 5)";
    assert_eq!(world.query(&one, taken), "t|t|t|t\nSELECT 1\n", "a bigint is never a pair");
    let tried = "select pg_try_advisory_lock(1), pg_try_advisory_lock(0, 1), \
                 pg_try_advisory_lock_shared(2), pg_try_advisory_xact_lock(2), \
                 pg_try_advisory_xact_lock_shared(1), pg_try_advisory_lock(5, -1)";
    assert_eq!(world.query(&two, tried), "f|f|t|f|f|t\nSELECT 1\n");
    assert_eq!(world.query(&one, "select pg_try_advisory_lock(2)"), "f\nSELECT 1\n");
    assert_eq!(world.query(&two, "select pg_advisory_unlock_shared(2)"), "t\nSELECT 1\n");
    assert_eq!(world.query(&one, "select pg_try_advisory_lock(2)"), "t\nSELECT 1\n");
    assert_eq!(world.query(&one, "select pg_advisory_unlock(2)"), "t\nSELECT 1\n");
    let shared = "select pg_try_advisory_lock_shared(2), pg_try_advisory_lock(2)";
    assert_eq!(world.query(&two, shared), "t|f\nSELECT 1\n", "the shared lock is left");
    world.query(&one, "create database other");
    let select = "select null::int, pg_advisory_lock(null) is null, pg_advisory_lock(9) is null";
    assert_eq!(world.query(&one, select), "|t|f\nSELECT 1\n");
}

#[test]
fn a_wait_ends_with_an_unlock_a_timeout_or_a_deadlock() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "select pg_advisory_lock(1)");
    send_waiting(&mut world, &two, "select pg_advisory_lock(1)");
    world.query(&one, "select pg_advisory_unlock(1)");
    assert_eq!(new_replies(&mut world, &two), "\nSELECT 1\n");
    world.query(&one, "select pg_advisory_lock(2)");
    for (setting, error) in [
        ("lock_timeout", "ERROR 55P03: canceling statement due to lock timeout\n"),
        ("statement_timeout", "ERROR 57014: canceling statement due to statement timeout\n"),
    ] {
        world.query(&one, &format!("set {setting} = 1500"));
        one.send(ClientRequest::Query("select pg_advisory_lock(1)".to_owned()));
        world.advance(Duration::from_secs(2));
        assert_eq!(render(&one.take()), error);
        world.query(&one, &format!("reset {setting}"));
    }
    // A timeout leaves no lock.
    world.query(&two, "select pg_advisory_unlock(1)");
    assert_eq!(world.query(&two, "select pg_try_advisory_lock(1)"), "t\nSELECT 1\n");
    send_waiting(&mut world, &one, "select pg_advisory_lock(1)");
    let answer = world.query(&two, "select pg_advisory_lock(2)");
    let replies = answer + &new_replies(&mut world, &one);
    assert!(replies.starts_with("ERROR 40P01: deadlock detected\n"), "{replies}");
}

/// The row locks are in a data shard, and the advisory locks in the system shard.
#[test]
fn a_deadlock_of_a_row_and_an_advisory_lock_is_found() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create table t (a int primary key, b int); insert into t values (1, 1)");
    for first in ["begin; select pg_advisory_xact_lock(1)", "select pg_advisory_lock(1); begin"] {
        world.query(&one, first);
        world.query(&two, "begin; update t set b = 2");
        send_waiting(&mut world, &one, "update t set b = 3");
        two.send(ClientRequest::Query("select pg_advisory_lock(1)".to_owned()));
        world.advance(Duration::from_secs(4));
        let replies = render(&one.take()) + &render(&two.take());
        assert_eq!(replies.matches("40P01").count(), 1, "{first}: {replies}");
        for client in [&one, &two] {
            world.query(client, "rollback; select pg_advisory_unlock_all()");
        }
    }
}

#[test]
fn a_lock_shows_what_its_last_holder_has_committed() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create table t (a int); insert into t values (1)");
    world.query(&one, "begin; select pg_advisory_xact_lock(1)");
    send_waiting(&mut world, &two, "begin; select pg_advisory_xact_lock(1)");
    assert_eq!(world.query(&one, "update t set a = 2; commit"), "UPDATE 1\nCOMMIT\n");
    assert_eq!(new_replies(&mut world, &two), "BEGIN\n\nSELECT 1\n-- InTransaction\n");
    let next = "select a from t; update t set a = 3; commit";
    assert_eq!(world.query(&two, next), "2\nSELECT 1\nUPDATE 1\nCOMMIT\n");
}

#[test]
fn a_partial_rollback_releases_only_the_later_locks_of_the_transaction() {
    let mut world = World::new();
    let holder = world.client();
    let other = world.client();
    for (sql, is_released) in [
        ("savepoint s; select LOCK; rollback to s", true),
        ("savepoint s; select LOCK; select 1 / 0", true),
        ("savepoint s; savepoint t; select LOCK; release t; rollback to s", true),
        ("do $$ begin perform LOCK; raise 'x'; exception when others then null; end $$", true),
        ("do $$ begin perform LOCK; exception when others then null; end $$", false),
        ("select LOCK; savepoint s; select LOCK; rollback to s", false),
        ("savepoint s; select LOCK; release s; savepoint t; rollback to t", false),
        ("select pg_advisory_xact_lock_shared(7); savepoint s; select LOCK; rollback to s", false),
        ("savepoint s; select pg_advisory_lock(7); rollback to s", false),
    ] {
        world
            .query(&holder, &format!("begin; {}", sql.replace("LOCK", "pg_advisory_xact_lock(7)")));
        assert_eq!(is_free(&mut world, &other), is_released, "{sql}");
        world.query(&holder, "rollback");
    }
}
