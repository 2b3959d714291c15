//! A queue of tasks whose owners take turns. The tasks of one owner get equal shares of its time.
//!
//! One operation on a large value cannot pause, so its poll may last many slices. The task then waits for as many turns.
//!
//! # Source
//!
//! Self-clocked fair queueing (Golestani, INFOCOM 1994), with the cost of the previous poll in place of the unknown next one.

use std::collections::BTreeMap;

use super::task::TaskId;
use shardforge_base::work;

/// The role for which a task works, or 0 for the node itself.
pub(super) type TaskOwner = u32;

/// Items by their owner, by the time at which they are due, and by their arrival.
pub(super) struct FairQueue<T = TaskId> {
    items: BTreeMap<(TaskOwner, u64, u64), T>,
    /// The owner of the item that was removed last.
    served: TaskOwner,
    /// The latest time of the items that were removed.
    turn: u64,
    arrivals: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { items: BTreeMap::new(), served: 0, turn: 0, arrivals: 0 }
    }
}

impl<T> FairQueue<T> {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn insert(&mut self, owner: TaskOwner, due: u64, item: T) {
        self.arrivals += 1;
        self.items.insert((owner, due, self.arrivals), item);
    }

    /// Removes the first item of the next owner.
    pub(super) fn pop(&mut self) -> Option<T> {
        let later = self.items.range((self.served, u64::MAX, u64::MAX)..);
        let key = *later.chain(&self.items).next()?.0;
        self.served = key.0;
        self.turn = self.turn.max(key.1);
        self.items.remove(&key)
    }
}

impl FairQueue {
    pub(super) fn contains(&self, id: TaskId) -> bool {
        self.items.values().any(|queued| *queued == id)
    }

    /// Adds a task whose last poll has charged `poll_units`.
    pub(super) fn push(&mut self, owner: TaskOwner, id: TaskId, poll_units: u64) {
        self.insert(owner, self.turn + (poll_units / work::SLICE_UNITS).max(1), id);
    }

    pub(super) fn remove(&mut self, id: TaskId) {
        self.items.retain(|_, queued| *queued != id);
    }
}
