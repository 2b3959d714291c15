//! Raft's state machine over the replica's: committed entries become store batches.

use std::cell::RefCell;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use super::super::effect::Effect;
use super::pace::Pace;
use super::snapshot;
use super::store::OutboxStore;
use crate::node::scrub::Scrubber;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::HashRange;
use shardforge_kv::raft::ports::OpenSnapshot;
use shardforge_kv::raft::{
    AppliedState, ApplyAnswer, ApplyEntry, ApplyPayload, SnapshotError, SnapshotMeta, SnapshotSink,
    StateMachine,
};
use shardforge_kv::replica::command::{Command, ScrubOrder};
use shardforge_kv::replica::machine::Machine;
use shardforge_kv::step::Mutex;
use shardforge_kv::step::channel::oneshot;
use shardforge_kv::storage::port::{Family, StorageEffect, WriteOp};

/// One shard's state machine.
#[derive(Clone)]
pub(in super::super) struct ShardMachine {
    pub(in super::super) shard: ShardId,
    pub(in super::super) machine: Rc<Machine>,
    pub(in super::super) store: OutboxStore,
    pub(in super::super) scrubber: Rc<Scrubber>,
    pub(in super::super) pace: Rc<Pace>,
    /// Held while the content of the store is replaced.
    pub(in super::super) replacing: Rc<Mutex<()>>,
    /// How far the store is flushed.
    pub(in super::super) flushed: Rc<RefCell<AppliedState>>,
}

impl StateMachine for ShardMachine {
    fn applied(&self) -> AppliedState {
        if self.store.condition.is_detached.get() { self.flushed() } else { self.machine.applied() }
    }

    fn flushed(&self) -> AppliedState {
        self.flushed.borrow().clone()
    }

    fn apply(&self, entries: &[ApplyEntry]) -> Vec<ApplyAnswer> {
        if self.store.condition.is_detached.get() {
            let answers = Vec::from_iter(entries.iter().map(Self::answer_only));
            self.store
                .outbox
                .inspect(|inspector| inspector.applied(&self.machine, entries, &answers));
            return answers;
        }
        let scrub = entries
            .iter()
            .enumerate()
            .rev()
            .find_map(|(at, entry)| Some((at, ScrubOrder::in_entry(entry)?)));
        let Some((at, order)) = scrub else { return self.write(entries) };
        let mut answers = self.write(&entries[..=at]);
        let hashes = self.machine.inherited_hashes().unwrap_or(HashRange::ALL);
        self.scrubber.begin(&self.store, order, self.machine.threshold(), hashes);
        answers.extend(self.write(&entries[at + 1..]));
        answers
    }

    fn busy(&self) -> Option<oneshot::Receiver<()>> {
        self.store.outbox.end_of_congestion(self.shard)
    }

    fn open_snapshot(&self) -> LocalBoxFuture<'_, Result<OpenSnapshot, SnapshotError>> {
        if self.store.condition.is_damaged() {
            return Box::pin(async { Err(SnapshotError("the store is damaged".to_owned())) });
        }
        let state = self.machine.applied();
        let meta = SnapshotMeta { last: state.position, membership: state.membership };
        Box::pin(snapshot::open(self, meta))
    }

    fn begin_install(&self, meta: &SnapshotMeta) -> Result<Box<dyn SnapshotSink>, SnapshotError> {
        Ok(Box::new(snapshot::Sink::new(self.clone(), meta.clone())))
    }
}

impl ShardMachine {
    /// Applies entries to the state in memory and to the store.
    pub(in super::super) fn write(&self, entries: &[ApplyEntry]) -> Vec<ApplyAnswer> {
        let (batches, answers) = self.machine.apply(entries);
        self.store.outbox.inspect(|inspector| inspector.applied(&self.machine, entries, &answers));
        for entry in entries.iter().filter(|_| self.shard == SYSTEM_SHARD) {
            if let ApplyPayload::Command(bytes) = &entry.payload {
                self.store.outbox.add_system_bytes(bytes.len());
            }
        }
        for batch in batches.into_iter().filter(|batch| !batch.is_empty()) {
            if batch
                .ops
                .iter()
                .any(|op| matches!(op, WriteOp::DeleteRange(..) | WriteOp::Delete(Family::Data, _)))
            {
                self.store.condition.has_garbage.set(true);
            }
            self.store.outbox.push(Effect::Storage(StorageEffect::Write(self.shard, batch)));
        }
        answers
    }

    /// The answer that the other replicas compute for an entry, unless it retires or freezes a shard again.
    fn answer_only(entry: &ApplyEntry) -> ApplyAnswer {
        let ApplyPayload::Command(bytes) = &entry.payload else { return ApplyAnswer::Applied };
        let is_current = |command: Command| command.term == entry.position.term;
        if Command::decode(bytes).is_ok_and(is_current) {
            ApplyAnswer::Applied
        } else {
            ApplyAnswer::NotApplied
        }
    }
}
