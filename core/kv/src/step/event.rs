//! An event that occurs once, and for which any number of tasks can wait.
//!
//! Tasks are woken in the order in which they began to wait, so that a seed always gives the same run.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

#[derive(Debug, Default)]
struct EventState {
    is_set: bool,
    next: u64,
    waiting: Vec<(u64, Waker)>,
}

/// An event that occurs once. Clones refer to the same event.
#[derive(Clone, Debug, Default)]
pub struct Event(Rc<RefCell<EventState>>);

impl Event {
    /// Marks the event as occurred and wakes all waiting tasks.
    pub fn set(&self) {
        let waiting = {
            let mut state = self.0.borrow_mut();
            state.is_set = true;
            std::mem::take(&mut state.waiting)
        };
        for (_, waker) in waiting {
            waker.wake();
        }
    }

    /// Whether the event has occurred.
    pub fn is_set(&self) -> bool {
        self.0.borrow().is_set
    }

    /// Returns a future that completes when the event has occurred.
    pub fn wait(&self) -> EventWait {
        EventWait { event: self.clone(), ticket: None }
    }
}

/// The future returned by [`Event::wait`].
#[derive(Debug)]
pub struct EventWait {
    event: Event,
    ticket: Option<u64>,
}

impl Future for EventWait {
    type Output = ();
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let event = self.event.clone();
        let mut state = event.0.borrow_mut();
        if state.is_set {
            return Poll::Ready(());
        }
        let ticket = *self.ticket.get_or_insert(state.next);
        match state.waiting.iter_mut().find(|(number, _)| *number == ticket) {
            Some((_, waker)) => waker.clone_from(cx.waker()),
            None => {
                state.next += 1;
                state.waiting.push((ticket, cx.waker().clone()));
            }
        }
        Poll::Pending
    }
}

impl Drop for EventWait {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.event.0.borrow_mut().waiting.retain(|(number, _)| *number != ticket);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn an_event_ends_all_waits() {
        let event = Event::default();
        let mut first = event.wait();
        let second = event.wait();
        assert_eq!((&mut first).now_or_never(), None);
        drop(second);
        event.set();
        assert_eq!(first.now_or_never(), Some(()));
        assert_eq!(event.wait().now_or_never(), Some(()));
    }
}
