//! A replica of one shard: entry point for requests, and the leader's volatile state.
//!
//! A new leader has no state of its predecessor beyond the replicated data. It first applies the no-op entry of its
//! term, then takes a new timestamp, `low_water`. All keys count as read at this timestamp. Each request stores the
//! term in which it began and checks it after every wait.
//!
//! # Invariants
//!
//! * No request is served before `low_water` is set.
//! * A read returns a result only if this replica was certainly the leader when it raised the timestamp cache.

use std::cell::Cell;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;

use super::advisory::AdvisoryState;
use super::catalog::CatalogWrites;
use super::catalog_lease::CatalogLeases;
use super::clocks::PeerClocks;
use super::closed::ClosedTimestamps;
use super::error::ReplicaError;
use super::fence::Fences;
use super::handover::Handover;
use super::horizon::{Reports, VERSIONS_TTL};
use super::intent::Intents;
use super::latch::Latches;
use super::liveness::Liveness;
use super::lock::LockTable;
use super::machine::Machine;
use super::oracle::Oracle;
use super::ports::{Consensus, OtherShards, StoreHandle};
use super::proposer::Proposer;
use super::read_lease::ReadLeases;
use super::request::{Grant, LockBody, RequestBody, ShardRequest, ShardResponse};
use super::sequencer::Sequencer;
use super::spill::SpillWatch;
use super::tscache::TsCache;
use crate::knob;
use crate::shard::split::CommitSample;
use crate::step::StepHandle;
use crate::step::event::Event;
use shardforge_base::id::{Incarnation, NodeId, SYSTEM_SHARD, ShardId, TxnId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// The components that a replica uses.
#[derive(Clone)]
pub struct ReplicaPorts {
    /// The replicated state machine.
    pub machine: Rc<Machine>,
    /// The Raft group.
    pub consensus: Rc<dyn Consensus>,
    /// The store.
    pub store: Rc<dyn StoreHandle>,
    /// Time and tasks.
    pub clock: StepHandle,
    /// The other shards: a new leader gets `low_water` from the oracle, and asks for outcomes of transactions.
    pub cluster: Rc<dyn OtherShards>,
}

/// Settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// Whether a lease proves leadership for reads. Otherwise each read needs a round of messages to a majority.
    pub lease: bool,
    /// Size of the row cache in bytes. 0 disables it.
    pub row_cache_bytes: usize,
    /// The nodes of `init`.
    pub nodes: Vec<NodeId>,
    /// How long old row versions remain for readers.
    pub versions_ttl: Duration,
    /// The wall clocks of the other members.
    pub clocks: Rc<PeerClocks>,
}

impl Default for ReplicaConfig {
    fn default() -> Self {
        Self {
            lease: true,
            row_cache_bytes: 16 << 20,
            nodes: Vec::new(),
            versions_ttl: VERSIONS_TTL,
            clocks: Rc::default(),
        }
    }
}

/// The leader's volatile state. It is replaced when the term changes.
#[derive(Default)]
pub(super) struct Leader {
    pub(super) term: u64,
    pub(super) serving: bool,
    /// Occurs when the new leader is ready or has failed to become ready.
    becoming_ready: Option<Event>,
    pub(super) tscache: TsCache,
    /// Commit timestamps must be above it. At least the shard's threshold, also if that is only proposed.
    pub(super) closed: Timestamp,
    pub(super) locks: LockTable,
    pub(super) fences: Fences,
    pub(super) oracle: Option<Oracle>,
    /// Occurs when the oracle's limit has been raised.
    pub(super) extending: Option<Event>,
    /// Occurs when the running proposal of a topology has ended.
    pub(super) storing_topology: Option<Event>,
    /// Occurs when the catalog change that delays other timestamps has been evaluated.
    pub(super) hold_over: Option<Event>,
    pub(super) catalog_changes: u64,
    pub(super) catalog_writes: CatalogWrites,
    pub(super) catalog_leases: CatalogLeases,
    pub(super) read_leases: ReadLeases,
    /// The recalls that the system shard has served in this term.
    pub(super) lease_recalls: u64,
    /// The answer to the last of them. Its timestamp is above those of all earlier lease epochs.
    pub(super) last_recall: Option<Grant>,
    pub(super) liveness: Liveness,
    /// Whether a task looks for prepared transactions without a reported outcome.
    pub(super) watches_prepared: bool,
    /// When to ask next which committed transactions are settled in their other shards.
    pub(super) clean_at: Mono,
    /// When the leader finds out the outcome of each prepared transaction itself.
    pub(super) reports_due: BTreeMap<TxnId, Mono>,
    pub(super) advisory: AdvisoryState,
    pub(super) sequencer: Sequencer,
    pub(super) reports: Reports,
    pub(super) spills: SpillWatch,
    /// All commits of earlier leaders are below this timestamp.
    pub(super) began: Timestamp,
    /// Followers may read up to this timestamp, so commits must be above it.
    pub(super) promised: Timestamp,
    pub(super) commits: CommitSample,
}

impl Leader {
    /// Returns the lowest timestamp at which any transaction may commit.
    pub(super) fn commit_floor(&self) -> Timestamp {
        self.tscache.low_water().max(self.closed.max(self.promised).next())
    }
}

/// A replica of one shard.
pub struct Replica {
    me: Weak<Self>,
    pub(super) ports: ReplicaPorts,
    pub(super) config: ReplicaConfig,
    pub(super) leader: RefCell<Leader>,
    pub(super) latches: Latches,
    /// Returns whether the flushes of the store lag far behind its writes.
    is_backlogged: OnceCell<Box<dyn Fn() -> bool>>,
    pub(super) proposer: RefCell<Proposer>,
    /// The newest incarnation of each node, and the time of its last heartbeat. Followers record it too, because the
    /// next leader of the system shard needs it.
    pub(super) lives: RefCell<BTreeMap<NodeId, (Incarnation, Mono)>>,
    /// The last incarnation of each node that is known to have ended.
    pub(super) over: RefCell<BTreeMap<NodeId, Incarnation>>,
    pub(super) handover: Handover,
    pub(super) closed: Cell<ClosedTimestamps>,
}

impl Replica {
    /// Creates a replica. It serves requests once its group has made it the leader.
    pub fn new(ports: ReplicaPorts, config: ReplicaConfig) -> Rc<Self> {
        Rc::new_cyclic(|me| Self {
            me: me.clone(),
            ports,
            config,
            leader: RefCell::default(),
            latches: Latches::default(),
            is_backlogged: OnceCell::new(),
            proposer: RefCell::default(),
            lives: RefCell::default(),
            over: RefCell::default(),
            handover: Handover::default(),
            closed: Cell::default(),
        })
    }

    /// Returns the memory of the row cache, in bytes.
    pub fn cached_bytes(&self) -> usize {
        self.ports.machine.newest().borrow().bytes()
    }

    /// Changes the size limit of the row cache. Call it repeatedly, because each call evicts only a part.
    pub fn set_cache_bytes(&self, bytes_max: usize) {
        self.ports.machine.newest().borrow_mut().resize(bytes_max);
    }

    /// Sets the function that returns whether the flushes of the store lag far behind its writes.
    pub fn watch_backlog(&self, is_backlogged: Box<dyn Fn() -> bool>) {
        self.is_backlogged.get_or_init(|| is_backlogged);
    }

    /// Delays a batch of a large write while the store has a backlog. Otherwise the store would stop all writes.
    pub(super) async fn throttle(&self, bytes: usize) {
        let clock = &self.ports.clock;
        let full = knob::throttle_full_bytes();
        let until = clock.now().mono + knob::throttle_max() * bytes.min(full) as u32 / full as u32;
        while clock.now().mono < until && self.is_backlogged.get().is_some_and(|is_so| is_so()) {
            clock.sleep_until(until.min(clock.now().mono + knob::leader_retry_pause())).await;
        }
    }

    pub(super) fn me(&self) -> Option<Rc<Self>> {
        self.me.upgrade()
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.ports.machine.shard()
    }

    /// Returns the replicated state machine.
    pub fn machine(&self) -> &Rc<Machine> {
        &self.ports.machine
    }

    /// Serves a request. Dropping the future ends its waits, but not a proposal in flight.
    pub fn serve(
        self: Rc<Self>,
        request: Rc<ShardRequest>,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, ReplicaError>> {
        Box::pin(async move { self.answer(&request).await })
    }

    /// Serves a request that needs no wait: a read of a cached row, or a timestamp. Returns `None` if it would have
    /// to wait; use [`Self::serve`] then.
    pub fn try_serve(&self, request: &ShardRequest) -> Option<Result<ShardResponse, ReplicaError>> {
        let term = self.certain_term(request.shard)?;
        match &request.body {
            RequestBody::Get(body) => self.try_get(term, body),
            RequestBody::Lock(body) => self.try_lock_in_order(term, body),
            RequestBody::Claim(body) => self.try_claim_entry(term, body),
            RequestBody::Timestamp(body) => self.try_timestamps(term, body).map(Ok),
            // All others wait for locks or for the log.
            _ => None,
        }
    }

    /// Returns the current term if this replica has a valid lease and is ready, and the shard is its own.
    pub(super) fn certain_term(&self, shard: ShardId) -> Option<u64> {
        if shard != self.shard() {
            return None;
        }
        let term = self.led_term().filter(|term| self.serves(*term))?;
        self.has_lease().then_some(term)
    }

    async fn answer(&self, request: &ShardRequest) -> Result<ShardResponse, ReplicaError> {
        if request.shard != self.shard() {
            return Err(ReplicaError::Refused(format!("{} is not here", request.shard)));
        }

        let body = match &request.body {
            RequestBody::Early(read) => match &**read {
                RequestBody::Scan(body) => {
                    return Ok(self.unless_lost(body.txn, Box::pin(self.scan(body, true)).await?));
                }
                RequestBody::Get(body) | RequestBody::Lock(LockBody { read: body, .. }) => {
                    Box::pin(self.check_newest(body)).await.map(|()| &**read)?
                }
                _ => return Err(ReplicaError::Refused("this request cannot be early".to_owned())),
            },
            body => body,
        };
        match body {
            RequestBody::Get(body) => Ok(self.unless_lost(body.txn, self.get(body).await?)),
            RequestBody::Lock(body) => {
                let term = self.enter().await?;
                let answers = match body.after_busy {
                    None => self.lock_in_order(term, body).await?,
                    Some(count) => Box::pin(self.lock_after_busy(term, body, count)).await?,
                };
                Ok(self.unless_lost(body.read.txn, ShardResponse::Locks(answers)))
            }
            RequestBody::BeginAndGet { read, target, catalog_version } => {
                Box::pin(self.begin_and_get(read, *target, *catalog_version)).await
            }
            RequestBody::Scan(body) => {
                Ok(self.unless_lost(body.txn, self.scan(body, false).await?))
            }
            RequestBody::Stale(read) => Box::pin(self.read_stale(read)).await,
            RequestBody::Block(body) => {
                Ok(self.unless_lost(body.txn, Box::pin(self.read_block(body)).await?))
            }
            RequestBody::WrittenKeys(body) => Box::pin(self.written_keys(body, None)).await,
            RequestBody::WrittenSince(arguments) => {
                Box::pin(self.written_keys(&arguments.0, Some(arguments.1))).await
            }
            RequestBody::History(body) => Box::pin(self.history(body)).await,
            RequestBody::WriteTimes(body) => Box::pin(self.write_times(body)).await,
            RequestBody::Claim(body) => {
                Ok(self.unless_lost(body.locks.txn, Box::pin(self.claim(body)).await?))
            }
            RequestBody::ScanClaimed(body) => {
                Ok(self.unless_lost(body.txn, Box::pin(self.scan_claimed(body)).await?))
            }
            RequestBody::Commit(body) => self.commit(body).await,
            RequestBody::Spill(body) => Box::pin(self.spill(body)).await,
            RequestBody::Resolve(body) => self.resolve(body).await,
            RequestBody::Settle(body) => self.settle(body).await,
            RequestBody::PreparedUser(table) => self.prepared_user(*table).await,
            RequestBody::LockTable(body) => Box::pin(self.serve_table_lock(body)).await,
            RequestBody::OldestPrepared => self.oldest_prepared().await,
            RequestBody::Refresh(body) => self.refresh(body).await,
            RequestBody::Ingest(body) => self.ingest(body).await,
            RequestBody::Timestamp(body) => self.timestamps(body).await,
            RequestBody::HoldAndLock(both) => Box::pin(self.hold_and_lock(&both.0, &both.1)).await,
            RequestBody::Lease(body) => Box::pin(self.lease(body)).await,
            RequestBody::RecallLeases(epoch) => Box::pin(self.end_lease_epoch(*epoch)).await,
            RequestBody::PlaceFence(body) => self.place_fence(body).await,
            RequestBody::Beat(body) => self.beat(body).await,
            RequestBody::Advisory(body) => self.advisory(body).await,
            RequestBody::AdvisoryReported { node, term } => self.node_reported(*node, *term).await,
            RequestBody::ReserveNotifications { txn, held } => {
                self.reserve_notifications(*txn, *held).await
            }
            RequestBody::PublishNotifications(batch) => self.publish_notifications(batch).await,
            RequestBody::FollowNotifications { after } => self.follow_notifications(*after).await,
            RequestBody::Scrub(order) => {
                self.order_scrub(*order).await.map(|()| ShardResponse::Done)
            }
            RequestBody::CatalogWrites { after, up_to } => {
                self.catalog_writes(*after, *up_to).await
            }
            RequestBody::Horizon(body) => self.horizon(body).await,
            RequestBody::ClockHistory => Box::pin(self.clock_history()).await,
            RequestBody::Topology(next) => Box::pin(self.topology(next.as_deref())).await,
            RequestBody::RaiseThreshold { up_to, all } => {
                self.raise_threshold(*up_to, *all).await.map(|()| ShardResponse::Done)
            }
            body => {
                self.enter().await?;
                self.answer_at_once(body)
            }
        }
    }

    /// Serves a request that changes or reads only the leader's volatile state.
    fn answer_at_once(&self, body: &RequestBody) -> Result<ShardResponse, ReplicaError> {
        let now = self.ports.clock.now().mono;
        match body {
            RequestBody::Release { txn } => {
                self.coordinator_gone(*txn);
                self.abort_spill(*txn);
                let mut leader = self.leader.borrow_mut();
                leader.locks.release(*txn);
                leader.tscache.reservations.release(*txn);
                leader.advisory.release(*txn);
                leader.fences.release(*txn);
                Ok(ShardResponse::Done)
            }
            RequestBody::ReleaseSince { txn, since } => {
                self.leader.borrow_mut().locks.release_since(*txn, *since);
                Ok(ShardResponse::Done)
            }
            RequestBody::Unlock { txn, locks } => {
                self.leader.borrow_mut().locks.give_back(*txn, locks);
                Ok(ShardResponse::Done)
            }
            RequestBody::Unchanged { txn, keys } => {
                self.leader.borrow_mut().locks.mark_unchanged(*txn, keys);
                Ok(ShardResponse::Done)
            }
            RequestBody::ReleaseDescriptors { txn, keys } => {
                self.leader.borrow_mut().locks.release_some(*txn, keys, Default::default());
                Ok(ShardResponse::Done)
            }
            RequestBody::Keep { txns } => {
                self.keep_prepared(txns, now);
                let mut leader = self.leader.borrow_mut();
                leader.locks.keep(txns, now);
                leader.fences.keep(txns, now);
                leader.spills.keep(txns, now);
                Ok(ShardResponse::Done)
            }
            RequestBody::CoordinatorDead { node, incarnation } => {
                self.coordinator_dead(*node, *incarnation);
                Ok(ShardResponse::Done)
            }
            RequestBody::Waits { txn, blockers, shard } => {
                self.leader.borrow_mut().locks.wait_elsewhere(*txn, blockers, Some(*shard))?;
                Ok(ShardResponse::Done)
            }
            RequestBody::Blockers { txn } => {
                Ok(ShardResponse::Users(self.leader.borrow().locks.blockers_of(*txn)))
            }
            RequestBody::Link { txn, session } => {
                self.leader.borrow_mut().locks.link(*txn, *session);
                Ok(ShardResponse::Done)
            }
            _ => Err(ReplicaError::Refused(
                "this request is served by a node, not by a shard".to_owned(),
            )),
        }
    }

    /// Records that this and all earlier incarnations of a node have ended, and releases the locks of their
    /// transactions.
    pub fn coordinator_dead(&self, node: NodeId, incarnation: Incarnation) {
        let mut over = self.over.borrow_mut();
        let last_ended = over.entry(node).or_default();
        *last_ended = incarnation.max(*last_ended);
        drop(over);
        self.leader.borrow_mut().locks.coordinator_dead(node, incarnation);
    }

    /// Records a heartbeat of a node, and releases the locks of its earlier incarnations. If this replica becomes the
    /// leader of the system shard, it watches these nodes.
    pub fn life_heard(&self, node: NodeId, incarnation: Incarnation) {
        let before = self.lives.borrow().get(&node).map(|(before, _)| *before);
        let now = self.ports.clock.now().mono;
        if before <= Some(incarnation) {
            self.lives.borrow_mut().insert(node, (incarnation, now));
        }
        if before < Some(incarnation) {
            let earlier = Incarnation(incarnation.0.saturating_sub(1));
            self.coordinator_dead(node, earlier);
        }
    }

    /// To be called when the group's leader or term may have changed. A new leader starts to become ready. Requests
    /// that wait at a former leader fail with [`ReplicaError::NotLeader`].
    pub fn leadership_changed(&self) {
        match self.led_term() {
            Some(term) => {
                let known = self.leader.borrow().term == term;
                if !known {
                    self.start_term(term);
                }
            }
            None => self.reset_leader(0),
        }
    }

    /// Whether this replica is the leader and ready.
    pub fn is_serving(&self) -> bool {
        self.led_term().is_some_and(|term| self.serves(term))
    }

    /// Returns the number of keys that are locked or waited for.
    #[cfg(test)]
    pub fn locks_len(&self) -> usize {
        self.leader.borrow().locks.len()
    }

    /// Returns the number of prepared transactions.
    #[cfg(test)]
    pub fn prepared_len(&self) -> usize {
        self.ports.machine.with_intents(|intents| intents.prepared().len())
    }

    /// Returns the number of latched keys.
    #[cfg(test)]
    pub fn latches_len(&self) -> usize {
        self.latches.len()
    }

    /// Returns the time of each node's last heartbeat. Empty unless this replica leads the system shard.
    pub fn last_heard(&self) -> Vec<(NodeId, shardforge_base::time::Mono)> {
        self.leader.borrow().liveness.last_heard().collect()
    }

    /// Returns the current term if this replica is its leader.
    pub(super) fn led_term(&self) -> Option<u64> {
        let consensus = &self.ports.consensus;
        let serving = consensus.is_serving_leader();
        (serving && self.retired().is_none()).then(|| consensus.term())
    }

    /// Returns the term in which this replica leads. Waits for a short time if the leader is not ready yet.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::NotLeader`] if it does not lead, [`ReplicaError::NotReady`] if the leader does not become
    /// ready in time.
    pub(super) async fn enter(&self) -> Result<u64, ReplicaError> {
        let Some(term) = self.led_term() else {
            self.reset_leader(0);
            return Err(self.not_leader());
        };
        if self.serves(term) {
            return Ok(term);
        }
        if let Some(successor) = self.handover.successor_in(term) {
            return Err(ReplicaError::NotLeader { hint: Some(successor) });
        }
        if self.ports.machine.frozen().is_some() {
            return Err(ReplicaError::NotReady);
        }
        let event = self.start_term(term);
        let until = self.ports.clock.now().mono + knob::leader_ready_wait();
        // Both ends of the wait lead to the same check.
        let _ = self.ports.clock.timeout_at(until, event.wait()).await;
        if self.serves(term) { Ok(term) } else { Err(ReplicaError::NotReady) }
    }

    fn serves(&self, term: u64) -> bool {
        let leader = self.leader.borrow();
        leader.term == term
            && leader.serving
            && self.handover.successor_in(term).is_none()
            && self.ports.machine.frozen().is_none()
    }

    /// Returns the error for a request that cannot be served here, with the probable leader. If this replica was
    /// elected and has not applied its no-op entry yet, the request should be repeated here.
    pub(super) fn not_leader(&self) -> ReplicaError {
        if let Some(split) = self.retired() {
            return ReplicaError::Retired(split);
        }
        let consensus = &self.ports.consensus;
        match consensus.leader() {
            Some(_) if consensus.leads() => ReplicaError::NotReady,
            hint => ReplicaError::NotLeader { hint },
        }
    }

    /// Checks after a wait that this replica still leads in `term`.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::NotLeader`] or [`ReplicaError::NotReady`] if it does not.
    pub(super) fn still(&self, term: u64) -> Result<(), ReplicaError> {
        let goes_on = self.led_term() == Some(term) && self.serves(term);
        if goes_on { Ok(()) } else { Err(self.not_leader()) }
    }

    /// Proves that no other replica was the leader at the time of the call, with the lease or a round of messages to
    /// a majority.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::NotLeader`] or [`ReplicaError::NotReady`] if that fails.
    pub(super) async fn confirm(&self, term: u64) -> Result<(), ReplicaError> {
        if !self.has_lease() {
            self.ports.consensus.read_index().await?;
        }
        self.still(term)
    }

    pub(super) fn has_lease(&self) -> bool {
        let now = self.ports.clock.now().mono;
        self.config.lease && self.ports.consensus.lease_valid(now)
    }

    /// Replaces the leader's state by an empty one for `term`, unless it is of this term already. Requests that wait
    /// for the old state fail.
    pub(super) fn reset_leader(&self, term: u64) {
        if self.leader.borrow().term == term {
            return;
        }
        let mut old = self.leader.replace(Leader {
            term,
            locks: self.inherited_locks(term),
            ..Leader::default()
        });
        let events = [
            old.becoming_ready.take(),
            old.extending.take(),
            old.hold_over.take(),
            old.storing_topology.take(),
            old.read_leases.recalling.take(),
        ];
        events.into_iter().flatten().for_each(|event| event.set());
        for sender in old.locks.abandon() {
            let _ = sender.send(Err(self.not_leader()));
        }
        self.ports.machine.newest().borrow_mut().stop();
        self.ports.machine.with_intents(Intents::wake_all);
    }

    /// Starts to make this replica ready as the leader of `term`. The returned event occurs when the attempt has ended.
    fn start_term(&self, term: u64) -> Event {
        self.reset_leader(term);
        let event = {
            let mut leader = self.leader.borrow_mut();
            if let Some(event) = &leader.becoming_ready {
                return event.clone();
            }
            let event = Event::default();
            leader.becoming_ready = Some(event.clone());
            event
        };
        if let Some(me) = self.me() {
            self.ports.clock.spawn_detached(me.become_ready(term));
        }
        event
    }

    /// Sets `low_water`, after which the leader is ready.
    async fn become_ready(self: Rc<Self>, term: u64) {
        let low_water = if self.shard() == SYSTEM_SHARD {
            self.open_oracle(term).await
        } else {
            self.ports.cluster.recall_leases(u64::MAX).await.ok()
        };
        if low_water.is_none() {
            let until = self.ports.clock.now().mono + knob::leader_retry_pause();
            self.ports.clock.sleep_until(until).await;
        }
        let event = {
            let mut leader = self.leader.borrow_mut();
            if leader.term != term {
                return; // the event was set when the term ended
            }
            if let Some(low_water) = low_water {
                leader.tscache = TsCache::new(low_water);
                leader.closed = self.ports.machine.threshold();
                leader.began = low_water;
                leader.serving = true;
            }
            leader.becoming_ready.take()
        };
        let mut newest = self.ports.machine.newest().borrow_mut();
        let bytes_max = newest.bytes_max().unwrap_or(self.config.row_cache_bytes);
        newest.start(bytes_max);
        drop(newest);
        if low_water.is_some() && !self.ports.machine.with_intents(|intents| intents.is_empty()) {
            self.watch_prepared(term);
        }
        self.watch_spills(term);
        if let Some(event) = event {
            event.set();
        }
        // An idle shard gets no request that would try again, and its moves and scrubs need a ready leader.
        if low_water.is_none() && self.led_term() == Some(term) {
            self.start_term(term);
        }
    }
}
