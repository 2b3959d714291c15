//! The interface to the shell's count of allocated memory.
//!
//! The core marks the work of a statement with an account. The shell's allocator charges each block to the account that
//! has allocated it, until any thread frees it. The core reads the sum as an input, and the simulator draws it.
//!
//! See `docs/decisions/1140-counted-memory.md`.

use std::cell::Cell;

use crate::limit;

/// The owner of allocated memory. The default is that of the node itself, whose memory is not counted.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct HeapAccount(pub u16);

thread_local! {
    static CURRENT: Cell<HeapAccount> = const { Cell::new(HeapAccount(0)) };
}

/// Restores the account of the thread when dropped, also after a panic.
struct Restore(HeapAccount);

impl Drop for Restore {
    #[inline]
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

impl HeapAccount {
    /// Returns the account for which this thread works. It does not allocate.
    #[inline]
    pub fn current() -> Self {
        CURRENT.get()
    }

    /// Runs work whose allocations belong to this account.
    #[inline(always)]
    pub fn charging<T>(self, work: impl FnOnce() -> T) -> T {
        let _restore = Restore(CURRENT.replace(self));
        work()
    }
}

/// Whether a statement, a session or a connection may hold so many bytes on a node that has [`HeapMeter::scarce_bytes`].
///
/// Each gets only a part of the free memory. So the largest ones fail first, and many together cannot take all of it.
pub fn may_hold(bytes: usize, scarce_bytes: impl FnOnce() -> Option<usize>) -> bool {
    bytes <= limit::HELD_BYTES_MIN
        || scarce_bytes().is_none_or(|free_bytes| bytes <= free_bytes / limit::FREE_MEMORY_PARTS)
}

/// The shell's count of the memory of each account.
pub trait HeapMeter: std::fmt::Debug + Send + Sync {
    /// Returns an unused account. Blocks of its earlier users may still count towards it.
    fn open(&self) -> HeapAccount;

    /// Ends the use of an account.
    fn close(&self, account: HeapAccount);

    /// Returns the size of the blocks that an account has allocated and that are not freed.
    fn bytes(&self, account: HeapAccount) -> usize;

    /// Returns the free memory of the node if it is short of memory, or else `None`.
    fn scarce_bytes(&self) -> Option<usize>;
}
