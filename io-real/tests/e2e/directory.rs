//! Tests of errors for data directories and ports that cannot be used.

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Output};

use shardforge_core::base::format::DATA_DIRECTORY;

use crate::server::{Directory, Server, run};

fn start(directory: &Directory, sql: &str) -> Output {
    let data = directory.data();
    run(
        directory,
        &[
            "start",
            "--single-node",
            "--insecure",
            "--data",
            &data,
            "--sql-addr",
            sql,
            "--http-addr",
            "off",
        ],
    )
}

/// Returns the error message of the program, which must be one line.
fn sentence(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let ours: Vec<&str> = text.lines().filter(|line| line.starts_with("shardforge: ")).collect();
    assert_eq!(ours.len(), 1, "{text}");
    ours[0].to_owned()
}

#[test]
fn a_second_process_on_the_directory_is_refused() {
    let directory = Directory::new();
    let server = Server::single(&directory);
    let second = start(&directory, "127.0.0.1:0");
    assert_eq!(second.status.code(), Some(73), "{second:?}");
    sentence(&second);
    assert_eq!(server.psql("SELECT 1"), "1\n");
}

#[test]
fn a_port_in_use_is_reported() {
    let directory = Directory::new();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let output = start(&directory, &address);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(sentence(&output).contains(&address), "{output:?}");
}

#[test]
fn a_directory_that_cannot_be_created_is_reported() {
    let directory = Directory::new();
    // Create a file at the directory's path: then even root cannot create the directory.
    fs::write(directory.data(), "").unwrap();
    let output = start(&directory, "127.0.0.1:0");
    assert_eq!(output.status.code(), Some(73), "{output:?}");
    sentence(&output);
}

#[test]
fn a_newer_format_is_refused() {
    let directory = Directory::new();
    let server = Server::single(&directory);
    assert_eq!(server.terminate(), Some(0));
    let version = directory.path().join("data/cluster/metadata/VERSION");
    assert!(version.exists(), "no format version on disk");
    fs::write(version, "99\n").unwrap();
    let output = start(&directory, "127.0.0.1:0");
    assert_eq!(output.status.code(), Some(73), "{output:?}");
    sentence(&output);
}

/// Returns a directory of an earlier format.
fn unpacked(format: u8) -> Directory {
    let directory = Directory::new();
    let archive = format!("{}/tests/e2e/formats/{format}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut tar = Command::new("tar");
    let status = tar.arg("-xzf").arg(archive).arg("-C").arg(directory.path()).status().unwrap();
    assert!(status.success());
    directory
}

/// `formats/6.sql` contains the definitions. Format 6 stored them as texts with names.
#[test]
fn the_definitions_of_format_6_are_resolved_once() {
    let directory = unpacked(6);
    let server = Server::single(&directory);
    server.psql(
        "ALTER TYPE app.phase RENAME VALUE 'sent' TO 'delivered';
         ALTER TYPE app.phase RENAME VALUE 'draft' TO 'sent';
         ALTER TYPE app.phase RENAME TO stage;
         ALTER FUNCTION app.twice RENAME TO double_it;
         ALTER FUNCTION app.size(int) RENAME TO magnitude;
         ALTER SEQUENCE app.ticket RENAME TO old_ticket;
         ALTER TABLE app.letter RENAME COLUMN at TO stamp;
         ALTER SCHEMA app RENAME TO main;
         ALTER DATABASE postgres SET TimeZone = 'UTC';
         CREATE FUNCTION lower(varchar) RETURNS text LANGUAGE sql AS 'SELECT random()::text';
         CREATE FUNCTION length(varchar) RETURNS int LANGUAGE sql AS 'SELECT 1'",
    );
    assert_eq!(server.terminate(), Some(0));

    let server = Server::single(&directory);
    server.psql("SELECT setval('main.letter_id_seq', 2), setval('main.old_ticket', 2)");
    let insert = "INSERT INTO main.letter (email) VALUES ('c@x') \
                  RETURNING id, phase, no, code, stamp, made = now(), doubled, note";
    assert_eq!(server.psql(insert), "3|sent|3|x|2024-12-31 15:00:00+00|t|6|delivered 8\n");
    assert_eq!(server.psql("SELECT * FROM main.outgoing"), "2|4|b@x|lost\n");
    assert_eq!(server.psql("SELECT * FROM main.above"), "4|lost|4\n");
    let refresh = "REFRESH MATERIALIZED VIEW main.summary; SELECT * FROM main.summary";
    assert_eq!(server.psql(refresh), "4\n");
    assert_eq!(server.psql("SET ROLE reader; SELECT id FROM main.letter"), "2\n");
    assert_eq!(server.psql("INSERT INTO main.letter (phase) VALUES ('lost') RETURNING id"), "");
    for (statement, problem) in [
        ("INSERT INTO main.letter (email) VALUES ('a@X')", "one_mail"),
        ("INSERT INTO main.letter (phase) VALUES ('delivered')", "one_sent"),
        ("INSERT INTO main.letter (id, phase) VALUES (-500, 'delivered')", "sendable"),
        ("INSERT INTO main.letter (stamp) VALUES ('2024-12-31 14:00+00')", "recent"),
        ("INSERT INTO main.letter (code) VALUES ('long')", "short_check"),
        ("DROP SEQUENCE main.old_ticket", "view main.above depends on"),
        ("SELECT * FROM main.broken", "invalid input value for enum"),
    ] {
        let error = String::from_utf8(server.psql_output(statement).stderr).unwrap();
        assert!(error.contains(problem), "{statement}: {error}");
    }
}

/// `formats/2.tar.gz` is a directory of format 2. It was written by commit f204887, restarted once and then killed. The names
/// of its databases, roles and relations are prefixes of each other.
#[test]
fn a_directory_of_format_2_is_upgraded() {
    let directory = unpacked(2);
    let query = |server: &Server, database: &str, script: &str| {
        let output = server.psql_in(database, script);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}\n{error}\n{}", server.log());
        String::from_utf8(output.stdout).unwrap()
    };

    let server = Server::single(&directory);
    server.kill();
    let version = directory.path().join("data/cluster/metadata/VERSION");
    let newest = format!("{}\n", DATA_DIRECTORY.version);
    assert_eq!(fs::read_to_string(version).unwrap(), newest);

    // The rows must be found in the store, too, not only in the memory of the node that has moved them.
    let server = Server::single(&directory);
    assert_eq!(server.terminate(), Some(0));
    let server = Server::single(&directory);
    assert_eq!(query(&server, "app", "SELECT count(*), sum(price) FROM t"), "20|30.75\n");
    assert_eq!(query(&server, "app", "SELECT id FROM t WHERE name = 'name 7'"), "7\n");
    assert_eq!(
        query(&server, "app", "SELECT id, at = '2026-01-02 03:04:05+00' FROM t_log"),
        "1|t\n"
    );
    assert_eq!(query(&server, "app_test", "SELECT a FROM t WHERE b = 'two'"), "2\n");
    query(&server, "app", "INSERT INTO t (name) VALUES ('new')");
    query(&server, "app", "SELECT setval('s', 1000)");
    assert_eq!(query(&server, "app", "SELECT nextval('s')"), "1005\n");

    for statement in ["DROP TABLE t", "CREATE TABLE t (a int PRIMARY KEY)", "DROP TABLE t_log"] {
        query(&server, "app", statement);
    }
    // Format 2 did not always remove the name of a dropped table.
    query(&server, "app", "DROP TABLE IF EXISTS gone");
    query(&server, "app", "CREATE TABLE gone (a int PRIMARY KEY)");
    for statement in ["ALTER ROLE ann CREATEDB", "DROP ROLE ann", "DROP DATABASE app"] {
        server.psql(statement);
    }
    // The predefined roles, such as pg_monitor, belong to every cluster.
    let names = "SELECT datname FROM pg_database \
                 UNION SELECT rolname FROM pg_roles WHERE rolname NOT LIKE 'pg\\_%' ORDER BY 1";
    let left = "ann_admin\napp_test\npostgres\npostgres_exporter\nshardforge\n";
    assert_eq!(server.psql(names), left);
}

/// No other node has the lost entries. So the node does not start and does not change the log.
#[test]
fn a_damaged_log_of_a_single_node_is_refused_and_not_changed() {
    let directory = Directory::new();
    let server = Server::single(&directory);
    server.psql("CREATE TABLE t (v text)");
    for id in 0..20 {
        server.psql(&format!("INSERT INTO t VALUES ('needle {id}')"));
    }
    assert_eq!(server.terminate(), Some(0));
    directory.damage("needle 7");
    let before = fs::read(directory.segment()).unwrap();
    let output = start(&directory, "127.0.0.1:0");
    assert_eq!(output.status.code(), Some(73), "{output:?}");
    assert!(sentence(&output).contains("acknowledged entries are lost"), "{output:?}");
    assert!(fs::read(directory.segment()).unwrap() == before, "the damaged log was changed");
}
