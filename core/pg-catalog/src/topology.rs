//! `shardforge_nodes`, `shardforge_shards` and `shardforge_replicas`: the topology as this node has it.
//! `shardforge_alarms`: the problems that this node has found.
//!
//! A role without the privileges of `pg_read_all_stats` gets no rows.

use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::id::{NodeId, ShardId};
use shardforge_kv::recovery::error::DatabaseError;
use shardforge_kv::shard::topology::{NodeRecord, Replicas, ShardRecord};
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::security::READ_ALL_STATS;
use shardforge_value::datum::Row;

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
            .done()
    };
    if_permitted(source, topology.members().map(node))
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
