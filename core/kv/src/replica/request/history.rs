//! The request of a backup for the versions since its predecessor.

use std::fmt::Debug;

use serde::{Deserialize, Serialize};

use crate::storage::port::Family;
use shardforge_base::key::Span;
use shardforge_base::timestamp::Timestamp;

/// A read of all versions between two timestamps.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct HistoryBody {
    /// `Data` or `Index`.
    pub family: Family,
    /// Stored keys, of any number of tables.
    pub span: Span,
    /// The lower timestamp, excluded. The read fails if later versions may have been removed.
    pub after: Timestamp,
    /// The higher one.
    pub up_to: Timestamp,
    /// Whether to return the versions up to `after` too, as far as they remain.
    pub includes_older: bool,
}

impl HistoryBody {
    /// Returns the keys of all tables, without the markers of spilled transactions.
    pub fn all_tables() -> Span {
        Span { start: vec![0, 0, 0, 1].into(), end: vec![0xff; 8].into() }
    }
}
