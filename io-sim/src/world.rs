//! The simulated cluster: a discrete-event loop over `Node::handle`.
//!
//! # Invariants
//!
//! * All random numbers come from the seed. Each part (network, disks, clocks) has its own named stream.
//! * Events of the same time are handled in the order in which they were scheduled.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use shardforge_core::base::id::{CellId, ClusterId, NodeId, SessionId, ShardId, Token};
use shardforge_core::base::map::stable_hash;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::node::CoreConfig;
use shardforge_core::node::admin::{CallEvent, Init, OperatorCall, OperatorRequest};
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::{Input, PeerFrame};
use shardforge_core::sql::protocol::{ClientReply, ClientRequest};
use shardforge_core::storage::port::{StorageEffect, StorageEvent};

use crate::callers::{CallerEvent, Callers};
use crate::client::{Client, ClientScript, Link, Next, Outcome};
use crate::clock::SkewedClock;
use crate::conditions::{Conditions, LinkQueue};
use crate::costs::PeerSocket;
use crate::degradation::Degradation;
use crate::fault::{Fault, FaultPlan};
use crate::host::{Host, SYNC_TIME};
use crate::limits::MachineLimits;
use crate::net::Net;
use crate::orders::Orders;
use crate::parts::Parts;
use crate::recording::Recording;
use crate::targeted::AckCrash;
use crate::trace::Trace;
use crate::turn::draw_slowness;

/// Client timeout: after this time without an answer the client drops its connection.
pub const QUERY_PATIENCE: Duration = Duration::from_secs(15);
/// Under lasting conditions a client waits so many of their slowest rounds longer.
const PATIENCE_ROUNDS: u32 = 60;
pub const RECONNECT_AFTER: Duration = Duration::from_millis(50);

/// Configuration of a [`World`].
#[derive(Clone, Debug)]
pub struct Cluster {
    /// The number of nodes.
    pub nodes: u32,
    /// Configuration of every node. The world fills in the addresses.
    pub config: CoreConfig,
    /// Use realistic timing: computing takes simulated time, a flush covers only what was written before it
    /// began, and a crashed node stays down for as long as its fault specifies. Without it, computing takes no
    /// time, a flush covers everything written before it ended, and every node restarts after at most a second.
    pub real_times: bool,
    /// Limits that the machines take in turns. If there are none, they have those of production.
    pub limits: Vec<MachineLimits>,
}

impl Cluster {
    /// Returns a cluster of `nodes` nodes with the default configuration, except that sessions are serializable.
    pub fn of(nodes: u32) -> Self {
        let mut config = CoreConfig { segment_bytes: 1 << 20, ..CoreConfig::default() };
        config.tuning.sql.default_isolation = Some("serializable".to_owned());
        Self { nodes, config, real_times: false, limits: Vec::new() }
    }
}

/// A scheduled event. The number after a node's id is the incarnation that the event belongs to.
pub(crate) enum Event {
    Frame(NodeId, PeerFrame),
    /// The network thread of a node has read a frame.
    FrameRead(NodeId, PeerFrame),
    /// The next frame from the first node to the second one also carries this old message.
    LateMessage(NodeId, NodeId, Bytes),
    /// The delay of the messages in this frame is over.
    MessageDue(PeerFrame),
    /// The node's connection to the second node breaks.
    Reset(NodeId, u64, NodeId),
    /// The time of a fault of a part is over.
    PartsEnd,
    Synced(NodeId, u64),
    Storage(NodeId, u64, StorageEvent),
    /// The flush of this effect ends. It covers the given number of batches.
    Flush(NodeId, u64, StorageEffect, usize),
    Wake(NodeId, u64),
    Background(NodeId, u64),
    Resume(NodeId, u64),
    /// The node has finished the work that kept it busy.
    Free(NodeId, u64),
    /// A cell has an input, or its timer ends.
    Cell(NodeId, u64, CellId),
    Restart(NodeId),
    /// A period of a throttled process begins.
    Throttle(NodeId),
    Fault(Fault),
    Request(NodeId, u64, SessionId, ClientRequest),
    Replies(NodeId, SessionId, Vec<ClientReply>),
    Closed(NodeId, SessionId),
    Connect(usize),
    Patience(usize, u64),
    ClientWakes(usize, u64),
    Cancel(usize, u64),
    Api(CallerEvent),
}

/// An event with its time, ordered by time and then by scheduling order.
struct Planned {
    at: Mono,
    number: u64,
    /// Boxed, because the heap moves its elements.
    event: Box<Event>,
}

impl Planned {
    fn key(&self) -> (Mono, u64) {
        (self.at, self.number)
    }
}

impl Ord for Planned {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for Planned {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Planned {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Planned {}

/// A callback that runs after every input that a node handled. It receives all machines and the node's id.
pub type Observer = Box<dyn FnMut(&BTreeMap<NodeId, Host>, NodeId)>;

/// The simulated cluster with its clients, network and event queue.
pub struct World {
    pub(crate) seed: u64,
    pub(crate) now: Mono,
    sequence: u64,
    queue: BinaryHeap<Reverse<Planned>>,
    pub(crate) hosts: BTreeMap<NodeId, Host>,
    pub(crate) clients: Vec<Client>,
    pub(crate) callers: Callers,
    pub(crate) next_session: u64,
    next_token: u64,
    /// The network between nodes and to clients.
    pub net: Net,
    pub(crate) conditions: Conditions,
    pub(crate) link_queues: BTreeMap<(NodeId, NodeId), LinkQueue>,
    pub(crate) net_rng: Rng,
    pub(crate) disk_rng: Rng,
    pub(crate) cell_rng: Rng,
    pub(crate) trace: Trace,
    pub(crate) observers: Vec<Observer>,
    /// Always empty between inputs. Kept to reuse its memory.
    pub(crate) effects: Vec<Effect>,
    /// Crash to trigger at the next acknowledged change.
    pub(crate) ack_crash: Option<AckCrash>,
    pub(crate) parts: Parts,
    /// Added to the time of every flush.
    pub(crate) flush_time: Duration,
    pub(crate) late_rng: Rng,
    pub(crate) orders: Orders,
    /// See [`World::divide_messages`].
    pub(crate) packet_rng: Option<Rng>,
    /// See [`Cluster::real_times`].
    pub(crate) real_times: bool,
    /// See [`Cluster::limits`]. Changed knobs apply from the next input on.
    pub limits: Vec<MachineLimits>,
    /// Whether a panic in a node only ends its process, as in the server. Otherwise it ends the run.
    pub panics_are_crashes: bool,
    /// The number of inputs that nodes handled.
    pub handled: u64,
    /// The number of faults that were injected.
    pub fault_count: u64,
    /// Set it to record the run for a page.
    pub recording: Option<Recording>,
}

impl World {
    /// Creates the machines and starts their nodes. The cluster is not initialized yet; call [`Self::init`].
    pub fn new(seed: u64, cluster: &Cluster, plan: &FaultPlan, trace: Trace) -> Self {
        let mut clock_rng = Rng::stream(seed, "clock");
        let mut speed_rng = Rng::stream(seed, "processors");
        let address = |machine: u32| format!("n{machine}:7432");
        let join: Vec<String> = (1..=cluster.nodes).map(address).collect();
        let mut hosts = BTreeMap::new();

        // Give each machine its configuration, a clock with its own offset and drift, and its speed.
        for machine in 1..=cluster.nodes {
            let mut config = cluster.config.clone();
            config.peer_addr = address(machine);
            config.sql_addr = format!("n{machine}:5432");
            config.single_node = cluster.nodes == 1;
            config.join = if cluster.nodes == 1 { Vec::new() } else { join.clone() };
            let drift = clock_rng.below(2 * plan.drift_ppm + 1) as i64 - plan.drift_ppm as i64;
            let clock = SkewedClock {
                offset_ns: clock_rng.below(1 << 40),
                drift_ppm: drift,
                wall_offset_us: clock_rng.below(2_000_000) as i64 - 1_000_000,
            };
            let id = NodeId::machine(machine);
            let mut host = Host::new(id, config, clock);
            if cluster.real_times {
                host.slowness = draw_slowness(&mut speed_rng);
            }
            hosts.insert(id, host);
        }

        // Each source of randomness has its own stream, so that the draws of one do not shift those of another.
        let mut world = Self {
            seed,
            now: Mono::ZERO,
            sequence: 0,
            queue: BinaryHeap::new(),
            hosts,
            clients: Vec::new(),
            callers: Callers::default(),
            next_session: 0,
            next_token: 0,
            net: Net::default(),
            conditions: Conditions::default(),
            link_queues: BTreeMap::new(),
            net_rng: Rng::stream(seed, "net"),
            disk_rng: Rng::stream(seed, "disk"),
            cell_rng: Rng::stream(seed, "cells"),
            trace,
            observers: Vec::new(),
            effects: Vec::new(),
            ack_crash: None,
            parts: Parts::new(seed),
            flush_time: Duration::ZERO,
            late_rng: Rng::stream(seed, "late frames"),
            orders: Orders::new(),
            packet_rng: None,
            real_times: cluster.real_times,
            limits: cluster.limits.clone(),
            panics_are_crashes: false,
            handled: 0,
            recording: None,
            fault_count: 0,
        };
        for id in world.ids() {
            world.restart(id);
        }
        world
    }

    /// Returns the simulated time.
    pub fn now(&self) -> Mono {
        self.now
    }

    /// Returns how much longer than usual a client waits for an answer, because of the lasting conditions.
    pub fn extra_patience(&self) -> Duration {
        PATIENCE_ROUNDS * self.conditions.slowest_round()
    }

    /// Returns the ids of all nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.hosts.keys().copied().collect()
    }

    /// Returns all machines.
    pub fn hosts(&self) -> &BTreeMap<NodeId, Host> {
        &self.hosts
    }

    /// Returns the trace of the run so far.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Registers a callback that runs after every input that a node handled.
    pub fn observe(&mut self, observer: Observer) {
        self.observers.push(observer);
    }

    /// Returns a machine to change it directly, beyond what faults can do.
    pub fn host_mut(&mut self, id: NodeId) -> Option<&mut Host> {
        self.hosts.get_mut(&id)
    }

    /// Adds a client. It connects first to the node with the client's number, modulo the number of nodes.
    pub fn add_client(&mut self, script: Box<dyn ClientScript>) {
        let mut targets: VecDeque<NodeId> = self.ids().into();
        let number = self.clients.len();
        let turns = number % targets.len().max(1);
        targets.rotate_left(turns);
        self.clients.push(Client::new(script, targets));
        self.after(Duration::from_micros(number as u64 + 1), Event::Connect(number));
    }

    /// Returns whether every client script has finished.
    pub fn clients_done(&self) -> bool {
        self.clients.iter().all(|client| client.link == Link::Done) && self.callers.are_done()
    }

    /// Schedules the faults of a plan, counted from now, and applies its network conditions and store times.
    pub fn schedule(&mut self, plan: &FaultPlan) {
        self.net.network_faults = plan.network_faults.clone();
        self.limit_damage(plan);
        self.flush_time = plan.store_times.flush;
        for host in self.hosts.values_mut() {
            host.install_time = plan.store_times.install;
        }
        for (at, fault) in &plan.events {
            self.after(*at, Event::Fault(fault.clone()));
        }
    }

    /// Sends an operator request to a node. The answer appears in `Host::answers` under the returned token.
    pub fn operate(&mut self, node: NodeId, request: impl Into<OperatorRequest>) -> Token {
        self.next_token += 1;
        let token = Token(1 << 40 | self.next_token);
        self.input(node, Input::OperatorRequested { token, request: request.into() });
        token
    }

    /// Initializes the cluster and runs until all nodes serve.
    ///
    /// # Panics
    ///
    /// Panics if that takes longer than a simulated minute and [`Self::extra_patience`].
    pub fn init(&mut self) {
        let first = self.ids()[0];
        let several = 1 < self.hosts.len();
        let cluster_id = ClusterId(u128::from(self.seed) << 64 | 1);
        let timeout = Duration::from_secs(60) + self.extra_patience();
        let init = Init { timeout, cluster_id, superuser: None };
        let token = several.then(|| self.operate(first, init));
        let until = self.now + timeout;
        while !self.hosts.values().all(|host| host.serving) {
            assert!(self.now < until, "the cluster does not serve: {:#?}", self.trace.lines());
            self.run_for(Duration::from_millis(10));
        }
        if let Some(token) = token {
            while !self.hosts[&first].answers.contains_key(&token) {
                assert!(self.now < until, "init was not answered");
                self.run_for(Duration::from_millis(10));
            }
            let answer = Init::unpack(self.hosts[&first].answers[&token].clone());
            assert!(matches!(answer, Some(CallEvent::Answer(Ok(_)))), "{answer:?}");
        }
    }

    /// Runs the simulation for `time`.
    pub fn run_for(&mut self, time: Duration) {
        let until = self.now + time;
        while self.queue.peek().is_some_and(|Reverse(next)| next.at <= until) {
            self.step();
        }
        self.now = until;
    }

    /// Ends all faults and drops the planned ones: network cuts end, and stopped or paused nodes continue. The
    /// extra store times of the fault plan remain.
    pub fn heal(&mut self) {
        self.parts.aimed.clear();
        self.end_parts(Mono::MAX);
        self.queue.retain(|Reverse(planned)| !matches!(*planned.event, Event::Fault(_)));
        self.net.heal();
        self.ack_crash = None;
        self.net.network_faults = crate::net::NetworkFaults::default();
        for id in self.ids() {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            host.sync_time = SYNC_TIME;
            host.degradations.input_time = Duration::ZERO;
            host.degradations.heap.draw_from(None);
            host.sync_fails = false;
            host.down_until = Mono::ZERO;
            if host.paused_until.is_some() {
                let life = host.life;
                self.after(Duration::ZERO, Event::Resume(id, life));
            }
            self.pause_cells(id, Mono::ZERO);
            self.degrade(id, Degradation::Space(0));
            if !self.hosts[&id].is_up() {
                self.restart(id);
            }
        }
    }

    /// Returns the delay that slow stores add to one snapshot: a flush at the sender and an installation at the receiver.
    pub fn snapshot_delay(&self) -> Duration {
        self.flush_time
            + self.hosts.values().map(|host| host.install_time).max().unwrap_or_default()
    }

    /// Reconfigures the bytes per second at which all nodes send snapshots.
    pub fn set_snapshot_rate(&mut self, bytes_per_s: u64) {
        for id in self.ids() {
            let Some(host) = self.hosts.get_mut(&id) else { continue };
            host.config.tuning.snapshot_bytes_per_s = bytes_per_s;
            let tuning = host.config.tuning.clone();
            self.input(id, Input::Reconfigured(Box::new(Ok(tuning))));
        }
    }

    /// Returns a running node that considers itself the leader of the shard. While leadership changes there may
    /// be two; the one with the lower id is returned.
    pub fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        self.hosts.values().find_map(|host| {
            let status = host.node.as_ref()?.raft_status();
            let (_, raft) = status.into_iter().find(|(id, _)| *id == shard)?;
            (raft.leader == Some(host.member)).then_some(host.id)
        })
    }

    pub(crate) fn after(&mut self, delay: Duration, event: Event) {
        self.sequence += 1;
        let at = self.now + delay;
        let number = self.sequence;
        self.queue.push(Reverse(Planned { at, number, event: Box::new(event) }));
    }

    /// Adds a client's next step to the trace.
    pub(crate) fn note_client(&mut self, number: usize, next: &Next) {
        let (what, more) = match next {
            Next::Query(sql) => (1, stable_hash(sql.as_bytes())),
            Next::Sleep(time) => (2, u64::from(time.subsec_nanos()) ^ time.as_secs() << 32),
            Next::Reconnect => (3, 0),
            Next::Done => (4, 0),
        };
        let line = format_args!("client {number} {next:?}");
        self.trace.note_often(self.now, [number as u64, what, more], line);
    }

    pub(crate) fn note(&mut self, event: std::fmt::Arguments<'_>) {
        self.trace.note(self.now, event);
        if let Some(recording) = &mut self.recording {
            recording.notes.push((self.now.0 / 1_000, event.to_string()));
        }
    }

    pub(crate) fn node_at(&self, address: &str) -> Option<NodeId> {
        let found = self.hosts.values().find(|host| host.config.peer_addr == address);
        found.map(|host| host.id)
    }

    fn step(&mut self) {
        // Advance the time to the next event.
        let Some(Reverse(Planned { at, event, .. })) = self.queue.pop() else { return };
        self.now = self.now.max(at);
        if let Some(recording) = &mut self.recording {
            recording.sample(self.now, &self.hosts, &self.net);
        }
        match *event {
            Event::Frame(to, frame) => self.frame_arrived(to, frame),
            Event::FrameRead(to, frame) => self.input(to, Input::PeerMessageReceived(frame)),
            Event::LateMessage(from, to, message) => {
                self.net.delayed.entry((from, to)).or_default().push(message);
            }
            Event::MessageDue(frame) => self.parts.traffic.add_due(frame),
            Event::Reset(id, life, peer) if self.is_current(id, life) => {
                self.input(id, Input::PeerMessageFailed(peer));
            }
            Event::PartsEnd => self.end_parts(self.now),
            Event::Synced(id, life) => self.synced(id, life),
            Event::Storage(id, life, event) if self.is_current(id, life) => {
                self.input(id, Input::StorageCompleted(event));
            }
            Event::Flush(id, life, effect, covered) if self.is_current(id, life) => {
                let Some(host) = self.hosts.get_mut(&id) else { return };
                if let Some(event) = host.stores.end_flush(effect, covered) {
                    self.input(id, Input::StorageCompleted(event));
                }
            }
            Event::Wake(id, life) if self.is_current(id, life) => {
                if self.hosts[&id].wake_at == Some(self.now) {
                    self.input(id, Input::DeadlineReached);
                }
            }
            Event::Background(id, life) if self.is_current(id, life) => {
                self.input(id, Input::BackgroundTurn)
            }
            Event::Resume(id, life) if self.is_current(id, life) => self.resume(id),
            Event::Free(id, life) if self.is_current(id, life) => self.free(id),
            Event::Cell(id, life, cell) if self.is_current(id, life) => self.wake_cell(id, cell),
            Event::Restart(id) => self.restart(id),
            Event::Throttle(id) => self.throttle(id),
            Event::Fault(fault) => self.inject(fault),
            Event::Request(id, life, session, request) if self.is_current(id, life) => {
                self.deliver(id, Input::ClientRequested { session, request });
            }
            Event::Replies(id, session, replies) => self.replies(id, session, replies),
            Event::Closed(id, session) => self.closed(id, session),
            Event::Api(event) => self.caller_event(event),
            Event::Connect(client) => self.connect(client),
            Event::Patience(client, turn) => self.out_of_patience(client, turn),
            Event::Cancel(client, turn) => self.cancel(client, turn),
            Event::ClientWakes(client, turn) => {
                if self.clients[client].turn == turn {
                    self.advance(client, Outcome::Awake);
                }
            }
            // Events of an earlier incarnation are dropped.
            Event::Storage(..)
            | Event::Flush(..)
            | Event::Reset(..)
            | Event::Wake(..)
            | Event::Background(..)
            | Event::Resume(..)
            | Event::Cell(..)
            | Event::Free(..)
            | Event::Request(..) => {}
        }
    }

    fn frame_arrived(&mut self, to: NodeId, frame: PeerFrame) {
        let from = frame.from;
        let count = frame.messages.len();
        let numbers = [u64::from(from.0), u64::from(to.0), count as u64];
        let what = format_args!("{from} -> {to} {count} messages");
        self.trace.note_often(self.now, numbers, what);
        match self
            .hosts
            .get_mut(&to)
            .map(|host| host.costs.transit(self.now, PeerSocket::From(from)))
        {
            Some(transit) if !transit.is_zero() => self.after(transit, Event::FrameRead(to, frame)),
            _ => self.input(to, Input::PeerMessageReceived(frame)),
        }
    }

    pub(crate) fn is_current(&self, id: NodeId, life: u64) -> bool {
        self.hosts.get(&id).is_some_and(|host| host.is_up() && host.life == life)
    }

    fn synced(&mut self, id: NodeId, life: u64) {
        if !self.is_current(id, life) {
            return;
        }
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if host.is_full() || self.parts.stalls_log(id) {
            return self.after(Duration::from_millis(100), Event::Synced(id, life));
        }
        if std::mem::take(&mut host.sync_fails) {
            let reason = "input/output error".to_owned();
            // The kernel drops pages that it could not write.
            host.disk.crash(&mut self.disk_rng);
            return self.input(id, Input::LogFailed { reason, disk_full: false });
        }
        let Some((ticket, again)) = host.disk.synced() else { return };
        if again {
            self.after(self.sync_time(id), Event::Synced(id, life));
        }
        self.deliver(id, Input::LogPersisted { ticket });
    }

    /// Starts a node's process. Does nothing if it runs or must stay down longer.
    pub fn restart(&mut self, id: NodeId) {
        let seed = Rng::stream(self.seed, "nodes").next_u64() ^ u64::from(id.0);
        let Some(host) = self.hosts.get_mut(&id) else { return };
        // A removed node is started once more, to see that it stops again.
        let is_retired = 1 < host.exclusions;
        if host.is_up() || self.now < host.down_until || is_retired {
            return;
        }
        let _knobs = MachineLimits::of(&self.limits, id).map(|limits| {
            limits.settings.iter().for_each(|(set, value)| set(&mut host.config, *value));
            limits.knobs.enter()
        });
        let image = host.start(self.now, seed);
        let life = host.life;
        self.note(format_args!("{id} starts, incarnation {life}"));
        self.input(id, Input::Booted(image));
        self.degrade(id, Degradation::Space(self.hosts[&id].degradations.used_percent));
    }

    /// Cleans up after a node's process has ended and schedules the end of its client connections.
    pub(crate) fn stopped(&mut self, id: NodeId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        host.node = None;
        host.cells = Default::default();
        host.serving = false;
        host.paused_until = None;
        host.backlog.clear();
        host.free_at = Mono::ZERO;
        host.wake_at = None;
        host.turn_planned = false;
        let sessions: Vec<SessionId> = std::mem::take(&mut host.sessions).into_keys().collect();
        for session in sessions {
            self.after(Duration::from_micros(200), Event::Closed(id, session));
        }
        self.break_calls(id);
        self.end_parts_of(id);
        self.after(Duration::from_secs(1), Event::Restart(id));
    }

    /// Ends a node's process and cuts the power of its machine.
    pub fn crash(&mut self, id: NodeId) {
        let Some(host) = self.hosts.get_mut(&id) else { return };
        if !host.is_up() {
            return;
        }
        let torn = host.disk.crash(&mut self.disk_rng);
        host.stores.crash(&mut self.disk_rng);
        host.sync_fails = false;
        self.note(format_args!("{id} crashes, unsynced bytes: {torn}"));
        self.stopped(id);
    }

    /// Schedules the restart of a node that has just stopped.
    pub(crate) fn restart_after(&mut self, id: NodeId, down: Duration) {
        if self.real_times
            && let Some(host) = self.hosts.get_mut(&id)
        {
            host.down_until = self.now + down;
        }
        self.after(down, Event::Restart(id));
    }
}
