//! Requests for a shard that a split or a merge has retired.
//!
//! Read sets, locks, spills and the records of commits keep the ids of retired shards. A request about such state goes to
//! all descendants, because each has a copy of it. A request that reads, locks or writes rows fails with
//! [`TxnError::Retired`] instead. Its caller has the hashes, and routes it again.

use std::collections::BTreeSet;

use futures_util::future::{LocalBoxFuture, join_all};

use super::error::TxnError;
use super::router::{Repeat, Router, SendError};
use super::transaction::Transaction;
use crate::mvcc::read::packed_within;
use crate::replica::error::ReplicaError;
use crate::replica::request::{CommitOutcome, IngestBody, RequestBody, ShardResponse, SpillBody};
use crate::shard::map::Intervals;
use shardforge_base::id::ShardId;
use shardforge_base::key::HashRange;
use shardforge_base::time::Mono;

/// Attempts of one operation. Each one fails only after the map has changed.
pub(super) const REROUTES_MAX: usize = 1_024;

type Answer = Result<ShardResponse, SendError>;

/// Runs an operation that may be repeated, until none of its shards is retired.
pub(super) async fn rerouted<T>(
    mut operation: impl AsyncFnMut() -> Result<T, TxnError>,
) -> Result<T, TxnError> {
    for _ in 0..REROUTES_MAX {
        match operation().await {
            Err(TxnError::Retired) => {}
            result => return result,
        }
    }
    Err(TxnError::Retired)
}

/// Returns the part of a request for the child with these hashes, or `None` if the caller must route it again.
fn part_for(body: &RequestBody, hashes: HashRange) -> Option<RequestBody> {
    match body {
        RequestBody::Ingest(load) => Some(RequestBody::Ingest(IngestBody {
            rows: packed_within(hashes, &load.rows),
            ..load.clone()
        })),
        RequestBody::Resolve(_)
        | RequestBody::Settle(_)
        | RequestBody::OldestPrepared
        | RequestBody::Release { .. }
        | RequestBody::ReleaseSince { .. }
        | RequestBody::Unlock { .. }
        | RequestBody::Unchanged { .. }
        | RequestBody::Keep { .. }
        | RequestBody::Blockers { .. }
        | RequestBody::PlaceFence(_)
        | RequestBody::PreparedUser(_)
        | RequestBody::RaiseThreshold { .. }
        | RequestBody::Scrub(_)
        | RequestBody::Spill(
            SpillBody::Undo { .. } | SpillBody::Guard { .. } | SpillBody::DelayReaders { .. },
        ) => Some(body.clone()),
        _ => None, // it names rows, or is for the system shard
    }
}

/// Returns the answer that the parent would have given.
fn combined(low: Answer, high: Answer) -> Answer {
    // Only the child with the key has the version.
    if let (Ok(found @ ShardResponse::Resolved(Some(_))), _)
    | (_, Ok(found @ ShardResponse::Resolved(Some(_)))) = (&low, &high)
    {
        return Ok(found.clone());
    }
    Ok(match (low?, high?) {
        (ShardResponse::Oldest(low), ShardResponse::Oldest(high)) => {
            ShardResponse::Oldest(low.into_iter().chain(high).min())
        }
        (ShardResponse::Users(low), ShardResponse::Users(high)) => {
            ShardResponse::Users([low, high].concat())
        }
        // The result is `Done` only if both answers are.
        (ShardResponse::Done | ShardResponse::Commit(CommitOutcome::Done(_)), high) => high,
        (low, _) => low,
    })
}

impl Router {
    /// Sends a request for a retired shard to all its descendants.
    pub(super) fn forward<'a>(
        &'a self,
        shard: ShardId,
        body: &'a RequestBody,
        deadline: Mono,
    ) -> LocalBoxFuture<'a, Answer> {
        let descendants = self.cache().map().descendants(shard);
        crate::mark!(RequestForwarded, shard);
        Box::pin(async move {
            let sent = descendants.into_iter().map(|(child, hashes)| async move {
                let part =
                    part_for(body, hashes).ok_or(SendError::Refused(ReplicaError::Replaced))?;
                self.send(child, part, Repeat::Freely, deadline).await
            });
            join_all(sent).await.into_iter().reduce(combined).unwrap_or(Err(SendError::Unavailable))
        })
    }
}

impl Transaction {
    /// Returns the shards that have the rows of these shards now.
    pub(super) fn successors<'a>(
        &self,
        shards: impl IntoIterator<Item = &'a ShardId>,
    ) -> BTreeSet<ShardId> {
        let map = self.source.router.cache().map();
        shards.into_iter().flat_map(|shard| map.successors(*shard)).collect()
    }

    /// Returns the descendants of a shard whose request has failed with [`TxnError::Retired`].
    pub(super) fn descendants(&self, shard: ShardId) -> Result<Intervals, TxnError> {
        let descendants = self.source.router.cache().map().descendants(shard);
        if descendants.is_empty() { Err(TxnError::Retired) } else { Ok(descendants) }
    }
}
