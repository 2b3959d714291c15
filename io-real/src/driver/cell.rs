//! A node with everything that performs its effects. No tasks and no timers: one input goes in, then all of its
//! effects are performed.
//!
//! # Invariants
//!
//! - All effects of an input are performed, in order, before the next input. Log writes and client replies are
//!   collected until [`Cell::finish`], so that consecutive turns share one sync of the log and one socket write for
//!   each client.
//! - Answers that are ready at once are handled in the same turn, at most [`ANSWERS_PER_TURN`] of them. So the
//!   sockets are polled again in bounded time.
//! - After `Halt` no effect is performed and no input is handled.

use std::collections::VecDeque;
use std::time::Instant;

use shardforge_core::api::message::ApiEvent;
use shardforge_core::base::id::{NodeId, SessionId, Token};
use shardforge_core::base::map::FixedMap;
use shardforge_core::base::time::Mono;
use shardforge_core::base::work;
use shardforge_core::node::admin::OperatorEvent;
use shardforge_core::node::effect::{Effect, HaltReason, LogLevel};
use shardforge_core::node::input::{Input, PeerFrame};
use shardforge_core::storage::log::LogWrite;
use shardforge_core::storage::port::StorageEvent;
use tokio::sync::{mpsc, watch};

use super::mailbox::Mailboxes;
use crate::clock::Clock;
use crate::front::Sessions;
use crate::metrics::Metrics;
use crate::ports::{CoreNode, LogDisk, Observer, Stores};
use crate::security::audit::AuditLog;

/// The most answers handled in one turn before the sockets are polled again.
const ANSWERS_PER_TURN: usize = 256;
/// One turn in this many is timed. Two clock reads would add a tenth to a short turn.
const TIMED_TURNS: u64 = 64;

/// Sends frames to other nodes. No method waits.
pub trait PeerSender {
    /// Queues a frame. If it is lost, `Input::PeerMessageFailed` follows later.
    fn send(&mut self, to: NodeId, frame: PeerFrame);
    /// Queues a frame for an address whose node id is unknown yet.
    fn probe(&mut self, address: &str, frame: PeerFrame);
    /// Replaces the addresses of the other nodes.
    fn peers_changed(&mut self, peers: Vec<(NodeId, String)>);
    /// Passes on what the other methods have collected.
    fn flush(&mut self) {}
}

/// A node and the components that perform its effects.
pub struct Cell<N, S, L> {
    node: N,
    clock: Box<dyn Clock>,
    handler: EffectHandler<S, L>,
    metrics: Metrics,
    turns: u64,
    /// What this cell has added to the gauges of waiting statements and writes.
    waiting: [i64; 2],
}

/// The components that perform effects. Separate from the node, which stays borrowed while its effects are drained.
struct EffectHandler<S, L> {
    stores: S,
    log: L,
    peers: Box<dyn PeerSender>,
    mailboxes: Mailboxes,
    sessions: Sessions,
    operators: FixedMap<Token, mpsc::UnboundedSender<OperatorEvent>>,
    callers: FixedMap<Token, mpsc::UnboundedSender<ApiEvent>>,
    serving: watch::Sender<bool>,
    /// Writes not yet passed to the log. The ticket covers all writes up to it.
    appends: Option<(u64, Vec<LogWrite>)>,
    stored: VecDeque<StorageEvent>,
    queued: VecDeque<Input>,
    halted: Option<HaltReason>,
    metrics: Metrics,
    audit: AuditLog,
    observer: Observer,
    /// The value of the last `Input::AuditBacklogChanged`.
    audit_backlog: bool,
    /// Whether another node or cell got a message since the last hand-over. Its answer may follow within microseconds.
    has_sent_frames: bool,
}

impl<N: CoreNode, S: Stores, L: LogDisk> Cell<N, S, L> {
    /// Creates a cell. Its node has not booted yet.
    pub fn new(
        node: N,
        clock: Box<dyn Clock>,
        stores: S,
        log: L,
        peers: Box<dyn PeerSender>,
        metrics: Metrics,
    ) -> Self {
        let handler = EffectHandler {
            stores,
            log,
            peers,
            mailboxes: Mailboxes::default(),
            sessions: Sessions::new(metrics.clone()),
            operators: FixedMap::default(),
            callers: FixedMap::default(),
            serving: watch::Sender::new(false),
            appends: None,
            stored: VecDeque::new(),
            queued: VecDeque::new(),
            halted: None,
            audit: AuditLog::default(),
            observer: Box::new(|_, _| ()),
            audit_backlog: false,
            has_sent_frames: false,
            metrics: metrics.clone(),
        };
        Self { node, clock, handler, metrics, turns: 0, waiting: [0; 2] }
    }

    /// Sets where the records of the core are written.
    pub fn recorded(mut self, audit: AuditLog, observer: Observer) -> Self {
        (self.handler.audit, self.handler.observer) = (audit, observer);
        self
    }

    /// Connects this cell to the other cells of its node.
    pub fn linked(mut self, mailboxes: Mailboxes) -> Self {
        self.handler.mailboxes = mailboxes;
        self
    }

    pub(super) fn mailboxes(&self) -> Mailboxes {
        self.handler.mailboxes.clone()
    }

    /// Handles the messages of other cells.
    pub(super) fn take_mail(&mut self) {
        if let Some(batch) = self.handler.mailboxes.take() {
            self.handle_timed(Input::CellMessagesReceived(batch));
        }
    }

    /// Handles an input and the answers that are ready at once. The messages of other cells come first, because a client may react
    /// to a reply that has followed them.
    pub(super) fn turn(&mut self, input: Input) {
        self.take_mail();
        self.handle_timed(input);
    }

    fn handle_timed(&mut self, input: Input) {
        self.turns += 1;
        let began = self.turns.is_multiple_of(TIMED_TURNS).then(Instant::now);
        self.handle(input);
        self.take_answers(ANSWERS_PER_TURN);
        if let Some(began) = began {
            self.metrics.busy.inc_by(began.elapsed().as_secs_f64() * TIMED_TURNS as f64);
        }
    }

    /// Handles answers that are ready at once: at most `most`, and not more than one turn's work. Returns their
    /// number.
    fn take_answers(&mut self, most: usize) -> usize {
        let mut answers = 0;
        let end = work::total().saturating_add(work::TURN_UNITS);
        while answers < most && work::total() < end {
            let Some(input) = self.handler.next_ready() else { break };
            answers += 1;
            self.handle(input);
        }
        self.metrics.inline_answers.inc_by(answers as u64);
        answers
    }

    /// Passes the collected writes and replies on and handles the answers that follow at once. Returns whether a
    /// client or another node got a message.
    pub(super) fn finish(&mut self) -> bool {
        let mut left = ANSWERS_PER_TURN;
        let end = work::total().saturating_add(work::TURN_UNITS);
        let mut answered = false;
        loop {
            let taken = self.take_answers(left);
            left -= taken;
            // Flushing a socket may produce an input for the core, which then counts as a ready answer.
            answered |= self.handler.hand_over();
            if left == 0 || end <= work::total() || !self.has_answers() {
                return answered;
            }
        }
    }

    /// Number of inputs so far, without answers that were ready at once.
    pub(super) fn turns(&self) -> u64 {
        self.turns
    }

    /// Whether [`Self::finish`] has writes or replies to pass on.
    pub(super) fn has_gathered(&self) -> bool {
        let EffectHandler { appends, sessions, has_sent_frames, .. } = &self.handler;
        appends.is_some() || sessions.has_answers() || *has_sent_frames
    }

    fn handle(&mut self, input: Input) {
        let Self { node, clock, handler, metrics, waiting, .. } = self;
        if handler.halted.is_some() {
            return;
        }
        metrics.inputs.inc();
        let now = clock.now();
        let is_periodic = matches!(input, Input::DeadlineReached | Input::BackgroundTurn);
        for effect in node.handle(now, input) {
            handler.perform(effect, &**clock);
        }
        node.end_input(&**clock, metrics);
        if is_periodic {
            let before =
                std::mem::replace(waiting, node.queue_lengths().map(|length| length as i64));
            metrics.waiting_statements.inc_by(waiting[0] - before[0]);
            metrics.waiting_writes.inc_by(waiting[1] - before[1]);
        }
        // A statement that waits for the queue has a timer, so inputs keep arriving.
        if handler.audit_backlog {
            handler.report_audit_backlog();
        }
    }

    /// Whether answers are left for the next turn.
    pub(super) fn has_answers(&self) -> bool {
        !self.handler.stored.is_empty() || !self.handler.queued.is_empty()
    }

    /// Whether long statements wait for their next time slice.
    pub(super) fn has_background(&self) -> bool {
        self.handler.halted.is_none() && self.node.has_background()
    }

    /// When the node must be called again at the latest. `None` if it has no deadline or has halted.
    pub(super) fn deadline(&self) -> Option<Mono> {
        if self.handler.halted.is_some() {
            return None;
        }
        self.node.deadline().map(|deadline| deadline.at)
    }

    /// The present monotonic time.
    pub(super) fn mono(&self) -> Mono {
        self.clock.now().mono
    }

    /// The reason for which the node halted. `None` while it runs.
    pub(super) fn halted(&self) -> Option<&HaltReason> {
        self.handler.halted.as_ref()
    }

    /// Halts the node for a reason outside the core. An earlier reason stays.
    pub(super) fn halt(&mut self, reason: HaltReason) {
        self.handler.halted.get_or_insert(reason);
    }

    /// The open client connections.
    pub(super) fn sessions(&mut self) -> &mut Sessions {
        &mut self.handler.sessions
    }

    /// Registers an operator's call, so that its events can be delivered.
    pub(super) fn expect_answer(
        &mut self,
        token: Token,
        asker: mpsc::UnboundedSender<OperatorEvent>,
    ) {
        // Remove requests whose caller no longer waits.
        self.handler.operators.retain(|_, waiting| !waiting.is_closed());
        self.handler.operators.insert(token, asker);
    }

    /// Registers a call of the API, so that its events can be delivered.
    pub(super) fn expect_events(&mut self, token: Token, caller: mpsc::UnboundedSender<ApiEvent>) {
        self.handler.callers.insert(token, caller);
    }

    /// Closes all client connections, and ends the calls of the API without an answer.
    pub(super) fn close_clients(&mut self) {
        self.handler.sessions.close_all();
        self.handler.callers.clear();
    }

    /// Whether the node accepts SQL. The receiver also signals changes.
    pub(super) fn serving(&self) -> watch::Receiver<bool> {
        self.handler.serving.subscribe()
    }

    /// Whether to read from a client.
    pub(super) fn wants_input(&self, session: SessionId) -> bool {
        self.node.wants_input(session)
    }

    /// Flushes pending output, then closes clients, log and stores.
    pub(super) fn close(&mut self) {
        self.handler.hand_over();
        self.close_clients();
        self.handler.log.close();
        self.handler.stores.close();
    }
}

impl<S: Stores, L: LogDisk> EffectHandler<S, L> {
    /// Returns the next answer that is ready. Storage answers come first.
    fn next_ready(&mut self) -> Option<Input> {
        match self.stored.pop_front() {
            Some(event) => Some(Input::StorageCompleted(event)),
            None => self.queued.pop_front(),
        }
    }

    /// Passes the collected writes to the log and the replies to the sockets. Returns whether a client or another node got
    /// a message.
    fn hand_over(&mut self) -> bool {
        self.hand_over_appends();
        self.mailboxes.wake_receivers();
        self.peers.flush();
        let Self { sessions, queued, .. } = self;
        let answered = std::mem::take(&mut self.has_sent_frames) || sessions.has_answers();
        sessions.flush(|input| queued.push_back(input));
        answered
    }

    fn report_audit_backlog(&mut self) {
        let backlog = self.audit.has_backlog();
        if std::mem::replace(&mut self.audit_backlog, backlog) != backlog {
            self.queued.push_back(Input::AuditBacklogChanged(backlog));
        }
    }

    fn hand_over_appends(&mut self) {
        if let Some((ticket, writes)) = self.appends.take() {
            self.log.append(ticket, writes);
        }
    }

    fn perform(&mut self, effect: Effect, clock: &dyn Clock) {
        // No effect is performed after a halt.
        if self.halted.is_some() {
            return;
        }
        self.metrics.effects.inc();
        match effect {
            Effect::SendPeerMessage { to, frame } => {
                self.has_sent_frames = true;
                self.peers.send(to, frame);
            }
            Effect::SendToCell(to, batch) => {
                self.has_sent_frames = true;
                self.mailboxes.post(to, batch);
            }
            Effect::ProbePeer { address, frame } => {
                self.has_sent_frames = true;
                self.peers.probe(&address, frame);
            }
            Effect::PeersChanged(peers) => self.peers.peers_changed(peers),
            Effect::AppendLog { ticket, writes } => {
                self.metrics.log.appends.inc();
                // Gather the appends, so that the log thread gets them together under the newest ticket.
                let (newest, gathered) = self.appends.get_or_insert_default();
                *newest = ticket;
                gathered.extend(writes);
            }
            Effect::RetireSegments(segments) => {
                self.hand_over_appends();
                self.log.retire(segments);
            }
            Effect::Storage(effect) => self.stores.perform(effect, &mut self.stored),
            Effect::AnswerClient { session, replies } => self.sessions.answer(session, &replies),
            Effect::CloseClient { session } => self.sessions.close(session),
            Effect::AnswerOperator { token, event } => {
                deliver(&mut self.operators, token, event.is_answer(), event);
            }
            Effect::AnswerApi(token, event) => {
                deliver(&mut self.callers, token, matches!(*event, ApiEvent::Answer(_)), *event);
            }
            Effect::ServiceChanged(serving) => {
                self.metrics.serving.set(i64::from(serving));
                self.serving.send_replace(serving);
            }
            Effect::Log { level, message } => log(level, &message),
            Effect::Audit(record) => {
                self.audit.append(*record);
                self.report_audit_backlog();
            }
            Effect::Observed(record) => (self.observer)(record, clock.now().mono),
            Effect::Count(event) => self.metrics.count(event),
            Effect::Halt(reason) => self.halted = Some(reason),
        }
    }
}

fn deliver<E>(
    waiting: &mut FixedMap<Token, mpsc::UnboundedSender<E>>,
    token: Token,
    is_last: bool,
    event: E,
) {
    if let Some(caller) = waiting.get(&token) {
        // This fails if the caller no longer waits.
        let _ = caller.send(event);
    }
    if is_last {
        waiting.remove(&token);
    }
}

fn log(level: LogLevel, message: &str) {
    match level {
        LogLevel::Error => tracing::error!(target: "shardforge::node", "{message}"),
        LogLevel::Warn => tracing::warn!(target: "shardforge::node", "{message}"),
        LogLevel::Info => tracing::info!(target: "shardforge::node", "{message}"),
        LogLevel::Debug => log::debug!(target: "shardforge::node", "{message}"),
    }
}
