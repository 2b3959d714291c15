//! Deterministic, single-threaded async executor with virtual time.
//!
//! `Node::handle` sets the time, passes its input to the modules, and runs the [`Stepper`] until no task is
//! ready. openraft's tasks run on it, and so do our own long procedures. A statement, a distributed commit or a
//! shard move is a plain `async fn`. It emits an effect, waits at an `.await`, and is woken by an input.
//!
//! There is no reactor, thread or clock here. The time is an argument of [`Stepper::run_until_stalled`]. A task
//! that waits for an external event waits on a [`channel::oneshot`], and the node holds its sender.
//!
//! A task that computes for a long time calls [`StepHandle::pause`] when its slice (`base::work`) is used up.
//! From then on it is a background task. [`Stepper::run_background`] polls such tasks for one slice in each
//! call, so that foreground tasks and heartbeats run in between.
//!
//! If clients have more work than the node has time, their tasks are held until such a call ([`TaskClass`]).
//!
//! # Invariants
//!
//! * Foreground tasks that are not held are polled in the order in which they were woken.
//! * So are the background tasks of one owner, unless their last poll has lasted two slices or more.
//! * Due timers fire in the order of (deadline, creation).
//! * Time never goes back, and does not change while tasks run.

mod admission;
pub mod ambient;
pub mod cells;
pub mod channel;
pub mod event;
mod fair_queue;
mod handle;
mod mutex;
pub mod node_mutex;
mod slow_clock;
mod stepper;
mod task;
#[cfg(test)]
mod tests;
mod timer;

pub use admission::TaskClass;
pub use handle::StepHandle;
pub use mutex::{Mutex, MutexGuard};
pub use slow_clock::SlowSleep;
pub use stepper::{StepOutcome, Stepper};
pub use task::{JoinError, TaskHandle};
pub use timer::{Elapsed, Pause, Sleep, Timeout, Yield};
