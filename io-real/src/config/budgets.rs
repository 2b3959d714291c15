//! The default of each budget of memory, as a share of `cluster.memory_size`.
//!
//! A budget has a usual size. A small node cannot afford it, and a large one gives more. The block cache gets the rest.

use super::layer::{Complaint, DEFAULT, Layer};
use crate::machine::memory::margin_bytes;

/// The key for the memory of the node.
pub(super) const MEMORY: &str = "cluster.memory_size";
const BLOCK_CACHE: &str = "storage.block_cache_size";
const MEMTABLES: &str = "storage.write_buffer_size";
const ONE_QUERY: &str = "sql.query_memory_size";

const MIB: usize = 1 << 20;
/// The least value of `cluster.memory_size`.
const MEMORY_BYTES_MIN: usize = 192 * MIB;
/// The memory of the program, its threads, its catalog and the queues of a fixed size.
const FIXED_BYTES: usize = 96 * MIB;
/// If the budgets have more than this together, they grow beyond their usual sizes.
const LARGE_BYTES: usize = 16 << 30;

/// The key of a budget, its usual and its largest size in MiB, and the share of a small node that it gets, as a divisor.
#[rustfmt::skip]
const SHARES: [(&str, usize, usize, usize); 8] = [
    ("storage.row_cache_size",     256, 65_536, 16),
    ("storage.column_cache_size",  512, 65_536,  8),
    ("storage.vector_cache_size", 1024, 65_536,  8),
    (MEMTABLES,                     64,  1_024,  8),
    ("raft.log_memory_size",       768,    768,  6),
    ("network.buffer_size",        512,    512, 10),
    ("sql.total_memory_size",      512, 65_536,  8),
    (ONE_QUERY,                    128, 16_384, 16),
];

/// Returns the default of `cluster.memory_size`. The rest is for the kernel's buffers and the cache of files.
pub(super) fn default_memory_bytes(available_bytes: usize) -> usize {
    (available_bytes / 5 * 4 / MIB * MIB).clamp(MEMORY_BYTES_MIN, 1 << 40)
}

/// Returns the memory of all budgets together. An eighth is for sessions, and for what the allocator cannot use.
pub fn budgets_bytes_max(memory_bytes: usize) -> usize {
    (memory_bytes / 8 * 7).saturating_sub(FIXED_BYTES + margin_bytes(memory_bytes))
}

/// Whether a budget is no part of another one. The block cache contains the memtables.
pub fn is_separate(key: &str) -> bool {
    ![MEMTABLES, ONE_QUERY].contains(&key)
}

/// Returns the keys of all budgets.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    [BLOCK_CACHE].into_iter().chain(SHARES.map(|(key, ..)| key))
}

/// Returns the defaults of the budgets of a node with this memory.
pub(super) fn defaults(memory_bytes: usize) -> Result<Layer, Complaint> {
    let all_mib = budgets_bytes_max(memory_bytes) / MIB;
    let mut layer = Layer::default();
    let mut rest_mib = all_mib;
    for (key, usual_mib, mib_max, divisor) in SHARES {
        let grown_mib = usual_mib * all_mib / (LARGE_BYTES / MIB);
        let mib = grown_mib.clamp(usual_mib, mib_max).min(all_mib / divisor);
        layer.set_flag(DEFAULT, key, &format!("{mib}MB"))?;
        if is_separate(key) {
            rest_mib -= mib;
        }
    }
    layer.set_flag(DEFAULT, BLOCK_CACHE, &format!("{rest_mib}MB"))?;
    Ok(layer)
}
