//! kv.

#![forbid(unsafe_code)]

pub mod mvcc;
pub mod raft;
pub mod recovery;
pub mod replica;
pub mod shard;
pub mod step;
pub mod storage;
pub mod txn;
