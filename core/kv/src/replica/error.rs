//! Errors of a shard's replica, and how a caller should react to each.

use serde::{Deserialize, Serialize};

use crate::raft::{ProposeError, ReadError};
use crate::shard::split::Split;
use crate::storage::port::StorageError;
use shardforge_base::error::WaitCycle;
use shardforge_base::id::NodeId;

/// Why a replica did not serve a request. After any error but `Unknown`, the request has written nothing and never
/// will.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum ReplicaError {
    /// This node does not lead the shard. Try the hinted node, or any other replica if there is no hint.
    #[error("this node does not lead the shard")]
    NotLeader {
        /// The probable leader.
        hint: Option<NodeId>,
    },
    /// The leader is new and not ready yet, or the store is temporarily unavailable. Retry soon.
    #[error("leader is not ready")]
    NotReady,
    /// The shard was split. Its children have its rows.
    #[error("{} was split", .0.parent)]
    Retired(Split),
    /// The caller's table descriptor is older than the shard's fence allows.
    #[error("schema changed")]
    WrongSchema,
    /// The lock was not granted within the requested time. The transaction keeps its position in the queue: repeat
    /// the request to wait on.
    #[error("still waiting for a lock")]
    StillWaiting,
    /// The lock was not granted in time, or is taken and the request does not allow waiting.
    #[error("lock not available")]
    LockTimeout,
    /// The transaction was chosen as the victim of a deadlock. Contains the cycle of waits.
    #[error("deadlock: {0}")]
    Deadlock(WaitCycle),
    /// The request would exceed a limit of the shard.
    #[error("limit reached: {0}")]
    Limit(String),
    /// The request is invalid.
    #[error("refused: {0}")]
    Refused(String),
    /// Leadership ended after the command was proposed and before its outcome was known. It may still be applied.
    #[error("outcome unknown")]
    Unknown,
    /// The store failed permanently.
    #[error("storage: {0}")]
    Storage(String),
    /// The store is damaged.
    #[error("corrupted: {0}")]
    Corrupted(String),
    /// The timestamp is so old that the row versions it needs may have been removed.
    #[error("snapshot too old")]
    TooOld,
    /// The store waits for free space.
    #[error("disk full")]
    DiskFull,
    /// The caller's own map has replaced the shard. No node sends this.
    #[error("the shard was replaced")]
    Replaced,
    /// A key of an early read has a write after its timestamp.
    #[error("the timestamp is outdated")]
    Outdated,
}

/// What a caller should do about a [`ReplicaError`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Disposition {
    /// Try another node, or the same one a little later.
    RetryElsewhere,
    /// Update the shard map and route the request again.
    RefreshMap,
    /// Repeat the request at the same node at once.
    AskAgain,
    /// Return the error to the transaction.
    Report,
    /// Find out whether the commit happened, with [`RequestBody::Resolve`](super::request::RequestBody::Resolve).
    Resolve,
}

impl ReplicaError {
    /// Returns how a caller should react.
    pub const fn disposition(&self) -> Disposition {
        match self {
            Self::NotLeader { .. } | Self::NotReady => Disposition::RetryElsewhere,
            Self::Retired(_) | Self::Replaced => Disposition::RefreshMap,
            Self::StillWaiting => Disposition::AskAgain,
            Self::WrongSchema
            | Self::LockTimeout
            | Self::Deadlock(_)
            | Self::Limit(_)
            | Self::Refused(_)
            | Self::Storage(_)
            | Self::DiskFull
            | Self::Corrupted(_)
            | Self::Outdated
            | Self::TooOld => Disposition::Report,
            Self::Unknown => Disposition::Resolve,
        }
    }
}

impl From<StorageError> for ReplicaError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Damaged { .. } => Self::Corrupted(error.to_string()),
            // Both are temporary. A missing store is being replaced.
            StorageError::Stalled | StorageError::Missing => Self::NotReady,
            StorageError::DiskFull => Self::DiskFull,
            StorageError::Io(_) => Self::Storage(error.to_string()),
        }
    }
}

impl From<ProposeError> for ReplicaError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { hint } => Self::NotLeader { hint },
            ProposeError::TermChanged | ProposeError::Lost => Self::NotLeader { hint: None },
            ProposeError::TooLarge { .. } => Self::Limit("bytes of one log entry".to_owned()),
            ProposeError::Unknown => Self::Unknown,
        }
    }
}

impl From<ReadError> for ReplicaError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::NotLeader { hint } => Self::NotLeader { hint },
            ReadError::NoQuorum => Self::NotLeader { hint: None },
        }
    }
}
