//! A replica's interface to its raft group: settings, start, proposals, linearizable reads, leadership.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use openraft::impls::OneshotResponder;
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::{Config, Raft, SnapshotPolicy, StepDownPolicy};

use super::convert;
use super::error::{ProposeError, RaftError, ReadError};
use super::gate::VoteGate;
use super::lease::Acknowledgements;
use super::log::LogHandle;
use super::machine::MachineAdapter;
use super::message::StoredMembership;
use super::network::{Network, Peers};
use super::ports::{ApplyAnswer, Ports, RecoveredLog};
use super::purge::LogBudget;
use super::quiet::GroupActivity;
use super::snapshot_receiver::Incoming;
use super::status::LeaderState;
use super::timing::RaftTiming;
use super::types::{CommittedLeader, PositionCell, ProposalCloser, ProposedCommand, TypeConfig};
use crate::step::channel::watch;
use crate::step::{Mutex, StepHandle, ambient};
use crate::storage::log::LogPosition;
use shardforge_base::border::PanicSite;
use shardforge_base::id::{Incarnation, NodeId, ShardId};
use shardforge_base::limit;
use shardforge_base::time::Mono;

/// Settings of a group on one node.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// The shard that the group replicates.
    pub group: ShardId,
    /// Id of this node.
    pub node: NodeId,
    /// Incarnation of this node's process. Two runs of the process must never have the same one.
    pub incarnation: Incarnation,
    /// Shortest election timeout in ms. A follower starts an election 2.5 to 3 times this value after the last
    /// message from its leader: after a lease of 1.5 times and a random timeout of 1 to 1.5 times. All are times of the
    /// stepper's slow clock.
    pub election_timeout_ms: u64,
    /// Heartbeat interval in ms, at most a third of the election timeout.
    pub heartbeat_ms: u64,
    /// Number of flushed entries that are kept in memory for slow followers.
    pub log_keep_entries: u64,
    /// The first limits of the log in memory.
    pub log_budget: LogBudget,
    /// Whether the leader may serve reads under its lease. Otherwise every read waits for a quorum.
    pub lease_reads: bool,
    /// Set if the group has just been created with a vote for no node. It starts no election by itself for this time.
    pub newborn: Option<Duration>,
    /// What the node has measured.
    pub timing: Rc<RaftTiming>,
}

impl GroupConfig {
    /// Returns the default settings.
    pub fn new(group: ShardId, node: NodeId, incarnation: Incarnation) -> Self {
        Self {
            group,
            node,
            incarnation,
            election_timeout_ms: 200,
            heartbeat_ms: 50,
            log_keep_entries: 1_000,
            log_budget: LogBudget {
                keep_bytes: limit::LOG_KEEP_BYTES_MAX,
                memory_bytes: limit::LOG_MEMORY_BYTES_MAX,
                transfer_bytes: limit::LOG_TRANSFER_BYTES_MAX,
            },
            lease_reads: true,
            newborn: None,
            timing: Rc::default(),
        }
    }

    /// Returns the shortest lease for an election timeout.
    pub fn lease_of(election_timeout_ms: u64) -> Duration {
        Duration::from_millis(election_timeout_ms * 3 / 2)
    }

    fn raft_config(&self) -> Result<Config, RaftError> {
        if self.election_timeout_ms < 3 * self.heartbeat_ms || self.heartbeat_ms == 0 {
            return Err(RaftError::Settings(format!(
                "election timeout of {} ms is under three heartbeats of {} ms",
                self.election_timeout_ms, self.heartbeat_ms
            )));
        }
        let lease_ms = self.election_timeout_ms * 3 / 2;
        let config = Config {
            cluster_name: String::new(),
            election_timeout_min: self.election_timeout_ms,
            election_timeout_max: lease_ms,
            // A task of this module sends the heartbeats at aligned times. After this time openraft warns of a late reply.
            heartbeat_interval: self.election_timeout_ms - self.heartbeat_ms,
            enable_heartbeat: false,
            // No heartbeat to a follower that has acknowledged a message sent within the last half interval.
            heartbeat_min_interval: Some(self.heartbeat_ms / 2),
            max_payload_entries: limit::APPEND_ENTRIES_MAX as u64,
            max_append_entries: Some(limit::APPEND_ENTRIES_MAX as u64),
            snapshot_policy: SnapshotPolicy::Never,
            // `keep` purges the log.
            max_in_snapshot_log_to_keep: u64::MAX,
            removed_leader_step_down: StepDownPolicy::Never,
            // The module `quiet` pauses the heartbeats.
            quorum_loss_probe_interval: None,
            enable_pre_vote: Some(true),
            // The disk of a follower may have lost entries. Send them again.
            allow_log_reversion: Some(true),
            backoff: Some(format!("{}ms", self.heartbeat_ms * 2)),
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        config.validate().map_err(|e| RaftError::Settings(e.to_string()))
    }
}

/// This node's replica of a raft group. Clones share it. The replica stops at [`RaftGroup::shutdown`], or when
/// the last clone or the stepper is dropped.
#[derive(Clone)]
pub struct RaftGroup(pub(super) Rc<Inner>);

pub(super) struct Inner {
    pub(super) config: GroupConfig,
    pub(super) step: StepHandle,
    /// `None` only while the last clone is dropped.
    raft: Option<Raft<TypeConfig, MachineAdapter>>,
    pub(super) log: LogHandle,
    pub(super) machine: MachineAdapter,
    pub(super) peers: Rc<Peers>,
    pub(super) gate: VoteGate,
    pub(super) activity: GroupActivity,
    /// See [`RaftGroup::fork`].
    pub(super) fork: Cell<Option<(NodeId, LogPosition)>>,
    /// Whether the disk may lack the newest vote. The replica then follows no leader and grants no vote.
    pub(super) lacks_vote: Cell<bool>,
    /// No election starts by itself before this time.
    pub(super) stands_from: Mono,
    pub(super) incoming: RefCell<Incoming>,
    pub(super) server: watch::Receiver<RaftServerMetrics<TypeConfig>>,
    pub(super) data: watch::Receiver<RaftDataMetrics<TypeConfig>>,
    pub(super) budget: Cell<LogBudget>,
    /// The term whose lease is void, because its leader has begun a transfer of the leadership.
    pub(super) void_term: Cell<Option<u64>>,
    leader: watch::Sender<LeaderState>,
    /// Cached membership for [`RaftGroup::status`].
    pub(super) members: RefCell<Rc<StoredMembership>>,
    /// Held while a proposal is added to the log, so that proposals keep their order.
    turns: Mutex<()>,
    /// Pending proposals with their terms, oldest first.
    proposals: RefCell<VecDeque<(u64, ProposalCloser)>>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        let raft = self.raft.take();
        inside(&self.step, || drop(raft));
    }
}

/// Runs `work` with the stepper entered. Enters it first if necessary.
pub(super) fn inside<T>(step: &StepHandle, work: impl FnOnce() -> T) -> T {
    if ambient::is_entered() { work() } else { ambient::enter(step, work) }
}

/// Result of a proposal that was applied.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Proposed {
    /// Position of its log entry.
    pub position: LogPosition,
    /// Result returned by the state machine.
    pub answer: ApplyAnswer,
}

impl RaftGroup {
    /// Starts a group with the recovered log and state machine.
    ///
    /// # Errors
    ///
    /// [`RaftError::Settings`] if the settings are not usable, [`RaftError::Recovered`] if the recovered state
    /// is inconsistent.
    pub fn open(
        config: GroupConfig,
        step: &StepHandle,
        recovered: RecoveredLog,
        ports: Ports,
    ) -> Result<Self, RaftError> {
        inside(step, || Self::open_inside(config, step, recovered, ports))
    }

    fn open_inside(
        config: GroupConfig,
        step: &StepHandle,
        recovered: RecoveredLog,
        ports: Ports,
    ) -> Result<Self, RaftError> {
        let raft_config = Arc::new(config.raft_config()?);
        // Without a recovered vote, this node has neither voted nor acknowledged a leader before.
        let may_have_promised = recovered.vote.is_some() && config.newborn.is_none();
        let suspect = recovered.suspect;
        let log = LogHandle::new(config.group, ports.log.clone(), recovered)?;
        log.follow_store(ports.machine.applied().position);

        // Close the vote gate if the log may lack acknowledged entries. A sole voter has no peer to recover from.
        let stored = || ports.machine.applied().membership.membership;
        let members = log.borrow().last_membership().unwrap_or_else(stored);
        let sole_voter = members.is_sole_voter(config.node);
        let former_promise =
            (may_have_promised && !sole_voter).then(|| config.timing.promise_max());
        let gate = VoteGate::new(step.now().mono, former_promise);
        if suspect && !sole_voter {
            gate.distrust();
        }
        let machine = MachineAdapter::new(ports.machine.clone(), log.clone());
        let peers = Rc::new(Peers {
            group: config.group,
            node: config.node,
            step: step.clone(),
            transport: ports.transport,
            machine: ports.machine,
            log: log.clone(),
            incarnation: Cell::new(config.incarnation.0),
            reply_timeout_min: Duration::from_millis(config.election_timeout_ms / 2),
            timing: Rc::clone(&config.timing),
            acknowledgements: Acknowledgements::default(),
            asked: Cell::new(0),
            waiting: RefCell::default(),
            transfers: RefCell::default(),
            appends: RefCell::default(),
            silent_since: RefCell::default(),
            heard: RefCell::default(),
            stood: watch::channel(0).0,
        });
        let network = Network(peers.clone());
        let opening = Raft::build(config.node, raft_config, network, log.clone(), machine.clone());
        // Opening reads only from memory, so the future completes at the first poll.
        let raft = opening
            .now_or_never()
            .ok_or_else(|| RaftError::Recovered("opening the group had to wait".to_owned()))?
            .map_err(|e| RaftError::Recovered(e.to_string()))?;
        let group = Self(Rc::new(Inner {
            server: raft.server_metrics(),
            data: raft.data_metrics(),
            raft: Some(raft),
            budget: Cell::new(config.log_budget),
            stands_from: step.now().mono + config.newborn.unwrap_or_default(),
            config,
            step: step.clone(),
            log,
            machine,
            peers,
            gate,
            incoming: RefCell::default(),
            activity: GroupActivity::new(step.now().mono),
            void_term: Cell::new(None),
            fork: Cell::new(None),
            lacks_vote: Cell::new(false),
            leader: watch::channel(LeaderState::default()).0,
            members: RefCell::default(),
            turns: Mutex::new(()),
            proposals: RefCell::default(),
        }));

        // Start openraft and the background tasks: vote guard, survey, heartbeats, election timer, leadership.
        group.raft().run();
        group.guard_start();
        group.ask_around();
        group.beat();
        group.watch_election_time();
        group.watch_leadership();
        Ok(group)
    }

    pub(super) fn inner(&self) -> &Inner {
        &self.0
    }

    pub(super) fn raft(&self) -> &Raft<TypeConfig, MachineAdapter> {
        match &self.0.raft {
            Some(raft) => raft,
            None => unreachable!("a group is used while it is dropped"),
        }
    }

    /// Starts a task that notifies the receivers of [`Self::watch_leader`] of changes.
    fn watch_leadership(&self) {
        let weak = Rc::downgrade(&self.0);
        let mut server = self.0.server.clone();
        let mut term = self.0.machine.watch_term();
        self.0.step.spawn_detached(async move {
            loop {
                let Some(inner) = weak.upgrade() else { return };
                let group = Self(inner);
                let now = group.leader_state();
                group.end_old_proposals(now);
                group.0.leader.send_if_modified(|known| {
                    let news = *known != now;
                    *known = now;
                    news
                });
                drop(group);
                let changed = {
                    let server = server.changed();
                    let term = term.changed();
                    futures_util::future::select(server, term).await.factor_first().0
                };
                if changed.is_err() {
                    return;
                }
            }
        });
    }

    /// Ends the wait for pending proposals two leases after this node has lost leadership. Does nothing if
    /// `now` is not a loss of leadership.
    fn end_old_proposals(&self, now: LeaderState) {
        let before = *self.0.leader.borrow();
        let led = before.leader == Some(self.0.config.node);
        if !led || (now.leader == before.leader && now.term == before.term) {
            return;
        }
        let group = self.clone();
        let wait = self.0.step.sleep(2 * self.lease());
        self.start(async move {
            wait.await;
            for (term, closer) in group.0.proposals.borrow().iter() {
                if *term <= before.term {
                    closer.close();
                }
            }
        });
    }

    /// Registers a pending proposal and removes finished ones.
    fn register_proposal(&self, term: u64, closer: ProposalCloser) {
        let mut proposals = self.0.proposals.borrow_mut();
        while proposals.front().is_some_and(|(_, closer)| closer.is_over()) {
            proposals.pop_front();
        }
        proposals.push_back((term, closer));
    }

    /// Proposes a command that was evaluated while this node led `term`. Returns when the command is applied on
    /// this node.
    ///
    /// Concurrent calls keep the order in which they were first polled. A call fails when the command can never
    /// be applied, or some time after this node has stopped leading `term`. If the future is dropped, the
    /// command may or may not be applied.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]. After every error except `Unknown` the command never takes effect.
    pub async fn propose(&self, term: u64, command: Bytes) -> Result<Proposed, ProposeError> {
        PanicSite::Raft.pass();
        if limit::ENTRY_BYTES_MAX < command.len() {
            return Err(ProposeError::TooLarge { bytes: command.len() });
        }
        let position = PositionCell::default();
        let command = ProposedCommand { bytes: command, position: Some(position.clone()) };
        let (responder, outcome) = OneshotResponder::<TypeConfig, _>::new_pair();
        self.register_proposal(term, outcome.closer());
        let turn = self.0.turns.lock().await;
        let now = self.0.step.now().mono;
        self.note_use(now);
        if self.is_waking(now) {
            // After a failure the proposal is refused.
            let _ = Box::pin(self.read_index()).await;
        }
        self.wait_for_room(term).await;
        let sent = self
            .raft()
            .write(command)
            .with_leader(CommittedLeader::new(term))
            .responder(responder)
            .await;
        drop(turn);
        if sent.is_err() {
            return Err(ProposeError::Unknown);
        }
        match outcome.await {
            Ok(Ok(written)) => {
                Ok(Proposed { position: convert::position(&written.log_id), answer: written.data })
            }
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                Err(self.not_leader(term, &forward))
            }
            // The entry was truncated from this node's log. Another node may still have it.
            Ok(Err(_)) => {
                let wait = 2 * self.lease();
                Err(self.await_outcome(position.get(), wait).await)
            }
            Err(_) => Err(self.await_outcome(position.get(), Duration::ZERO).await),
        }
    }

    fn not_leader(&self, term: u64, forward: &ForwardToLeader<TypeConfig>) -> ProposeError {
        let led = self.leads();
        if forward.reason == ForwardReason::NotLeader && led.is_some_and(|led| led != term) {
            return ProposeError::TermChanged;
        }
        ProposeError::NotLeader { hint: forward.leader_id.filter(|id| *id != self.0.config.node) }
    }

    /// Waits up to `wait` until an entry is applied at the position of a discarded one. Returns `Lost` if that
    /// is another entry, and otherwise `Unknown`.
    async fn await_outcome(&self, place: Option<LogPosition>, wait: Duration) -> ProposeError {
        crate::mark!(ProposalInDoubt, self.0.config.group);
        let Some(place) = place else { return ProposeError::Unknown };
        let mut applied = self.0.machine.watch_applied();
        let reached = applied.wait_for(|at| Some(place.index) <= at.map(|at| at.index));
        if !matches!(self.0.step.timeout(wait, reached).await, Ok(Ok(()))) {
            return ProposeError::Unknown;
        }
        // The purge of the log follows the installation of a snapshot. Until then the log may have entries of a lost term.
        let log = self.0.log.borrow();
        let is_applied = |at: LogPosition| log.term_at(at.index) == Some(at.term);
        match log.term_at(place.index).filter(|_| self.applied().is_some_and(is_applied)) {
            Some(term) if term != place.term => ProposeError::Lost,
            _ => ProposeError::Unknown,
        }
    }

    /// Waits until reads on this node return everything that was committed before the call.
    ///
    /// # Errors
    ///
    /// [`ReadError::NotLeader`] if this node does not lead. [`ReadError::NoQuorum`] if no majority replies, or
    /// if the committed entries are not applied in time.
    pub async fn read_index(&self) -> Result<(), ReadError> {
        use openraft::errors::{LinearizableReadError, RaftError as OpenraftError};
        if self.is_pausing() {
            return Err(ReadError::NoQuorum);
        }
        let asked = self.raft().get_read_log_id(openraft::ReadPolicy::ReadIndex).await;
        let (read, _) = asked.map_err(|e| match e {
            OpenraftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
                ReadError::NotLeader { hint: forward.leader_id }
            }
            OpenraftError::APIError(LinearizableReadError::QuorumNotEnough(_))
            | OpenraftError::Fatal(_) => ReadError::NoQuorum,
        })?;
        let index = read.index();
        let mut applied = self.0.machine.watch_applied();
        let reached = applied.wait_for(|at| Some(index) <= at.map(|at| at.index));
        match self.0.step.timeout(2 * self.lease(), reached).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(ReadError::NoQuorum),
        }
    }

    /// Returns the term that this node leads, or `None` if it does not lead.
    #[inline]
    pub fn leads(&self) -> Option<u64> {
        let server = self.0.server.borrow();
        let vote = convert::ballot(&server.vote);
        // openraft publishes its state with a delay, so the log may already hold a later vote.
        let leads = server.state == openraft::ServerState::Leader
            && vote.committed
            && vote.node == self.0.config.node
            && self.0.log.borrow().vote() == Some(vote);
        leads.then_some(vote.term)
    }

    /// Whether this node leads and has applied an entry of its own term. Its state then contains everything
    /// that was committed before.
    #[inline]
    pub fn is_serving_leader(&self) -> bool {
        self.leads().is_some_and(|term| self.serves_in(term))
    }

    pub(super) fn serves_in(&self, term: u64) -> bool {
        self.0.machine.applied().is_some_and(|at| at.term == term)
    }

    /// How long a voter votes for no other candidate after a message from its leader, at the present delays.
    pub(super) fn lease(&self) -> Duration {
        self.0.step.stretched(GroupConfig::lease_of(self.0.config.election_timeout_ms))
    }

    /// Whether the leader of a term has begun to transfer its leadership. Only the last such term is known.
    pub fn was_transferred(&self, term: u64) -> bool {
        self.0.void_term.get() == Some(term)
    }

    pub(super) fn is_sole_voter(&self) -> bool {
        let server = self.0.server.borrow();
        let sets = server.membership_config.membership().configuration().get_joint_config();
        !sets.is_empty()
            && sets.iter().all(|set| set.len() == 1 && set.contains(&self.0.config.node))
    }

    /// The current leader, if this node has one.
    pub fn leader(&self) -> Option<NodeId> {
        self.0.server.borrow().current_leader
    }

    /// The term of this node's vote.
    #[inline]
    pub fn term(&self) -> u64 {
        self.0.log.borrow().vote().map_or(0, |vote| vote.term)
    }

    /// Returns the current term, its leader, and whether this node serves as leader.
    pub fn leader_state(&self) -> LeaderState {
        LeaderState { term: self.term(), leader: self.leader(), serving: self.is_serving_leader() }
    }

    /// Returns a receiver that is notified whenever [`Self::leader_state`] changes.
    pub fn watch_leader(&self) -> watch::Receiver<LeaderState> {
        self.0.leader.subscribe()
    }

    /// The last entry that is durable in this node's log. The store must not be flushed past it.
    pub fn persisted(&self) -> Option<LogPosition> {
        self.0.log.borrow().persisted()
    }

    /// The settings with which the group was opened.
    pub fn config(&self) -> &GroupConfig {
        &self.0.config
    }

    /// Starts `work` as a detached task, for calls to openraft whose completion does not matter.
    pub(super) fn start(&self, work: impl Future<Output = ()> + 'static) {
        self.0.step.spawn_detached(work);
    }
}
