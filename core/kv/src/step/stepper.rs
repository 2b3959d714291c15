//! The stepper: fires due timers and polls ready tasks until none is left.

use std::future::Future;
use std::task::{Context, Poll};

use super::task::{TaskHandle, TaskId, Woken};
use super::{StepHandle, TaskClass, ambient};
use shardforge_base::rng::Rng;
use shardforge_base::time::{Mono, Now};
use shardforge_base::work;

/// A deterministic executor. Each node owns one, and its tasks use it through a [`StepHandle`].
pub struct Stepper {
    handle: StepHandle,
}

/// Result of a run.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct StepOutcome {
    /// Number of polls.
    pub polls: usize,
    /// Whether tasks are still ready, because the run has ended at a limit.
    pub more: bool,
}

impl Stepper {
    /// Creates a stepper whose tasks get their random numbers from `rng`.
    pub fn new(rng: Rng) -> Self {
        Self { handle: StepHandle::new(rng) }
    }

    /// Returns the handle for tasks and modules.
    pub fn handle(&self) -> &StepHandle {
        &self.handle
    }

    /// Starts a task. The next run polls it.
    pub fn spawn<F>(&self, future: F) -> TaskHandle<F::Output>
    where
        F: Future + 'static,
    {
        self.handle.spawn(future)
    }

    /// Runs `work` with this stepper entered, as calls of openraft from outside a task require.
    ///
    /// # Panics
    ///
    /// If a stepper is already entered.
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        ambient::enter(&self.handle, work)
    }

    /// Sets the time without running tasks, so that code which is called before the run reads it.
    #[inline]
    pub fn advance(&mut self, now: Now) {
        let shared = self.handle.shared();
        let mono = shared.now.get().mono.max(now.mono);
        shared.now.set(Now { mono, ..now });
    }

    /// Fires the timers due at `now` and polls tasks until none is ready, `polls_max` is reached or
    /// [`work::TURN_UNITS`] are charged. Background tasks are polled only after an urgent wake, see
    /// [`StepHandle::urgently`].
    ///
    /// If `now` is before the monotonic time of the last run, that time is used instead.
    ///
    /// # Panics
    ///
    /// If a stepper is already entered, or if a task panics.
    #[inline]
    pub fn run_until_stalled(&mut self, now: Now, polls_max: usize) -> StepOutcome {
        self.advance(now);
        self.fire_timers();
        if self.handle.shared().ready.is_empty() && self.handle.held_count() == 0 {
            return StepOutcome::default();
        }
        let polls = self.enter(|| self.poll_ready(polls_max));
        StepOutcome { polls, more: self.is_ready() }
    }

    /// Polls background tasks for one slice. Then begins a round of admission, and does the same as
    /// [`Self::run_until_stalled`].
    ///
    /// # Panics
    ///
    /// Those of [`Self::run_until_stalled`].
    pub fn run_background(&mut self, now: Now, polls_max: usize) -> StepOutcome {
        self.advance(now);
        let background = self.enter(|| self.poll_background(polls_max));
        self.handle.shared().admission.borrow_mut().begin_round();
        let outcome = self.run_until_stalled(now, polls_max);
        StepOutcome { polls: background + outcome.polls, ..outcome }
    }

    /// Polls one ready task, whose number is `pick` of their count. Returns `false` if none is ready.
    #[cfg(test)]
    pub fn poll_any(&mut self, pick: impl FnOnce(usize) -> usize) -> bool {
        self.fire_timers();
        let Some(woken) = self.handle.shared().ready.take(pick) else { return false };
        self.enter(|| self.poll(woken.id));
        true
    }

    /// Whether background tasks are ready, or tasks are held.
    #[inline]
    pub fn has_background(&self) -> bool {
        !self.handle.shared().background.borrow().is_empty() || 0 < self.handle.held_count()
    }

    #[inline]
    fn fire_timers(&self) {
        let shared = self.handle.shared();
        loop {
            // Waking a task only adds it to the queue.
            let due = shared.timers.borrow_mut().pop_due(shared.now.get().mono);
            let Some(waker) = due else { break };
            self.handle.urgently(|| waker.wake());
        }
    }

    fn poll_ready(&self, polls_max: usize) -> usize {
        let shared = self.handle.shared();
        let end = work::total().saturating_add(work::TURN_UNITS);
        let mut polls = 0;
        while polls < polls_max && work::total() < end {
            let next = match shared.ready.pop() {
                Some(woken) if self.defer(woken) => continue,
                Some(woken) => Some(woken.id),
                None => shared.admission.borrow_mut().next(),
            };
            let Some(id) = next else { break };
            polls += usize::from(self.poll(id));
        }
        polls
    }

    /// Queues a woken task for a background turn or for admission. Returns `false` if it may run at once.
    #[inline]
    fn defer(&self, Woken { id, urgent }: Woken) -> bool {
        let shared = self.handle.shared();
        let (is_background, class, owner) = shared.tasks.borrow_mut().priority(id);
        if is_background {
            let mut background = shared.background.borrow_mut();
            if !urgent {
                if !background.contains(id) {
                    background.push(owner, id, shared.tasks.borrow_mut().poll_units(id));
                }
                return true;
            }
            background.remove(id);
        }
        if class == TaskClass::System || shared.admission.borrow().is_open() {
            return false;
        }
        if let Some(share) = shared.tasks.borrow_mut().hold(id) {
            shared.admission.borrow_mut().hold(owner, id, class, share);
        }
        true
    }

    fn poll_background(&self, polls_max: usize) -> usize {
        let end = work::total().saturating_add(work::SLICE_UNITS);
        let mut polls = 0;
        while polls < polls_max && work::total() < end {
            let next = self.handle.shared().background.borrow_mut().pop();
            let Some(id) = next else { break };
            polls += usize::from(self.poll(id));
        }
        polls
    }

    /// Polls a task once. Returns `false` if the task has ended before.
    fn poll(&self, id: TaskId) -> bool {
        let shared = self.handle.shared();
        let Some((mut running, class)) = shared.tasks.borrow_mut().take(id) else { return false };
        let began = work::total();
        running.unqueue();
        shared.current.set(Some(id));
        shared.poll_began.set(began);
        shared.slice_began.set(began.wrapping_sub(running.used));
        work::begin_slice(running.used);
        let outcome = running.future.as_mut().poll(&mut Context::from_waker(&running.waker));
        shared.current.set(None);
        running.used = work::total().wrapping_sub(shared.slice_began.get());
        running.share.poll_units = work::total().wrapping_sub(began);
        if class != TaskClass::System {
            running.share.cost_units +=
                shared.admission.borrow_mut().charge(running.share.poll_units);
        }
        // The table is not borrowed while the future is dropped, because its destructors may use it.
        let ended = match outcome {
            Poll::Pending => shared.tasks.borrow_mut().put_back(id, running),
            Poll::Ready(()) => {
                shared.tasks.borrow_mut().remove(id);
                Some(running)
            }
        };
        drop(ended);
        true
    }

    /// The time at which the next timer is due.
    pub fn next_timer(&self) -> Option<Mono> {
        self.handle.shared().timers.borrow().next()
    }

    /// Whether tasks are ready now.
    pub fn is_ready(&self) -> bool {
        !self.handle.shared().ready.is_empty()
    }
}

impl Drop for Stepper {
    /// Drops all tasks. They contain handles to the stepper, so they would never be dropped otherwise.
    /// openraft's tasks must be dropped while the stepper is entered.
    fn drop(&mut self) {
        let end_all = || {
            // Destructors may start new tasks. The limit prevents an endless loop.
            for _ in 0..8 {
                let tasks = self.handle.shared().tasks.borrow_mut().drain();
                if tasks.is_empty() {
                    break;
                }
                drop(tasks);
            }
            let timers = self.handle.shared().timers.borrow_mut().clear();
            drop(timers);
            self.handle.shared().ready.clear();
            self.handle.shared().background.take();
            self.handle.shared().admission.take();
        };
        if ambient::is_entered() {
            end_all();
        } else {
            self.enter(end_all);
        }
    }
}
