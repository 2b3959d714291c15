//! Tests of the extended protocol while a schema change adds a column to a result.

use shardforge_core::knob::Knobs;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::harness::{Client, World, new_replies, render, send_waiting};

const CHANGE: &str = "alter table t add b int default 7";

fn start() -> (World, Client, Client) {
    let mut world = World::new();
    let reader = world.client();
    let changer = world.client();
    world.query(&changer, "create table t (a int primary key); insert into t values (1)");
    (world, reader, changer)
}

/// Sends a message for each letter. `D` describes the statement, and `d` the portal.
fn send(client: &Client, letters: &str, name: &str, rows_max: u32) {
    for letter in letters.chars() {
        let name = name.to_owned();
        let portal = String::new();
        client.send(match letter {
            'P' => ClientRequest::Parse {
                name,
                sql: "select * from t".into(),
                parameter_types: vec![],
            },
            'B' => ClientRequest::Bind {
                portal,
                statement: name,
                parameter_formats: vec![],
                parameters: vec![],
                result_formats: vec![],
            },
            'D' => ClientRequest::DescribeStatement(name),
            'd' => ClientRequest::DescribePortal(portal),
            'E' => ClientRequest::Execute { portal, rows_max },
            _ => ClientRequest::Sync,
        });
    }
}

fn widths(replies: &[ClientReply]) -> Vec<usize> {
    let width = |reply: &_| match reply {
        ClientReply::RowDescription(fields) => Some(fields.len()),
        _ => None,
    };
    replies.iter().filter_map(width).collect()
}

#[test]
fn a_new_statement_that_waits_gets_the_new_column() {
    for letters in ["PBdES", "PBES", "PDBdES", "PDSBES", "PSBES"] {
        for (first, name, rows_max) in [("", "", 0), ("begin", "", 0), ("", "s", 5)] {
            let (mut world, reader, changer) = start();
            world.query(&reader, first);
            world.query(&changer, &format!("begin; {CHANGE}"));
            send(&reader, letters, name, rows_max);
            assert_eq!(new_replies(&mut world, &reader), "", "{letters} {first}");
            world.query(&changer, "commit");
            let replies = reader.take();
            assert!(render(&replies).contains("1|7\nSELECT 1\n"), "{letters} {first}: {replies:?}");
            assert_eq!(widths(&replies), vec![2; letters.matches(['D', 'd']).count()]);
        }
    }
}

#[test]
fn a_block_keeps_the_columns_that_it_has_described() {
    let (mut world, reader, changer) = start();
    world.query(&reader, "begin");
    send(&reader, "PDS", "", 0);
    new_replies(&mut world, &reader);
    send_waiting(&mut world, &changer, CHANGE);
    send(&reader, "BES", "", 0);
    assert_eq!(new_replies(&mut world, &reader), "1\nSELECT 1\n-- InTransaction\n");
}

#[test]
fn columns_that_the_client_knows_do_not_change() {
    let (mut world, reader, changer) = start();
    send(&reader, "PDS", "s", 0);
    new_replies(&mut world, &reader);
    assert_eq!(world.query(&changer, CHANGE), "ALTER TABLE\n");
    send(&reader, "BES", "s", 0);
    assert!(new_replies(&mut world, &reader).contains("0A000"));
}

#[test]
fn an_error_of_a_routine_with_the_same_text_does_not_repeat_the_statement() {
    let (mut world, client, _) = start();
    let objects = "drop table t; create sequence s;
        create function f() returns int language plpgsql as
            $$ begin assert nextval('s') > 1, 'cached plan must not change result type'; return 1; end $$;
        create view t as select f()";
    world.query(&client, objects);
    send(&client, "PBES", "", 0);
    assert!(new_replies(&mut world, &client).contains("P0004"));
}

#[test]
fn a_change_between_parse_and_execute_replaces_the_buffered_descriptions() {
    // Seed 7300049: the descriptions fill the buffer.
    let _knobs =
        Knobs::from_fn(|knob| if knob.name == "reply_burst_bytes" { 100 } else { knob.production })
            .enter();
    let (mut world, reader, changer) = start();
    send(&reader, "PDBd", "", 0);
    world.run();
    assert_eq!(world.query(&changer, CHANGE), "ALTER TABLE\n");
    send(&reader, "ES", "", 0);
    world.run();
    let replies = reader.take();
    assert_eq!((render(&replies).as_str(), widths(&replies)), ("1|7\nSELECT 1\n", vec![2, 2]));
}

#[test]
fn a_parameter_gets_the_type_that_its_column_has_after_the_wait() {
    for first in ["", "begin", "begin isolation level repeatable read; select 1"] {
        let (mut world, writer, changer) = start();
        world.query(&writer, first);
        world.query(&changer, "begin; alter table t alter a type text");
        let sql = "insert into t values ($1)".to_owned();
        writer.send(ClientRequest::Parse { name: String::new(), sql, parameter_types: vec![] });
        send(&writer, "DS", "", 0);
        world.run();
        world.query(&changer, "commit");
        let replies = writer.take();
        assert!(
            matches!(&replies[1], ClientReply::ParameterDescription(all) if all[..] == [25]),
            "{replies:?}"
        );
    }
}

#[test]
fn a_block_keeps_the_tables_of_each_statement_in_a_batch() {
    let (mut world, reader, changer) = start();
    world.query(&reader, "begin");
    send(&reader, "PD", "s", 0);
    let name = String::new();
    let sql = "select 1".to_owned();
    reader.send(ClientRequest::Parse { name, sql, parameter_types: vec![] });
    send(&reader, "S", "", 0);
    new_replies(&mut world, &reader);
    send_waiting(&mut world, &changer, CHANGE);
    send(&reader, "BES", "s", 0);
    assert_eq!(new_replies(&mut world, &reader), "1\nSELECT 1\n-- InTransaction\n");
}

#[test]
fn prepare_waits_for_the_new_column() {
    let (mut world, reader, changer) = start();
    world.query(&changer, &format!("begin; {CHANGE}"));
    send_waiting(&mut world, &reader, "prepare s as select * from t");
    world.query(&changer, "commit");
    assert_eq!(new_replies(&mut world, &reader), "PREPARE\n");
    assert_eq!(world.query(&reader, "execute s"), "1|7\nSELECT 1\n");
}
