//! The server's allocator: jemalloc, and a count of the memory that each statement holds.
//!
//! The address space has a sample point every 256 KiB. A block that covers a point records its account there, and the
//! account gets 256 KiB for it. Freeing the block reverses that, on any thread. Nearly all small blocks cover no point,
//! so they cost one comparison. See `docs/decisions/1140-counted-memory.md`.
//!
//! # Invariants
//!
//! * The count of an account is the number of points that it owns, except while a point changes its owner.
//! * Counting neither allocates nor takes a lock.

#![allow(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::collections::VecDeque;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr::null_mut;
use std::sync::atomic::{AtomicI32, AtomicU16, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use shardforge_core::base::heap::{FreeMemory, HeapAccount, HeapMeter, RoleLedger};
use tikv_jemallocator::Jemalloc;

use crate::machine::memory::MemoryUse;

/// The distance between two sample points.
const POINT_BYTES: usize = 256 << 10;
/// Points that are 1 TiB apart share an entry. The system maps only the pages of the table that are used.
const POINTS: usize = 1 << 22;

/// The account of each point.
static OWNERS: [AtomicU16; POINTS] = [const { AtomicU16::new(0) }; POINTS];
/// The number of points of each account.
static COUNTS: [AtomicI32; 1 << 16] = [const { AtomicI32::new(0) }; 1 << 16];

/// jemalloc with the count that the core reads through [`HeapMeter`].
#[derive(Debug)]
pub struct CountingAllocator;

/// Whether a block contains the last byte before a multiple of [`POINT_BYTES`].
#[inline(always)]
fn covers_point(block: *mut u8, bytes: usize) -> bool {
    POINT_BYTES <= block.addr() ^ block.addr().wrapping_add(bytes)
}

/// Gives the points of a block to an account.
fn assign(block: *mut u8, bytes: usize, account: HeapAccount) {
    for point in block.addr() / POINT_BYTES..block.addr().wrapping_add(bytes) / POINT_BYTES {
        let owner = &OWNERS[point % POINTS];
        if owner.load(Relaxed) != account.0 {
            COUNTS[usize::from(owner.swap(account.0, Relaxed))].fetch_sub(1, Relaxed);
            COUNTS[usize::from(account.0)].fetch_add(1, Relaxed);
        }
    }
}

/// Charges a new block to the account of the thread, and returns it.
#[inline(always)]
fn charged(block: *mut u8, bytes: usize) -> *mut u8 {
    #[cold]
    #[inline(never)]
    fn charge(block: *mut u8, bytes: usize) -> *mut u8 {
        if !block.is_null() {
            assign(block, bytes, HeapAccount::current());
        }
        // Otherwise the caller saves the address in a register on its fast path.
        std::hint::black_box(block)
    }
    if covers_point(block, bytes) { charge(block, bytes) } else { block }
}

/// Allocates a block for the account of the thread.
///
/// # Safety
///
/// The arguments are the parts of a layout for [`GlobalAlloc::alloc`]. In this order they stay in their registers.
#[inline(never)]
unsafe fn allocate_counted(bytes: usize, alignment: usize) -> *mut u8 {
    // SAFETY: the caller has the same contract.
    charged(unsafe { Jemalloc.alloc(Layout::from_size_align_unchecked(bytes, alignment)) }, bytes)
}

/// Frees a block that covers a point.
///
/// # Safety
///
/// As for [`GlobalAlloc::dealloc`].
#[cold]
#[inline(never)]
unsafe fn free_counted(block: *mut u8, layout: Layout) {
    assign(block, layout.size(), HeapAccount::default());
    // SAFETY: the caller has the same contract.
    unsafe { Jemalloc.dealloc(block, layout) }
}

/// Whether each block has this alignment.
#[inline(always)]
fn is_plain(layout: Layout) -> bool {
    layout.align() <= 8
}

/// Returns a layout for which jemalloc computes no flags. This saves about as many instructions as the count takes.
#[inline(always)]
fn unaligned(layout: Layout) -> Layout {
    // SAFETY: a size that is valid with any alignment is valid with 1.
    unsafe { Layout::from_size_align_unchecked(layout.size(), 1) }
}

// SAFETY: each call is passed to jemalloc, and the count only reads addresses. The alignment of a plain layout changes
// neither the size class of a block nor its address, so it can be left out.
unsafe impl GlobalAlloc for CountingAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if HeapAccount::current() != HeapAccount::default() {
            unsafe { allocate_counted(layout.size(), layout.align()) }
        } else if is_plain(layout) {
            unsafe { Jemalloc.alloc(unaligned(layout)) }
        } else {
            unsafe { Jemalloc.alloc(layout) }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        charged(unsafe { Jemalloc.alloc_zeroed(layout) }, layout.size())
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if covers_point(block, layout.size()) {
            unsafe { free_counted(block, layout) }
        } else if is_plain(layout) {
            unsafe { Jemalloc.dealloc(block, unaligned(layout)) }
        } else {
            unsafe { Jemalloc.dealloc(block, layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // After the call, another thread may own the old address.
        if covers_point(block, layout.size()) {
            assign(block, layout.size(), HeapAccount::default());
        }
        charged(unsafe { Jemalloc.realloc(block, layout, bytes) }, bytes)
    }
}

unsafe extern "C" {
    fn mallctl(
        name: *const c_char,
        old: *mut c_void,
        old_bytes: *mut usize,
        new: *mut c_void,
        new_bytes: usize,
    ) -> c_int;
}

/// Returns the free pages to the system. jemalloc keeps them for ten seconds, and in an idle thread for good.
pub fn release_free_pages() {
    // SAFETY: this control of jemalloc takes no value and returns none. 4096 stands for all arenas.
    unsafe { mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
}

/// Returns the bytes that this thread has allocated, less those that it has freed. jemalloc counts both anyway.
fn thread_bytes() -> isize {
    thread_local! {
        static COUNTERS: [*const u64; 2] =
            [c"thread.allocatedp", c"thread.deallocatedp"].map(counter_of_thread);
    }
    // SAFETY: the counters live as long as their thread, and no other thread changes them.
    COUNTERS.with(|&[allocated, freed]| unsafe { (*allocated).wrapping_sub(*freed) as isize })
}

fn counter_of_thread(name: &CStr) -> *const u64 {
    // jemalloc leaves the pointer unchanged if it has no such counter.
    let mut counter: *const u64 = &0;
    let mut bytes = size_of_val(&counter);
    // SAFETY: both controls return a pointer, and `bytes` is its size.
    unsafe { mallctl(name.as_ptr(), (&raw mut counter).cast(), &raw mut bytes, null_mut(), 0) };
    counter
}

/// The accounts of the process. Their counts stay zero unless [`CountingAllocator`] is the global allocator.
#[derive(Debug)]
pub struct AllocatorMeter {
    unused: Mutex<VecDeque<HeapAccount>>,
    memory: Arc<MemoryUse>,
}

impl AllocatorMeter {
    /// Creates the accounts of a node with this memory.
    pub fn new(memory: Arc<MemoryUse>) -> Self {
        Self { unused: Mutex::new((1..=u16::MAX).map(HeapAccount).collect()), memory }
    }
}

impl HeapMeter for AllocatorMeter {
    fn open(&self) -> HeapAccount {
        // A node has fewer connections than accounts.
        self.unused.lock().unwrap_or_else(PoisonError::into_inner).pop_front().unwrap_or_default()
    }

    fn close(&self, account: HeapAccount) {
        if account != HeapAccount::default() {
            self.unused.lock().unwrap_or_else(PoisonError::into_inner).push_back(account);
        }
    }

    fn bytes(&self, account: HeapAccount) -> usize {
        usize::try_from(COUNTS[usize::from(account.0)].load(Relaxed)).unwrap_or(0) * POINT_BYTES
    }

    fn thread_counter(&self) -> fn() -> isize {
        thread_bytes
    }

    fn free(&self) -> FreeMemory {
        self.memory.free()
    }

    fn kept_bytes_max(&self) -> usize {
        self.memory.kept_bytes_max()
    }

    fn roles(&self) -> &RoleLedger {
        &self.memory.roles
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicPtr;

    use super::*;

    #[test]
    fn the_counter_of_a_thread_follows_its_blocks() {
        let layout = Layout::array::<u8>(4 << 20).unwrap();
        let before = thread_bytes();
        // SAFETY: the layout has a size, and the block is freed once.
        let held = unsafe {
            let block = CountingAllocator.alloc(layout);
            let held = thread_bytes() - before;
            CountingAllocator.dealloc(std::hint::black_box(block), layout);
            held
        };
        assert_eq!([held, thread_bytes() - before], [4 << 20, 0]);
    }

    #[test]
    fn blocks_of_any_size_count_until_any_thread_frees_them() {
        const TOTAL_BYTES: usize = 32 << 20;
        let meter = AllocatorMeter::new(Arc::default());
        let account = meter.open();
        for bytes in [96, 5_120, 1 << 20, TOTAL_BYTES] {
            let [half, whole] = [bytes / 2, bytes].map(|size| Layout::array::<u8>(size).unwrap());
            // SAFETY: the block has the layout `half`.
            let allocate = |_| unsafe {
                AtomicPtr::new(CountingAllocator.realloc(
                    CountingAllocator.alloc(half),
                    half,
                    bytes,
                ))
            };
            let blocks =
                account.charging(|| Vec::from_iter((0..TOTAL_BYTES / bytes).map(allocate)));
            assert!(meter.bytes(account).abs_diff(TOTAL_BYTES) < TOTAL_BYTES / 2, "{bytes}");
            let free = move || {
                for block in blocks {
                    // SAFETY: the block has the layout `whole`, and is freed once.
                    unsafe { CountingAllocator.dealloc(block.into_inner(), whole) }
                }
            };
            std::thread::spawn(free).join().unwrap();
            assert_eq!(meter.bytes(account), 0, "{bytes}");
        }
    }
}
