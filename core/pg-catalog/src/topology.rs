//! `shardforge_nodes`, `shardforge_shards` and `shardforge_replicas`: the topology as this node has it.
//! `shardforge_alarms`: the problems that this node has found.
//!
//! A role without the privileges of `pg_read_all_stats` gets no rows of these. Each role can find the nodes that accept
//! clients, in `shardforge_ready_nodes` and `yb_servers()`.

use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::error::SqlError;
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::id::{NodeId, ShardId};
use shardforge_kv::recovery::error::DatabaseError;
use shardforge_kv::shard::topology::{NodeRecord, NodeState, Replicas, ShardRecord};
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::security::READ_ALL_STATS;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

/// Returns the rows if the role may see them. They are collected, because the topology can change during a pause.
fn if_permitted(source: &Source<'_>, rows: impl Iterator<Item = Row>) -> std::vec::IntoIter<Row> {
    let authority = source.context.authority(&source.catalog);
    let is_permitted = authority.reaches(READ_ALL_STATS, Reach::Privileges);
    if is_permitted { rows.collect() } else { Vec::new() }.into_iter()
}

pub(crate) fn nodes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let services = &source.context.services;
    let (topology, reports) = services.config.node_services.topology();
    let node = |(id, record): (NodeId, &NodeRecord)| {
        let line = source.line().text("node", &id.to_string());
        line.text("state", &record.state.to_string())
            .bool("is_live", reports.is_live(id))
            .bool("is_self", id == services.config.node)
            .text("zone", &record.zone)
            .text("sql_address", &record.member.sql_addr)
            .text("peer_address", &record.member.peer_addr)
            .text("region", &record.region)
            .bool("is_home", topology.home.is_some() && !topology.is_away(id))
            .set(
                "load_percent",
                reports
                    .load_percents
                    .get(&id)
                    .map_or(Datum::Null, |percent| Datum::Int4((*percent).into())),
            )
            .done()
    };
    if_permitted(source, topology.members().map(node))
}

/// A node that accepts new clients.
struct ReadyNode {
    id: NodeId,
    host: String,
    port: u16,
    sessions: u32,
    record: NodeRecord,
}

/// Returns the host and the port of an address. An IPv6 address loses its brackets.
fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

fn find_ready(context: &ExecContext) -> Vec<ReadyNode> {
    let (topology, reports) = context.services.config.node_services.topology();
    let ready = |id: NodeId| {
        let record = topology.nodes.get(&id)?;
        let sessions = *reports.sessions.get(&id).filter(|_| reports.is_live(id))?;
        let (host, port) = host_and_port(&record.member.sql_addr)?;
        // A node that listens on all its addresses can be reached where its peers reach it.
        let listens_on_all = matches!(host, "0.0.0.0" | "::");
        let for_peers = host_and_port(&record.member.peer_addr).filter(|_| listens_on_all);
        let host = for_peers.map_or(host, |(peer_host, _)| peer_host).to_owned();
        Some(ReadyNode { id, host, port, sessions, record: record.clone() })
    };
    topology.in_state(NodeState::Active).filter_map(ready).collect()
}

pub(crate) fn ready_nodes(source: &Source<'_>) -> impl Iterator<Item = Row> {
    find_ready(source.context).into_iter().map(|node| {
        let line = source.line().text("node", &node.id.to_string());
        line.text("host", &node.host)
            .int4("port", node.port.into())
            .int4("sessions", i32::try_from(node.sessions).unwrap_or(i32::MAX))
            .text("region", &node.record.region)
            .text("zone", &node.record.zone)
            .done()
    })
}

/// `yb_servers`, by which the drivers of YugabyteDB spread their connections. They need a name at each level of a place.
pub(crate) fn servers(context: &ExecContext) -> Result<Datum, SqlError> {
    let named = |name: &str| Datum::text(if name.is_empty() { "default" } else { name });
    let row = |node: ReadyNode| {
        [
            Datum::text(&node.host),
            Datum::Int8(node.port.into()),
            Datum::Int8(node.sessions.into()),
            Datum::text("primary"),
            Datum::text("shardforge"),
            named(&node.record.region),
            named(&node.record.zone),
            Datum::text(&node.host),
            Datum::text(&node.id.to_string()),
        ]
    };
    Ok(Datum::array(DataType::Unknown, find_ready(context).into_iter().flat_map(row).collect()))
}

pub(crate) fn shards(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let services = &source.context.services;
    let (topology, reports) = services.config.node_services.topology();
    let shard = |(id, record): (&ShardId, &ShardRecord)| {
        let voters = i32::try_from(record.settled.voters.len()).unwrap_or(i32::MAX);
        let mut line = of_shard(source, *id).int4("voters", voters);
        let leader = services.source.router().cache().leader(*id);
        let has_majority = record.has_majority(|node| reports.is_live(node));
        if let Some(leader) = leader.filter(|leader| has_majority && reports.is_live(*leader)) {
            line = line.text("leader", &leader.to_string());
        }
        if let Some(bytes) = reports.bytes.get(id) {
            line = line.int8("bytes", i64::try_from(*bytes).unwrap_or(i64::MAX));
        }
        if let Some(hashes) =
            services.source.router().cache().map().hashes(*id).filter(|_| *id != SYSTEM_SHARD)
        {
            line =
                line.int4("first_hash", hashes.first.into()).int4("last_hash", hashes.last.into());
        }
        if let Some(rate) = reports.requests_per_s.get(id) {
            line = line.int8("requests_per_s", (*rate).into());
        }
        if let Some(moving) = &record.moving {
            line = line.text("move_reason", &moving.reason.to_string());
        }
        line.bool("is_moving", record.moving.is_some())
            .bool("is_splitting", topology.split_of(*id).is_some())
            .bool("is_merging", topology.is_merging(*id))
            .done()
    };
    if_permitted(source, topology.shards.iter().map(shard))
}

pub(crate) fn alarms(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let services = &source.context.services;
    let alarm = |alarm: &DatabaseError| {
        let line = source.line().text("node", &services.config.node.to_string());
        line.text("family", alarm.family().name()).text("message", &alarm.context).done()
    };
    if_permitted(source, services.config.node_services.alarms().iter().map(alarm))
}

pub(crate) fn replicas(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let (topology, _) = source.context.services.config.node_services.topology();
    if_permitted(
        source,
        topology.shards.iter().flat_map(|(id, shard)| replicas_of(source, *id, shard)),
    )
}

fn of_shard(source: &Source<'_>, shard: ShardId) -> RowBuilder {
    RowBuilder::nulls(source.view).int4("shard", i32::try_from(shard.0).unwrap_or(i32::MAX))
}

fn replicas_of(source: &Source<'_>, shard: ShardId, record: &ShardRecord) -> Vec<Row> {
    let line = |node: NodeId| {
        let role = |of: &Replicas| match (of.voters.contains(&node), of.learners.contains(&node)) {
            (true, _) => "voter",
            (false, true) => "learner",
            (false, false) => "none",
        };
        let now = role(&record.settled);
        let then = role(record.target());
        let line = of_shard(source, shard).text("node", &node.to_string()).text("role", now);
        if now == then { line.done() } else { line.text("moving_to", then).done() }
    };
    record.holders().into_iter().map(line).collect()
}
