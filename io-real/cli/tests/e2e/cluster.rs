//! Tests with three nodes: `init`, replication, the loss of a node, a damaged log.

use std::io::{Read, Write};
use std::net::TcpStream;

use shardforge_launcher::{Node, get, until};

use crate::support::{damage, running};

/// Repeats a statement until it succeeds, because leadership may change.
#[track_caller]
fn retry(server: &Node, statement: &str) -> String {
    let mut answer = String::new();
    until(|| {
        let output = server.psql_with("", statement);
        eprint!("{}", output.stderr);
        answer = output.text();
        output.code == Some(0)
    });
    answer
}

#[test]
fn three_nodes_agree_and_survive_the_loss_of_one() {
    let mut cluster = running(3);
    let [one, two, three] = cluster.split();
    let again = two.operate("init");
    again.exits(1);
    assert!(again.stderr.contains("already"), "{again:?}");

    retry(one, "CREATE TABLE t (id int PRIMARY KEY)");
    for (id, server) in [&one, &two, &three].into_iter().enumerate() {
        retry(server, &format!("INSERT INTO t VALUES ({id})"));
    }
    for server in [&one, &two, &three] {
        assert_eq!(retry(server, "SELECT count(*) FROM t"), "3");
    }

    one.kill();
    retry(two, "INSERT INTO t VALUES (3)");
    assert_eq!(retry(three, "SELECT count(*) FROM t"), "4");

    one.start().wait_ready();
    assert_eq!(retry(one, "SELECT count(*) FROM t"), "4");
}

#[test]
fn the_last_node_reports_the_loss_of_the_majority_and_its_return() {
    let mut cluster = running(3);
    let [one, two, three] = cluster.split();
    one.kill();
    two.kill();
    until(|| get(&three.http, "/readyz").starts_with("HTTP/1.1 503"));
    until(|| get(&three.http, "/metrics").contains("shardforge_serving 0"));
    until(|| three.operate("status").code == Some(3));
    let mut login = TcpStream::connect(&three.sql).unwrap();
    login.write_all(b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0").unwrap();
    let mut answer = Vec::new();
    login.read_to_end(&mut answer).unwrap();
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.starts_with('E') && answer.contains("C57P03"), "{answer:?}");

    one.start().wait_ready();
    retry(three, "CREATE TABLE t (id int)");
    // Readiness and alarms follow with the next heartbeat.
    until(|| get(&three.http, "/readyz").starts_with("HTTP/1.1 200"));
    until(|| three.operate("status").code == Some(0));
}

/// A bit in one node's log has changed. The node recovers the lost entries, and then its vote is needed for a
/// majority.
#[test]
fn a_damaged_log_is_recovered_from_peers() {
    let mut cluster = running(3);
    let [one, two, three] = cluster.split();
    retry(one, "CREATE TABLE t (id int PRIMARY KEY, v text)");
    for id in 0..20 {
        retry(one, &format!("INSERT INTO t VALUES ({id}, 'needle {id}')"));
    }
    three.kill();
    retry(one, "INSERT INTO t VALUES (20, 'while it was away')");
    damage(three, "needle 7");
    three.start().wait_ready();
    three.wait_for_log("log entries lost on disk; recovering from peers, voting disabled");
    assert_eq!(retry(three, "SELECT count(*) FROM t"), "21");
    three.wait_for_log("recovery complete, voting enabled");
    one.kill();
    retry(three, "INSERT INTO t VALUES (21, 'with its vote')");
    assert_eq!(retry(two, "SELECT count(*) FROM t WHERE v LIKE 'needle %'"), "20");
}
