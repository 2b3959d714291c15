//! Tests of invalid configurations: the error names the place, and no file is created.

use std::fs;

use shardforge_launcher::Finish;

use crate::support::prepared;

#[test]
fn a_wrong_key_is_reported_with_its_place_and_creates_nothing() {
    let server = &prepared(1).nodes[0];
    fs::write(&server.config, "[raft]\nelection_timeot_ms = 150\n").unwrap();
    let output = server.start_command().finish();
    output.exits(78);
    let name = server.config.display();
    let text = output.stderr;
    assert!(text.contains(&format!("{name}:2:raft.election_timeot_ms")), "{text}");
    assert!(text.contains("raft.election_timeout_ms?"), "{text}");
    assert!(!server.data.exists(), "a data directory was created");
}

#[test]
fn public_addresses_need_tls_or_the_insecure_flag() {
    let server = &prepared(1).nodes[0];
    fs::write(server.directory.join("shardforge.toml"), "security.tls_enabled = false").unwrap();
    let output = server.run("start --single-node --data n1 --sql-addr 0.0.0.0:0");
    output.exits(78);
    assert!(output.stderr.contains("--insecure"), "{output:?}");
}

#[test]
fn an_invalid_command_line_exits_with_2() {
    let server = &prepared(1).nodes[0];
    for arguments in ["start", "start --node-id 1", "start --frobnicate", ""] {
        server.run(arguments).exits(2);
    }
}
