//! Transactions at the gateway, which is the node that serves the client's session.
//!
//! Layer 4. A [`transaction::Transaction`] reads at one timestamp, buffers its writes, and commits them with one
//! request to the shard they belong to. The leader of that shard checks the commit and replicates it (see the module
//! `replica`).
//!
//! # Steps of a transaction
//!
//! 1. Timestamp: the first statement gets a timestamp from the timestamp oracle, which is part of the system shard.
//!    At READ COMMITTED every statement gets a new one.
//! 2. Read: a read returns the newest version at or below the timestamp. `reads` records each span that was read, and
//!    the timestamp up to which the result is known to be valid.
//! 3. Lock: a locking read waits for other holders of the lock and returns the newest version. If this version is
//!    newer than the transaction's timestamp, the transaction moves to a later timestamp.
//! 4. Refresh: a transaction moves to a later timestamp only if its earlier reads are still valid there. Each shard
//!    checks that nothing has changed in the spans read, and refuses later commits that would change them at or below
//!    the new timestamp. If a row has changed, the transaction fails with a serialization error.
//! 5. Commit: the leader checks that each overwritten row is still the version that the transaction has read. Then it
//!    writes all rows at the commit timestamp, in one log entry. If another transaction has read one of the keys at a
//!    later timestamp, the leader asks for a later commit timestamp. The transaction then refreshes its reads and
//!    tries again.
//!
//! # Why SERIALIZABLE is strictly serializable
//!
//! All writes of a transaction have its commit timestamp. All its reads are valid at this timestamp too: they were
//! made or refreshed there, and the shards refuse later writes at or below it in the spans read. So the result is the
//! same as if the transactions had run one after another, in the order of their timestamps. READ COMMITTED and
//! REPEATABLE READ do not refresh reads at commit and give no such guarantee.
//!
//! The oracle grants increasing timestamps. A transaction's timestamp is granted after it has begun and before its
//! client gets the result. So a transaction that ends before another one begins has the lower timestamp, and the
//! order also agrees with real time. No read has to wait for clock uncertainty.
//!
//! Locks only avoid conflicts and retries. Correctness depends on the checks at refresh and commit.
//!
//! Not here: the transport of requests ([`ports::ShardCalls`]) and the encoding of rows.

pub mod advisory;
pub mod ahead;
pub mod block;
mod buffer;
mod cached_scan;
mod catalog;
pub mod change_log;
pub mod changed_keys;
pub mod claim;
mod command;
mod coordinator;
mod copies;
pub mod detached;
mod distributed;
pub mod early;
pub mod edits;
pub mod error;
pub mod export;
pub mod fragment;
mod free_tables;
mod horizon;
pub mod inspector;
mod journal;
pub mod keys;
mod merged_scan;
pub mod notify;
pub mod oracle;
pub mod ordered_locks;
pub mod ports;
mod reads;
mod references;
mod republish;
pub mod router;
mod savepoint;
mod scan;
pub mod source;
mod spill;
pub mod stale;
mod statement;
mod successors;
mod table;
#[cfg(test)]
mod tests;
pub mod transaction;
pub mod types;
mod uses;
mod waits;
mod window;
mod write;
