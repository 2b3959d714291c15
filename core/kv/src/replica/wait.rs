//! Async primitives: one-shot channel, one-time event.
//!
//! Tasks are woken in the order in which they began to wait, so that a seed always gives the same run.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

#[derive(Debug)]
struct Slot<T> {
    value: Option<T>,
    waker: Option<Waker>,
    resolver_gone: bool,
    answer_gone: bool,
}

/// The sender of a one-shot channel.
#[derive(Debug)]
pub struct Resolver<T>(Rc<RefCell<Slot<T>>>);

/// The receiver of a one-shot channel. Returns `None` if the sender was dropped without a value.
#[derive(Debug)]
pub struct Answer<T>(Rc<RefCell<Slot<T>>>);

/// Creates a one-shot channel.
pub fn promise<T>() -> (Resolver<T>, Answer<T>) {
    let slot = Slot { value: None, waker: None, resolver_gone: false, answer_gone: false };
    let slot = Rc::new(RefCell::new(slot));
    (Resolver(slot.clone()), Answer(slot))
}

impl<T> Resolver<T> {
    /// Sends the value. Returns `false` if the receiver was dropped.
    pub fn resolve(self, value: T) -> bool {
        let mut slot = self.0.borrow_mut();
        if slot.answer_gone {
            return false;
        }
        slot.value = Some(value);
        true // dropping `self` wakes the receiver
    }

    /// Whether the receiver was dropped.
    pub fn is_abandoned(&self) -> bool {
        self.0.borrow().answer_gone
    }
}

impl<T> Drop for Resolver<T> {
    fn drop(&mut self) {
        let waker = {
            let mut slot = self.0.borrow_mut();
            slot.resolver_gone = true;
            slot.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl<T> Future for Answer<T> {
    type Output = Option<T>;
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let mut slot = self.0.borrow_mut();
        if let Some(value) = slot.value.take() {
            return Poll::Ready(Some(value));
        }
        if slot.resolver_gone {
            return Poll::Ready(None);
        }
        slot.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl<T> Drop for Answer<T> {
    fn drop(&mut self) {
        self.0.borrow_mut().answer_gone = true;
    }
}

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
    fn a_value_is_received_once_and_a_dropped_sender_is_detected() {
        let (resolver, mut answer) = promise();
        assert_eq!((&mut answer).now_or_never(), None);
        assert!(resolver.resolve(7));
        assert_eq!(answer.now_or_never(), Some(Some(7)));
        let (resolver, answer) = promise::<u8>();
        drop(resolver);
        assert_eq!(answer.now_or_never(), Some(None));
        let (resolver, answer) = promise();
        drop(answer);
        assert!(resolver.is_abandoned());
        assert!(!resolver.resolve(1));
    }

    #[test]
    fn an_event_ends_all_waits() {
        let event = Event::default();
        let (mut first, second) = (event.wait(), event.wait());
        assert_eq!((&mut first).now_or_never(), None);
        drop(second);
        event.set();
        assert_eq!(first.now_or_never(), Some(()));
        assert_eq!(event.wait().now_or_never(), Some(()));
    }
}
