//! Tests with three nodes: `init`, replication, the loss of a node, a damaged log.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::server::{Directory, Server, Starting, get, run};

struct Member {
    directory: Directory,
    arguments: Vec<String>,
}

impl Member {
    fn start(&self) -> Starting {
        let arguments: Vec<&str> = self.arguments.iter().map(String::as_str).collect();
        Starting::new(&self.directory, &arguments)
    }
}

/// Three unused addresses. Each node needs all of them for `--join`.
///
/// The ports are below those that the system assigns, so no other test gets one before its node has started. They are
/// tested with a connection: a listener would stay open in a child process that another test is just starting.
fn free_addresses() -> Vec<String> {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let port = || 20_000 + std::process::id() % 100 * 100 + TAKEN.fetch_add(1, Ordering::Relaxed);
    let addresses = std::iter::repeat_with(|| format!("127.0.0.1:{}", port()));
    addresses.filter(|address| TcpStream::connect(address).is_err()).take(3).collect()
}

fn members(peers: &[String]) -> Vec<Member> {
    let member = |(i, peer): (usize, &String)| {
        let directory = Directory::new();
        let (id, data) = ((i + 1).to_string(), directory.data());
        let arguments = [
            "start",
            "--node-id",
            &id,
            "--data",
            &data,
            "--sql-addr",
            "127.0.0.1:0",
            "--peer-addr",
            peer,
            "--http-addr",
            "127.0.0.1:0",
            "--join",
            &peers.join(","),
            "--insecure",
        ];
        let arguments = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        Member { directory, arguments }
    };
    peers.iter().enumerate().map(member).collect()
}

/// Repeats a statement until it succeeds, because leadership may change.
fn insist(server: &Server, statement: &str) -> String {
    let began = Instant::now();
    loop {
        let output = server.psql_output(statement);
        if output.status.success() {
            return String::from_utf8(output.stdout).unwrap();
        }
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            began.elapsed() < Duration::from_secs(30),
            "{statement}: {error}\n{}",
            server.log()
        );
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Starts three nodes and creates a cluster. Also returns the members, to start them again.
fn cluster() -> (Vec<Member>, Vec<String>, Vec<Server>) {
    let peers = free_addresses();
    let members = members(&peers);
    let starting: Vec<Starting> = members.iter().map(Member::start).collect();
    let init = run(&members[0].directory, &["init", "--peer-addr", &peers[0], "--timeout", "25s"]);
    let logs: Vec<String> = starting.iter().map(Starting::log).collect();
    assert_eq!(init.status.code(), Some(0), "{init:?}\n{logs:#?}");
    let servers = starting.into_iter().map(Starting::ready).collect();
    (members, peers, servers)
}

#[test]
fn three_nodes_agree_and_survive_the_loss_of_one() {
    let (members, peers, mut servers) = cluster();
    let again = run(&members[0].directory, &["init", "--peer-addr", &peers[1]]);
    assert_eq!(again.status.code(), Some(1), "{again:?}");
    assert!(String::from_utf8_lossy(&again.stderr).contains("already"), "{again:?}");

    insist(&servers[0], "CREATE TABLE t (id int PRIMARY KEY)");
    for (id, server) in servers.iter().enumerate() {
        insist(server, &format!("INSERT INTO t VALUES ({id})"));
    }
    for server in &servers {
        assert_eq!(insist(server, "SELECT count(*) FROM t"), "3\n");
    }

    servers.remove(0).kill();
    insist(&servers[0], "INSERT INTO t VALUES (3)");
    assert_eq!(insist(&servers[1], "SELECT count(*) FROM t"), "4\n");

    let back = members[0].start().ready();
    assert_eq!(insist(&back, "SELECT count(*) FROM t"), "4\n");
}

#[test]
fn the_last_node_reports_the_loss_of_the_majority_and_its_return() {
    let (members, peers, mut servers) = cluster();
    let last = servers.remove(2);
    let status = || run(&members[2].directory, &["status", "--peer-addr", &peers[2]]);
    servers.into_iter().for_each(Server::kill);
    std::thread::sleep(Duration::from_secs(2));
    assert!(get(&last.http, "/readyz").starts_with("HTTP/1.1 503"), "{}", last.log());
    assert!(get(&last.http, "/metrics").contains("shardforge_serving 0"));
    assert_eq!(status().status.code(), Some(3));
    let began = Instant::now();
    let mut login = TcpStream::connect(&last.sql).unwrap();
    login.write_all(b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0").unwrap();
    let mut answer = Vec::new();
    login.read_to_end(&mut answer).unwrap();
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.starts_with('E') && answer.contains("C57P03"), "{answer:?}");
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());

    let _back = members[0].start().ready();
    insist(&last, "CREATE TABLE t (id int)");
    assert!(get(&last.http, "/readyz").starts_with("HTTP/1.1 200"));
    assert_eq!(status().status.code(), Some(0));
}

/// A bit in one node's log has changed. The node recovers the lost entries, and then its vote is needed for a
/// majority.
#[test]
fn a_damaged_log_is_recovered_from_peers() {
    let (members, _, mut servers) = cluster();
    insist(&servers[0], "CREATE TABLE t (id int PRIMARY KEY, v text)");
    for id in 0..20 {
        insist(&servers[0], &format!("INSERT INTO t VALUES ({id}, 'needle {id}')"));
    }
    servers.remove(2).kill();
    insist(&servers[0], "INSERT INTO t VALUES (20, 'while it was away')");
    members[2].directory.damage("needle 7");
    let back = members[2].start().ready();
    back.wait_for_log("log entries lost on disk; recovering from peers, voting disabled");
    assert_eq!(insist(&back, "SELECT count(*) FROM t"), "21\n");
    back.wait_for_log("recovery complete, voting enabled");
    servers.remove(0).kill();
    insist(&back, "INSERT INTO t VALUES (21, 'with its vote')");
    assert_eq!(insist(&servers[0], "SELECT count(*) FROM t WHERE v LIKE 'needle %'"), "20\n");
}
