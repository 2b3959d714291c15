//! Replicated state of the spilled transactions of a shard.
//!
//! The `Meta` family has a record for each transaction and for each batch. The `Lock` family has the keys of each batch
//! that is not committed, so that its versions can be removed without a scan.
//!
//! # Invariants
//!
//! * The threshold of old versions is below the first batch of a transaction, or at least its commit timestamp. In
//!   between, the removal would treat a provisional version as visible.
//! * A record remains until the threshold has passed it. From then on the shard refuses late requests of its transaction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::marker::Marker;
use crate::mvcc::load;
use crate::mvcc::version::store_key;
use crate::mvcc::write::put_version;
use crate::replica::command::VersionWrite;
use crate::replica::gc::DeadVersions;
use crate::replica::request::LockMode;
use crate::storage::packed::PackedPairs;
use crate::storage::port::{Family, WriteBatch, WriteOp};
use crate::storage::provisional::{BatchState, BatchStates};
use shardforge_base::codec::{CodecError, from_versioned, to_versioned};
use shardforge_base::format;
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;

const RECORD: &[u8] = b"spill/";
const BATCH: &[u8] = b"batch/";

/// The phase of a spilled transaction in one shard.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum SpillPhase {
    /// It is running. The leader aborts it if its coordinator stops.
    #[default]
    Open,
    /// It waits for COMMIT PREPARED or ROLLBACK PREPARED.
    Detached,
    /// It is committed at this timestamp.
    Committed(Timestamp),
    /// It is aborted.
    Aborted,
}

/// A spilled transaction in one shard.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SpillRecord {
    /// The transaction.
    pub txn: TxnId,
    /// Its phase.
    pub phase: SpillPhase,
    /// No further batch at this timestamp or below it is accepted.
    pub last: Timestamp,
    /// The written tables, each with the descriptor version that its fence must accept.
    pub tables: BTreeMap<TableId, u32>,
    /// The number of written versions, by the first eight bytes of their keys.
    pub counts: BTreeMap<u64, u64>,
    /// Durable locks on what the transaction has read or locked. `None` before PREPARE TRANSACTION.
    pub guards: Option<Vec<(Span, LockMode)>>,
}

/// A replicated change of a spilled transaction. The log entry also contains the transaction and a timestamp.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum SpillChange {
    /// Adds a batch at the timestamp.
    Write {
        /// Its versions.
        writes: Vec<VersionWrite>,
        /// Their tables and descriptor versions.
        tables: BTreeMap<TableId, u32>,
    },
    /// Aborts the batches above this timestamp, up to that of the entry.
    Undo(Timestamp),
    /// Sets the durable locks.
    Guard(Vec<(Span, LockMode)>),
    /// Aborts the transaction.
    Abort,
    /// Removes the aborted batch at the timestamp, which has these keys.
    Purge(Vec<Key>),
    /// Like `Write`, for at least one row whose key has no version yet.
    Append(IndexRef, PackedPairs),
}

impl SpillChange {
    /// Returns an upper bound of the encoded size in bytes.
    pub(in crate::replica) fn size(&self) -> usize {
        match self {
            Self::Write { writes, .. } => {
                writes.iter().map(|w| w.key.0.len() + w.value.len() + 24).sum()
            }
            Self::Guard(guards) => {
                guards.iter().map(|(span, _)| span.start.0.len() + span.end.0.len() + 12).sum()
            }
            Self::Purge(keys) => keys.iter().map(|key| key.0.len() + 4).sum(),
            Self::Undo(_) | Self::Abort => 0,
            Self::Append(_, rows) => rows.len(),
        }
    }
}

#[derive(Debug, Default)]
struct Spilled {
    record: SpillRecord,
    /// The pending or committed batches.
    batches: BTreeSet<Timestamp>,
    /// The aborted batches that are still stored.
    aborted: BTreeSet<Timestamp>,
    /// The number of rollbacks to savepoints since the state was loaded.
    undos: u64,
}

impl Spilled {
    /// Returns the lowest timestamp at which a reader needs no states of these batches.
    fn plain_from(&self) -> Timestamp {
        match self.record.phase {
            SpillPhase::Committed(at) if self.aborted.is_empty() => at,
            SpillPhase::Aborted if self.aborted.is_empty() => Timestamp::ZERO,
            _ => Timestamp::MAX, // some batches are hidden
        }
    }

    /// Returns the threshold at which the record is removed.
    fn needed_until(&self) -> Timestamp {
        self.plain_from().max(self.record.last)
    }

    fn save(&self, out: &mut WriteBatch) {
        out.put(
            Family::Meta,
            record_key(self.record.txn),
            to_versioned(format::SPILL, &self.record),
        );
    }

    fn abort(&mut self, batches: Vec<Timestamp>, states: &mut BatchStates, out: &mut WriteBatch) {
        for at in batches {
            self.batches.remove(&at);
            self.aborted.insert(at);
            Arc::make_mut(states).insert(at, BatchState::Aborted);
            out.put(
                Family::Meta,
                batch_key(at),
                to_versioned(format::SPILL_BATCH, &(self.record.txn, true)),
            );
        }
    }

    fn abort_all(&mut self, states: &mut BatchStates, out: &mut WriteBatch) {
        (self.record.phase, self.record.guards) = (SpillPhase::Aborted, None);
        self.abort(self.batches.iter().copied().collect(), states, out);
    }

    fn add_batch(
        &mut self,
        at: Timestamp,
        keys: &impl serde::Serialize,
        states: &mut BatchStates,
        out: &mut WriteBatch,
    ) {
        out.put(Family::Lock, batch_key(at), to_versioned(format::SPILL_KEYS, keys));
        out.put(
            Family::Meta,
            batch_key(at),
            to_versioned(format::SPILL_BATCH, &(self.record.txn, false)),
        );
        self.batches.insert(at);
        Arc::make_mut(states).insert(at, BatchState::Pending(self.record.txn));
    }
}

/// The spilled transactions of a replica.
#[derive(Debug, Default)]
pub(in crate::replica) struct Spills {
    transactions: BTreeMap<TxnId, Spilled>,
    /// The transactions that are open or detached, or have aborted batches. Requests search only these.
    unfinished: BTreeSet<TxnId>,
    /// The last commit of a spilled transaction in each table.
    commits: BTreeMap<TableId, Timestamp>,
    states: BatchStates,
    /// Counts the batches whose versions were removed. It is not stored.
    pub(in crate::replica) purges: u64,
}

impl Spills {
    pub(in crate::replica) fn is_empty(&self) -> bool {
        self.transactions.is_empty()
    }

    pub(in crate::replica) fn states(&self) -> &BatchStates {
        &self.states
    }

    pub(in crate::replica) fn record(&self, txn: TxnId) -> Option<&SpillRecord> {
        self.transactions.get(&txn).map(|spilled| &spilled.record)
    }

    /// Returns the transactions that are open or detached, or have aborted batches.
    pub(in crate::replica) fn unfinished(&self) -> impl Iterator<Item = &SpillRecord> {
        self.unfinished.iter().filter_map(|txn| self.record(*txn))
    }

    /// Returns a number that changes when a transaction rolls back to a savepoint.
    pub(super) fn undos(&self, txn: TxnId) -> u64 {
        self.transactions.get(&txn).map_or(0, |spilled| spilled.undos)
    }

    /// Returns an aborted batch that is still stored.
    pub(super) fn next_aborted(&self) -> Option<(TxnId, Timestamp)> {
        self.unfinished
            .iter()
            .find_map(|txn| Some((*txn, *self.transactions.get(txn)?.aborted.first()?)))
    }

    /// Whether a read of a key's table at `at` depends on the states of batches. It must not use the row cache then.
    pub(in crate::replica) fn affect(&self, key: &Key, at: Timestamp) -> bool {
        if self.transactions.is_empty() {
            return false;
        }
        let table = table_of(key);
        self.commits.get(&table).is_some_and(|commit| at < *commit)
            || self.unfinished().any(|record| record.tables.contains_key(&table))
    }

    /// Applies a change.
    pub(in crate::replica) fn apply(
        &mut self,
        txn: TxnId,
        at: Timestamp,
        change: SpillChange,
        out: &mut WriteBatch,
    ) {
        // The batch may have been purged already.
        if matches!(change, SpillChange::Purge(_)) && !self.states.contains_key(&at) {
            return;
        }
        let spilled = self.transactions.entry(txn).or_default();
        spilled.record.txn = txn;
        spilled.record.last = spilled.record.last.max(at);
        match change {
            SpillChange::Write { writes, tables } => {
                let keys: Vec<&Key> = writes.iter().map(|write| &write.key).collect();
                spilled.add_batch(at, &keys, &mut self.states, out);
                for (table, version) in tables {
                    spilled.record.tables.entry(table).or_insert(version);
                }
                for VersionWrite { key, value, .. } in writes {
                    *spilled.record.counts.entry(place_of(&key)).or_default() += 1;
                    put_version(out, family_of_key(&key), &key.0, at, value);
                }
            }
            SpillChange::Append(place, rows) => {
                let keys: Vec<Key> =
                    load::rows(&rows).map(|(key, _)| Key(rows.share(key))).collect();
                spilled.add_batch(at, &keys, &mut self.states, out);
                spilled.record.tables.entry(place.table).or_insert(place.version);
                *spilled.record.counts.entry(place_of(&keys[0])).or_default() += 1; // no version becomes old
                out.ops.push(WriteOp::PutPacked(family_of_key(&keys[0]), rows));
            }
            SpillChange::Undo(above) => {
                let later = spilled.batches.range((Bound::Excluded(above), Bound::Unbounded));
                let undone = later.copied().take_while(|batch| *batch <= at).collect();
                spilled.undos += 1;
                spilled.abort(undone, &mut self.states, out);
            }
            SpillChange::Guard(guards) => spilled.record.guards = Some(guards),
            SpillChange::Abort => spilled.abort_all(&mut self.states, out),
            SpillChange::Purge(keys) => {
                self.purges += 1;
                assert!(spilled.aborted.remove(&at), "a batch that is not aborted was purged");
                for key in keys {
                    out.delete(family_of_key(&key), store_key(&key.0, at));
                }
                out.delete(Family::Lock, batch_key(at));
                out.delete(Family::Meta, batch_key(at));
                Arc::make_mut(&mut self.states).remove(&at);
            }
        }
        spilled.save(out);
        self.index(txn);
    }

    /// Applies the commit of a key at `at`, if the key is a marker.
    pub(in crate::replica) fn committed(
        &mut self,
        key: &Key,
        at: Timestamp,
        counts: &DeadVersions,
        out: &mut WriteBatch,
    ) {
        let Some((txn, marker)) = Marker::of(key) else { return };
        let Some(spilled) = self.transactions.get_mut(&txn) else { return };
        match marker {
            Marker::Detach => spilled.record.phase = SpillPhase::Detached,
            Marker::Abort => spilled.abort_all(&mut self.states, out),
            Marker::Commit => {
                (spilled.record.phase, spilled.record.guards) = (SpillPhase::Committed(at), None);
                for batch in &spilled.batches {
                    Arc::make_mut(&mut self.states).insert(*batch, BatchState::Committed(at));
                    out.delete(Family::Lock, batch_key(*batch));
                }
                for (place, count) in std::mem::take(&mut spilled.record.counts) {
                    counts.written_many(family_of_place(place), &place.to_be_bytes(), at, count);
                }
            }
        }
        spilled.save(out);
        self.index(txn);
    }

    /// Records that a transaction has placed a fence. It does not refuse the transaction's own batches, unless the fence
    /// `before` it did.
    pub(in crate::replica) fn fenced(
        &mut self,
        txn: TxnId,
        table: TableId,
        before: u32,
        fence: u32,
        out: &mut WriteBatch,
    ) {
        if let Some(spilled) = self.transactions.get_mut(&txn)
            && let Some(version) = spilled.record.tables.get_mut(&table)
            && before <= *version
        {
            *version = fence.max(*version);
            spilled.save(out);
        }
    }

    /// Updates `unfinished` and `commits` after a change of a transaction.
    fn index(&mut self, txn: TxnId) {
        let Some(spilled) = self.transactions.get(&txn) else { return };
        if spilled.plain_from() == Timestamp::MAX {
            self.unfinished.insert(txn);
        } else {
            self.unfinished.remove(&txn);
        }
        if let SpillPhase::Committed(at) = spilled.record.phase {
            for table in spilled.record.tables.keys() {
                let last = self.commits.entry(*table).or_default();
                *last = at.max(*last);
            }
        }
    }

    /// Returns the highest threshold up to `wanted` that these transactions allow.
    pub(in crate::replica) fn allowed_threshold(&self, wanted: Timestamp) -> Timestamp {
        let range = |spilled: &Spilled| {
            let first = spilled.batches.first().into_iter().chain(spilled.aborted.first()).min()?;
            Some((*first, spilled.plain_from()))
        };
        let ranges: BTreeSet<_> = self.transactions.values().filter_map(range).collect();
        ranges.into_iter().rev().fold(wanted, |allowed, (first, end)| {
            if (first..end).contains(&allowed) { first.previous() } else { allowed }
        })
    }

    /// Whether a record could be removed at this threshold.
    pub(in crate::replica) fn wants(&self, threshold: Timestamp) -> bool {
        self.transactions.values().any(|spilled| spilled.needed_until() <= threshold)
    }

    /// Removes the records that no reader above `threshold` needs. Their versions are ordinary ones from now on.
    pub(in crate::replica) fn expire(&mut self, threshold: Timestamp, out: &mut WriteBatch) {
        self.commits.retain(|_, at| threshold < *at);
        for (txn, spilled) in
            self.transactions.extract_if(.., |_, spilled| spilled.needed_until() <= threshold)
        {
            out.delete(Family::Meta, record_key(txn));
            for at in spilled.batches {
                Arc::make_mut(&mut self.states).remove(&at);
                out.delete(Family::Meta, batch_key(at));
            }
        }
    }

    /// Whether two states are the same for all requests above `threshold`.
    pub(in crate::replica) fn equals(&self, other: &Self, threshold: Timestamp) -> bool {
        let [our_state, other] = [self, other].map(|of| {
            let all = of
                .transactions
                .values()
                .map(|spilled| (&spilled.record, &spilled.batches, &spilled.aborted));
            let commits = of.commits.iter().filter(|(_, at)| threshold < **at);
            (Vec::from_iter(all), Vec::from_iter(commits), &of.unfinished, &of.states)
        });
        our_state == other
    }

    /// Whether a key of the `Meta` family belongs to this state.
    pub(in crate::replica) fn owns(key: &[u8]) -> bool {
        key.starts_with(RECORD) || key.starts_with(BATCH)
    }

    /// Loads the state from the `Meta` pairs of a store.
    pub(in crate::replica) fn load(pairs: &[(Bytes, Bytes)]) -> Result<Self, CodecError> {
        let mut all = Self::default();
        for (_, value) in pairs.iter().filter(|(key, _)| key.starts_with(RECORD)) {
            let record: SpillRecord = from_versioned(format::SPILL, value)?;
            all.transactions.insert(record.txn, Spilled { record, ..Spilled::default() });
        }
        for (key, value) in pairs {
            let Some(at) = key.strip_prefix(BATCH) else { continue };
            let (txn, is_aborted): (TxnId, bool) = from_versioned(format::SPILL_BATCH, value)?;
            let (Ok(at), Some(spilled)) = (at.try_into(), all.transactions.get_mut(&txn)) else {
                return Err(CodecError::Malformed("batch without a timestamp or a transaction"));
            };
            let at = Timestamp(u64::from_be_bytes(at));
            let (batches, state) = match spilled.record.phase {
                _ if is_aborted => (&mut spilled.aborted, BatchState::Aborted),
                SpillPhase::Committed(at) => (&mut spilled.batches, BatchState::Committed(at)),
                _ => (&mut spilled.batches, BatchState::Pending(txn)), // open or detached
            };
            batches.insert(at);
            Arc::make_mut(&mut all.states).insert(at, state);
        }
        let txns: Vec<TxnId> = all.transactions.keys().copied().collect();
        txns.into_iter().for_each(|txn| all.index(txn));
        Ok(all)
    }
}

fn record_key(txn: TxnId) -> Bytes {
    [RECORD, &Marker::Commit.key(txn).0].concat().into()
}

pub(super) fn batch_key(at: Timestamp) -> Bytes {
    [BATCH, &at.0.to_be_bytes()].concat().into()
}

/// Returns the identifiers of table and index at the start of a key, as one number.
fn place_of(key: &Key) -> u64 {
    key.0.first_chunk().map_or(0, |head| u64::from_be_bytes(*head))
}

/// Returns the table of a key.
pub(in crate::replica) fn table_of(key: &Key) -> TableId {
    TableId(key.0.first_chunk().map_or(0, |head| u32::from_be_bytes(*head)))
}

fn family_of_place(place: u64) -> Family {
    if place & u64::from(u32::MAX) == 0 { Family::Data } else { Family::Index }
}

pub(super) fn family_of_key(key: &Key) -> Family {
    family_of_place(place_of(key))
}
