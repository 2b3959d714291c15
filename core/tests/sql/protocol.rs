//! Tests of the client protocol: startup, settings, transaction blocks, errors and prepared statements.

use std::time::Duration;

use shardforge_core::node::CoreConfig;
use shardforge_core::sql::protocol::{ClientReply, ClientRequest, ScramVerifier};

use crate::harness::{World, parameters, render};

#[test]
fn startup_reports_the_settings_that_clients_track() {
    let mut world = World::new();
    let client = world.silent_client();
    client.send(ClientRequest::Startup {
        user: "postgres".to_owned(),
        database: "shardforge".to_owned(),
        parameters: vec![("application_name".to_owned(), "test".to_owned())],
    });
    world.run();
    let replies = client.take();
    let output = parameters(&replies);
    assert_eq!(output["server_encoding"], "UTF8");
    assert_eq!(output["application_name"], "test");
    assert_eq!(output["standard_conforming_strings"], "on");
    assert_eq!(output["DateStyle"], "ISO, MDY");
    assert!(output["server_version"].starts_with("15."));
    assert!(replies.iter().any(|reply| matches!(reply, ClientReply::BackendKeyData { .. })));
    assert_eq!(client.received.writes.get(), 1, "start-up is one write");
}

#[test]
fn unknown_users_and_databases_are_rejected() {
    let mut world = World::new();
    for (user, database, expected) in [
        ("nobody", "", "FATAL 28000: role \"nobody\" does not exist\n"),
        ("postgres", "nowhere", "FATAL 3D000: database \"nowhere\" does not exist\n"),
    ] {
        let client = world.silent_client();
        let user = user.to_owned();
        let database = database.to_owned();
        client.send(ClientRequest::Startup { user, database, parameters: vec![] });
        world.run();
        assert_eq!(render(&client.take()), expected);
        assert!(client.received.closed.get());
    }
}

#[test]
fn unknown_users_get_a_mock_verifier() {
    let mut world = World::with(CoreConfig { insecure: false, ..CoreConfig::default() });
    let verifier = |world: &mut World| -> ScramVerifier {
        let client = world.silent_client();
        let user = "mallory".to_owned();
        let database = String::new();
        client.send(ClientRequest::Startup { user, database, parameters: vec![] });
        world.run();
        let asked = client.take();
        let [ClientReply::AuthenticationScram(verifier)] = asked.as_slice() else {
            panic!("{asked:?}");
        };
        client.send(ClientRequest::Authenticated);
        world.run();
        assert!(render(&client.take()).starts_with("FATAL 28P01"));
        verifier.clone()
    };
    assert_eq!(verifier(&mut world), verifier(&mut world), "the same for the same name");
}

#[test]
fn a_silent_client_is_dropped_after_ten_seconds() {
    let mut world = World::new();
    let client = world.silent_client();
    world.advance(Duration::from_millis(9_000));
    assert!(!client.received.closed.get());
    world.advance(Duration::from_secs(1));
    assert!(client.received.closed.get());
}

#[test]
fn settings_are_shown_and_undone() {
    let mut world = World::new();
    let options = "-c default_transaction_isolation=read\\ committed";
    let client = world.client_with(&[("options", options)]);
    let mut ask = |sql: &str| world.query(&client, sql);
    assert_eq!(ask("show transaction_isolation"), "read committed\nSHOW\n");
    assert_eq!(
        ask("set statement_timeout = '1.5s'; show statement_timeout"),
        "SET\n1500ms\nSHOW\n"
    );
    assert_eq!(ask("begin; set work_mem = '8MB'"), "BEGIN\nSET\n-- InTransaction\n");
    assert_eq!(ask("rollback; show work_mem"), "ROLLBACK\n4MB\nSHOW\n");
    let unknown = "ERROR 42704: unrecognized configuration parameter \"nosuch\"\n";
    assert_eq!(ask("set nosuch = 1"), unknown);
}

#[test]
fn a_changed_setting_is_reported_once() {
    let mut world = World::new();
    let client = world.client();
    client.send(ClientRequest::Query("set application_name = 'x'".to_owned()));
    world.run();
    let output = parameters(&client.take());
    assert_eq!(output.get("application_name").map(String::as_str), Some("x"));
    assert_eq!(output.len(), 1);
}

#[test]
fn a_failed_block_refuses_until_its_end() {
    let mut world = World::new();
    let client = world.client();
    let mut ask = |sql: &str| world.query(&client, sql);
    assert_eq!(ask("begin"), "BEGIN\n-- InTransaction\n");
    assert!(ask("drop table nosuch").starts_with("ERROR 42P01: table \"nosuch\" does not exist"));
    let refused = "ERROR 25P02: current transaction is aborted, commands ignored until end of \
                   transaction block\n-- Failed\n";
    assert_eq!(ask("show work_mem"), refused);
    assert_eq!(ask("commit"), "ROLLBACK\n");
    let none = "Warning 25P01: there is no transaction in progress\nCOMMIT\n";
    assert_eq!(ask("commit"), none);
    assert_eq!(ask(""), "(empty)\n");
}

#[test]
fn an_error_of_a_batch_skips_to_sync() {
    let mut world = World::new();
    let client = world.client();
    client.send(parse("", "show nosuch"));
    client.send(parse("", "show work_mem"));
    client.send(ClientRequest::DescribeStatement(String::new()));
    client.send(ClientRequest::Sync);
    world.run();
    let replies = client.take();
    assert_eq!(replies.len(), 2, "{replies:?}");
    client.send(parse("", "show work_mem"));
    client.send(ClientRequest::Bind {
        portal: String::new(),
        statement: String::new(),
        parameter_formats: vec![],
        parameters: vec![],
        result_formats: vec![],
    });
    client.send(ClientRequest::DescribePortal(String::new()));
    client.send(ClientRequest::Execute { portal: String::new(), rows_max: 0 });
    client.send(ClientRequest::Sync);
    world.run();
    let replies = client.take();
    assert_eq!(replies.len(), 6, "{replies:?}");
    assert!(matches!(&replies[2], ClientReply::RowDescription(fields) if fields.len() == 1));
    assert_eq!(render(&replies), "4MB\nSHOW\n");
}

#[test]
fn a_row_by_its_key_is_answered_alike_from_the_cache_and_the_store() {
    let mut worlds = [World::new(), World::without_row_cache()];
    let clients = worlds.each_mut().map(World::client);
    for (world, client) in worlds.iter_mut().zip(&clients) {
        world.query(client, "create table t (id int primary key, v text)");
        world.query(client, "insert into t values (1, 'one')");
        client.send(parse("s", "select v, id from t where id = $1"));
        client.send(ClientRequest::Sync);
        world.run();
        client.take();
    }
    let mut ask = |value: Option<&'static str>, format: i16| {
        let mut answers = worlds.iter_mut().zip(&clients).map(|(world, client)| {
            client.send(ClientRequest::Bind {
                portal: String::new(),
                statement: "s".to_owned(),
                parameter_formats: vec![],
                parameters: vec![value.map(|value| value.into())],
                result_formats: vec![format],
            });
            client.send(ClientRequest::DescribePortal(String::new()));
            client.send(ClientRequest::Execute { portal: String::new(), rows_max: 0 });
            client.send(ClientRequest::Sync);
            world.run();
            client.take()
        });
        (answers.next().unwrap(), answers.next().unwrap())
    };
    for (value, format, rows) in [
        (Some("1"), 0, "one|1\nSELECT 1\n"),
        (Some("1"), 1, ""),
        (Some("2"), 0, "SELECT 0\n"),
        (None, 0, "SELECT 0\n"),
        (Some("x"), 0, "ERROR 22P02: invalid input syntax for type integer: \"x\"\n"),
    ] {
        let (one, other) = ask(value, format);
        assert_eq!(one, other, "{value:?}");
        if format == 0 {
            assert_eq!(render(&one), rows);
        } else {
            assert!(matches!(&one[1], ClientReply::RowDescription(f) if f[0].format == 1));
        }
    }
}

#[test]
fn answers_of_a_batch_wait_for_its_end_or_a_flush() {
    let mut world = World::new();
    let client = world.client();
    client.send(parse("", "show work_mem"));
    world.run();
    assert_eq!(client.take(), []);
    client.send(ClientRequest::Flush);
    world.run();
    assert_eq!(client.take(), [ClientReply::ParseComplete]);
    client.send(ClientRequest::DescribeStatement(String::new()));
    world.run();
    assert_eq!(client.take(), []);
    client.send(ClientRequest::Sync);
    world.run();
    assert_eq!(client.take().len(), 3);
    // Errors are sent at once.
    client.send(parse("", "show nosuch"));
    world.run();
    assert!(matches!(client.take()[..], [ClientReply::Error(_)]));
}

#[test]
fn an_invalid_text_fails_only_its_statement_or_batch() {
    let mut world = World::new();
    let client = world.client();
    let (name, sql, parameter_types) = Default::default();
    let parse = ClientRequest::Parse { name, sql, parameter_types };
    for request in [ClientRequest::Query(String::new()), parse.clone(), parse] {
        client.send(ClientRequest::EncodedText { request: request.into(), sql: vec![0xff].into() });
    }
    client.send(ClientRequest::Sync);
    world.run();
    assert_eq!(render(&client.take()).matches("ERROR 22021").count(), 2);
    assert_eq!(world.query(&client, "select 1"), "1\nSELECT 1\n");
}

#[test]
fn a_protocol_violation_ends_the_session() {
    let mut world = World::new();
    let client = world.client();
    client.send(ClientRequest::ProtocolViolation("garbage".to_owned()));
    world.run();
    assert_eq!(render(&client.take()), "FATAL 08P01: garbage\n");
    assert!(client.received.closed.get());
    let other = world.client();
    let sessions = world.query(&other, "select count(*) from pg_stat_activity");
    assert_eq!(sessions, "1\nSELECT 1\n");
}

#[test]
fn an_idle_transaction_is_ended() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "set idle_in_transaction_session_timeout = '2s'");
    world.query(&client, "begin");
    world.advance(Duration::from_secs(1));
    assert!(!client.received.closed.get());
    world.advance(Duration::from_secs(2));
    assert!(render(&client.take()).starts_with("FATAL 25P03"));
    assert!(client.received.closed.get());
}

#[test]
fn a_waiting_update_uses_the_committed_row() {
    for level in ["serializable", "read committed"] {
        let mut world = World::new();
        let one = world.client();
        let two = world.client();
        world.query(&one, "create table t (a int primary key, b int); insert into t values (1, 0)");
        for client in [&one, &two] {
            world.query(client, &format!("set default_transaction_isolation = '{level}'"));
            world.query(client, "begin");
        }
        world.query(&one, "update t set b = b + 1 where a = 1");
        two.send(ClientRequest::Query("update t set b = b + 10 where b >= 0".to_owned()));
        world.run();
        assert_eq!(render(&two.take()), "", "{level}: waits");
        assert_eq!(world.query(&one, "commit"), "COMMIT\n");
        world.run();
        assert_eq!(render(&two.take()), "UPDATE 1\n-- InTransaction\n", "{level}");
        assert_eq!(world.query(&two, "commit"), "COMMIT\n", "{level}");
        assert_eq!(world.query(&one, "select b from t"), "11\nSELECT 1\n", "{level}");
    }
}

#[test]
fn an_autocommit_statement_is_retried_after_a_conflict() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create table t (a int primary key, b int); insert into t values (1, 0)");
    world.query(&one, "begin");
    world.query(&one, "update t set b = b + 1 where a = 1");
    // The condition uses two columns, so the scan reads the row before it locks it. The row changes in between.
    two.send(ClientRequest::Query("update t set b = b * 2 where b + a < 5".to_owned()));
    world.run();
    world.query(&one, "commit");
    world.run();
    assert_eq!(render(&two.take()), "UPDATE 1\n");
    assert_eq!(world.query(&one, "select b from t"), "2\nSELECT 1\n");
}

/// A failed COMMIT has ended its transaction block. If it were retried, it would find no transaction and
/// succeed.
#[test]
fn a_commit_with_a_conflict_is_not_retried() {
    let mut world = World::new();
    let one = world.client();
    let two = world.client();
    world.query(&one, "create table t (a int primary key, b int)");
    world.query(&one, "insert into t values (1, 1), (2, 2), (3, 3)");
    for extended in [false, true] {
        world.query(&one, "begin isolation level serializable");
        world.query(&one, "select b from t where a = 1");
        world.query(&two, "update t set b = b + 1 where a = 1");
        // From here on a write of this row comes after the update.
        world.query(&two, "select b from t where a = 2");
        assert_eq!(
            world.query(&one, "update t set b = 0 where a = 2"),
            "UPDATE 1\n-- InTransaction\n"
        );
        let output = if extended {
            for request in [parse("", "commit"), bind("", &[], &[]), execute(0)] {
                one.send(request);
            }
            one.send(ClientRequest::Sync);
            world.run();
            render(&one.take())
        } else {
            world.query(&one, "commit")
        };
        assert!(output.starts_with("ERROR 40001: ") && !output.contains("COMMIT"), "{output}");
        assert_eq!(world.query(&one, "select b from t where a = 2"), "2\nSELECT 1\n");
    }
}

#[test]
fn an_error_of_a_known_text_has_its_own_position() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a int primary key)");
    let sql = "select 12345678, a from t where a = 7";
    world.query(&client, sql);
    world.query(&client, sql);
    world.query(&client, "drop table t");
    for _ in 0..2 {
        let output = world.query(&client, sql);
        assert_eq!(output, "ERROR 42P01: relation \"t\" does not exist @25\n");
    }
}

fn parse(name: &str, sql: &str) -> ClientRequest {
    ClientRequest::Parse { name: name.to_owned(), sql: sql.to_owned(), parameter_types: vec![] }
}

fn bind(statement: &str, parameters: &[&str], result_formats: &[i16]) -> ClientRequest {
    ClientRequest::Bind {
        portal: String::new(),
        statement: statement.to_owned(),
        parameter_formats: vec![],
        parameters: parameters.iter().map(|p| Some(p.as_bytes().to_vec().into())).collect(),
        result_formats: result_formats.to_vec(),
    }
}

fn execute(rows_max: u32) -> ClientRequest {
    ClientRequest::Execute { portal: String::new(), rows_max }
}

#[test]
fn prepared_statements_keep_their_types_and_see_new_rows() {
    let mut world = World::new();
    let client = world.client();
    world.query(
        &client,
        "create table t (a int primary key, b text); insert into t values (1, 'x')",
    );
    client.send(parse("s", "select b, a from t where a = $1"));
    client.send(ClientRequest::DescribeStatement("s".to_owned()));
    client.send(ClientRequest::Sync);
    world.run();
    let replies = client.take();
    assert!(matches!(&replies[1], ClientReply::ParameterDescription(oids) if oids == &[23]));
    let ClientReply::RowDescription(fields) = &replies[2] else { panic!("{replies:?}") };
    assert_eq!((fields[0].type_oid, fields[1].type_oid), (25, 23));
    for (key, expected) in [("1", "x|1\nSELECT 1\n"), ("2", "SELECT 0\n")] {
        client.send(bind("s", &[key], &[]));
        client.send(execute(0));
        client.send(ClientRequest::Sync);
        world.run();
        assert_eq!(render(&client.take()), expected);
    }
    // The plan is updated after a schema change.
    world.query(&client, "create index on t (b)");
    world.query(&client, "insert into t values (2, 'y')");
    client.send(bind("s", &["2"], &[]));
    client.send(execute(0));
    client.send(ClientRequest::Sync);
    world.run();
    assert_eq!(render(&client.take()), "y|2\nSELECT 1\n");
}

#[test]
fn a_portal_gives_its_rows_in_parts() {
    let mut world = World::new();
    let client = world.client();
    client.send(parse("", "select x from generate_series(1, 5) x"));
    client.send(bind("", &[], &[]));
    client.send(execute(2));
    client.send(execute(2));
    client.send(execute(2));
    client.send(ClientRequest::Sync);
    world.run();
    let output = render(&client.take());
    assert_eq!(output, "1\n2\n(suspended)\n3\n4\n(suspended)\n5\nSELECT 1\n");
}

#[test]
fn a_portal_is_a_cursor() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "begin");
    client.send(parse("", "select x from generate_series(1, 9) x"));
    for portal in ["fresh", "running", "closed"] {
        client.send(ClientRequest::Bind {
            portal: portal.to_owned(),
            statement: String::new(),
            parameter_formats: vec![],
            parameters: vec![],
            result_formats: vec![],
        });
    }
    let fetch = |world: &mut World, portal: &str| {
        client.send(ClientRequest::Execute { portal: portal.to_owned(), rows_max: 2 });
        client.send(ClientRequest::Sync);
        world.run();
        render(&client.take())
    };
    assert_eq!(fetch(&mut world, "running"), "1\n2\n(suspended)\n-- InTransaction\n");
    assert_eq!(world.query(&client, "move forward 3 fresh"), "MOVE 3\n-- InTransaction\n");
    assert_eq!(fetch(&mut world, "fresh"), "4\n5\n(suspended)\n-- InTransaction\n");
    assert_eq!(world.query(&client, "move absolute 6 running"), "MOVE 1\n-- InTransaction\n");
    assert_eq!(fetch(&mut world, "running"), "7\n8\n(suspended)\n-- InTransaction\n");
    world.query(&client, "close all");
    assert!(fetch(&mut world, "closed").starts_with("ERROR 34000"));
}

#[test]
fn a_suspended_portal_returns_no_row_in_a_failed_block() {
    let mut world = World::new();
    let client = world.client();
    let next_row = |world: &mut World| {
        client.send(ClientRequest::Execute { portal: "p".to_owned(), rows_max: 1 });
        client.send(ClientRequest::Sync);
        world.run();
        render(&client.take())
    };
    world.query(&client, "begin");
    client.send(parse("", "select generate_series(1, 5)"));
    client.send(ClientRequest::Bind {
        portal: "p".to_owned(),
        statement: String::new(),
        parameter_formats: vec![],
        parameters: vec![],
        result_formats: vec![],
    });
    assert!(next_row(&mut world).starts_with("1\n"));
    world.query(&client, "savepoint a; select 1 / 0");
    assert!(next_row(&mut world).starts_with("ERROR 25P02"));
    client.send(ClientRequest::DescribePortal("p".to_owned()));
    client.send(ClientRequest::Sync);
    world.run();
    assert!(render(&client.take()).starts_with("ERROR 25P02"));
    world.query(&client, "rollback to a");
    assert!(next_row(&mut world).starts_with("2\n"));
}

#[test]
fn a_query_or_a_failed_parse_ends_the_unnamed_statement() {
    for message in [ClientRequest::Query("select 2".into()), parse("", "selec 2")] {
        let mut world = World::new();
        let client = world.client();
        let sync = || ClientRequest::Sync;
        let messages = [parse("", "select 1"), sync(), message, sync(), bind("", &[], &[]), sync()];
        messages.into_iter().for_each(|message| client.send(message));
        world.run();
        assert!(render(&client.take()).contains("ERROR 26000"));
    }
}

#[test]
fn a_suspended_portal_keeps_its_snapshot() {
    for level in ["serializable", "read committed"] {
        let mut world = World::new();
        let client = world.client();
        let other = world.client();
        world.query(&client, "create table t (a int primary key, b int)");
        world.query(&client, "insert into t values (1, 1), (2, 2), (3, 3), (4, 4)");
        world.query(&client, &format!("begin isolation level {level}"));
        client.send(parse("", "select a, b from t order by a"));
        client.send(ClientRequest::Bind {
            portal: "p".to_owned(),
            statement: String::new(),
            parameter_formats: vec![],
            parameters: vec![],
            result_formats: vec![],
        });
        client.send(ClientRequest::Execute { portal: "p".to_owned(), rows_max: 1 });
        client.send(ClientRequest::Flush);
        world.run();
        assert_eq!(render(&client.take()), "1|1\n(suspended)\n");
        client.send(parse("", "update t set b = 0 where a < 4"));
        client.send(bind("", &[], &[]));
        client.send(execute(0));
        client.send(ClientRequest::Flush);
        world.run();
        assert_eq!(render(&client.take()), "UPDATE 3\n");
        world.query(&other, "delete from t where a = 4");
        client.send(parse("", "select count(*) from t"));
        client.send(bind("", &[], &[]));
        client.send(execute(0));
        client.send(ClientRequest::Execute { portal: "p".to_owned(), rows_max: 0 });
        client.send(ClientRequest::Flush);
        world.run();
        let output = render(&client.take());
        assert!(output.ends_with("2|2\n3|3\n4|4\nSELECT 3\n"), "{level}: {output}");
    }
}

#[test]
fn a_batch_without_sync_is_one_transaction() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "create table t (a int primary key)");
    for key in ["1", "2", "1"] {
        client.send(parse("", "insert into t values ($1)"));
        client.send(bind("", &[key], &[]));
        client.send(execute(0));
    }
    client.send(ClientRequest::Sync);
    world.run();
    assert!(render(&client.take()).contains("ERROR 23505"));
    assert_eq!(world.query(&client, "select count(*) from t"), "0\nSELECT 1\n");
}

#[test]
fn a_statement_is_cancelled_and_its_session_goes_on() {
    let mut world = World::new();
    let client = world.silent_client();
    let user = "postgres".to_owned();
    let database = String::new();
    client.send(ClientRequest::Startup { user, database, parameters: vec![] });
    world.run();
    let key = client.take().into_iter().find_map(|reply| match reply {
        ClientReply::BackendKeyData { process, secret } => Some((process, secret)),
        _ => None, // other startup messages
    });
    let (process, secret) = key.unwrap();
    client.send(ClientRequest::Query("select pg_sleep(100)".to_owned()));
    world.run();
    let other = world.silent_client();
    other.send(ClientRequest::Cancel { process, secret: secret ^ 1 });
    world.run();
    assert!(client.take().is_empty(), "a wrong key cancels nothing");
    let other = world.silent_client();
    other.send(ClientRequest::Cancel { process, secret });
    world.run();
    let output = render(&client.take());
    assert_eq!(output, "ERROR 57014: canceling statement due to user request\n");
    assert_eq!(world.query(&client, "select 1"), "1\nSELECT 1\n");
}

#[test]
fn a_statement_has_a_time_limit() {
    let mut world = World::new();
    let client = world.client();
    world.query(&client, "set statement_timeout = '1s'");
    client.send(ClientRequest::Query("select pg_sleep(100)".to_owned()));
    world.run();
    world.advance(Duration::from_millis(500));
    assert_eq!(render(&client.take()), "");
    world.advance(Duration::from_millis(500));
    let told = render(&client.take());
    assert_eq!(told, "ERROR 57014: canceling statement due to statement timeout\n");
}

#[test]
fn literals_share_a_plan_without_changing_answers() {
    let mut world = World::new();
    let client = world.client();
    world.query(
        &client,
        "create table t (a int primary key, b text); insert into t values (1, 'x')",
    );
    for _ in 0..3 {
        assert_eq!(world.query(&client, "select a, b from t where a = 1"), "1|x\nSELECT 1\n");
        assert_eq!(world.query(&client, "select a from t where b = 'x'"), "1\nSELECT 1\n");
        assert_eq!(world.query(&client, "select a + 1, 'y' from t"), "2|y\nSELECT 1\n");
        let wrong = world.query(&client, "select a from t where a = 'z'");
        assert!(wrong.starts_with("ERROR 22P02"), "{wrong}");
    }
    world.query(&client, "drop table t");
    let gone = world.query(&client, "select a, b from t where a = 1");
    assert!(gone.starts_with("ERROR 42P01: relation \"t\" does not exist @"), "{gone}");
}

#[test]
fn a_statement_that_is_parsed_after_a_schema_change_has_the_new_types() {
    let mut world = World::new();
    let client = world.client();
    for sql in ["create table t (a char(3))", "table t", "alter table t alter a type text"] {
        world.query(&client, sql);
    }
    for request in [
        parse("", "insert into t values ($1)"),
        bind("", &["a "], &[]),
        execute(0),
        ClientRequest::Sync,
    ] {
        client.send(request);
    }
    assert_eq!(crate::harness::new_replies(&mut world, &client), "INSERT 0 1\n");
    assert_eq!(world.query(&client, "select length(a) from t"), "2\nSELECT 1\n");
}
