//! What a replica stores beside its vote once the members of its group have changed, or its log was purged.
//!
//! A node may lose its replica of a shard and later get a new one. Other nodes may still count it as a voter of an old
//! membership. So the vote outlives the replica, and the new replica has no part in elections until its log has passed
//! all old memberships.
//!
//! # Source
//!
//! The tombstones of replicas in CockroachDB and Kudu. Kudu also keeps the vote of a deleted replica.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::message::{Ballot, StoredMembership};
use crate::storage::log::LogPosition;
use shardforge_base::codec::{CodecError, from_postcard, split_version, to_versioned};
use shardforge_base::format::{self, Format};

/// The history of a node's replica. The default is that of a replica that `init` has created.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ReplicaRecord {
    /// The index of the committed membership for which the replica was created or removed.
    pub since: u64,
    /// Whether the replica was removed. Only the vote remains.
    pub is_removed: bool,
    /// The members at the last flush or snapshot, for a start without the store. `None` for those of `init`.
    pub members: Option<StoredMembership>,
    /// The term of the entry at `since`. 0 if it is not known: version 1 of the record lacks it.
    pub since_term: u64,
    /// The first committed entries of the newest terms whose beginning is purged, in order.
    pub term_starts: Vec<LogPosition>,
}

impl ReplicaRecord {
    /// Encodes a vote, followed by this record unless it is the default.
    pub fn with_vote(&self, ballot: Ballot) -> Bytes {
        if *self == Self::default() {
            return ballot.to_bytes();
        }
        let Self { since, is_removed, members, since_term, term_starts } = self;
        let record = match since_term {
            0 if term_starts.is_empty() => to_versioned(
                Format { version: 1, ..format::REPLICA },
                &(since, is_removed, members),
            ),
            _ => to_versioned(format::REPLICA, self),
        };
        [ballot.to_bytes(), record].concat().into()
    }

    /// Decodes the output of [`Self::with_vote`].
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not valid.
    pub fn from_vote(bytes: &[u8]) -> Result<(Ballot, Self), CodecError> {
        let (ballot, rest) = postcard::take_from_bytes(split_version(format::VOTE, bytes)?.1)
            .map_err(|_| CodecError::Malformed("not a vote"))?;
        if rest.is_empty() {
            return Ok((ballot, Self::default()));
        }
        let record = match split_version(format::REPLICA, rest)? {
            (1, fields) => {
                let (since, is_removed, members) = from_postcard(fields)?;
                Self { since, is_removed, members, ..Self::default() }
            }
            (_, fields) => from_postcard(fields)?,
        };
        Ok((ballot, record))
    }
}
