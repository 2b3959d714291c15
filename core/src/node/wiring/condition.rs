//! Whether the store of a replica can be used.
//!
//! A *damaged* store has failed a checksum. It still takes writes, and its other blocks can be read. A *detached* store
//! does not follow the log any more. Its replica still votes and stores entries, but serves nothing.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use shardforge_base::id::{NodeId, ShardId};
use shardforge_base::time::Mono;
use shardforge_kv::raft::{ApplyAnswer, ProposeError, RaftGroup, ReadError};
use shardforge_kv::replica::ports::Consensus;
use shardforge_kv::storage::port::StorageError;

/// The state of one store.
#[derive(Debug, Default)]
pub(in super::super) struct StoreCondition {
    /// The first error since the last repair.
    pub(in super::super) damage: RefCell<Option<String>>,
    pub(in super::super) is_detached: Cell<bool>,
    /// Another replica can answer what this one cannot.
    pub(in super::super) has_intact_peer: Cell<bool>,
    /// Rows were removed since the last compaction.
    pub(in super::super) has_garbage: Cell<bool>,
    /// The size of the versions that were removed since VACUUM has last compacted the store.
    pub(in super::super) removed_bytes: Cell<u64>,
    /// Counts the snapshots and copies that have begun to replace the content.
    replacements: Cell<u64>,
    is_replacing: Cell<bool>,
    served_term: Cell<u64>,
    /// The leader's state of this term was lost when the store was detached, so it cannot serve in it again.
    barred_term: Cell<u64>,
}

impl StoreCondition {
    pub(in super::super) fn is_damaged(&self) -> bool {
        self.damage.borrow().is_some()
    }

    pub(in super::super) fn damaged(&self, what: impl ToString) {
        self.damage.borrow_mut().get_or_insert_with(|| what.to_string());
    }

    /// Marks the store as damaged and detached, with `what` as the error. Bars the last term in which the replica has served.
    pub(in super::super) fn detach(&self, what: impl ToString) {
        self.damaged(what);
        self.is_detached.set(true);
        self.barred_term.set(self.served_term.get());
    }

    pub(in super::super) fn repaired(&self) {
        self.damage.take();
        self.is_detached.set(false);
    }

    /// Records the start or the end of a replacement of the content.
    pub(in super::super) fn set_replacing(&self, is_replacing: bool) {
        self.replacements.set(self.replacements.get() + u64::from(is_replacing));
        self.is_replacing.set(is_replacing);
    }

    /// Returns a number that changes when the content is replaced, or `None` while the store does not match the machine.
    pub(in super::super) fn generation(&self) -> Option<u64> {
        (!self.is_replacing.get() && !self.is_detached.get()).then(|| self.replacements.get())
    }

    /// Returns whether the store allows its replica to serve as the leader of `term`. It does not while it is detached.
    /// The last term served before `detach` stays barred after a repair, because the leader's state of that term is lost.
    pub(in super::super) fn may_serve_in(&self, term: u64) -> bool {
        !self.is_detached.get() && term != self.barred_term.get()
    }

    /// The error for a request that the store cannot answer. With `Stalled` the caller looks for another leader.
    pub(in super::super) fn refusal(&self, store: ShardId) -> StorageError {
        match self.damage.borrow().clone() {
            Some(what) if !self.has_intact_peer.get() => StorageError::Damaged { store, what },
            _ => StorageError::Stalled,
        }
    }
}

/// A Raft group whose leader serves only while its store follows the log.
pub(in super::super) struct GuardedGroup(
    pub(in super::super) RaftGroup,
    pub(in super::super) Rc<StoreCondition>,
);

impl Consensus for GuardedGroup {
    fn is_serving_leader(&self) -> bool {
        let term = self.0.term();
        let serves = self.1.may_serve_in(term) && self.0.is_serving_leader();
        if serves {
            self.1.served_term.set(term);
        }
        serves
    }

    fn propose(
        &self,
        term: u64,
        command: Bytes,
    ) -> LocalBoxFuture<'static, Result<ApplyAnswer, ProposeError>> {
        Consensus::propose(&self.0, term, command)
    }

    fn read_index(&self) -> LocalBoxFuture<'static, Result<(), ReadError>> {
        Consensus::read_index(&self.0)
    }

    fn lease_valid(&self, now: Mono) -> bool {
        self.0.note_use(now);
        self.0.lease_valid(now)
    }

    fn term(&self) -> u64 {
        self.0.term()
    }

    fn leads(&self) -> bool {
        Consensus::leads(&self.0)
    }

    fn leader(&self) -> Option<NodeId> {
        self.0.leader()
    }
}
