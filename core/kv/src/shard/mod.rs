//! Shard map, routing keys, the cache of shard leaders, the topology and the placement of replicas.
//!
//! Layer 2. Every row has a *routing key*, and each shard owns an interval of them. The key under which a row is
//! stored is different: it contains no hash.

pub mod balance;
pub mod cache;
pub mod map;
pub mod merge;
pub mod placement;
pub mod split;
pub mod topology;
