//! The stepper that is currently entered, in a thread-local variable.
//!
//! openraft calls its runtime through static methods, for example to spawn a task or to read the time. They use
//! this variable to find the stepper. Our own code has a [`StepHandle`] instead, unless it only pauses.
//!
//! # Invariants
//!
//! * A stepper is entered only while it polls tasks, or during a call of [`enter`]. Calls are never nested.
//! * openraft's code runs, and its values are dropped, only while a stepper is entered.

use std::cell::RefCell;

use super::StepHandle;
use crate::knob;
use shardforge_base::work;

thread_local! {
    static CURRENT: RefCell<Option<StepHandle>> = const { RefCell::new(None) };
}

/// Clears the variable when dropped, also after a panic.
struct Leave;

impl Drop for Leave {
    fn drop(&mut self) {
        let left = CURRENT.with(|current| current.borrow_mut().take());
        knob::set_round_ms(0);
        drop(left);
    }
}

/// Runs `work` with the stepper of `handle` entered.
///
/// # Panics
///
/// If a stepper is already entered. Several nodes on one thread run one after the other.
pub fn enter<T>(handle: &StepHandle, work: impl FnOnce() -> T) -> T {
    CURRENT.with(|current| {
        let mut current = current.borrow_mut();
        assert!(current.is_none(), "a stepper is entered inside another");
        *current = Some(handle.clone());
    });
    knob::set_round_ms(handle.round_ms());
    let _leave = Leave;
    work()
}

/// Whether a stepper is entered on this thread.
pub fn is_entered() -> bool {
    CURRENT.with(|current| current.borrow().is_some())
}

/// Returns the stepper that is entered on this thread.
///
/// # Panics
///
/// If there is none, because openraft was called outside its node.
pub fn current() -> StepHandle {
    let handle = CURRENT.with(|current| current.borrow().clone());
    assert!(handle.is_some(), "no stepper is entered: openraft ran outside its node");
    match handle {
        Some(handle) => handle,
        None => unreachable!("asserted above"),
    }
}

/// Pauses the running task if it has used up its time slice.
pub async fn pause_if_spent() {
    if work::is_slice_spent() {
        current().pause().await;
    }
}
