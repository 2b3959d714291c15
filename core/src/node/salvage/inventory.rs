//! Lists the replicas in the data directory of an offline node.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::node::identity::ClusterRecord;
use crate::node::shared::Shared;
use crate::node::wiring::store::OutboxStore;
use shardforge_base::codec::CodecError;
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{ClusterId, NodeId, ShardId};
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::raft::{ApplyEntry, ApplyPayload, Membership, RecoveredLog};
use shardforge_kv::replica::command::{Command, Part};
use shardforge_kv::replica::machine::Machine;
use shardforge_kv::shard::merge::Merge;
use shardforge_kv::shard::split::Split;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::storage::log::{EntryKind, LogEntry, LogPosition, RecoveredGroup};

/// What one surviving node has.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Inventory {
    /// The node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    pub(super) version: ClusterVersion,
    /// The number of data shards that `init` has created.
    pub(super) first_shards: u32,
    /// The topology at the end of its log of the system shard.
    pub(super) topology: Topology,
    /// The highest term of its votes and entries.
    pub(super) term: u64,
    /// At or above the timestamps of its logs.
    pub(super) newest: Timestamp,
    /// The replicas whose store can be read.
    pub(super) replicas: BTreeMap<ShardId, Remains>,
}

/// A replica, as it would be after it has applied its whole log.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Remains {
    pub(super) last: LogPosition,
    /// Whether it has all entries that it has acknowledged.
    pub(super) is_whole: bool,
    pub(super) voters: Vec<BTreeSet<NodeId>>,
    /// The split that has retired the shard.
    pub(super) split: Option<Split>,
    /// The merge for which the shard is frozen.
    pub(super) merge: Option<Merge>,
    /// The newest commit in the log.
    pub(super) written: Option<Timestamp>,
}

/// The logs and stores of an offline node.
pub(in super::super) struct Directory {
    pub(in super::super) groups: BTreeMap<ShardId, RecoveredGroup>,
    pub(in super::super) stores: Vec<ShardId>,
}

/// A replica whose store is open.
pub(super) struct Opened {
    pub(super) machine: Rc<Machine>,
    /// The entries that the store has not applied.
    pub(super) tail: Vec<ApplyEntry>,
}

pub(super) fn store_of(shared: &Shared, shard: ShardId) -> OutboxStore {
    OutboxStore { outbox: shared.outbox.clone(), shard, condition: Rc::default() }
}

pub(super) fn cluster_of(shared: &Shared) -> Result<ClusterRecord, String> {
    let cluster = shared.membership.borrow().cluster.clone();
    cluster.ok_or_else(|| "the data directory belongs to no cluster".to_owned())
}

fn to_apply(entry: &LogEntry) -> Result<ApplyEntry, CodecError> {
    let payload = match entry.kind {
        EntryKind::COMMAND => ApplyPayload::Command(entry.payload.clone()),
        EntryKind::MEMBERSHIP => ApplyPayload::Membership(Membership::from_bytes(&entry.payload)?),
        EntryKind(_) => ApplyPayload::Blank,
    };
    Ok(ApplyEntry { position: entry.position, payload })
}

/// Opens a replica. Returns `None` if it is removed or damaged.
pub(super) async fn open(shared: &Shared, shard: ShardId, log: &RecoveredLog) -> Option<Opened> {
    log.vote.filter(|_| !log.record.is_removed)?;
    let store = store_of(shared, shard);
    let held = store.open().await.ok()?;
    let machine = Machine::load(shard, &store.meta().await.ok()?).ok()?;
    let applied = machine.applied_position();
    if !log.goes_on_after(applied.map(|at| at.index)) || held && applied.is_none() {
        return None;
    }
    // A log that lacks the applied entry is older than the store.
    let first = match applied.filter(|at| Some(*at) != log.purged) {
        Some(at) => log
            .entries
            .iter()
            .position(|entry| entry.position == at)
            .map_or(log.entries.len(), |found| found + 1),
        None => 0,
    };
    let tail = log.entries[first..].iter().map(to_apply).collect::<Result<_, _>>().ok()?;
    Some(Opened { machine, tail })
}

/// Returns the newest timestamp at which a log writes rows.
fn newest_write(log: &RecoveredLog) -> Option<Timestamp> {
    let commands = log.entries.iter().filter(|entry| entry.kind == EntryKind::COMMAND);
    let parts = commands
        .flat_map(|entry| Command::decode(&entry.payload))
        .flat_map(|command| command.parts);
    let times = parts.filter_map(|part| match part {
        Part::Commit { at, .. }
        | Part::Prepare { at, .. }
        | Part::Ingest { at, .. }
        | Part::Spill { at, .. } => Some(at),
        _ => None, // it writes no rows
    });
    times.max()
}

/// Lists the replicas. No store and no log of a replica changes. The error is a sentence for the operator.
pub(in super::super) async fn take_inventory(
    shared: &Shared,
    directory: &Directory,
) -> Result<Inventory, String> {
    let cluster = cluster_of(shared)?;
    let mut inventory = Inventory {
        node: shared.me(),
        cluster: cluster.id,
        version: shared.membership.borrow().version,
        first_shards: cluster.data_shards,
        topology: cluster.topology(),
        term: 0,
        newest: Timestamp::ZERO,
        replicas: BTreeMap::new(),
    };
    for (shard, group) in &directory.groups {
        let log = RecoveredLog::from_group(group).map_err(|error| format!("{shard}: {error}"))?;
        inventory.term = inventory.term.max(log.vote.map_or(0, |vote| vote.term));
        let Some(Opened { machine, tail }) = open(shared, *shard, &log).await else { continue };
        // Only the state in memory changes.
        tail.chunks(1).for_each(|entry| drop(machine.apply(entry)));
        // A new replica may have received nothing yet.
        let Some(last) = machine.applied_position() else { continue };
        let written = newest_write(&log);
        let newest =
            written.unwrap_or_default().max(machine.threshold()).max(machine.oracle_limit());
        inventory.newest = inventory.newest.max(newest);
        inventory.term = inventory.term.max(last.term);
        if let Some(topology) = machine.topology() {
            inventory.topology = Topology::clone(&topology);
        }
        let remains = Remains {
            last,
            is_whole: !log.suspect && log.record.since <= last.index,
            voters: machine.applied().membership.membership.voters,
            split: machine.retirement().map(|retirement| retirement.split),
            merge: machine.frozen().map(|freeze| freeze.merge),
            written,
        };
        inventory.replicas.insert(*shard, remains);
    }
    Ok(inventory)
}
