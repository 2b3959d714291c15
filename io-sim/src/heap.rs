//! The memory of statements and of a machine. It is drawn, because the counts of a real allocator differ between runs.

use std::time::Duration;

use shardforge_core::base::heap::{FreeMemory, HeapAccount, HeapMeter, RoleLedger};
use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::sync::ShortLock;

use crate::degradation::Degradation;
use crate::fault::{Fault, FaultClass, FaultPlan};

/// Probability that a seed has counts above the limit.
const CLASS_ON: f64 = 0.15;
/// Probability that a count is above the limit while the fault lasts.
const EXCESS: f64 = 0.05;
/// Probability that a count is large, but below the limit.
const LARGE: f64 = 0.1;
const MIB: usize = 1 << 20;
/// With less free memory a machine is short of it.
const MARGIN_BYTES: usize = 64 * MIB;
/// The free memory while the fault lasts: no shortage, the upper half of the margin, its reserve, and nothing.
const FREE_BYTES: [usize; 4] = [usize::MAX, 40 * MIB, MIB, 0];
/// The quota of a role in a shortage.
const KEPT_BYTES_MAX: usize = MIB;

/// The meter of one machine.
#[derive(Debug, Default)]
pub(crate) struct DrawnHeap {
    rng: ShortLock<Option<Rng>>,
    /// The free memory, while the fault lasts.
    free_bytes: ShortLock<Option<usize>>,
    roles: RoleLedger,
}

impl DrawnHeap {
    /// Draws the following counts from a seed, which also selects the free memory. Without one they are zero.
    pub(crate) fn draw_from(&self, seed: Option<u64>) {
        *self.rng.lock() = seed.map(Rng::new);
        *self.free_bytes.lock() = seed.map(|seed| FREE_BYTES[seed as usize % FREE_BYTES.len()]);
    }
}

impl HeapMeter for DrawnHeap {
    fn open(&self) -> HeapAccount {
        HeapAccount::default()
    }

    fn close(&self, _: HeapAccount) {}

    fn bytes(&self, _: HeapAccount) -> usize {
        self.rng.lock().as_mut().map_or(0, |rng| match () {
            () if rng.chance(EXCESS) => usize::MAX,
            () if rng.chance(LARGE) => rng.below(16 * MIB as u64) as usize,
            () => 0,
        })
    }

    fn thread_counter(&self) -> fn() -> isize {
        || 0 // `bytes` draws the whole count
    }

    fn free(&self) -> FreeMemory {
        let free = |bytes| FreeMemory { bytes, margin_bytes: MARGIN_BYTES };
        self.free_bytes.lock().map_or(FreeMemory::UNLIMITED, free)
    }

    fn kept_bytes_max(&self) -> usize {
        if self.free().is_short() { KEPT_BYTES_MAX } else { usize::MAX }
    }

    fn roles(&self) -> &RoleLedger {
        &self.roles
    }
}

impl FaultPlan {
    /// Adds a period for each node in which some of its statements run out of memory.
    pub(crate) fn add_heap_excess(&mut self, seed: u64, nodes: &[NodeId], length: Duration) {
        let mut rng = Rng::stream(seed, "heap");
        if !rng.chance(CLASS_ON) {
            return;
        }
        self.classes.push(FaultClass::Heap);
        for node in nodes {
            let start = length * rng.below(800) as u32 / 1_000;
            let fault = |seed| Fault::Degrade(*node, Degradation::Heap(seed));
            self.events.push((start, fault(Some(rng.next_u64()))));
            self.events.push((start + length / 10, fault(None)));
        }
    }
}
