//! Duties of the system shard's leader: grant timestamps, declare silent nodes dead, and store the topology.

use std::rc::Rc;

use super::command::Part;
use super::error::ReplicaError;
use super::oracle::{Granting, Oracle};
use super::proposer::Tail;
use super::replica::Replica;
use super::request::{
    BeatBody, GetBody, Grant, LockBody, LockTarget, RequestBody, ShardResponse, TimestampBody,
};
use crate::knob;
use crate::shard::topology::Topology;
use crate::step::event::Event;
use shardforge_base::format::ClusterVersion;
use shardforge_base::id::{NodeId, SYSTEM_SHARD};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// A catalog version or a lease epoch consists of the leader's term and, below this bit, a counter. So two leaders never return the
/// same version.
const TERM_SHIFT: u32 = 32;

impl Replica {
    pub(super) fn only_system(&self) -> Result<(), ReplicaError> {
        if self.shard() == SYSTEM_SHARD {
            return Ok(());
        }
        Err(ReplicaError::Refused("only the system shard serves this request".to_owned()))
    }

    /// Starts the oracle of a new leader. Returns the first timestamp that no earlier leader can have granted, or
    /// `None` if the leadership has ended.
    pub(super) async fn open_oracle(self: &Rc<Self>, term: u64) -> Option<Timestamp> {
        let limit = self.ports.machine.oracle_limit();
        // After a restart the node may not have adopted the newest topology yet.
        if let Some(topology) = self.ports.machine.topology() {
            let me = self.ports.consensus.leader();
            self.config.clocks.set_peers(topology.gateways().filter(|node| Some(*node) != me));
        }
        let now = self.ports.clock.now();
        let elected_at = now.mono;
        let clock_ms = self.config.clocks.majority(now).confirmed_ms();
        let (mut oracle, period) =
            Oracle::new(limit, &self.ports.machine.clock_history(), clock_ms, now.mono);
        let first = oracle.first_limit();
        let part =
            period.map_or(Part::OracleLimit(first), |period| Part::OraclePeriod(period, first));
        crate::mark!(OracleOpened, SYSTEM_SHARD);
        self.propose(term, part, Tail::default()).await.ok()?;
        oracle.extended(first);
        {
            let mut leader = self.leader.borrow_mut();
            if leader.term != term {
                return None;
            }
            leader.oracle = Some(oracle);
            leader.advisory.begin(self.ports.clock.now().mono);
            leader.sequencer = self.open_sequencer();
            // A node that stopped together with the former leader may never send a heartbeat to this one.
            let now = self.ports.clock.now().mono;
            for (node, (incarnation, heard)) in &*self.lives.borrow() {
                leader.liveness.expect(*node, *incarnation, *heard, now);
            }
            for node in self.gateways() {
                leader.catalog_leases.record(node, elected_at);
            }
        }
        self.ports.clock.spawn_detached(self.clone().judge_nodes(term));
        Some(limit.next())
    }

    /// Lets the oracle follow the clocks of a majority. It continues to grant timestamps while a new period is replicated.
    async fn follow_clocks(&self, term: u64) {
        let now = self.ports.clock.now();
        let clock_ms = self.config.clocks.majority(now).confirmed_ms();
        let compare = |oracle: &mut Oracle| {
            oracle.compare(now, &self.ports.machine.clock_history(), clock_ms)
        };
        let Some((period, jump_ms)) = self.with_oracle(term, compare).flatten() else { return };
        let limit = Timestamp::from_unix_ms(period.physical_ms + knob::oracle_ahead_ms());
        if self.propose(term, Part::OraclePeriod(period, limit), Tail::default()).await.is_ok() {
            self.with_oracle(term, |oracle| {
                oracle.extended(limit);
                oracle.jump(jump_ms);
            });
        }
    }

    /// Passes the oracle to a function. Returns `None` if the term has ended.
    fn with_oracle<T>(&self, term: u64, change: impl FnOnce(&mut Oracle) -> T) -> Option<T> {
        let leader = &mut *self.leader.borrow_mut();
        leader.oracle.as_mut().filter(|_| leader.term == term).map(change)
    }

    /// Returns the periods up to all timestamps that were granted before the request.
    pub(super) async fn clock_history(&self) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        self.confirm(self.enter().await?).await?;
        Ok(ShardResponse::ClockHistory(self.ports.machine.clock_history().clone()))
    }

    /// Returns the nodes that may run transactions.
    pub(super) fn gateways(&self) -> Vec<NodeId> {
        match self.ports.machine.topology() {
            Some(topology) => topology.gateways().collect(),
            None => self.config.nodes.clone(),
        }
    }

    /// Stores a topology if it is the next revision. Returns the newest one.
    pub(super) async fn topology(
        &self,
        next: Option<&Topology>,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        let term = self.enter().await?;
        let revision = self.ports.machine.topology().map_or(0, |stored| stored.revision);
        match next.filter(|next| next.revision == revision + 1) {
            Some(next) => {
                self.store_topology(term, next).wait().await;
                self.still(term)?;
            }
            None => self.confirm(term).await?,
        }
        let stored = self.ports.machine.topology();
        Ok(ShardResponse::Topology(stored.map(|stored| Box::new(Topology::clone(&stored)))))
    }

    /// Proposes a topology, unless a proposal is running. Only one of a revision can be stored, and the others would fill the log.
    /// The returned event occurs when that proposal has ended, also after a failure.
    fn store_topology(&self, term: u64, next: &Topology) -> Event {
        if let Some(running) = &self.leader.borrow().storing_topology {
            return running.clone();
        }
        let event = self.leader.borrow_mut().storing_topology.insert(Event::default()).clone();
        crate::mark!(TopologyProposed, SYSTEM_SHARD);
        if let Some(me) = self.me() {
            self.ports
                .clock
                .spawn_detached(me.propose_topology(term, Part::Topology(next.encode())));
        }
        event
    }

    async fn propose_topology(self: Rc<Self>, term: u64, part: Part) {
        // After a failure the callers get the stored topology, and try again.
        let is_stored = self.propose(term, part, Tail::default()).await.is_ok();
        let stored = self.ports.machine.topology().filter(|_| is_stored);
        if stored.is_some_and(|stored| ClusterVersion::TEST <= stored.version) {
            let _ = self.propose(term, Part::UpgradeTest, Tail::default()).await;
        }
        let mut leader = self.leader.borrow_mut();
        let is_same_term = leader.term == term;
        let event = leader.storing_topology.take_if(|_| is_same_term);
        drop(leader);
        event.inspect(Event::set);
    }

    /// Declares silent nodes dead and follows the clocks, until the term ends.
    async fn judge_nodes(self: Rc<Self>, term: u64) {
        loop {
            let until = self.ports.clock.now().mono + knob::liveness_check_every();
            self.ports.clock.sleep_until(until).await;
            let now = self.ports.clock.now().mono;
            let me = self.ports.consensus.leader();
            let dead = {
                let mut leader = self.leader.borrow_mut();
                if leader.term != term {
                    return;
                }
                leader.liveness.judge(now, me)
            };
            for (node, incarnation) in dead {
                let part = Part::NodeDead { node, incarnation };
                crate::mark!(NodeDeclaredDead, SYSTEM_SHARD, node);
                // If the leadership has ended, the next leader finds the same silence.
                let _ = self.propose(term, part, Tail::default()).await;
            }
            self.follow_clocks(term).await;
        }
    }

    /// Records a heartbeat. The response is how a node finds out that it was declared dead, because not every node
    /// applies that log entry.
    pub(super) async fn beat(&self, body: &BeatBody) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        let term = self.enter().await?;
        let now = self.ports.clock.now().mono;
        let mut leader = self.leader.borrow_mut();
        leader.liveness.hear(body.node, body.incarnation, now);
        let is_dead = Some(body.incarnation) <= self.ports.machine.dead(body.node);
        Ok(if is_dead { ShardResponse::DeclaredDead } else { ShardResponse::Led(term) })
    }

    pub(super) async fn timestamps(
        &self,
        body: &TimestampBody,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        if body.count == 0 || shardforge_base::limit::GRANT_COUNT_MAX < body.count {
            return Err(ReplicaError::Refused("invalid number of timestamps".to_owned()));
        }
        let term = self.enter().await?;

        // After an idle time, raise the oracle's limit first, so that the timestamps are close to the clock.
        let now = self.ports.clock.now().mono;
        let limit =
            self.leader.borrow().oracle.as_ref().and_then(|oracle| oracle.limit_after_pause(now));
        if let Some(limit) = limit {
            self.extend(term, limit).wait().await;
        }
        let _pause = match body.hold {
            Some(txn) => Some(Box::pin(self.revoke_catalog_leases(term, Some(txn.node))).await?),
            None => None,
        };
        loop {
            // Confirm the leadership before each attempt, because only the current leader may grant timestamps.
            self.confirm(term).await?;
            let now = self.ports.clock.now();
            let granting = {
                let mut leader = self.leader.borrow_mut();
                let Some(oracle) = &mut leader.oracle else { return Err(ReplicaError::NotReady) };
                oracle.grant(now, body.count, body.at_least, body.hold)
            };
            match granting {
                Granting::Granted(first) => {
                    if body.hold.is_some() {
                        crate::mark!(OracleHeld, SYSTEM_SHARD);
                        self.leader.borrow_mut().hold_over.get_or_insert_default();
                    }
                    self.extend_in_time(term);
                    return Ok(ShardResponse::Granted(self.grant_from(first, body, now.mono)));
                }
                // The timestamps would exceed the replicated limit. Raise it and try again.
                Granting::Extend(limit) => {
                    self.extend(term, limit).wait().await;
                    if self.ports.machine.oracle_limit() < limit {
                        return Err(ReplicaError::NotReady);
                    }
                }
                Granting::Held(until) => {
                    let event = self.leader.borrow().hold_over.clone().unwrap_or_default();
                    // Ask again in any case.
                    let _ = self.ports.clock.timeout_at(until, event.wait()).await;
                }
                Granting::Refused => {
                    return Err(ReplicaError::Refused(
                        "the requested timestamp is too far ahead".to_owned(),
                    ));
                }
            }
        }
    }

    /// Like [`Self::timestamps`] for one timestamp, for a leader with a valid lease. Returns `None` if it would have
    /// to wait.
    pub(super) fn try_timestamps(&self, term: u64, body: &TimestampBody) -> Option<ShardResponse> {
        if self.shard() != SYSTEM_SHARD || body.count != 1 || body.hold.is_some() {
            return None;
        }
        let now = self.ports.clock.now();
        let granting = {
            let mut leader = self.leader.borrow_mut();
            leader
                .oracle
                .as_mut()
                .filter(|oracle| oracle.limit_after_pause(now.mono).is_none())?
                .grant(now, body.count, body.at_least, None)
        };
        let Granting::Granted(first) = granting else { return None };
        self.extend_in_time(term);
        Some(ShardResponse::Granted(self.grant_from(first, body, now.mono)))
    }

    /// Gets a timestamp from the system shard and reads keys of this shard at it.
    pub(super) async fn begin_and_get(
        &self,
        read: &GetBody,
        target: Option<LockTarget>,
        catalog_version: u64,
    ) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        let grant = self.ask_oracle(TimestampBody::ONE).await?;
        if grant.catalog_version != catalog_version {
            return Ok(ShardResponse::Begun(grant, None));
        }
        // After an error the statement sends the read by itself, and can wait for locks.
        let txn = read.txn;
        let read = GetBody { at: grant.first, ..read.clone() };
        let response = match target {
            None => self.get(&read).await,
            Some(target) => {
                let body = LockBody::new(read, target);
                self.lock_in_order(term, &body).await.map(ShardResponse::Locks)
            }
        };
        let has_lost = self.has_lost_writes(txn);
        Ok(ShardResponse::Begun(grant, response.ok().filter(|_| !has_lost).map(Box::new)))
    }

    /// Grants timestamps, and then takes a lock without waiting. So the lock was held during the hold.
    pub(super) async fn hold_and_lock(
        &self,
        timestamps: &TimestampBody,
        lock: &GetBody,
    ) -> Result<ShardResponse, ReplicaError> {
        self.only_system()?;
        self.enter().await?;
        let grant = self.ask_oracle(*timestamps).await?;
        Ok(ShardResponse::Begun(grant, self.get(lock).await.ok().map(Box::new)))
    }

    /// Sends a request for timestamps to the leader of the system shard, which may be this replica.
    async fn ask_oracle(&self, body: TimestampBody) -> Result<Grant, ReplicaError> {
        match self.ports.cluster.ask(SYSTEM_SHARD, RequestBody::Timestamp(body)).await {
            Ok(ShardResponse::Granted(grant)) => Ok(grant),
            Ok(_) | Err(()) => Err(ReplicaError::NotReady),
        }
    }

    /// Completes a grant, with the catalog lease that its request asks for. A node that trusts no clock gives none.
    fn grant_from(&self, first: Timestamp, body: &TimestampBody, now: Mono) -> Grant {
        let leader = &mut *self.leader.borrow_mut();
        let holder = body.lease_for.filter(|_| self.config.lease);
        let term = leader.term << TERM_SHIFT;
        Grant {
            first,
            catalog_version: term + leader.catalog_changes,
            lease_epoch: term + leader.lease_recalls,
            has_lease: holder.is_some_and(|node| leader.catalog_leases.give(node, now)),
        }
    }

    fn extend_in_time(&self, term: u64) {
        let now = self.ports.clock.now();
        let limit = {
            let mut leader = self.leader.borrow_mut();
            if leader.extending.is_some() {
                return;
            }
            leader.oracle.as_mut().and_then(|oracle| oracle.wants_extension(now))
        };
        if let Some(limit) = limit {
            self.extend(term, limit);
        }
    }

    /// Raises the limit in a task of its own. The returned event occurs when the task has ended, also after a failure.
    fn extend(&self, term: u64, limit: Timestamp) -> Event {
        let event = {
            let mut leader = self.leader.borrow_mut();
            if let Some(event) = &leader.extending {
                return event.clone();
            }
            let event = Event::default();
            leader.extending = Some(event.clone());
            event
        };
        if let Some(me) = self.me() {
            self.ports.clock.spawn_detached(me.run_extension(term, limit));
        }
        event
    }

    async fn run_extension(self: Rc<Self>, term: u64, limit: Timestamp) {
        crate::mark!(OracleExtended, SYSTEM_SHARD);
        let result = self.propose(term, Part::OracleLimit(limit), Tail::default()).await;
        let event = {
            let mut leader = self.leader.borrow_mut();
            if leader.term != term {
                return; // the event was set when the term ended
            }
            if let (Ok(()), Some(oracle)) = (result, &mut leader.oracle) {
                oracle.extended(limit);
            }
            leader.extending.take()
        };
        if let Some(event) = event {
            event.set();
        }
    }
}
