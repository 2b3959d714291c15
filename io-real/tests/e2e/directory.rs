//! Tests of errors for data directories and ports that cannot be used.

use std::fs;
use std::net::TcpListener;

use shardforge_core::base::format::DATA_DIRECTORY;
use shardforge_launcher::{Cluster, Finish, Node};

use crate::support::{damage, prepared, running, segment};

/// Returns the error message of a start that must fail with an exit code. The message must be one line.
fn refusal(server: &Node, sql: &str, code: i32) -> String {
    let output = server
        .run(&format!("start --single-node --insecure --data n1 --sql-addr {sql} --http-addr off"));
    output.exits(code);
    let text = output.stderr;
    let ours: Vec<&str> = text.lines().filter(|line| line.starts_with("shardforge: ")).collect();
    assert_eq!(ours.len(), 1, "{text}");
    ours[0].to_owned()
}

#[test]
fn a_second_process_on_the_directory_is_refused() {
    let server = &mut running(1).nodes[0];
    refusal(server, "127.0.0.1:0", 73);
    assert_eq!(server.psql("SELECT 1"), "1");
}

#[test]
fn a_port_in_use_is_reported() {
    let server = &mut prepared(1).nodes[0];
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let sentence = refusal(server, &address, 1);
    assert!(sentence.contains(&address), "{sentence}");
}

#[test]
fn a_directory_that_cannot_be_created_is_reported() {
    let server = &mut prepared(1).nodes[0];
    // Create a file at the directory's path: then even root cannot create the directory.
    fs::write(&server.data, "").unwrap();
    refusal(server, "127.0.0.1:0", 73);
}

#[test]
fn a_newer_format_is_refused() {
    let server = &mut running(1).nodes[0];
    assert_eq!(server.stop(), Some(0));
    let version = server.data.join("cluster/metadata/VERSION");
    assert!(version.exists(), "no format version on disk");
    fs::write(version, "99\n").unwrap();
    refusal(server, "127.0.0.1:0", 73);
}

/// Returns a node with a directory of an earlier format.
fn unpacked(format: u8) -> Cluster {
    let mut cluster = prepared(1);
    let [server] = cluster.split();
    let archive = format!("{}/tests/e2e/formats/{format}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    server.tool("tar", "-xzf").arg(archive).finish().exits(0);
    server.data.set_file_name("data");
    cluster
}

/// `formats/9.sql` contains the definitions.
#[test]
fn inline_partitions_become_tables_after_the_upgrade() {
    let server = &mut unpacked(9).nodes[0];
    server.start().wait_ready();
    let sizes = "SELECT tableoid::regclass, sum(length(body)) FROM events GROUP BY 1 ORDER BY 2";
    assert_eq!(server.psql(sizes), "early|20000\nlate|70000");
    server.operate("cluster finalize").exits(0);
    shardforge_launcher::until(|| {
        server.try_psql("UPDATE early SET day = 0 WHERE id = 1 RETURNING day").starts_with('0')
    });
    assert_eq!(server.psql(sizes), "early|20000\nlate|70000");
    assert_eq!(server.psql("TABLE notes"), "1|0");
    assert_eq!(server.psql("SELECT sum(day) FROM early_days"), "9");
    assert_eq!(server.psql("SET ROLE reader; SELECT count(day) FROM late"), "5");
    // This primary key lacks the partition key, so the table keeps its format.
    let duplicate = server.psql_with("", "INSERT INTO visits VALUES (1, 'work')");
    assert!(duplicate.stderr.contains("visits_pkey"), "{}", duplicate.stderr);
    server.run("check --data data").exits(0);
}

/// `formats/6.sql` contains the definitions. Format 6 stored them as texts with names.
#[test]
fn the_definitions_of_format_6_are_resolved_once() {
    let server = &mut unpacked(6).nodes[0];
    server.start().wait_ready();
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
    assert_eq!(server.stop(), Some(0));

    server.start().wait_ready();
    server.psql("SELECT setval('main.letter_id_seq', 2), setval('main.old_ticket', 2)");
    let insert = "INSERT INTO main.letter (email) VALUES ('c@x') \
                  RETURNING id, phase, no, code, stamp, made = now(), doubled, note";
    assert_eq!(server.psql(insert), "3|sent|3|x|2024-12-31 15:00:00+00|t|6|delivered 8");
    assert_eq!(server.psql("SELECT * FROM main.outgoing"), "2|4|b@x|lost");
    assert_eq!(server.psql("SELECT * FROM main.above"), "4|lost|4");
    let refresh = "REFRESH MATERIALIZED VIEW main.summary; SELECT * FROM main.summary";
    assert_eq!(server.psql(refresh), "4");
    assert_eq!(server.psql("SET ROLE reader; SELECT id FROM main.letter"), "2");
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
        let error = server.psql_with("", statement).stderr;
        assert!(error.contains(problem), "{statement}: {error}");
    }
}

/// `formats/2.tar.gz` is a directory of format 2. It was written by commit f204887, restarted once and then killed. The names
/// of its databases, roles and relations are prefixes of each other.
#[test]
fn a_directory_of_format_2_is_upgraded() {
    let server = &mut unpacked(2).nodes[0];
    let query = |server: &Node, database: &str, script: &str| {
        server.psql_with(&format!("dbname={database}"), script).exits(0)
    };

    server.start().wait_ready();
    server.kill();
    let version = server.data.join("cluster/metadata/VERSION");
    let newest = format!("{}\n", DATA_DIRECTORY.version);
    assert_eq!(fs::read_to_string(version).unwrap(), newest);

    // The rows must be found in the store, too, not only in the memory of the node that has moved them.
    server.start().wait_ready();
    assert_eq!(server.stop(), Some(0));
    server.start().wait_ready();
    assert_eq!(query(server, "app", "SELECT count(*), sum(price) FROM t"), "20|30.75");
    assert_eq!(query(server, "app", "SELECT id FROM t WHERE name = 'name 7'"), "7");
    assert_eq!(query(server, "app", "SELECT id, at = '2026-01-02 03:04:05+00' FROM t_log"), "1|t");
    assert_eq!(query(server, "app_test", "SELECT a FROM t WHERE b = 'two'"), "2");
    query(server, "app", "INSERT INTO t (name) VALUES ('new')");
    query(server, "app", "SELECT setval('s', 1000)");
    assert_eq!(query(server, "app", "SELECT nextval('s')"), "1005");

    for statement in ["DROP TABLE t", "CREATE TABLE t (a int PRIMARY KEY)", "DROP TABLE t_log"] {
        query(server, "app", statement);
    }
    // Format 2 did not always remove the name of a dropped table.
    query(server, "app", "DROP TABLE IF EXISTS gone");
    query(server, "app", "CREATE TABLE gone (a int PRIMARY KEY)");
    for statement in ["ALTER ROLE ann CREATEDB", "DROP ROLE ann", "DROP DATABASE app"] {
        server.psql(statement);
    }
    // The predefined roles, such as pg_monitor, belong to every cluster.
    let names = "SELECT datname FROM pg_database \
                 UNION SELECT rolname FROM pg_roles WHERE rolname NOT LIKE 'pg\\_%' ORDER BY 1";
    let left = "ann_admin\napp_test\npostgres\npostgres_exporter\nshardforge";
    assert_eq!(server.psql(names), left);
}

/// No other node has the lost entries. So the node does not start and does not change the log.
#[test]
fn a_damaged_log_of_a_single_node_is_refused_and_not_changed() {
    let server = &mut running(1).nodes[0];
    server.psql("CREATE TABLE t (v text)");
    for id in 0..20 {
        server.psql(&format!("INSERT INTO t VALUES ('needle {id}')"));
    }
    assert_eq!(server.stop(), Some(0));
    damage(server, "needle 7");
    let before = fs::read(segment(server)).unwrap();
    let sentence = refusal(server, "127.0.0.1:0", 73);
    assert!(sentence.contains("acknowledged entries are lost"), "{sentence}");
    assert!(fs::read(segment(server)).unwrap() == before, "the damaged log was changed");
}
