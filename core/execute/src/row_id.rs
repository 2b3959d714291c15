//! Identifies rows that were read, so that they can be locked and changed.

use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::types::Found;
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

/// Returns the error for rows that other transactions changed before each attempt to lock them.
pub fn changed_too_often() -> SqlError {
    TxnError::Serialization("rows kept changing before they were locked").into()
}
