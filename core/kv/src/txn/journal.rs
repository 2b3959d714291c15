//! The changes that a running transaction records for the change log. See `docs/decisions/1110-change-log.md`.
//!
//! The entries form one sequence of bytes. Full chunks of it are ordinary writes, so savepoints and spills apply to them.
//! The commit writes the rest under a key that contains its timestamp.
//!
//! # Invariants
//!
//! * The record is the last write of its share. It is the first one too only in a commit with several parts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::{BufMut, Bytes};

use super::buffer::Share;
use super::change_log::{CHUNKS, COMMITS, ChangeSummary, commit_key};
use super::error::TxnError;
use super::transaction::{State, Transaction};
use super::types::{RowWrite, WriteKind};
use crate::knob;
use crate::replica::request::{Expect, LockMode, ShardWrite};
use crate::replica::spill::MARKERS;
use shardforge_base::codec::to_versioned;
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::{format, limit};

/// The recorded changes of a transaction. A savepoint keeps a clone, which copies no bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangeJournal {
    summary: ChangeSummary,
    /// The first `len` bytes follow the chunks. A rollback leaves further ones.
    tail: Rc<RefCell<Vec<u8>>>,
    len: usize,
    /// The number of timestamps at which the commit was tried.
    attempts: u32,
    /// The last definition with each number.
    defined: Rc<BTreeMap<u32, Bytes>>,
}

impl ChangeJournal {
    /// Appends entries. Returns the writes of new chunks if the tail would have more than `kept_max` bytes.
    fn append(&mut self, entries: &[&[u8]], kept_max: usize) -> Vec<RowWrite> {
        let frame = |out: &mut Vec<u8>| {
            for entry in entries {
                out.put_u32(entry.len() as u32);
                out.put_slice(entry);
            }
        };
        self.tail.borrow_mut().truncate(self.len);
        self.len += entries.iter().map(|entry| 4 + entry.len()).sum::<usize>();
        if self.len <= kept_max {
            frame(&mut self.tail.borrow_mut());
            return Vec::new();
        }
        let mut all = Rc::unwrap_or_clone(std::mem::take(&mut self.tail)).into_inner();
        frame(&mut all);
        self.len = 0;
        let write = |chunk: &[u8]| {
            let (key, hash) = self.summary.chunk_key(self.summary.chunks);
            self.summary.chunks += 1;
            let kind = WriteKind::Put(Bytes::copy_from_slice(chunk));
            RowWrite { index_ref: CHUNKS, hash, key, kind, seen: None, tag: 0 }
        };
        all.chunks(knob::change_chunk_bytes()).map(write).collect()
    }
}

impl Transaction {
    /// Appends a change to the record of the transaction. Each definition precedes it, unless it equals the last one with its number.
    ///
    /// # Errors
    ///
    /// Those of [`Self::write`]; [`TxnError::Limit`] if the transaction has too many changes.
    pub async fn record_change(
        &self,
        database: u32,
        definitions: &[(u32, &Bytes)],
        change: &[u8],
    ) -> Result<(), TxnError> {
        // Each savepoint may keep a tail in memory.
        let kept_max = knob::change_chunk_bytes() / (2 + self.savepoint_count() / 128);
        let writes = {
            let mut state = self.state.borrow_mut();
            state.write_count += 1;
            let journal = state.journal.get_or_insert_default();
            if limit::GRANT_COUNT_MAX <= journal.summary.positions() {
                return Err(TxnError::Limit("published changes of a transaction".to_owned()));
            }
            (journal.summary.database, journal.summary.txn) = (database, self.id);
            journal.summary.changes += 1;
            let mut entries = smallvec::SmallVec::<&[u8], 2>::new();
            for &(number, entry) in definitions {
                if journal.defined.get(&number) != Some(entry) {
                    Rc::make_mut(&mut journal.defined).insert(number, entry.clone());
                    entries.push(entry);
                }
            }
            entries.push(change);
            journal.append(&entries, kept_max)
        };
        if writes.is_empty() { Ok(()) } else { Box::pin(self.write(writes)).await }
    }

    /// Writes all recorded changes as chunks, and leaves their record to another commit. Call it before [`Self::detach`].
    ///
    /// # Errors
    ///
    /// Those of [`Self::write`].
    pub async fn detach_changes(&self) -> Result<Option<ChangeSummary>, TxnError> {
        let Some(mut journal) = self.state.borrow_mut().journal.take() else { return Ok(None) };
        self.write(journal.append(&[], 0)).await?;
        Ok(Some(journal.summary))
    }

    /// Makes the commit write the record of a detached transaction.
    pub fn adopt_changes(&self, summary: ChangeSummary) {
        self.state.borrow_mut().journal =
            Some(Box::new(ChangeJournal { summary, ..ChangeJournal::default() }));
    }

    /// Returns how many consecutive timestamps the next attempt to commit needs. It writes at the last one.
    ///
    /// Each read of the log pushes the commits that are on their way. So the readers must wait for one that was pushed twice.
    pub(super) async fn begin_recorded_attempt(&self) -> u32 {
        let count = |journal: &mut ChangeJournal| {
            journal.attempts += 1;
            (journal.summary, journal.attempts)
        };
        let Some((summary, attempts)) = self.state.borrow_mut().journal.as_deref_mut().map(count)
        else {
            return 1;
        };
        if 2 < attempts {
            Box::pin(self.lock_change_log(summary.database, LockMode::Shared, knob::slot_wait()))
                .await;
        }
        summary.positions()
    }

    /// Adds the transaction's row of the change log to its commit. That row joins the written rows of a data shard if there
    /// are any, so that the commit needs no further shard. The marker of a spilled transaction is no written row.
    #[cold]
    pub(super) fn add_commit_record(&self, state: &mut State, shares: &mut Vec<Share>) {
        let Some(ChangeJournal { summary, tail, len, .. }) = state.journal.as_deref() else {
            return;
        };
        let row = Some(to_versioned(
            format::RECORDED_COMMIT,
            &(summary, Bytes::copy_from_slice(&tail.borrow()[..*len])),
        ));
        let share_at = shares
            .iter()
            .position(|share| share.shard != SYSTEM_SHARD && share.writes[0].index_ref != MARKERS);
        let hash = share_at.map_or_else(|| summary.chunk_key(0).1, |at| shares[at].writes[0].hash);
        let share_at = share_at.unwrap_or_else(|| {
            let shard = self.source.router.cache().map().route_row(COMMITS, hash);
            shares.push(Share { shard, writes: Vec::new(), tags: Vec::new() });
            shares.len() - 1
        });
        let key = commit_key(summary.database, state.at, hash);
        shares[share_at].writes.push(ShardWrite {
            index_ref: COMMITS,
            hash,
            key,
            row,
            succession: Default::default(),
            expect: Expect::Any,
        });
        // A tag identifies a write in an error. This write has no expectation, so it causes none.
        shares[share_at].tags.push(0);
        // The commit must ask for a later timestamp. Only a new grant has one for each change.
        state.locked_floor = state.locked_floor.max(state.at);
    }

    /// Gives the record the key for an attempt to commit at `at`. Returns whether the share has the record.
    #[inline]
    pub(super) fn stamp_record(&self, share: &mut Share, at: Timestamp) -> bool {
        let state = self.state.borrow();
        let last = share.writes.last_mut().filter(|write| write.index_ref == COMMITS);
        let Some((journal, write)) = state.journal.as_ref().zip(last) else { return false };
        write.key = commit_key(journal.summary.database, at, write.hash);
        true
    }
}
