//! Clusters of the program that cargo has built, and damage to their files.

use std::fs;
use std::path::PathBuf;

use shardforge_launcher::{Cluster, Node};

/// Returns nodes with metrics and without passwords. They are not started yet.
pub(crate) fn prepared(count: usize) -> Cluster {
    let mut cluster = Cluster::temporary(env!("CARGO_BIN_EXE_shardforge"), count);
    cluster.set_variable("SHARDFORGE_SQL_DEFAULT_ISOLATION", "serializable");
    cluster.nodes.iter().for_each(Node::enable_metrics);
    cluster
}

/// Returns nodes that accept SQL.
pub(crate) fn running(count: usize) -> Cluster {
    let mut cluster = prepared(count);
    cluster.found();
    cluster
}

/// Returns the path of the log's first segment.
pub(crate) fn segment(node: &Node) -> PathBuf {
    let folder = node.data.join("cluster/metadata/raft");
    let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    files.filter(is_segment).min().expect("there is a log")
}

/// Flips a bit of a text in the log's first segment.
pub(crate) fn damage(node: &Node, text: &str) {
    let path = segment(node);
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(text.len()).position(|window| window == text.as_bytes());
    bytes[at.expect("the log holds the text")] ^= 1;
    fs::write(&path, bytes).unwrap();
}
