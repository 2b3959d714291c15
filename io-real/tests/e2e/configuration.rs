//! Tests of invalid configurations: the error names the place, and no file is created.

use std::fs;
use std::time::{Duration, Instant};

use crate::server::{Directory, run};

#[test]
fn a_wrong_key_is_reported_with_its_place_and_creates_nothing() {
    let directory = Directory::new();
    let file = directory.path().join("wrong.toml");
    fs::write(&file, "[raft]\nelection_timeot_ms = 150\n").unwrap();
    let (name, data) = (file.display().to_string(), directory.data());
    let began = Instant::now();
    let output = run(&directory, &["start", "--single-node", "--data", &data, "--config", &name]);
    let took = began.elapsed();
    assert_eq!(output.status.code(), Some(78), "{output:?}");
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains(&format!("{name}:2:raft.election_timeot_ms")), "{text}");
    assert!(text.contains("raft.election_timeout_ms?"), "{text}");
    assert!(!fs::exists(&data).unwrap(), "a data directory was created");
    // The documented limit is 200 ms. Allow ten times that on a loaded machine.
    assert!(took < Duration::from_secs(2), "{took:?}");
}

#[test]
fn public_addresses_need_tls_or_the_insecure_flag() {
    let directory = Directory::new();
    fs::write(directory.path().join("shardforge.toml"), "security.tls_enabled = false").unwrap();
    let data = directory.data();
    let arguments = ["start", "--single-node", "--data", &data, "--sql-addr", "0.0.0.0:0"];
    let output = run(&directory, &arguments);
    assert_eq!(output.status.code(), Some(78), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("--insecure"), "{output:?}");
}

#[test]
fn an_invalid_command_line_exits_with_2() {
    let directory = Directory::new();
    for arguments in [&["start"][..], &["start", "--node-id", "1"], &["start", "--frobnicate"], &[]]
    {
        let output = run(&directory, arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?} {output:?}");
    }
}
