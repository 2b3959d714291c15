//! The interface to the shell's count of allocated memory.
//!
//! The core marks the work of a statement with an account. The shell's allocator charges each block to the account that
//! has allocated it, until any thread frees it. The core reads the sum as an input, and the simulator draws it.
//!
//! See `docs/decisions/1140-counted-memory.md`.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use crate::limit;
use crate::sync::ShortLock;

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

/// The last measurement of a node's memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FreeMemory {
    /// The memory that is not used.
    pub bytes: usize,
    /// With less free memory, the node is short of memory.
    pub margin_bytes: usize,
}

impl FreeMemory {
    /// The memory of a node without a limit.
    pub const UNLIMITED: Self = Self { bytes: usize::MAX, margin_bytes: 0 };

    /// Whether the node is short of memory.
    pub fn is_short(self) -> bool {
        self.bytes < self.margin_bytes
    }

    /// Whether a statement, a session or a connection may hold so many bytes, if all such holders of its role have `role_bytes`.
    ///
    /// In a shortage each holder gets a part of the margin's upper half, so the largest ones fail first. The lower half is
    /// reserved for logins, and for the roles that hold little.
    pub fn allows(self, bytes: usize, role_bytes: usize) -> bool {
        let unreserved_bytes = self.bytes.saturating_sub(self.margin_bytes / 2);
        !self.is_short()
            || bytes <= limit::HELD_BYTES_MIN.max(unreserved_bytes / limit::FREE_MEMORY_PARTS)
            || role_bytes <= self.bytes / 2
    }
}

/// The ways in which a role holds memory.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum MemoryKind {
    /// Prepared statements, portals, cursors and savepoints. The node cannot take them back, so they have a quota.
    Kept,
    /// Running statements and the buffers of connections. They end in a shortage.
    Transient,
}

/// The memory that the roles hold on one node.
#[derive(Debug, Default)]
pub struct RoleLedger {
    sums: ShortLock<BTreeMap<(String, MemoryKind), Arc<AtomicUsize>>>,
    /// Each parser of a long text holds a clone.
    parsers: Arc<()>,
}

impl RoleLedger {
    /// Makes an unused share a part of a role's sum.
    pub fn enter(&self, share: &RoleShare, role: &str, kind: MemoryKind) {
        let mut sums = self.sums.lock();
        let key = (role.to_owned(), kind);
        if !sums.contains_key(&key) {
            sums.retain(|_, sum| 1 < Arc::strong_count(sum));
        }
        share.resize(0);
        share.sum.get_or_init(|| Arc::clone(sums.entry(key).or_default()));
    }

    /// Returns the role that holds the most memory of one kind, and the bytes. Work without a role is left out.
    pub fn largest(&self) -> Option<(String, usize)> {
        let sums = self.sums.lock();
        let held = sums.iter().map(|((role, _), sum)| (sum.load(Relaxed), role));
        let (bytes, role) = held.filter(|(bytes, role)| 0 < *bytes && !role.is_empty()).max()?;
        Some((role.clone(), bytes))
    }

    /// Runs a parser, and gives it its part of the free memory in bytes.
    pub fn parsing<T>(&self, free: FreeMemory, parse: impl FnOnce(usize) -> T) -> T {
        let place = Arc::clone(&self.parsers);
        parse(free.bytes / (Arc::strong_count(&place) - 1))
    }
}

/// The memory of one holder within that of its role. Dropping it subtracts the memory.
#[derive(Debug, Default)]
pub struct RoleShare {
    sum: OnceCell<Arc<AtomicUsize>>,
    bytes: Cell<usize>,
}

impl RoleShare {
    /// Sets the memory of the holder, and returns that of its role. A holder of little memory is left out, and gets zero.
    #[inline]
    pub fn resize(&self, bytes: usize) -> usize {
        let bytes = if bytes <= limit::HELD_BYTES_MIN { 0 } else { bytes };
        let change = bytes.wrapping_sub(self.bytes.replace(bytes));
        match self.sum.get() {
            Some(sum) if bytes | change != 0 => sum.fetch_add(change, Relaxed).wrapping_add(change),
            Some(_) | None => bytes,
        }
    }
}

impl Drop for RoleShare {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// The shell's count of the memory of each account.
pub trait HeapMeter: std::fmt::Debug + Send + Sync {
    /// Returns an unused account. Blocks of its earlier users may still count towards it.
    fn open(&self) -> HeapAccount;

    /// Ends the use of an account.
    fn close(&self, account: HeapAccount);

    /// Returns the size of the blocks that an account has allocated and that are not freed.
    fn bytes(&self, account: HeapAccount) -> usize;

    /// Returns a function for the bytes that the calling thread has allocated and not freed. Only differences of its results count.
    fn thread_counter(&self) -> fn() -> isize;

    /// Returns the free memory of the node.
    fn free(&self) -> FreeMemory;

    /// Returns the memory that all sessions of one role may keep, in bytes.
    fn kept_bytes_max(&self) -> usize;

    /// Returns the memory of the roles.
    fn roles(&self) -> &RoleLedger;
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn the_lower_half_of_the_margin_is_for_roles_that_hold_little() {
        let free = |mib| FreeMemory { bytes: mib * MIB, margin_bytes: 64 * MIB };
        assert!(free(64).allows(500 * MIB, 500 * MIB));
        assert!(free(48).allows(MIB, 500 * MIB) && !free(48).allows(2 * MIB, 500 * MIB));
        assert!(!free(32).allows(MIB / 8, 500 * MIB));
        assert!(free(32).allows(16 * MIB, 16 * MIB) && !free(32).allows(MIB, 17 * MIB));
        assert!(free(0).allows(limit::HELD_BYTES_MIN, 500 * MIB));
    }

    #[test]
    fn a_sum_contains_the_present_shares_of_one_role_and_kind() {
        let ledger = RoleLedger::default();
        let share = |role, kind| {
            let share = RoleShare::default();
            ledger.enter(&share, role, kind);
            share
        };
        let [first, second] = ["ann"; 2].map(|role| share(role, MemoryKind::Kept));
        assert_eq!([first.resize(3 * MIB), second.resize(MIB)], [3 * MIB, 4 * MIB]);
        assert_eq!(share("bob", MemoryKind::Kept).resize(MIB), MIB);
        assert_eq!(share("ann", MemoryKind::Transient).resize(MIB), MIB);
        assert_eq!(first.resize(2 * MIB), 3 * MIB);
        assert_eq!(ledger.largest(), Some(("ann".to_owned(), 3 * MIB)));
        drop(first);
        assert_eq!(second.resize(MIB), MIB);
        assert_eq!(ledger.sums.lock().len(), 2);
    }
}
