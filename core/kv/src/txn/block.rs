//! Reads a table in large blocks, and finds out which blocks have changed.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;

use super::command::ReadPoint;
use super::error::TxnError;
use super::successors::rerouted;
use super::transaction::{Transaction, unexpected};
use super::types::Found;
use super::types::{CommandNumber, LockWait, ScanRequest};
use crate::mvcc::version::{self, VersionHeader};
use crate::replica::request::{LockMode, RequestBody, ScanBody, ShardResponse};
use crate::storage::packed::{PackedPairs, Packer};
use shardforge_base::codec::CodecError;
use shardforge_base::id::ShardId;
use shardforge_base::key::{HashRange, Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// The stored rows of a span, from the shards with some hashes.
#[derive(Debug)]
pub struct StoredBlock {
    parts: Vec<PackedPairs>,
    /// The parts may contain rows with other hashes, if shards have merged.
    hashes: HashRange,
    /// The end of the span. Parts may contain rows beyond it.
    pub end: Key,
}

impl StoredBlock {
    /// Returns a block of rows that are in key order.
    pub fn of_rows(rows: &[Found], end: Key) -> Self {
        let mut packer = Packer::default();
        let header = version::encode(VersionHeader { tombstone: false, schema: 0, hash: 0 }, &[]);
        rows.iter().for_each(|found| packer.put([&found.key.0, &[]], [&header, &found.row]));
        Self { parts: vec![packer.take()], hashes: HashRange::ALL, end }
    }

    /// Whether a test may hold for one of its rows. It does not sort them.
    pub fn may_have(&self, test: impl Fn(&[u8]) -> bool) -> bool {
        self.parts
            .iter()
            .flat_map(PackedPairs::iter)
            .any(|(_, value)| version::split(value).is_ok_and(|(_, row)| test(row)))
    }

    /// Returns the live rows in key order.
    pub fn rows(&self) -> Result<Vec<&[u8]>, CodecError> {
        self.keyed_rows().map(|pair| Ok(pair?.1)).collect()
    }

    /// The same with their keys.
    pub fn keyed_rows(&self) -> impl Iterator<Item = Result<(&[u8], &[u8]), CodecError>> {
        let mut pairs: Vec<_> = self
            .parts
            .iter()
            .flat_map(PackedPairs::iter)
            .filter(|(_, value)| !version::is_tombstone(value))
            .collect();
        if self.hashes != HashRange::ALL {
            pairs.retain(|(_, value)| {
                !version::split(value).is_ok_and(|(header, _)| !self.hashes.contains(header.hash))
            });
        }
        if 1 < self.parts.len() {
            pairs.retain(|(key, _)| **key < *self.end.0);
            pairs.sort_by_key(|(key, _)| *key);
        }
        pairs.into_iter().map(|(key, value)| Ok((key, version::split(value)?.1)))
    }
}

/// When the parts of a table were written, as a reader at one timestamp finds it.
#[derive(Debug, Default)]
pub struct WriteTimes {
    /// The timestamp of the reader.
    pub at: Timestamp,
    shards: Vec<(HashRange, Vec<(Key, Timestamp)>)>,
}

impl WriteTimes {
    /// Whether the span has the same rows at `other` as at the reader's timestamp. This is never certain for a later
    /// timestamp, because the shards may have accepted further writes since they answered.
    pub fn is_unchanged(&self, span: &Span, hashes: HashRange, other: Timestamp) -> bool {
        self.unchanged_since(span, hashes).is_some_and(|since| (since..=self.at).contains(&other))
    }

    /// Returns the earliest timestamp at which the span certainly had the rows that the reader finds.
    pub fn unchanged_since(
        &self,
        Span { start, end }: &Span,
        hashes: HashRange,
    ) -> Option<Timestamp> {
        let parts =
            self.shards.iter().filter(|(shard_hashes, _)| shard_hashes.overlaps(hashes)).flat_map(
                |(_, parts)| {
                    let first = parts.partition_point(|(key, _)| key <= start).saturating_sub(1);
                    parts[first..].iter().take_while(|(key, _)| key < end)
                },
            );
        // A transaction may commit at the timestamp at which it has read a block. So equal timestamps count as a change.
        parts
            .map(|(_, written)| *written)
            .max()
            .filter(|written| *written < self.at)
            .map(Timestamp::next)
    }
}

/// The keys of a table that were lately written, as a reader at one timestamp finds them.
#[derive(Debug, Default)]
pub struct WrittenKeys {
    from: Timestamp,
    keys: Vec<(Key, Timestamp)>,
}

impl WrittenKeys {
    /// Returns the ascending keys of a span whose rows may differ from those at an earlier timestamp, if they are known.
    pub fn since(&self, span: &Span, at: Timestamp) -> Option<Vec<Key>> {
        let keys_in_span = self.keys[self.keys.partition_point(|(key, _)| *key < span.start)..]
            .iter()
            .take_while(|(key, _)| *key < span.end);
        let mut keys = Vec::from_iter(
            keys_in_span.filter(|(_, written)| at <= *written).map(|(key, _)| key.clone()),
        );
        keys.dedup();
        // The list is complete only for writes above `from`.
        (self.from < at).then_some(keys)
    }
}

impl Transaction {
    /// Returns the hashes of each shard of a table.
    pub fn shard_hashes(&self, index_ref: IndexRef) -> Vec<(ShardId, HashRange)> {
        let map = self.source.router.cache().map();
        let shards = map.route(index_ref, Route::All).into_iter();
        shards.map(|shard| (shard, map.hashes(shard).unwrap_or(HashRange::ALL))).collect()
    }

    /// Sends a read without locks to all shards that overlap `hashes`, at once. Returns each shard with its hashes and its response.
    /// `request` selects the kind of read. `rows_max` is divided among the shards, and is 0 for requests that return no rows.
    async fn ask_shards(
        &self,
        index_ref: IndexRef,
        span: &Span,
        hashes: HashRange,
        rows_max: usize,
        command: CommandNumber,
        request: &dyn Fn(ScanBody) -> RequestBody,
    ) -> Result<Vec<((ShardId, HashRange), ShardResponse)>, TxnError> {
        let ReadPoint { at, last_batch } = self.read_point(command).await?;
        let mut shards = self.shard_hashes(index_ref);
        shards.retain(|(_, shard_hashes)| shard_hashes.overlaps(hashes));
        let body = ScanBody {
            txn: self.as_ref(),
            index_ref,
            span: span.clone(),
            at,
            last_batch,
            reverse: false,
            rows_max: rows_max.div_ceil(shards.len()) as u32,
            lock: LockMode::None,
            only_reads: true,
        };
        let ask = async |(shard, shard_hashes)| {
            Ok((
                (shard, shard_hashes),
                self.ask_waiting(shard, LockMode::None, LockWait::No, |_| request(body.clone()))
                    .await?,
            ))
        };
        try_join_all(shards.into_iter().map(&ask)).await
    }

    /// Returns when the parts of a span were written, in the shards with some hashes. The whole span counts as read there.
    pub async fn write_times(
        &self,
        index_ref: IndexRef,
        span: &Span,
        hashes: HashRange,
        command: CommandNumber,
    ) -> Result<WriteTimes, TxnError> {
        let mut times = WriteTimes { at: self.read_point(command).await?.at, shards: Vec::new() };
        if self.is_stale {
            // Only leaders record the times.
            return Ok(WriteTimes {
                shards: vec![(HashRange::ALL, vec![(Key::MIN, Timestamp::MAX)])],
                ..times
            });
        }
        for ((shard, hashes), response) in rerouted(async || {
            self.ask_shards(index_ref, span, hashes, 0, command, &RequestBody::WriteTimes).await
        })
        .await?
        {
            let ShardResponse::WriteTimes(parts) = response else {
                return Err(unexpected(&response));
            };
            times.shards.push((hashes, parts));
            if !self.options.read_only {
                self.state.borrow_mut().reads.note(shard, index_ref, span.clone(), times.at);
            }
        }
        Ok(times)
    }

    /// Returns the lately written keys of a span that [`Self::write_times`] has covered. Some may have other hashes.
    pub async fn written_keys(
        &self,
        index_ref: IndexRef,
        span: &Span,
        hashes: HashRange,
        command: CommandNumber,
    ) -> Result<WrittenKeys, TxnError> {
        let mut all = WrittenKeys::default();
        for (_, response) in rerouted(async || {
            self.ask_shards(index_ref, span, hashes, 0, command, &RequestBody::WrittenKeys).await
        })
        .await?
        {
            let ShardResponse::WrittenKeys(from, keys) = response else {
                return Err(unexpected(&response));
            };
            all.from = all.from.max(from);
            all.keys.extend(keys);
        }
        all.keys.sort();
        Ok(all)
    }

    /// Returns the keys of a table that were written at `since` or later. The whole span counts as read.
    pub async fn written_since(
        &self,
        index_ref: IndexRef,
        span: &Span,
        since: Timestamp,
        command: CommandNumber,
    ) -> Result<WrittenKeys, TxnError> {
        let mut all = WrittenKeys::default();
        let at = self.read_point(command).await?.at;
        let request = |body| RequestBody::WrittenSince(Box::new((body, since)));
        let ask =
            async || self.ask_shards(index_ref, span, HashRange::ALL, 0, command, &request).await;
        for ((shard, _), response) in rerouted(ask).await? {
            let ShardResponse::WrittenKeys(from, keys) = response else {
                return Err(unexpected(&response));
            };
            all.from = all.from.max(from);
            all.keys.extend(keys);
            if !self.options.read_only {
                self.state.borrow_mut().reads.note(shard, index_ref, span.clone(), at);
            }
        }
        all.keys.sort();
        Ok(all)
    }

    /// Returns the keys of a span that the transaction has written. Returns `None` if further rows may differ from those of other
    /// readers, or if it does not read from leaders.
    pub fn own_keys(&self, span: &Span) -> Option<BTreeSet<Key>> {
        let state = self.state.borrow();
        let is_plain =
            state.spill.shards.is_empty() && state.late_tables.is_empty() && !self.is_stale;
        is_plain.then(|| {
            state
                .buffer
                .within(span, CommandNumber::NEWEST)
                .into_iter()
                .map(|write| write.0)
                .collect()
        })
    }

    /// Whether the transaction has written a key of the span, or may find other rows than other readers for another reason.
    pub fn may_have_written(&self, span: &Span) -> bool {
        let state = self.state.borrow();
        state.buffer.touches(span)
            || !state.spill.shards.is_empty()
            || !state.late_tables.is_empty()
    }

    /// Reads about `rows_max` rows from the start of a span, with the transaction's writes before a command. The commit does not
    /// check this read, unless [`Self::write_times`] has covered it.
    pub async fn read_block(
        &self,
        index_ref: IndexRef,
        span: Span,
        rows_max: usize,
        command: CommandNumber,
    ) -> Result<StoredBlock, TxnError> {
        self.read_block_of(index_ref, span, HashRange::ALL, rows_max, command, &|_| true).await
    }

    /// As [`Self::read_block`], for the rows with some hashes. `has_hash` tests the key of a row for them.
    pub async fn read_block_of(
        &self,
        index_ref: IndexRef,
        span: Span,
        hashes: HashRange,
        rows_max: usize,
        command: CommandNumber,
        has_hash: &dyn Fn(&Key) -> bool,
    ) -> Result<StoredBlock, TxnError> {
        let mut block = StoredBlock { parts: Vec::new(), hashes, end: span.end.clone() };

        // Read a part from each shard. The block ends where the first shard has stopped.
        for (_, response) in rerouted(async || {
            self.ask_shards(index_ref, &span, hashes, rows_max, command, &RequestBody::Block).await
        })
        .await?
        {
            let ShardResponse::Block(rows, resume) = response else {
                return Err(unexpected(&response));
            };
            block.parts.push(rows);
            if let Some(resume) = resume {
                block.end = resume.min(block.end);
            }
        }
        let span = Span { end: block.end.clone(), ..span };

        // The stored rows suffice unless the transaction has written in the span, or reads only its own rows.
        if !self.state.borrow().buffer.touches(&span)
            && !self.state.borrow().hides(index_ref, command)
        {
            return Ok(block);
        }

        // Otherwise build the block from a normal scan, which includes the transaction's own writes.
        let mut rest = Some(span);
        let mut rows = Vec::new();
        while let Some(span) = rest {
            let batch = self
                .scan_as_of(
                    ScanRequest { index_ref, route: Route::All, span, reverse: false, rows_max },
                    command,
                )
                .await?;
            rows.extend(batch.rows.into_iter().filter(|found| has_hash(&found.key)));
            rest = batch.resume;
            self.source.router.clock().pause().await;
        }
        Ok(StoredBlock::of_rows(&rows, block.end))
    }
}
