//! Modes of a transaction: isolation level, READ ONLY and DEFERRABLE.

use shardforge_kv::txn::types::Isolation;
use shardforge_parser::ast::{IsolationLevel, TransactionModes};

/// The modes of a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Modes {
    pub(crate) level: IsolationLevel,
    pub(crate) read_only: bool,
    /// Accepted without effect: a read-only transaction never waits and never fails because of others.
    pub(crate) deferrable: bool,
    /// Whether it reads at a closed timestamp if it is read-only, or if no majority is reachable.
    pub(crate) allows_stale: bool,
}

impl Modes {
    /// Returns the isolation level that is used. It is at least as strict as the requested one.
    pub(crate) fn isolation(self) -> Isolation {
        match self.level {
            IsolationLevel::ReadUncommitted | IsolationLevel::ReadCommitted => {
                Isolation::ReadCommitted
            }
            IsolationLevel::RepeatableRead => Isolation::RepeatableRead,
            IsolationLevel::Serializable => Isolation::Serializable,
        }
    }

    /// Returns these modes with the changes that a statement requests.
    pub(crate) fn with(self, requested: &TransactionModes) -> Self {
        Self {
            level: requested.isolation.unwrap_or(self.level),
            read_only: requested.read_only.unwrap_or(self.read_only),
            deferrable: requested.deferrable.unwrap_or(self.deferrable),
            ..self
        }
    }
}

/// Returns the name of an isolation level as SHOW displays it.
pub(crate) fn level_name(level: IsolationLevel) -> &'static str {
    match level {
        IsolationLevel::ReadUncommitted => "read uncommitted",
        IsolationLevel::ReadCommitted => "read committed",
        IsolationLevel::RepeatableRead => "repeatable read",
        IsolationLevel::Serializable => "serializable",
    }
}

/// Returns the isolation level with this name in lower case.
pub(crate) fn level_of(name: &str) -> IsolationLevel {
    match name {
        "read uncommitted" => IsolationLevel::ReadUncommitted,
        "read committed" => IsolationLevel::ReadCommitted,
        "repeatable read" => IsolationLevel::RepeatableRead,
        _ => IsolationLevel::Serializable, // the strictest level satisfies all others
    }
}
