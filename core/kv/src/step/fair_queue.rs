//! A queue of tasks that gives each one an equal share of the time.
//!
//! One operation on a large value cannot pause, so its poll may last many slices. The task then waits for as many turns.
//!
//! # Source
//!
//! Self-clocked fair queueing (Golestani, INFOCOM 1994), with the cost of the previous poll in place of the unknown next one.

use std::collections::VecDeque;

use super::task::TaskId;
use shardforge_base::work;

/// Tasks by the turn at which they are due. Those of one turn keep the order of their arrival.
#[derive(Default)]
pub(super) struct FairQueue {
    tasks: VecDeque<(u64, TaskId)>,
    /// The turn of the task that was removed last.
    turn: u64,
}

impl FairQueue {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.tasks.len()
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub(super) fn contains(&self, id: TaskId) -> bool {
        self.tasks.iter().any(|(_, queued)| *queued == id)
    }

    /// Adds a task whose last poll has charged `poll_units`.
    pub(super) fn push(&mut self, id: TaskId, poll_units: u64) {
        let due = self.turn + (poll_units / work::SLICE_UNITS).max(1);
        let at = self.tasks.partition_point(|(other, _)| *other <= due);
        self.tasks.insert(at, (due, id));
    }

    /// Removes the task that is due first.
    pub(super) fn pop(&mut self) -> Option<TaskId> {
        let (due, id) = self.tasks.pop_front()?;
        self.turn = due;
        Some(id)
    }

    pub(super) fn remove(&mut self, id: TaskId) {
        self.tasks.retain(|(_, queued)| *queued != id);
    }
}
