//! Handle to a stepper, with which tasks start other tasks, sleep and read the time.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use super::admission::{HeldTasks, TaskClass};
use super::ambient;
use super::fair_queue::FairQueue;
use super::slow_clock::SlowClock;
use super::task::{JoinState, ReadyQueue, TaskHandle, TaskId, TaskTable, supervised};
use super::timer::{Pause, Sleep, Timeout, TimerQueue, Yield};
use crate::knob;
use shardforge_base::rng::Rng;
use shardforge_base::time::{Mono, Now};
use shardforge_base::work;

/// A handle to a stepper. Clones are cheap and refer to the same stepper.
#[derive(Clone)]
pub struct StepHandle(Rc<StepperState>);

pub(super) struct StepperState {
    pub(super) now: Cell<Now>,
    pub(super) slow_clock: Cell<SlowClock>,
    round_ms: Cell<u32>,
    pub(super) tasks: RefCell<TaskTable>,
    pub(super) timers: RefCell<TimerQueue>,
    pub(super) ready: Arc<ReadyQueue>,
    /// Background tasks that are ready, in the order in which they are polled. Each is contained once.
    pub(super) background: RefCell<FairQueue>,
    pub(super) admission: RefCell<HeldTasks>,
    /// The task that is being polled.
    pub(super) current: Cell<Option<TaskId>>,
    /// The value of `work::total` at which the slice of the current task began, as if the task had run without
    /// interruption since.
    pub(super) slice_began: Cell<u64>,
    /// The value of `work::total` at which the present poll began.
    pub(super) poll_began: Cell<u64>,
    rng: RefCell<Rng>,
}

impl std::fmt::Debug for StepHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StepHandle({})", self.0.now.get().mono)
    }
}

impl StepHandle {
    pub(super) fn new(rng: Rng) -> Self {
        let ready = Arc::new(ReadyQueue::default());
        Self(Rc::new(StepperState {
            now: Cell::default(),
            slow_clock: Cell::default(),
            round_ms: Cell::new(0),
            tasks: RefCell::new(TaskTable::new(ready.clone())),
            timers: RefCell::new(TimerQueue::default()),
            ready,
            background: RefCell::default(),
            admission: RefCell::default(),
            current: Cell::new(None),
            slice_began: Cell::new(0),
            poll_began: Cell::new(0),
            rng: RefCell::new(rng),
        }))
    }

    pub(super) fn shared(&self) -> &StepperState {
        &self.0
    }

    /// The time of the input that is being handled.
    #[inline]
    pub fn now(&self) -> Now {
        self.0.now.get()
    }

    /// The measured time of a request, in milliseconds. The timeouts among the knobs grow with it.
    #[inline]
    pub fn round_ms(&self) -> u32 {
        self.0.round_ms.get()
    }

    /// Sets [`Self::round_ms`]. The knobs follow when the stepper is next entered.
    pub fn set_round_ms(&self, round_ms: u32) {
        self.0.round_ms.set(round_ms);
    }

    /// Starts a task. It continues if the returned handle is dropped. [`TaskHandle::abort`] ends it.
    pub fn spawn<F>(&self, future: F) -> TaskHandle<F::Output>
    where
        F: Future + 'static,
    {
        let join = JoinState::new();
        let id = self.0.tasks.borrow_mut().insert(Box::pin(supervised(future, join.clone())));
        TaskHandle::new(self.clone(), id, join)
    }

    /// Starts a task without a handle. This saves one allocation.
    pub fn spawn_detached(&self, future: impl Future<Output = ()> + 'static) {
        self.0.tasks.borrow_mut().insert(Box::pin(future));
    }

    /// Ends a task. Its future is dropped before this returns, unless the task aborts itself.
    pub(super) fn abort(&self, id: TaskId) {
        let future = self.0.tasks.borrow_mut().abort(id);
        // The table must not be borrowed while the future is dropped, because destructors may start or abort
        // tasks.
        if ambient::is_entered() {
            drop(future);
        } else {
            ambient::enter(self, || drop(future));
        }
    }

    /// Waits until `deadline`. Ready at once if it has passed.
    pub fn sleep_until(&self, deadline: Mono) -> Sleep {
        Sleep::new(self.clone(), deadline)
    }

    /// Waits for `duration`.
    pub fn sleep(&self, duration: Duration) -> Sleep {
        self.sleep_until(self.now().mono + duration)
    }

    /// Returns the future's output, or [`super::Elapsed`] if it is not ready at the deadline.
    pub fn timeout_at<F: Future>(&self, deadline: Mono, future: F) -> Timeout<F> {
        Timeout::new(self.sleep_until(deadline), future)
    }

    /// Returns the future's output, or [`super::Elapsed`] if it is not ready after `duration`.
    pub fn timeout<F: Future>(&self, duration: Duration, future: F) -> Timeout<F> {
        self.timeout_at(self.now().mono + duration, future)
    }

    /// Waits until all tasks that are ready now were polled.
    pub fn yield_now(&self) -> Yield {
        Yield::default()
    }

    /// Ends the slice of the running task and makes it a background task. It continues after the background
    /// tasks that are ready now, and stays in the background until [`Self::resume_foreground`].
    pub fn pause(&self) -> Pause {
        Pause::new(self.clone())
    }

    /// Makes the running task a foreground task again. Call this at the end of a long statement, and before the
    /// task acquires something for which others wait, such as a latch.
    #[inline]
    pub fn resume_foreground(&self) {
        self.set_background(false);
    }

    /// As [`Self::resume_foreground`], but the slice continues. Use this where a statement may come by for each row.
    pub fn continue_in_foreground(&self) {
        if let Some(id) = self.0.current.get() {
            self.0.tasks.borrow_mut().set_background(id, false);
        }
    }

    /// Begins a new slice of the running task, in the background or in the foreground.
    pub(super) fn set_background(&self, background: bool) {
        self.0.slice_began.set(work::total());
        work::begin_slice(0);
        if let Some(id) = self.0.current.get() {
            self.0.tasks.borrow_mut().set_background(id, background);
        }
    }

    /// Sets the class of the running task.
    #[inline]
    pub fn set_class(&self, class: TaskClass) {
        if let Some(id) = self.0.current.get() {
            self.0.tasks.borrow_mut().set_class(id, class);
        }
    }

    /// Sets the OID of the role for which the running task works. On a busy node the roles take turns.
    pub fn set_owner(&self, role: u32) {
        if let Some(id) = self.0.current.get() {
            self.0.tasks.borrow_mut().set_owner(id, role);
        }
    }

    /// Returns the number of tasks that wait for admission.
    pub fn held_count(&self) -> usize {
        self.0.admission.borrow().len()
    }

    /// Whether tasks wait for admission, or the running one has computed for a whole round without a wait.
    #[inline]
    pub fn is_overloaded(&self) -> bool {
        0 < self.held_count()
            || knob::round_units() <= work::total().wrapping_sub(self.0.poll_began.get())
    }

    /// Runs `work`. Background tasks that it wakes are polled once among the foreground tasks.
    pub fn urgently<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.ready.set_urgent(true);
        let output = work();
        self.0.ready.set_urgent(false);
        output
    }

    /// Returns 64 bits from the stepper's random number generator.
    pub fn random_u64(&self) -> u64 {
        self.0.rng.borrow_mut().next_u64()
    }

    /// Number of tasks that have not ended, to detect leaks.
    pub fn task_count(&self) -> usize {
        self.0.tasks.borrow().len()
    }

    /// Number of armed timers, to detect leaks.
    #[cfg(test)]
    pub fn timer_count(&self) -> usize {
        self.0.timers.borrow().len()
    }
}
