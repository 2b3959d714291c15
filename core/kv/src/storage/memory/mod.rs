//! Reference store in memory. It behaves like RocksDB without a write-ahead log.
//!
//! A crash returns all families of a store to the state after the same batch, which is the last one flushed or
//! a later one. The simulator and the golden tests use this store, and the conformance tests of the real shell
//! compare RocksDB with it.

mod store;
mod stores;

pub use store::{MapCursor, MemoryStore, Pinned};
pub use stores::MemoryStores;
