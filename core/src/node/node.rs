//! The type [`Node`]: processes inputs and returns their effects.
//!
//! [`Node::handle`] runs all tasks that the input wakes until each of them waits. The returned iterator borrows the
//! node, so the shell cannot pass another input before it has taken all effects.
//!
//! # Invariants
//!
//! * No message is sent before the new incarnation is durable.
//! * After `Effect::Halt` the node ignores all inputs.

use std::rc::Rc;

use super::admin::{self, ClusterStatus};
use super::cells::publish;
use super::config::{CoreConfig, Seed};
use super::effect::{Effect, HaltReason};
use super::input::Input;
use super::outbox::OnDurable;
use super::sessions::{Sessions, api_server};
use super::shared::Shared;
use super::{boot, links, monitor, peers};
use crate::api::server::ApiServer;
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::id::{NodeId, SessionId, ShardId};
use shardforge_base::key::HashRange;
use shardforge_base::rng::Rng;
use shardforge_base::time::{Deadline, Mono, Now};
use shardforge_kv::knob;
use shardforge_kv::raft::RaftStatus;
use shardforge_kv::replica::replica::Replica;
use shardforge_kv::shard::topology::Topology;
use shardforge_kv::step::Stepper;
use shardforge_kv::storage::log::{AppendPlan, LogRecord, LogWriter};
use shardforge_kv::storage::port::StorageEvent;
use shardforge_kv::txn::inspector::Inspector;
use shardforge_sql::context::telemetry::Timed;

/// Segments of the log while disk space is low.
const SHORT_LOG_SEGMENTS: u64 = 2;

/// One node of a cluster. If it has [further cells](super::cells), this is its storage cell.
pub struct Node {
    shared: Rc<Shared>,
    stepper: Stepper,
    log: Option<LogWriter>,
    /// Functions to call when the log append with this ticket is durable, ordered by ticket.
    waiters: Vec<(u64, Vec<OnDurable>)>,
    sessions: Sessions,
    api: Rc<ApiServer>,
    seed: Seed,
    /// Whether tasks are ready to run that the last step did not reach.
    more: bool,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({}, {})", self.shared.me(), self.shared.incarnation.get())
    }
}

/// The effects of one input, in order. Builds for tests panic if some are left when this is dropped.
#[must_use = "all effects must be performed, in order"]
pub struct Effects<'a> {
    node: &'a mut Node,
}

impl std::fmt::Debug for Effects<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Effects of {:?}", self.node)
    }
}

impl Iterator for Effects<'_> {
    type Item = Effect;

    fn next(&mut self) -> Option<Effect> {
        self.node.shared.outbox.pop()
    }
}

impl Drop for Effects<'_> {
    fn drop(&mut self) {
        shardforge_kv::invariant!(
            self.node.shared.halted.get()
                || self.node.shared.outbox.is_empty()
                || std::thread::panicking(),
            "effects were dropped"
        );
    }
}

impl Node {
    /// Creates a node with the machine number of `id`. Its first input must be [`Input::Booted`].
    pub fn new(id: NodeId, config: CoreConfig, seed: Seed, now: Now) -> Self {
        let mut stepper = Stepper::new(Rng::stream(seed.0, "step"));
        stepper.advance(now);
        let shared = boot::shared(id, config, seed, stepper.handle().clone());
        shared.cells.register(&shared);
        Self {
            sessions: Sessions::new(
                shared.outbox.clone(),
                shared.step.clone(),
                Rc::clone(&shared.instance),
            ),
            api: api_server(shared.outbox.clone()),
            shared,
            stepper,
            log: None,
            waiters: Vec::new(),
            seed,
            more: false,
        }
    }

    /// Processes one input. The shell performs the returned effects, in order, before it passes the next input.
    pub fn handle(&mut self, now: Now, input: Input) -> Effects<'_> {
        if !self.shared.halted.get() {
            self.end_input(|| Mono::ZERO, |_, _| ());
            self.stepper.advance(now);
            let in_background = matches!(input, Input::BackgroundTurn);
            self.route(now, input);
            let outcome = match in_background {
                true => self.stepper.run_background(now, knob::step_polls_max()),
                false => self.stepper.run_until_stalled(now, knob::step_polls_max()),
            };
            self.more = outcome.more;
            self.flush(now);
        }
        Effects { node: self }
    }

    /// Adds the time since the last input to the statements and commits that have ended in it. Passes their durations in seconds
    /// to `observe`. `now` is only called if there are any. Without this call, the input counts as having taken no time.
    #[inline]
    pub fn end_input(&self, now: impl FnOnce() -> Mono, observe: impl FnMut(Timed, f64)) {
        self.sessions.end_input(now, observe);
    }

    /// Returns when to pass [`Input::DeadlineReached`] if no other input arrives before.
    pub fn deadline(&self) -> Option<Deadline> {
        if self.shared.halted.get() {
            return None;
        }
        let timer = self.stepper.next_timer().map(|at| Deadline { at, reason: "timer" });
        let seal = self.log.as_ref().and_then(LogWriter::seal_due);
        let seal = seal.map(|at| Deadline { at, reason: "log seal" });
        timer.into_iter().chain(seal).min_by_key(|deadline| deadline.at)
    }

    /// Whether tasks can continue without another event. The shell passes [`Input::BackgroundTurn`] then, as soon as
    /// no other input waits.
    pub fn has_background(&self) -> bool {
        !self.shared.halted.get() && (self.more || self.stepper.has_background())
    }

    /// Returns the number of tasks that wait for the node's thread, and of large writes that wait for the storage.
    pub fn queue_lengths(&self) -> [usize; 2] {
        let writes = self.shared.txns.borrow().as_ref().map_or(0, |source| source.waiting_writes());
        [self.shared.step.held_count(), writes]
    }

    /// Returns the state of the cluster as far as this node has it, without asking other nodes.
    pub fn status(&self) -> ClusterStatus {
        admin::known_status(&self.shared)
    }

    /// Whether the shell should read more from a client. If not, it checks again a little later.
    pub fn wants_input(&self, session: SessionId) -> bool {
        self.sessions.wants_input(session)
    }

    /// Returns this node's id.
    pub fn id(&self) -> NodeId {
        self.shared.me()
    }

    /// Returns the newest topology that this node has, for the simulator's checks.
    pub fn topology(&self) -> Rc<Topology> {
        self.shared.topology()
    }

    /// Returns the hashes of a data shard, for the simulator's checks.
    pub fn hashes(&self, shard: ShardId) -> Option<HashRange> {
        let inherited =
            self.shared.host(shard).and_then(|host| host.machine.machine.inherited_hashes());
        let mapped = || self.shared.txns.borrow().as_ref()?.router().cache().map().hashes(shard);
        inherited.or_else(mapped).filter(|_| shard != SYSTEM_SHARD)
    }

    /// Whether a replica leads its shard and serves requests, for the simulator's checks.
    pub fn is_serving(&self, shard: ShardId) -> bool {
        self.shared.host(shard).is_some_and(|host| host.replica.is_serving())
    }

    /// Returns the replica of a shard, for the simulator's checks.
    pub fn replica(&self, shard: ShardId) -> Option<Rc<Replica>> {
        self.shared.host(shard).map(|host| Rc::clone(&host.replica))
    }

    /// Whether the store of a shard waits for a repair, or is being removed without one.
    pub fn is_damaged(&self, shard: ShardId) -> bool {
        self.shared.host(shard).is_some_and(|host| host.store.condition.is_damaged())
            || self.shared.replicas.damaged.borrow().contains(&shard)
    }

    /// Returns the Raft state of each replica, for the simulator's checks.
    pub fn raft_status(&self) -> Vec<(ShardId, RaftStatus)> {
        let hosts = self.shared.all_hosts();
        hosts.iter().map(|host| (host.shard, host.group.status())).collect()
    }

    /// Returns the Raft states that differ from those that `seen` returns, for the simulator's checks.
    pub fn raft_changes<'a>(
        &self,
        seen: impl Fn(ShardId) -> Option<&'a RaftStatus>,
    ) -> Vec<(ShardId, RaftStatus)> {
        let hosts = self.shared.hosts.borrow();
        let news = hosts
            .values()
            .filter(|host| seen(host.shard).is_none_or(|old| host.group.has_changed(old)));
        news.map(|host| (host.shard, host.group.status())).collect()
    }

    /// Returns the term of a replica's log entry, for the simulator's checks. `None` if the replica does not have it.
    pub fn term_at(&self, shard: ShardId, index: u64) -> Option<u64> {
        self.shared.host(shard)?.group.term_at(index)
    }

    /// Whether a replica has a valid lease at `now` and so reads without a quorum, for the simulator's checks.
    pub fn reads_alone(&self, shard: ShardId, now: Mono) -> bool {
        self.shared.host(shard).is_some_and(|host| host.group.lease_valid(now))
    }

    /// Whether a replica is free to vote at `now`, for the simulator's checks.
    pub fn may_vote(&self, shard: ShardId, now: Mono) -> bool {
        self.shared.host(shard).is_some_and(|host| !host.group.keeps_promise(now))
    }

    /// Returns how many requests this node has sent to the shards of peers, without the periodic ones.
    pub fn sent_requests(&self) -> u64 {
        self.shared.calls.sent.get()
    }

    /// Passes the steps of this node to an inspector. Call it before the node opens its shards.
    pub fn set_inspector(&self, inspector: Rc<dyn Inspector>) {
        self.shared.outbox.inspector.get_or_init(|| inspector);
    }

    /// Whether a replica uses its store, for the simulator's checks. It does not while the store is detached or replaced.
    pub fn uses_store(&self, shard: ShardId) -> bool {
        self.shared.host(shard).is_some_and(|host| host.store.condition.generation().is_some())
    }

    /// Returns the kinds of state that a node without clients does not have, and whether this one has each.
    pub fn leftovers(&self) -> Vec<(&'static str, bool)> {
        let txns = self.shared.txns.borrow();
        let instance = self.shared.instance.borrow();
        let of_txns = txns.iter().flat_map(|source| source.leftovers());
        of_txns.chain(instance.iter().flat_map(|instance| instance.services.leftovers())).collect()
    }

    /// Returns the number of tasks and of calls in progress, for the simulator's checks.
    pub fn tasks_and_calls(&self) -> [usize; 2] {
        [self.shared.step.task_count(), self.shared.calls.count() + self.shared.cells.call_count()]
    }

    /// Returns the number of segments from the oldest needed entry of the log to its end.
    pub fn needed_segments(&self) -> u64 {
        self.log.as_ref().map_or(0, |log| log.segment_count())
    }

    /// Checks the invariants of all Raft groups.
    ///
    /// # Panics
    ///
    /// If one does not hold.
    pub fn check_invariants(&self) {
        for host in self.shared.all_hosts() {
            host.group.check_invariants();
        }
    }

    fn route(&mut self, now: Now, input: Input) {
        let shared = Rc::clone(&self.shared);
        match input {
            Input::Booted(image) => {
                let recovered = self.stepper.enter(|| boot::boot(&shared, image, self.seed));
                match recovered {
                    Ok(log) => self.log = Some(log),
                    Err(reason) => shared.halt(reason),
                }
            }
            Input::DeadlineReached | Input::BackgroundTurn => {}
            Input::PeerMessageReceived(frame) => {
                self.stepper.enter(|| peers::receive(&shared, frame, peers::Path::Direct));
            }
            Input::PeerMessageFailed(node) => {
                self.stepper.enter(|| peers::unreachable(&shared, node));
            }
            Input::CellMessagesReceived(batch) => {
                self.stepper.enter(|| shared.cells.receive(&batch))
            }
            Input::ApiRequested(token, request) => {
                self.api.request(shared.instance.borrow().clone(), token, *request)
            }
            Input::ApiDrained(token) => self.api.drained(token),
            Input::ApiFed(token, piece) => self.api.feed(token, piece),
            Input::ApiAbandoned(token) => self.api.abandon(token),
            Input::ClientConnected { .. }
            | Input::ClientRequested { .. }
            | Input::ClientPipelined { .. }
            | Input::ClientDrained { .. }
            | Input::ClientDisconnected { .. } => self.sessions.handle(input),
            Input::StorageCompleted(StorageEvent::Congested(is_congested)) => {
                shared.outbox.set_congested(is_congested);
            }
            Input::StorageCompleted(event) => self.storage_completed(event),
            Input::LogPersisted { ticket } => self.log_persisted(now, ticket),
            Input::LogFailed { reason, disk_full } => {
                let what = if disk_full { "the log's disk is full" } else { "log write failed" };
                shared.halt(HaltReason::Fenced(format!("{what}: {reason}")));
            }
            Input::SpaceMeasured(space) => shared.recovery.health.borrow_mut().space = space,
            Input::LoadMeasured(percent) => shared.leaders.load_percent.set(percent),
            Input::LogMeasured(segments) => *shared.segments.borrow_mut() = segments,
            Input::AuditBacklogChanged(is_full) => shared.audit_backlog.set(is_full),
            Input::LinkFallbackChanged { address, reason } => {
                shared.recovery.set_fallback(address, reason);
            }
            Input::Reconfigured(tuning) => monitor::reconfigure(&shared, *tuning),
            Input::OperatorRequested { token, request } => admin::handle(&shared, token, request),
        }
    }

    fn storage_completed(&self, event: StorageEvent) {
        let (token, error) = event.outcome();
        if let Some(error) = error {
            self.stepper.enter(|| monitor::storage_failed(&self.shared, &event, error));
            if let StorageEvent::WriteFailed(shard, _) = event {
                self.shared.outbox.inspect(|inspector| inspector.write_failed(shard));
            }
        }
        if let Some(token) = token {
            if let Some(began) = self.shared.outbox.end_timed_read(token) {
                let took = self.shared.step.now().mono.since(began);
                self.shared.recovery.health.borrow_mut().read_delay.record(took);
            }
            self.shared.outbox.answer(token, event);
        }
    }

    fn log_persisted(&mut self, now: Now, ticket: u64) {
        let Some(log) = &mut self.log else { return };
        self.shared.recovery.health.borrow_mut().persisted(now.mono, ticket);
        let retired = log.persisted(now.mono, ticket);
        self.shared.disk_watch.borrow_mut().durable_batch = log.durable();
        if !retired.is_empty() {
            shardforge_kv::mark!(SegmentsRetired);
            self.shared.outbox.push(Effect::RetireSegments(retired));
        }
        let durable = self.waiters.partition_point(|(of, _)| *of <= ticket);
        let waiters: Vec<_> = self.waiters.drain(..durable).flat_map(|(_, all)| all).collect();
        self.stepper.enter(|| waiters.into_iter().for_each(|waiter| waiter()));
    }

    /// Turns what the tasks have collected into effects: one log append, the frames for other nodes, and one group of
    /// replies for each client.
    fn flush(&mut self, now: Now) {
        // Append the collected records to the log. Their waiters run when the write is durable.
        let batch = self.shared.outbox.take_log();
        if let Some(log) = &mut self.log {
            let mut segments_max = None;
            if !batch.records.is_empty() {
                let plan = log.append(batch.records);
                self.waiters.push((plan.ticket, batch.waiters));
                Self::append(&self.shared, plan);
                segments_max = Some(log.segments_max());
            } else if let Some(plan) = log.seal(now.mono) {
                Self::append(&self.shared, plan);
            }
            // Free old segments by copying their live entries. A lack of space lowers the limit of segments.
            if self.shared.recovery.shortens_log.take() {
                segments_max = Some(SHORT_LOG_SEGMENTS);
                log.seal_again_if_freed();
            }
            if let Some(segments_max) = segments_max {
                for copies in stragglers(&self.shared, log, segments_max) {
                    let plan = log.rewrite(copies);
                    shardforge_kv::mark!(EntriesRewritten);
                    Self::append(&self.shared, plan);
                }
            }
        }

        // Send the messages for the other nodes, the session cells and the clients.
        links::flush(&self.shared);
        publish::flush(&self.shared);
        self.shared.outbox.flush_replies();
    }

    fn append(shared: &Shared, plan: AppendPlan) {
        let AppendPlan { ticket, writes, seal: _ } = plan;
        shared.recovery.health.borrow_mut().appended(shared.step.now().mono, ticket);
        shared.outbox.push(Effect::AppendLog { ticket, writes });
    }
}

/// Returns the log entries to write again so that the oldest segment can be removed. They belong to groups that write
/// rarely.
///
/// A group with many entries in the segment flushes its store instead if it can purge them afterwards. Nothing is
/// copied if the log is long because entries must be kept, for example for a node that is down. Copies would only
/// make it longer.
fn stragglers(
    shared: &Shared,
    log: &LogWriter,
    segments_max: u64,
) -> Vec<Vec<(ShardId, LogRecord)>> {
    let named = log.stragglers(segments_max);
    if named.is_empty() {
        return Vec::new();
    }
    let kept: usize = shared.all_hosts().iter().map(|host| host.group.status().log_bytes).sum();
    let copying_helps = kept as u64 <= segments_max * shared.config.segment_bytes / 2;
    let copied_bytes_max = shared.config.segment_bytes / 8;
    let mut copies = Vec::new();
    for straggler in named {
        let Some(host) = shared.host(straggler.group) else { continue };
        let keep = shared.config.log_keep_entries;
        if copied_bytes_max < straggler.bytes && straggler.first + keep <= host.applied_index() {
            host.flush_wanted.set(true);
            continue;
        }
        if !copying_helps {
            continue;
        }
        let bytes_max = usize::try_from(copied_bytes_max).unwrap_or(usize::MAX);
        let entries = host.group.entries(straggler.first, straggler.last, bytes_max);
        let records = entries.into_iter().map(|entry| (straggler.group, LogRecord::Entry(entry)));
        let mut records: Vec<_> = records.collect();
        if !records.is_empty() {
            // The record of their commit is removed with the old segments too.
            let applied = host.group.status().applied;
            records.extend(applied.map(|at| (straggler.group, LogRecord::Committed(at))));
            copies.push(records);
        }
    }
    copies
}
