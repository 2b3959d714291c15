//! Requests that commit transactions, and their outcomes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{LockToken, TxnRef, Wait};
use crate::mvcc::version::RowSuccession;
use crate::storage::packed::PackedPairs;
use shardforge_base::id::{ShardId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;

/// The state of a key that a write requires. Otherwise the commit fails.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Expect {
    /// No live row. Otherwise the outcome is `Duplicate`.
    NotLive,
    /// The newest version has this timestamp, or there is none. Otherwise the outcome is `Changed`.
    Seen(Option<Timestamp>),
    /// No requirement. The key is derived from a row that is checked, or no other transaction can write it.
    Any,
}

/// One write of a commit.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ShardWrite {
    /// The table or index, and the descriptor version used.
    pub index_ref: IndexRef,
    /// Hash of the sharding columns.
    pub hash: u16,
    /// The key to write.
    pub key: Key,
    /// The new row; `None` deletes it.
    pub row: Option<Bytes>,
    /// What has become of the stored row.
    pub succession: RowSuccession,
    /// The state that the key must have.
    pub expect: Expect,
}

impl ShardWrite {
    /// Returns the size of the key and the row.
    pub(crate) fn bytes(&self) -> usize {
        self.key.0.len() + self.row.as_ref().map_or(0, Bytes::len)
    }
}

/// A key that the transaction has locked and not written.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LockedKey {
    /// The table or index.
    pub index_ref: IndexRef,
    /// The locked key.
    pub key: Key,
    /// Identifies the lock.
    pub token: LockToken,
    /// The timestamp of the newest version when the key was locked.
    pub seen: Option<Timestamp>,
}

/// A client's own number for a statement. Reserved for detecting repeated statements; not used yet.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClientSequence {
    /// The client.
    pub client: u64,
    /// A counter of the client.
    pub sequence: u64,
}

/// A part of a transaction's writes: all or some of those in one shard.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Participant {
    /// The shard.
    pub shard: ShardId,
    /// The table or index of its first write.
    pub index_ref: IndexRef,
    /// The key of its first write. It shows whether the part is prepared.
    pub key: Key,
}

/// The commit of a transaction, or of a part of it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct CommitBody {
    /// The committing transaction.
    pub txn: TxnRef,
    /// The timestamp to commit at.
    pub at: Timestamp,
    /// The timestamps at which this transaction has tried to commit before.
    pub tried: Vec<Timestamp>,
    /// The writes, at least one.
    pub writes: Vec<ShardWrite>,
    /// Keys that were locked and not written, if the isolation level requires a check of them.
    pub locked: Vec<LockedKey>,
    /// Whether the commit changes the catalog. Then `at` must be the newest granted timestamp, and the commit raises
    /// the catalog version.
    pub catalog: bool,
    /// How long to wait for locks of other transactions on the written keys.
    pub wait: Wait,
    /// Reserved for detecting repeated client statements. `None` today.
    pub client: Option<ClientSequence>,
    /// All parts of the transaction, or none if this request contains all writes. A part is only prepared, and any
    /// outcome but `Done` is final for this timestamp.
    pub participants: Vec<Participant>,
    /// The number of this part among the participants.
    pub piece: u32,
    /// How long readers of the written keys wait for the next attempt after a push, in milliseconds.
    pub reserve_ms: u32,
    /// Whether an earlier attempt was refused. A part then reserves its keys also if it is prepared.
    pub is_repeated: bool,
}

/// The outcome of a transaction that consists of several parts.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct SettleBody {
    /// The transaction.
    pub txn: TxnId,
    /// The timestamp at which it was prepared.
    pub at: Timestamp,
    /// Whether it is committed.
    pub committed: bool,
}

/// Asks whether a commit happened whose response was lost.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ResolveBody {
    /// The transaction.
    pub txn: TxnId,
    /// The table or index of the first written key.
    pub index_ref: IndexRef,
    /// The first written key.
    pub key: Key,
    /// Every timestamp at which the transaction has tried to commit.
    pub tried: Vec<Timestamp>,
    /// Whether the question comes from a shard in which another part is prepared. Then the asked shard cannot have
    /// removed the version of a successful attempt.
    pub prepared: bool,
}

/// The result of a commit request.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum CommitOutcome {
    /// Committed or prepared at this timestamp, and durable on a majority of the replicas.
    Done(Timestamp),
    /// Not committed. Try again at this timestamp or a later one.
    Pushed(Timestamp),
    /// Not committed, because a key has changed since the transaction read it. Contains the index of the write, or
    /// the number of writes if the key was only locked.
    Changed(u32),
    /// Not committed, because a live row exists. Contains the index of the write.
    Duplicate(u32),
}

/// A request of a transaction that writes before its commit. It may be repeated. The response is a [`CommitOutcome`].
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum SpillBody {
    /// Writes a batch of provisional versions, and releases the locks on their keys.
    Write {
        /// The writes. Their timestamp is above those of the earlier batches, and is used for nothing else.
        batch: CommitBody,
        /// The last lock to keep, because it is older than a savepoint.
        kept: LockToken,
    },
    /// Aborts batches, also those that arrive later.
    Undo {
        /// The transaction.
        txn: TxnRef,
        /// The last batch to keep.
        above: Timestamp,
        /// The last batch to abort.
        up_to: Timestamp,
    },
    /// Places durable locks, for PREPARE TRANSACTION.
    Guard {
        /// The transaction.
        txn: TxnRef,
        /// The spans that it has read.
        reads: Vec<Span>,
        /// The keys that it has locked and not written.
        locks: Vec<(Key, LockToken)>,
    },
    /// Delays readers of a transaction's keys until its commit arrives.
    DelayReaders {
        /// The transaction.
        txn: TxnId,
    },
    /// Stores new rows as a batch if the span from the first to the last key has no versions. Otherwise the outcome is
    /// not `Done`, and this request never succeeds later.
    Append {
        /// The transaction.
        txn: TxnRef,
        /// The timestamp of the batch.
        at: Timestamp,
        /// The table or index.
        index_ref: IndexRef,
        /// Live versions with ascending keys.
        rows: PackedPairs,
    },
}
