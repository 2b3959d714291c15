//! Tests of `client_encoding`, and of the locale of a database.

use bytes::Bytes;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};

use crate::harness::{Client, World, render};

/// Returns the message that the decoder makes of a query.
fn query(sql: &[u8]) -> ClientRequest {
    str::from_utf8(sql).map(|sql| ClientRequest::Query(sql.to_owned())).unwrap_or_else(|_| {
        let request = Box::new(ClientRequest::Query(String::new()));
        ClientRequest::EncodedText { request, sql: Bytes::copy_from_slice(sql) }
    })
}

/// Returns the bytes of the rows for some requests, without the header of the first one. Panics after an error.
fn rows(world: &mut World, client: &Client, requests: Vec<ClientRequest>) -> Vec<u8> {
    requests.into_iter().for_each(|request| client.send(request));
    world.run();
    let bytes = |reply: ClientReply| match reply {
        ClientReply::DataRows(rows) => rows.bytes[6..].to_vec(),
        ClientReply::CopyData(rows) => rows.concat(),
        ClientReply::Error(error) => panic!("{error:?}"),
        _ => Vec::new(),
    };
    client.take().into_iter().flat_map(bytes).collect()
}

#[test]
fn statements_and_results_have_the_encoding_of_the_client() {
    let mut world = World::new();
    let latin = world.client_with(&[("client_encoding", "latin1")]);
    let plain = world.client();
    // The bytes of the second value are valid UTF-8 too.
    let inserts = [&b"create table t as select '\xe4' a"[..], b"insert into t values ('\xc3\xa4')"];
    rows(&mut world, &latin, inserts.map(query).into());
    assert_eq!(world.query(&plain, "select a from t order by 1"), "Ã¤\nä\nSELECT 2\n");
    assert_eq!(rows(&mut world, &latin, vec![query(b"select max(a) from t")]), b"\xe4");
    assert!(world.query(&latin, "select chr(8364)").starts_with("ERROR 22P05"));
    plain.send(query(b"select '\xe4'"));
    world.run();
    assert!(render(&plain.take()).starts_with("ERROR 22021"));
}

#[test]
fn parameters_are_converted_in_both_formats() {
    let mut world = World::new();
    let client = world.client_with(&[("client_encoding", "win1252")]);
    let array = |item: &[u8]| {
        let header = [1, 0, 25, 1, 1, item.len() as u32].map(u32::to_be_bytes);
        [header.as_flattened(), item].concat()
    };
    for (sql, format, parameter, result) in [
        ("select $1::text || octet_length($1)", 0, b"\x80".to_vec(), b"\x803".to_vec()),
        (
            "select array[($1::text[])[1] || octet_length($1[1])]",
            1,
            array(b"\x80"),
            array(b"\x803"),
        ),
        ("select $1::bytea", 1, b"\x80\x81".to_vec(), b"\x80\x81".to_vec()),
    ] {
        let name = String::new;
        let sql = sql.to_owned();
        let batch = vec![
            ClientRequest::Parse { name: name(), sql, parameter_types: Vec::new() },
            ClientRequest::Bind {
                portal: name(),
                statement: name(),
                parameter_formats: vec![format],
                parameters: vec![Some(parameter.into())],
                result_formats: vec![format],
            },
            ClientRequest::Execute { portal: name(), rows_max: 0 },
            ClientRequest::Sync,
        ];
        assert_eq!(rows(&mut world, &client, batch), result);
    }
}

#[test]
fn a_character_of_copy_may_span_messages_and_end_in_a_backslash() {
    let mut world = World::new();
    let japanese = world.client_with(&[("client_encoding", "sjis")]);
    let plain = world.client();
    let line = b"\x95\\n\t\x83\\\n";
    let mut requests = vec![query(b"create table t (a text, b text); copy t from stdin")];
    requests.extend(line.map(|byte| ClientRequest::CopyData(vec![byte].into())));
    requests.extend([ClientRequest::CopyDone, query(b"copy t to stdout")]);
    assert_eq!(rows(&mut world, &japanese, requests), line);
    assert_eq!(world.query(&plain, "table t"), "表n|ソ\nSELECT 1\n");
}

#[test]
fn strings_have_the_order_of_their_database() {
    let script = include_str!("default_collation.slt");
    let options = script.lines().next().unwrap().trim_start_matches("# Database: ");
    for mut world in [World::new(), World::analytic(4, 64 << 20, 2)] {
        let admin = world.client();
        world.query(&admin, &format!("create database swedish template template0 {options}"));
        let client = world.client_of("swedish", &[]);
        crate::scripts::run_with(&mut world, &client, script);
        for sql in [
            "create table refused (s text) partition by range (s)",
            "create type refused as range (subtype = text)",
        ] {
            assert!(world.query(&client, sql).starts_with("ERROR 0A000"), "{sql}");
        }
        assert_eq!(world.query(&admin, "select 'a' < 'B'"), "f\nSELECT 1\n");
    }
}
