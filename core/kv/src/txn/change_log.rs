//! The change log: the recorded transactions of each database, in commit order. See `docs/decisions/1110-change-log.md`.
//!
//! ```text
//! commit  table id · 0 · database · commit timestamp · hash  ->  the summary, and the bytes after the chunks
//! chunk   table id · 0 · transaction · number                ->  bytes
//! ```
//!
//! # Invariants
//!
//! * A scan at a timestamp finds all commits up to it. As after any read, later commits in its span get higher timestamps.
//!
//! # Source
//!
//! The versionstamped keys of FoundationDB.

use std::rc::Rc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::error::TxnError;
use super::keys::RoutedKey;
use super::source::TxnSource;
use super::transaction::Transaction;
use super::types::{Found, LockWait, RowWrite, ScanRequest, TxnOptions, WriteKind};
use crate::knob;
use crate::replica::request::LockMode;
use crate::replica::reservation::CHANGE_LOG;
use shardforge_base::codec::{CodecError, Reader, from_versioned};
use shardforge_base::format;
use shardforge_base::id::{IndexId, TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::map::stable_hash;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// The table of commits. It is in the data shards and has no descriptor.
pub const COMMITS: IndexRef = IndexRef { table: CHANGE_LOG, version: 1, index: IndexId(0) };
/// The table of chunks.
pub const CHUNKS: IndexRef = IndexRef { table: TableId(6_002), ..COMMITS };

fn prefix(table: IndexRef) -> Vec<u8> {
    let mut key = Vec::with_capacity(32);
    key.put_u32(table.table.0);
    key.put_u32(table.index.0);
    key
}

pub(super) fn commit_key(database: u32, at: Timestamp, hash: u16) -> Key {
    let mut key = prefix(COMMITS);
    key.put_u32(database);
    key.put_u64(at.0);
    key.put_u16(hash);
    key.into()
}

/// What a transaction has recorded.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ChangeSummary {
    /// The OID of its database.
    pub database: u32,
    /// The transaction that has written the chunks.
    pub txn: TxnId,
    /// The number of chunks.
    pub chunks: u32,
    /// The number of changes. Definitions do not count.
    pub changes: u32,
}

impl ChangeSummary {
    /// Returns the number of its positions in the log: one for each change, one for the commit, and one for the end.
    pub(super) fn positions(&self) -> u32 {
        self.changes.saturating_add(2)
    }

    pub(super) fn chunk_key(&self, number: u32) -> RoutedKey {
        let mut key = prefix(CHUNKS);
        key.put_u32(self.txn.node.0);
        key.put_u64(self.txn.incarnation.0);
        key.put_u64(self.txn.number);
        key.put_u32(number);
        let hash = stable_hash(&key) as u16;
        (key.into(), hash)
    }
}

/// A transaction in the log, and the part of it that was not read yet.
#[derive(Debug)]
pub struct RecordedCommit {
    /// Its commit timestamp, which is the position of its end.
    pub at: Timestamp,
    hash: u16,
    summary: ChangeSummary,
    tail: Bytes,
    loaded_chunks: u32,
    unread: BytesMut,
}

impl RecordedCommit {
    fn decode(found: &Found) -> Result<Self, CodecError> {
        let (summary, tail) = from_versioned(format::RECORDED_COMMIT, &found.row)?;
        let mut key = Reader::new(&found.key.0);
        // Skip the ids of the table, the index and the database.
        key.take(12)?;
        let at = Timestamp(key.u64()?);
        let hash = key.u16()?;
        Ok(Self { at, hash, summary, tail, loaded_chunks: 0, unread: BytesMut::new() })
    }

    /// Returns the position of its first change. No other transaction has a timestamp from there up to [`Self::at`].
    pub fn first(&self) -> Timestamp {
        Timestamp(self.at.0.saturating_sub(self.summary.positions().into())).next()
    }

    /// Returns the next definition or change, or `None` at the end. It holds no snapshot between two calls.
    ///
    /// # Errors
    ///
    /// Those of a read; [`TxnError::Unavailable`] if the transaction was removed from the log meanwhile.
    pub async fn next_entry(
        &mut self,
        source: &Rc<TxnSource>,
    ) -> Result<Option<BytesMut>, TxnError> {
        loop {
            let len = self
                .unread
                .first_chunk()
                .map(|length_bytes| u32::from_be_bytes(*length_bytes) as usize);
            if let Some(len) = len.filter(|len| 4 + len <= self.unread.len()) {
                self.unread.advance(4);
                return Ok(Some(self.unread.split_to(len)));
            } else if self.loaded_chunks < self.summary.chunks {
                Box::pin(self.load_chunks(source)).await?;
            } else if !self.tail.is_empty() {
                self.unread.extend_from_slice(&std::mem::take(&mut self.tail));
            } else if self.unread.is_empty() {
                return Ok(None);
            } else {
                return Err(TxnError::Corrupted(
                    "a recorded transaction ends within an entry".to_owned(),
                ));
            }
        }
    }

    async fn load_chunks(&mut self, source: &Rc<TxnSource>) -> Result<(), TxnError> {
        let numbers = (self.loaded_chunks..self.summary.chunks).take(knob::change_page_rows());
        let keys = Vec::from_iter(numbers.map(|number| self.summary.chunk_key(number)));
        let txn = source.begin(TxnOptions { read_only: true, ..TxnOptions::default() });
        for found in txn.get_routed(CHUNKS, &keys, LockMode::None, LockWait::No).await? {
            let found = found.ok_or_else(|| {
                TxnError::Unavailable("a recorded transaction was removed".to_owned())
            })?;
            self.unread.extend_from_slice(&found.row);
            self.loaded_chunks += 1;
        }
        Ok(())
    }
}

impl Transaction {
    /// Waits for the commits that readers of the log have pushed repeatedly. Call it after the transaction has got its timestamp.
    pub async fn await_pushed_commits(&self, database: u32) {
        // Those commits hold this lock in shared mode. The savepoint only serves to release it as soon as it is granted.
        let savepoint = self.savepoint_count();
        self.set_savepoint();
        self.lock_change_log(database, LockMode::Exclusive, knob::request_timeout()).await;
        self.release_locks(savepoint).await;
        self.release_savepoint(savepoint);
    }

    /// Returns the first commits of a database after one position and up to another one, and the position up to which the
    /// list is complete. That is at most the timestamp of this transaction.
    ///
    /// # Errors
    ///
    /// Those of a scan; [`TxnError::Corrupted`] if a record cannot be decoded.
    pub async fn recorded_commits(
        &self,
        database: u32,
        [after, up_to]: [Timestamp; 2],
    ) -> Result<(Vec<RecordedCommit>, Timestamp), TxnError> {
        let up_to = up_to.min(self.timestamp().await?);
        let [start, end] = [after.min(up_to), up_to].map(|at| commit_key(database, at.next(), 0));
        let mut span = Span { start, end };
        loop {
            let rows_max = knob::change_page_rows();
            let batch = self
                .scan(ScanRequest {
                    index_ref: COMMITS,
                    route: Route::All,
                    span,
                    reverse: false,
                    rows_max,
                })
                .await?;
            let all: Result<Vec<_>, _> = batch.rows.iter().map(RecordedCommit::decode).collect();
            let all = all.map_err(|error| TxnError::Corrupted(format!("change log: {error}")))?;
            span = match (batch.resume, all.last().map(|last| last.at)) {
                (None, _) => return Ok((all, up_to)),
                (Some(_), Some(last)) => return Ok((all, last)),
                (Some(rest), None) => rest,
            };
        }
    }

    /// Removes a transaction from the log.
    ///
    /// # Errors
    ///
    /// Those of [`Self::write`].
    pub async fn remove_recorded(&self, commit: &RecordedCommit) -> Result<(), TxnError> {
        let RecordedCommit { at, hash, summary, .. } = *commit;
        let chunks = (0..summary.chunks).map(|number| (CHUNKS, summary.chunk_key(number)));
        for (index_ref, (key, hash)) in
            chunks.chain([(COMMITS, (commit_key(summary.database, at, hash), hash))])
        {
            self.write(vec![RowWrite {
                index_ref,
                hash,
                key,
                kind: WriteKind::Delete,
                seen: None,
                tag: 0,
            }])
            .await?;
        }
        Ok(())
    }
}
