//! Foreign keys while other sessions change the same rows.

use std::time::Duration;

use crate::harness::{Client, World, render, send_waiting};

const LEVELS: [&str; 3] = ["read committed", "repeatable read", "serializable"];
/// How the referenced key is stored: as the key of the row, or as an entry of another index.
const KEYS: [&str; 2] = ["id", "u"];

/// Creates a table with two rows, a table that refers to it, and two clients at an isolation level.
fn world(level: &str, key: &str, options: &str) -> (World, Client, Client) {
    let mut world = World::new();
    let option = format!("-c default_transaction_isolation={}", level.replace(' ', "\\ "));
    let [one, two] = [(); 2].map(|()| world.client_with(&[("options", &option)]));
    let tables = format!(
        "create table p (id int primary key, u int unique, n int); \
         create table c (id int primary key, p int references p ({key}) {options}); \
         insert into p values (1, 1, 0), (2, 2, 0)"
    );
    assert!(world.query(&one, &tables).ends_with("INSERT 0 2\n"));
    (world, one, two)
}

fn new_replies(world: &mut World, client: &Client) -> String {
    for _ in 0..5 {
        world.advance(Duration::from_millis(200));
    }
    render(&client.take())
}

/// Returns the rows that refer to a missing one.
fn orphans(world: &mut World, client: &Client, key: &str) -> String {
    world.query(
        client,
        &format!(
            "select c.id from c left join p on p.{key} = c.p where p.id is null and c.p is not null"
        ),
    )
}

#[test]
fn a_delete_waits_for_an_insert_that_refers_to_the_row() {
    for level in LEVELS {
        for key in KEYS {
            for begin in ["", "begin; "] {
                let (mut world, one, two) = world(level, key, "");
                world.query(&one, "begin; insert into c values (10, 1)");
                let delete = if begin.is_empty() {
                    "delete from p where id = 1"
                } else {
                    "begin; delete from p where id = 1"
                };
                send_waiting(&mut world, &two, delete);
                assert_eq!(world.query(&one, "commit"), "COMMIT\n");
                let answer = new_replies(&mut world, &two);
                let end = world.query(&two, "commit");
                assert!((answer + &end).contains("ERROR"), "{level}, {key}, {begin}");
                assert_eq!(orphans(&mut world, &one, key), "SELECT 0\n", "{level}, {key}, {begin}");
            }
        }
    }
}

#[test]
fn an_insert_waits_for_a_delete_of_the_row_to_which_it_refers() {
    for level in LEVELS {
        for key in KEYS {
            for (end, expected) in [("commit", "ERROR 23503"), ("rollback", "INSERT 0 1")] {
                let (mut world, one, two) = world(level, key, "");
                world.query(&one, "begin; delete from p where id = 1");
                send_waiting(&mut world, &two, "insert into c values (10, 1)");
                world.query(&one, end);
                let answer = new_replies(&mut world, &two);
                assert!(answer.contains(expected), "{level}, {key}, {end}: {answer}");
                assert_eq!(orphans(&mut world, &one, key), "SELECT 0\n", "{level}, {key}, {end}");
            }
        }
    }
}

#[test]
fn other_columns_of_a_referenced_row_can_change() {
    for level in LEVELS {
        for key in KEYS {
            let (mut world, one, two) = world(level, key, "");
            world.query(&one, "begin; insert into c values (10, 1)");
            assert_eq!(world.query(&two, "update p set n = n + 1 where id = 1"), "UPDATE 1\n");
            assert_eq!(
                world.query(&one, "insert into c values (11, 1)"),
                "INSERT 0 1\n-- InTransaction\n"
            );
            assert_eq!(world.query(&one, "commit"), "COMMIT\n", "{level}, {key}");
            let change = if key == "id" {
                "update p set id = 9 where id = 2"
            } else {
                "update p set u = 9 where id = 2"
            };
            world.query(&one, "begin; insert into c values (12, 2)");
            send_waiting(&mut world, &two, change);
            world.query(&one, "commit");
            assert!(new_replies(&mut world, &two).contains("ERROR"), "{level}, {key}");
        }
    }
}

#[test]
fn a_cascade_deletes_rows_that_were_inserted_meanwhile() {
    for level in LEVELS {
        for key in KEYS {
            let (mut world, one, two) = world(level, key, "on delete cascade");
            world.query(&one, "insert into c values (9, 1)");
            world.query(&one, "begin; insert into c values (10, 1), (11, 2)");
            send_waiting(&mut world, &two, "delete from p where id = 1");
            world.query(&one, "commit");
            assert_eq!(new_replies(&mut world, &two), "DELETE 1\n", "{level}, {key}");
            assert_eq!(world.query(&one, "select id from c"), "11\nSELECT 1\n", "{level}, {key}");
        }
    }
}

#[test]
fn attach_checks_a_deferred_key_at_once() {
    let (mut world, one, _) = world("read committed", "id", "");
    let tables = "create table whole (id int, v int references p deferrable initially deferred) \
                  partition by range (id); create table part (id int, v int); insert into part values (1, 9)";
    assert!(world.query(&one, tables).ends_with("INSERT 0 1\n"));
    world.query(&one, "begin");
    let answer =
        world.query(&one, "alter table whole attach partition part for values from (0) to (10)");
    assert!(answer.starts_with("ERROR 23503") && answer.contains("whole_v_fkey"), "{answer}");
}

#[test]
fn a_deferred_check_sees_what_others_have_committed() {
    for level in LEVELS {
        let (mut world, one, two) = world(level, "id", "deferrable initially deferred");
        world.query(&one, "begin; insert into c values (10, 3)");
        world.query(&two, "insert into p values (3, 3, 0)");
        // As in PostgreSQL, a key outside of a fixed snapshot does not count.
        let wanted = if level == "repeatable read" { "ERROR 23503" } else { "COMMIT\n" };
        assert!(world.query(&one, "commit").starts_with(wanted), "{level}");
        world.query(&one, "begin; insert into c values (11, 2)");
        world.query(&two, "delete from p where id = 2");
        assert!(world.query(&one, "commit").contains("ERROR 23503"), "{level}");
        assert_eq!(orphans(&mut world, &one, "id"), "SELECT 0\n", "{level}");
    }
}

#[test]
fn a_new_foreign_key_holds_for_statements_that_were_planned_before() {
    let (mut world, one, two) = world("read committed", "id", "");
    world.query(&one, "create table d (id int); insert into d values (1)");
    world.query(
        &two,
        "prepare gone as delete from p where id = $1; prepare added as insert into d values ($1)",
    );
    world.query(&one, "alter table d add foreign key (id) references p");
    assert!(world.query(&two, "execute gone (1)").contains("ERROR 23503"));
    assert!(world.query(&two, "execute added (7)").contains("ERROR 23503"));
    assert_eq!(world.query(&two, "execute added (2)"), "INSERT 0 1\n");
}

#[test]
fn a_column_with_the_rows_of_a_table_needs_the_privilege_to_refer_to_it() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a int); create role r; create schema authorization r");
    let create = "set role r; create table r.u (a t)";
    assert!(world.query(&client, create).contains("42501"));
    world.query(&client, "grant references on t to r");
    assert!(world.query(&client, create).contains("CREATE TABLE"));
}
