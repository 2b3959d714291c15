//! Latches: short locks on keys while a commit is evaluated and replicated.
//!
//! A commit takes the latches of all its keys at once or none of them, so latches cannot deadlock. It holds them
//! until the outcome of its log entry is known.
//!
//! Reads take no latches. A read first raises the timestamp cache. It then waits for the latched commits that already
//! have a timestamp at or below its own. Commits that get their timestamp later see the raised cache and move above
//! the read. So a read misses no commit, and waits for a limited number of them.
//!
//! # Invariants
//!
//! * A key has at most one latch.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::step::event::Event;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

#[derive(Clone, Debug)]
struct Latch {
    number: u64,
    released: Event,
    /// The commit's timestamp, set when the commit is about to be proposed.
    decided: Rc<Cell<Option<Timestamp>>>,
}

#[derive(Debug, Default)]
struct State {
    next: u64,
    held: BTreeMap<Key, Latch>,
    /// Latches that also cover a span. Each of them holds a key as well.
    spans: Vec<(Span, Latch)>,
}

/// All latches of a replica.
#[derive(Clone, Debug, Default)]
pub struct Latches(Rc<RefCell<State>>);

/// Latches held by one commit. Dropping it releases them and wakes the waiting requests.
#[derive(Debug)]
pub struct LatchGuard {
    latches: Latches,
    keys: Vec<Key>,
    latch: Latch,
}

impl Latches {
    /// Takes the latches of all keys.
    ///
    /// # Errors
    ///
    /// If a key is latched already, takes none and returns an event that occurs when that latch is released.
    pub fn try_acquire(&self, mut keys: Vec<Key>) -> Result<LatchGuard, Event> {
        keys.sort_unstable();
        keys.dedup();
        let mut state = self.0.borrow_mut();
        if let Some(latch) = keys.iter().find_map(|key| state.latch_of(key)) {
            return Err(latch.released.clone());
        }
        state.next += 1;
        let latch =
            Latch { number: state.next, released: Event::default(), decided: Rc::default() };
        for key in &keys {
            state.held.insert(key.clone(), latch.clone());
        }
        drop(state);
        Ok(LatchGuard { latches: self.clone(), keys, latch })
    }

    /// Returns the release of the first key that is latched by a commit with a timestamp at or below `at`. Returns
    /// `None` if there is no such key.
    pub fn decided<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Key>,
        at: Timestamp,
    ) -> Option<Event> {
        let state = self.0.borrow();
        if state.held.is_empty() {
            return None;
        }
        keys.find_map(|key| state.latch_of(key).and_then(|latch| latch.decided_by(at)))
    }

    /// Like [`Self::decided`], for all keys of a span.
    pub fn decided_in(&self, span: &Span, at: Timestamp) -> Option<Event> {
        let state = self.0.borrow();
        if state.held.is_empty() || span.is_empty() {
            return None;
        }
        state.latches_in(span).find_map(|latch| latch.decided_by(at))
    }

    /// Returns the first `count_max` keys of a span whose commits have a timestamp.
    pub fn decided_keys(&self, span: &Span, count_max: usize) -> Vec<Key> {
        let state = self.0.borrow();
        let held =
            state.held.range::<Key, _>(&span.start..).take_while(|(key, _)| **key < span.end);
        let decided = held.filter(|(_, latch)| latch.decided.get().is_some());
        decided.map(|(key, _)| key.clone()).take(count_max).collect()
    }

    /// Returns the number of latched keys.
    pub fn len(&self) -> usize {
        self.0.borrow().held.len()
    }

    /// Whether no key is latched.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Latch {
    fn decided_by(&self, at: Timestamp) -> Option<Event> {
        self.decided.get().is_some_and(|decided| decided <= at).then(|| self.released.clone())
    }
}

impl LatchGuard {
    /// Sets the commit's timestamp. To be called right before the commit is proposed.
    pub fn decide(&self, at: Timestamp) {
        self.latch.decided.set(Some(at));
    }

    /// Also latches all keys of a span. Returns `false` if one of them has a latch.
    pub fn try_extend(&self, span: &Span) -> bool {
        let mut state = self.latches.0.borrow_mut();
        let is_free = state.latches_in(span).next().is_none();
        state.spans.extend(is_free.then(|| (span.clone(), self.latch.clone())));
        is_free
    }
}

impl Drop for LatchGuard {
    fn drop(&mut self) {
        let mut state = self.latches.0.borrow_mut();
        state.spans.retain(|(_, latch)| latch.number != self.latch.number);
        for key in &self.keys {
            let freed = state.held.remove(key);
            assert!(
                freed.is_some_and(|latch| latch.number == self.latch.number),
                "a latch was released by a guard that does not hold it"
            );
        }
        drop(state);
        self.latch.released.set();
    }
}

impl State {
    fn latch_of(&self, key: &Key) -> Option<&Latch> {
        self.held.get(key).or_else(|| {
            self.spans.iter().find(|(span, _)| span.contains(&key.0)).map(|(_, latch)| latch)
        })
    }

    fn latches_in(&self, span: &Span) -> impl Iterator<Item = &Latch> {
        let spans =
            self.spans.iter().filter(|(other, _)| other.start < span.end && span.start < other.end);
        self.held
            .range::<Key, _>(&span.start..&span.end)
            .map(|(_, latch)| latch)
            .chain(spans.map(|(_, latch)| latch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &'static str) -> Key {
        Key(name.into())
    }

    #[test]
    fn all_latches_are_taken_or_none() {
        let latches = Latches::default();
        let first = latches.try_acquire(vec![key("a"), key("b"), key("a")]).unwrap();
        let released = latches.try_acquire(vec![key("c"), key("b")]).unwrap_err();
        assert_eq!(latches.len(), 2, "a failed attempt takes no latch");
        assert!(!released.is_set());
        drop(first);
        assert!(released.is_set());
        assert!(latches.is_empty());
    }

    #[test]
    fn readers_wait_for_commits_at_or_below_their_timestamp() {
        let latches = Latches::default();
        let guard = latches.try_acquire(vec![key("b")]).unwrap();
        let b = key("b");
        let span = Span { start: key("a"), end: key("c") };
        let at = |at| {
            let point = latches.decided([&b].into_iter(), Timestamp(at)).is_some();
            assert_eq!(point, latches.decided_in(&span, Timestamp(at)).is_some());
            point
        };
        assert!(!at(u64::MAX));
        guard.decide(Timestamp(5));
        assert!(at(5) && !at(4));
        assert!(
            latches.decided_in(&Span { start: key("bb"), end: key("z") }, Timestamp(9)).is_none()
        );
    }
}
