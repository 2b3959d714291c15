//! Nodes that start from an old copy of their data directory.

use std::fs;

use shardforge_launcher::{Node, until};

use crate::session::Ask;
use crate::support::{Text, insecure, refuses_to_start, sleep_ms, wait_serving};

/// Stops a node, copies its directory, and starts it again.
fn copy_directory(node: &mut Node) {
    node.kill();
    assert!(node.tool("cp", &format!("-a n{} copy", node.id)).status().unwrap().success());
    wait_serving(node.start());
}

fn start_from_copy(node: &mut Node) {
    node.destroy();
    fs::rename(node.directory.join("copy"), &node.data).unwrap();
    node.start();
}

fn insert(node: &Node, first: u32) {
    for id in first..first + 10 {
        until(|| {
            node.ask(&format!("insert into t values ({id}) on conflict do nothing"))
                .starts_with("INSERT")
        });
    }
}

#[test]
fn an_old_disk_elects_no_leader_and_the_last_copy_of_rows_is_kept() {
    let mut cluster = insecure(3, "");
    let [one, two, three] = cluster.split();
    let totals = "select count(*), max(id) from t";
    one.psql("create table t (id int primary key)");

    // n3 runs after the copy, so it has a later mark of n2.
    copy_directory(two);
    insert(three, 0);
    sleep_ms(1000);
    three.kill();
    insert(one, 10);
    one.kill();
    start_from_copy(two);
    three.start();
    two.wait_for_log("alarm: storage: this node has started from an old disk");
    sleep_ms(1500);
    assert_ne!(three.try_psql(totals), "10|9");
    one.start();
    until(|| two.try_psql(totals) == "20|19");
    until(|| two.operate("status").text().contains("old disk, and votes again"));
    wait_serving(three);
    one.log().assert_lacks("old disk");

    // n3 stops before the copy, so only n1 has a later mark.
    three.kill();
    copy_directory(two);
    insert(one, 20);
    sleep_ms(1500);
    one.kill();
    start_from_copy(two);
    wait_serving(three.start());
    insert(three, 100);
    refuses_to_start(one, 73, "lacks the committed entry");
    until(|| three.try_psql(totals) == "30|109");
    two.kill();
    three.kill();
    refuses_to_start(one, 73, "lacks the committed entry");
    one.run("recover apply --data n1").exits(0);
    wait_serving(one.start());
    assert_eq!(one.psql(totals), "30|29");
}

#[test]
fn a_backup_does_not_continue_the_rows_that_an_old_disk_has_lost() {
    let mut cluster = insecure(1, "");
    let [node] = cluster.split();
    let backup =
        |node: &Node, kind| node.run(&format!("backup {kind} target --url {}", node.url()));
    node.psql("create table t (id int primary key, code int unique)");
    copy_directory(node);
    node.psql("insert into t values (1, 7)");
    sleep_ms(1000);
    backup(node, "full").exits(0);

    sleep_ms(1000);
    start_from_copy(node);
    wait_serving(node);
    node.psql("insert into t values (2, 7)");
    backup(node, "incremental").exits(0).assert_has("an older copy of its disks");

    let restored = insecure(1, "");
    node.run(&format!("restore target --url {}", restored.nodes[0].url())).exits(0);
    assert_eq!(restored.nodes[0].psql("table t"), "2|7");
}
