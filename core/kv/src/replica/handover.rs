//! A planned change of the leader that running transactions do not notice.
//!
//! The leader stops serving, waits for its proposals, and sends its locks to its successor. Without them, transactions
//! at READ COMMITTED would fail with serialization errors.
//!
//! # Invariants
//!
//! * After a leader has passed on its locks, it serves nothing more in this term.
//! * Only the leader of the very next term uses the locks. Any other leader in between may have written their keys.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use super::advisory::ADVISORY_PREFIX;
use super::lock::{GrantedLocks, LockTable};
use super::replica::Replica;
use crate::knob;
use shardforge_base::id::NodeId;

const POLL_EVERY: Duration = Duration::from_millis(1);

/// The state of a replica that gives the leadership away, or is about to get it.
#[derive(Default)]
pub(super) struct Handover {
    /// The last term that this replica has given up, and the successor.
    given: Cell<(u64, NodeId)>,
    /// The term of the last leader that has sent its locks, and these locks.
    received: RefCell<(u64, GrantedLocks)>,
    /// The term that this replica has given up for a split, and its locks for the children.
    pub(super) bequeathed: RefCell<(u64, GrantedLocks)>,
}

impl Handover {
    /// Returns the successor if this replica has given up a term.
    pub(super) fn successor_in(&self, term: u64) -> Option<NodeId> {
        let (given, successor) = self.given.get();
        (given == term).then_some(successor)
    }

    /// Takes back a term that was given up, if no other replica has got its locks.
    pub(super) fn resume(&self, term: u64) {
        if self.successor_in(term).is_some() {
            self.given.take();
        }
    }
}

impl Replica {
    /// Stops serving in the present term, and returns that term and its locks. Returns `None` if this replica does not
    /// serve. The caller must transfer the leadership otherwise.
    pub async fn resign(&self, successor: NodeId) -> Option<(u64, GrantedLocks)> {
        let term = self.led_term().filter(|_| self.is_serving())?;
        self.handover.given.set((term, successor));
        crate::mark!(LeaderResigned, self.shard());
        self.propose_queued();
        let until = self.ports.clock.now().mono + knob::handover_wait();
        while !self.proposer.borrow().is_idle() && self.ports.clock.now().mono < until {
            self.ports.clock.sleep(POLL_EVERY).await;
        }
        let leader = self.leader.borrow();
        let is_usable = self.proposer.borrow().is_idle() && leader.term == term;
        let mut locks = if is_usable { leader.locks.export() } else { Vec::new() };
        // Sessions report their advisory locks to each new leader of the system shard themselves.
        locks.retain(|(_, keys)| !keys.iter().any(|(key, ..)| key.0.starts_with(ADVISORY_PREFIX)));
        Some((term, locks))
    }

    /// Keeps the locks of the leader of `term`, in case this replica leads the next one.
    pub fn inherit(&self, term: u64, locks: GrantedLocks) {
        let received = &mut *self.handover.received.borrow_mut();
        if received.0 < term && self.ports.consensus.term() <= term + 1 {
            crate::mark!(LocksInherited, self.shard());
            *received = (term, locks);
        }
    }

    /// Returns the lock table with which this replica begins to lead a term. 0 stands for no term.
    pub(super) fn inherited_locks(&self, term: u64) -> LockTable {
        let mut table = LockTable::new(term);
        let (of, locks) = &mut *self.handover.received.borrow_mut();
        if *of < term {
            let locks = std::mem::take(locks);
            if *of + 1 == term {
                table.import(locks, self.ports.clock.now().mono);
            }
        }
        table
    }
}
