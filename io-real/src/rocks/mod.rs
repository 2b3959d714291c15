//! The shards' stores: one RocksDB database for each shard, without RocksDB's write-ahead log.
//!
//! Performs the core's storage effects. Until a flush, writes are durable only in the Raft log. The core purges the
//! log only after a flush.
//!
//! Threads: reads run on the caller's thread. Writes run on one thread, in order. Flushes, incoming snapshots and
//! removals run on a worker. Each outgoing snapshot has its own thread.
//!
//! # Invariants
//!
//! * A flush covers all column families (`atomic_flush`), so after a crash they contain the same moment.
//! * All stores share one block cache and one limit for memtables.
//! * No write goes to RocksDB's own log.

mod arrival;
mod behind;
#[cfg(test)]
mod conformance;
mod encrypted;
mod options;
mod pool;
mod snapshot;
mod store;
mod stores;
mod upkeep;
mod worker;

pub use options::RocksConfig;
pub use stores::RocksStores;
