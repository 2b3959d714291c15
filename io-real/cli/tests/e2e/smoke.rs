//! Basic tests of a node: start, SQL, HTTP, `status`, passwords, stop.

use shardforge_launcher::{Security, get};

use crate::support::{prepared, running};

#[test]
fn psql_writes_and_reads() {
    let server = &mut running(1).nodes[0];
    server.psql("CREATE TABLE t (id int PRIMARY KEY, name text)");
    server.psql("INSERT INTO t VALUES (1, 'one'), (2, NULL)");
    assert_eq!(server.psql("SELECT id, name FROM t ORDER BY id"), "1|one\n2|");
    assert_eq!(server.psql("UPDATE t SET name = 'two' WHERE id = 2 RETURNING name"), "two");
    assert!(server.psql_with("", "SELECT nothing FROM t").stderr.contains("nothing"));
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn http_serves_health_checks_and_metrics() {
    let server = &mut running(1).nodes[0];
    assert!(get(&server.http, "/healthz").starts_with("HTTP/1.1 200"));
    assert!(get(&server.http, "/readyz").starts_with("HTTP/1.1 200"));
    server.psql("SELECT 1");
    let metrics = get(&server.http, "/metrics");
    assert!(metrics.contains("shardforge_serving 1"), "{metrics}");
    assert!(metrics.contains("shardforge_connections_total 1"), "{metrics}");
    assert!(get(&server.http, "/nothing").starts_with("HTTP/1.1 404"));
}

#[test]
fn status_shows_the_node() {
    let server = &mut running(1).nodes[0];
    let output = server.operate("status --format json");
    output.exits(0);
    let status: serde_json::Value = output.stdout.parse().unwrap();
    assert_eq!(status["nodes"][0]["id"], 1);
    assert_eq!(status["nodes"][0]["live"], true);
    assert_eq!(status["shards"][0]["leader"], 1);
    assert_eq!(status["shards"][0]["replicas"][0]["role"], "leader");
    let table = server.operate("status");
    assert!(table.stdout.contains("INSECURE"), "{table:?}");
    server.run("status --peer-addr 127.0.0.1:1").exits(1);
}

#[test]
fn only_the_generated_password_is_accepted() {
    let server = &mut prepared(1).nodes[0];
    (server.sql, server.peer) = ("127.0.0.1:0".into(), "off".into());
    server.security = Security::Unspecified;
    server.start().wait_ready();
    server.wait_for_log("PGPASSWORD=");
    let password = server.generated_password().unwrap();
    assert!(!server.log().contains(&password), "the password is in the log");
    server.password = Some(password);
    assert_eq!(server.psql("SELECT 7"), "7");
    let wrong = server.psql_with("password=guess", "SELECT 7");
    assert!(wrong.stderr.contains("password authentication failed"), "{wrong:?}");
}
