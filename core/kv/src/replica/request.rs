//! Requests to a shard and their responses, as they are sent between nodes.
//!
//! Reads, locks, refreshes and bulk loads may be repeated. A commit may be repeated if it lists every timestamp that
//! its transaction has tried.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::advisory::{AdvisoryAnswer, AdvisoryBody};
use super::command::ScrubOrder;
use super::periods::ClockHistory;
use super::read_lease::KeyPrefix;
use super::sequencer::{NotificationBatch, NotificationNews};
use crate::knob;
use crate::shard::topology::Topology;
use crate::storage::packed::PackedPairs;
use shardforge_base::id::{Epoch, Incarnation, IndexId, NodeId, ShardId, TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::IndexRef;
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::timestamp::Timestamp;

mod claim;
mod commit;
mod fragment;
mod history;
mod lock;

pub use claim::{ClaimBody, ClaimPage, StoredEntries};
pub use commit::{
    ClientSequence, CommitBody, CommitOutcome, Expect, LockedKey, Participant, ResolveBody,
    SettleBody, ShardWrite, SpillBody,
};
pub use fragment::{FragmentBody, FragmentPage};
pub use history::HistoryBody;
pub use lock::{LockAnswer, LockBody, LockMode, LockTarget, LockToken, TableLockBody, Wait};

/// A request to a shard.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ShardRequest {
    /// The requested shard.
    pub shard: ShardId,
    /// Not used.
    pub epoch: Epoch,
    /// The operation.
    pub body: RequestBody,
}

/// The transaction that sends a request.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct TxnRef {
    /// Its identifier.
    pub id: TxnId,
    /// When it first began. The youngest transaction of a deadlock is the victim.
    pub start: Timestamp,
    /// How often it was replayed. Deadlock detection prefers victims that were not.
    pub replays: u8,
}

/// A read of one key without a lock, for a leader on the same node. It is never sent to another node.
#[derive(Clone, Copy, Debug)]
pub struct KeyRead<'a> {
    /// The requested shard.
    pub shard: ShardId,
    /// The reading transaction.
    pub reader: TxnRef,
    /// The key.
    pub key: &'a Key,
    /// The reader's timestamp.
    pub at: Timestamp,
}

/// A scan without locks, for a leader on the same node. It is never sent to another node.
#[derive(Clone, Copy, Debug)]
pub struct SpanRead<'a> {
    /// The requested shard.
    pub shard: ShardId,
    /// The reading transaction.
    pub reader: TxnRef,
    /// The keys to scan, all of one table or index.
    pub span: &'a Span,
    /// The reader's timestamp.
    pub at: Timestamp,
    /// Whether to scan from the end to the start.
    pub reverse: bool,
    /// The maximum number of rows.
    pub rows_max: usize,
}

/// The operation of a request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum RequestBody {
    /// Reads keys, and locks them if requested.
    Get(GetBody),
    /// Reads the first part of a span. Locks its first rows if requested, but does not wait for them.
    Scan(ScanBody),
    /// Commits a transaction, or prepares a part of it.
    Commit(CommitBody),
    /// Returns whether a transaction is committed or prepared. If not, it never will be at these timestamps.
    Resolve(ResolveBody),
    /// Checks whether earlier reads are still valid at a later timestamp.
    Refresh(RefreshBody),
    /// Releases a transaction's locks.
    Release {
        /// The transaction, which has ended.
        txn: TxnId,
    },
    /// Reports transactions as running, so that their locks are kept.
    Keep {
        /// The running transactions.
        txns: Vec<TxnId>,
    },
    /// Writes committed rows of a bulk load. No committed descriptor names their table or index yet.
    Ingest(IngestBody),
    /// Grants timestamps. For the system shard.
    Timestamp(TimestampBody),
    /// Refuses writers with older versions of a table's descriptor from now on.
    PlaceFence(FenceBody),
    /// A node's heartbeat. For the system shard.
    Beat(BeatBody),
    /// Releases the locks of a dead node's transactions.
    CoordinatorDead {
        /// The dead node.
        node: NodeId,
        /// The incarnation that has ended. Earlier ones have ended too.
        incarnation: Incarnation,
    },
    /// Closes a table to the transactions of a node. The node serves this request, not a shard.
    CloseTable(CloseBody),
    /// Registers that a transaction waits for others, though not for a lock of this shard. Used to detect deadlocks.
    Waits {
        /// The waiting transaction.
        txn: TxnRef,
        /// The transactions it waits for. Empty if it no longer waits.
        blockers: Vec<TxnId>,
        /// The shard in which it waits.
        shard: ShardId,
    },
    /// Reports the outcome of a prepared transaction.
    Settle(SettleBody),
    /// Returns the oldest prepared transaction whose outcome is not replicated in this shard.
    OldestPrepared,
    /// Releases the locks that a running transaction has taken since a savepoint.
    ReleaseSince {
        /// The transaction.
        txn: TxnId,
        /// The last lock to keep.
        since: LockToken,
    },
    /// Returns the transactions for whose locks a transaction waits in this shard.
    Blockers {
        /// The waiting transaction.
        txn: TxnId,
    },
    /// Makes deadlock detection treat a session with advisory locks and its open transaction as one.
    Link {
        /// The transaction.
        txn: TxnId,
        /// The holder of the advisory locks.
        session: TxnId,
    },
    /// Reports or changes the advisory locks of a session. For the system shard.
    Advisory(AdvisoryBody),
    /// A node has reported the advisory locks of all its sessions. For the system shard.
    AdvisoryReported {
        /// The node.
        node: NodeId,
        /// The term of the leader that has them.
        term: u64,
    },
    /// Reserves a position for the notifications of a transaction that is about to commit. For the system shard.
    ReserveNotifications {
        /// The transaction.
        txn: TxnId,
        /// The position to renew, if the transaction has one.
        held: Option<Timestamp>,
    },
    /// Publishes the notifications of a committed transaction. For the system shard.
    PublishNotifications(NotificationBatch),
    /// Returns notifications to a node with listeners. For the system shard.
    FollowNotifications {
        /// The last position that the node has. `None` asks where a session can begin to listen.
        after: Option<Timestamp>,
    },
    /// Reports up to which timestamp a node needs no old row versions. For the system shard.
    Horizon(HorizonBody),
    /// Allows a shard to remove old row versions.
    RaiseThreshold {
        /// A timestamp that the system shard has returned as unused.
        up_to: Timestamp,
        /// Whether to clean all tables at once.
        all: bool,
    },
    /// Changes a transaction that writes before its commit.
    Spill(SpillBody),
    /// Returns a transaction of PREPARE TRANSACTION that uses a table. The response is `Users`.
    PreparedUser(TableId),
    /// Gets a timestamp and reads keys at it. For a leader on the node that also leads the system shard.
    BeginAndGet {
        /// The read, without a timestamp.
        read: GetBody,
        /// What it locks, as in [`RequestBody::Lock`].
        target: Option<LockTarget>,
        /// The keys are read only if the catalog has this version.
        catalog_version: u64,
    },
    /// Lets all replicas verify their stores.
    Scrub(ScrubOrder),
    /// Reads many rows of a table forwards and without locks. Response: `Block`.
    Block(ScanBody),
    /// Counts as a read of the span, but returns only when its parts were written. Response: `WriteTimes`.
    WriteTimes(ScanBody),
    /// Returns the keys that changes of the catalog may have written between two timestamps. Response: `Keys`.
    CatalogWrites {
        /// The lower timestamp, excluded.
        after: Timestamp,
        /// The higher one.
        up_to: Timestamp,
    },
    /// Stores a topology if it is the next revision, and returns the newest one. For the system shard.
    Topology(Option<Box<Topology>>),
    /// A read without locks at a closed timestamp. Every replica serves it.
    Stale(StaleRead),
    /// As `WriteTimes`, for single keys. Response: `WrittenKeys`.
    WrittenKeys(ScanBody),
    /// The same without the writes before a timestamp.
    WrittenSince(Box<(ScanBody, Timestamp)>),
    /// Runs a part of a query. The node serves this request, not a shard.
    Fragment(Box<FragmentBody>),
    /// Reads the versions that were committed between two timestamps. Response: `Rows`, with stored keys.
    History(Box<HistoryBody>),
    /// Returns the periods of the oracle. For the system shard.
    ClockHistory,
    /// Claims new entries of an exclusion constraint. Response: `Claimed`.
    Claim(Box<ClaimBody>),
    /// Reads the newest entries of a span that `Claim` has listed. It waits for no commit with a latch, and pushes none. Response: `Entries`.
    ScanClaimed(ScanBody),
    /// Locks keys in their order. Response: `Locks`.
    Lock(LockBody),
    /// Gives back locks that a running transaction has not used.
    Unlock {
        /// The transaction.
        txn: TxnId,
        /// The keys, each with the mode that remains and the token of its lock.
        locks: Vec<(Key, LockMode, LockToken)>,
    },
    /// Locks a table. For the system shard. Response: `TableLocked`, or `Done` if the nodes must be asked for its users.
    LockTable(Box<TableLockBody>),
    /// Releases the locks of a running transaction on rows of the catalog. For the system shard.
    ReleaseDescriptors {
        /// The transaction.
        txn: TxnId,
        /// The keys of the rows.
        keys: Vec<Key>,
    },
    /// Reports that a transaction has locked rows for a change and left them as they are. Inserts then do not wait for it.
    Unchanged {
        /// The transaction.
        txn: TxnId,
        /// The keys of the rows.
        keys: Vec<Key>,
    },
    /// A `Get`, `Scan` or `Lock` at a timestamp from before its statement. It is served only if its keys have no later write.
    Early(Box<RequestBody>),
    /// Asks for a read lease. Response: `Leased`.
    Lease(LeaseBody),
    /// Ends the lease epochs up to this one. For the system shard. Response: `Granted`, with a timestamp after them.
    RecallLeases(u64),
    /// Ends the catalog leases of the receiving node. Response: `Done`.
    RevokeCatalogLease,
    /// Gets timestamps with a hold, and then locks a key of the system shard. Response: `Begun`.
    HoldAndLock(Box<(TimestampBody, GetBody)>),
    /// Asks the receiving node for the rest of its block of the sequence with this OID. Response: `Returned`.
    ReturnValues(u32),
}

/// The values of a sequence that a node has reserved and will not use.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct UnusedValues {
    /// The last value that it has used.
    pub drawn: i64,
    /// The last value of its block.
    pub last: i64,
    /// How often the sequence had been set when the block was reserved.
    pub sets: u32,
}

/// The reads that a follower serves.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum StaleRead {
    /// As [`RequestBody::Get`].
    Get(GetBody),
    /// As [`RequestBody::Scan`].
    Scan(ScanBody),
    /// As [`RequestBody::Block`].
    Block(ScanBody),
}

/// How much other requests depend on a request. A node with too many requests refuses the lowest rank first.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RequestRank {
    /// It may wait for the end of other transactions.
    Statement = 1,
    /// It ends a transaction, and may wait for other commits.
    Commit = 2,
    /// It waits for no transaction. Transactions, recoveries or new leaders wait for it.
    Vital = 3,
}

impl RequestBody {
    /// Returns how much other requests depend on this one.
    pub fn rank(&self) -> RequestRank {
        match self {
            Self::Timestamp(_)
            | Self::HoldAndLock(_)
            | Self::RecallLeases(_)
            | Self::RevokeCatalogLease
            | Self::ReturnValues(_)
            | Self::Beat(_)
            | Self::Keep { .. }
            | Self::Release { .. }
            | Self::ReleaseSince { .. }
            | Self::Unlock { .. }
            | Self::Unchanged { .. }
            | Self::ReleaseDescriptors { .. }
            | Self::CoordinatorDead { .. }
            | Self::Resolve(_)
            | Self::Settle(_)
            | Self::OldestPrepared
            | Self::Waits { .. }
            | Self::Blockers { .. }
            | Self::Link { .. }
            | Self::AdvisoryReported { .. }
            | Self::Horizon(_)
            | Self::ClockHistory
            | Self::Spill(SpillBody::Undo { .. })
            | Self::Topology(_) => RequestRank::Vital,
            Self::Advisory(body) if !body.acquires() => RequestRank::Vital,
            Self::Commit(_)
            | Self::Spill(SpillBody::Guard { .. } | SpillBody::DelayReaders { .. })
            | Self::PublishNotifications(_) => RequestRank::Commit,
            _ => RequestRank::Statement, // reads, locks and batches
        }
    }

    /// Whether a timer sends the request, and no statement.
    pub fn is_periodic(&self) -> bool {
        matches!(
            self,
            Self::Beat(_) | Self::Keep { .. } | Self::AdvisoryReported { .. } | Self::Horizon(_)
        )
    }

    /// Returns the table or index whose rows a read may lock.
    pub(crate) fn locked_index(&mut self) -> Option<&mut IndexRef> {
        match self {
            Self::Get(read) | Self::Lock(LockBody { read, .. }) => Some(&mut read.index_ref),
            Self::Scan(body) => Some(&mut body.index_ref),
            Self::Claim(body) => Some(&mut body.locks.index_ref),
            _ => None, // no read of rows
        }
    }

    /// Returns the size of the rows in the request, in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Commit(commit) | Self::Spill(SpillBody::Write { batch: commit, .. }) => {
                let rows = commit.writes.iter().filter_map(|write| write.row.as_ref());
                rows.map(Bytes::len).sum()
            }
            Self::Ingest(load) => load.rows.len(),
            Self::PublishNotifications(batch) => batch.bytes(),
            Self::Spill(SpillBody::Append { rows, .. }) => rows.len(),
            _ => 0, // all others are small
        }
    }
}

/// A read of single keys of one table or index.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct GetBody {
    /// The reading transaction.
    pub txn: TxnRef,
    /// The table or index.
    pub index_ref: IndexRef,
    /// The keys to read.
    pub keys: Vec<Key>,
    /// The reader's timestamp. A locking read returns the newest version, even if it is above this timestamp.
    pub at: Timestamp,
    /// The last one of the reader's own batches that it finds.
    pub last_batch: Timestamp,
    /// The lock to take on each key.
    pub lock: LockMode,
    /// How long to wait for locks.
    pub wait: Wait,
}

/// A read of a span of one table or index.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ScanBody {
    /// The reading transaction.
    pub txn: TxnRef,
    /// The table or index.
    pub index_ref: IndexRef,
    /// The keys to scan.
    pub span: Span,
    /// The reader's timestamp.
    pub at: Timestamp,
    /// The last one of the reader's own batches that it finds.
    pub last_batch: Timestamp,
    /// Whether to scan from the end to the start.
    pub reverse: bool,
    /// The maximum number of rows.
    pub rows_max: u32,
    /// The lock to try on the rows found.
    pub lock: LockMode,
    /// Whether that lock is one of a query.
    pub only_reads: bool,
}

/// Asks whether earlier reads are valid at a later timestamp.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct RefreshBody {
    /// The reading transaction.
    pub txn: TxnId,
    /// The spans that were read.
    pub spans: Vec<RefreshSpan>,
    /// The later timestamp.
    pub to: Timestamp,
}

/// One span to refresh.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct RefreshSpan {
    /// The table or index.
    pub index_ref: IndexRef,
    /// The span that was read.
    pub span: Span,
    /// The timestamp at which the read is known to be valid.
    pub from: Timestamp,
}

/// Rows of a bulk load.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct IngestBody {
    /// The loading transaction.
    pub txn: TxnId,
    /// The timestamp of all rows.
    pub at: Timestamp,
    /// Whether the rows are index entries (the `Index` family) or table rows (`Data`).
    pub index: bool,
    /// Whether to add the rows to the cache of newest versions, because they will be looked up one by one.
    pub remember: bool,
    /// The versions, packed by `mvcc::load`.
    pub rows: PackedPairs,
}

/// A request for timestamps.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct TimestampBody {
    /// The number of timestamps, at least 1.
    pub count: u32,
    /// The lowest acceptable timestamp.
    pub at_least: Timestamp,
    /// A transaction that is about to change the catalog. Other requests then wait for a short time.
    /// Its node must end its own catalog lease when it gets the grant.
    pub hold: Option<TxnId>,
    /// The sender, if it asks for a catalog lease.
    pub lease_for: Option<NodeId>,
}

impl TimestampBody {
    /// A request for any one timestamp.
    pub const ONE: Self = Self { count: 1, at_least: Timestamp::ZERO, hold: None, lease_for: None };
}

/// A request for a read lease.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LeaseBody {
    /// The rows.
    pub prefix: KeyPrefix,
    /// Their index, or 0 for a table.
    pub index: IndexId,
    /// A recent timestamp.
    pub now: Timestamp,
    /// Its lease epoch. The lease serves no other.
    pub epoch: u64,
}

/// A fence to place.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct FenceBody {
    /// The table.
    pub table: TableId,
    /// The lowest descriptor version that stays accepted.
    pub version: u32,
    /// The schema change that places the fence.
    pub txn: TxnId,
}

/// A schema change that waits for the transactions that use a table.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct CloseBody {
    /// The table.
    pub table: TableId,
    /// The wanted mode. Running uses that conflict with it must end.
    pub mode: TableLockMode,
    /// Whether new uses must ask the system shard.
    pub is_closing: bool,
    /// The schema change.
    pub txn: TxnId,
    /// The longest time until the response, in milliseconds.
    pub slice_ms: u32,
}

/// A node's heartbeat.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct BeatBody {
    /// The node that sends it.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
}

/// A node's report about the row versions that it needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct HorizonBody {
    /// The node.
    pub node: NodeId,
    /// All transactions of the node, running and future ones, read above this timestamp.
    pub read_above: Timestamp,
}

/// The timestamps from which on row versions are needed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Horizon {
    /// The newest granted timestamp. All later grants are above it.
    pub granted: Timestamp,
    /// No transaction of the cluster reads at this timestamp or below it. Zero if a node has not reported yet.
    pub unused: Timestamp,
    /// The same, but old enough for a removal without a request.
    pub expired: Timestamp,
}

/// A stored version of a key. See `mvcc::version`.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct StoredVersion {
    /// The commit timestamp.
    pub at: Timestamp,
    /// The encoded header and row.
    pub value: Bytes,
}

/// The response to a request.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ShardResponse {
    /// To `Get`. A node may return only the first keys to another node, see [`ShardResponse::within_message`].
    Versions {
        /// The versions in the order of the requested keys, including tombstones.
        versions: Vec<Option<StoredVersion>>,
        /// A token for each locked key. Empty if the request takes no locks.
        tokens: Vec<LockToken>,
    },
    /// To `Scan`.
    Rows {
        /// The live rows in scan order.
        rows: Vec<(Key, StoredVersion)>,
        /// A token for each of the first rows that are locked.
        tokens: Vec<LockToken>,
        /// The rest of the span, if the scan stopped at a limit.
        resume: Option<Span>,
    },
    /// To `Lock`: an answer for each of the first keys.
    Locks(Vec<LockAnswer>),
    /// To `Commit`.
    Commit(CommitOutcome),
    /// To `Resolve`: the commit timestamp. `None` if the transaction is not committed and never will be.
    Resolved(Option<Timestamp>),
    /// To `Refresh`: whether all reads are valid at the later timestamp.
    Refreshed(bool),
    /// To `Timestamp`.
    Granted(Grant),
    /// To `CloseTable`: the transactions that still use the table. To `Blockers`: the holders of the lock.
    Users(Vec<TxnId>),
    /// To all other requests.
    Done,
    /// To `Advisory`.
    Advisory(AdvisoryAnswer),
    /// To a heartbeat: the leader's term.
    Led(u64),
    /// To `ReserveNotifications`: the position.
    Reserved(Timestamp),
    /// To `PublishNotifications`: whether the notifications came in time. Otherwise they are lost.
    Published(bool),
    /// To `FollowNotifications`.
    Notifications(NotificationNews),
    /// To `Horizon`.
    Horizon(Horizon),
    /// To `OldestPrepared`: its timestamp.
    Oldest(Option<Timestamp>),
    /// To a `Refresh` that has reached its limit without finding a change: the rest of the spans.
    Unsearched(Vec<RefreshSpan>),
    /// To `BeginAndGet` and `HoldAndLock`: the timestamp, and the response to the read if it has succeeded.
    Begun(Grant, Option<Box<ShardResponse>>),
    /// Keys with their versions, possibly tombstones, and the first key that was not read.
    Block(PackedPairs, Option<Key>),
    /// The first key of each part of a table, and a timestamp that no write to this part exceeds.
    WriteTimes(Vec<(Key, Timestamp)>),
    /// To a heartbeat of an incarnation that was declared dead.
    DeclaredDead,
    /// To `CatalogWrites`. `None` means that any key may have changed.
    Keys(Option<Vec<Key>>),
    /// To `Topology`. `None` stands for the topology of `init`.
    Topology(Option<Box<Topology>>),
    /// A timestamp, and at least the keys that were written above it, each with its newest write.
    WrittenKeys(Timestamp, Vec<(Key, Timestamp)>),
    /// To `Fragment`. `None` if the node declines it.
    Fragment(Option<Box<FragmentPage>>),
    /// To `ClockHistory`.
    ClockHistory(ClockHistory),
    /// To `LockTable`: the lock, and the first weak mode that a holder or waiter of the table still excludes.
    TableLocked(LockToken, Option<TableLockMode>),
    /// To `Claim`.
    Claimed(Box<ClaimPage>),
    /// To `Lease`: whether it is given.
    Leased(bool),
    /// To `ReturnValues`. `None` if the node has none, or keeps them.
    Returned(Option<UnusedValues>),
    /// To `ScanClaimed`: the first part of the span.
    Entries(Box<StoredEntries>),
}

impl ShardResponse {
    /// Removes the versions that exceed the size of a message between nodes, but keeps at least one. The caller
    /// requests the rest again.
    pub fn within_message(mut self) -> Self {
        if let Self::Versions { versions, tokens } = &mut self {
            let mut bytes = 0;
            let over = versions.iter().position(|version| {
                bytes += version.as_ref().map_or(0, |version| version.value.len());
                knob::scan_bytes_max() < bytes
            });
            if let Some(over) = over {
                versions.truncate(over.max(1));
                tokens.truncate(over.max(1));
            }
        }
        self
    }
}

/// Granted timestamps.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Grant {
    /// The first timestamp. The others follow it directly.
    pub first: Timestamp,
    /// The present catalog version. A catalog cached under another version must be read again.
    pub catalog_version: u64,
    /// The epoch of read leases. Only a grant of the oracle has one, and not one that a transaction derives.
    pub lease_epoch: u64,
    /// Whether the sender has got a catalog lease. It lasts from the time of the request.
    pub has_lease: bool,
}

impl Grant {
    /// Returns a timestamp with its catalog version, without a lease epoch.
    pub fn derived(first: Timestamp, catalog_version: u64) -> Self {
        Self { first, catalog_version, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::limit;

    #[test]
    fn versions_are_cut_to_what_a_message_may_hold() {
        let version =
            |bytes| Some(StoredVersion { at: Timestamp(1), value: Bytes::from(vec![0; bytes]) });
        let left = |versions: Vec<Option<StoredVersion>>| {
            let tokens = vec![LockToken::default(); versions.len()];
            match (ShardResponse::Versions { versions, tokens }).within_message() {
                ShardResponse::Versions { versions, tokens } => (versions.len(), tokens.len()),
                other => panic!("{other:?}"),
            }
        };
        let half = knob::scan_bytes_max() / 2;
        assert_eq!(left(vec![version(half), None, version(half), version(1), None]), (3, 3));
        assert_eq!(left(vec![version(half), None, version(half)]), (3, 3));
        assert_eq!(
            left(vec![version(limit::ROW_BYTES_MAX), None]),
            (1, 1),
            "at least one version is returned"
        );
    }
}
