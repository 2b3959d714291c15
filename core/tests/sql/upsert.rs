//! INSERT … ON CONFLICT, UPDATE … FROM and DELETE … USING while other sessions change the same rows.

use shardforge_core::sql::protocol::ClientRequest;

use crate::harness::{Client, World, new_replies, render, send_waiting};

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];

fn client_at(world: &mut World, level: &str) -> Client {
    let option = format!("-c default_transaction_isolation={}", level.replace(' ', "\\ "));
    world.client_with(&[("options", &option)])
}

/// Creates a table with one row, and two clients at an isolation level.
fn world(level: &str) -> (World, Client, Client) {
    let mut world = World::new();
    let one = client_at(&mut world, level);
    let two = client_at(&mut world, level);
    let table = "create table t (id int primary key, u int unique, n int); \
                 insert into t values (1, 10, 1)";
    assert!(world.query(&one, table).ends_with("INSERT 0 1\n"));
    (world, one, two)
}

#[test]
fn an_upsert_waits_for_an_insert_of_its_key_and_then_updates_the_row() {
    for level in LEVELS {
        for (key, begin) in [("id", ""), ("u", ""), ("id", "begin; "), ("u", "begin; ")] {
            let (mut world, one, two) = world(level);
            world.query(&two, "set transaction_retry = off");
            world.query(&one, "begin; insert into t values (2, 20, 1)");
            let upsert = format!(
                "{begin}insert into t values (2, 20, 5) on conflict ({key}) do update \
                 set n = t.n + excluded.n returning n"
            );
            send_waiting(&mut world, &two, &upsert);
            assert_eq!(world.query(&one, "commit"), "COMMIT\n");
            let answer = new_replies(&mut world, &two);
            // At REPEATABLE READ the row is not visible. A single statement is repeated by the server.
            if level == "repeatable read" && !begin.is_empty() {
                assert!(answer.contains("ERROR 40001"), "{level}, {key}: {answer}");
            } else {
                assert!(answer.contains("6\nINSERT 0 1\n"), "{level}, {key}, {begin}: {answer}");
            }
        }
    }
}

#[test]
fn an_upsert_inserts_if_the_other_session_rolls_back_or_deletes() {
    for level in LEVELS {
        let (mut world, one, two) = world(level);
        let upsert =
            "insert into t values (2, 20, 5) on conflict (u) do update set n = 0 returning n";
        world.query(&one, "begin; insert into t values (2, 20, 1)");
        send_waiting(&mut world, &two, upsert);
        world.query(&one, "rollback");
        assert_eq!(new_replies(&mut world, &two), "5\nINSERT 0 1\n", "{level}");
        world.query(&one, "begin; delete from t where id = 2");
        send_waiting(&mut world, &two, upsert);
        world.query(&one, "commit");
        assert_eq!(new_replies(&mut world, &two), "5\nINSERT 0 1\n", "{level}");
    }
}

#[test]
fn an_upsert_uses_the_newest_row_at_read_committed() {
    let (mut world, one, two) = world("read committed");
    let upsert =
        "insert into t values (1, 10, 0) on conflict (id) do update set n = t.n + 1 returning n";
    for begin in ["", "begin; "] {
        world.query(&one, "begin; update t set n = 100 where id = 1");
        send_waiting(&mut world, &two, &format!("{begin}{upsert}"));
        world.query(&one, "commit");
        assert!(new_replies(&mut world, &two).contains("101\nINSERT 0 1\n"));
        world.query(&two, "commit");
    }
    // The row no longer has the key, so the insert finds another duplicate.
    world.query(&one, "begin; update t set u = 11 where id = 1");
    let by_u = "insert into t values (1, 10, 0) on conflict (u) do update set n = 0";
    send_waiting(&mut world, &two, by_u);
    world.query(&one, "commit");
    assert!(new_replies(&mut world, &two).contains("ERROR 23505"));
}

#[test]
fn do_nothing_ignores_a_row_that_another_session_inserts_first() {
    for level in LEVELS {
        let (mut world, one, two) = world(level);
        world.query(&one, "begin; insert into t values (2, 20, 1)");
        send_waiting(
            &mut world,
            &two,
            "insert into t values (3, 20, 5), (4, 40, 4) on conflict do nothing",
        );
        world.query(&one, "commit");
        assert_eq!(new_replies(&mut world, &two), "INSERT 0 1\n", "{level}");
        assert_eq!(world.query(&two, "select id from t order by id"), "1\n2\n4\nSELECT 3\n");
    }
}

#[test]
fn do_nothing_does_not_wait_for_a_lock_of_an_existing_row() {
    let (mut world, one, two) = world("read committed");
    world.query(&one, "begin; select id from t for update");
    assert_eq!(
        world.query(&two, "insert into t values (1, 1, 1) on conflict do nothing"),
        "INSERT 0 0\n"
    );
}

#[test]
fn no_increment_of_many_sessions_is_lost() {
    for level in LEVELS {
        let mut world = World::new();
        let clients: Vec<Client> = (0..5).map(|_| client_at(&mut world, level)).collect();
        world.query(&clients[0], "create table c (name text primary key, n int)");
        let upsert =
            "insert into c values ('a', 1), ('b', 1) on conflict (name) do update set n = c.n + 1";
        let mut done = 0;
        for _ in 0..8 {
            for client in &clients {
                client.send(ClientRequest::Query(upsert.to_owned()));
            }
            for _ in 0..20 {
                world.advance(std::time::Duration::from_millis(200));
            }
            for client in &clients {
                let answer = render(&client.take());
                done += usize::from(answer == "INSERT 0 2\n");
                let is_allowed = answer == "INSERT 0 2\n"
                    || level != "read committed" && answer.contains("40001");
                assert!(is_allowed, "{level}: {answer}");
            }
        }
        let expected = format!("a|{done}\nb|{done}\nSELECT 2\n");
        assert_eq!(world.query(&clients[0], "select * from c order by name"), expected, "{level}");
    }
}

#[test]
fn a_join_is_repeated_if_a_row_to_change_has_changed() {
    for level in LEVELS {
        let (mut world, one, two) = world(level);
        world.query(&one, "create table d (id int, n int); insert into d values (1, 5)");
        world.query(&one, "begin; update t set n = 100 where id = 1");
        let update = "update t set n = t.n + d.n from d where d.id = t.id returning t.n";
        send_waiting(&mut world, &two, update);
        world.query(&one, "commit");
        assert_eq!(new_replies(&mut world, &two), "105\nUPDATE 1\n", "{level}");
        world.query(&one, "begin; update t set id = 2 where id = 1");
        send_waiting(&mut world, &two, "delete from t using d where d.id = t.id");
        world.query(&one, "commit");
        assert_eq!(new_replies(&mut world, &two), "DELETE 0\n", "{level}");
    }
}
