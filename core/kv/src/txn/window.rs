//! Flow control of large writes: limits the bytes that a node has sent to the shards without an answer.
//!
//! A shard answers when it has applied a write, and it applies none while its stores have a backlog. So further writers
//! wait here, where their outcome is certain and no timeout of a request runs. Small writes pass, and so overtake them.
//!
//! # Invariants
//!
//! * A permit counts for at most [`knob::write_permit_time`]. So a writer that waits for a lock, or for a shard without a
//!   majority, only delays the others.
//! * Writers get their permits in the order in which they arrive.
//!
//! # Source
//!
//! The flow tokens of CockroachDB's replication admission control. We count for a whole node, not for each store.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use super::error::TxnError;
use super::source::TxnSource;
use crate::knob;
use crate::step::event::Event;
use crate::step::{Mutex, StepHandle, TaskClass};
use shardforge_base::id::STORAGE_CELL;
use shardforge_base::time::Mono;

/// The writes of one kind that a node has in flight.
pub(super) struct WriteWindow {
    clock: StepHandle,
    /// The end and the bytes of each permit, from the oldest to the newest.
    permits: RefCell<BTreeMap<u64, (Mono, usize)>>,
    bytes: Cell<usize>,
    granted: Cell<u64>,
    /// The first waiting writer holds it.
    queue: Mutex<()>,
    /// When that writer has arrived.
    first_arrived: Cell<Mono>,
    waiting: Cell<usize>,
    /// Set and replaced when a permit is returned.
    returned: RefCell<Event>,
}

/// Selects a window of the node.
#[derive(Clone, Copy)]
pub(super) enum WindowKind {
    /// For commits. They wait for at most [`knob::write_wait_max`].
    Commits,
    /// For rows that are sent before their commit. They are never refused, because their transaction has done much work.
    Batches,
}

/// The right to send a write. Drop it after the answer.
pub(super) struct Permit<'a>(&'a TxnSource, WindowKind, u64);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let Self(source, kind, number) = *self;
        if source.cells.is_storage() {
            source.window(kind).leave(number);
        } else {
            source.cells.send(STORAGE_CELL, move |storage_source: Rc<TxnSource>| {
                storage_source.window(kind).leave(number)
            });
        }
    }
}

impl TxnSource {
    fn window(&self, kind: WindowKind) -> &WriteWindow {
        &self.windows[kind as usize]
    }

    /// Waits until a window of the node is not full. A small write gets `None` at once.
    ///
    /// # Errors
    ///
    /// [`TxnError::Overloaded`] if a commit would wait too long.
    pub(super) async fn permit(
        self: &Rc<Self>,
        kind: WindowKind,
        bytes: usize,
    ) -> Result<Option<Permit<'_>>, TxnError> {
        let enter = move |storage_source: Rc<Self>| async move {
            match kind {
                WindowKind::Commits => storage_source.window(kind).enter_in_time(bytes).await,
                WindowKind::Batches => Ok(storage_source.window(kind).enter(bytes).await),
            }
        };
        let number = match self.cells.is_storage() || !WriteWindow::is_large(bytes) {
            true => enter(Rc::clone(self)).await?,
            // If the writer is cancelled while the answer is under way, the permit expires.
            false => self.cells.ask(STORAGE_CELL, TaskClass::System, enter).await?,
        };
        Ok(number.map(|number| Permit(self, kind, number)))
    }
}

/// Counts a writer while it waits.
struct Waiting<'a>(&'a Cell<usize>);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

impl WriteWindow {
    pub(super) fn new(clock: StepHandle) -> Self {
        let (permits, bytes, granted, first_arrived, waiting, returned) = Default::default();
        let queue = Mutex::new(());
        Self { clock, permits, bytes, granted, queue, first_arrived, waiting, returned }
    }

    /// Whether a write of this size needs a permit.
    pub(super) fn is_large(bytes: usize) -> bool {
        knob::write_large_bytes() <= bytes
    }

    /// Returns the number of writers that wait.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.get()
    }

    /// Waits until the window is not full, and returns the number of the permit. A small write gets `None` at once.
    async fn enter(&self, bytes: usize) -> Option<u64> {
        if !Self::is_large(bytes) {
            return None;
        }
        let arrived = self.clock.now().mono;
        self.waiting.update(|count| count + 1);
        let _waiting = Waiting(&self.waiting);
        let _first = self.queue.lock().await;
        self.first_arrived.set(arrived);
        while knob::write_window_bytes() <= self.bytes.get() {
            let oldest =
                self.permits.borrow().first_key_value().map(|(at, permit)| (*at, permit.0));
            let Some((number, end)) = oldest else { break };
            crate::mark!(WriteHeld);
            let returned = self.returned.borrow().wait();
            if self.clock.timeout_at(end, returned).await.is_err() {
                self.remove(number);
            }
        }
        self.granted.update(|count| count + 1);
        let end = self.clock.now().mono + knob::write_permit_time();
        self.permits.borrow_mut().insert(self.granted.get(), (end, bytes));
        self.bytes.update(|sum| sum + bytes);
        Some(self.granted.get())
    }

    /// As [`Self::enter`], within [`knob::write_wait_max`].
    ///
    /// # Errors
    ///
    /// [`TxnError::Overloaded`] after that time, or at once if an earlier writer has waited for half of it.
    async fn enter_in_time(&self, bytes: usize) -> Result<Option<u64>, TxnError> {
        let longest = knob::write_wait_max();
        let now = self.clock.now().mono;
        let is_behind = 0 < self.waiting() && longest / 2 <= now.since(self.first_arrived.get());
        if is_behind && Self::is_large(bytes) {
            return Err(TxnError::Overloaded);
        }
        self.clock.timeout(longest, self.enter(bytes)).await.map_err(|_| TxnError::Overloaded)
    }

    fn leave(&self, number: u64) {
        self.remove(number);
        self.returned.take().set();
    }

    fn remove(&self, number: u64) {
        if let Some((_, bytes)) = self.permits.borrow_mut().remove(&number) {
            self.bytes.update(|sum| sum - bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::step::Stepper;
    use shardforge_base::rng::Rng;
    use shardforge_base::time::Now;

    /// Each writer has its arrival and its duration in milliseconds, and its bytes. Returns when each is admitted or refused.
    fn outcomes(writers: &[(u64, u64, usize)]) -> Vec<Result<u128, u128>> {
        let mut stepper = Stepper::new(Rng::new(1));
        let window = Rc::new(WriteWindow::new(stepper.handle().clone()));
        let outcomes = Rc::new(RefCell::new(vec![Err(u128::MAX); writers.len()]));
        for (at, &(arrival, duration, bytes)) in writers.iter().enumerate() {
            let window = Rc::clone(&window);
            let outcomes = Rc::clone(&outcomes);
            stepper.spawn(async move {
                window.clock.sleep(Duration::from_millis(arrival)).await;
                let permit = window.enter_in_time(bytes).await;
                let now = window.clock.now().mono.since(Mono::ZERO).as_millis();
                outcomes.borrow_mut()[at] = if permit.is_ok() { Ok(now) } else { Err(now) };
                window.clock.sleep(Duration::from_millis(duration)).await;
                permit.into_iter().flatten().for_each(|number| window.leave(number));
            });
        }
        let mut next = Some(Mono::ZERO);
        while let Some(mono) = next {
            stepper.run_until_stalled(Now { mono, ..Now::default() }, 1_000);
            next = stepper.next_timer();
        }
        assert_eq!((window.bytes.get(), window.waiting()), (0, 0));
        outcomes.take()
    }

    #[test]
    fn large_writes_wait_in_order_and_small_ones_pass() {
        let half = knob::write_window_bytes() / 2;
        let writers = [(0, 100, half), (1, 300, half), (2, 50, half), (3, 1, half), (4, 1, 100)];
        assert_eq!(outcomes(&writers), [Ok(0), Ok(1), Ok(100), Ok(150), Ok(4)]);
    }

    #[test]
    fn a_stalled_shard_leads_to_refusals() {
        let all = knob::write_window_bytes();
        let long = 60_000;
        let mut writers = Vec::from_iter((0..7).map(|at| (at * 10, long, all)));
        writers.extend([(5_500, 1, all), (5_500, 1, 100)]);
        let admitted = [0, 2_000, 4_000, 6_000, 8_000, 10_000].map(Ok);
        let wanted = [&admitted[..], &[Err(10_060), Err(5_500), Ok(5_500)]].concat();
        assert_eq!(outcomes(&writers), wanted);
    }
}
