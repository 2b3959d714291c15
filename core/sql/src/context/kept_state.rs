//! Lets a user-defined aggregate continue with its state from the last frame of a window.

use super::execution::ExecContext;
use shardforge_value::datum::{Array, Datum};
use std::sync::{Arc, Weak};

/// A statement keeps the states of so many calls.
const KEPT_MAX: usize = 4;

/// Larger rows are not kept for that. They are then only recognised as long as their frame holds them.
const KEPT_BYTES_MAX: usize = 2 << 20;

/// The state of an aggregate after some rows. The next frame of a window often begins with the same rows.
pub struct KeptState {
    aggregate: u32,
    rows: Weak<Array>,
    /// Keeps `rows` alive.
    _held: Option<Arc<Array>>,
    pub state: Datum,
    /// False before the first row, if that row becomes the state.
    pub has_state: bool,
    bytes: usize,
}

impl KeptState {
    /// Returns the number of its rows, if `rows` begins with the very same records.
    fn prefix_of(&self, rows: &Arc<Array>) -> Option<usize> {
        let kept_rows =
            self.rows.upgrade().filter(|kept_rows| kept_rows.items.len() <= rows.items.len())?;
        let is_same = |pair: (&Datum, &Datum)| match pair {
            (Datum::Record(a), Datum::Record(b)) => Arc::ptr_eq(a, b),
            _ => false,
        };
        (Arc::ptr_eq(&kept_rows, rows) || kept_rows.items.iter().zip(&rows.items).all(is_same))
            .then_some(kept_rows.items.len())
    }

    /// Removes a state from which the aggregate can continue. Returns it with the number of its rows.
    pub fn take(aggregate: u32, rows: &Datum, context: &ExecContext) -> Option<(Self, usize)> {
        let (Datum::Array(rows), mut all) = (rows, context.aggregates.borrow_mut()) else {
            return None;
        };
        let mut found = all.iter().enumerate().filter(|(_, kept)| kept.aggregate == aggregate);
        let (at, count) = found.find_map(|(at, kept)| Some((at, kept.prefix_of(rows)?)))?;
        context.release(all[at].bytes);
        Some((all.remove(at), count))
    }

    /// Keeps a state, if it is small and the statement has memory for it.
    pub fn keep(
        aggregate: u32,
        rows: &Datum,
        state: &Datum,
        has_state: bool,
        context: &ExecContext,
    ) {
        let (Datum::Array(array), mut all) = (rows, context.aggregates.borrow_mut()) else {
            return;
        };
        if all.len() == KEPT_MAX {
            context.release(all.remove(0).bytes);
        }
        let held = (rows.size_bytes() <= KEPT_BYTES_MAX).then(|| Arc::clone(array));
        let bytes = state.size_bytes() + if held.is_some() { rows.size_bytes() } else { 0 };
        if state.size_bytes() <= KEPT_BYTES_MAX && context.charge(bytes).is_ok() {
            let rows = Arc::downgrade(array);
            let state = state.clone();
            all.push(Self { aggregate, rows, _held: held, state, has_state, bytes });
        }
    }
}
