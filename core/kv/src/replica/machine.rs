//! The replicated state machine of a shard: turns committed commands into write batches, with the same result on
//! every replica.
//!
//! Fences, intents, the oracle's limit and dead nodes are kept in memory as well, because requests need them at once. They are
//! stored in the `Meta` family, in the same batch as the data and the applied position.
//!
//! # Invariants
//!
//! * The state in memory is the state that a restart would load once all returned batches are written.
//! * The applied position never moves back.

use std::cell::OnceCell;
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::command::{Command, Part, VersionWrite};
use super::gc::DeadVersions;
use super::identity::IdentityChanges;
use super::intent::{Intents, PreparedPart};
use super::periods::ClockHistory;
use super::row_cache::Newest;
use super::spill::{SpillChange, Spills};
use crate::mvcc::load;
use crate::mvcc::version;
use crate::mvcc::write::put_version;
use crate::raft::{AppliedState, ApplyAnswer, ApplyEntry, ApplyPayload, StoredMembership};
use crate::shard::topology::Topology;
use crate::storage::log::LogPosition;
use crate::storage::port::{Family, WriteBatch, WriteOp};
use shardforge_base::codec::{CodecError, from_versioned, to_versioned};
use shardforge_base::format;
use shardforge_base::id::{Incarnation, IndexId, NodeId, ShardId, TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

mod cluster;
mod comparison;
mod fences;
mod merge;
mod split;

pub use merge::Freeze;
pub use split::Retirement;

const APPLIED: &[u8] = b"applied";
const MEMBERSHIP: &[u8] = b"membership";
const ORACLE_LIMIT: &[u8] = b"oracle/limit";
const CLOCK_HISTORY: &[u8] = b"oracle/periods";
const FENCE: &[u8] = b"fence/";
const DEAD: &[u8] = b"dead/";
const PREPARED: &[u8] = b"prepared/";
const THRESHOLD: &[u8] = b"threshold";
const TOPOLOGY: &[u8] = b"topology";

/// The fence of a table: descriptor versions below `version` are refused.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Fence {
    /// The lowest accepted descriptor version.
    pub version: u32,
    /// The transaction that placed it.
    pub owner: TxnId,
}

#[derive(Debug, Default)]
struct Replicated {
    applied: AppliedState,
    limit: Timestamp,
    clock_history: ClockHistory,
    fences: BTreeMap<TableId, Fence>,
    dead: BTreeMap<NodeId, Incarnation>,
    intents: Intents,
    spills: Spills,
    threshold: Timestamp,
    topology: Option<Rc<Topology>>,
    retirement: Option<Rc<Retirement>>,
    freeze: Option<Rc<Freeze>>,
    /// Set if a split or a merge has created the shard.
    inherited: Option<split::Inherited>,
}

/// Called with each applied decision that an incarnation of a node is dead.
pub type OnVerdict = Rc<dyn Fn(NodeId, Incarnation)>;

/// The state machine of one replica.
pub struct Machine {
    shard: ShardId,
    state: RefCell<Replicated>,
    newest: RefCell<Newest>,
    dead_versions: DeadVersions,
    commits: Cell<u64>,
    newest_write: Cell<Timestamp>,
    pub(super) identity_changes: IdentityChanges,
    on_verdict: RefCell<Option<OnVerdict>>,
    on_retirement: OnceCell<Box<dyn Fn()>>,
}

impl fmt::Debug for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machine").field("shard", &self.shard).field("state", &self.state).finish()
    }
}

impl Machine {
    /// Creates a machine from the `Meta` pairs of its store. A new replica has none.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if a pair cannot be decoded. The replica must then be rebuilt.
    pub fn load(shard: ShardId, pairs: &[(Bytes, Bytes)]) -> Result<Rc<Self>, CodecError> {
        Ok(Rc::new(Self {
            shard,
            state: RefCell::new(Replicated::load(pairs)?),
            newest: RefCell::default(),
            dead_versions: DeadVersions::default(),
            commits: Cell::new(0),
            newest_write: Cell::default(),
            identity_changes: IdentityChanges::default(),
            on_verdict: RefCell::default(),
            on_retirement: OnceCell::new(),
        }))
    }

    /// Replaces the state by the `Meta` pairs of an installed snapshot.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if a pair cannot be decoded. The state is then unchanged.
    pub fn reload(&self, pairs: &[(Bytes, Bytes)]) -> Result<(), CodecError> {
        let state = Replicated::load(pairs)?;
        let mut old = self.state.replace(state);
        old.intents.wake_all();
        self.newest.borrow_mut().stop();
        self.report_verdicts_since(&old.dead);
        Ok(())
    }

    /// Returns the applied position and membership from the `Meta` pairs of a store, without creating a machine.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if a pair cannot be decoded.
    pub fn applied_of(pairs: &[(Bytes, Bytes)]) -> Result<AppliedState, CodecError> {
        Ok(Replicated::load(pairs)?.applied)
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Returns the position of the last applied entry, and the membership at that position.
    pub fn applied(&self) -> AppliedState {
        self.state.borrow().applied.clone()
    }

    /// Returns the position of the last applied entry.
    pub fn applied_position(&self) -> Option<LogPosition> {
        self.state.borrow().applied.position
    }

    /// Returns the lowest timestamp of the intents without an outcome.
    pub fn oldest_prepared(&self) -> Option<Timestamp> {
        self.state.borrow().intents.oldest_prepared()
    }

    /// Returns the limit up to which the oracle may grant timestamps.
    pub fn oracle_limit(&self) -> Timestamp {
        self.state.borrow().limit
    }

    /// Returns the timestamp up to which old versions may be removed. Reads at or below it are refused.
    pub fn threshold(&self) -> Timestamp {
        self.state.borrow().threshold
    }

    /// Returns the threshold from the `Meta` pairs of a store, without creating a machine.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if a pair cannot be decoded.
    pub fn threshold_of(pairs: &[(Bytes, Bytes)]) -> Result<Timestamp, CodecError> {
        Ok(Replicated::load(pairs)?.threshold)
    }

    /// Returns the counts of old versions.
    pub fn dead_versions(&self) -> &DeadVersions {
        &self.dead_versions
    }

    /// Returns the number of commits and batches of bulk loads applied since the machine was loaded.
    pub fn commits(&self) -> u64 {
        self.commits.get()
    }

    /// Returns the highest timestamp of the commits, intents and bulk loads that were applied since the machine was loaded.
    pub(super) fn newest_write(&self) -> Timestamp {
        self.newest_write.get()
    }

    /// Counts a commit, an intent or a batch of a bulk load.
    fn count_commit(&self, at: Timestamp) {
        self.commits.update(|count| count + 1);
        self.newest_write.update(|newest| newest.max(at));
    }

    /// Passes the prepared transactions to a function.
    pub(super) fn with_intents<T>(&self, look: impl FnOnce(&mut Intents) -> T) -> T {
        look(&mut self.state.borrow_mut().intents)
    }

    /// Returns the transactions that have written before their commit.
    pub(super) fn spills(&self) -> Ref<'_, Spills> {
        Ref::map(self.state.borrow(), |state| &state.spills)
    }

    /// Returns the cache of newest versions.
    pub(super) fn newest(&self) -> &RefCell<Newest> {
        &self.newest
    }

    /// Applies committed entries in order. Returns the batches to write, in order, and one result for each entry.
    ///
    /// # Panics
    ///
    /// If a command cannot be decoded, or an index is not above the last applied one. A stopped replica is better
    /// than one that differs from the others.
    pub fn apply(&self, entries: &[ApplyEntry]) -> (Vec<WriteBatch>, Vec<ApplyAnswer>) {
        let mut batch = WriteBatch::default();
        let mut answers = Vec::with_capacity(entries.len());
        for entry in entries {
            answers.push(self.apply_one(entry, &mut batch));
        }
        let Some(last) = entries.last() else { return (Vec::new(), answers) };
        batch.put(Family::Meta, APPLIED, to_versioned(format::APPLIED_POSITION, &last.position));
        (vec![batch], answers)
    }

    fn apply_one(&self, entry: &ApplyEntry, batch: &mut WriteBatch) -> ApplyAnswer {
        {
            let applied = &mut self.state.borrow_mut().applied;
            let next = applied.position.is_none_or(|last| last.index < entry.position.index);
            assert!(next, "{} applied {:?} twice", self.shard, entry.position);
            applied.position = Some(entry.position);
            if let ApplyPayload::Membership(membership) = &entry.payload {
                let position = Some(entry.position);
                let membership = membership.clone();
                applied.membership = StoredMembership { position, membership };
                batch.put(Family::Meta, MEMBERSHIP, applied.membership.to_bytes());
            }
        }
        let ApplyPayload::Command(bytes) = &entry.payload else { return ApplyAnswer::Applied };
        let command = match Command::decode(bytes) {
            Ok(command) => command,
            Err(error) => panic!("{} cannot apply {:?}: {error}", self.shard, entry.position),
        };
        if command.term != entry.position.term || !self.accepts(&command.parts) {
            return ApplyAnswer::NotApplied;
        }
        for part in command.parts {
            self.apply_part(part, batch);
        }
        ApplyAnswer::Applied
    }

    fn apply_part(&self, part: Part, batch: &mut WriteBatch) {
        match part {
            Part::Commit { at, writes, .. } => {
                self.count_commit(at);
                self.note_newest(at, &writes);
                self.apply_marker(writes.first().map(|write| &write.key), at, batch);
                apply_versions(at, writes, batch);
            }
            Part::Prepare { txn, at, piece, writes, participants } => {
                self.count_commit(at);
                self.note_newest(at, &writes);
                let keys = writes.iter().map(|write| (write.index, write.key.clone())).collect();
                let prepared = PreparedPart { txn, piece, participants, keys, committed: false };
                let record = to_versioned(format::PREPARED, &prepared);
                apply_versions(at, writes, batch);
                batch.put(Family::Meta, prepared_key(at, piece), record);
                self.state.borrow_mut().intents.add(at, Rc::new(prepared));
            }
            Part::Settle { at, committed } => self.settle(at, committed, batch),
            Part::RemoveCommitted { transactions } => {
                let mut state = self.state.borrow_mut();
                for at in transactions {
                    if let Some(part) = state.intents.remove_committed(at) {
                        batch.delete(Family::Meta, prepared_key(at, part.piece));
                    }
                }
            }
            Part::Ingest { at, index, remember, rows, .. } => {
                self.count_commit(at);
                self.newest.borrow_mut().loaded(load::rows(&rows), at, remember);
                batch.ops.push(WriteOp::Load(family_of(index), load::span(&rows).into(), rows));
            }
            Part::OracleLimit(limit) => self.raise_limit(limit, batch),
            Part::OraclePeriod(period, limit) => {
                self.begin_period(period, batch);
                self.raise_limit(limit, batch);
            }
            Part::PlaceFence { table, version, txn } => {
                self.place_fence(table, version, txn, batch)
            }
            Part::RemoveFences(tables) => self.remove_fences(&tables, batch),
            Part::NodeDead { node, incarnation } => self.declare_dead(node, incarnation, batch),
            Part::RaiseThreshold { up_to, all } => self.raise_threshold(up_to, all, batch),
            Part::Scrub(_) => {} // the node reads the store
            Part::RemovePlace { table, index } => self.remove_place(table, index, batch),
            Part::Spill { txn, at, change } => self.spill(txn, at, change, batch),
            Part::Topology(record) => self.replace_topology(record, batch),
            Part::Retire(split) => self.retire(split, batch),
            Part::Freeze(merge) => self.freeze(merge, batch),
            Part::Thaw(merge) => self.thaw(merge, batch),
            Part::UpgradeTest => {}
        }
    }

    fn spill(&self, txn: TxnId, at: Timestamp, change: SpillChange, batch: &mut WriteBatch) {
        let mut newest = self.newest.borrow_mut();
        match &change {
            SpillChange::Write { writes, .. } => {
                writes.iter().for_each(|write| newest.removed(&write.key))
            }
            SpillChange::Append(_, rows) => {
                load::rows(rows).for_each(|(key, _)| newest.removed(&Key(rows.share(key))))
            }
            SpillChange::Purge(keys) => keys.iter().for_each(|key| newest.removed(key)),
            SpillChange::Undo(_) | SpillChange::Guard(_) | SpillChange::Abort => {}
        }
        self.state.borrow_mut().spills.apply(txn, at, change, batch);
    }

    /// Changes the phase of a spilled transaction if the first key of a commit is its marker.
    fn apply_marker(&self, first: Option<&Key>, at: Timestamp, batch: &mut WriteBatch) {
        if let Some(key) = first {
            self.state.borrow_mut().spills.committed(key, at, &self.dead_versions, batch);
        }
    }

    fn settle(&self, at: Timestamp, committed: bool, batch: &mut WriteBatch) {
        let parts = self.state.borrow_mut().intents.remove(at);
        for part in &parts {
            batch.delete(Family::Meta, prepared_key(at, part.piece));
        }
        if committed {
            // The record of its changes is a further part, and may have arrived before the marker.
            let mut keys = parts.iter().filter_map(|part| part.first_key());
            self.apply_marker(keys.find(|key| super::spill::Marker::of(key).is_some()), at, batch);
            self.keep_committed(at, &parts, batch);
            return;
        }
        let mut newest = self.newest.borrow_mut();
        for (index, key) in parts.iter().flat_map(|part| &part.keys) {
            newest.removed(key);
            let family = family_of(*index);
            batch.delete(family, version::store_key(key.as_ref(), at));
        }
    }

    /// Keeps a record of a committed transaction if it has written in other shards.
    fn keep_committed(&self, at: Timestamp, parts: &[Rc<PreparedPart>], batch: &mut WriteBatch) {
        let Some(first) = parts.first() else { return };
        if first.participants.iter().all(|other| other.shard == self.shard) {
            return;
        }
        let PreparedPart { txn, piece, ref participants, .. } = **first;
        let participants = participants.clone();
        let part = PreparedPart { txn, piece, participants, keys: Vec::new(), committed: true };
        batch.put(Family::Meta, prepared_key(at, piece), to_versioned(format::PREPARED, &part));
        self.state.borrow_mut().intents.add(at, Rc::new(part));
    }

    fn raise_threshold(&self, up_to: Timestamp, all: bool, batch: &mut WriteBatch) {
        let mut state = self.state.borrow_mut();
        // Undecided writes become versions later, and those must be above the threshold. The versions of a committed
        // transaction show its outcome to its other shards.
        let oldest = state.intents.oldest();
        let prepared = oldest.map_or(Timestamp::MAX, Timestamp::previous);
        let threshold = state.threshold.max(state.spills.allowed_threshold(up_to.min(prepared)));
        state.threshold = threshold;
        state.spills.expire(threshold, batch);
        batch.put(Family::Meta, THRESHOLD, to_versioned(format::THRESHOLD, &state.threshold));
        if all {
            self.dead_versions.clean_all();
        }
    }

    fn remove_place(&self, table: TableId, index: IndexId, batch: &mut WriteBatch) {
        let ids = [table.0.to_be_bytes(), index.0.to_be_bytes()];
        let prefix = ids.concat();
        let family = family_of(index != IndexId(0));
        self.dead_versions.removed(family, &prefix);
        // Its cached rows are never read, because identifiers are not used again.
        batch.ops.push(WriteOp::DeleteRange(family, Span::prefix(prefix.into())));
    }

    fn note_newest(&self, at: Timestamp, writes: &[VersionWrite]) {
        let mut newest = self.newest.borrow_mut();
        for write in writes {
            self.dead_versions.written(family_of(write.index), write.key.as_ref(), at);
            newest.applied(&write.key, at, &write.value);
            if version::changes_identity(&write.value) {
                self.identity_changes.note(&write.key, at);
            }
        }
    }
}

fn apply_versions(at: Timestamp, writes: Vec<VersionWrite>, batch: &mut WriteBatch) {
    batch.ops.reserve(writes.len() + 1); // and the applied position
    for write in writes {
        put_version(batch, family_of(write.index), write.key.as_ref(), at, write.value);
    }
}

fn family_of(index: bool) -> Family {
    if index { Family::Index } else { Family::Data }
}

impl Replicated {
    fn load(pairs: &[(Bytes, Bytes)]) -> Result<Self, CodecError> {
        let mut state = Self { spills: Spills::load(pairs)?, ..Self::default() };
        for (key, value) in pairs {
            let key = key.as_ref();
            if key == APPLIED {
                state.applied.position = Some(from_versioned(format::APPLIED_POSITION, value)?);
            } else if key == MEMBERSHIP {
                state.applied.membership = StoredMembership::from_bytes(value)?;
            } else if key == ORACLE_LIMIT {
                state.limit = from_versioned(format::ORACLE_LIMIT, value)?;
            } else if key == CLOCK_HISTORY {
                state.clock_history = from_versioned(format::CLOCK_HISTORY, value)?;
            } else if let Some(id) = key.strip_prefix(FENCE) {
                state.fences.insert(TableId(number(id)?), from_versioned(format::FENCE, value)?);
            } else if let Some(stamp) = key.strip_prefix(PREPARED) {
                let Some((at, _piece)) = stamp.split_first_chunk::<8>() else {
                    return Err(CodecError::Malformed("timestamp is not eight bytes long"));
                };
                let at = u64::from_be_bytes(*at);
                let prepared: PreparedPart = from_versioned(format::PREPARED, value)?;
                state.intents.add(Timestamp(at), Rc::new(prepared));
            } else if let Some(id) = key.strip_prefix(DEAD) {
                state.dead.insert(NodeId(number(id)?), from_versioned(format::DEAD_NODE, value)?);
            } else if key == TOPOLOGY {
                state.topology = Some(Rc::new(Topology::decode(value)?));
            } else if key == split::RETIREMENT {
                state.retirement = Some(Rc::new(from_versioned(format::RETIREMENT, value)?));
            } else if key == merge::FREEZE {
                state.freeze = Some(Rc::new(from_versioned(format::FREEZE, value)?));
            } else if key == split::HASHES {
                state.inherited = Some(from_versioned(format::HASHES, value)?);
            } else if key == THRESHOLD {
                state.threshold = from_versioned(format::THRESHOLD, value)?;
            } else if !Spills::owns(key) {
                return Err(CodecError::Malformed("unknown name in the meta family"));
            }
        }
        Ok(state)
    }
}

fn prepared_key(at: Timestamp, piece: u32) -> Bytes {
    [PREPARED, &at.0.to_be_bytes(), &piece.to_be_bytes()].concat().into()
}

fn keyed(prefix: &[u8], id: u32) -> Bytes {
    [prefix, &id.to_be_bytes()].concat().into()
}

fn number(bytes: &[u8]) -> Result<u32, CodecError> {
    let bytes = bytes.try_into().map_err(|_| CodecError::Malformed("id is not four bytes long"))?;
    Ok(u32::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::load::LoadPacker;

    fn machine() -> Rc<Machine> {
        Machine::load(ShardId(1), &[]).unwrap()
    }

    fn apply(machine: &Machine, index: u64, term: u64, parts: Vec<Part>) -> ApplyAnswer {
        let command = Command { term: 2, epoch: shardforge_base::id::Epoch(1), parts }.encode();
        let position = LogPosition { term, index };
        let entry = ApplyEntry { position, payload: ApplyPayload::Command(command) };
        let (batches, answers) = machine.apply(&[entry]);
        let mut meta = META.take();
        for op in batches.into_iter().flat_map(|batch| batch.ops) {
            if let WriteOp::Put(Family::Meta, key, value) = op {
                meta.insert(key, value);
            }
        }
        META.set(meta);
        answers[0]
    }

    thread_local! {
        static META: Cell<BTreeMap<Bytes, Bytes>> = Cell::default();
    }

    #[test]
    fn a_restart_loads_the_applied_state() {
        let first = machine();
        let txn = TxnId { number: 1, ..TxnId::default() };
        let other = TxnId::default();
        let table = TableId(100);
        let place = |version, txn| Part::PlaceFence { table, version, txn };
        let mut packer = LoadPacker::new(Timestamp(1));
        packer.put(b"k", 1, 1, b"row");
        let load = Part::Ingest {
            txn,
            at: Timestamp(1),
            index: false,
            remember: true,
            rows: packer.take(),
        };
        apply(&first, 1, 2, vec![place(3, other), place(5, txn), place(4, other)]);
        apply(&first, 2, 2, vec![Part::OracleLimit(Timestamp(9)), Part::OracleLimit(Timestamp(7))]);
        apply(&first, 3, 2, vec![load]);
        let raise = |up_to| Part::RaiseThreshold { up_to: Timestamp(up_to), all: false };
        apply(&first, 4, 2, vec![raise(8), raise(6)]);
        assert_eq!((first.fence(table), first.commits()), (5, 1));
        let pairs: Vec<_> = META.take().into_iter().collect();
        let second = Machine::load(ShardId(1), &pairs).unwrap();
        assert_eq!(second.applied().position, Some(LogPosition { term: 2, index: 4 }));
        assert_eq!(second.threshold(), Timestamp(8));
        assert_eq!((second.fence(table), second.oracle_limit()), (5, Timestamp(9)));
    }

    #[test]
    fn a_command_of_another_term_has_no_effect() {
        let machine = machine();
        let limit = vec![Part::OracleLimit(Timestamp(9))];
        assert_eq!(apply(&machine, 1, 3, limit), ApplyAnswer::NotApplied);
        assert_eq!(machine.oracle_limit(), Timestamp::ZERO);
        assert_eq!(machine.applied().position, Some(LogPosition { term: 3, index: 1 }));
    }

    #[test]
    fn unknown_meta_pairs_are_refused() {
        let load = |key: &'static str, value: &'static str| {
            let pairs = [(Bytes::from(key), Bytes::from(value))];
            Machine::load(ShardId(1), &pairs).is_err()
        };
        assert!(load("nonsense", ""));
        assert!(load("applied", "nonsense"));
        assert!(load("fence/ab", "\u{1}\0"));
    }
}
