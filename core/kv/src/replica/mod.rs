//! Replica of one shard: concurrency control at the leader, and the replicated state machine.
//!
//! Layer 3. The leader's [`replica::Replica`] evaluates requests on the applied state and proposes commands to its
//! Raft group. [`machine::Machine`] turns committed commands into write batches for the store, with the same result
//! on every replica. The module `node` delivers the requests, and the module `txn` coordinates transactions.
//!
//! # Concurrency control
//!
//! Rows are multi-versioned. A transaction reads at one timestamp, buffers its writes and sends them in one commit
//! request. The leader writes all of them at the requested timestamp, or returns the reason why it cannot. It uses:
//!
//! * A timestamp cache ([`tscache`]): the newest timestamp at which each key was read. It refuses writes at or below
//!   it, and the transaction tries again with a later timestamp. So no write changes the result of an earlier read.
//! * Reservations (`reservation`): readers wait for the next attempt of a commit that they have pushed.
//! * Latches ([`latch`]): a commit holds them on its keys from its evaluation until its log entry is applied. They
//!   exclude other commits. Reads wait for a latched commit if its timestamp is not above theirs.
//! * Locks ([`lock`]): a transaction holds them until it ends, for example after SELECT FOR UPDATE. They only avoid
//!   retries. Correctness does not depend on them, because a commit checks that its rows are still the versions that
//!   the transaction has seen.
//! * Fences (`fence`): the lowest version of each table's descriptor that is accepted from writers.
//! * Intents ([`intent`]): versions of a transaction that has written in several shards. Requests wait until its
//!   outcome is known.
//! * Provisional versions ([`spill`]): rows that a large transaction has written before its commit. Writers wait for them.
//!
//! Only the last three are replicated. A new leader takes a new timestamp from the oracle and treats all keys as read at
//! it. Before it answers a read, the leader proves its leadership with a lease or with a round of messages to a
//! majority.

pub mod advisory;
mod block;
mod catalog;
mod catalog_lease;
mod claim;
pub mod clocks;
mod closed;
pub mod command;
mod dead_ranges;
pub mod error;
mod fence;
pub mod gc;
pub mod handover;
pub mod history;
pub mod horizon;
mod identity;
mod inspection;
pub mod intent;
mod last_keys;
pub mod latch;
mod leaf;
pub mod liveness;
pub mod lock;
pub mod machine;
mod merge;
pub mod oracle;
mod ordered_locks;
pub mod periods;
mod place;
pub mod ports;
mod proposer;
pub mod range_cache;
mod read;
pub mod read_lease;
mod recent_writes;
mod recover;
mod refresh;
#[expect(clippy::module_inception, reason = "the file has the name of its main type")]
pub mod replica;
pub mod request;
pub(crate) mod reservation;
pub mod row_cache;
pub mod sequencer;
pub mod spill;
mod split;
mod system;
#[cfg(test)]
pub(crate) mod testing;
pub mod tscache;
mod write;
