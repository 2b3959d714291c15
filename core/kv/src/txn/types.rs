//! Requests and results of transactions.

use std::time::Duration;

use bytes::Bytes;

use crate::replica::request::LockMode;
use crate::storage::provisional::OWN_VERSION;
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// The supported isolation levels.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Isolation {
    /// Strict serializability. The default.
    #[default]
    Serializable,
    /// Each statement reads at a new timestamp.
    ReadCommitted,
    /// Snapshot isolation: all statements read at one timestamp. A row that has changed since cannot be locked or
    /// written. The commit does not check reads, so write skew is possible.
    RepeatableRead,
}

/// Options of a new transaction.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TxnOptions {
    /// The isolation level.
    pub isolation: Isolation,
    /// The transaction does not write, so its reads need not be recorded.
    pub read_only: bool,
    /// The transaction is a single statement. The commit alone checks inserted keys.
    pub autocommit: bool,
    /// How often the transaction was replayed. Deadlock detection prefers victims that were not.
    pub replays: u8,
}

/// How a read locks its rows.
#[derive(Clone, Copy, Debug)]
pub struct Locking {
    /// The mode of the locks.
    pub mode: LockMode,
    /// What to do if a row is locked.
    pub wait: LockWait,
}

/// How a statement locks the rows of its snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RowLockMode {
    /// The mode of the locks.
    pub mode: LockMode,
    /// Whether the statement is a query, which does not write the rows.
    pub only_reads: bool,
}

impl RowLockMode {
    /// No lock.
    pub const NONE: Self = Self::to_write(LockMode::None);

    /// Returns the lock of a statement that writes the rows.
    pub const fn to_write(mode: LockMode) -> Self {
        Self { mode, only_reads: false }
    }
}

/// What to do if another transaction holds a lock.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LockWait {
    /// Wait without a time limit.
    #[default]
    Forever,
    /// Wait for at most this time.
    Timeout(Duration),
    /// Fail at once.
    No,
}

impl LockWait {
    /// Converts the setting `lock_timeout`, in which zero means no limit.
    pub fn of_timeout(timeout: Duration) -> Self {
        if timeout.is_zero() { Self::Forever } else { Self::Timeout(timeout) }
    }
}

/// A stored row.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// Its key, without the timestamp.
    pub key: Key,
    /// The encoded row, without the version header.
    pub row: Bytes,
    /// The timestamp of the version. `None` for a buffered write of the transaction itself, [`OWN_VERSION`] for a
    /// spilled one.
    pub version: Option<Timestamp>,
}

impl Found {
    /// Whether the reading transaction has written this version.
    pub fn is_own(&self) -> bool {
        self.version.is_none_or(|version| version == OWN_VERSION)
    }

    /// Whether this is the version that an earlier read as of the same command has found. A write of the transaction may
    /// have been spilled in between.
    pub fn has_version(&self, earlier: Option<Timestamp>) -> bool {
        self.version.unwrap_or(OWN_VERSION) == earlier.unwrap_or(OWN_VERSION)
    }
}

/// A position in a transaction's read set, from
/// [`Transaction::mark_reads`](super::transaction::Transaction::mark_reads).
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ReadMark {
    /// Incremented when pieces are joined or cleared. Marks with another number are then invalid.
    pub(super) era: u32,
    /// Number of pieces before the mark.
    pub(super) pieces: u32,
}

/// A position among the writes of a transaction, from
/// [`Transaction::begin_command`](super::transaction::Transaction::begin_command). A read as of it finds the earlier writes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct CommandNumber(pub(super) u64);

impl CommandNumber {
    /// A read as of this number finds all writes of its transaction.
    pub const NEWEST: Self = Self(u64::MAX);
}

impl Default for CommandNumber {
    fn default() -> Self {
        Self::NEWEST
    }
}

/// A read of single keys.
#[derive(Clone, Debug)]
pub struct GetRequest {
    /// The table or index.
    pub index_ref: IndexRef,
    /// The shards to read from.
    pub route: Route,
    /// The keys to read.
    pub keys: Vec<Key>,
    /// The lock to take on each row.
    pub lock: LockMode,
    /// What to do if another transaction holds a lock.
    pub wait: LockWait,
}

/// A scan of a span.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    /// The table or index.
    pub index_ref: IndexRef,
    /// The shards to read from.
    pub route: Route,
    /// The keys to scan.
    pub span: Span,
    /// Whether to scan from the end to the start.
    pub reverse: bool,
    /// The maximum number of rows in this batch.
    pub rows_max: usize,
}

/// The result of one scan request. It may be empty although a part of the span is unread.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ScanBatch {
    /// The rows in scan order.
    pub rows: Vec<Found>,
    /// The unread rest of the span. `None` at the end of the scan.
    pub resume: Option<Span>,
}

/// The operation of a write.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WriteKind {
    /// Inserts a row. Fails if the key has a live row. In an index, the bytes are the key of the table's row after its prefix.
    Insert(Bytes),
    /// Inserts a row at a key that the transaction has locked and found without a row. If the lock was lost and another
    /// transaction has written the key, this is a conflict and not a duplicate.
    InsertLocked(Bytes),
    /// Writes a row, whether or not the key exists.
    Put(Bytes),
    /// Deletes the row.
    Delete,
    /// Deletes a row that gets this key. The next write must insert it. An empty key means that the row leaves the table.
    Move(Key),
    /// Deletes an entry of a unique index. Its key is locked first, so that inserts of it wait for the transaction.
    Free,
}

impl WriteKind {
    /// Whether the key has no row afterwards.
    pub(super) fn is_delete(&self) -> bool {
        matches!(self, Self::Delete | Self::Move(_) | Self::Free)
    }
}

/// A write to be buffered.
#[derive(Clone, Debug)]
pub struct RowWrite {
    /// The table or index, and the descriptor version used.
    pub index_ref: IndexRef,
    /// Hash of the sharding columns.
    pub hash: u16,
    /// The key to write.
    pub key: Key,
    /// The operation.
    pub kind: WriteKind,
    /// The version to replace, from [`Found::version`]. The commit fails if the key has another one then. `None`
    /// accepts any version, except for an insert.
    pub seen: Option<Timestamp>,
    /// Returned in [`TxnError::Duplicate`](super::error::TxnError::Duplicate), to identify the write.
    pub tag: u32,
}

/// A row of a bulk load.
#[derive(Clone, Debug)]
pub struct BulkRow {
    /// The table or index.
    pub index_ref: IndexRef,
    /// Hash of the sharding columns.
    pub hash: u16,
    /// Its key.
    pub key: Key,
    /// The encoded row.
    pub row: Bytes,
}

/// The shards that were read, each with the number of reads from the cache and of requests.
pub type CountedReads = std::collections::BTreeMap<shardforge_base::id::ShardId, [u64; 2]>;
