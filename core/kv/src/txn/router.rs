//! Sends requests to shard leaders: leader cache, redirects, retries and deadlines.
//!
//! A request that may run twice is repeated until the deadline. Other requests are repeated only if a node has
//! definitely refused them; otherwise the result is [`SendError::Lost`].
//!
//! A single node waits for each response without a time limit. A disk that does not sync stops the node.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::ports::{CallError, ShardCalls};
use crate::knob;
use crate::replica::error::{Disposition, ReplicaError};
use crate::replica::range_cache::RowRef;
use crate::replica::request::{
    KeyRead, RequestBody, ShardRequest, ShardResponse, SpanRead, StoredVersion, TxnRef,
};
use crate::shard::cache::ShardCache;
use crate::shard::map::{FIRST_EPOCH, Succession};
use crate::shard::split::Split;
use crate::step::StepHandle;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId};
use shardforge_base::key::{Key, Span};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::trace::{StepLog, TracedStep};

/// The throughput that the first attempt of a large request expects, in bytes per millisecond. Each loss halves it.
pub(super) const BYTES_PER_MS: usize = 4 << 10;

/// Why a request was not executed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum SendError {
    /// The shard returned an error for the transaction.
    Refused(ReplicaError),
    /// No leader executed the request before the deadline. It has certainly no effect.
    Unavailable,
    /// The request may or may not have been executed.
    Lost,
}

/// Whether a request may be executed twice.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Repeat {
    /// It may. Send it again after any failure.
    Freely,
    /// It may not. Send it again only after a definite refusal.
    AfterRefusal,
}

/// Sends requests to the leaders of shards.
pub struct Router {
    node: NodeId,
    calls: Rc<dyn ShardCalls>,
    clock: StepHandle,
    cache: Rc<ShardCache>,
    /// The steps of the session that is being polled, if the node traces.
    steps: RefCell<Option<Rc<StepLog>>>,
}

/// A request of a traced statement. It is recorded when it ends.
struct OpenStep<'a>(&'a Router, Rc<StepLog>, (&'static str, ShardId, Mono));

impl Drop for OpenStep<'_> {
    fn drop(&mut self) {
        let Self(router, log, (name, shard, began)) = self;
        log.add(TracedStep {
            name,
            target: Some((*shard, router.cache.leader(*shard))),
            times: [*began, router.clock.now().mono],
        });
    }
}

impl Router {
    /// Creates the router of `node`.
    pub fn new(
        node: NodeId,
        calls: Rc<dyn ShardCalls>,
        clock: StepHandle,
        cache: Rc<ShardCache>,
    ) -> Self {
        Self { node, calls, clock, cache, steps: RefCell::default() }
    }

    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// Returns the cached shard map and leaders.
    pub fn cache(&self) -> &Rc<ShardCache> {
        &self.cache
    }

    /// Returns the clock, which also starts tasks.
    pub fn clock(&self) -> &StepHandle {
        &self.clock
    }

    /// See [`ShardCalls::is_single_node`].
    pub(super) fn is_single_node(&self) -> bool {
        self.calls.is_single_node()
    }

    /// Sends a request to the leader of a shard and returns the response.
    ///
    /// # Errors
    ///
    /// [`SendError`] if the shard refuses the request or does not answer in time.
    pub async fn send(
        &self,
        shard: ShardId,
        body: RequestBody,
        repeat: Repeat,
        deadline: Mono,
    ) -> Result<ShardResponse, SendError> {
        let _step = self.step(shard, &body);
        let request = request_to(shard, body);

        // First try the replica on this node.
        match self.send_here(&request) {
            Some(Ok(response)) => return Ok(response),
            Some(Err(error)) => self.handle_refusal(shard, self.node, error, repeat)?,
            None => {}
        }
        let travel = Duration::from_millis((request.body.bytes() / BYTES_PER_MS) as u64);
        let request = Rc::new(request);
        let mut failures = 0;
        let mut losses = 0;
        loop {
            // Choose the target. After a split or a merge, the request goes to the successors of the shard.
            if self.cache.map().is_retired(shard) {
                return self.forward(shard, &request.body, deadline).await;
            }
            let now = self.clock.now().mono;
            let Some(to) = self.target(shard, failures) else {
                Box::pin(self.await_shard(shard, deadline)).await?;
                continue;
            };
            // Limit the time of one attempt, so that another node can be tried. A large request gets more time.
            let call = self.calls.call(to, request.clone());
            let answer = if self.is_single_node() {
                call.await
            } else {
                let guessed = repeat == Repeat::Freely && self.must_guess(shard);
                let until = now
                    + if guessed { knob::attempt_guess_timeout() } else { knob::attempt_timeout() }
                    + travel * (1 << losses.min(knob::travel_doublings_max()));
                self.clock
                    .timeout_at(until.min(deadline), call)
                    .await
                    .unwrap_or(Err(CallError::Lost))
            };
            // Update the leader cache from the answer. A lost request is repeated only if `repeat` allows it.
            match answer {
                Ok(response) => {
                    self.cache.set_leader(shard, to);
                    return Ok(response);
                }
                Err(CallError::Lost) => {
                    losses += 1;
                    self.cache.forget_leader(shard, to);
                    if repeat == Repeat::AfterRefusal {
                        return Err(SendError::Lost);
                    }
                }
                Err(CallError::NotSent) => self.cache.forget_leader(shard, to),
                Err(CallError::Refused(ReplicaError::Retired(split)))
                    if self.follow_split(shard, split) =>
                {
                    continue;
                }
                Err(CallError::Refused(error)) => {
                    if error == ReplicaError::NotReady
                        && (failures + 1).is_multiple_of(knob::attempts_unready_max())
                    {
                        self.cache.forget_leader(shard, to);
                    }
                    self.handle_refusal(shard, to, error, repeat)?;
                }
            }
            failures += 1;
            if deadline <= self.clock.now().mono {
                return Err(SendError::Unavailable);
            }
            // Follow a redirect at once, but only twice, because nodes may redirect to each other.
            let hinted = self.cache.leader(shard).is_some_and(|leader| leader != to);
            if !hinted || 2 < failures {
                let pause = self.clock.now().mono + backoff(failures);
                self.clock.sleep_until(pause.min(deadline)).await;
            }
        }
    }

    /// Records the requests that `poll` sends in `steps`.
    #[inline]
    pub fn tracing<T>(&self, steps: Option<&Rc<StepLog>>, poll: impl FnOnce() -> T) -> T {
        let before = steps.map(|steps| self.steps.replace(Some(Rc::clone(steps))));
        let polled = poll();
        if let Some(before) = before {
            self.steps.replace(before);
        }
        polled
    }

    /// Starts to time a request for the trace of the running statement. Returns `None` if the statement is not traced.
    fn step(&self, shard: ShardId, body: &RequestBody) -> Option<Box<OpenStep<'_>>> {
        let log = self.steps.borrow().clone().filter(|log| log.is_on.get())?;
        let name = match if let RequestBody::Early(read) = body { read } else { body } {
            RequestBody::Get(_) => "shard get",
            RequestBody::Scan(_) => "shard scan",
            RequestBody::Commit(_) => "shard commit",
            RequestBody::Refresh(_) => "shard refresh",
            RequestBody::Ingest(_) => "shard ingest",
            _ => "shard request",
        };
        Some(Box::new(OpenStep(self, log, (name, shard, self.clock.now().mono))))
    }

    /// Adds the split in a shard's refusal to the map. Returns whether the map has retired the shard.
    fn follow_split(&self, shard: ShardId, split: Split) -> bool {
        if split.parent == shard {
            self.cache.replace(Succession::Split(split));
        }
        self.cache.map().is_retired(shard)
    }

    /// Whether a request may go to the wrong node. Short attempts at the only replica would just add to its load.
    pub(super) fn must_guess(&self, shard: ShardId) -> bool {
        self.cache.leader(shard).is_none() && 1 < self.cache.replicas(shard).len()
    }

    /// Waits until the map has a shard with replicas, or its descendants. Another node may have a newer topology.
    pub(super) async fn await_shard(
        &self,
        shard: ShardId,
        deadline: Mono,
    ) -> Result<(), SendError> {
        while self.cache.replicas(shard).is_empty() && !self.cache.map().is_retired(shard) {
            if deadline <= self.clock.now().mono {
                return Err(SendError::Unavailable);
            }
            self.clock.sleep(backoff(u32::MAX)).await;
        }
        Ok(())
    }

    /// Sends a request once to a chosen replica. Returns `None` if there is no answer in time.
    pub(super) async fn ask_replica(
        &self,
        node: NodeId,
        shard: ShardId,
        body: RequestBody,
    ) -> Option<Result<ShardResponse, ReplicaError>> {
        match self
            .clock
            .timeout(
                knob::attempt_timeout(),
                self.calls.call(node, Rc::new(request_to(shard, body))),
            )
            .await
            .ok()?
        {
            Ok(response) => Some(Ok(response)),
            Err(CallError::Refused(error)) => Some(Err(error)),
            Err(CallError::Lost | CallError::NotSent) => None,
        }
    }

    /// Sends a request once to each other node that may run transactions. Returns the responses that arrive in time.
    pub(super) async fn ask_peers(&self, body: RequestBody, wait: Duration) -> Vec<ShardResponse> {
        let request = Rc::new(request_to(SYSTEM_SHARD, body));
        let peers = self.calls.nodes().into_iter().filter(|node| *node != self.node);
        let calls =
            peers.map(|node| self.clock.timeout(wait, self.calls.call(node, Rc::clone(&request))));
        futures_util::future::join_all(calls).await.into_iter().flatten().flatten().collect()
    }

    /// Sends a request to all nodes that may run transactions, and returns their responses. Repeats it until each node answers.
    pub(super) async fn ask_nodes(&self, body: RequestBody) -> Vec<ShardResponse> {
        let request = Rc::new(request_to(SYSTEM_SHARD, body));
        let ask = async |node| {
            // Skip a node that has stopped sending messages.
            while self.calls.nodes().contains(&node) {
                let until = self.clock.now().mono + knob::attempt_timeout();
                let call = self.calls.call(node, Rc::clone(&request));
                match self.clock.timeout_at(until, call).await.ok() {
                    Some(Ok(response)) => return Some(response),
                    None => {}
                    Some(Err(_)) => {
                        let pause = self.clock.now().mono + backoff(u32::MAX);
                        self.clock.sleep_until(pause).await;
                    }
                }
            }
            None
        };
        let all = futures_util::future::join_all(self.calls.nodes().into_iter().map(ask));
        all.await.into_iter().flatten().collect()
    }

    /// As [`Self::send`], without waiting. Returns `None` if the leader is on another node or would have to wait.
    pub(super) fn try_send(
        &self,
        shard: ShardId,
        body: RequestBody,
    ) -> Option<Result<ShardResponse, ReplicaError>> {
        self.send_here(&request_to(shard, body))
    }

    /// Returns the newest version of a key at or below `at`. Returns `None` if the leader is on another node or would
    /// have to wait.
    pub(super) fn try_read(
        &self,
        shard: ShardId,
        reader: TxnRef,
        key: &Key,
        at: Timestamp,
    ) -> Option<Option<StoredVersion>> {
        if self.cache.leader(shard) != Some(self.node) {
            return None;
        }
        self.calls.try_read(&KeyRead { shard, reader, key, at })
    }

    /// Scans a span, passes its rows to `visit` and returns the unread rest. Returns `None` if the leader is
    /// on another node or would have to wait.
    pub(super) fn try_scan(
        &self,
        read: &SpanRead<'_>,
        visit: &mut dyn FnMut(RowRef<'_>),
    ) -> Option<Option<Span>> {
        if self.cache.leader(read.shard) != Some(self.node) {
            return None;
        }
        self.calls.try_scan(read, visit)
    }

    /// Executes a request on this node. Returns `None` if this node is not the cached leader, or if it would have to wait.
    fn send_here(&self, request: &ShardRequest) -> Option<Result<ShardResponse, ReplicaError>> {
        let here = self.cache.leader(request.shard) == Some(self.node);
        if here { self.calls.try_call(request) } else { None }
    }

    /// Updates the cached leader after a refusal. Returns the error if the request must not be repeated here.
    fn handle_refusal(
        &self,
        shard: ShardId,
        to: NodeId,
        error: ReplicaError,
        repeat: Repeat,
    ) -> Result<(), SendError> {
        match error.disposition() {
            Disposition::RetryElsewhere => {
                if let ReplicaError::NotLeader { hint } = error {
                    match hint {
                        Some(leader) if leader != to => self.cache.set_leader(shard, leader),
                        Some(_) | None => self.cache.forget_leader(shard, to),
                    }
                }
                Ok(())
            }
            Disposition::AskAgain | Disposition::RefreshMap | Disposition::Report => {
                Err(SendError::Refused(error))
            }
            Disposition::Resolve if repeat == Repeat::Freely => Ok(()),
            Disposition::Resolve => Err(SendError::Lost),
        }
    }

    /// Returns the node to send a request to: the cached leader, or else one replica after the other, beginning with
    /// this node.
    fn target(&self, shard: ShardId, failures: u32) -> Option<NodeId> {
        if let Some(leader) = self.cache.leader(shard) {
            return Some(leader);
        }
        let replicas = self.cache.replicas(shard);
        let first = replicas.iter().position(|node| *node == self.node).unwrap_or(0);
        let turn = usize::try_from(failures).unwrap_or(0);
        replicas.get((first + turn) % replicas.len().max(1)).copied()
    }
}

/// Returns the pause after so many failed attempts.
fn backoff(failures: u32) -> Duration {
    knob::backoff_min() * (1 << failures.min(knob::backoff_doublings_max()))
}

fn request_to(shard: ShardId, body: RequestBody) -> ShardRequest {
    ShardRequest { shard, epoch: FIRST_EPOCH, body }
}
