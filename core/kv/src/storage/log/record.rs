//! The records of the log.

use std::slice;

use bytes::Bytes;

use super::entry::{EntryKind, LogEntry, LogPosition};
use super::votes::STATE_BYTES_MAX;
use shardforge_base::codec::CodecError;
use shardforge_base::id::ShardId;

/// The group of records that belong to the node itself ([`LogRecord::NodeMeta`]).
pub const NODE: ShardId = ShardId(u32::MAX);

/// A change of a group's durable state. Later records replace earlier ones.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum LogRecord {
    /// Stores an entry at its index, and replaces an entry that is already there. It removes no later entries:
    /// append [`LogRecord::Truncate`] first to do so.
    Entry(LogEntry),
    /// Removes the entries from this index on.
    Truncate {
        /// The first index removed.
        from: u64,
    },
    /// Removes the entries up to this one. They are no longer needed, because the store or a snapshot contains
    /// their effects.
    Purge {
        /// Position of the last purged entry. If the log ends before it, as after a snapshot, the next entry
        /// follows this position.
        up_to: LogPosition,
    },
    /// The group's vote, opaque and short. The vote file contains a second copy.
    Vote(Bytes),
    /// Removes the group. All its earlier records are void.
    GroupRemoved,
    /// A record of the node itself. It replaces earlier ones with the same key. Its group is [`NODE`]. The vote
    /// file contains a second copy.
    NodeMeta {
        /// Key of the record, chosen by the module `node`.
        key: u8,
        /// Opaque, short payload.
        bytes: Bytes,
    },
    /// The group may lack data that it had made durable. Valid until [`LogRecord::Trusted`]. The log writes
    /// this record by itself after a recovery that found a torn tail or damage.
    Suspect {
        /// `false` if a batch above the durable mark was broken, `true` for damage at or below it.
        damaged: bool,
        /// Whether the vote may be older than the last one given.
        vote_lost: bool,
        /// The highest index known to be lost, if any is known.
        lost_to: Option<u64>,
    },
    /// The group has recovered all data that it may have acknowledged (see `raft::survey`).
    Trusted {
        /// The end of its log at that time. `None` if the log was empty.
        last: Option<LogPosition>,
    },
    /// The entries up to this one are committed. It is written some time after the commit, and no checkpoint repeats it.
    Committed(LogPosition),
}

/// Larger numbers are never written. Only forged or damaged bytes contain them.
pub(super) const NUMBER_MAX: u64 = u64::MAX >> 8;

pub(super) const KIND_ENTRY: u8 = 1;
const KIND_TRUNCATE: u8 = 2;
const KIND_PURGE: u8 = 3;
pub(super) const KIND_VOTE: u8 = 4;
const KIND_REMOVED: u8 = 5;
pub(super) const KIND_META: u8 = 6;
const KIND_SUSPECT: u8 = 7;
const KIND_TRUSTED: u8 = 8;
const KIND_COMMITTED: u8 = 9;

/// The fixed-size part of a record, as the directory of a batch holds it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct RecordFields {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) term: u64,
    pub(super) index: u64,
}

impl LogRecord {
    /// Returns the fixed-size part of the record. `number` is that of a state record, see [`Self::is_state`].
    pub(super) fn fields(&self, number: u64) -> RecordFields {
        let of = |kind, term, index| RecordFields { kind, flags: 0, term, index };
        match *self {
            Self::Entry(LogEntry { position: at, .. }) => of(KIND_ENTRY, at.term, at.index),
            Self::Truncate { from } => of(KIND_TRUNCATE, 0, from),
            Self::Purge { up_to } => of(KIND_PURGE, up_to.term, up_to.index),
            Self::Vote(_) => of(KIND_VOTE, 0, number),
            Self::GroupRemoved => of(KIND_REMOVED, 0, number),
            Self::NodeMeta { key, .. } => of(KIND_META, number, u64::from(key)),
            Self::Suspect { damaged, vote_lost, lost_to } => RecordFields {
                kind: KIND_SUSPECT,
                flags: u8::from(damaged)
                    | u8::from(vote_lost) << 1
                    | u8::from(lost_to.is_some()) << 2,
                term: 0,
                index: lost_to.unwrap_or(0),
            },
            Self::Committed(at) => of(KIND_COMMITTED, at.term, at.index),
            Self::Trusted { last: None } => of(KIND_TRUSTED, 0, 0),
            Self::Trusted { last: Some(at) } => {
                RecordFields { flags: 1, ..of(KIND_TRUSTED, at.term, at.index) }
            }
        }
    }

    /// Whether the record is a state record: the vote file contains a second copy of its effect.
    pub(super) fn is_state(&self) -> bool {
        matches!(self, Self::Vote(_) | Self::NodeMeta { .. } | Self::GroupRemoved)
    }

    /// The payload, in two parts: the kind of an entry, and the opaque bytes.
    pub(super) fn payload(&self) -> [&[u8]; 2] {
        match self {
            Self::Entry(entry) => [slice::from_ref(&entry.kind.0), &entry.payload],
            Self::Vote(bytes) | Self::NodeMeta { bytes, .. } => [&[], bytes],
            Self::Truncate { .. }
            | Self::Purge { .. }
            | Self::GroupRemoved
            | Self::Suspect { .. }
            | Self::Committed(_)
            | Self::Trusted { .. } => [&[], &[]],
        }
    }

    /// Size of the payload in bytes.
    pub(super) fn payload_bytes(&self) -> usize {
        self.payload().iter().map(|part| part.len()).sum()
    }

    /// Returns the record with these fields and this payload, and the number of a state record. The numbers
    /// order state records between the log and the vote file.
    ///
    /// # Errors
    ///
    /// [`CodecError::Malformed`] for an unknown kind, and for records that are never written: a state that
    /// exceeds its maximum size, a number above [`NUMBER_MAX`], a record of the wrong owner, an entry without a
    /// kind.
    pub(super) fn from_fields(
        group: ShardId,
        fields: RecordFields,
        payload: &[u8],
    ) -> Result<(Self, u64), CodecError> {
        let RecordFields { kind, flags, term, index } = fields;

        // Reject the records that are never written.
        if (group == NODE) != (kind == KIND_META) {
            return Err(CodecError::Malformed("record of the wrong owner"));
        }
        if NUMBER_MAX < term || NUMBER_MAX < index {
            return Err(CodecError::Malformed("number above the maximum"));
        }
        if matches!(kind, KIND_VOTE | KIND_META) && STATE_BYTES_MAX < payload.len() {
            return Err(CodecError::Malformed("state exceeds its maximum size"));
        }

        // The meaning of `term`, `index` and `flags` depends on the kind.
        let record = match kind {
            KIND_ENTRY => {
                let (kind, payload) =
                    payload.split_first().ok_or(CodecError::Malformed("entry without a kind"))?;
                Self::Entry(LogEntry {
                    position: LogPosition { term, index },
                    kind: EntryKind(*kind),
                    payload: Bytes::copy_from_slice(payload),
                })
            }
            KIND_TRUNCATE => Self::Truncate { from: index },
            KIND_PURGE => Self::Purge { up_to: LogPosition { term, index } },
            KIND_VOTE => return Ok((Self::Vote(Bytes::copy_from_slice(payload)), index)),
            KIND_REMOVED => return Ok((Self::GroupRemoved, index)),
            KIND_META => {
                let key =
                    u8::try_from(index).map_err(|_| CodecError::Malformed("node record key"))?;
                return Ok((Self::NodeMeta { key, bytes: Bytes::copy_from_slice(payload) }, term));
            }
            KIND_SUSPECT => Self::Suspect {
                damaged: flags & 1 != 0,
                vote_lost: flags & 2 != 0,
                lost_to: (flags & 4 != 0).then_some(index),
            },
            KIND_COMMITTED => Self::Committed(LogPosition { term, index }),
            KIND_TRUSTED => {
                Self::Trusted { last: (flags & 1 != 0).then_some(LogPosition { term, index }) }
            }
            _ => return Err(CodecError::Malformed("record kind")),
        };
        Ok((record, 0))
    }
}

#[cfg(test)]
impl LogRecord {
    /// Returns an entry with this stored payload. Its first byte is the kind.
    pub(super) fn entry(term: u64, index: u64, stored: &[u8]) -> Self {
        let payload = Bytes::copy_from_slice(&stored[1..]);
        let position = LogPosition { term, index };
        Self::Entry(LogEntry { position, kind: EntryKind(stored[0]), payload })
    }
}
