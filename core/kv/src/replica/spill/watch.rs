//! Background work of a leader: aborts spilled transactions without a coordinator, and removes aborted batches.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures_util::FutureExt;

use super::state::{SpillChange, SpillPhase, batch_key};
use crate::knob;
use crate::replica::command::Part;
use crate::replica::error::ReplicaError;
use crate::replica::proposer::Tail;
use crate::replica::replica::Replica;
use crate::storage::port::{Family, ReadReply, ReadRequest};
use shardforge_base::codec::from_versioned;
use shardforge_base::format;
use shardforge_base::id::TxnId;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// The leader's volatile state of spilled transactions.
#[derive(Debug, Default)]
pub(in crate::replica) struct SpillWatch {
    is_running: bool,
    /// When the coordinator of each open transaction has last reported it.
    reported: BTreeMap<TxnId, Mono>,
}

impl SpillWatch {
    /// Records that the coordinator reports these transactions as running.
    pub(in crate::replica) fn keep(&mut self, txns: &[TxnId], now: Mono) {
        for (_, reported) in self.reported.iter_mut().filter(|(txn, _)| txns.contains(txn)) {
            *reported = now;
        }
    }
}

impl Replica {
    /// Starts the background work if there is any, unless it is running already.
    pub(in crate::replica) fn watch_spills(&self, term: u64) {
        if !self.has_spill_work() || self.still(term).is_err() {
            return;
        }
        let was_running = std::mem::replace(&mut self.leader.borrow_mut().spills.is_running, true);
        if let Some(me) = self.me().filter(|_| !was_running) {
            self.ports.clock.spawn_detached(me.run_spill_work(term));
        }
    }

    fn has_spill_work(&self) -> bool {
        let spills = self.ports.machine.spills();
        spills.unfinished().any(|record| record.phase == SpillPhase::Open)
            || spills.next_aborted().is_some()
    }

    async fn run_spill_work(self: Rc<Self>, term: u64) {
        while self.leader.borrow().term == term {
            if !self.has_spill_work() {
                self.leader.borrow_mut().spills.is_running = false;
                return;
            }
            for txn in self.abandoned_spills() {
                self.abort_spill(txn);
            }
            let next = self.ports.machine.spills().next_aborted();
            // After a failure, the next round or the next leader tries again.
            let has_purged = match next {
                Some((txn, at)) => self.purge(term, txn, at).await.is_ok(),
                None => false,
            };
            if !has_purged {
                self.ports.clock.sleep(knob::spill_check_every()).await;
            }
        }
    }

    /// Returns the open transactions whose coordinator is silent, or has ended them.
    fn abandoned_spills(&self) -> Vec<TxnId> {
        let now = self.ports.clock.now().mono;
        let spills = self.ports.machine.spills();
        let open = spills.unfinished().filter(|record| record.phase == SpillPhase::Open);
        let mut open: Vec<TxnId> = open.map(|record| record.txn).collect();
        let leader = &mut *self.leader.borrow_mut();
        leader.spills.reported.retain(|txn, _| open.contains(txn));
        open.retain(|txn| {
            knob::spill_silence_max()
                <= now.since(*leader.spills.reported.entry(*txn).or_insert(now))
                || leader.locks.has_ended(*txn)
        });
        open
    }

    /// Starts to abort a transaction for which another one waits, if its coordinator is dead or silent. Without a waiter, a
    /// long load survives that its node was declared dead during a short pause.
    pub(super) fn abort_if_abandoned(&self, txn: TxnId) {
        let now = self.ports.clock.now().mono;
        let is_silent = self
            .leader
            .borrow()
            .spills
            .reported
            .get(&txn)
            .is_some_and(|at| knob::lock_keep() <= now.since(*at));
        if is_silent || self.is_over(txn) {
            crate::mark!(SpillAbandoned, self.shard(), txn.node);
            self.abort_spill(txn);
        }
    }

    /// Starts to abort an open transaction. Does nothing while a change or a commit of it is in progress.
    pub(in crate::replica) fn abort_spill(&self, txn: TxnId) {
        if self.phase_of(txn) != Some(SpillPhase::Open) {
            return;
        }
        let term = self.leader.borrow().term;
        if let (Some(Ok(latch)), Some(me)) =
            (self.latch_spill(term, txn, &[]).now_or_never(), self.me())
        {
            crate::mark!(SpillAborted, self.shard(), txn.node);
            self.ports.clock.spawn_detached(async move {
                let part = Part::Spill { txn, at: Timestamp::ZERO, change: SpillChange::Abort };
                // After a failure, the next round or the next leader tries again.
                let _ = me.propose(term, part, Tail::latched(latch)).await;
            });
        }
    }

    async fn purge(&self, term: u64, txn: TxnId, at: Timestamp) -> Result<(), ReplicaError> {
        let request = ReadRequest::Get { family: Family::Lock, key: batch_key(at) };
        let damaged = || ReplicaError::Corrupted(format!("keys of the batch {at}"));
        let ReadReply::Value(Some(keys)) = self.pinned(term, request).await? else {
            return Err(damaged());
        };
        let change =
            SpillChange::Purge(from_versioned(format::SPILL_KEYS, &keys).map_err(|_| damaged())?);
        crate::mark!(SpillPurged, self.shard(), txn.node);
        self.propose(term, Part::Spill { txn, at, change }, Tail::default()).await
    }
}
