//! The texts about the cluster, its nodes and its shards. They leave out what changes often, such as leaders.

use std::collections::BTreeSet;

use serde_json::json;
use shardforge_core::base::id::NodeId;
use shardforge_core::node::admin::ClusterLayout;
use shardforge_core::sql::context::server::ConfiguredKey;
use toml::{Table, Value};

use super::folder::{Files, NOTE};

fn toml_text<const N: usize>(sections: [(&str, Table); N]) -> Option<String> {
    let sections = sections.into_iter().filter(|(_, keys)| !keys.is_empty());
    let file: Table = sections.map(|(name, keys)| (name.to_owned(), Value::Table(keys))).collect();
    Some(format!("# {NOTE}\n{file}"))
}

fn table<const N: usize>(keys: [(&str, Value); N]) -> Table {
    keys.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Returns the files of `cluster/config`.
pub(super) fn cluster(layout: &ClusterLayout, keys: &[ConfiguredKey]) -> Files {
    let topology = &layout.topology;
    let name = keys.iter().find(|key| key.name == "cluster.name");
    let members = topology.members().map(|(_, record)| record.member.peer_addr.clone());
    let cluster = table([
        ("id", layout.cluster.to_string().into()),
        ("name", name.map_or("", |key| key.value.as_str()).into()),
        ("version", i64::from(topology.version.0).into()),
        ("replication_factor", i64::from(topology.factor).into()),
        ("members", Vec::from_iter(members.filter(|address| !address.is_empty())).into()),
    ]);
    [("cluster.toml".to_owned(), toml_text([("cluster", cluster)]))].into()
}

/// Returns the files of `cluster/config/nodes`. That of the node `own` also has its keys.
pub(super) fn nodes(layout: &ClusterLayout, local_node: NodeId, keys: &[ConfiguredKey]) -> Files {
    // Of two members with one number, the newer one is last and stays.
    let files = layout.topology.members().map(|(id, record)| {
        let node = table([
            ("id", i64::from(id.machine_number()).into()),
            ("generation", i64::from(id.generation()).into()),
            ("state", record.state.to_string().into()),
            ("zone", record.zone.as_str().into()),
            ("peer_address", record.member.peer_addr.as_str().into()),
            ("sql_address", record.member.sql_addr.as_str().into()),
        ]);
        let keys = keys.iter().filter(|key| id == local_node && !key.value.is_empty());
        let keys = keys.map(|key| (key.name.clone(), without_secret(&key.value).into()));
        let text = toml_text([("node", node), ("settings", keys.collect())]);
        (format!("node-{:03}.toml", id.machine_number()), text)
    });
    files.collect()
}

/// Cuts a URL to its scheme and host. Each other part may contain a token.
fn without_secret(value: &str) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value.to_owned() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!("{scheme}://{}", authority.rsplit('@').next().unwrap_or_default())
}

/// Whether the node's map of hashes has the shards of its topology. It follows a split or merge later.
pub(super) fn is_complete(layout: &ClusterLayout) -> bool {
    let mapped: BTreeSet<_> = layout.shards.iter().map(|(shard, _)| &shard.id).collect();
    !mapped.is_empty() && mapped.into_iter().eq(layout.topology.shards.keys())
}

/// Returns the files of `cluster/metadata`. Nodes have the form that `status --format json` prints.
pub(super) fn metadata(layout: &ClusterLayout) -> Files {
    let topology = &layout.topology;
    let nodes = topology.members().map(|(id, record)| {
        json!({
            "id": id,
            "state": record.state,
            "zone": record.zone,
            "peer_address": record.member.peer_addr,
            "sql_address": record.member.sql_addr,
        })
    });
    let shards = layout.shards.iter().filter_map(|(shard, _)| {
        let record = topology.shards.get(&shard.id)?;
        Some(json!({
            "id": shard.id,
            "first_hash": shard.hashes.first,
            "last_hash": shard.hashes.last,
            "replicas": record.settled,
            "moving_to": record.moving.as_ref().map(|moving| &moving.to),
        }))
    });
    let file = |name: &str, list: &str, items: Vec<serde_json::Value>| {
        let mut content = json!({ "cluster_id": layout.cluster, "revision": topology.revision });
        content[list] = items.into();
        (name.to_owned(), Some(format!("{content:#}\n")))
    };
    [
        file("topology.json", "nodes", nodes.collect()),
        file("shard_map.json", "shards", shards.collect()),
    ]
    .into()
}
