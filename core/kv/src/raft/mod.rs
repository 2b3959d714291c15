//! Raft consensus: one group for each shard, built on openraft and run by the stepper (`step`).
//!
//! [`RaftGroup`] is the interface for the replica layer: propose opaque bytes, wait for a linearizable read
//! barrier, check the read lease, deliver messages from peers. A group reaches its log, its peers and its state
//! machine only through the three traits in [`ports`].
//!
//! Some defaults of openraft are not safe here. The settings and checks that replace them are in
//! `docs/decisions`. By default a restarted leader resumes its term and may reuse positions of entries that its
//! disk lost. A restarted voter ignores the lease of the leader that it acknowledged before. The leader's lease
//! has no margin for clocks of different rates.
//!
//! # Invariants
//!
//! * A vote is durable before it is sent. An entry counts as stored on this node only after the log has
//!   reported it durable.
//! * All entries that are not purged are in memory. Reading the log never reads the disk.
//! * The read lease ends before any voter of its quorum may vote for another candidate.
//! * A replica whose disk lost entries does not vote until it has recovered them. The only exception is a
//!   candidate that has compared its log with those of all voters.
//! * No leader replaces an entry that this replica has recorded or applied as committed.
//! * A replica that was added to a running group takes no part in elections before its log reaches that change.
//! * openraft's code runs, and its values are dropped, only while a stepper is entered
//!   ([`crate::step::ambient`]).
//!
//! # Source
//!
//! Ongaro, *Consensus: Bridging Theory and Practice*, 2014 (pre-vote, leases, transfer); openraft 0.10.2.

mod convert;
mod election_timer;
pub mod error;
mod fork;
mod gate;
pub mod group;
mod heartbeat;
mod lease;
mod log;
mod machine;
mod members;
mod membership;
pub mod message;
mod network;
mod operate;
pub mod ports;
mod purge;
mod quiet;
mod receive;
mod record;
mod runtime;
mod runtime_channel;
mod snapshot_receiver;
pub mod status;
mod timing;
mod transfer;
mod types;
mod vote_recovery;
mod window;

pub use error::{ChangeError, ProposeError, RaftError, ReadError};
pub use group::{GroupConfig, RaftGroup};
pub use heartbeat::next_heartbeat;
pub use members::{GroupChange, Progress};
pub use message::{Ballot, MemberInfo, Membership, RaftMessage, SnapshotMeta, StoredMembership};
pub use ports::{
    AppliedState, ApplyAnswer, ApplyEntry, ApplyPayload, Durable, LogError, LogSink, Ports,
    RecoveredLog, SnapshotError, SnapshotSink, SnapshotSource, StateMachine, Transport,
};
pub use purge::LogBudget;
pub use record::ReplicaRecord;
pub use status::{LeaderState, RaftStatus, Role, TransferStatus};
pub use timing::RaftTiming;
