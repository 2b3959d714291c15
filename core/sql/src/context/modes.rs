//! Modes of a transaction: isolation level, READ ONLY and DEFERRABLE.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::types::Isolation;
use shardforge_parser::ast::{IsolationLevel, TransactionModes};

/// The modes of a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Modes {
    pub level: IsolationLevel,
    pub read_only: bool,
    /// Accepted without effect: a read-only transaction never waits and never fails because of others.
    pub deferrable: bool,
    /// Whether it reads at a closed timestamp if it is read-only, or if no majority is reachable.
    pub allows_stale: bool,
}

impl Modes {
    /// Returns the isolation level that is used. It is at least as strict as the requested one.
    pub fn isolation(self) -> Isolation {
        match self.level {
            IsolationLevel::ReadUncommitted | IsolationLevel::ReadCommitted => {
                Isolation::ReadCommitted
            }
            IsolationLevel::RepeatableRead => Isolation::RepeatableRead,
            IsolationLevel::Serializable => Isolation::Serializable,
        }
    }

    /// Returns the modes after SET TRANSACTION. Fails with 25001 if a query or a savepoint forbids the change.
    pub fn changed(
        self,
        requested: &TransactionModes,
        has_begun: bool,
        is_nested: bool,
    ) -> Result<Self, SqlError> {
        let old = self;
        let new = self.with(requested);
        let becomes_writable = old.read_only && !new.read_only;
        let message = if new.level != old.level && has_begun {
            "SET TRANSACTION ISOLATION LEVEL must be called before any query"
        } else if new.level != old.level && is_nested {
            "SET TRANSACTION ISOLATION LEVEL must not be called in a subtransaction"
        } else if becomes_writable && is_nested {
            "cannot set transaction read-write mode inside a read-only transaction"
        } else if becomes_writable && has_begun {
            "transaction read-write mode must be set before any query"
        } else if requested.deferrable.is_some() && is_nested {
            "SET TRANSACTION [NOT] DEFERRABLE cannot be called within a subtransaction"
        } else if requested.deferrable.is_some() && has_begun {
            "SET TRANSACTION [NOT] DEFERRABLE must be called before any query"
        } else {
            return Ok(new);
        };
        Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message))
    }

    /// Returns these modes with the changes that a statement requests.
    pub fn with(self, requested: &TransactionModes) -> Self {
        Self {
            level: requested.isolation.unwrap_or(self.level),
            read_only: requested.read_only.unwrap_or(self.read_only),
            deferrable: requested.deferrable.unwrap_or(self.deferrable),
            ..self
        }
    }
}

/// Returns the name of an isolation level as SHOW displays it.
pub fn level_name(level: IsolationLevel) -> &'static str {
    match level {
        IsolationLevel::ReadUncommitted => "read uncommitted",
        IsolationLevel::ReadCommitted => "read committed",
        IsolationLevel::RepeatableRead => "repeatable read",
        IsolationLevel::Serializable => "serializable",
    }
}

/// Returns the isolation level with this name in lower case.
pub fn level_of(name: &str) -> IsolationLevel {
    match name {
        "read uncommitted" => IsolationLevel::ReadUncommitted,
        "read committed" => IsolationLevel::ReadCommitted,
        "repeatable read" => IsolationLevel::RepeatableRead,
        _ => IsolationLevel::Serializable, // the strictest level satisfies all others
    }
}
