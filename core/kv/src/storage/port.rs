//! Interface of the key-value stores. Each shard has an ordered store with four column families and no log of
//! its own.
//!
//! Writes are performed in the order in which they were emitted. They are durable only after a flush; the raft
//! log contains them until then. A crash returns all families of a store to the same state, which is that of
//! the last flush or a later one.
//!
//! # Invariants
//!
//! * A batch is applied completely or not at all, also if the node crashes.
//! * A read sees exactly the writes emitted before it.
//!
//! # Source
//!
//! RocksDB with its WAL off and `atomic_flush`; TiKV's split of raft log and state machine.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::compute::WorkerRequest;
use crate::storage::packed::PackedPairs;
use crate::storage::provisional::FilteredRead;
use shardforge_base::id::{ShardId, Token};
use shardforge_base::key::HashRange;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// A column family of a shard's store.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub enum Family {
    /// Committed row versions: key ‖ !timestamp, index id 0.
    Data,
    /// Committed index entry versions: key ‖ !timestamp, index id 1 and up.
    Index,
    /// The keys of each batch of provisional versions that is not committed.
    Lock,
    /// State of the replica, by name: applied position, membership, fences and others.
    Meta,
}

impl Family {
    /// All families, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Data, Self::Index, Self::Lock, Self::Meta];
}

/// One write of a batch.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum WriteOp {
    /// Sets a key.
    Put(Family, Bytes, Bytes),
    /// Removes a key, if it exists.
    Delete(Family, Bytes),
    /// Removes all keys of the span.
    DeleteRange(Family, Span),
    /// Sets many keys.
    PutPacked(Family, PackedPairs),
    /// Sets many versions of keys in a span, for a table or an index that no other transaction can see. If the batch has only
    /// such writes and the applied position ([`WriteBatch::is_load`]), they may become durable before that position, after all
    /// earlier batches.
    Load(Family, Box<Span>, PackedPairs),
}

/// Writes that are applied together.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct WriteBatch {
    /// The writes in order. A later write to a key replaces an earlier one.
    pub ops: Vec<WriteOp>,
}

impl WriteBatch {
    /// Whether it consists of [`WriteOp::Load`], and of one pair of `Meta` at the end.
    pub fn is_load(&self) -> bool {
        matches!(&self.ops[..], [loads @ .., WriteOp::Load(..), WriteOp::Put(Family::Meta, ..)] if loads.iter().all(|op| matches!(op, WriteOp::Load(..))))
    }

    /// Sets a key.
    pub fn put(&mut self, family: Family, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.ops.push(WriteOp::Put(family, key.into(), value.into()));
    }

    /// Removes a key.
    pub fn delete(&mut self, family: Family, key: impl Into<Bytes>) {
        self.ops.push(WriteOp::Delete(family, key.into()));
    }

    /// Whether the batch contains no writes.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }
}

/// A read of a store.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ReadRequest {
    /// Reads the value of a key in a family without versions (`Lock`, `Meta`). Reply: `Value`.
    Get {
        /// Column family.
        family: Family,
        /// The complete key.
        key: Bytes,
    },
    /// Reads pairs of a span in key order, with keys as they are stored. Reply: `Pairs`.
    Scan {
        /// Column family.
        family: Family,
        /// Span of stored keys, which include the timestamp in `Data` and `Index`.
        span: Span,
        /// Stop after this many pairs.
        rows_max: usize,
        /// Stop after this many bytes, but return at least one pair.
        bytes_max: usize,
    },
    /// Reads the newest version at or below `at` of each key. Reply: `Versions`, in the order of `keys`, with
    /// `None` for keys without such a version.
    VersionsAt {
        /// `Data` or `Index`.
        family: Family,
        /// Keys without timestamp.
        keys: Vec<Bytes>,
        /// Newer versions are ignored.
        at: Timestamp,
    },
    /// Reads the newest version at or below `at` of each key in a span. Tombstones are returned like all other
    /// versions, because the store does not interpret values. Reply: `VersionRows`.
    ScanVersions {
        /// `Data` or `Index`.
        family: Family,
        /// Keys without timestamp.
        span: Span,
        /// Newer versions are ignored.
        at: Timestamp,
        /// Whether to scan from the end of the span to its start.
        reverse: bool,
        /// Stop after this many keys.
        rows_max: usize,
        /// Stop after this many bytes, but return at least one row.
        bytes_max: usize,
    },
    /// Finds the first key of the span that has a version in (`after`, `up_to`]. Reply: `Changed`.
    ChangedIn {
        /// `Data` or `Index`.
        family: Family,
        /// Keys without timestamp.
        span: Span,
        /// Lower end of the range of timestamps, excluded.
        after: Timestamp,
        /// Upper end of the range of timestamps, included.
        up_to: Timestamp,
        /// Stop after this many keys.
        versions_max: usize,
    },
    /// Reads all versions that were committed in (`after`, `up_to`]. Reply: `VersionRows`, with stored keys and commit timestamps.
    History {
        /// `Data` or `Index`.
        family: Family,
        /// Stored keys, which include the timestamp.
        span: Span,
        /// Lower end of the range of timestamps, excluded.
        after: Timestamp,
        /// Upper end of the range of timestamps, included.
        up_to: Timestamp,
    },
    /// Reads versions of a table that contains provisional ones. Reply: `Filtered`.
    Filtered(Box<FilteredRead>),
    /// Like a forward `ScanVersions` of `Data`, on another thread. It may also see later writes. Reply: `Block`.
    Block {
        /// Keys without timestamp.
        span: Span,
        /// Newer versions are ignored.
        at: Timestamp,
        /// Stop after this many keys, or after `limit::BLOCK_ROW_BYTES` for each of them.
        rows_max: usize,
    },
}

/// One version of a key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Version {
    /// Commit timestamp.
    pub timestamp: Timestamp,
    /// A row with its header, or a tombstone. The module `mvcc` defines the format.
    pub value: Bytes,
}

/// The reply to a [`ReadRequest`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ReadReply {
    /// Reply to `Get`.
    Value(Option<Bytes>),
    /// Reply to `Scan`.
    Pairs {
        /// The pairs in key order.
        pairs: Vec<(Bytes, Bytes)>,
        /// The first key that was not read, if a limit stopped the scan.
        resume: Option<Bytes>,
    },
    /// Reply to `VersionsAt`.
    Versions(Vec<Option<Version>>),
    /// Reply to `ScanVersions`.
    VersionRows {
        /// Keys without timestamp, with their versions, in scan order.
        rows: Vec<(Bytes, Version)>,
        /// The rest of the span, if a limit stopped the scan.
        resume: Option<Span>,
        /// Whether the scan passed no version newer than `at`, so that the rows are the newest ones.
        newest: bool,
    },
    /// Reply to `Filtered`.
    Filtered {
        /// The reply to the read itself.
        reply: Box<ReadReply>,
        /// Pending batches of other transactions whose commit would change the reply.
        skipped: BTreeSet<Timestamp>,
    },
    /// Reply to `ChangedIn`.
    Changed {
        /// The first key with a version in the range, and the timestamp of that version.
        found: Option<(Bytes, Timestamp)>,
        /// The rest of the span, if the limit stopped the search.
        resume: Option<Span>,
    },
    /// Reply to `Block`: keys without timestamp with their versions, and the first key that was not read.
    Block(PackedPairs, Option<Key>),
}

/// Errors of a store.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum StorageError {
    /// A checksum failed. The replica's data must be dropped and copied from a peer.
    #[error("{store} is damaged: {what}")]
    Damaged {
        /// The damaged store.
        store: ShardId,
        /// Description of the damage by the shell. Contains no data of users.
        what: String,
    },
    /// No space is left.
    #[error("disk full")]
    DiskFull,
    /// The store does not accept writes at present. Stop applying entries for a while, then try again.
    #[error("store is stalled")]
    Stalled,
    /// An I/O error. If a write failed, the node must stop.
    #[error("i/o error: {0}")]
    Io(String),
    /// The store or snapshot does not exist.
    #[error("no such store or snapshot")]
    Missing,
}

/// Old versions to remove from a store: those that no reader above `threshold` needs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Collection {
    /// `Data` or `Index`.
    pub family: Family,
    /// Keys without timestamp.
    pub span: Span,
    /// No transaction reads at this timestamp or below it.
    pub threshold: Timestamp,
    /// If set, all versions with other hashes are removed too, and those that remain are measured.
    pub hashes: Option<HashRange>,
}

/// The result of one step of a [`Collection`].
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Collected {
    /// Approximate number of versions that remain in the part of the span that was searched.
    pub kept: u64,
    /// The size of these versions, in bytes.
    pub kept_bytes: u64,
    /// The size of the removed ones, without those that were deleted as a range.
    pub removed_bytes: u64,
    /// Their bytes by their hash, if the task has hashes.
    pub bytes: BTreeMap<u16, u64>,
    /// The rest of the span, if a limit stopped the search.
    pub resume: Option<Span>,
}

/// A request from a node to its stores. The reply contains the same token.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum StorageEffect {
    /// Opens the store of a shard, and creates it if it does not exist. Reply: `Opened`.
    Open(Token, ShardId),
    /// Removes a store and its files.
    /// Staged snapshots remain. Answered by [`StorageEvent::Done`].
    Drop(Token, ShardId),
    /// Creates a store with the content of another one after all earlier writes, durably and on another thread. The
    /// time does not depend on the size. Answered by [`StorageEvent::Done`].
    Copy {
        /// Identifies the answer.
        token: Token,
        /// An open store.
        from: ShardId,
        /// A store that does not exist.
        to: ShardId,
    },
    /// Applies a batch without syncing it. Replies only if this fails, with `WriteFailed`.
    Write(ShardId, WriteBatch),
    /// Reads from a store. Reply: `Read`.
    Read(Token, ShardId, ReadRequest),
    /// Makes all earlier writes durable, on another thread. Reply: `Flushed`.
    Flush(Token, ShardId),
    /// Opens a snapshot of the current state, to be read in chunks. Reply: `SnapshotOpened`.
    OpenSnapshot(Token, ShardId),
    /// Reads the next chunk of an open snapshot. Reply: `SnapshotChunk`.
    ReadSnapshotChunk {
        /// Token for the reply.
        token: Token,
        /// The token with which the snapshot was opened.
        snapshot: Token,
        /// Stop after this many bytes, but return at least one pair.
        bytes_max: usize,
    },
    /// Closes an open snapshot. The token is that of `OpenSnapshot`.
    ReleaseSnapshot(Token),
    /// Stores a chunk of an arriving snapshot beside the store, which does not change. Staged chunks are lost
    /// in a restart. Reply: `Staged`.
    Stage {
        /// Token for the reply.
        token: Token,
        /// The store that the snapshot is for.
        store: ShardId,
        /// The snapshot that the chunk belongs to: the token of its first chunk.
        arrival: Token,
        /// The chunk, as encoded by [`ChunkWriter`](super::chunk::ChunkWriter).
        chunk: Bytes,
    },
    /// Writes the next staged chunk of an arriving snapshot to the store, on another thread. The first chunk
    /// replaces the old content of the store. With the last chunk the `Meta` family is written. A snapshot
    /// without chunks leaves an empty store. Until a later `Flush` is complete, a crash may leave the old
    /// content, the new content, or a part of the new content with an empty `Meta` family. Reply: `Installed`.
    Install {
        /// Token for the reply.
        token: Token,
        /// The store that the snapshot is for.
        store: ShardId,
        /// The snapshot: the token of its first chunk.
        arrival: Token,
    },
    /// Removes old versions from a store, on another thread. The store must not be receiving a snapshot. Reply:
    /// `Collected`.
    Collect {
        /// Token for the reply.
        token: Token,
        /// The store.
        store: ShardId,
        /// The versions to remove.
        task: Collection,
    },
    /// Removes the staged chunks of a snapshot.
    Unstage {
        /// The store that the snapshot is for.
        store: ShardId,
        /// The snapshot: the token of its first chunk.
        arrival: Token,
    },
    /// Reads all files of a store past the caches and checks their checksums. Answered by [`StorageEvent::Done`].
    Verify {
        /// Identifies the answer.
        token: Token,
        /// The store.
        store: ShardId,
        /// Whether to read at full speed.
        is_urgent: bool,
    },
    /// Returns the space of deleted rows to the file system. Answered by [`StorageEvent::Done`].
    Compact(Token, ShardId),
    /// Estimates the size of a store. Reply: `Measured`.
    Measure(Token, ShardId),
    /// Computes or uses a temporary file, on another thread. Reply: `Worked`.
    Work(Token, WorkerRequest),
}

/// Pairs of a snapshot. Over all chunks they are in the order of (family, key).
pub type SnapshotPairs = Vec<(Family, Bytes, Bytes)>;

/// The reply to a [`StorageEffect`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum StorageEvent {
    /// The store is open. The value is `true` if it contained data.
    Opened(Token, Result<bool, StorageError>),
    /// The result of a read.
    Read(Token, Result<ReadReply, StorageError>),
    /// All writes emitted before the `Flush` are durable.
    Flushed(Token, Result<(), StorageError>),
    /// The snapshot is open.
    SnapshotOpened(Token, Result<(), StorageError>),
    /// A chunk of a snapshot. Empty after the last one.
    SnapshotChunk(Token, Result<SnapshotPairs, StorageError>),
    /// A chunk is staged.
    Staged(Token, Result<(), StorageError>),
    /// A chunk is installed. The value is the number of bytes that are not installed yet. If it is 0, the store
    /// contains the whole snapshot.
    Installed(Token, Result<u64, StorageError>),
    /// Old versions were removed.
    Collected(Token, Result<Collected, StorageError>),
    /// The size of a store in bytes.
    Measured(Token, Result<u64, StorageError>),
    /// A batch could not be written. The node stops.
    WriteFailed(ShardId, StorageError),
    /// The end of a removal, a copy, a verification or a compaction.
    Done(Token, Result<(), StorageError>),
    /// The end of a `WorkerRequest`, with the bytes that it has read. An error affects only its statement.
    Worked(Token, Result<Bytes, StorageError>),
    /// Whether so many batches are waiting that the node must apply no further entries.
    Congested(bool),
}

impl StorageEvent {
    /// The token of the effect that this event answers, if any, and its error.
    pub fn outcome(&self) -> (Option<Token>, Option<&StorageError>) {
        match self {
            Self::Opened(token, result) => (Some(*token), result.as_ref().err()),
            Self::Read(token, result) => (Some(*token), result.as_ref().err()),
            Self::SnapshotChunk(token, result) => (Some(*token), result.as_ref().err()),
            Self::Installed(token, result) | Self::Measured(token, result) => {
                (Some(*token), result.as_ref().err())
            }
            Self::Collected(token, result) => (Some(*token), result.as_ref().err()),
            Self::Flushed(token, result)
            | Self::SnapshotOpened(token, result)
            | Self::Staged(token, result)
            | Self::Done(token, result) => (Some(*token), result.as_ref().err()),
            Self::WriteFailed(_, error) => (None, Some(error)),
            Self::Worked(token, _) => (Some(*token), None),
            Self::Congested(_) => (None, None),
        }
    }
}
