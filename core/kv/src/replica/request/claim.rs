//! Requests of the check of an exclusion constraint.

use serde::{Deserialize, Serialize};

use super::{GetBody, LockToken, StoredVersion};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// Locks new entries of an index, and lists the entries that other transactions are writing.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClaimBody {
    /// The locks to take. There may be no keys.
    pub locks: GetBody,
    /// The spans to list. Each may have a key whose stored neighbours are wanted.
    pub spans: Vec<(Span, Option<Key>)>,
}

/// The response to a [`ClaimBody`].
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClaimPage {
    /// The lock of each key, and the timestamp of its newest version.
    pub locks: Vec<(LockToken, Option<Timestamp>)>,
    /// The keys that others are writing, and the tokens of their claims. A key that is spilled or being committed has the lowest token.
    pub rivals: Vec<(Key, LockToken)>,
    /// The number of spans that are listed completely.
    pub listed: u32,
    /// The first key of the next span that is not listed, if a part of it is.
    pub resume: Option<Key>,
    /// The nearest entries on both sides of the wanted keys, for the first spans that are listed completely.
    pub neighbours: Vec<StoredEntries>,
}

/// All committed entries of a span, and the reader's spilled ones.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct StoredEntries {
    /// The span that was read.
    pub span: Span,
    /// The live entries in ascending order.
    pub rows: Vec<(Key, StoredVersion)>,
    /// The timestamp of the read. No write that the leader had applied before is above it.
    pub at: Timestamp,
}
