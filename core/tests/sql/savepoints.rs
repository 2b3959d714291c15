//! Tests of savepoints with several clients or with the extended protocol, and of REPEATABLE READ.

use std::time::Duration;

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, send_waiting};

/// Creates a table with two rows and an index, and two clients.
fn world(level: &str) -> (World, Client, Client) {
    let mut world = World::new();
    let option = format!("-c default_transaction_isolation={}", level.replace(' ', "\\ "));
    let options = [("options", option.as_str())];
    let first = world.client_with(&options);
    let second = world.client_with(&options);
    let table = "create table t (a int primary key, b int); create index on t (b); \
                 insert into t values (8, 80), (9, 90)";
    assert!(world.query(&first, table).ends_with("INSERT 0 2\n"));
    (world, first, second)
}

#[test]
fn rollback_to_releases_the_locks_since_the_savepoint() {
    for level in ["read committed", "repeatable read", "serializable"] {
        let (mut world, first, second) = world(level);
        world.query(&first, "begin; update t set b = 1 where a = 9; savepoint s");
        world.query(&first, "update t set b = 2 where a = 8");
        send_waiting(&mut world, &second, "update t set b = b + 1 where a = 8");
        let back = world.query(&first, "rollback to s");
        assert_eq!(back, "ROLLBACK\n-- InTransaction\n", "{level}");
        assert_eq!(new_replies(&mut world, &second), "UPDATE 1\n", "{level}");
        if level != "serializable" {
            // There, a read of row 9 by the second client would conflict with the read of row 8.
            send_waiting(&mut world, &second, "update t set b = b + 1 where a = 9");
        }
        assert_eq!(world.query(&first, "commit"), "COMMIT\n", "{level}");
        new_replies(&mut world, &second);
        let rows = if level == "serializable" { "8|81\n9|1\n" } else { "8|81\n9|2\n" };
        assert_eq!(world.query(&second, "select * from t"), format!("{rows}SELECT 2\n"), "{level}");
    }
}

/// The first row is locked before the statement fails at the second one.
#[test]
fn an_error_releases_the_locks_since_the_savepoint() {
    let (mut world, first, second) = world("read committed");
    world.query(&second, "begin; select a from t where a = 9 for update");
    world.query(&first, "begin; savepoint s");
    let failed = world.query(&first, "select a from t order by a for update nowait");
    assert!(failed.starts_with("ERROR 55P03") && failed.ends_with("-- Failed\n"), "{failed}");
    assert!(world.query(&second, "update t set b = 1 where a = 8").starts_with("UPDATE 1\n"));
    assert!(world.query(&first, "rollback to s").ends_with("-- InTransaction\n"));
    assert_eq!(world.query(&second, "commit"), "COMMIT\n");
    assert!(world.query(&first, "update t set b = 2 where a = 9").starts_with("UPDATE 1\n"));
    assert_eq!(world.query(&first, "commit"), "COMMIT\n");
}

#[test]
fn portals_since_the_savepoint_are_closed() {
    let (mut world, client, _) = world("serializable");
    let bind = |portal: &str| {
        for request in [
            ClientRequest::Bind {
                portal: portal.to_owned(),
                statement: "q".to_owned(),
                parameter_formats: vec![],
                parameters: vec![],
                result_formats: vec![],
            },
            ClientRequest::Execute { portal: portal.to_owned(), rows_max: 1 },
        ] {
            client.send(request);
        }
    };
    world.query(&client, "begin");
    let name = "q".to_owned();
    let sql = "select a from t order by a".to_owned();
    client.send(ClientRequest::Parse { name, sql, parameter_types: vec![] });
    bind("old");
    client.send(ClientRequest::Sync);
    assert_eq!(new_replies(&mut world, &client), "8\n(suspended)\n-- InTransaction\n");
    world.query(&client, "savepoint s; delete from t");
    bind("young");
    client.send(ClientRequest::Sync);
    assert_eq!(new_replies(&mut world, &client), "SELECT 0\n-- InTransaction\n");
    world.query(&client, "rollback to s");
    for (portal, answer) in [
        ("old", "9\nSELECT 1\n-- InTransaction\n"),
        ("young", "ERROR 34000: portal \"young\" does not exist\n-- Failed\n"),
    ] {
        client.send(ClientRequest::Execute { portal: portal.to_owned(), rows_max: 0 });
        client.send(ClientRequest::Sync);
        assert_eq!(new_replies(&mut world, &client), answer);
    }
    assert_eq!(world.query(&client, "commit"), "ROLLBACK\n");
}

/// The shards refuse the table's old descriptor for ever, so the transaction must commit a later one.
#[test]
fn a_table_takes_writes_after_its_schema_change_was_undone() {
    for end in ["commit", "rollback"] {
        let (mut world, first, second) = world("serializable");
        world.query(&first, "begin; savepoint s");
        let built = world.query(&first, "create unique index on t (b)");
        assert_eq!(built, "CREATE INDEX\n-- InTransaction\n");
        let back = world.query(&first, "rollback to s; select count(*) from t");
        assert_eq!(back, "ROLLBACK\n2\nSELECT 1\n-- InTransaction\n");
        assert!(!world.query(&first, end).contains("ERROR"), "{end}");
        assert_eq!(world.query(&second, "insert into t values (1, 80)"), "INSERT 0 1\n", "{end}");
        assert_eq!(world.query(&first, "delete from t where a < 9"), "DELETE 2\n", "{end}");
    }
}

#[test]
fn repeatable_read_refuses_to_change_rows_that_have_changed() {
    for change in ["delete from t where a = 8", "update t set b = 0 where a = 8"] {
        for sql in [
            "update t set b = b + 1",
            "update t set b = b + 1 where a = 8",
            "delete from t where b = 80",
            "select * from t where a = 8 for update",
            "select * from t order by b for share",
        ] {
            let (mut world, first, second) = world("repeatable read");
            world.query(&first, "begin; set transaction_retry = off; select 1");
            world.query(&second, change);
            let failed = world.query(&first, sql);
            let is_delete = change.starts_with("delete") && !sql.starts_with("select");
            let cause = if is_delete { "delete" } else { "update" };
            let message =
                format!("ERROR 40001: could not serialize access due to concurrent {cause}");
            assert!(failed.contains(&message), "{change}; {sql}: {failed}");
            assert_eq!(world.query(&first, "commit"), "ROLLBACK\n");
        }
    }
}

#[test]
fn repeatable_read_reads_one_snapshot_and_allows_write_skew() {
    let (mut world, first, second) = world("repeatable read");
    let sum = "select sum(b) from t";
    assert!(world.query(&first, &format!("begin; {sum}")).contains("170\n"));
    assert!(world.query(&second, &format!("begin; {sum}")).contains("170\n"));
    assert!(world.query(&first, "update t set b = 0 where a = 8").starts_with("UPDATE 1\n"));
    assert!(world.query(&second, "update t set b = 0 where a = 9").starts_with("UPDATE 1\n"));
    assert_eq!(world.query(&first, "commit"), "COMMIT\n");
    assert!(world.query(&second, sum).starts_with("80\n"), "its own change and the old row 8");
    // The key is free again, although the snapshot still has its row.
    world.query(&first, "delete from t where a = 8");
    assert!(world.query(&second, "insert into t values (8, 7)").starts_with("INSERT 0 1\n"));
    assert_eq!(world.query(&second, "commit"), "COMMIT\n");
    assert_eq!(world.query(&second, "select * from t"), "8|7\n9|0\nSELECT 2\n");
}

/// The insert waits for the row's lock. It still inserts the rows of its snapshot, as in PostgreSQL.
#[test]
fn an_insert_at_read_committed_keeps_its_snapshot() {
    let (mut world, first, second) = world("read committed");
    world.query(&first, "create table u (a int primary key, b int)");
    world.query(&first, "insert into u values (8, 1)");
    world.query(&first, "begin; delete from u; update t set b = 81 where a = 8");
    world.query(&second, "begin; insert into u values (1, 1)");
    send_waiting(&mut world, &second, "insert into u select a, b from t order by a desc");
    assert_eq!(world.query(&first, "commit"), "COMMIT\n");
    assert_eq!(new_replies(&mut world, &second), "INSERT 0 2\n-- InTransaction\n");
    assert_eq!(world.query(&second, "commit"), "COMMIT\n");
    assert_eq!(world.query(&second, "select * from u"), "1|1\n8|80\n9|90\nSELECT 3\n");
}

#[test]
fn a_transaction_that_takes_too_long_ends_its_session() {
    let fatal = "FATAL 25P04: terminating connection due to transaction timeout\n";
    for (begin, pause_ms) in [("begin", 1_100), ("begin; savepoint s; select 1 / 0", 1_100)] {
        let (mut world, client, other) = world("serializable");
        world.query(&client, "set transaction_timeout = '1s'");
        world.query(&client, begin);
        world.advance(Duration::from_millis(pause_ms));
        assert_eq!(new_replies(&mut world, &client), fatal, "{begin}");
        world.query(&other, "set transaction_timeout = '1s'; set statement_timeout = '2s'");
        other.send(ClientRequest::Query("select pg_sleep(5)".to_owned()));
        world.advance(Duration::from_millis(1_100));
        assert_eq!(new_replies(&mut world, &other), fatal);
    }
    let (mut world, client, _) = world("serializable");
    world.query(&client, "set transaction_timeout = '1s'");
    world.advance(Duration::from_secs(5));
    assert_eq!(world.query(&client, "begin"), "BEGIN\n-- InTransaction\n");
    world.advance(Duration::from_millis(600));
    assert_eq!(world.query(&client, "commit and chain"), "COMMIT\n-- InTransaction\n");
    world.advance(Duration::from_millis(600));
    assert_eq!(world.query(&client, "commit"), "COMMIT\n");
}
