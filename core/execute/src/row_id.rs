//! Identifies rows that were read, so that they can be locked and changed.

use crate::run::PlanState;
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::{Found, LockWait, RowLockMode};
use shardforge_parser::ast::{LockStrength, LockWait as WaitClause};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::RowLock;
use shardforge_value::codec::RowStamp;
use shardforge_value::datum::Datum;

/// Maximum number of attempts to read and lock the rows while other transactions change them.
pub(crate) const LOOKS_MAX: usize = 32;

/// A row as it was read.
#[derive(Clone, Debug)]
pub struct OldRow {
    pub key: Key,
    pub version: Option<Timestamp>,
    pub stamp: RowStamp,
    pub values: Vec<Datum>,
}

impl OldRow {
    /// Returns a stored row with its decoded values.
    #[inline]
    pub(crate) fn of(found: Found, values: Vec<Datum>) -> Self {
        Self { stamp: RowStamp::of_row(&found.row), key: found.key, version: found.version, values }
    }
}

/// Returns the id of a row that was read: its stamp, its version, then its key. The version is zero if the transaction has
/// written the row itself.
pub(crate) fn row_id(row: &OldRow) -> Datum {
    let version = row.version.unwrap_or(Timestamp::ZERO);
    Datum::Bytea(
        [&row.stamp.0.to_be_bytes()[..], &version.0.to_be_bytes(), &row.key.0].concat().into(),
    )
}

/// Returns the row with an id, without its values. Returns `None` for a row that an outer join has left out.
pub(crate) fn named_row(id: &Datum) -> Option<OldRow> {
    let Datum::Bytea(id) = id else { return None };
    let (stamp, rest) = id.split_first_chunk()?;
    let (version, key) = rest.split_first_chunk()?;
    let version = Some(Timestamp(u64::from_be_bytes(*version)))
        .filter(|timestamp| *timestamp != Timestamp::ZERO);
    let stamp = RowStamp(u32::from_be_bytes(*stamp));
    Some(OldRow { key: key.to_vec().into(), version, stamp, values: Vec::new() })
}

/// Returns the lock and the wait of a locking clause.
///
/// # Errors
///
/// 25006 in a read-only transaction, unless the table is temporary.
pub(crate) fn lock_mode(
    lock: RowLock,
    table: &TableDescriptor,
    run: &PlanState,
) -> Result<(RowLockMode, LockWait), SqlError> {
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
    let wait = match lock.wait {
        WaitClause::Wait => run.context.facts.wait,
        WaitClause::NoWait | WaitClause::SkipLocked => LockWait::No,
    };
    Ok((RowLockMode { mode, only_reads: true }, wait))
}

/// Returns the error for rows that other transactions changed before each attempt to lock them.
pub fn changed_too_often() -> SqlError {
    TxnError::Serialization("rows kept changing before they were locked").into()
}
