//! Changes a cluster with TLS, under a load that checks every acknowledged write.
//!
//! `SCALE` is that of pgbench: 100,000 accounts each.

use std::{env, fs};

use serde_json::Value;
use shardforge_launcher::{Cluster, LONG_LIMIT, Node, Security, until, until_within};

use crate::load::Load;
use crate::support::{
    Text, items, logged, prepared, refuses_to_start, scale, sleep_ms, wait_serving,
};

/// The version that only tests choose.
const VERSION: u32 = 2;
/// The version of a node without `cluster.max_version`.
const OLD_VERSION: u32 = 1;
const SETTINGS: &str = "cluster.dead_after_sec = 5";

/// The nodes begin with the program `SHARDFORGE_OLD_BIN` if that is set.
#[test]
fn a_cluster_grows_loses_nodes_and_shrinks() {
    let mut cluster = prepared(5, Security::SharedCertificates, SETTINGS);
    let program = cluster.nodes[0].program.clone();
    for node in &mut cluster.nodes {
        if let Some(old) = env::var_os("SHARDFORGE_OLD_BIN") {
            node.program = fs::canonicalize(old).unwrap();
        }
    }
    cluster.set_founders(1);
    cluster.found();
    let load = Load::start(&cluster.nodes, scale(1));
    grow(&load, cluster.split());

    let [one, _, three, four, _] = cluster.split();
    let phase = load.phase(one, "a node loses its disk and returns");
    three.destroy();
    three.set_flags(&format!("--join {} --node-id 3", one.peer)).start().wait_for_log("as n3.1");
    settle(one, 5, None);
    phase.end();
    let phase = load.phase(one, "a node dies");
    four.destroy();
    settle(one, 5, Some(4));
    phase.end();

    for (at, loaded) in [(1, 0), (2, 0), (4, 0), (0, 1)] {
        let phase = load.phase(&cluster.nodes[loaded], &format!("n{} is upgraded", at + 1));
        cluster.nodes[at].program.clone_from(&program);
        wait_serving(restart(&mut cluster.nodes[at], VERSION));
        settle(&cluster.nodes[0], 5, Some(4));
        phase.end_without_errors();
    }

    let [one, two, _, _, five] = cluster.split();
    let phase = load.phase(two, "5 to 3 nodes");
    one.operate("node remove 4").exits(0).assert_has("removed node=n4");
    one.operate("cluster finalize").exits(0).assert_has(&format!("version={VERSION}"));
    five.operate("node remove 5").exits(0).assert_has("removed node=n5");
    assert_eq!(five.wait(), Some(77));
    settle(one, 3, None);
    phase.end_without_errors();
    assert_eq!(five.start().wait(), Some(77));
    assert_eq!(logged(five, "was removed from its cluster"), 2);
    load.check(two);
}

fn grow(load: &Load, [one, two, three, four, five]: &mut [Node; 5]) {
    let phase = load.phase(one, "1 to 3 nodes");
    for node in [&mut *two, three] {
        wait_serving(node.set_flags(&format!("--join {}", one.peer)).start());
    }
    settle(one, 3, None);
    phase.end_without_errors();
    two.operate("node remove 3").exits(1).assert_has("only 2 others");

    let phase = load.phase(one, "3 to 5 nodes");
    for node in [&mut *four, five] {
        node.set_flags(&format!("--join {} --node-id {}", two.peer, node.id)).start();
    }
    settle(one, 5, None);
    phase.end_without_errors();

    let phase = load.phase(one, "the shard splits by size");
    for node in [&*one, two, three, four, five] {
        node.configure(&format!("sharding.max_shard_size = '{}MB'", 2 * scale(1)));
    }
    one.psql(&format!(
        "create table bulk as select g, md5(g::text) || md5((-g)::text) from generate_series(1, {}) g",
        150_000 * scale(1)
    ));
    until_within(LONG_LIMIT, || one.psql("select 6 < count(*) from shardforge_shards") == "t");
    settle(one, 5, None);
    phase.end_without_errors();
}

/// The parts merge again if they are small.
#[test]
fn shards_split_and_merge_by_command() {
    let nodes = &three_zones("").nodes;
    let scale = scale(1);
    let load = Load::start(nodes, scale);
    let change = |command, answer| {
        let phase = load.phase(&nodes[0], command);
        // A merge is refused until the leaders have reported the sizes of new shards.
        until(|| {
            let result = nodes[1].operate(command);
            let is_measured = !result.stderr.contains("their size is not measured yet");
            if is_measured {
                result.exits(0).assert_has(answer);
            }
            is_measured
        });
        sleep_ms(2000);
        phase.end_without_errors();
    };
    change("shard lead 1 3", "moved shard=s1 leader=n3");
    change("shard split 1", "split shard=s1");
    change("shard split 2", "split shard=s2");
    nodes[1].operate("shard split 9").exits(1).assert_has("no such shard");
    if scale <= 4 {
        nodes[0].psql("vacuum");
        change("shard merge 4 5", "into=s6:0-32767");
        change("shard merge 3 6", "into=s7:0-65535");
    }
    let accounts = nodes[2].psql("select count(*) from pgbench_accounts");
    assert_eq!(accounts, (100_000 * scale).to_string());
    load.check(&nodes[0]);
}

#[test]
fn an_upgrade_can_be_undone_until_it_is_finalized() {
    let settings = format!("{SETTINGS}\nsharding.initial_shard_count = 8");
    let mut cluster = prepared(4, Security::SharedCertificates, &settings);
    cluster.set_founders(3);
    cluster.found();
    let load = Load::start(&cluster.nodes[..3], scale(1));
    let phase = load.phase(&cluster.nodes[0], "two nodes are upgraded, and one goes back");
    for (at, version) in [(1, VERSION), (2, VERSION), (1, OLD_VERSION), (1, VERSION)] {
        wait_serving(restart(&mut cluster.nodes[at], version));
        settle(&cluster.nodes[0], 3, None);
    }
    phase.end_without_errors();

    let [one, two, three, four] = cluster.split();
    let refusal = two.operate("cluster finalize").exits(1);
    refusal.assert_has(&format!("n1 supports only version {OLD_VERSION}"));
    two.psql("create table upgraded (id int)");
    let set_field = "alter table upgraded set (upgrade_test)";
    two.psql_with("", set_field).exits(1).assert_has("cluster finalize");
    restart(one, VERSION);
    until(|| two.operate("status").text().contains("run `shardforge cluster finalize`"));
    wait_serving(one);
    two.operate("cluster finalize").exits(0).assert_has(&format!("version={VERSION}"));
    two.psql(set_field);
    limit_version(four, VERSION);
    four.set_flags(&format!("--join {},{},{}", one.peer, two.peer, three.peer)).start();
    settle(one, 4, None);
    load.check(one);
    three.stop();
    limit_version(three, OLD_VERSION);
    refuses_to_start(three, 73, &format!("supports only up to {OLD_VERSION}"));
}

mod long {
    use super::*;

    /// The shard has `SCALE` times 50 MB of random bytes.
    #[test]
    fn a_large_shard_splits() {
        let nodes = &three_zones("sharding.max_shard_size = '100GB'").nodes;
        let rows = 12_500 * scale(20);
        let filler = ["gen_random_bytes(1000)"; 4].join(" || ");
        nodes[0].psql("create extension pgcrypto");
        nodes[0].psql("create table ballast (id int primary key, filler bytea)");
        for first in (1..rows).step_by(2_500) {
            let series = format!("generate_series({first}, {})", first + 2_499);
            nodes[0].psql(&format!("insert into ballast select g, {filler} from {series} g"));
        }
        let load = Load::start(nodes, 1);
        let phase = load.phase(&nodes[0], &format!("{} MB split", rows / 250));
        nodes[1].operate("shard split 1").exits(0);
        sleep_ms(10_000);
        phase.end_without_errors();
        assert_eq!(nodes[2].psql("select count(*) from ballast"), rows.to_string());
        load.check(&nodes[0]);
    }

    #[test]
    fn leaders_follow_the_load() {
        let nodes = &three_zones("").nodes;
        let load = Load::start(nodes, scale(20));
        for node in [&nodes[2], &nodes[1]] {
            let phase = load.phase(node, &format!("the leaders move to n{}", node.id));
            let others = "select count(*) from shardforge_shards where leader is distinct from";
            until(|| node.psql(&format!("{others} 'n{}'", node.id)) == "0");
            phase.end_without_errors();
        }
        load.check(&nodes[1]);
    }
}

/// Returns a single node that two nodes of other zones have joined.
pub(crate) fn three_zones(settings: &str) -> Cluster {
    let mut cluster = prepared(3, Security::SharedCertificates, settings);
    cluster.set_founders(1);
    cluster.found();
    for node in &mut cluster.nodes[1..] {
        node.flags.push(format!("--zone=z{}", node.id));
        node.start();
    }
    settle(&cluster.nodes[0], 3, None);
    cluster
}

/// Sets `cluster.max_version`.
fn limit_version(node: &Node, version: u32) {
    node.edit_config(|text| {
        let limit = format!("cluster.max_version = {version}\n");
        let kept = text.split_inclusive('\n').filter(|line| !line.contains("max_version"));
        kept.chain([limit.as_str()]).collect()
    });
}

fn restart(node: &mut Node, version: u32) -> &Node {
    node.stop();
    limit_version(node, version);
    node.start()
}

/// Waits until there are `count` members, nothing moves, and the data shards are level on the running nodes.
#[track_caller]
fn settle(asked: &Node, count: usize, dead: Option<u64>) {
    let is_steady = |shard: &Value| {
        !shard["leader"].is_null()
            && !is_moving(shard)
            && shard.get("resizing").is_none_or(|resizing| resizing == "no")
    };
    let is_settled = |status: Value| {
        let nodes = items(&status["nodes"]);
        let shards = items(&status["shards"]);
        let replicas = || shards.iter().skip(1).flat_map(|shard| items(&shard["replicas"]));
        let running = nodes.iter().filter(|node| dead.is_none_or(|dead| node["id"] != dead));
        let held: Vec<_> = running
            .map(|node| replicas().filter(|replica| replica["node"] == node["id"]).count())
            .collect();
        nodes.len() == count
            && nodes.iter().all(|node| node["state"] == "active")
            && shards.iter().all(is_steady)
            && replicas().count() == 3 * shards.iter().skip(1).count()
            && replicas().count() == held.iter().sum::<usize>()
            && held.iter().max().unwrap() - held.iter().min().unwrap() <= 2
    };
    until_within(LONG_LIMIT, || asked.status().is_some_and(is_settled));
}

/// Returns whether the replicas of a shard in the status are moving.
pub(crate) fn is_moving(shard: &Value) -> bool {
    !shard["moving_to"].is_null()
}
