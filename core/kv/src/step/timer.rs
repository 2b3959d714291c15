//! Timers and timeouts, and futures that let other tasks run first.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use pin_project_lite::pin_project;

use super::StepHandle;
use shardforge_base::time::Mono;

type TimerKey = (Mono, u64);

/// Armed timers, by (deadline, creation).
#[derive(Default)]
pub(super) struct TimerQueue {
    armed: BTreeMap<TimerKey, Waker>,
    created: u64,
}

impl TimerQueue {
    fn arm(&mut self, deadline: Mono, waker: Waker) -> TimerKey {
        self.created += 1;
        let key = (deadline, self.created);
        self.armed.insert(key, waker);
        key
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.armed.len()
    }

    pub(super) fn next(&self) -> Option<Mono> {
        self.armed.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes the next timer if it is due, and returns its waker.
    pub(super) fn pop_due(&mut self, now: Mono) -> Option<Waker> {
        let entry = self.armed.first_entry()?;
        (entry.key().0 <= now).then(|| entry.remove())
    }

    pub(super) fn clear(&mut self) -> BTreeMap<TimerKey, Waker> {
        std::mem::take(&mut self.armed)
    }
}

/// Waits until a deadline. Dropping it disarms the timer.
pub struct Sleep {
    stepper: StepHandle,
    deadline: Mono,
    key: Option<TimerKey>,
}

impl Sleep {
    pub(super) fn new(stepper: StepHandle, deadline: Mono) -> Self {
        Self { stepper, deadline, key: None }
    }

    pub(super) fn stepper(&self) -> &StepHandle {
        &self.stepper
    }

    /// The time at which it ends.
    pub fn deadline(&self) -> Mono {
        self.deadline
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.deadline <= self.stepper.now().mono {
            return Poll::Ready(());
        }
        let key = {
            let mut timers = self.stepper.shared().timers.borrow_mut();
            match self.key.and_then(|key| timers.armed.get_mut(&key)) {
                Some(waker) => {
                    waker.clone_from(cx.waker());
                    return Poll::Pending;
                }
                None => timers.arm(self.deadline, cx.waker().clone()),
            }
        };
        self.key = Some(key);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.stepper.shared().timers.borrow_mut().armed.remove(&key);
        }
    }
}

/// A future was not ready at its deadline.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("deadline has elapsed")]
pub struct Elapsed;

pin_project! {
    /// A future with a deadline. The future is polled before the deadline is checked, so its output is returned
    /// if both are ready.
    pub struct Timeout<F, S = Sleep> {
        sleep: S,
        #[pin]
        future: F,
    }
}

impl<F, S> Timeout<F, S> {
    pub(super) fn new(sleep: S, future: F) -> Self {
        Self { sleep, future }
    }
}

impl<F: Future, S: Future<Output = ()> + Unpin> Future for Timeout<F, S> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(cx) {
            return Poll::Ready(Ok(output));
        }
        Pin::new(this.sleep).poll(cx).map(|()| Err(Elapsed))
    }
}

/// Pending at the first poll, and then queued after all tasks that are ready.
#[derive(Default)]
pub struct Yield {
    yielded: bool,
}

impl Future for Yield {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.yielded {
            return Poll::Ready(());
        }
        self.yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Pending at the first poll, and then polled as a background task.
pub struct Pause {
    stepper: StepHandle,
    paused: bool,
}

impl Pause {
    pub(super) fn new(stepper: StepHandle) -> Self {
        Self { stepper, paused: false }
    }
}

impl Future for Pause {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.paused {
            return Poll::Ready(());
        }
        self.paused = true;
        self.stepper.set_background(true);
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}
