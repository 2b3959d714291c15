//! Reads for column blocks: large pieces of a table, and the times at which they were last written.
//!
//! A node that has read a span at one timestamp may use the rows at a later one if the span was last written before both.

use super::error::ReplicaError;
use super::replica::Replica;
use super::request::{ScanBody, ShardResponse};
use super::reservation::ReadTarget;
use crate::storage::packed::Packer;
use crate::storage::port::{ReadReply, ReadRequest};
use shardforge_base::limit;
use shardforge_base::timestamp::Timestamp;

impl Replica {
    /// Takes the steps of a read that precede the store.
    async fn protect(&self, body: &ScanBody) -> Result<u64, ReplicaError> {
        let term = self.enter().await?;
        self.admit_read(term, ReadTarget::Span(&body.span), body.at, body.txn.id).await?;
        self.leader.borrow_mut().tscache.raise_span(&body.span, body.at, Some(body.txn.id));
        self.wait_for_span(term, &body.span, body.at).await?;
        Ok(term)
    }

    /// Takes the steps of a read. Returns the timestamp above which this leader has the keys of all writes.
    async fn recorded_from(&self, body: &ScanBody) -> Result<Timestamp, ReplicaError> {
        let term = self.protect(body).await?;
        self.confirm(term).await?;
        self.check_age(body.at)?;
        // The writes of earlier leaders and of spilled transactions are not recorded by key.
        Ok(if self.is_spilled(&body.span.start, body.at) {
            Timestamp::MAX
        } else {
            self.leader.borrow().began
        })
    }

    pub(super) async fn written_keys(
        &self,
        body: &ScanBody,
        since: Option<Timestamp>,
    ) -> Result<ShardResponse, ReplicaError> {
        let floor = self.recorded_from(body).await?;
        let counts = self.ports.machine.dead_versions();
        if since.is_some() {
            // A table without a write since the start has no count yet.
            counts.divide(&body.span.start);
        }
        let (from, keys) = counts.written_keys(&body.span.start, since);
        Ok(ShardResponse::WrittenKeys(from.max(floor), keys))
    }

    pub(super) async fn write_times(&self, body: &ScanBody) -> Result<ShardResponse, ReplicaError> {
        let floor = self.recorded_from(body).await?;
        Ok(ShardResponse::WriteTimes(
            self.ports.machine.dead_versions().write_times(&body.span.start, floor),
        ))
    }

    pub(super) async fn read_block(&self, body: &ScanBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.protect(body).await?;
        let machine = &self.ports.machine;
        let ScanBody { span, at, .. } = body;
        if !self.is_spilled(&span.start, *at) {
            let purges = machine.spills().purges;
            let request = ReadRequest::Block {
                span: span.clone(),
                at: *at,
                rows_max: (body.rows_max as usize).clamp(1, 2 * limit::SCAN_ROWS_MAX),
            };
            let reply = self.pinned(term, request).await?;
            self.check_age(*at)?;
            // The worker may have seen later writes. Only provisional versions can be among them and not above `at`.
            if let ReadReply::Block(rows, resume) = reply
                && !self.is_spilled(&span.start, *at)
                && purges == machine.spills().purges
            {
                machine.dead_versions().divide(&span.start);
                return Ok(ShardResponse::Block(rows, resume));
            }
        }
        self.scan(body, false).await.map(as_block)
    }
}

/// Converts the response to a scan into that to `Block`.
pub(super) fn as_block(response: ShardResponse) -> ShardResponse {
    let ShardResponse::Rows { rows, resume, .. } = response else { return response };
    let mut packer = Packer::default();
    rows.iter().for_each(|(key, version)| packer.put([&key.0, &[]], [&version.value, &[]]));
    ShardResponse::Block(packer.take(), resume.map(|rest| rest.start))
}
