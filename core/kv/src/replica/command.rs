//! Commands: the contents of a shard's log entries.
//!
//! One log entry holds one [`Command`]. Its parts come from requests that were proposed together. The leader
//! evaluates them before it proposes the command. Applying a command checks only that the term is still that
//! of the evaluation, and that the shard is neither retired nor frozen.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::periods::ClockPeriod;
use super::request::{ClientSequence, Participant};
use super::spill::SpillChange;
use crate::raft::{ApplyEntry, ApplyPayload};
use crate::shard::merge::Merge;
use crate::shard::split::Split;
use crate::storage::packed::PackedPairs;
use shardforge_base::codec::{CodecError, from_versioned, to_versioned};
use shardforge_base::format;
use shardforge_base::id::{Epoch, Incarnation, IndexId, NodeId, TableId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

/// One log entry of a shard.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The term in which the leader evaluated the command.
    pub term: u64,
    /// Not used.
    pub epoch: Epoch,
    /// The parts in the order of their application. All are applied or none.
    pub parts: Vec<Part>,
}

/// One request's part of a command.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Part {
    /// Writes the versions of a one-phase commit.
    Commit {
        /// The committing transaction.
        txn: TxnId,
        /// The commit timestamp.
        at: Timestamp,
        /// The versions to write.
        writes: Vec<VersionWrite>,
        /// Reserved for detecting repeated client statements. `None` today.
        client: Option<ClientSequence>,
    },
    /// Writes rows of a bulk load into a table that other transactions cannot see yet.
    Ingest {
        /// The loading transaction.
        txn: TxnId,
        /// The timestamp of all rows.
        at: Timestamp,
        /// Whether the rows are index entries (the `Index` family) or table rows (`Data`).
        index: bool,
        /// Whether to add the rows to the cache of newest versions, because they will be looked up one by one.
        remember: bool,
        /// The versions, packed by `mvcc::load`.
        rows: PackedPairs,
    },
    /// Raises the limit up to which the oracle may grant timestamps.
    OracleLimit(Timestamp),
    /// Refuses writes and locks under descriptor versions of `table` below `version`.
    PlaceFence {
        /// The fenced table.
        table: TableId,
        /// The lowest accepted descriptor version.
        version: u32,
        /// The schema change that places the fence.
        txn: TxnId,
    },
    /// Declares an incarnation of a node dead.
    NodeDead {
        /// The dead node.
        node: NodeId,
        /// The incarnation that has ended.
        incarnation: Incarnation,
    },
    /// Writes versions of a transaction that consists of several parts. They are intents until it is settled.
    Prepare {
        /// The transaction.
        txn: TxnId,
        /// The timestamp of all versions, in all shards.
        at: Timestamp,
        /// The number of this part among the participants.
        piece: u32,
        /// The versions to write here.
        writes: Vec<VersionWrite>,
        /// All parts of the transaction, in this and in other shards.
        participants: Vec<Participant>,
    },
    /// Ends the intents of a prepared transaction.
    Settle {
        /// The timestamp of its versions.
        at: Timestamp,
        /// Whether it is committed. Otherwise its versions are removed.
        committed: bool,
    },
    /// Removes the records of committed transactions that all their shards have settled.
    RemoveCommitted {
        /// The timestamps of their versions.
        transactions: Vec<Timestamp>,
    },
    /// Allows the removal of old versions.
    RaiseThreshold {
        /// No reads and writes at this timestamp or below it are accepted any more.
        up_to: Timestamp,
        /// Whether all tables must be cleaned at once, for `VACUUM`.
        all: bool,
    },
    /// Removes all keys of a table or index that does not exist any more.
    RemovePlace {
        /// The table.
        table: TableId,
        /// The index. 0 stands for the table's own rows.
        index: IndexId,
    },
    /// Changes a transaction that writes before its commit.
    Spill {
        /// The transaction.
        txn: TxnId,
        /// The timestamp of the batch, or another one of the transaction.
        at: Timestamp,
        /// The change.
        change: SpillChange,
    },
    /// Each replica verifies its store and computes a checksum of its rows after this entry.
    Scrub(ScrubOrder),
    /// Replaces the topology by this encoded one, if it is the next revision. For the system shard.
    Topology(Bytes),
    /// Retires the shard. Later commands have no effect, and each replica creates replicas of the children.
    Retire(Split),
    /// Freezes the shard for a merge, unless it has spilled transactions. Later commands other than `Thaw` have no effect.
    Freeze(Merge),
    /// Ends the freeze for a merge that was cancelled.
    Thaw(Merge),
    /// Removes the fences of tables that do not exist any more.
    RemoveFences(Vec<TableId>),
    /// Begins a period of the oracle, and raises its limit. For the system shard.
    OraclePeriod(ClockPeriod, Timestamp),
    /// The command that `ClusterVersion::TEST` adds. It follows each topology of that version, and has no effect.
    UpgradeTest,
}

/// One version to write.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct VersionWrite {
    /// Whether it is an index entry (the `Index` family) or a row (`Data`).
    pub index: bool,
    /// The key without timestamp.
    pub key: Key,
    /// The value as encoded by `mvcc::version::encode`.
    pub value: Bytes,
}

impl Part {
    /// Returns an upper bound of the part's encoded size in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Commit { writes, .. } => {
                64 + writes.iter().map(|w| w.key.0.len() + w.value.len() + 12).sum::<usize>()
            }
            Self::Prepare { writes, participants, .. } => {
                let keys = participants.iter().map(|p| p.key.0.len() + 32).sum::<usize>();
                64 + keys + writes.iter().map(|w| w.key.0.len() + w.value.len() + 12).sum::<usize>()
            }
            Self::Spill { change, .. } => 64 + change.size(),
            Self::Ingest { rows, .. } => 64 + rows.len(),
            Self::Topology(record) => 64 + record.len(),
            Self::RemoveCommitted { transactions } => 64 + 10 * transactions.len(),
            Self::RemoveFences(tables) => 64 + 5 * tables.len(),
            Self::OracleLimit(_)
            | Self::OraclePeriod(..)
            | Self::PlaceFence { .. }
            | Self::NodeDead { .. }
            | Self::Settle { .. }
            | Self::Scrub(_)
            | Self::Retire(_)
            | Self::Freeze(_)
            | Self::Thaw(_)
            | Self::UpgradeTest
            | Self::RaiseThreshold { .. }
            | Self::RemovePlace { .. } => 64,
        }
    }
}

impl Command {
    /// Encodes the command.
    pub fn encode(&self) -> Bytes {
        to_versioned(format::COMMAND, self)
    }

    /// Decodes a command. Never panics, whatever the bytes are.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not a command of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        from_versioned(format::COMMAND, bytes)
    }
}

/// A request to all replicas of a shard to verify their stores.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ScrubOrder {
    /// Checksums with the same id are compared.
    pub id: u64,
    /// An operator waits for the result.
    pub is_urgent: bool,
}

impl ScrubOrder {
    /// The order in a log entry. An order has an entry of its own, so only short entries are decoded.
    pub fn in_entry(entry: &ApplyEntry) -> Option<Self> {
        const BYTES_MAX: usize = 36;
        let ApplyPayload::Command(bytes) = &entry.payload else { return None };
        if BYTES_MAX < bytes.len() {
            return None;
        }
        match Command::decode(bytes).ok()?.parts[..] {
            [Part::Scrub(order)] => Some(order),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_decoded_as_encoded_and_its_size_is_an_upper_bound() {
        let write =
            VersionWrite { index: true, key: Key(Bytes::from_static(b"key")), value: "v".into() };
        let command = Command {
            term: 3,
            epoch: Epoch(1),
            parts: vec![
                Part::Commit {
                    txn: TxnId::default(),
                    at: Timestamp(u64::MAX),
                    writes: vec![write.clone(), write],
                    client: Some(ClientSequence { client: u64::MAX, sequence: 0 }),
                },
                Part::OracleLimit(Timestamp(9)),
            ],
        };
        let bytes = command.encode();
        assert!(bytes.len() <= 32 + command.parts.iter().map(Part::size).sum::<usize>());
        assert_eq!(Command::decode(&bytes), Ok(command));
        let unknown = format::COMMAND.version + 1;
        assert_eq!(Command::decode(&[unknown]), Err(CodecError::Version(unknown)));
        assert!(Command::decode(&bytes[..bytes.len() - 1]).is_err());
    }
}
