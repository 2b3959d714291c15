//! Conversion of transaction errors to SQL errors, and additional SQLSTATEs.

use crate::base::error::{SqlError, SqlState, sqlstate};
use crate::txn::error::TxnError;

/// Converts an error of a transaction to the error for the client. For a duplicate key, the executor adds the name of
/// the constraint.
pub fn from_failure(failure: &TxnError) -> SqlError {
    match failure {
        TxnError::Serialization(why) => {
            let message = "could not serialize access due to concurrent update";
            let error = SqlError::new(sqlstate::SERIALIZATION_FAILURE, message);
            error.detail(capitalised(why)).hint("The transaction might succeed if retried.")
        }
        TxnError::Changed => {
            let message = "could not serialize access due to concurrent update";
            SqlError::new(STATEMENT_RETRY, message)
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
            let error = SqlError::new(sqlstate::DEADLOCK_DETECTED, "deadlock detected");
            if cycle.is_empty() { error } else { error.detail(cycle.clone()) }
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
            SqlError::new(SCHEMA_RETRY, "the table was changed by another transaction")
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

/// A row changed during a statement at READ COMMITTED. The statement is repeated. If this fails, clients see 40001.
pub(crate) const STATEMENT_RETRY: SqlState = SqlState::new("40S01");
/// The shards have refused the descriptors used by a statement. The statement is repeated with newer ones. If this
/// fails, clients see 40001.
pub(crate) const SCHEMA_RETRY: SqlState = SqlState::new("40S02");
/// The parameter cannot be changed now: 55P02.
pub const CANT_CHANGE_RUNTIME_PARAM: SqlState = SqlState::new("55P02");
/// An idle transaction has exceeded its timeout: 25P03.
pub const IDLE_IN_TRANSACTION_TIMEOUT: SqlState = SqlState::new("25P03");
/// An idle session has exceeded its timeout: 57P05.
pub const IDLE_SESSION_TIMEOUT: SqlState = SqlState::new("57P05");
/// A transaction has exceeded its timeout: 25P04.
pub const TRANSACTION_TIMEOUT: SqlState = SqlState::new("25P04");
/// There is a schema with this name: 42P06.
pub const DUPLICATE_SCHEMA: SqlState = SqlState::new("42P06");
/// An object is defined by itself: 42P17.
pub const INVALID_OBJECT_DEFINITION: SqlState = SqlState::new("42P17");
/// A text is not a name: 42602.
pub const INVALID_NAME: SqlState = SqlState::new("42602");
/// There is no savepoint with this name: 3B001.
pub const INVALID_SAVEPOINT: SqlState = SqlState::new("3B001");
/// A sequence has reached its limit: 2200H.
pub const SEQUENCE_LIMIT_EXCEEDED: SqlState = SqlState::new("2200H");

fn capitalised(text: &str) -> String {
    let mut chars = text.chars();
    let first = chars.next().map(|c| c.to_uppercase().to_string()).unwrap_or_default();
    format!("{first}{}.", chars.as_str())
}

/// The definition of a foreign key does not fit the referenced table: 42830.
pub const INVALID_FOREIGN_KEY: SqlState = SqlState::new("42830");

/// The state of notices: 00000.
pub const SUCCESS: SqlState = SqlState::new("00000");
