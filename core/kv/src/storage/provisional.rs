//! Reads of tables that contain provisional versions.
//!
//! A large transaction writes its rows in batches before it commits. All versions of a batch are stored under one
//! timestamp that no other version has. The state of the batch decides which readers find them. A commit changes only
//! this state.
//!
//! # Invariants
//!
//! * No other transaction writes a key that has a pending version. So the stored order of a key's versions is the order
//!   of their commits.
//!
//! # Source
//!
//! PostgreSQL's commit log, in which readers look up the transaction of a tuple.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::port::{ReadReply, ReadRequest, StorageError, Version};
use super::versioned::{self, Cursor, Readable, SEEK, SkipPolicy, current_version, physical_key};
use crate::knob;
use shardforge_base::id::TxnId;
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

/// The timestamp with which a transaction reads its own provisional versions. It is below all granted ones.
pub const OWN_VERSION: Timestamp = Timestamp(1);

/// The state of a batch of provisional versions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BatchState {
    /// Its transaction has not ended. Only this transaction and reads at [`Timestamp::MAX`] find the versions.
    Pending(TxnId),
    /// Reads at this timestamp or a later one find the versions.
    Committed(Timestamp),
    /// No read finds the versions.
    Aborted,
}

/// The states of a shard's batches, by the timestamp under which their versions are stored.
pub type BatchStates = Arc<BTreeMap<Timestamp, BatchState>>;

/// The transaction that reads, and which of its own batches it finds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BatchReader {
    /// The transaction.
    pub txn: TxnId,
    /// Its later batches are hidden.
    pub last_batch: Timestamp,
}

impl BatchReader {
    /// Returns a reader that finds all its batches.
    pub fn of(txn: TxnId) -> Self {
        Self { txn, last_batch: Timestamp::MAX }
    }
}

/// A read that respects the states of batches.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FilteredRead {
    /// The read.
    pub request: ReadRequest,
    /// The reading transaction.
    pub reader: BatchReader,
    /// The states at the time of the read.
    pub states: BatchStates,
}

struct Filter<'a> {
    read: &'a FilteredRead,
    at: Timestamp,
    /// Whether the reader finds its own versions.
    finds_own: bool,
    /// Pending batches of other transactions that have a version of a key that was read.
    skipped: BTreeSet<Timestamp>,
}

/// Performs a read.
pub(super) fn answer(
    store: &impl Readable,
    read: &FilteredRead,
) -> Result<ReadReply, StorageError> {
    let mut filter = Filter { read, at: Timestamp::MAX, finds_own: true, skipped: BTreeSet::new() };
    let reply = match &read.request {
        ReadRequest::VersionsAt { family, keys, at } => {
            filter.at = *at;
            let mut cursor = store.point_cursor(*family);
            let versions = keys.iter().map(|key| {
                seek_newest(&mut cursor, key);
                filter.visible(&mut cursor, key)
            });
            ReadReply::Versions(versions.collect::<Result<_, _>>()?)
        }
        ReadRequest::ScanVersions { family, span, at, reverse, rows_max, bytes_max } => {
            filter.at = *at;
            let mut rows = Vec::new();
            let mut bytes = 0;
            let resume =
                filter.scan(&mut store.cursor(*family), span, *reverse, |key, version| {
                    bytes += key.len() + version.value.len();
                    rows.push((key, version));
                    rows.len() < *rows_max && bytes < *bytes_max
                })?;
            ReadReply::VersionRows { rows, resume, newest: false }
        }
        ReadRequest::ChangedIn { family, span, after, up_to, .. } => {
            (filter.at, filter.finds_own) = (*up_to, false);
            let mut found = None;
            let resume = filter.scan(&mut store.cursor(*family), span, false, |key, version| {
                let committed = commit_timestamp(&read.states, version.timestamp);
                found = (*after < committed).then_some((key, committed));
                found.is_none()
            })?;
            ReadReply::Changed { found, resume }
        }
        ReadRequest::History { family, span, after, up_to } => {
            // Report the pending batches as skipped, because they may still commit within the interval.
            let pending = read
                .states
                .range(..*up_to)
                .filter(|batch| matches!(batch.1, BatchState::Pending(_)));
            filter.skipped.extend(pending.map(|batch| *batch.0));
            super::history::scan(store, *family, span, [*after, *up_to], &read.states)?
        }
        other => versioned::answer(store, other)?, // reads no versions
    };
    Ok(ReadReply::Filtered { reply: Box::new(reply), skipped: filter.skipped })
}

/// Returns the commit timestamp of a committed version that is stored under `stored`.
pub fn commit_timestamp(states: &BatchStates, stored: Timestamp) -> Timestamp {
    match states.get(&stored) {
        Some(BatchState::Committed(at)) => *at,
        Some(BatchState::Pending(_) | BatchState::Aborted) | None => stored,
    }
}

fn seek_newest(cursor: &mut impl Cursor, key: &[u8]) {
    work::charge(SEEK);
    cursor.seek(&physical_key(key, Timestamp::MAX));
}

impl Filter<'_> {
    /// Moves from the newest version of a key to the one that the reader finds, and returns it. If there is none, the
    /// cursor is behind the key.
    fn visible(
        &mut self,
        cursor: &mut impl Cursor,
        key: &[u8],
    ) -> Result<Option<Version>, StorageError> {
        while let Some((found, stored)) = current_version(cursor)?
            && found == key
        {
            work::charge(work::VERSION);
            let timestamp = match self.read.states.get(&stored) {
                None if self.at < stored => {
                    cursor.seek(&physical_key(key, self.at));
                    continue;
                }
                None => Some(stored),
                Some(BatchState::Committed(at)) => (*at <= self.at).then_some(stored),
                Some(BatchState::Aborted) => None,
                Some(BatchState::Pending(txn)) if *txn == self.read.reader.txn => {
                    (self.finds_own && stored <= self.read.reader.last_batch).then_some(OWN_VERSION)
                }
                Some(BatchState::Pending(_)) if self.at == Timestamp::MAX => Some(stored),
                Some(BatchState::Pending(_)) => {
                    // A batch above the read also commits above it.
                    self.skipped.extend((stored < self.at).then_some(stored));
                    None
                }
            };
            if let Some(timestamp) = timestamp {
                return Ok(Some(Version { timestamp, value: cursor.value() }));
            }
            cursor.next();
        }
        Ok(None)
    }

    /// Passes the visible versions of a span to `take` until it returns `false`, or until the limit of one request is
    /// reached. Returns the rest of the span.
    fn scan(
        &mut self,
        cursor: &mut impl Cursor,
        span: &Span,
        reverse: bool,
        mut take: impl FnMut(Bytes, Version) -> bool,
    ) -> Result<Option<Span>, StorageError> {
        let mut skip = SkipPolicy::default();
        match reverse {
            true => skip.place_before(cursor, &span.end)?,
            false => cursor.seek(&span.start.0),
        }
        let mut left = if reverse { knob::keys_read_max() } else { knob::versions_read_max() / 2 };
        while let Some((key, _)) = current_version(cursor)? {
            let key = Key(Bytes::copy_from_slice(key));
            let is_past = if reverse { key < span.start } else { span.end <= key };
            if is_past {
                break;
            }
            let mut is_on_key = true;
            // Find the visible version of the key. A reverse scan must first move to the key's newest version.
            if span.contains(&key.0) {
                if reverse {
                    seek_newest(cursor, &key.0);
                }
                let version = self.visible(cursor, &key.0)?;
                is_on_key = version.is_some();
                left -= 1;
                if version.is_some_and(|version| !take(key.0.clone(), version)) || left == 0 {
                    let rest = match reverse {
                        true => Span { start: span.start.clone(), end: key },
                        false => Span { start: key.successor(), end: span.end.clone() },
                    };
                    return Ok(Some(rest).filter(|rest| !rest.is_empty()));
                }
            }
            // Move to the next key. A forward cursor is already past a key without a visible version.
            if reverse {
                cursor.seek_for_prev(&key.0);
            } else if is_on_key {
                skip.skip_key(cursor, &key.0);
            }
        }
        Ok(None)
    }
}
