//! Entries of the groups' logs.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Position of an entry in a group's log. Ordered by term, then by index.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize,
)]
pub struct LogPosition {
    /// The term in which the entry was proposed.
    pub term: u64,
    /// Index of the entry. The first entry of a group has index 0.
    pub index: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.index)
    }
}

/// Kind of a log entry. The log stores any number, and `raft` refuses unknown ones.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Hash, Serialize, Deserialize)]
pub struct EntryKind(pub u8);

impl EntryKind {
    /// No content. A leader appends such an entry at the beginning of its term.
    pub const BLANK: Self = Self(0);
    /// A command for the state machine.
    pub const COMMAND: Self = Self(1);
    /// The members of the group, encoded by `raft`.
    pub const MEMBERSHIP: Self = Self(2);
}

/// A log entry, as it is stored and sent.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LogEntry {
    /// Position of the entry.
    pub position: LogPosition,
    /// Kind of the payload. The log stores it as the first byte of the payload.
    pub kind: EntryKind,
    /// The payload, opaque to the log.
    pub payload: Bytes,
}
