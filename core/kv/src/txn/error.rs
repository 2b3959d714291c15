//! Errors of transactions.

use crate::replica::error::ReplicaError;
use shardforge_base::error::{ErrorCause, SqlError, WaitCycle, sqlstate};
use shardforge_base::key::Key;

/// The cause of a conflict between a read and the write of another transaction.
pub(super) const READ_CHANGED: &str = "a row that was read changed";

/// Why an operation of a transaction failed. [`from_failure`] maps each error to an SQLSTATE.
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
    /// The transaction was chosen as the victim of a deadlock.
    #[error("deadlock detected: {0}")]
    Deadlock(WaitCycle),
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
    /// The shards apply large writes more slowly than this node gets them. The transaction has no effect.
    #[error("the node is overloaded: too many large commits wait for the storage")]
    Overloaded,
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
            ReplicaError::Outdated => Self::Changed,
            ReplicaError::Retired(_) | ReplicaError::Replaced => Self::Retired,
            ReplicaError::NotLeader { .. }
            | ReplicaError::NotReady
            | ReplicaError::Refused(_)
            | ReplicaError::Storage(_) => Self::Unavailable(error.to_string()),
        }
    }
}

/// Converts an error of a transaction to the error for the client. For a duplicate key, the executor adds the name of
/// the constraint.
pub fn from_failure(failure: &TxnError) -> SqlError {
    match failure {
        TxnError::Serialization(READ_CHANGED) => {
            let message =
                "could not serialize access due to read/write dependencies among transactions";
            let error = SqlError::new(sqlstate::SERIALIZATION_FAILURE, message);
            error
                .detail(capitalised(READ_CHANGED))
                .hint("The transaction might succeed if retried.")
        }
        TxnError::Serialization(why) => SqlError::serialization(&capitalised(why)),
        TxnError::Changed => {
            let message = "could not serialize access due to concurrent update";
            SqlError::new(sqlstate::STATEMENT_RETRY, message)
                .hint("The transaction might succeed if retried.")
        }
        TxnError::Duplicate { .. } => {
            let message = "duplicate key value violates unique constraint";
            SqlError::new(sqlstate::UNIQUE_VIOLATION, message)
        }
        TxnError::LockTimeout => {
            SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
        }
        TxnError::Deadlock(cycle) => {
            SqlError::new(sqlstate::DEADLOCK_DETECTED, "deadlock detected")
                .detail(cycle.to_string())
                .caused_by(ErrorCause::Deadlock(cycle.clone()))
        }
        TxnError::Unknown => SqlError::new(
            sqlstate::STATEMENT_COMPLETION_UNKNOWN,
            "the outcome of the commit is unknown",
        )
        .hint("Read what the transaction wrote before trying again."),
        TxnError::TooLarge => SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            "the transaction writes more than a node can hold in memory",
        )
        .hint("Divide the schema changes into several transactions."),
        TxnError::WrongSchema => {
            SqlError::new(sqlstate::SCHEMA_RETRY, "the table was changed by another transaction")
                .hint("The transaction might succeed if retried.")
        }
        TxnError::Retired => {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "not available: the shards split too often")
        }
        TxnError::Unavailable(why) => {
            SqlError::new(sqlstate::CANNOT_CONNECT_NOW, format!("not available: {why}"))
        }
        TxnError::Limit(what) => {
            SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, format!("limit reached: {what}"))
        }
        TxnError::DiskFull(_) => SqlError::new(sqlstate::DISK_FULL, failure.to_string())
            .hint("Free disk space, or remove data with DELETE, TRUNCATE or DROP."),
        TxnError::Overloaded => {
            SqlError::new(sqlstate::INSUFFICIENT_RESOURCES, failure.to_string())
                .hint("The transaction was rolled back. Try again later, or with fewer writers.")
        }
        TxnError::Interrupted(error) => error.clone(),
        TxnError::TooOld => SqlError::new(sqlstate::SNAPSHOT_TOO_OLD, "snapshot too old"),
        TxnError::Ended => SqlError::new(sqlstate::INTERNAL_ERROR, "the transaction has ended"),
        TxnError::Corrupted(what) => {
            SqlError::new(sqlstate::DATA_CORRUPTED, format!("data corrupted: {what}"))
        }
    }
}

impl From<TxnError> for SqlError {
    fn from(failure: TxnError) -> Self {
        from_failure(&failure)
    }
}

fn capitalised(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|c| c.to_uppercase().to_string()).unwrap_or_default();
    format!("{first}{}.", chars.as_str())
}
