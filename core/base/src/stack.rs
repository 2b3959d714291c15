//! The check of the remaining stack, which limits all recursion of a statement.
//!
//! The depth is measured from the call of [`measured`], and not from the start of the thread. So one binary refuses the
//! same statements in each run, on every thread of at least [`THREAD_BYTES`]. Checked recursion may use a third of the
//! stack. The rest is for the recursion that follows it without a check, such as dropping a tree.

use std::cell::Cell;

use crate::error::{SqlError, sqlstate};

/// The stack that a thread needs to run the deepest statements. A smaller one refuses them earlier.
pub const THREAD_BYTES: usize = 64 << 20;
/// The stack that checked recursion may use.
const USED_BYTES_MAX: usize = 20 << 20;
/// The stack that must remain outside of [`measured`].
const LEFT_BYTES_MIN: usize = 512 << 10;

thread_local! {
    /// The stack that must remain, in bytes.
    static FLOOR: Cell<usize> = const { Cell::new(LEFT_BYTES_MIN) };
}

/// Restores the floor when dropped, also after a panic.
struct Restore(usize);

impl Drop for Restore {
    fn drop(&mut self) {
        FLOOR.set(self.0);
    }
}

/// Runs work whose depth counts from here.
#[inline]
pub fn measured<T>(work: impl FnOnce() -> T) -> T {
    let left = stacker::remaining_stack().unwrap_or(0);
    let _restore = Restore(FLOOR.replace(left - USED_BYTES_MAX.min(left / 3)));
    work()
}

/// Checks whether the recursion may go one level deeper.
///
/// # Errors
///
/// 54001 if the statement has used up its stack.
#[inline]
pub fn check() -> Result<(), SqlError> {
    match stacker::remaining_stack() {
        Some(left) if left < FLOOR.get() => Err(too_deep()),
        Some(_) | None => Ok(()),
    }
}

#[cold]
fn too_deep() -> SqlError {
    SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
}
