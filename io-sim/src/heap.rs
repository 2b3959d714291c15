//! The count of a statement's memory. It is drawn, because that of a real allocator differs between runs.

use std::time::Duration;

use shardforge_core::base::heap::{FreeMemory, HeapAccount, HeapMeter, RoleLedger};
use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::sync::ShortLock;

use crate::degradation::Degradation;
use crate::fault::{Fault, FaultClass, FaultPlan};

/// Probability that a seed has counts above the limit.
const CLASS_ON: f64 = 0.1;
/// Probability that a count is above the limit while the fault lasts.
const EXCESS: f64 = 0.05;

/// The meter of one machine.
#[derive(Debug, Default)]
pub(crate) struct DrawnHeap {
    rng: ShortLock<Option<Rng>>,
    roles: RoleLedger,
}

impl DrawnHeap {
    /// Draws the following counts from a seed. Without one they are zero.
    pub(crate) fn draw_from(&self, seed: Option<u64>) {
        *self.rng.lock() = seed.map(Rng::new);
    }
}

impl HeapMeter for DrawnHeap {
    fn open(&self) -> HeapAccount {
        HeapAccount::default()
    }

    fn close(&self, _: HeapAccount) {}

    fn bytes(&self, _: HeapAccount) -> usize {
        let is_excess = self.rng.lock().as_mut().is_some_and(|rng| rng.chance(EXCESS));
        if is_excess { usize::MAX } else { 0 }
    }

    fn thread_counter(&self) -> fn() -> isize {
        || 0 // `bytes` draws the whole count
    }

    fn free(&self) -> FreeMemory {
        FreeMemory::UNLIMITED
    }

    fn kept_bytes_max(&self) -> usize {
        usize::MAX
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
