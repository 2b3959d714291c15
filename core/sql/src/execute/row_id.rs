//! Identifies rows that were read, so that they can be locked and changed.

use super::run::PlanState;
use crate::store::table_access::VERSION_BYTES;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::{LockStrength, LockWait as WaitClause};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::RowLock;
use shardforge_value::datum::Datum;

/// Maximum number of attempts to read and lock the rows while other transactions change them.
pub(super) const LOOKS_MAX: usize = 32;

/// A row as it was read.
#[derive(Clone, Debug)]
pub(crate) struct OldRow {
    pub(crate) key: Key,
    pub(crate) version: Option<Timestamp>,
    pub(crate) values: Vec<Datum>,
}

/// Returns the id of a row that was read: its version, then its key. The version is zero if the transaction has
/// written the row itself.
pub(super) fn row_id(row: &OldRow) -> Datum {
    let version = row.version.unwrap_or(Timestamp::ZERO);
    Datum::Bytea([&version.0.to_be_bytes()[..], &row.key.0].concat().into())
}

/// Splits a row id into version and key. Returns `None` for a row that an outer join has left out.
pub(super) fn named_row(id: &Datum) -> Option<(Option<Timestamp>, Key)> {
    let Datum::Bytea(id) = id else { return None };
    let (version, key) = id.split_at_checked(VERSION_BYTES)?;
    let version = Timestamp(u64::from_be_bytes(version.try_into().ok()?));
    Some((Some(version).filter(|version| *version != Timestamp::ZERO), key.to_vec().into()))
}

/// Returns the lock mode and the wait of a locking clause.
///
/// # Errors
///
/// 25006 in a read-only transaction, unless the table is temporary.
pub(super) fn lock_mode(
    lock: RowLock,
    table: &TableDescriptor,
    run: &PlanState,
) -> Result<(LockMode, LockWait), SqlError> {
    let mode = match lock.strength {
        LockStrength::KeyShare => LockMode::KeyShared,
        LockStrength::Share => LockMode::Shared,
        LockStrength::NoKeyUpdate => LockMode::NoKeyExclusive,
        LockStrength::Update => LockMode::Exclusive,
    };
    if run.context.open.read_only.get() || run.context.open.txn.is_stale() {
        run.context
            .open
            .check_writable_in(&table.schema, &format!("SELECT {}", lock.strength.clause()))?;
    }
    Ok(match lock.wait {
        WaitClause::Wait => (mode, run.context.facts.wait),
        WaitClause::NoWait | WaitClause::SkipLocked => (mode, LockWait::No),
    })
}

/// Returns the error for rows that other transactions changed before each attempt to lock them.
pub(crate) fn changed_too_often() -> SqlError {
    TxnError::Serialization("rows kept changing before they were locked").into()
}
