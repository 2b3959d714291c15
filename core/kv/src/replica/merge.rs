//! A replica's part in a merge: the leader freezes its shard, and passes its locks to the child.
//!
//! # Invariants
//!
//! * A leader serves nothing from before it proposes the freeze until the shard thaws. It keeps its locks meanwhile.
//! * The child gets only locks that its parents have granted themselves. An inherited lock may be the copy of one that the
//!   other parent has lost.

use std::collections::{BTreeMap, BTreeSet};

use super::command::Part;
use super::error::ReplicaError;
use super::lock::GrantedLocks;
use super::proposer::Tail;
use super::replica::Replica;
use crate::shard::merge::Merge;
use shardforge_base::id::{NodeId, TxnId};
use shardforge_base::key::Key;

impl Replica {
    /// Freezes the shard, unless it has spilled transactions. `me` is this node. The future must not be dropped, or else
    /// this leader does not serve again in its term.
    ///
    /// # Errors
    ///
    /// Those of a proposal.
    pub async fn freeze(&self, merge: Merge, me: NodeId) -> Result<(), ReplicaError> {
        let (term, _) = self.resign(me).await.ok_or(ReplicaError::NotReady)?;
        crate::mark!(FreezeProposed, self.shard());
        let result = self.propose(term, Part::Freeze(merge), Tail::default()).await;
        if result != Err(ReplicaError::Unknown) {
            self.handover.resume(term);
        }
        result
    }

    /// Ends the freeze for a merge that was cancelled.
    ///
    /// # Errors
    ///
    /// Those of a proposal.
    pub async fn thaw(&self, merge: Merge) -> Result<(), ReplicaError> {
        let term = self.led_term().ok_or(ReplicaError::NotReady)?;
        crate::mark!(ThawProposed, self.shard());
        self.propose(term, Part::Thaw(merge), Tail::default()).await
    }

    /// Whether this leader has locks that another one has granted. A merge would lose them.
    pub fn has_inherited_locks(&self) -> bool {
        self.oldest_lock_term().is_some_and(|term| term != self.leader.borrow().term)
    }

    /// Returns the lowest term in which one of the present locks was granted.
    pub fn oldest_lock_term(&self) -> Option<u64> {
        let locks = self.leader.borrow().locks.export().into_iter().flat_map(|(_, locks)| locks);
        locks.map(|(_, _, token)| token.term).min()
    }

    /// Takes over the volatile state of two frozen replicas, and ends their waiting requests. This new replica of their
    /// child has `term`. It uses the locks only if it leads the next term.
    pub fn succeed(&self, parents: [&Self; 2], term: u64) {
        self.inherit(term, united(parents.map(Self::give_up_locks)));
        if let Some(closed) = parents[0].closed_timestamp().min(parents[1].closed_timestamp()) {
            self.note_closed(closed, 0);
        }
    }

    fn give_up_locks(&self) -> GrantedLocks {
        let frozen_in = self.ports.machine.frozen().map(|freeze| freeze.at.term);
        let mut all = self.leader.borrow().locks.export();
        for (_, locks) in &mut all {
            locks.retain(|(_, _, token)| Some(token.term) == frozen_in);
        }
        self.reset_leader(0);
        all
    }
}

/// Returns the locks of two shards as those of one. A request without a route locks its key in all shards, so the locks on a
/// key in both shards may conflict. They are lost, as after a failure of the leader.
fn united(parents: [GrantedLocks; 2]) -> GrantedLocks {
    let keys = |all: &GrantedLocks| -> BTreeSet<Key> {
        all.iter().flat_map(|(_, locks)| locks).map(|(key, ..)| key.clone()).collect()
    };
    let in_both = &keys(&parents[0]) & &keys(&parents[1]);
    let mut all = BTreeMap::<TxnId, Vec<_>>::new();
    for (txn, locks) in parents.into_iter().flatten() {
        all.entry(txn)
            .or_default()
            .extend(locks.into_iter().filter(|(key, ..)| !in_both.contains(key)));
    }
    all.values_mut().for_each(|locks| locks.sort_by_key(|(_, _, token)| *token));
    all.into_iter().filter(|(_, locks)| !locks.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::request::{LockMode, LockToken};

    #[test]
    fn united_locks_are_in_the_order_of_their_tokens_and_never_conflict() {
        let lock = |key: u8, number| {
            (Key::from(vec![key]), LockMode::Exclusive, LockToken { term: 1, number })
        };
        let [one, other] = [1, 2].map(|number| TxnId { number, ..TxnId::default() });
        let low = vec![(one, vec![lock(1, 5), lock(9, 6)])];
        let high = vec![(one, vec![lock(2, 3), lock(3, 7)]), (other, vec![lock(9, 1)])];
        assert_eq!(united([low, high]), [(one, vec![lock(2, 3), lock(1, 5), lock(3, 7)])]);
    }
}
