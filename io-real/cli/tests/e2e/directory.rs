//! Tests of errors for data directories and ports that cannot be used.

use std::fs;
use std::net::TcpListener;

use shardforge_core::base::format::DATA_DIRECTORY;
use shardforge_launcher::Node;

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
fn another_format_is_refused_and_not_changed() {
    let server = &mut running(1).nodes[0];
    assert_eq!(server.stop(), Some(0));
    let version = server.data.join("cluster/metadata/VERSION");
    assert!(version.exists(), "no format version on disk");
    let lock = fs::read(server.data.join("LOCK")).unwrap();
    for format in [DATA_DIRECTORY.version - 1, DATA_DIRECTORY.version + 1] {
        fs::write(&version, format!("{format}\n")).unwrap();
        let sentence = refusal(server, "127.0.0.1:0", 73);
        assert!(sentence.contains("pg_dump"), "{sentence}");
        let restored = server.run("restore-superuser --data n1");
        restored.exits(73);
        assert!(restored.stderr.contains("pg_dump"));
        assert_eq!(fs::read(server.data.join("LOCK")).unwrap(), lock);
    }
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
