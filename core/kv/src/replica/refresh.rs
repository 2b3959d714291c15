//! Refreshes: checks that no other transaction has written what a transaction has read.

use futures_util::future::join_all;

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::{RefreshBody, RefreshSpan, ShardResponse};
use super::spill::table_of;
use crate::knob;
use crate::mvcc::read::{expect_changed, family_of};
use crate::storage::port::ReadRequest;
use crate::storage::provisional::BatchReader;
use shardforge_base::id::TxnId;
use shardforge_base::key::Span;

impl Replica {
    pub(super) async fn refresh(&self, body: &RefreshBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        self.confirm(term).await?;
        {
            let mut leader = self.leader.borrow_mut();
            let spans = body.spans.iter().map(|read| &read.span);
            let points = spans.clone().filter(|span| span.is_point()).map(|span| &span.start);
            leader.tscache.raise_keys(points, body.to, body.txn);
            for span in spans.filter(|span| !span.is_point()) {
                leader.tscache.raise_span(span, body.to, Some(body.txn));
            }
        }

        // Each pass searches several spans at the same time. They share the versions of one read.
        let mut rest = body.spans.clone();
        for _ in 0..knob::refresh_reads_max() {
            let mut searched = Vec::new();
            while searched.len() < knob::refresh_spans_max()
                && let Some(read) = rest.pop()
            {
                self.wait_for_span(term, &read.span, body.to).await?;
                match self.is_unwritten(body.txn, &read) {
                    true => self.check_age(read.from)?,
                    false => searched.push(read),
                }
            }
            if searched.is_empty() {
                return Ok(ShardResponse::Refreshed(true));
            }
            let versions_max = knob::versions_read_max().div_ceil(searched.len());
            let search = |read| self.search_changes(term, body, read, versions_max);
            let results = join_all(searched.iter().map(search)).await;
            for (read, result) in searched.into_iter().zip(results) {
                let (has_changed, resume) = result?;
                self.check_age(read.from)?;
                if has_changed {
                    return Ok(ShardResponse::Refreshed(false));
                }
                rest.extend(resume.map(|span| RefreshSpan { span, ..read }));
            }
        }
        Ok(ShardResponse::Unsearched(rest))
    }

    /// Searches the first part of a span for a version above the timestamp of its read, up to that of the refresh. Returns whether
    /// there is one, and the rest of the span.
    async fn search_changes(
        &self,
        term: u64,
        body: &RefreshBody,
        read: &RefreshSpan,
        versions_max: usize,
    ) -> Result<(bool, Option<Span>), ReplicaError> {
        let RefreshBody { txn, to: up_to, .. } = *body;
        let family = family_of(read.index_ref.index);
        let span = read.span.clone();
        let after = read.from;
        let request = ReadRequest::ChangedIn { family, span, after, up_to, versions_max };
        let (reply, has_skipped) = match self.is_spilled(&read.span.start, after) {
            true => {
                Box::pin(self.read_filtered(term, request, BatchReader::of(txn), up_to)).await?
            }
            false => (self.pinned(term, request).await?, false),
        };
        let (found, resume) = expect_changed(reply);
        // The reads of PREPARE TRANSACTION must stay valid until an unknown time.
        let is_guarded = || {
            self.ports.machine.spills().record(txn).is_some_and(|record| record.guards.is_some())
        };
        Ok((found.is_some() || (has_skipped && is_guarded()), resume))
    }

    /// Whether it is certain without a search that no other transaction has written to the table or index of a read since.
    fn is_unwritten(&self, txn: TxnId, read: &RefreshSpan) -> bool {
        let machine = &self.ports.machine;
        let key = &read.span.start;
        self.leader.borrow().began <= read.from
            && !machine.dead_versions().is_written_after(
                family_of(read.index_ref.index),
                &key.0,
                read.from,
            )
            && machine
                .spills()
                .unfinished()
                .all(|other| other.txn == txn || !other.tables.contains_key(&table_of(key)))
    }
}
