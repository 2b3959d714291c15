//! Effects of a transaction that a rollback does not undo. A repeated transaction draws the same numbers from sequences.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use crate::store::numbers::Numbers;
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
    /// Whether the value is that of the previous attempt.
    is_repeated: bool,
}

impl Draw {
    /// Restores `currval` and `lastval` as they were before the call.
    fn forget(&self, memory: &SequenceMemory) {
        let mut values = memory.values.borrow_mut();
        values.remove(&self.sequence);
        values.extend(self.current.map(|value| (self.sequence, value)));
        memory.last.set(self.last);
    }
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

    /// Records a number from a sequence, here and in the session. `is_repeated` is set for one of [`Self::draw_again`].
    pub fn drawn(&self, memory: &SequenceMemory, sequence: u32, value: i64, is_repeated: bool) {
        let current = memory.values.borrow_mut().insert(sequence, value);
        let last = memory.last.replace(Some((sequence, value)));
        let mut draws = self.draws.borrow_mut();
        if draws.len() < knob::replay_draws_max() {
            draws.push(Draw { sequence, value, current, last, is_repeated });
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
        self.draws.borrow().iter().rev().for_each(|draw| draw.forget(memory));
    }

    /// Returns the number of the recorded calls of `nextval`.
    pub fn draw_count(&self) -> usize {
        self.draws.borrow().len()
    }

    /// Undoes the calls of `nextval` after the first `count`, whose results no client has seen. A value leaves no gap unless another
    /// session has drawn a later one.
    pub fn give_back(&self, count: usize, memory: &SequenceMemory, numbers: &Numbers) {
        for draw in self.draws.borrow_mut().drain(count..).rev() {
            draw.forget(memory);
            match draw.is_repeated {
                true => self.again.borrow_mut().push_front((draw.sequence, draw.value)),
                false => numbers.give_back(draw.sequence, draw.value),
            }
        }
    }
}
