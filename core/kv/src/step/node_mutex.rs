//! Async mutex for the tasks of all cells of a node. They get the lock in the order in which they began to wait.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::task::{Poll, Waker};

use super::cells::CellLinks;
use shardforge_base::id::CellId;
use shardforge_base::sync::ShortLock;

/// A value that only one task of the node at a time can use, also across an `.await`.
#[derive(Default)]
pub struct NodeMutex<T>(ShortLock<State<T>>);

#[derive(Default)]
struct State<T> {
    /// The holder has moved the value into its guard.
    value: T,
    /// The holder, and then the waiting tasks.
    queue: BTreeMap<u64, Option<(CellId, Waker)>>,
}

/// A place in the queue.
struct Ticket<'a, T> {
    mutex: &'a NodeMutex<T>,
    cells: &'a CellLinks,
    number: u64,
}

impl<T> Drop for Ticket<'_, T> {
    fn drop(&mut self) {
        let queue = &mut self.mutex.0.lock().queue;
        queue.remove(&self.number);
        if let Some((cell, waker)) = queue.values_mut().next().and_then(Option::take) {
            self.cells.wake(cell, waker);
        }
    }
}

/// Holds a [`NodeMutex`] until it is dropped.
pub struct NodeMutexGuard<'a, T: Default>(Ticket<'a, T>, T);

impl<T: Default> NodeMutex<T> {
    /// Waits for the lock. `cells` are the links of the calling cell.
    pub async fn lock<'a>(&'a self, cells: &'a CellLinks) -> NodeMutexGuard<'a, T> {
        let ticket = {
            let queue = &mut self.0.lock().queue;
            let number = queue.keys().next_back().map_or(0, |last| last + 1);
            queue.insert(number, None);
            Ticket { mutex: self, cells, number }
        };
        let value = poll_fn(|task| {
            let mut state = self.0.lock();
            if state.queue.keys().next() == Some(&ticket.number) {
                return Poll::Ready(std::mem::take(&mut state.value));
            }
            state.queue.insert(ticket.number, Some((cells.me(), task.waker().clone())));
            Poll::Pending
        })
        .await;
        NodeMutexGuard(ticket, value)
    }
}

impl<T: Default> Drop for NodeMutexGuard<'_, T> {
    fn drop(&mut self) {
        self.0.mutex.0.lock().value = std::mem::take(&mut self.1);
    }
}

impl<T: Default> Deref for NodeMutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.1
    }
}

impl<T: Default> DerefMut for NodeMutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.1
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;
    use crate::step::cells::tests::{settle, three_cells};

    #[test]
    fn the_value_passes_from_cell_to_cell_and_skips_a_cancelled_task() {
        let mut cells = three_cells();
        let mutex = Rc::new(NodeMutex::<Vec<usize>>::default());
        let tasks = [2, 0, 1, 0].map(|at| {
            let mutex = Rc::clone(&mutex);
            let links = Rc::clone(&cells[at].1);
            let task = cells[at].0.spawn(async move {
                let mut guard = mutex.lock(&links).await;
                guard.push(at);
                std::future::pending::<()>().await;
            });
            settle(&mut cells);
            task
        });
        for at in [1, 0, 2, 3] {
            tasks[at].abort();
            settle(&mut cells);
        }
        assert_eq!(mutex.0.lock().value, [2, 1, 0]);
    }
}
