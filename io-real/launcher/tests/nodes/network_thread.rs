//! Tests of nodes that have a thread for the connections to their peers.

use std::fs;

use shardforge_launcher::{Node, Security};

use crate::load::Writers;
use crate::support::{Text, prepared, wait_serving};

/// More commits than the writers can have in progress.
const COMMITS: usize = 7;

/// Returns how often the network thread of a node has run.
fn network_wakes(node: &Node) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", node.pid().unwrap())).unwrap();
    let mut folders = threads.map(|thread| thread.unwrap().path());
    let folder = folders.find(|folder| {
        fs::read_to_string(folder.join("comm")).is_ok_and(|name| name == "network\n")
    });
    let statistics = fs::read_to_string(folder.unwrap().join("schedstat")).unwrap();
    statistics.split_whitespace().last().unwrap().parse().unwrap()
}

#[test]
fn frames_and_the_last_answer_to_an_operator_pass_the_thread() {
    let mut cluster = prepared(3, Security::SharedCertificates, "sql.cells = 4");
    cluster.nodes[1].configure("network.peer_transport = 'quic'");
    cluster.found();
    let nodes = &mut cluster.nodes;
    let writers = Writers::start(&nodes[..2]);
    nodes[2].kill();
    writers.wait_for(COMMITS);
    wait_serving(nodes[2].start());
    writers.wait_for(COMMITS);
    assert!(nodes.iter().all(|node| COMMITS as u64 <= network_wakes(node)));

    nodes[0].operate("cluster set-factor 1").exits(0);
    nodes[2].operate("node remove 3").exits(0).assert_has("removed node=n3");
    assert_eq!(nodes[2].wait(), Some(77));
    writers.check(&nodes[..2]);
}
