//! The commands `init` and `status`: send a request to a running node and print its answer.

use std::fmt::Write;
use std::time::Duration;

use shardforge_core::node::admin::{ClusterStatus, GetStatus, Init, Initialised, Resizing};
use shardforge_core::raft::TransferStatus;
use shardforge_core::shard::topology::{Home, Survival};

use crate::data::perform;
use crate::exit::{Exit, fail};
use crate::reach::Target;
use shardforge_io_real::front::scram;
use shardforge_io_real::peer::admin::draw_cluster_id;
use shardforge_io_real::security::psql_line;

/// The next step after a call whose outcome is unknown.
pub(crate) const CHECK: &str = "`shardforge status` at another node shows it";
/// Timeout of `status`.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the node's answer after its own timeout for `init`.
const ANSWER_TIME: Duration = Duration::from_secs(1);

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> Result<T, Exit> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map(|runtime| runtime.block_on(future))
        .map_err(|error| fail(Exit::Error, format!("cannot start: {error}")))
}

/// Runs `init`.
pub(crate) fn init(target: &Target, timeout: Duration) -> Exit {
    perform(async {
        let (client, callee) = target.open_peer()?.ok_or(
            "init needs the peer port of a node that was started with --join: use --peer-addr ADDR and --certs DIR",
        )?;
        // By this id a second attempt recognises the cluster that the first one has created.
        let cluster_id = draw_cluster_id(scram::random);
        let created = client.call_with_retry(
            timeout,
            |left, _| {
                (
                    Init { timeout: left, cluster_id, superuser: None },
                    left.saturating_add(ANSWER_TIME),
                )
            },
            |progress| eprintln!("shardforge: {progress}"),
        );
        let Initialised { cluster_id, password_file, sql_addr } = match created.await {
            Ok(created) => created,
            Err(error) => return Err(callee.sentence(&error, Some(CHECK)).await.into()),
        };
        println!("shardforge initialised cluster={cluster_id}");
        if let Some(file) = password_file {
            println!("{}", psql_line(&file, &sql_addr));
        }
        Ok(Exit::Ok)
    })
}

/// Runs `status`.
pub(crate) fn status(target: &Target, print: fn(&ClusterStatus) -> String) -> Exit {
    perform(async {
        let (client, callee) = target.open().await?;
        let status = match client.call(GetStatus, STATUS_TIMEOUT, |never| match never {}).await {
            Ok(status) => status,
            Err(error) => return Err(callee.sentence(&error, None).await.into()),
        };
        // A reader such as `head` may end early. The exit code still shows the state.
        _ = std::io::Write::write_all(&mut std::io::stdout(), print(&status).as_bytes());
        if status.shards.is_empty() {
            let step = "start all its members, and run `shardforge init`";
            let sentence = format!("{} does not belong to a cluster yet: {step}", callee.address);
            return Ok(fail(Exit::Unhealthy, sentence));
        }
        let leaderless = status.shards.iter().any(|shard| shard.leader.is_none());
        Ok(if leaderless { Exit::Unhealthy } else { Exit::Ok })
    })
}

/// Formats the status as JSON, with all fields.
pub(crate) fn json(status: &ClusterStatus) -> String {
    format!("{:#}\n", serde_json::json!(status))
}

/// Formats the status as tables.
pub(crate) fn table(status: &ClusterStatus) -> String {
    let mut out = format!(
        "cluster {}  version {}  cluster version {}  factor {}",
        status.cluster_id, status.version, status.cluster_version, status.replication_factor
    );
    if let Some(Home { region, survival }) = &status.home {
        let loss = if *survival == Survival::Region { "region" } else { "zone" };
        let _ = write!(out, "  home {region}  survives the loss of a {loss}");
    }
    out.push_str("\n\n");
    let mut nodes = vec![
        [
            "node",
            "live",
            "seen ms ago",
            "sql",
            "peer",
            "access",
            "state",
            "replicas",
            "zone",
            "region",
        ]
        .map(String::from),
    ];
    let replicas = || status.shards.iter().flat_map(|shard| &shard.replicas);
    for node in &status.nodes {
        nodes.push([
            node.id.to_string(),
            if node.live { "yes" } else { "NO" }.into(),
            node.last_seen_ms.to_string(),
            node.sql_addr.clone(),
            node.peer_addr.clone(),
            if node.insecure { "INSECURE: no passwords" } else { "passwords" }.into(),
            node.state.to_string(),
            replicas().filter(|replica| replica.node == node.id).count().to_string(),
            node.zone.clone(),
            node.region.clone(),
        ]);
    }
    rows(&mut out, &nodes);
    out.push('\n');
    shard_table(&mut out, status);
    moves(&mut out, status);
    settings_and_alarms(&mut out, status);
    out
}

fn shard_table(out: &mut String, status: &ClusterStatus) {
    let mut shards = vec![
        ["shard", "leader", "term", "replica", "role", "match", "applied", "lag", "snapshot"]
            .map(String::from),
    ];
    for shard in &status.shards {
        let leader = shard.leader.map_or_else(|| "NONE".into(), |node| node.to_string());
        let head = [shard.id.to_string(), leader, shard.term.to_string()];
        for (i, replica) in shard.replicas.iter().enumerate() {
            let [id, leader, term] = match i {
                0 => head.clone(),
                _ => Default::default(),
            };
            shards.push([
                id,
                leader,
                term,
                replica.node.to_string(),
                replica.role.clone(),
                replica.match_index.to_string(),
                replica.applied_index.to_string(),
                // Only a leader has the positions of the others.
                shard.leader.map_or("?".to_owned(), |_| replica.lag_entries.to_string()),
                replica.snapshot.map(progress).unwrap_or_default(),
            ]);
        }
    }
    rows(out, &shards);
}

/// Appends a line for each running move, split or merge, and one if the cluster can be finalized.
fn moves(out: &mut String, status: &ClusterStatus) {
    let mut lines = Vec::new();
    for shard in &status.shards {
        match shard.resizing {
            Resizing::No => {}
            Resizing::Split => lines.push(format!("{} is splitting", shard.id)),
            Resizing::Merge => lines.push(format!("{} is merging", shard.id)),
        }
        let Some(to) = &shard.moving_to else { continue };
        let nodes: Vec<String> = to.all().iter().map(ToString::to_string).collect();
        let mib = shard.bytes.unwrap_or(0).div_ceil(1 << 20);
        lines.push(format!("{} ({mib} MiB) is moving to {}", shard.id, nodes.join(", ")));
    }
    if let Some(Some(supported)) = status.nodes.iter().map(|node| node.version_max).min()
        && !status.shards.is_empty()
        && status.cluster_version < supported
    {
        lines.push(format!(
            "all nodes support version {supported}: run `shardforge cluster finalize`"
        ));
    }
    if !lines.is_empty() {
        let _ = writeln!(out, "\n{}", lines.join("\n"));
    }
}

/// Formats the progress of a snapshot.
fn progress(snapshot: TransferStatus) -> String {
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    match snapshot.left_bytes {
        None => format!("receiving, {} MiB so far", mib(snapshot.sent_bytes)),
        Some(left) => {
            format!("installing, {} of {} MiB left", mib(left), mib(snapshot.sent_bytes))
        }
    }
}

/// Appends rows with aligned columns.
fn rows<const N: usize>(out: &mut String, rows: &[[String; N]]) {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: [usize; N] = std::array::from_fn(width);
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(widths) {
            // Writing to a string cannot fail.
            let _ = write!(line, "{cell:width$}  ");
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
}

fn settings_and_alarms(out: &mut String, status: &ClusterStatus) {
    let mut keys = vec![["key", "value", "source", "a change applies"].map(String::from)];
    for key in status.settings.iter().filter(|key| key.source != "default" || key.pending.is_some())
    {
        let change = match &key.pending {
            Some(value) => format!("RESTART NEEDED for {value}"),
            None if key.needs_restart => "after a restart".into(),
            None => "at once".into(),
        };
        keys.push([key.name.clone(), key.value.clone(), key.source.clone(), change]);
    }
    if 1 < keys.len() {
        out.push('\n');
        rows(out, &keys);
    }
    if !status.alarms.is_empty() {
        out.push('\n');
    }
    for (node, alarm) in &status.alarms {
        let _ = writeln!(out, "ALARM {node} {alarm}");
    }
}

#[cfg(test)]
mod tests {
    use shardforge_core::base::id::{ClusterId, NodeId, ShardId};
    use shardforge_core::node::admin::{NodeStatus, ReplicaStatus, ShardStatus};

    use super::*;

    fn example() -> ClusterStatus {
        ClusterStatus {
            cluster_id: ClusterId(0xabc),
            version: "1.2.3".into(),
            home: Some(Home { region: "east".into(), survival: Survival::Region }),
            nodes: vec![NodeStatus {
                id: NodeId::machine(1),
                peer_addr: "127.0.0.1:7432".into(),
                sql_addr: "127.0.0.1:5432".into(),
                live: true,
                last_seen_ms: 0,
                insecure: true,
                ..NodeStatus::default()
            }],
            shards: vec![ShardStatus {
                id: ShardId(0),
                resizing: Resizing::Split,
                leader: None,
                term: 3,
                replicas: vec![ReplicaStatus {
                    node: NodeId::machine(1),
                    role: "follower".into(),
                    match_index: 9,
                    applied_index: 8,
                    lag_entries: 1,
                    snapshot: Some(TransferStatus { sent_bytes: 9 << 20, left_bytes: Some(1) }),
                }],
                ..ShardStatus::default()
            }],
            ..ClusterStatus::default()
        }
    }

    #[test]
    fn json_has_the_documented_fields() {
        let value: serde_json::Value = serde_json::from_str(&json(&example())).unwrap();
        assert_eq!(value["cluster_id"], "00000000000000000000000000000abc");
        assert_eq!(value["version"], "1.2.3");
        assert_eq!(value["nodes"][0]["id"], 1);
        assert_eq!(value["nodes"][0]["live"], true);
        assert_eq!(value["shards"][0]["leader"], serde_json::Value::Null);
        assert_eq!(value["shards"][0]["resizing"], "split");
        assert_eq!(value["shards"][0]["replicas"][0]["node"], 1);
        assert_eq!(value["shards"][0]["replicas"][0]["applied_index"], 8);
        assert_eq!(value["shards"][0]["replicas"][0]["snapshot"]["left_bytes"], 1);
    }

    #[test]
    fn the_table_shows_problems() {
        let text = table(&example());
        for word in
            ["n1", "INSECURE", "NONE", "s0 is splitting", "follower", "installing, 1 of 9 MiB left"]
        {
            assert!(text.contains(word), "{word} is missing in\n{text}");
        }
        assert!(text.contains("home east  survives the loss of a region"), "{text}");
        assert!(!text.contains(" \n"), "trailing spaces in\n{text}");
    }
}
