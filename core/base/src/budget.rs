//! The budget of the phases of a statement that cannot pause: parsing, binding and optimizing.
//!
//! These phases are pure computations over trees. Each visit and each copy of a node calls [`step`] or [`build`], which
//! also check the stack. When the budget is spent, these functions unwind to [`bounded`], which returns the error. So
//! the limit also covers code that cannot return an error, such as `Clone`. Outside of [`bounded`] they never unwind.
//!
//! The allowed work is a constant plus an amount for each byte of text. It stops work that grows faster than the text.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::error::{SqlError, sqlstate};
use crate::{limit, stack, work};

/// Steps for one unit of work.
const STEPS_PER_UNIT: u64 = 4;
/// Bytes that are allocated and filled in one step.
const BYTES_PER_STEP: usize = 32;
/// Entries of a list that are compared in one step.
const ENTRIES_PER_STEP: usize = 16;
/// Computing a constant with fewer units of work does not count towards [`limit::FOLD_UNITS_MAX`].
const CHEAP_FOLD_UNITS: u64 = 16;

/// What the running phase has used.
struct Account {
    is_open: Cell<bool>,
    steps: Cell<u64>,
    /// The length of the text, as far as the phase has seen it.
    text_bytes: Cell<u64>,
    bytes: Cell<usize>,
    fold_units: Cell<u64>,
}

thread_local! {
    static ACCOUNT: Account = const {
        Account {
            is_open: Cell::new(false),
            steps: Cell::new(0),
            text_bytes: Cell::new(0),
            bytes: Cell::new(0),
            fold_units: Cell::new(0),
        }
    };
    static PEAK_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// The value with which a phase unwinds.
struct Exceeded(SqlError);

/// Runs a phase, and charges its work to the task. A phase within another one shares the outer budget. The phase must
/// change nothing that outlasts it, because it can end at any step.
///
/// # Errors
///
/// Those of `phase`; 54001 if it recurses too deeply, 54000 if it takes too long, 53200 if it builds too much.
pub fn bounded<T>(phase: impl FnOnce() -> Result<T, SqlError>) -> Result<T, SqlError> {
    if ACCOUNT.with(|account| account.is_open.replace(true)) {
        return phase();
    }
    let outcome = catch_unwind(AssertUnwindSafe(phase));
    ACCOUNT.with(|account| {
        account.is_open.set(false);
        account.text_bytes.set(0);
        account.fold_units.set(0);
        note_bytes(account.bytes.take());
        work::charge(account.steps.take() / STEPS_PER_UNIT);
    });
    outcome.unwrap_or_else(|thrown| match thrown.downcast::<Exceeded>() {
        Ok(exceeded) => Err(exceeded.0),
        Err(panic) => resume_unwind(panic),
    })
}

/// Counts the visit of one node. Call it at each level of a recursion.
#[inline]
pub fn step() {
    steps(1);
}

/// Counts the visits of several nodes or tokens.
#[inline]
pub fn steps(count: usize) {
    if ACCOUNT.with(|account| account.is_open.get()) {
        spend(count, 0);
    }
}

/// Counts a search in a list of names or numbers.
#[inline]
pub fn search(entries: usize) {
    steps(entries / ENTRIES_PER_STEP);
}

/// Counts memory that the phase fills. Outside of a phase it charges the work to the task, because operators copy their
/// expressions each time that they start.
#[inline]
pub fn build(bytes: usize) {
    if ACCOUNT.with(|account| account.is_open.get()) {
        spend(1 + bytes / BYTES_PER_STEP, bytes);
    } else {
        work::charge(1 + bytes as u64 / work::BYTES_PER_UNIT);
    }
}

#[inline(never)]
fn spend(steps: usize, bytes: usize) {
    let checked = stack::check().and_then(|()| {
        ACCOUNT.with(|account| {
            account.steps.set(account.steps.get() + steps as u64);
            account.bytes.set(account.bytes.get() + bytes);
            let for_text = limit::PLAN_STEPS_PER_BYTE * account.text_bytes.get();
            if limit::PLAN_STEPS_MAX + for_text < account.steps.get() {
                let message = "the statement is too complex to be planned";
                return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
            }
            check_memory(account.bytes.get())
        })
    });
    if let Err(error) = checked {
        // This is no panic: it calls no hook and prints nothing.
        resume_unwind(Box::new(Exceeded(error)));
    }
}

/// Raises the budget to that of a text of this length.
pub fn cover_text(bytes: usize) {
    ACCOUNT.with(|account| {
        if account.is_open.get() {
            account
                .text_bytes
                .set(account.text_bytes.get().max(bytes.min(limit::STATEMENT_TOKENS_MAX) as u64));
        }
    });
}

/// Returns the memory that the running phase has filled, in bytes. Its result is not larger.
pub fn built_bytes() -> usize {
    ACCOUNT.with(|account| account.bytes.get())
}

/// Whether the phase may still compute constants. Otherwise the execution computes them, because it can pause.
pub fn may_fold() -> bool {
    ACCOUNT.with(|account| account.fold_units.get() < limit::FOLD_UNITS_MAX)
}

/// Counts the units of work that the computation of a constant has taken.
pub fn folded(units: u64) {
    ACCOUNT.with(|account| {
        if account.is_open.get() && CHEAP_FOLD_UNITS < units {
            account.fold_units.set(account.fold_units.get() + units);
        }
    });
}

/// Checks the memory that a statement holds in any of its phases.
///
/// # Errors
///
/// 53200 if it is more than [`limit::QUERY_MEMORY_MAX`].
#[inline]
pub fn check_memory(bytes: usize) -> Result<(), SqlError> {
    if limit::QUERY_MEMORY_MAX < bytes {
        let detail = format!("A query can use at most {} bytes.", limit::QUERY_MEMORY_MAX);
        return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory").detail(detail));
    }
    note_bytes(bytes);
    Ok(())
}

fn note_bytes(bytes: usize) {
    PEAK_BYTES.set(PEAK_BYTES.get().max(bytes));
}

/// Returns the most memory that a statement on this thread has accounted for since the last call, in bytes. Its work is
/// the growth of [`work::total`].
pub fn take_peak_bytes() -> usize {
    PEAK_BYTES.take()
}
