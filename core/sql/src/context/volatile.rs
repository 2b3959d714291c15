//! Effects of a transaction that a rollback does not undo. A repeated transaction draws the same numbers from sequences.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use shardforge_value::codec::RowStamp;

use shardforge_kv::knob;

/// The last values that a session has taken from sequences, for `currval` and `lastval`.
#[derive(Debug, Default)]
pub struct SequenceMemory {
    pub values: RefCell<BTreeMap<u32, i64>>,
    /// The sequence of the last `nextval`, and its result.
    pub last: Cell<Option<(u32, i64)>>,
}

/// A call of `nextval`, and the results of `currval` and `lastval` before it.
#[derive(Debug)]
struct Draw {
    sequence: u32,
    value: i64,
    current: Option<i64>,
    last: Option<(u32, i64)>,
}

/// The effects of one transaction.
#[derive(Debug, Default)]
pub struct VolatileEffects {
    draws: RefCell<Vec<Draw>>,
    /// The numbers of the previous attempt that are not drawn again yet, with their sequences.
    again: RefCell<VecDeque<(u32, i64)>>,
    is_unrepeatable: Cell<bool>,
    /// The result of `txid_current`, after its first call.
    pub number: Cell<Option<i64>>,
    /// The stamp of new rows, after the first write. A repeated transaction keeps it, so that it returns the same `xmin`.
    pub(super) stamp: Cell<Option<RowStamp>>,
}

impl VolatileEffects {
    /// Records an effect that must not happen twice.
    pub fn forbid_repeat(&self) {
        self.is_unrepeatable.set(true);
    }

    pub fn is_repeatable(&self) -> bool {
        !self.is_unrepeatable.get()
    }

    /// Records a number from a sequence, here and in the session.
    pub fn drawn(&self, memory: &SequenceMemory, sequence: u32, value: i64) {
        let current = memory.values.borrow_mut().insert(sequence, value);
        let last = memory.last.replace(Some((sequence, value)));
        let mut draws = self.draws.borrow_mut();
        if draws.len() < knob::replay_draws_max() {
            draws.push(Draw { sequence, value, current, last });
        } else {
            self.forbid_repeat();
        }
    }

    /// Returns the next number that the previous attempt has drawn from a sequence.
    pub fn draw_again(&self, sequence: u32) -> Option<i64> {
        let mut again = self.again.borrow_mut();
        let at = again.iter().position(|(of, _)| *of == sequence)?;
        again.remove(at).map(|(_, value)| value)
    }

    /// Returns the initial state of the next attempt.
    pub fn for_repeat(&self) -> Self {
        let draws = self.draws.borrow();
        let again = draws.iter().map(|draw| (draw.sequence, draw.value)).chain(self.again.take());
        Self { again: RefCell::new(again.collect()), stamp: self.stamp.clone(), ..Self::default() }
    }

    /// Restores `currval` and `lastval` as they were before the transaction.
    pub fn restore(&self, memory: &SequenceMemory) {
        let mut values = memory.values.borrow_mut();
        for draw in self.draws.borrow().iter().rev() {
            values.remove(&draw.sequence);
            values.extend(draw.current.map(|value| (draw.sequence, value)));
            memory.last.set(draw.last);
        }
    }
}
