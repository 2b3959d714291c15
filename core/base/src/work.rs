//! Work accounting: counts how much a task has computed since it was last polled.
//!
//! The core cannot read a clock while it handles an input, so work is counted and not timed. Every loop over rows,
//! versions, digits or bytes charges units here. A task that has used up its slice pauses
//! (`step::StepHandle::pause`), and other tasks of the node run. The simulator converts units into simulated time.
//!
//! The counters are thread-local, because scalar functions have no reference to the node. The stepper sets the slice
//! before each poll, so tasks and nodes that share a thread do not affect each other.
//!
//! # Units
//!
//! One unit is about 0.1 µs on a core of 2026. `benches/micro` compares the costs with measured times.

use std::cell::Cell;

/// Units of one slice: about 0.5 ms.
pub const SLICE_UNITS: u64 = 5_000;
/// Units after which one call of `Node::handle` returns: about 2 ms.
pub const TURN_UNITS: u64 = 20_000;

/// Cost of passing one row through an operator.
pub const ROW: u64 = 2;
/// Cost of evaluating one node of an expression. Functions whose cost depends on their arguments charge more.
pub const EXPRESSION: u64 = 1;
/// Cost of comparing two rows in a sort, or of hashing a row.
pub const COMPARISON: u64 = 1;
/// Cost of encoding and buffering a written row and its index entries.
pub const WRITE: u64 = 8;
/// Cost of a stored version that a scan passes.
pub const VERSION: u64 = 4;
/// Bytes that are copied, parsed or searched for one unit.
pub const BYTES_PER_UNIT: u64 = 256;
/// Bytes of a descriptor that are encoded or decoded for one unit. Each name in it is an allocation.
pub const DESCRIPTOR_BYTES_PER_UNIT: u64 = 8;

thread_local! {
    static TOTAL: Cell<u64> = const { Cell::new(0) };
    static SLICE_END: Cell<u64> = const { Cell::new(SLICE_UNITS) };
}

/// Adds units to the work of the running task.
#[inline]
pub fn charge(units: u64) {
    TOTAL.with(|total| total.set(total.get().wrapping_add(units)));
}

/// Charges units for copying, parsing or searching so many bytes.
#[inline]
pub fn charge_bytes(bytes: usize) {
    charge(bytes as u64 / BYTES_PER_UNIT);
}

/// Whether the running task has used up its slice and should pause.
#[inline]
pub fn is_slice_spent() -> bool {
    SLICE_END.with(Cell::get) <= total()
}

/// Begins a slice of which `used` units are spent already. The stepper calls this before it polls a task.
#[inline]
pub fn begin_slice(used: u64) {
    let left = SLICE_UNITS.saturating_sub(used);
    SLICE_END.with(|end| end.set(total().saturating_add(left)));
}

/// Returns a number that identifies the current slice. It differs from the previous slice's number if that slice has
/// charged work.
#[inline]
pub fn slice() -> u64 {
    SLICE_END.with(Cell::get)
}

/// Returns all units charged on this thread. Only differences between two calls are meaningful.
#[inline]
pub fn total() -> u64 {
    TOTAL.with(Cell::get)
}

/// Runs work that belongs to another thread in the server. Returns its units and does not charge them.
pub fn elsewhere<T>(work: impl FnOnce() -> T) -> (T, u64) {
    let before = total();
    let output = work();
    (output, TOTAL.replace(before).wrapping_sub(before))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_ends_after_its_units() {
        begin_slice(0);
        charge(SLICE_UNITS - 1);
        assert!(!is_slice_spent());
        charge(1);
        assert!(is_slice_spent());
        begin_slice(1);
        charge(SLICE_UNITS - 1);
        assert!(is_slice_spent());
    }
}
