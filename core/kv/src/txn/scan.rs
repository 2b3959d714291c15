//! Scans of a transaction: merges the rows of several shards with the transaction's own writes.

use super::buffer::overlay;
use super::command::ReadPoint;
use super::error::TxnError;
use super::statement::live_row;
use super::successors::rerouted;
use super::transaction::{Locked, Transaction, unexpected};
use super::types::{CommandNumber, Found, LockWait, RowLockMode, ScanBatch, ScanRequest};
use shardforge_base::id::ShardId;
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::timestamp::Timestamp;

use crate::replica::read_lease::prefix_key;
use crate::replica::request::{LockMode, RequestBody, ScanBody, ShardResponse};

/// The answer of one shard to a scan.
pub(super) struct ShardRows {
    pub(super) rows: Vec<Found>,
    /// The unread rest of the span.
    pub(super) resume: Option<Span>,
    /// The timestamp at which the rows were read.
    at: Timestamp,
}

/// Returns the longer of two unread rests of one span.
pub(super) fn longer(a: Option<Span>, b: Option<Span>, reverse: bool) -> Option<Span> {
    match (a, b) {
        (Some(a), Some(b)) if reverse => Some(if a.end < b.end { b } else { a }),
        (Some(a), Some(b)) => Some(if a.start < b.start { a } else { b }),
        (a, b) => a.or(b),
    }
}

/// Returns the part of a span that a scan reads after a key.
pub(super) fn after(span: &Span, last: &Key, reverse: bool) -> Span {
    if reverse {
        Span { start: span.start.clone(), end: last.clone() }
    } else {
        Span { start: last.successor(), end: span.end.clone() }
    }
}

impl Transaction {
    /// Reads the first part of a span.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard cannot serve the scan.
    pub async fn scan(&self, request: ScanRequest) -> Result<ScanBatch, TxnError> {
        self.scan_as_of(request, CommandNumber::NEWEST).await
    }

    /// As [`Self::scan`], without the writes since a command began.
    ///
    /// # Errors
    ///
    /// As [`Self::scan`].
    pub async fn scan_as_of(
        &self,
        request: ScanRequest,
        command: CommandNumber,
    ) -> Result<ScanBatch, TxnError> {
        self.scan_and_lock(request, RowLockMode::NONE, command).await
    }

    /// As [`Self::scan_as_of`]. A scan of one shard also locks its first rows, up to one that is busy or has changed.
    /// [`Self::holds_row`] shows which ones. A lock with KEY SHARE is not tried.
    ///
    /// # Errors
    ///
    /// As [`Self::scan`].
    pub async fn scan_and_lock(
        &self,
        request: ScanRequest,
        lock: RowLockMode,
        command: CommandNumber,
    ) -> Result<ScanBatch, TxnError> {
        let lock = if lock.mode == LockMode::KeyShared { RowLockMode::NONE } else { lock };
        // Boxed, so that the futures of operators stay small.
        Box::pin(rerouted(async || self.scan_shards(&request, lock, command).await)).await
    }

    /// One attempt of `scan_as_of`: reads the stored rows, merges the buffered writes into them, and cuts the batch to its size.
    async fn scan_shards(
        &self,
        request: &ScanRequest,
        lock: RowLockMode,
        command: CommandNumber,
    ) -> Result<ScanBatch, TxnError> {
        self.timestamp().await?;
        if request.span.is_empty() {
            return Ok(ScanBatch::default());
        }
        let rows_max = request.rows_max.clamp(1, limit::SCAN_ROWS_MAX);
        let shards = self.source.router.cache().map().route(request.index_ref, request.route);
        let ScanBatch { rows, mut resume } = match shards[..] {
            _ if lock.mode == LockMode::None
                && let Some(batch) = self.scan_copy(request, &shards, rows_max, command) =>
            {
                batch
            }
            [shard] => {
                let span = request.span.clone();
                let batch = self.scan_shard(shard, request, span, rows_max, lock, command).await?;
                self.note_scan(shard, request, batch.resume.as_ref(), batch.at);
                ScanBatch { rows: batch.rows, resume: batch.resume }
            }
            _ => Box::pin(self.scan_merged(request, &shards, rows_max, command)).await?,
        };
        let covered = request.span.scanned(resume.as_ref(), request.reverse);
        let own_writes = self.state.borrow().buffer.within(&covered, command);
        let mut rows = overlay(rows, own_writes, request.reverse);
        if rows_max < rows.len() {
            rows.truncate(rows_max);
            resume = rows.last().map(|last| after(&request.span, &last.key, request.reverse));
        }
        Ok(ScanBatch { rows, resume: resume.filter(|rest| !rest.is_empty()) })
    }

    /// Reads the first committed rows of a span from a copy, if the cell has a valid one.
    fn scan_copy(
        &self,
        request: &ScanRequest,
        shards: &[ShardId],
        rows_max: usize,
        command: CommandNumber,
    ) -> Option<ScanBatch> {
        let ScanRequest { index_ref, ref span, reverse, .. } = *request;
        let (copy, at) = self.copy_for(index_ref, shards, &span.start, command)?;
        if Span::prefix(prefix_key(*span.start.0.first_chunk()?)).end < span.end {
            return None;
        }
        let batch = copy.scan(span, reverse, rows_max);
        self.count_read(*shards.first()?, false);
        shards.iter().for_each(|shard| self.note_scan(*shard, request, batch.resume.as_ref(), at));
        Some(batch)
    }

    /// Adds the part of a scan's span before `rest` to the read set.
    pub(super) fn note_scan(
        &self,
        shard: ShardId,
        request: &ScanRequest,
        rest: Option<&Span>,
        at: Timestamp,
    ) {
        // Scans of the catalog are not recorded. Other transactions may change the catalog meanwhile; a schema change
        // locks the objects that it depends on.
        if !self.options.read_only && !request.index_ref.is_system() {
            let covered = request.span.scanned(rest, request.reverse);
            self.state.borrow_mut().reads.note(shard, request.index_ref, covered, at);
        }
    }

    /// Reads the first rows of `span` in a shard. The caller adds them to the read set.
    pub(super) async fn scan_shard(
        &self,
        shard: ShardId,
        request: &ScanRequest,
        span: Span,
        rows_max: usize,
        lock: RowLockMode,
        command: CommandNumber,
    ) -> Result<ShardRows, TxnError> {
        let ScanRequest { index_ref, reverse, .. } = *request;
        let ReadPoint { at, last_batch } = self.checked_point(command).await?;
        let txn = self.as_ref();
        let rows_max = u32::try_from(rows_max).unwrap_or(u32::MAX);
        let RowLockMode { mode: lock, only_reads } = lock;
        let body = |_| {
            let span = span.clone();
            RequestBody::Scan(ScanBody {
                txn,
                index_ref,
                span,
                at,
                last_batch,
                reverse,
                rows_max,
                lock,
                only_reads,
            })
        };
        let (stored, tokens, resume) =
            match self.ask_waiting(shard, lock, LockWait::No, body).await? {
                ShardResponse::Rows { rows, tokens, resume } => (rows, tokens, resume),
                other => return Err(unexpected(&other)),
            };

        // Record the locks, and return the live rows.
        let mut state = self.state.borrow_mut();
        let mut rows = Vec::with_capacity(stored.len());
        for (number, (key, version)) in stored.into_iter().enumerate() {
            let seen = Some(version.at);
            if let Some(token) = tokens.get(number).copied() {
                let locked =
                    Locked { only_reads, ..Locked::new(shard, index_ref, lock, token, seen) };
                state.note_lock(key.clone(), locked)?;
            }
            if let Some(row) = live_row(version)? {
                rows.push(Found { key, row, version: seen });
            }
        }
        if state.hides(index_ref, command) {
            rows.retain(Found::is_own);
        }
        Ok(ShardRows { rows, resume, at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(from: u8, to: u8) -> Span {
        Span { start: Key(vec![from].into()), end: Key(vec![to].into()) }
    }

    #[test]
    fn the_shortest_batch_determines_the_rest() {
        let rest = longer(Some(span(5, 9)), Some(span(3, 9)), false);
        assert_eq!(rest, Some(span(3, 9)));
        assert_eq!(span(0, 9).scanned(rest.as_ref(), false), span(0, 3));
        let rest = longer(Some(span(0, 5)), longer(None, Some(span(0, 7)), true), true);
        assert_eq!(rest, Some(span(0, 7)));
        assert_eq!(span(0, 9).scanned(rest.as_ref(), true), span(7, 9));
        assert_eq!(span(0, 9).scanned(None, true), span(0, 9));
    }
}
