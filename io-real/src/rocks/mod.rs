//! The shards' stores: one RocksDB database for each shard, without RocksDB's write-ahead log.
//!
//! Performs the core's storage effects. Until a flush, writes are durable only in the Raft log. The core purges the
//! log only after a flush.
//!
//! Threads: writes run on one thread, in order. Reads run on the caller's thread, or behind the writes that they depend
//! on. If they need the disk, they continue on the readers. A worker opens, flushes and removes stores, and
//! installs snapshots. Each outgoing snapshot has its own thread.
//!
//! # Invariants
//!
//! * A flush covers all column families (`atomic_flush`), so after a crash they contain the same moment. Only the rows
//!   of a load can be ahead of it.
//! * All stores share one block cache, one limit for memtables, and one for open files.
//! * The caller never waits for the disk, a write, a flush or a compaction.
//! * No write goes to RocksDB's own log.

mod arrival;
mod async_writer;
#[cfg(test)]
mod conformance;
mod cursor;
mod environment;
mod ingest;
mod manifest;
mod memtables;
mod open_files;
mod options;
mod pool;
mod readers;
mod snapshot;
mod store;
mod stores;
mod upkeep;
mod worker;

pub use options::RocksConfig;
pub use stores::RocksStores;
