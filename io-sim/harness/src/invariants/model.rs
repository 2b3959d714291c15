//! The state of the model: all versions of each shard, and the commits and reads of the whole cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use bytes::Bytes;
use shardforge_core::base::id::{NodeId, ShardId, TableId, TxnId};
use shardforge_core::base::key::{HashRange, Key, Span};
use shardforge_core::base::timestamp::Timestamp;
use shardforge_core::mvcc::version::{self, VersionHeader};
use shardforge_core::replica::spill::{Marker, SpillPhase};
use shardforge_core::shard::merge::Merge;
use shardforge_core::shard::topology::Topology;

use crate::finding::Violation;

pub(super) type Verdict = Result<(), Violation>;

/// Returns the violation of a checker unless a condition holds.
macro_rules! ensure {
    ($holds:expr, $checker:ident, $($what:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::finding::Violation::new($crate::finding::Checker::$checker, format!($($what)+)));
        }
    };
}
pub(super) use ensure;

/// The state of a version in its shard.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fate {
    Committed(Timestamp),
    /// It is a row of a bulk load. It counts as committed.
    Loaded,
    Intent,
    /// It is in a batch of this spilled transaction.
    Pending(TxnId),
    Aborted,
}

/// A version that a shard has had at some time.
#[derive(Clone)]
pub(super) struct Written {
    /// The timestamp under which it is stored.
    pub(super) at: Timestamp,
    pub(super) value: Bytes,
    pub(super) fate: Fate,
    /// The index of the log entry that has written it.
    pub(super) added: u64,
    /// The index of the entry that has set its fate.
    pub(super) decided: u64,
    /// The index of the entry that has deleted it. The removal of old versions has no entry.
    pub(super) deleted: Option<u64>,
}

impl std::fmt::Debug for Written {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = if self.is_live() { "row" } else { "tombstone" };
        write!(
            f,
            "{kind} at {} from entry {} ({:?} in {})",
            self.at, self.added, self.fate, self.decided
        )
    }
}

impl Written {
    pub(super) fn is_live(&self) -> bool {
        !version::is_tombstone(&self.value)
    }

    /// Whether it is in a store with this applied index, unless it is old.
    pub(super) fn is_stored(&self, applied: u64) -> bool {
        self.added <= applied && self.deleted.is_none_or(|deleted| applied < deleted)
    }

    /// Whether a shard may name it by this timestamp.
    pub(super) fn is_named(&self, at: Timestamp) -> bool {
        self.at == at || self.fate == Fate::Committed(at)
    }
}

/// A spilled transaction in one shard.
#[derive(Clone, Default)]
pub(super) struct Spill {
    pub(super) phase: SpillPhase,
    /// The highest timestamp of its changes.
    pub(super) last: Timestamp,
    /// The keys of the batches that are not aborted.
    pub(super) batches: BTreeMap<Timestamp, Vec<Key>>,
    /// Its prepared marker.
    pub(super) marker: Option<(Timestamp, Marker)>,
}

/// One shard after the newest entry that any replica has applied.
#[derive(Clone, Default)]
pub(super) struct Shard {
    pub(super) hashes: Option<HashRange>,
    pub(super) applied: u64,
    /// The versions of each key in the order of their timestamps.
    pub(super) rows: BTreeMap<Bytes, Vec<Written>>,
    pub(super) intents: BTreeMap<Timestamp, Vec<Key>>,
    pub(super) spills: BTreeMap<TxnId, Spill>,
    /// The index of the last entry that has changed the versions of each transaction.
    pub(super) writers: BTreeMap<TxnId, u64>,
    pub(super) fences: BTreeMap<TableId, u32>,
    pub(super) removed_fences: BTreeSet<TableId>,
    /// The highest threshold of any replica.
    pub(super) threshold: Timestamp,
    /// The highest timestamp that any replica has taken for closed.
    pub(super) closed: Timestamp,
    /// The lowest index with which a leader has closed each timestamp.
    pub(super) closings: BTreeMap<Timestamp, u64>,
    /// The shards from which a split or a merge has created it.
    pub(super) parents: Vec<ShardId>,
    /// The merge for which it has last applied a freeze and no thaw, and the index of that entry.
    pub(super) frozen: Option<(Merge, u64)>,
    pub(super) is_retired: bool,
}

impl Shard {
    pub(super) fn hashes(&self) -> HashRange {
        self.hashes.unwrap_or(HashRange::ALL)
    }

    pub(super) fn versions(&self, key: &[u8]) -> &[Written] {
        self.rows.get(key).map_or(&[], Vec::as_slice)
    }

    pub(super) fn within(&self, span: &Span) -> impl Iterator<Item = (&Bytes, &Vec<Written>)> {
        self.rows.range::<Bytes, _>(&span.start.0..(&span.end.0).max(&span.start.0))
    }

    /// Whether a version equals no version: it is a tombstone that a store may have removed.
    pub(super) fn is_void(&self, version: Option<&Written>) -> bool {
        version.is_none_or(|version| !version.is_live() && version.at <= self.threshold)
    }
}

/// The attempt of a transaction to commit at one timestamp.
#[derive(Default)]
pub(super) struct Attempt {
    pub(super) txn: TxnId,
    /// The number of written keys in each part that was ever prepared, without markers.
    pub(super) pieces: BTreeMap<u32, usize>,
    /// The shards of these parts.
    pub(super) shards: Vec<ShardId>,
    /// Set when all parts are prepared, or when a shard removes one.
    pub(super) is_committed: Option<bool>,
}

/// Keys whose versions up to a timestamp must not change any more, except by the reader.
pub(super) struct Promise {
    pub(super) span: Span,
    pub(super) hashes: HashRange,
    pub(super) reader: Option<TxnId>,
}

/// The table and the index at the start of a key.
pub(super) type Place = u64;

/// The model of a cluster.
#[derive(Default)]
pub(super) struct Model {
    pub(super) shards: BTreeMap<ShardId, Shard>,
    pub(super) topology: Topology,
    pub(super) time: super::time::TimeModel,
    pub(super) attempts: BTreeMap<Timestamp, Attempt>,
    /// The commit timestamp of each transaction, or `None` if its coordinator has reported a failure.
    pub(super) outcomes: BTreeMap<TxnId, Option<Timestamp>>,
    /// Whether a shard has committed or aborted the batches of each spilled transaction.
    pub(super) spill_outcomes: BTreeMap<TxnId, SpillPhase>,
    /// The keys of each attempt, with their hashes.
    pub(super) changes: BTreeMap<(Place, Timestamp), BTreeMap<Key, u16>>,
    pub(super) promises: BTreeMap<(Place, Timestamp), Vec<Promise>>,
    /// The spans and timestamps of the promises of the current response.
    pub(super) new_promises: Vec<(Span, Timestamp)>,
    /// The tables and indexes that a shard has removed. Caches may still have their rows.
    pub(super) dropped: BTreeSet<Place>,
    /// The first timestamp of each running transaction.
    pub(super) snapshots: BTreeMap<TxnId, Timestamp>,
    /// The highest timestamp that the system shard has returned as unused.
    pub(super) unused: Timestamp,
    /// The same for each node, while it has counted as live.
    pub(super) unused_by: BTreeMap<NodeId, Timestamp>,
    /// The number of the last request of each node, in any of its processes.
    pub(super) last_requests: BTreeMap<NodeId, u64>,
    pub(super) oracle_limit: Timestamp,
    /// The first and the last timestamp that was granted with each version of the catalog.
    pub(super) grants: BTreeMap<u64, [Timestamp; 2]>,
    pub(super) catalog_changes: BTreeSet<Timestamp>,
    /// The versions of counters whose numbers a node uses.
    pub(super) used_blocks: BTreeSet<(Key, Timestamp)>,
}

impl Model {
    /// Whether all parents of a shard have closed a timestamp. It then needs no entry of the shard, even if a leader closes it again.
    pub(super) fn inherits_closed(&self, id: ShardId, at: Timestamp) -> bool {
        let has_closed = |parent: &ShardId| {
            self.shards[parent].closings.range(at..).next().is_some()
                || self.inherits_closed(*parent, at)
        };
        let parents = &self.shards[&id].parents;
        !parents.is_empty() && parents.iter().all(has_closed)
    }

    pub(super) fn shard(&mut self, id: ShardId) -> &mut Shard {
        self.shards.entry(id).or_default()
    }

    pub(super) fn is_committed(&self, at: Timestamp) -> bool {
        self.attempts.get(&at).is_some_and(|attempt| attempt.is_committed == Some(true))
    }

    /// Whether reads of a key can be compared with the model.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        is_row(key) && !self.dropped.contains(&place_of(key))
    }

    /// Returns the committed writes to a span in a period, the newest ones first.
    pub(super) fn changes<'a>(
        &'a self,
        span: &'a Span,
        hashes: HashRange,
        period: RangeInclusive<Timestamp>,
    ) -> impl Iterator<Item = (Timestamp, &'a Key)> {
        let place = place_of(&span.start.0);
        let is_valid = !period.is_empty() && !span.is_empty() && self.covers(&span.start.0);
        let attempts =
            is_valid.then(|| self.changes.range((place, *period.start())..=(place, *period.end())));
        let all = attempts.into_iter().flatten().rev().flat_map(move |((_, at), keys)| {
            let keys = keys.range::<Key, _>(&span.start..&span.end);
            keys.filter(move |(_, hash)| hashes.contains(**hash)).map(move |(key, _)| (*at, key))
        });
        all.filter(move |(at, _)| self.is_committed(*at))
    }
}

pub(super) fn place_of(key: &[u8]) -> Place {
    key.first_chunk().map_or(0, |head| u64::from_be_bytes(*head))
}

pub(super) fn table_of(key: &[u8]) -> TableId {
    TableId((place_of(key) >> 32) as u32)
}

/// Whether a key belongs to a table. Markers and the keys of table locks do not.
pub(super) fn is_row(key: &[u8]) -> bool {
    table_of(key) != TableId(0)
}

pub(super) fn header_of(value: &[u8]) -> VersionHeader {
    version::split(value).map(|(header, _)| header).unwrap_or_default()
}

/// Returns a key in a form that can be displayed.
pub(super) fn shown(key: &[u8]) -> Key {
    key.to_vec().into()
}
