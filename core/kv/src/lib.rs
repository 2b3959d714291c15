//! A replicated key-value store with transactions. Keys and rows are plain bytes here.
//!
//! A module imports only modules of lower layers. `core/tests/house/main.rs` checks this.
//!
//! | layer | module | content |
//! |---|---|---|
//! | 4 | [`txn`] | the client's side: reads at one timestamp, buffered writes, commits in one or several shards |
//! | 3 | [`replica`] | one shard: locks, conflicts, group commit, and the state machine |
//! | 2 | [`raft`] | consensus: one group for each shard |
//! | 2 | [`mvcc`], [`shard`], [`recovery`] | versions of rows; topology and placement; health and alarms |
//! | 1 | [`step`], [`storage`] | the deterministic executor; the log and the interface of the store |
//! | 0 | [`knob`] | the limits that simulations draw |
//! | 0 | [`mod@mark`] | names of steps, for the simulator |
//!
//! A write passes the layers from the top. A [`txn::transaction::Transaction`] buffers it. The commit sends a
//! [`replica::request::ShardRequest`] to the leader, which proposes a [`replica::command::Command`]. Each replica
//! converts the committed command to a [`storage::port::WriteBatch`].
//!
//! # Example
//!
//! All these procedures are tasks on a [`step::Stepper`]. A task does no I/O. It waits on a channel, and the node sends
//! the result when the shell has reported it. This is how a commit waits for the disk:
//!
//! ```
//! use std::cell::Cell;
//! use std::rc::Rc;
//!
//! use shardforge_base::rng::Rng;
//! use shardforge_base::time::Now;
//! use shardforge_kv::step::Stepper;
//! use shardforge_kv::step::channel::oneshot;
//!
//! let mut stepper = Stepper::new(Rng::new(7));
//! let (disk, synced) = oneshot::channel::<()>();
//! let acknowledged = Rc::new(Cell::new(false));
//! let reply = Rc::clone(&acknowledged);
//! let _commit = stepper.spawn(async move { reply.set(synced.await.is_ok()) });
//!
//! stepper.run_until_stalled(Now::default(), 100);
//! assert!(!acknowledged.get());
//!
//! disk.send(()).unwrap();
//! stepper.run_until_stalled(Now::default(), 100);
//! assert!(acknowledged.get());
//! ```

#![forbid(unsafe_code)]

pub mod knob;
pub mod mark;
pub mod mvcc;
pub mod raft;
pub mod recovery;
pub mod replica;
pub mod shard;
pub mod step;
pub mod storage;
pub mod txn;

pub use shardforge_base::probe;

/// Asserts an invariant of a component's private state, in unit tests and after [`probe::enable_invariants`]. A server does not
/// evaluate the condition.
#[macro_export]
macro_rules! invariant {
    ($holds:expr, $what:literal) => {
        if cfg!(test) || $crate::probe::checks_invariants() {
            assert!($holds, $what);
        }
    };
}
