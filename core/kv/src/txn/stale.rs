//! Stale reads: read-only transactions at a closed timestamp, which need neither a leader nor a majority.
//!
//! Each node gets a timestamp once a second, and every node reports at which timestamps its replicas can read
//! (`replica::closed`). A stale transaction takes the newest of the own timestamps at which each shard can be read. The node's own
//! clock gives its age, so the bound of the staleness does not depend on other clocks.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use super::error::TxnError;
use super::source::TxnSource;
use super::transaction::Transaction;
use super::types::{Isolation, TxnOptions};
use crate::knob;
use crate::replica::error::ReplicaError;
use crate::replica::request::{Grant, RequestBody, ShardResponse, StaleRead};
use shardforge_base::id::{NodeId, ShardId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

const POLL_EVERY: Duration = Duration::from_millis(100);

/// The timestamps at which the replicas of a node serve stale reads.
pub type ReadableShards = BTreeMap<ShardId, RangeInclusive<Timestamp>>;

/// What a node needs to begin stale transactions.
#[derive(Debug, Default)]
pub(super) struct StaleReads {
    /// The last timestamps of this node, each with the time of its request. The newest one is the first.
    grants: VecDeque<(Grant, Mono)>,
    reports: BTreeMap<NodeId, (Mono, ReadableShards)>,
    /// The timestamp of the next stale transaction.
    snapshot: Option<(Grant, Mono)>,
    /// Timestamps that were requested before this time are older than a state that a stale transaction has read.
    floor: Mono,
    kept_until: Mono,
}

impl TxnSource {
    /// Whether no majority of the system shard's voters is reachable. Then only stale transactions can begin.
    pub fn lacks_majority(&self) -> bool {
        self.lacks_majority.get()
    }

    /// Sets the result of [`Self::lacks_majority`].
    pub fn set_lacks_majority(&self, lacks_majority: bool) {
        self.lacks_majority.set(lacks_majority);
    }

    /// Returns as soon as no majority is reachable.
    pub async fn loss_of_majority(&self) {
        while !self.lacks_majority() {
            self.router.clock().sleep(POLL_EVERY).await;
        }
    }

    /// Returns as soon as a majority is reachable, or after the time that a request waits for a leader.
    pub async fn return_of_majority(&self) {
        let clock = self.router.clock();
        let deadline = self.deadline();
        while self.lacks_majority() && clock.now().mono < deadline {
            clock.sleep(POLL_EVERY).await;
        }
    }

    /// Gets a timestamp for later. Returns an earlier one that is due to be closed.
    pub async fn next_closed(&self) -> Option<Timestamp> {
        let asked = self.router.clock().now().mono;
        let grant = self.oracle.grant(Timestamp::ZERO, asked + knob::close_every()).await.ok()?;
        let grants = &mut self.common.stale.lock().grants;
        grants.truncate(knob::stale_grants_max() - 1);
        grants.push_front((grant, asked));
        grants
            .iter()
            .find(|(_, then)| knob::close_after() <= asked.since(*then))
            .map(|(grant, _)| grant.first)
    }

    /// Records what the replicas of a node can read.
    pub fn note_readable(&self, node: NodeId, readable: ReadableShards) {
        let now = self.router.clock().now().mono;
        let reports = &mut self.common.stale.lock().reports;
        reports.insert(node, (now, readable));
        reports.retain(|other, (at, _)| {
            *other == self.node || now.since(*at) < knob::stale_report_ttl()
        });
    }

    /// Chooses the timestamp of the next stale transactions.
    /// It is the newest one of this node that the most advanced replica of each shard can read. There may be none.
    /// A replica on this node is preferred, unless it lags by more than `knob::stale_own_lag_max_ms`.
    pub fn choose_snapshot(&self) {
        let StaleReads { grants, reports, snapshot, .. } = &mut *self.common.stale.lock();
        let map = self.router.cache().map();
        let common =
            map.shards().iter().try_fold(Timestamp::ZERO..=Timestamp::MAX, |all, shard| {
                let ranges = reports
                    .iter()
                    .filter_map(|(node, (_, readable))| Some((*node, readable.get(&shard.id)?)));
                let lead =
                    |node: NodeId| if node == self.node { knob::stale_own_lag_max_ms() } else { 0 };
                let (_, best) =
                    ranges.max_by_key(|(node, range)| range.end().unix_ms() + lead(*node))?;
                Some(*all.start().max(best.start())..=*all.end().min(best.end()))
            });
        let mut candidates = grants.iter().copied().chain(*snapshot);
        *snapshot =
            common.and_then(|common| candidates.find(|(grant, _)| common.contains(&grant.first)));
    }

    /// Returns a closed timestamp that is at most so old, if there is one.
    pub fn stale_snapshot(&self, age_max: Duration) -> Option<Grant> {
        let (grant, asked) = self.common.stale.lock().snapshot?;
        (self.router.clock().now().mono.since(asked) <= age_max).then_some(grant)
    }

    /// Returns the timestamp of a stale transaction that begins now, or `None` if it must read the newest state.
    ///
    /// While there is a majority, the result is never older than an earlier one. An unclosed timestamp stays in use
    /// until the closed ones have passed it. If each transaction took the newest one, they would never pass it.
    fn take_snapshot(&self, age_max: Duration) -> Option<Grant> {
        if self.lacks_majority() {
            return self.stale_snapshot(age_max);
        }
        let stale = &mut *self.common.stale.lock();
        let now = self.router.clock().now().mono;
        let floor = stale.floor;
        let is_within = |asked: Mono, age: Duration| floor <= asked && now.since(asked) <= age;
        let grants = &stale.grants;
        let closed = stale.snapshot.filter(|(_, asked)| is_within(*asked, age_max));
        let unclosed = || {
            let last = grants.iter().find(|(_, asked)| *asked == floor);
            let mut candidates = last.into_iter().chain(grants.front()).copied();
            candidates
                .find(|(_, asked)| is_within(*asked, age_max.min(knob::stale_unclosed_age_max())))
        };
        let taken = closed.or_else(unclosed);
        // Without a result the transaction reads the newest state. Later ones must then use none of the present timestamps.
        let above_all = || grants.front().map(|(_, asked)| *asked + Duration::from_nanos(1));
        stale.floor = taken.map(|(_, asked)| asked).or_else(above_all).unwrap_or(floor);
        taken.map(|(grant, _)| grant)
    }

    /// Keeps the versions that a stale transaction would read, from now on for `knob::stale_keep_for`.
    pub fn keep_stale_versions(&self) {
        self.common.stale.lock().kept_until =
            self.router.clock().now().mono + knob::stale_keep_for();
    }

    /// Returns the timestamp whose versions must be kept for the next stale transaction.
    pub(super) fn kept_snapshot(&self) -> Option<Timestamp> {
        let stale = self.common.stale.lock();
        let is_kept = self.router.clock().now().mono < stale.kept_until;
        let oldest = stale.grants.back().copied();
        stale.snapshot.or(oldest).filter(|_| is_kept).map(|(grant, _)| grant.first)
    }

    /// Begins a read-only transaction at an earlier timestamp. Returns `None` if each one is older than `age_max`.
    pub fn begin_stale(self: &Rc<Self>, age_max: Duration) -> Option<Transaction> {
        self.keep_stale_versions();
        let grant = self.take_snapshot(age_max)?;
        let options = TxnOptions {
            isolation: Isolation::RepeatableRead,
            read_only: true,
            ..TxnOptions::default()
        };
        let mut txn = self.begin(options);
        txn.is_stale = true;
        txn.begin_at(grant);
        Some(txn)
    }

    /// Returns the nodes whose replica of a shard can read at a timestamp: this node first, and then those of its region.
    fn readers(&self, shard: ShardId, at: Timestamp) -> Vec<NodeId> {
        let reports = &self.common.stale.lock().reports;
        let able = reports.iter().filter(|(_, (_, readable))| {
            readable.get(&shard).is_some_and(|range| range.contains(&at))
        });
        let mut nodes: Vec<NodeId> = able.map(|(node, _)| *node).collect();
        nodes.sort_by_key(|node| {
            (*node != self.node, !self.router.cache().are_near(*node, self.node))
        });
        nodes
    }
}

impl Transaction {
    /// Whether [`TxnSource::begin_stale`] has begun it.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Returns the node that a stale transaction asks first for the rows of a shard, unless that is the leader.
    pub(super) fn stale_reader(&self, shard: ShardId) -> Option<NodeId> {
        let at = self.is_stale.then(|| self.read_timestamp())?;
        self.source.readers(shard, at).first().copied()
    }

    /// Sends a read without locks to a replica that has the timestamp, or else to the leader.
    pub(super) async fn ask_stale(
        &self,
        shard: ShardId,
        body: RequestBody,
    ) -> Result<ShardResponse, TxnError> {
        let read = match body.clone() {
            RequestBody::Get(body) => StaleRead::Get(body),
            RequestBody::Scan(body) => StaleRead::Scan(body),
            RequestBody::Block(body) => StaleRead::Block(body),
            _ => return self.source.ask(shard, body).await, // only a leader serves it
        };
        for node in self.source.readers(shard, self.read_timestamp()) {
            match self
                .source
                .router
                .ask_replica(node, shard, RequestBody::Stale(read.clone()))
                .await
            {
                Some(Ok(response)) => return Ok(response),
                Some(Err(ReplicaError::TooOld)) => return Err(TxnError::TooOld),
                Some(Err(_)) | None => {}
            }
        }
        if self.source.lacks_majority() && !self.source.router.cache().map().is_retired(shard) {
            return Err(TxnError::Unavailable(format!(
                "no replica of {shard} with this state is reachable"
            )));
        }
        self.source.ask(shard, body).await
    }
}
