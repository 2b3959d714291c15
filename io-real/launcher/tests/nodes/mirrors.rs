//! Tests of the files of the data directory that show the cluster to people.

use std::fs;
use std::time::Instant;

use serde_json::{Value, json};
use shardforge_launcher::{Finish, LONG_LIMIT, Node, until, until_within};

use crate::session::Ask;
use crate::support::{Text, files, insecure, items, wait_serving};

const CLUSTER: &str = "cluster/config/cluster.toml";
const TOPOLOGY: &str = "cluster/metadata/topology.json";
const SHARD_MAP: &str = "cluster/metadata/shard_map.json";

#[test]
fn the_files_follow_the_layout_of_the_cluster() {
    let key = "monitoring.opentelemetry_endpoint";
    let endpoint = "http://ann:planted@collector:4318/planted?key=planted";
    let mut cluster = insecure(2, &format!("replication.factor = 1\n{key} = '{endpoint}'"));
    let [one, two] = cluster.split();
    let status = one.status().unwrap();
    let members = json!([one.peer, two.peer]);
    for node in [&one, &two] {
        until(|| {
            !shards(node).is_empty()
                && !read(node, TOPOLOGY).is_null()
                && !read(node, CLUSTER).is_null()
        });
        let topology = read(node, TOPOLOGY);
        let peers = items(&topology["nodes"]).iter().map(|member| member["peer_address"].clone());
        assert_eq!(peers.collect::<Value>(), members);
        let expected = json!({
            "id": status["cluster_id"], "name": "shardforge", "version": status["cluster_version"],
            "replication_factor": 1, "members": members,
        });
        assert_eq!(read(node, CLUSTER)["cluster"], expected);
    }
    until(|| listed(one, "nodes") == ["node-001.toml", "node-002.toml"]);
    let [local_file, peer] =
        [1, 2].map(|id| read(one, &format!("cluster/config/nodes/node-00{id}.toml")));
    assert_eq!(local_file["settings"][key], "http://collector:4318");
    assert_eq!(Vec::from_iter(peer.as_object().unwrap().keys()), ["node"]);
    two.configure(r#"cluster.name = 'a "b"'"#);
    until(|| read(two, CLUSTER)["cluster"]["name"] == r#"a "b""#);

    let modified = || fs::metadata(one.data.join(CLUSTER)).unwrap().modified().unwrap();
    let before = modified();
    let shard = &shards(one)[1];
    let first = shard["first_hash"].as_u64().unwrap();
    two.operate(&format!("shard split {} --at {}", shard["id"], first + 100)).exits(0);
    let is_child = |shard: &Value| shard["first_hash"] == first && shard["last_hash"] == first + 99;
    until(|| shards(one).iter().any(is_child) && shards(two).iter().any(is_child));
    assert_eq!(modified(), before);

    let notes = one.data.join("cluster/config/nodes/notes.toml");
    fs::write(notes, "# of an operator\n".repeat(10)).unwrap();
    one.operate("node remove 2").exits(0);
    until(|| listed(one, "nodes") == ["node-001.toml", "notes.toml"]);
    one.stop();
    for name in [CLUSTER, TOPOLOGY, SHARD_MAP] {
        fs::write(one.data.join(name), "").unwrap();
    }
    wait_serving(one.start());
    until(|| !shards(one).is_empty() && !read(one, TOPOLOGY).is_null());
    shards(one).iter().for_each(|shard| assert_eq!(shard["replicas"]["voters"], json!([1])));
}

#[test]
fn the_file_of_a_schema_creates_the_same_schema() {
    let node = &insecure(1, "").nodes[0];
    for name in ["shop", "replayed", "\"../é\n.x\""] {
        node.query(&format!("create database {name}"));
    }
    node.session("shop").query(include_str!("mirrors.sql"));
    node.query("alter database shop set search_path = nowhere");
    let mut session = node.session("shop");
    session
        .query("create temp table fleeting (a serial primary key); create table public.newest ()");
    let path = node.data.join("cluster/config/schemas/shop.sql");
    let mirror = || fs::read_to_string(&path).unwrap_or_default();
    until_within(LONG_LIMIT, || mirror().contains("public.newest"));
    let names = ["%2E%2E%2F%C3%A9%0A%2Ex", "postgres", "replayed", "shardforge", "shop"];
    until(|| listed(node, "schemas") == names.map(|name| format!("{name}.sql")));
    node.psql_with("dbname=replayed", &mirror()).exits(0);
    mirror().assert_lacks("fleeting");
    node.session("shop").query("revoke all on function public.guarded from public");
    let [original, replayed] = ["shop", "replayed"].map(|name| {
        let login = format!("{} dbname={name}", node.login());
        let dump = node.tool("pg_dump", "--schema-only").arg(login).finish().exits(0);
        // Some versions write a random key.
        let mut lines: Vec<_> = dump.lines().filter(|line| !line.contains("restrict ")).collect();
        lines.sort_unstable();
        lines.join("\n")
    });
    assert_eq!(original, replayed);
    replayed.assert_has("\n    c public.citext,\n");

    // The queries of the mirror keep no database in use, and are not counted.
    node.query("create extension pg_stat_statements; select pg_stat_statements_reset()");
    let began = Instant::now();
    while began.elapsed().as_secs() < 3 {
        node.query("create database brief");
        node.query("drop database brief");
    }
    node.query("drop database replayed");
    until_within(LONG_LIMIT, || !path.with_file_name("replayed.sql").exists());
    let counted = "select count(*) from pg_stat_statements where query like '%pg_class%'";
    assert_eq!(node.query(counted), "0");
    node.log().assert_lacks("cannot mirror");
}

/// Returns the content of a TOML or JSON file. It is null if the file is missing or empty.
fn read(node: &Node, name: &str) -> Value {
    match fs::read_to_string(node.data.join(name)).unwrap_or_default().as_str() {
        "" => Value::Null,
        text if name.ends_with(".toml") => toml::from_str(text).unwrap(),
        text => text.parse().unwrap(),
    }
}

fn shards(node: &Node) -> Vec<Value> {
    read(node, SHARD_MAP)["shards"].as_array().cloned().unwrap_or_default()
}

fn listed(node: &Node, folder: &str) -> Vec<String> {
    let paths = files(&node.data, &format!("cluster/config/{folder}/*"));
    paths.iter().map(|path| path.file_name().unwrap().display().to_string()).collect()
}
