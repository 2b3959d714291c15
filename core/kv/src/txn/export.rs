//! Stored rows as they are, for backups.
//!
//! # Format
//!
//! A block is a version byte and a sequence of keys and values, each after its length (varint). A key is the shard of `init`
//! (4 bytes, big-endian) and the key of a row or an index entry. So splits and merges change no key. A value is a version (`mvcc::version`). In an
//! incremental backup an empty value marks a deleted row. Keys ascend within a block and from block to block.
//!
//! A block of changes has all versions of a row. A key ends with the stored timestamp, and a value begins with that of the commit.

use std::fmt::Debug;

use bytes::Bytes;

use super::error::TxnError;
use super::scan::longer;
use super::successors::rerouted;
use super::transaction::{Transaction, unexpected};
use super::types::LockWait;
use crate::knob;
use crate::mvcc::version;
use crate::replica::request::{
    HistoryBody, LockMode, RequestBody, ScanBody, ShardResponse, StoredVersion, Wait,
};
use crate::storage::garbage::belongs_to;
use shardforge_base::codec::{CodecError, Reader, put_blob, put_varint, split_version};
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::{HashRange, Key, Span};
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::{format, limit};

/// Rows in key order, and the rest of their span.
type Page = (Vec<(Key, StoredVersion)>, Option<Span>);

/// Builds a block.
#[derive(Debug)]
pub struct BlockWriter(pub Vec<u8>);

impl Default for BlockWriter {
    fn default() -> Self {
        Self(vec![format::BACKUP_BLOCK.version])
    }
}

impl BlockWriter {
    /// Appends a row whose key consists of two parts.
    pub fn push(&mut self, [head, rest]: [&[u8]; 2], value: &[u8]) {
        put_varint(&mut self.0, (head.len() + rest.len()) as u64);
        self.0.extend_from_slice(head);
        self.0.extend_from_slice(rest);
        put_blob(&mut self.0, value);
    }

    /// Whether the block has no rows.
    pub fn is_empty(&self) -> bool {
        self.0.len() <= 1
    }

    /// Whether the block should end.
    pub fn is_full(&self) -> bool {
        knob::export_block_bytes() <= self.0.len()
    }
}

/// The keys and values of a block. Fails if the block is malformed or of an unknown version.
pub fn block_rows(block: &Bytes) -> Result<Vec<(Bytes, Bytes)>, CodecError> {
    let mut reader = Reader::new(split_version(format::BACKUP_BLOCK, block)?.1);
    let mut rows = Vec::new();
    while !reader.is_empty() {
        // The shard adds 4 bytes to a key, and the timestamp in a block of changes adds 8.
        let key = reader.blob(limit::KEY_BYTES_MAX + 12)?;
        let value = reader.blob(limit::ENTRY_BYTES_MAX)?;
        if key.len() < 12 {
            return Err(CodecError::Malformed("key has no shard, table and index"));
        }
        rows.push((block.slice_ref(key), block.slice_ref(value)));
    }
    Ok(rows)
}

impl Transaction {
    /// The block that follows the key `after`, with rows of the given tables and indexes in ascending order.
    pub async fn export(&self, places: &[IndexRef], after: &[u8]) -> Result<BlockWriter, TxnError> {
        let mut block = BlockWriter::default();

        // A key of the export is the id of a first shard, followed by the key of the row.
        let (first, after) = after.split_first_chunk::<4>().unwrap_or((&[0; 4], &[]));
        let shards = self.source.router.cache().map().first_shards();
        for shard in shards.filter(|shard| u32::from_be_bytes(*first) <= shard.0) {
            let head = shard.0.to_be_bytes();
            for &index_ref in
                places.iter().filter(|index_ref| index_ref.is_system() == (shard == SYSTEM_SHARD))
            {
                let mut span = Span::prefix(
                    [index_ref.table.0, index_ref.index.0].map(u32::to_be_bytes).concat().into(),
                );
                // In the shard of `after`, continue behind that key.
                if head == *first {
                    span.start = span.start.max(Key::from(after.to_vec()).successor());
                }
                // Add the live rows until the block is full.
                let mut left = Some(span);
                while let Some(span) = left.filter(|span| !span.is_empty()) {
                    let (rows, resume) =
                        rerouted(async || self.newest_rows(shard, index_ref, &span).await).await?;
                    for (key, found) in
                        rows.iter().filter(|(_, found)| !version::is_tombstone(&found.value))
                    {
                        block.push([&head, &key.0], &found.value);
                        if block.is_full() {
                            return Ok(block);
                        }
                    }
                    left = resume;
                    self.source.router.clock().pause().await;
                }
            }
        }
        Ok(block)
    }

    /// Returns the first rows of a span with the hashes of a shard, in key order, and the rest of the span.
    async fn newest_rows(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        span: &Span,
    ) -> Result<Page, TxnError> {
        let at = self.timestamp().await?;
        let txn = self.as_ref();
        let shards = self.successors([&shard]);
        let lock = LockMode::None;
        let rows_max = (1_024 / shards.len() as u32).max(16);
        let body = |_| {
            RequestBody::Scan(ScanBody {
                last_batch: Timestamp::MAX,
                txn,
                index_ref,
                span: span.clone(),
                at,
                reverse: false,
                rows_max,
                lock,
                only_reads: true,
            })
        };
        self.merged_rows(shard, body).await
    }

    /// Returns the first versions of a request with the hashes of a shard of `init`, and reduces its span to the rest.
    ///
    /// # Errors
    ///
    /// Those of a read.
    pub async fn history(
        &self,
        shard: ShardId,
        body: &mut HistoryBody,
    ) -> Result<Vec<(Key, StoredVersion)>, TxnError> {
        let request = |_| RequestBody::History(Box::new(body.clone()));
        let (rows, rest) = rerouted(async || self.merged_rows(shard, request).await).await?;
        body.span.start = rest.map_or_else(|| body.span.end.clone(), |rest| rest.start);
        self.source.router.clock().pause().await;
        Ok(rows)
    }

    /// Sends a read to the successors of a shard, and merges their rows.
    async fn merged_rows(
        &self,
        shard: ShardId,
        body: impl Fn(Wait) -> RequestBody + Copy,
    ) -> Result<Page, TxnError> {
        let hashes = self.source.router.cache().map().hashes(shard).unwrap_or(HashRange::ALL);
        let mut all = Vec::new();
        let mut rest = None;
        for shard in self.successors([&shard]) {
            let response = self.ask_waiting(shard, LockMode::None, LockWait::Forever, body).await?;
            let ShardResponse::Rows { rows, resume, .. } = response else {
                return Err(unexpected(&response));
            };
            rest = longer(rest, resume, false);
            all.extend(
                rows.into_iter().filter(|(key, found)| belongs_to(hashes, &key.0, &found.value)),
            );
            all.retain(|(key, _)| rest.as_ref().is_none_or(|rest| *key < rest.start));
        }
        all.sort_by(|a, b| a.0.cmp(&b.0));
        Ok((all, rest))
    }
}
