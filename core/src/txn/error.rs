//! Errors of transactions.

use crate::base::error::SqlError;
use crate::base::key::Key;
use crate::replica::error::ReplicaError;

/// Why an operation of a transaction failed. The module `sql` maps each error to an SQLSTATE.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TxnError {
    /// The transaction conflicts with another one and has no effect. Running it again may succeed.
    #[error("could not serialize access: {0}")]
    Serialization(&'static str),
    /// At READ COMMITTED, a row changed during the statement. Run the statement again at a new timestamp.
    #[error("row changed during the statement")]
    Changed,
    /// An inserted key exists already.
    #[error("key exists")]
    Duplicate {
        /// The tag of the write.
        tag: u32,
        /// The key.
        key: Key,
    },
    /// A lock was not available in time.
    #[error("lock not available")]
    LockTimeout,
    /// The transaction was chosen as the victim of a deadlock. The text describes the cycle.
    #[error("deadlock detected: {0}")]
    Deadlock(String),
    /// The commit may or may not have happened.
    #[error("outcome unknown")]
    Unknown,
    /// The buffered writes exceed the maximum size of a transaction.
    #[error("transaction too large")]
    TooLarge,
    /// A schema change has made the descriptor version in use obsolete.
    #[error("schema changed")]
    WrongSchema,
    /// A shard did not answer in time, or the cluster is not initialized.
    #[error("not available: {0}")]
    Unavailable(String),
    /// A limit was exceeded. The text names it.
    #[error("limit reached: {0}")]
    Limit(String),
    /// A stored value is damaged.
    #[error("data corrupted: {0}")]
    Corrupted(String),
    /// The row versions that the transaction needs may have been removed.
    #[error("snapshot too old")]
    TooOld,
    /// The transaction has already ended.
    #[error("transaction has ended")]
    Ended,
    /// Too little disk space is free.
    #[error("disk full: {0}")]
    DiskFull(String),
    /// A cancel request or a timeout has ended a wait of the commit. The transaction has no effect.
    #[error("{0}")]
    Interrupted(SqlError),
    /// A shard was split. The map has its children now, so the operation can be routed again.
    #[error("a shard was split")]
    Retired,
}

impl TxnError {
    /// Converts an error that a shard has returned.
    pub(super) fn from_refusal(error: ReplicaError) -> Self {
        match error {
            ReplicaError::WrongSchema => Self::WrongSchema,
            ReplicaError::LockTimeout | ReplicaError::StillWaiting => Self::LockTimeout,
            ReplicaError::Deadlock(cycle) => Self::Deadlock(cycle),
            ReplicaError::Limit(what) => Self::Limit(what),
            ReplicaError::Corrupted(what) => Self::Corrupted(what),
            ReplicaError::Unknown => Self::Unknown,
            ReplicaError::DiskFull => Self::DiskFull("a store waits for free space".to_owned()),
            ReplicaError::TooOld => Self::TooOld,
            ReplicaError::Retired(_) | ReplicaError::Replaced => Self::Retired,
            ReplicaError::NotLeader { .. }
            | ReplicaError::NotReady
            | ReplicaError::Refused(_)
            | ReplicaError::Storage(_) => Self::Unavailable(error.to_string()),
        }
    }
}
