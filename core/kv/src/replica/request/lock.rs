//! The modes, waits and tokens of locks in requests.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{GetBody, StoredVersion, TxnRef};
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::table_lock::{TableLockMode, TableLockModes};
use shardforge_base::timestamp::Timestamp;

/// The lock that a read takes on the rows it finds.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum LockMode {
    /// No lock, for plain reads.
    #[default]
    None,
    /// For SELECT FOR SHARE and foreign key checks.
    Shared,
    /// For DELETE, INSERT, SELECT FOR UPDATE, and UPDATE of a column of a unique index.
    Exclusive,
    /// For SELECT FOR KEY SHARE. Allows changes of columns without a unique index.
    KeyShared,
    /// For SELECT FOR NO KEY UPDATE, and UPDATE of other columns.
    NoKeyExclusive,
    /// For the check of a new key. The read waits for a holder that writes, returns the newest version, and keeps no lock.
    AfterWriters,
}

impl LockMode {
    /// Whether a lock with this mode excludes all that `other` would exclude.
    pub fn covers(self, other: Self) -> bool {
        other.strength() <= self.strength()
    }

    /// Whether two transactions can hold locks with these modes on one key.
    pub fn is_compatible(self, other: Self) -> bool {
        match (self, other) {
            (Self::None | Self::AfterWriters, _) | (_, Self::None | Self::AfterWriters) => true,
            (Self::Exclusive, _) | (_, Self::Exclusive) => false,
            (Self::KeyShared, _) | (_, Self::KeyShared) => true,
            (one, other) => one == Self::Shared && other == Self::Shared,
        }
    }

    fn strength(self) -> u8 {
        match self {
            Self::None | Self::AfterWriters => 0,
            Self::KeyShared => 1,
            Self::Shared => 2,
            Self::NoKeyExclusive => 3,
            Self::Exclusive => 4,
        }
    }
}

/// A request for a table lock.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct TableLockBody {
    /// The transaction.
    pub txn: TxnRef,
    /// The table.
    pub table: TableId,
    /// The wanted mode.
    pub mode: TableLockMode,
    /// The modes that the transaction has. It goes before the waiters that they exclude.
    pub held: TableLockModes,
    /// The conflicting holders that the nodes have reported. `None` if they were not asked.
    pub users: Option<Vec<TxnId>>,
    /// Whether the transaction asks the nodes after the grant. It releases the lock if one reports a holder.
    pub is_tentative: bool,
    /// How long to wait.
    pub wait: Wait,
}

/// How long to wait for locks of other transactions.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Wait {
    /// Do not wait. The request fails with `LockTimeout` at once.
    No,
    /// Wait for `slice_ms`, then return `StillWaiting`. The transaction keeps its place in the queue for the next
    /// request. With 0 it joins no queue, and a lock in the lock table gives `LockTimeout`.
    Slice {
        /// Milliseconds.
        slice_ms: u32,
    },
    /// Wait for `slice_ms`, then leave the queue and return `LockTimeout`.
    Last {
        /// Milliseconds.
        slice_ms: u32,
    },
}

impl Wait {
    /// Returns the `slice_ms` for a duration, rounded up. The clock stands still until a task waits, so a loop with a slice
    /// of 0 would never reach its deadline.
    pub fn slice_ms(duration: Duration) -> u32 {
        u32::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
    }

    /// Returns how long one request waits.
    pub fn duration(self) -> Duration {
        match self {
            Self::No => Duration::ZERO,
            Self::Slice { slice_ms } | Self::Last { slice_ms } => {
                Duration::from_millis(slice_ms.into())
            }
        }
    }
}

/// Identifies a granted lock. It is invalid after the term of the leader that granted it. Locks that were granted later
/// have greater tokens.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct LockToken {
    /// The leader's term.
    pub term: u64,
    /// A counter within the term.
    pub number: u64,
}

/// What a request in order locks.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub enum LockTarget {
    /// A key, with or without a row.
    Key,
    /// A key for an insert. One with a row stays unlocked, and the request waits only for the writers of that row.
    Vacancy,
    /// The row that the request's snapshot shows. Without one, or if it has ended, the key stays unlocked.
    Row {
        /// Whether the lock is that of a query. Inserts of the key then need not wait for it.
        only_reads: bool,
        /// Whether a row with a later version stays unlocked, too.
        is_fixed: bool,
        /// Whether a change under an exclusive lock counts as a move to the same key. For the first request of FOR KEY SHARE.
        reports_exclusive: bool,
    },
}

impl LockTarget {
    /// The target of the check of a reference at READ COMMITTED.
    pub const REFERENCE: Self =
        Self::Row { only_reads: true, is_fixed: false, reports_exclusive: false };

    /// Whether the transaction locks a row without writing it.
    pub fn only_reads(self) -> bool {
        matches!(self, Self::Row { only_reads: true, .. })
    }
}

/// A request that locks keys in their order. It waits only for the first one, and ends before any other that is busy.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct LockBody {
    /// The keys, the mode and the snapshot.
    pub read: GetBody,
    /// What is locked.
    pub target: LockTarget,
    /// The modes that the transaction has for the keys already. Empty if it has none.
    pub held: Vec<LockMode>,
    /// For SKIP LOCKED: the request passes the busy keys at its start, and then locks at most this many. With 0 it may have no answer.
    pub after_busy: Option<u16>,
}

impl LockBody {
    /// Returns the request for keys that the transaction has not locked.
    pub fn new(read: GetBody, target: LockTarget) -> Self {
        Self { read, target, held: Vec::new(), after_busy: None }
    }

    /// Returns the request for up to `count` keys from a position. It does not wait.
    pub fn part(&self, first: usize, count: usize) -> Self {
        let keys = self.read.keys.iter().skip(first).take(count).cloned().collect();
        let held = self.held.iter().skip(first).take(count).copied().collect();
        Self { held, ..Self::new(GetBody { keys, wait: Wait::No, ..self.read }, self.target) }
    }

    /// Returns the mode that the transaction had for the key at a position.
    pub fn held_mode(&self, at: usize) -> LockMode {
        self.held.get(at).copied().unwrap_or_default()
    }
}

/// The result of a [`LockBody`] for one key.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum LockAnswer {
    /// The key is locked, and has this newest version.
    Locked(Option<StoredVersion>, LockToken),
    /// No lock is needed: the snapshot has no row, or an insert meets this row.
    Unlocked(Option<StoredVersion>),
    /// The row was deleted, or has got another key.
    Ended {
        /// The timestamp of that commit.
        at: Timestamp,
        /// The new key.
        successor: Option<Key>,
    },
    /// The row has changed and was fixed, or it has too many later versions.
    Outdated,
    /// Another transaction has locked the row, and the request has passed it. See [`LockBody::after_busy`].
    Busy,
}

impl LockAnswer {
    /// Returns the token, if the key is locked.
    pub fn token(&self) -> Option<LockToken> {
        if let Self::Locked(_, token) = self { Some(*token) } else { None }
    }

    /// Whether no later key may be locked yet. The transaction may have to wait for this row first.
    pub fn is_last(&self) -> bool {
        matches!(self, Self::Ended { successor: Some(_), .. } | Self::Outdated)
    }
}
