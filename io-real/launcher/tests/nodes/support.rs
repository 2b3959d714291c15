//! Clusters, files and assertions for all tests.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, thread};

use serde_json::Value;
use shardforge_launcher::{Cluster, Node, Security, until};

use crate::session::Ask;

/// Returns the value of `SCALE`, or the default.
pub(crate) fn scale(default: usize) -> usize {
    env::var("SCALE").map_or(default, |text| text.parse().expect("SCALE is a number"))
}

/// Returns nodes that are not started yet.
pub(crate) fn prepared(count: usize, security: Security, settings: &str) -> Cluster {
    let program = env::var_os("SHARDFORGE_BIN").expect("SHARDFORGE_BIN names the program");
    let mut cluster = Cluster::temporary(program, count);
    cluster.set_variable("SHARDFORGE_SQL_DEFAULT_ISOLATION", "serializable");
    for node in &mut cluster.nodes {
        node.security = security;
        node.configure(settings);
    }
    cluster
}

/// Returns running nodes without passwords.
pub(crate) fn insecure(count: usize, settings: &str) -> Cluster {
    let mut cluster = prepared(count, Security::Insecure, settings);
    cluster.found();
    cluster.nodes.iter().for_each(wait_serving);
    cluster
}

/// Returns running nodes with TLS and passwords.
pub(crate) fn secure(count: usize, settings: &str) -> Cluster {
    let mut cluster = prepared(count, Security::SharedCertificates, settings);
    cluster.found();
    cluster
}

#[track_caller]
pub(crate) fn wait_serving(node: &Node) {
    let ask = if node.security == Security::Insecure { Node::ask } else { Node::try_psql };
    until(|| ask(node, "select 1") == "1");
}

/// Runs an action, and waits until a new line of the log contains a text. The action's result exists until then.
#[track_caller]
pub(crate) fn logs<T>(node: &mut Node, text: &str, action: impl FnOnce(&mut Node) -> T) {
    let before = logged(node, text);
    let _result = action(node);
    until(|| before < logged(node, text));
}

/// Returns how often the log contains a text.
pub(crate) fn logged(node: &Node, text: &str) -> usize {
    node.log().matches(text).count()
}

/// Starts a node, which must end with an exit code and a reason.
#[track_caller]
pub(crate) fn refuses_to_start(node: &mut Node, code: i32, reason: &str) {
    let before = logged(node, reason);
    assert_eq!(node.start().wait(), Some(code));
    assert!(before < logged(node, reason), "the log lacks {reason:?}");
}

/// Returns libpq's options for a login with the certificate of a role.
pub(crate) fn certificate(role: &str) -> String {
    let files = format!("sslcert=certs/client-{role}.crt sslkey=certs/client-{role}.key");
    format!("user={role} password=none {files}")
}

/// Returns the paths below a folder that match a pattern, in alphabetical order.
pub(crate) fn files(folder: &Path, pattern: &str) -> Vec<PathBuf> {
    let folder = glob::Pattern::escape(folder.to_str().unwrap());
    glob::glob(&format!("{folder}/{pattern}")).unwrap().flatten().collect()
}

/// Returns the largest file that matches a pattern, or a random one of several.
#[track_caller]
pub(crate) fn largest(folder: &Path, pattern: &str) -> PathBuf {
    let size = |path: &PathBuf| {
        (fs::metadata(path).map_or(0, |metadata| metadata.len()), fastrand::u32(..))
    };
    files(folder, pattern).into_iter().max_by_key(size).expect(pattern)
}

#[track_caller]
pub(crate) fn items(array: &Value) -> &[Value] {
    array.as_array().expect("the value is an array")
}

pub(crate) fn sleep_ms(time: u64) {
    thread::sleep(Duration::from_millis(time));
}

/// Assertions that print the whole text when they fail.
pub(crate) trait Text: AsRef<str> {
    #[track_caller]
    fn assert_has(&self, part: &str) {
        assert!(self.as_ref().contains(part), "no {part:?} in: {}", self.as_ref());
    }

    #[track_caller]
    fn assert_lacks(&self, part: &str) {
        assert!(!self.as_ref().contains(part), "{part:?} in: {}", self.as_ref());
    }
}

impl Text for str {}
