//! Group commit: batches proposals into Raft log entries.
//!
//! Only a few entries are in flight at a time. Parts that arrive meanwhile are collected into the next entry. It waits until it has as many
//! parts as are in flight, because a small entry would take a whole sync and round trip from the later parts.
//!
//! Latches and locks are released by a task of its own, so this also happens if the statement is cancelled.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::command::{Command, Part, ScrubOrder};
use super::error::ReplicaError;
use super::latch::LatchGuard;
use super::replica::Replica;
use crate::knob;
use crate::raft::{ApplyAnswer, ProposeError};
use crate::shard::map::FIRST_EPOCH;
use crate::step::channel::oneshot;
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::limit;
use smallvec::SmallVec;

/// Space for the command's other fields, in bytes.
const FRAME_BYTES: usize = 1_024;
/// Bytes of all parts that wait to be proposed.
const QUEUED_BYTES_MAX: usize = 256 << 20;

/// The largest part that fits into an entry, in bytes.
pub(super) const PART_BYTES_MAX: usize = limit::ENTRY_BYTES_MAX - FRAME_BYTES;

struct Proposal {
    term: u64,
    part: Part,
    tail: Tail,
}

/// What to do when the outcome of a proposal is known.
#[derive(Default)]
pub(super) struct Tail {
    /// The latches to release.
    pub(super) latch: Option<LatchGuard>,
    /// The transaction whose locks are released if the part was applied.
    pub(super) ended: Option<TxnId>,
    /// Whether the part prepares a transaction, whose outcome must be found out later.
    prepares: bool,
    /// The table and the version, if the part places a fence.
    fence: Option<(TableId, u32)>,
    sender: Option<oneshot::Sender<Result<(), ReplicaError>>>,
}

impl Tail {
    pub(super) fn new(latch: LatchGuard, ended: TxnId) -> Self {
        Self { latch: Some(latch), ended: Some(ended), ..Self::default() }
    }

    /// For a part that does not end its transaction.
    pub(super) fn latched(latch: LatchGuard) -> Self {
        Self { latch: Some(latch), ..Self::default() }
    }

    /// For a part that prepares a transaction. It keeps its locks, because it may have to try again.
    pub(super) fn preparing(latch: LatchGuard) -> Self {
        Self { latch: Some(latch), prepares: true, ..Self::default() }
    }
}

/// Parts that wait to be proposed, and the number of entries in flight.
#[derive(Default)]
pub(super) struct Proposer {
    queue: VecDeque<Proposal>,
    queued_bytes: usize,
    in_flight: usize,
    /// The parts of the entries in flight.
    parts_in_flight: usize,
    /// Whether a part in the queue needs an entry now.
    is_due: bool,
    /// The fences that are in the queue or in flight: a table and a version, with the number of their proposals.
    /// A repeated proposal can be refused while the first one is still in the log.
    fences: BTreeMap<(TableId, u32), usize>,
}

impl Proposer {
    /// Whether the outcome of each proposal is known.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.queue.is_empty()
    }

    /// Returns the highest version among the fences of a table whose outcome is not known yet. It is 0 without one.
    pub(super) fn fence(&self, table: TableId) -> u32 {
        if self.fences.is_empty() {
            return 0;
        }
        let highest = self.fences.range((table, 0)..=(table, u32::MAX)).next_back();
        highest.map_or(0, |((_, version), _)| *version)
    }

    /// Removes one proposal of a fence, whose outcome is known.
    fn end_fence(&mut self, fence: (TableId, u32)) {
        if let Entry::Occupied(mut proposals) = self.fences.entry(fence) {
            *proposals.get_mut() -= 1;
            if *proposals.get() == 0 {
                proposals.remove();
            }
        }
    }

    /// Whether a part is not due, although no request waits to propose it.
    fn has_forgotten_part(&self) -> bool {
        let mut senders = self.queue.iter().filter_map(|proposal| proposal.tail.sender.as_ref());
        !self.is_due && senders.any(|sender| sender.is_closed())
    }

    /// Removes the parts of the next entry from the queue. Returns `None` if none is due, or if it must wait for the entries
    /// in flight.
    fn next_batch(&mut self) -> Option<(u64, Vec<Part>, Vec<Tail>)> {
        let has_space = self.in_flight < knob::entries_in_flight_max();
        if !self.is_due || !has_space || self.queue.len() < self.parts_in_flight {
            return None;
        }
        let term = self.queue.front()?.term;
        let mut parts = Vec::new();
        let mut tails = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.queue.front() {
            let size = next.part.size();
            let full = knob::entry_parts_max() <= parts.len()
                || knob::entry_shared_bytes_max() < bytes + size;
            // A retirement is proposed again after a timeout. Only the start of an entry checks that the shard is open.
            let is_closed = parts.last().is_some_and(is_last);
            if next.term != term || is_closed || (full && !parts.is_empty()) {
                break;
            }
            let Some(next) = self.queue.pop_front() else { break };
            bytes += size;
            self.queued_bytes -= size;
            parts.push(next.part);
            tails.push(next.tail);
        }
        self.in_flight += 1;
        self.parts_in_flight += parts.len();
        self.is_due = !self.queue.is_empty();
        Some((term, parts, tails))
    }

    /// Records that the outcome of an entry with so many parts is known.
    fn end_batch(&mut self, part_count: usize) {
        self.in_flight -= 1;
        self.parts_in_flight -= part_count;
    }
}

/// Whether a part closes its shard for further ones.
fn is_last(part: &Part) -> bool {
    matches!(part, Part::Retire(_) | Part::Freeze(_))
}

/// Proposes the queue of its replica when it is dropped.
struct WaitingPart<'a>(Option<&'a Replica>);

impl Drop for WaitingPart<'_> {
    fn drop(&mut self) {
        if let Some(replica) = self.0 {
            replica.propose_queued();
        }
    }
}

impl Replica {
    /// Proposes a part that was evaluated in `term`, and waits for its outcome. The proposal and its `tail` complete
    /// even if this future is dropped.
    ///
    /// # Errors
    ///
    /// After any error but [`ReplicaError::Unknown`], the part has no effect and never will.
    pub(super) async fn propose(
        &self,
        term: u64,
        part: Part,
        tail: Tail,
    ) -> Result<(), ReplicaError> {
        let answer = self.enqueue(term, part, tail)?;
        self.propose_queued();
        answer.await.unwrap_or(Err(ReplicaError::Unknown))
    }

    /// As [`Self::propose`], but the part travels in the entry of the next proposal if one follows soon. If this
    /// future is dropped, the part is proposed at once.
    pub(super) async fn propose_with_next(
        &self,
        term: u64,
        part: Part,
    ) -> Result<(), ReplicaError> {
        let mut answer = self.enqueue(term, part, Tail::default())?;
        let mut waiting = WaitingPart(Some(self));
        let shared = self.ports.clock.timeout(knob::entry_sharing_wait(), &mut answer).await;
        waiting.0 = None;
        let answer = match shared {
            Ok(answer) => answer,
            Err(_) => {
                self.propose_queued();
                answer.await
            }
        };
        answer.unwrap_or(Err(ReplicaError::Unknown))
    }

    fn enqueue(
        &self,
        term: u64,
        part: Part,
        mut tail: Tail,
    ) -> Result<oneshot::Receiver<Result<(), ReplicaError>>, ReplicaError> {
        // The locks that the leader has exported would not cover the part.
        if self.handover.successor_in(term).is_some() && !is_last(&part)
            || !self.ports.machine.accepts(std::slice::from_ref(&part))
        {
            return Err(ReplicaError::NotReady);
        }
        let size = part.size();
        if PART_BYTES_MAX < size {
            return Err(ReplicaError::Limit("bytes of one log entry".to_owned()));
        }
        let mut proposer = self.proposer.borrow_mut();
        crate::invariant!(!proposer.has_forgotten_part(), "nothing would propose a queued part");
        if QUEUED_BYTES_MAX < proposer.queued_bytes + size {
            return Err(ReplicaError::Limit("bytes that wait to be replicated".to_owned()));
        }
        let (sender, answer) = oneshot::channel();
        tail.sender = Some(sender);
        if let Part::PlaceFence { table, version, .. } = part {
            tail.fence = Some((table, version));
            *proposer.fences.entry((table, version)).or_default() += 1;
        }
        proposer.queued_bytes += size;
        proposer.queue.push_back(Proposal { term, part, tail });
        Ok(answer)
    }

    /// Proposes all parts of the queue as soon as the limits allow it.
    pub(super) fn propose_queued(&self) {
        {
            let mut proposer = self.proposer.borrow_mut();
            proposer.is_due = !proposer.queue.is_empty();
        }
        self.propose_batches();
    }

    /// Proposes entries as long as the limits allow it.
    fn propose_batches(&self) {
        loop {
            let batch = self.proposer.borrow_mut().next_batch();
            let (Some((term, parts, tails)), Some(me)) = (batch, self.me()) else { return };
            self.ports.clock.spawn_detached(me.run_batch(term, parts, tails));
        }
    }

    async fn run_batch(self: Rc<Self>, term: u64, parts: Vec<Part>, tails: Vec<Tail>) {
        crate::invariant!(
            !parts.iter().rev().skip(1).any(is_last),
            "a part follows one that closes its shard"
        );
        let command = Command { term, epoch: FIRST_EPOCH, parts }.encode();
        let result = match self.ports.consensus.propose(term, command).await {
            Ok(ApplyAnswer::Applied) => Ok(()),
            Ok(ApplyAnswer::NotApplied) => Err(ProposeError::TermChanged),
            Err(error) => Err(error),
        };
        let result = result.map_err(ReplicaError::from);
        self.proposer.borrow_mut().end_batch(tails.len());
        if result.is_ok() && tails.iter().any(|tail| tail.prepares) {
            self.watch_prepared(term);
        }
        self.watch_spills(term);
        let waiters = self.leader.borrow().locks.waiter_count();
        let mut senders = SmallVec::<_, 4>::new();
        for Tail { latch, ended, fence, sender, .. } in tails {
            if let Some(fence) = fence {
                self.proposer.borrow_mut().end_fence(fence);
            }
            if let (Some(txn), Ok(())) = (ended, &result) {
                self.leader.borrow_mut().locks.release(txn);
            }
            drop(latch);
            senders.extend(sender);
        }
        self.propose_batches();

        // The next holder of a lock goes first. The clients of this entry then get their answers while its commit is synced.
        if self.leader.borrow().locks.waiter_count() < waiters {
            self.ports.clock.pause().await;
        }
        for sender in senders {
            let _ = sender.send(result.clone());
        }
    }

    /// Proposes a scrub, in a log entry of its own.
    pub async fn order_scrub(&self, order: ScrubOrder) -> Result<(), ReplicaError> {
        let term = self.enter().await?;
        let command = Command { term, epoch: FIRST_EPOCH, parts: vec![Part::Scrub(order)] };
        self.ports.consensus.propose(term, command.encode()).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::timestamp::Timestamp;

    /// Queues some parts, and returns the number of parts in the entry that is proposed then.
    fn propose(proposer: &mut Proposer, count: usize) -> usize {
        for _ in 0..count {
            let part = Part::OracleLimit(Timestamp::ZERO);
            proposer.queued_bytes += part.size();
            proposer.queue.push_back(Proposal { term: 1, part, tail: Tail::default() });
            proposer.is_due = true;
        }
        proposer.next_batch().map_or(0, |(_, parts, _)| parts.len())
    }

    #[test]
    fn a_second_entry_waits_until_it_has_as_many_parts_as_the_first() {
        let proposer = &mut Proposer::default();
        assert_eq!([3, 1, 1, 1, 9].map(|count| propose(proposer, count)), [3, 0, 0, 3, 0]);
        proposer.end_batch(3);
        assert_eq!([0, 1].map(|count| propose(proposer, count)), [9, 0]);
        proposer.end_batch(3);
        assert_eq!(propose(proposer, 0), 0);
        proposer.end_batch(9);
        assert_eq!(propose(proposer, 0), 1);
    }
}
