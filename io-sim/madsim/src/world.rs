//! A simulated cluster under madsim: machines, their network, and functions to kill and restart nodes.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use madsim::Config;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use madsim::time::{TimeHandle, sleep};
use shardforge_core::base::id::{ClusterId, NodeId, SessionId, Token};
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::node::admin::{CallEvent, Init, OperatorCall};
use shardforge_core::node::input::Input;
use shardforge_io_sim::machines::Machines;
use shardforge_io_sim::net::Net;
use shardforge_io_sim::trace::Trace;

use crate::driver;
use crate::process::Process;
use crate::wire::{Connection, Wire};

/// A simulation panics after this simulated time.
const TIME_LIMIT: Duration = Duration::from_secs(180);

thread_local! {
    /// The world of the running simulation. madsim requires `Send` functions for the initial tasks of its
    /// nodes, so they cannot capture it.
    static CURRENT: RefCell<Option<Rc<World>>> = const { RefCell::new(None) };
}

/// A cluster with the runtime of its tasks.
pub struct Simulation {
    runtime: Runtime,
    /// The cluster.
    pub world: Rc<World>,
}

impl Simulation {
    /// Starts a node on each machine. Call it on a fresh thread.
    pub fn new(seed: u64, machines: Rc<Machines>, trace: Trace) -> Self {
        let mut runtime = Runtime::with_seed_and_config(seed, Config::default());
        runtime.set_time_limit(TIME_LIMIT);
        let world = runtime.block_on(async {
            let world = Rc::new(World::new(seed, machines, trace));
            CURRENT.set(Some(Rc::clone(&world)));
            let handle = Handle::current();
            for id in world.ids() {
                let node = handle.create_node().name(id.to_string()).init(move || async move {
                    driver::run(World::current(), id).await;
                });
                world.nodes.borrow_mut().insert(id, node.build());
            }
            madsim::task::spawn_local(Wire::run(Rc::clone(&world)));
            world
        });
        Self { runtime, world }
    }

    /// Runs all tasks until a future has completed, and returns its result.
    ///
    /// # Panics
    ///
    /// If a task panics, or after three simulated minutes in all.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

/// The simulated cluster.
pub struct World {
    seed: u64,
    time: TimeHandle,
    machines: Rc<Machines>,
    nodes: RefCell<BTreeMap<NodeId, NodeHandle>>,
    processes: RefCell<BTreeMap<NodeId, Rc<Process>>>,
    wire: Wire,
    net: RefCell<Net>,
    rng: RefCell<Rng>,
    trace: RefCell<Trace>,
    next_session: Cell<u64>,
    torn: Cell<u64>,
}

impl World {
    fn new(seed: u64, machines: Rc<Machines>, trace: Trace) -> Self {
        Self {
            seed,
            time: TimeHandle::current(),
            machines,
            nodes: RefCell::default(),
            processes: RefCell::default(),
            wire: Wire::default(),
            net: RefCell::default(),
            rng: RefCell::new(Rng::stream(seed, "world")),
            trace: RefCell::new(trace),
            next_session: Cell::default(),
            torn: Cell::default(),
        }
    }

    fn current() -> Rc<Self> {
        let Some(world) = CURRENT.with_borrow(Clone::clone) else {
            panic!("a process without a world")
        };
        world
    }

    /// Returns the simulated time.
    pub fn now(&self) -> Mono {
        Mono::ZERO + self.time.elapsed()
    }

    /// Returns the ids of all nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.machines.hosts().keys().copied().collect()
    }

    /// Returns the machines.
    pub fn machines(&self) -> &Machines {
        &self.machines
    }

    /// Returns the conditions and cuts of the network, to change them.
    pub fn net(&self) -> RefMut<'_, Net> {
        self.net.borrow_mut()
    }

    /// Returns the trace so far, and begins an empty one.
    pub fn take_trace(&self) -> Trace {
        self.trace.take()
    }

    /// Returns how many kills have found unsynced log bytes.
    pub fn torn_count(&self) -> u64 {
        self.torn.get()
    }

    pub(crate) fn wire(&self) -> &Wire {
        &self.wire
    }

    /// Returns the process of a node. `None` if it does not run.
    pub(crate) fn process(&self, id: NodeId) -> Option<Rc<Process>> {
        self.processes.borrow().get(&id).cloned()
    }

    pub(crate) fn begin_process(&self, id: NodeId) -> Rc<Process> {
        self.note(format_args!("{id} starts"));
        let process = Rc::new(Process { id, ..Process::default() });
        self.processes.borrow_mut().insert(id, Rc::clone(&process));
        process
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.rng.borrow_mut().below(bound)
    }

    pub(crate) fn latency(&self) -> Duration {
        self.net().latency(&mut self.rng.borrow_mut())
    }

    /// Returns the delay of each delivery of a frame.
    pub(crate) fn arrivals(&self, from: NodeId, to: NodeId) -> Vec<Duration> {
        self.net().send(&mut self.rng.borrow_mut(), from, to)
    }

    /// Adds an event to the trace.
    pub(crate) fn note(&self, event: std::fmt::Arguments<'_>) {
        self.trace.borrow_mut().note(self.now(), event);
    }

    /// Possibly yields to other tasks. The calling task can be killed here.
    pub(crate) async fn perhaps_pause(&self) {
        match self.below(40) {
            0 => sleep(Duration::from_millis(1)).await,
            1..8 => madsim::task::yield_now().await,
            _ => {}
        }
    }

    /// Kills a node's process at whatever point its tasks wait, and cuts the power of its machine.
    pub fn kill(&self, id: NodeId) {
        let Some(process) = self.processes.borrow_mut().remove(&id) else { return };
        Handle::current().kill(self.nodes.borrow()[&id].id());
        process.connections.take().into_values().for_each(|connection| connection.hung_up());
        let torn = self.machines.crash(id);
        self.torn.set(self.torn.get() + u64::from(torn));
        self.note(format_args!("{id} is killed, unsynced bytes: {torn}"));
    }

    /// Restarts a killed node.
    pub fn restart(&self, id: NodeId) {
        if self.process(id).is_none() {
            Handle::current().restart(self.nodes.borrow()[&id].id());
        }
    }

    /// Initializes a cluster of all nodes and waits until they all serve.
    ///
    /// # Panics
    ///
    /// If the first node does not run, or refuses the request.
    pub async fn init(&self) {
        let first = self.ids()[0];
        let token = Token(1 << 40);
        let Some(process) = self.process(first) else { panic!("{first} does not run") };
        let cluster_id = ClusterId(u128::from(self.seed) << 64 | 1);
        let init = Init { timeout: Duration::from_secs(60), cluster_id, superuser: None };
        process.inbox.put(Input::OperatorRequested { token, request: init.into() });
        let is_done = || {
            let hosts = self.machines.hosts();
            hosts[&first].answers.contains_key(&token) && hosts.values().all(|host| host.serving)
        };
        while !is_done() {
            sleep(Duration::from_millis(10)).await;
        }
        let answer = self.machines.host(first).answers.remove(&token).and_then(Init::unpack);
        assert!(matches!(answer, Some(CallEvent::Answer(Ok(_)))), "{answer:?}");
    }

    /// Connects a client to a node. Returns `None` if the node's process does not run.
    pub fn connect(&self, node: NodeId) -> Option<Rc<Connection>> {
        let process = self.process(node)?;
        self.next_session.set(self.next_session.get() + 1);
        let session = SessionId(self.next_session.get());
        let connection = Rc::new(Connection::new(node, session));
        process.connections.borrow_mut().insert(session, Rc::clone(&connection));
        process.inbox.put(Input::ClientConnected { session, origin: Default::default() });
        Some(connection)
    }
}
