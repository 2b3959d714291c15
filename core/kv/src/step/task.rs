//! Tasks: the table of all tasks, their wakers, and the handle that waits for a task or aborts it.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use super::admission::FairShare;
use super::fair_queue::TaskOwner;
use super::{StepHandle, TaskClass};

pub(super) type TaskFuture = Pin<Box<dyn Future<Output = ()>>>;

/// Identifies a task by its slot in the table and the slot's use count. So a late wake never reaches the next
/// task in the same slot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct TaskId {
    slot: u32,
    generation: u32,
}

/// A task that was woken.
#[derive(Clone, Copy, Debug)]
pub(super) struct Woken {
    pub(super) id: TaskId,
    /// Whether a background task is polled once among the foreground tasks, because a timer, a cancel request
    /// or a lost client has woken it.
    pub(super) urgent: bool,
}

/// The woken tasks, in order. The mutex is needed only because a `Waker` must be `Send`. It is never contended.
#[derive(Default)]
pub(super) struct ReadyQueue {
    woken: Mutex<VecDeque<Woken>>,
    urgent: AtomicBool,
}

impl ReadyQueue {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Woken>> {
        self.woken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, id: TaskId, urgent: bool) {
        self.lock().push_back(Woken { id, urgent });
    }

    pub(super) fn pop(&self) -> Option<Woken> {
        self.lock().pop_front()
    }
    /// Removes the task whose number is `pick` of the count of woken tasks.
    #[cfg(test)]
    pub(super) fn take(&self, pick: impl FnOnce(usize) -> usize) -> Option<Woken> {
        let mut woken = self.lock();
        let len = woken.len();
        if len == 0 { None } else { woken.swap_remove_back(pick(len)) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    /// Sets whether wakes are urgent from now on.
    pub(super) fn set_urgent(&self, urgent: bool) {
        self.urgent.store(urgent, Ordering::Relaxed);
    }
}

pub(super) struct TaskWaker {
    id: TaskId,
    queued: AtomicBool,
    ready: Arc<ReadyQueue>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // An urgent wake queues the task again, even if it already waits for a background turn.
        let urgent = self.ready.urgent.load(Ordering::Relaxed);
        if !self.queued.swap(true, Ordering::Relaxed) || urgent {
            self.ready.push(self.id, urgent);
        }
    }
}

#[derive(Default)]
struct Slot {
    generation: u32,
    live: bool,
    aborted: bool,
    /// Whether this is a background task.
    background: bool,
    class: TaskClass,
    owner: TaskOwner,
    /// Whether the task waits for admission.
    is_held: bool,
    /// `None` while the task is polled.
    running: Option<Running>,
}

/// The part of a task that is taken out of its slot for a poll.
pub(super) struct Running {
    pub(super) future: TaskFuture,
    pub(super) waker: Waker,
    /// Work units that the task has used in its current slice.
    pub(super) used: u64,
    pub(super) share: FairShare,
    queued: Arc<TaskWaker>,
}

impl Running {
    /// Makes the next wake queue the task again.
    pub(super) fn unqueue(&self) {
        self.queued.queued.store(false, Ordering::Relaxed);
    }
}

/// All tasks of a stepper.
pub(super) struct TaskTable {
    slots: Vec<Slot>,
    free: Vec<u32>,
    ready: Arc<ReadyQueue>,
}

impl TaskTable {
    pub(super) fn new(ready: Arc<ReadyQueue>) -> Self {
        Self { slots: Vec::new(), free: Vec::new(), ready }
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Adds a task and queues its first poll.
    pub(super) fn insert(&mut self, future: TaskFuture) -> TaskId {
        let slot = self.free.pop().unwrap_or_else(|| {
            let slot = u32::try_from(self.slots.len());
            assert!(slot.is_ok(), "more than 2^32 tasks");
            self.slots.push(Slot::default());
            slot.unwrap_or_default()
        });
        let entry = &mut self.slots[slot as usize];
        let id = TaskId { slot, generation: entry.generation };
        let queued =
            Arc::new(TaskWaker { id, queued: AtomicBool::new(true), ready: self.ready.clone() });
        entry.live = true;
        entry.aborted = false;
        (entry.background, entry.class, entry.owner, entry.is_held) = Default::default();
        let waker = Waker::from(queued.clone());
        entry.running =
            Some(Running { future, waker, used: 0, share: FairShare::default(), queued });
        self.ready.push(id, false);
        id
    }

    /// Makes a task a background task or a foreground task.
    pub(super) fn set_background(&mut self, id: TaskId, background: bool) {
        if let Some(slot) = self.slot(id) {
            slot.background = background;
        }
    }

    #[inline]
    pub(super) fn set_class(&mut self, id: TaskId, class: TaskClass) {
        if let Some(slot) = self.slot(id) {
            slot.class = class;
        }
    }

    pub(super) fn set_owner(&mut self, id: TaskId, owner: TaskOwner) {
        if let Some(slot) = self.slot(id) {
            slot.owner = owner;
        }
    }

    /// Returns whether a task is a background task, its class and its owner.
    #[inline]
    pub(super) fn priority(&mut self, id: TaskId) -> (bool, TaskClass, TaskOwner) {
        self.slot(id).map(|slot| (slot.background, slot.class, slot.owner)).unwrap_or_default()
    }

    /// Returns the work of a task's last poll.
    pub(super) fn poll_units(&mut self, id: TaskId) -> u64 {
        let running = self.slot(id).and_then(|slot| slot.running.as_ref());
        running.map_or(0, |running| running.share.poll_units)
    }

    /// Marks a task as held and returns its share. Returns `None` if it is held already.
    pub(super) fn hold(&mut self, id: TaskId) -> Option<&mut FairShare> {
        let slot = self.slot(id).filter(|slot| !slot.is_held)?;
        slot.is_held = true;
        slot.running.as_mut().map(|running| &mut running.share)
    }

    fn slot(&mut self, id: TaskId) -> Option<&mut Slot> {
        self.slots
            .get_mut(id.slot as usize)
            .filter(|slot| slot.live && slot.generation == id.generation)
    }

    /// Takes a task out of its slot for a poll, and returns it with its class. Returns `None` if it has ended.
    #[inline]
    pub(super) fn take(&mut self, id: TaskId) -> Option<(Running, TaskClass)> {
        let slot = self.slot(id)?;
        let mut running = slot.running.take()?;
        slot.is_held = false;
        if slot.class == TaskClass::Starting {
            (slot.class, running.share.cost_units) = (TaskClass::Running, 0);
        }
        Some((running, slot.class))
    }

    /// Puts a pending task back into its slot. Returns it if it was aborted during the poll.
    pub(super) fn put_back(&mut self, id: TaskId, running: Running) -> Option<Running> {
        match self.slot(id) {
            Some(slot) if !slot.aborted => {
                slot.running = Some(running);
                None
            }
            _ => {
                self.remove(id);
                Some(running)
            }
        }
    }

    /// Frees the slot of a task that has ended.
    pub(super) fn remove(&mut self, id: TaskId) {
        if let Some(slot) = self.slot(id) {
            slot.live = false;
            slot.generation = slot.generation.wrapping_add(1);
            self.free.push(id.slot);
        }
    }

    /// Ends a task and returns it, for the caller to drop. Returns `None` for a task that is being polled: it
    /// ends after the poll.
    pub(super) fn abort(&mut self, id: TaskId) -> Option<Running> {
        let slot = self.slot(id)?;
        slot.aborted = true;
        let running = slot.running.take();
        if running.is_some() {
            self.remove(id);
        }
        running
    }

    /// Removes all tasks and returns them, for the caller to drop.
    pub(super) fn drain(&mut self) -> Vec<Running> {
        let mut all = Vec::new();
        for (index, slot) in self.slots.iter_mut().enumerate() {
            if slot.live {
                slot.live = false;
                slot.generation = slot.generation.wrapping_add(1);
                self.free.push(u32::try_from(index).unwrap_or(u32::MAX));
                all.extend(slot.running.take());
            }
        }
        all
    }
}

/// The task did not finish.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum JoinError {
    /// The task was aborted, or its stepper was dropped.
    #[error("task was aborted")]
    Aborted,
}

pub(super) struct JoinState<T> {
    outcome: RefCell<Option<Result<T, JoinError>>>,
    ended: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl<T> JoinState<T> {
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self {
            outcome: RefCell::new(None),
            ended: Cell::new(false),
            waker: RefCell::new(None),
        })
    }

    fn end(&self, outcome: Result<T, JoinError>) {
        if self.ended.replace(true) {
            return;
        }
        *self.outcome.borrow_mut() = Some(outcome);
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

/// Marks the task as ended when dropped, also if it has not finished.
struct EndOnDrop<T>(Rc<JoinState<T>>);

impl<T> Drop for EndOnDrop<T> {
    fn drop(&mut self) {
        self.0.end(Err(JoinError::Aborted));
    }
}

/// Runs `future` and stores its output for the task's handle.
pub(super) async fn supervised<F: Future>(future: F, join: Rc<JoinState<F::Output>>) {
    let end = EndOnDrop(join);
    let output = future.await;
    end.0.end(Ok(output));
}

/// Waits for a task's output. Dropping it detaches the task.
pub struct TaskHandle<T> {
    stepper: StepHandle,
    id: TaskId,
    join: Rc<JoinState<T>>,
}

impl<T> TaskHandle<T> {
    pub(super) fn new(stepper: StepHandle, id: TaskId, join: Rc<JoinState<T>>) -> Self {
        Self { stepper, id, join }
    }

    /// Ends the task. Its future is dropped before this returns. A task that aborts itself ends at its next
    /// `.await`.
    pub fn abort(&self) {
        self.stepper.abort(self.id);
    }

    /// Sets the class of the task.
    pub fn set_class(&self, class: TaskClass) {
        self.stepper.shared().tasks.borrow_mut().set_class(self.id, class);
    }

    /// Whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.join.ended.get()
    }
}

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if let Some(outcome) = self.join.outcome.borrow_mut().take() {
            return Poll::Ready(outcome);
        }
        assert!(!self.join.ended.get(), "a task's output was taken twice");
        *self.join.waker.borrow_mut() = Some(cx.waker().clone());
        Poll::Pending
    }
}
