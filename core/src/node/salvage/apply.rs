//! Changes the data directory of an offline node according to a plan. After a crash it can run again with the same plan.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::inventory::{Directory, Inventory, Opened, cluster_of, open, store_of};
use super::plan::{Loss, SalvagePlan, ShardSalvage};
use crate::node::boot::meta;
use crate::node::identity::{ClusterRecord, KEY_CLUSTER};
use crate::node::replicas;
use crate::node::shared::Shared;
use crate::node::wiring::store::OutboxStore;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::mvcc::read::{expect_rows, scan_at};
use shardforge_kv::mvcc::version::{self, VersionHeader};
use shardforge_kv::raft::{
    ApplyEntry, ApplyPayload, Ballot, MemberInfo, Membership, RecoveredLog, ReplicaRecord,
};
use shardforge_kv::replica::command::{Command, Part, VersionWrite};
use shardforge_kv::replica::machine::Machine;
use shardforge_kv::replica::periods::ClockPeriod;
use shardforge_kv::replica::ports::StoreHandle;
use shardforge_kv::shard::map::FIRST_EPOCH;
use shardforge_kv::storage::log::{LogPosition, LogRecord, NODE};
use shardforge_kv::storage::port::{Family, StorageError};
use shardforge_sql::store::numbers::{NUMBER_TABLES, skip_numbers};

/// Applies the plan of these inventories. The error is a sentence for the operator.
pub(in super::super) async fn apply(
    shared: &Shared,
    directory: &Directory,
    inventories: &[Inventory],
) -> Result<(), String> {
    let plan = SalvagePlan::of(inventories)?;
    let me = shared.me();
    let cluster = cluster_of(shared)?;
    let is_own = |inventory: &Inventory| {
        inventory.node == me && [inventory.cluster, plan.cluster].contains(&cluster.id)
    };
    let Some(local_inventory) = inventories.iter().find(|inventory| is_own(inventory)) else {
        return Err(format!("the inventory of this data directory, of {me}, is missing"));
    };
    let mut kept = Vec::new();
    for salvage in plan.shards.iter().filter(|salvage| salvage.node == me) {
        let added = first_added(&plan, salvage);
        let ends = [salvage.last, Some(LogPosition { index: added.index + 1, ..added })];
        kept.push((salvage, open_unchanged(shared, directory, salvage.shard, ends).await?));
    }

    let first: BTreeSet<ShardId> = cluster.shard_map().first_shards().collect();
    let mut others = first.clone();
    others.extend(directory.groups.keys().chain(&directory.stores));
    others.retain(|shard| kept.iter().all(|(salvage, _)| salvage.shard != *shard));
    for shard in &others {
        let ends = [local_inventory.replicas.get(shard).map(|remains| remains.last), None];
        open_unchanged(shared, directory, *shard, ends).await?;
    }
    let record = ClusterRecord { id: plan.cluster, ..cluster };
    shared.persist(NODE, vec![meta(KEY_CLUSTER, &record)]).await;
    for shard in others {
        // Without a tombstone the next start would create an empty voter for a shard of `init`.
        let records = match first.contains(&shard) {
            true => replicas::tombstone(vote(0), 0),
            false => vec![LogRecord::GroupRemoved],
        };
        shared.persist(shard, records).await;
        replicas::drop_store(shared, shard).await;
    }
    // The system shard is the last one, so a new plan finds a loss as long as this one is not complete.
    for (salvage, opened) in kept.into_iter().rev() {
        let result = keep(shared, &plan, salvage, opened).await;
        result.map_err(|error| format!("{}: {error}", salvage.shard))?;
    }
    Ok(())
}

fn vote(term: u64) -> Ballot {
    Ballot { term, node: NodeId::default(), committed: false }
}

/// Returns the position of the first of the two entries that a recovery adds to a shard.
fn first_added(plan: &SalvagePlan, salvage: &ShardSalvage) -> LogPosition {
    LogPosition { term: plan.term, index: salvage.last.map_or(0, |last| last.index) + 1 }
}

/// Opens a replica, if it exists. Fails unless its log has one of two ends: that of the inventory, or that after the plan.
async fn open_unchanged(
    shared: &Shared,
    directory: &Directory,
    shard: ShardId,
    ends: [Option<LogPosition>; 2],
) -> Result<Option<Opened>, String> {
    let log = directory.groups.get(&shard).and_then(|group| RecoveredLog::from_group(group).ok());
    let opened = open(shared, shard, &log.unwrap_or_default()).await;
    let last = opened.as_ref().and_then(|opened| {
        opened.tail.last().map(|entry| entry.position).or(opened.machine.applied_position())
    });
    if !ends.contains(&last) {
        return Err(format!(
            "the replica of {shard} has changed since the inventory of this node was taken"
        ));
    }
    Ok(opened.filter(|_| last.is_some()))
}

/// Applies the whole log of a replica to its store, and makes it the only voter.
async fn keep(
    shared: &Shared,
    plan: &SalvagePlan,
    salvage: &ShardSalvage,
    opened: Option<Opened>,
) -> Result<(), StorageError> {
    let shard = salvage.shard;
    let store = store_of(shared, salvage.shard);

    // A shard without a surviving replica begins with an empty store.
    let Opened { machine, tail } = match opened {
        Some(opened) => opened,
        None => {
            store.recreate().await?;
            let machine = Machine::load(shard, &[]);
            Opened { machine: machine.map_err(|_| StorageError::Missing)?, tail: Vec::new() }
        }
    };

    // Apply the rest of the log, whether it was committed or not.
    let write = |entries: &[ApplyEntry]| {
        machine.apply(entries).0.into_iter().for_each(|batch| store.write(batch))
    };
    tail.chunks(limit::APPEND_ENTRIES_MAX).for_each(write);

    // Add two entries: the new membership and a command of the new term. An earlier run may have applied them.
    let added = first_added(plan, salvage);
    let last = LogPosition { index: added.index + 1, ..added };
    if machine.applied_position() != Some(last) {
        let parts = if shard == SYSTEM_SHARD {
            system_parts(&store, &machine, plan, salvage).await?
        } else {
            Vec::new()
        };
        let command = Command { term: plan.term, epoch: FIRST_EPOCH, parts }.encode();
        let members = [(shared.me(), MemberInfo::default())].into();
        let alone = Membership { voters: vec![[shared.me()].into()], members };
        store.write(machine.revive());
        write(&[
            ApplyEntry { position: added, payload: ApplyPayload::Membership(alone) },
            ApplyEntry { position: last, payload: ApplyPayload::Command(command) },
        ]);
    }

    // Make the store durable before its log is purged.
    store.flush().await?;
    let record =
        ReplicaRecord { members: Some(machine.applied().membership), ..ReplicaRecord::default() };
    let vote = LogRecord::Vote(record.with_vote(vote(plan.term + 1)));
    // A replica with rows keeps a vote all the time, or else a start would drop its store.
    let end =
        salvage.last.map_or(LogRecord::GroupRemoved, |_| LogRecord::Truncate { from: added.index });
    let trusted = LogRecord::Trusted { last: Some(last) };
    shared.persist(shard, vec![end, LogRecord::Purge { up_to: last }, trusted]).await;
    // The vote file may be durable before the log.
    shared.persist(shard, vec![vote]).await;
    Ok(())
}

/// Returns the changes of the system shard: the topology, and numbers and timestamps that no surviving row uses.
async fn system_parts(
    store: &OutboxStore,
    machine: &Machine,
    plan: &SalvagePlan,
    salvage: &ShardSalvage,
) -> Result<Vec<Part>, StorageError> {
    // The lost entries may have had a jump.
    let uptime_ms = machine.clock_history().uptime_ms(machine.oracle_limit());
    let period = ClockPeriod { physical_ms: plan.at.unix_ms(), uptime_ms, clock_ms: None };
    let mut parts =
        vec![Part::Topology(plan.topology.encode()), Part::OraclePeriod(period, plan.at)];
    if salvage.loss == Loss::Nothing {
        return Ok(parts);
    }

    // Entries of the system shard may be lost. Read the newest rows of the counters and the sequences.
    let mut rows = BTreeMap::<Key, Bytes>::new();
    for table in NUMBER_TABLES {
        let mut rest = Some(table.span());
        while let Some(span) = rest {
            let request = scan_at(Family::Data, span, Timestamp::MAX, false, usize::MAX);
            let (found, resume, _) = expect_rows(store.read(request).await?);
            let decoded = found
                .into_iter()
                .filter_map(|(key, found)| Some((Key(key), version::decode(&found.value).ok()?)));
            rows.extend(
                decoded
                    .filter(|(_, value)| !value.header.tombstone)
                    .map(|(key, value)| (key, value.row)),
            );
            rest = resume;
        }
    }

    // Skip the numbers that the lost entries may have given out.
    let header =
        VersionHeader { schema: NUMBER_TABLES[0].index_ref().version, ..VersionHeader::default() };
    let write = |(key, row): (Key, Bytes)| VersionWrite {
        index: false,
        key,
        value: version::encode(header, &row),
    };
    let writes = skip_numbers(&rows).into_iter().map(write).collect();
    parts.push(Part::Commit { txn: TxnId::default(), at: plan.at, writes, client: None });
    Ok(parts)
}
