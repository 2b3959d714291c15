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
use shardforge_base::codec::{CodecError, from_versioned, split_version, to_versioned};
use shardforge_base::format;

/// The history of a node's replica. The default is that of a replica that `init` has created.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ReplicaRecord {
    /// The index of the committed membership for which the replica was created or removed.
    pub since: u64,
    /// Whether the replica was removed. Only the vote remains.
    pub is_removed: bool,
    /// The members at the last flush or snapshot, for a start without the store. `None` for those of `init`.
    pub members: Option<StoredMembership>,
    /// The term of the entry at `since`.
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
        [ballot.to_bytes(), to_versioned(format::REPLICA, self)].concat().into()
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
        Ok((ballot, from_versioned(format::REPLICA, rest)?))
    }
}
