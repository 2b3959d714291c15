//! Reads and writes the catalog, sequences and the rows of tables through transactions.
//!
//! Descriptors are MVCC rows of system tables in shard 0. Every timestamp grant carries the current version of the
//! catalog, so a session can check its snapshot without a request. A transaction that changed the catalog reads a
//! snapshot of its own.

pub mod bootstrap;
pub mod cache;
pub mod difference;
pub mod history;
mod included;
pub mod items;
pub mod large_object;
pub mod load;
pub mod numbers;
pub mod publish;
pub mod restore;
pub mod rows;
pub mod statistics;
pub mod table_access;
mod term_keys;
pub mod two_phase;
