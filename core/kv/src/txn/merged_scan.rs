//! Scans without locks over several shards: asks all shards at once, and merges their rows in key order.
//!
//! Each shard is asked for a little more than its share of a batch. A batch ends where the first shard has unread
//! keys. The rows that the other shards have sent beyond that stay in a cursor, and the next batch begins with them.
//!
//! # Invariants
//!
//! * A cursor contains only committed rows at one timestamp. These cannot change, so it is valid for any command.
//! * The read set gets the keys of a batch when the batch is returned, and not when a shard has sent them.

use std::collections::VecDeque;

use futures_util::future::try_join_all;

use super::error::TxnError;
use super::scan::{after, longer};
use super::transaction::{State, Transaction};
use super::types::{CommandNumber, Found, RowLockMode, ScanBatch, ScanRequest};
use crate::knob;
use shardforge_base::id::ShardId;
use shardforge_base::key::Span;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

/// The rows that a scan has received and not returned yet.
pub(super) struct ScanCursor {
    /// The span of the next batch. Its keys also identify the index.
    rest: Span,
    reverse: bool,
    at: Timestamp,
    shards: Vec<ShardCursor>,
}

struct ShardCursor {
    shard: ShardId,
    /// In scan order.
    rows: VecDeque<Found>,
    unread: Option<Span>,
    /// How often the size of a request is doubled, because this shard has ended batches early.
    doublings: u32,
}

/// Returns the rows to request from one of so many shards: the mean and three standard deviations.
pub(super) fn share(rows_max: usize, shards: usize) -> usize {
    let mean = rows_max.div_ceil(shards);
    mean + 3 * mean.isqrt() + 1
}

impl ScanCursor {
    fn new(request: &ScanRequest, shards: &[ShardId], at: Timestamp) -> Self {
        let cursor = |shard: &ShardId| ShardCursor {
            shard: *shard,
            rows: VecDeque::new(),
            unread: Some(request.span.clone()),
            doublings: 0,
        };
        let shards = shards.iter().map(cursor).collect();
        Self { rest: request.span.clone(), reverse: request.reverse, at, shards }
    }

    /// Whether the next batch has this span.
    pub(super) fn continues_with(&self, span: &Span) -> bool {
        self.rest == *span
    }

    /// Removes up to `rows_max` rows before which no shard has unread keys.
    fn take_batch(&mut self, rows_max: usize) -> ScanBatch {
        let reverse = self.reverse;
        let unread = self.shards.iter().map(|shard| shard.unread.clone());
        let unread = unread.fold(None, |all, shard_rest| longer(all, shard_rest, reverse));
        let known = self.rest.scanned(unread.as_ref(), reverse);
        let mut keys = Vec::new();
        for (at, shard) in self.shards.iter().enumerate() {
            let rows = shard.rows.iter().take_while(|row| known.contains(row.key.as_ref()));
            keys.extend(rows.map(|row| (&row.key, at)));
        }
        keys.sort_by(|a, b| if reverse { b.0.cmp(a.0) } else { a.0.cmp(b.0) });
        work::charge(work::COMPARISON * keys.len() as u64);
        let resume = match keys.get(rows_max) {
            Some(_) => Some(after(&self.rest, keys[rows_max - 1].0, reverse)),
            None => unread,
        };
        let order: Vec<usize> = keys.into_iter().take(rows_max).map(|(_, at)| at).collect();
        let rows = order.iter().filter_map(|at| self.shards[*at].rows.pop_front()).collect();
        if order.len() < rows_max {
            let limiting = self.shards.iter_mut().filter(|shard| shard.unread == resume);
            limiting.for_each(|shard| shard.doublings = (shard.doublings + 1).min(10));
        }
        ScanBatch { rows, resume }
    }

    fn bytes(&self) -> usize {
        let rows = self.shards.iter().flat_map(|shard| &shard.rows);
        rows.map(|row| row.key.0.len() + row.row.len()).sum()
    }
}

impl State {
    /// Whether the shards return only committed rows. A spill changes their answers for the same timestamp.
    fn may_use_cursors(&self) -> bool {
        self.spill.shards.is_empty() && self.late_tables.is_empty()
    }
}

impl Transaction {
    /// Reads the first stored rows of a span from several shards, at most `rows_max` and without locks.
    pub(super) async fn scan_merged(
        &self,
        request: &ScanRequest,
        shards: &[ShardId],
        rows_max: usize,
        command: CommandNumber,
    ) -> Result<ScanBatch, TxnError> {
        let at = self.checked_point(command).await?.at;

        // Continue with the cursor of the previous batch, if it was kept. It holds rows that were read ahead.
        let kept = self.take_cursor(request, at);
        let mut cursor = kept.unwrap_or_else(|| ScanCursor::new(request, shards, at));

        // Ask the shards that have less than half of their share buffered, all at once.
        let share = share(rows_max, shards.len()).min(rows_max);
        let short = cursor.shards.iter_mut().filter(|shard| 2 * shard.rows.len() < share);
        let requests = short.filter_map(|shard| {
            let span = shard.unread.take()?;
            let wanted = (share << shard.doublings).min(rows_max);
            Some(async move {
                let batch = self
                    .scan_shard(shard.shard, request, span, wanted, RowLockMode::NONE, command)
                    .await?;
                shard.rows.extend(batch.rows);
                shard.unread = batch.resume.filter(|rest| !rest.is_empty());
                Ok::<_, TxnError>(())
            })
        });
        try_join_all(requests).await?;
        let batch = cursor.take_batch(rows_max);

        // Only the part of the span that the batch covers enters the read set.
        for shard in &cursor.shards {
            self.note_scan(shard.shard, request, batch.resume.as_ref(), at);
        }

        // Keep the cursor for the next batch, unless it is too large. The least recently used one is dropped.
        let mut state = self.state.borrow_mut();
        if let Some(rest) = batch.resume.clone()
            && state.may_use_cursors()
            && cursor.bytes() <= knob::scan_cursor_bytes_max()
        {
            state.cursors.truncate(knob::scan_cursors_max() - 1);
            state.cursors.insert(0, ScanCursor { rest, ..cursor });
        }
        Ok(batch)
    }

    /// Removes and returns the cursor whose next batch is this request.
    fn take_cursor(&self, request: &ScanRequest, at: Timestamp) -> Option<ScanCursor> {
        let mut state = self.state.borrow_mut();
        let found = state.cursors.iter().position(|cursor| {
            (&cursor.rest, cursor.reverse, cursor.at) == (&request.span, request.reverse, at)
        })?;
        let cursor = state.cursors.remove(found);
        state.may_use_cursors().then_some(cursor)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use shardforge_base::key::Key;

    fn key(number: u16) -> Key {
        number.to_be_bytes().to_vec().into()
    }

    /// Answers a request of at most `count` rows, as the shard with these keys would.
    fn answer(shard: &mut ShardCursor, keys: &[u16], count: usize, reverse: bool) {
        let Some(span) = shard.unread.take() else { return };
        let mut keys: Vec<Key> = keys.iter().map(|number| key(*number)).collect();
        keys.retain(|key| span.contains(key.as_ref()));
        if reverse {
            keys.reverse();
        }
        shard.unread = keys.get(count - 1).map(|last| after(&span, last, reverse));
        let found = |key| Found { key, row: bytes::Bytes::new(), version: None };
        shard.rows.extend(keys.into_iter().take(count).map(found));
    }

    proptest! {
        #[test]
        fn batches_return_each_row_once_and_in_order(
            owners in prop::collection::vec(0..4usize, 0..200),
            (count, rows_max) in (1..9usize, 1..40usize),
            reverse: bool,
        ) {
            let owned = |shard| (0..).zip(&owners).filter(|(_, owner)| **owner == shard).map(|(number, _)| number).collect();
            let stored: Vec<Vec<u16>> = (0..4).map(owned).collect();
            let rest = Span { start: key(0), end: key(999) };
            let new = |at| ShardCursor {
                shard: ShardId(at),
                rows: VecDeque::new(),
                unread: Some(rest.clone()),
                doublings: 0,
            };
            let shards = (0..4).map(new).collect();
            let (mut cursor, mut all) = (ScanCursor { rest, reverse, at: Timestamp(1), shards }, Vec::new());
            for _ in 0..2 * owners.len() + 5 {
                for (shard, keys) in cursor.shards.iter_mut().zip(&stored) {
                    if shard.rows.is_empty() {
                        answer(shard, keys, count, reverse);
                    }
                }
                let batch = cursor.take_batch(rows_max);
                let covered = cursor.rest.scanned(batch.resume.as_ref(), reverse);
                prop_assert!(batch.rows.len() <= rows_max);
                prop_assert!(batch.rows.iter().all(|row| covered.contains(row.key.as_ref())));
                all.extend(batch.rows.into_iter().map(|row| row.key));
                let Some(rest) = batch.resume else { break };
                cursor.rest = rest;
            }
            if reverse {
                all.reverse();
            }
            prop_assert_eq!(all, (0..owners.len() as u16).map(key).collect::<Vec<_>>());
        }
    }
}
