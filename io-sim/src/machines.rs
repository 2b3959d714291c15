//! The machines of a cluster that another scheduler runs: madsim or turmoil.
//!
//! They are the same [`Host`]s as in a [`World`](crate::World). So they have the same disks and degradations, and the same checkers can
//! inspect them. Time, tasks and the network belong to the scheduler.

use std::cell::{Ref, RefCell, RefMut};
use std::collections::BTreeMap;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::rng::Rng;
use shardforge_core::base::time::Mono;
use shardforge_core::node::CoreConfig;
use shardforge_core::node::effect::Effect;
use shardforge_core::node::input::Input;
use shardforge_core::storage::port::{StorageEffect, StorageEvent};

use crate::clock::SkewedClock;
use crate::degradation::Degradation;
use crate::host::Host;
use crate::world::{Cluster, Observer};

/// Queues an input for a running node.
pub type Inlet = Box<dyn Fn(Input)>;

/// The machines of a cluster. All methods panic if they get the id of another machine.
pub struct Machines {
    seed: u64,
    hosts: RefCell<BTreeMap<NodeId, Host>>,
    inlets: RefCell<BTreeMap<NodeId, Inlet>>,
    observer: RefCell<Observer>,
    rng: RefCell<Rng>,
    notes: RefCell<Vec<(u64, String)>>,
}

impl Machines {
    /// Creates machines without processes. The first has the name `n1`, and the ports 5432 for SQL, 7432 for nodes and 8432 for the
    /// API.
    pub fn new(seed: u64, cluster: &Cluster, observer: Observer) -> Self {
        let mut clocks = Rng::stream(seed, "clocks");
        let host = |machine| {
            let config = CoreConfig {
                peer_addr: format!("n{machine}:7432"),
                sql_addr: format!("n{machine}:5432"),
                api_addr: format!("n{machine}:8432"),
                join: (1..=cluster.nodes).map(|other| format!("n{other}:7432")).collect(),
                ..cluster.config.clone()
            };
            let clock = SkewedClock {
                offset_ns: 3_600_000_000_000 + clocks.below(1 << 40),
                drift_ppm: clocks.below(401) as i64 - 200,
                wall_offset_us: clocks.below(2_000_000) as i64 - 1_000_000,
            };
            let id = NodeId::machine(machine);
            (id, Host::new(id, config, clock))
        };
        Self {
            seed,
            hosts: RefCell::new((1..=cluster.nodes).map(host).collect()),
            inlets: RefCell::default(),
            observer: RefCell::new(observer),
            rng: RefCell::new(Rng::stream(seed, "disk")),
            notes: RefCell::default(),
        }
    }

    /// Returns all machines.
    pub fn hosts(&self) -> Ref<'_, BTreeMap<NodeId, Host>> {
        self.hosts.borrow()
    }

    /// Returns one machine.
    pub fn host(&self, id: NodeId) -> RefMut<'_, Host> {
        RefMut::map(self.hosts.borrow_mut(), |hosts| {
            hosts.get_mut(&id).unwrap_or_else(|| panic!("{id} is not a machine"))
        })
    }

    /// Returns the machine with this address for nodes. `None` if there is none.
    pub fn at(&self, address: &str) -> Option<NodeId> {
        self.hosts().values().find(|host| host.config.peer_addr == address).map(|host| host.id)
    }

    /// Creates the node of a new process, and returns its first input. Reports of the disk go to `inlet`.
    pub fn start(&self, id: NodeId, now: Mono, inlet: Inlet) -> Input {
        let seed = Rng::stream(self.seed, "nodes").next_u64() ^ u64::from(id.0) << 32;
        let image = self.host(id).start(now, seed);
        self.inlets.borrow_mut().insert(id, inlet);
        let used_percent = self.host(id).degradations.used_percent;
        self.degrade(id, Degradation::Space(used_percent));
        Input::Booted(image)
    }

    /// Gives a node an input, runs the observer, and returns the effects. There are none if the node does not run.
    ///
    /// # Panics
    ///
    /// If an invariant of the node is broken, or the observer panics.
    pub fn handle(&self, id: NodeId, now: Mono, input: Input) -> Vec<Effect> {
        let mut host = self.host(id);
        let local = host.clock.now(now);
        let Some(node) = &mut host.node else { return Vec::new() };
        let effects: Vec<Effect> = node.handle(local, input).collect();
        node.check_invariants();
        host.truth = now;
        for effect in &effects {
            match effect {
                Effect::SendPeerMessage { frame, .. } => host.note_grants(&frame.messages),
                Effect::ServiceChanged(serving) => host.serving = *serving,
                Effect::Log { level, message } => {
                    host.note_log(*level, message);
                    self.note(now, format!("{id} {level:?} {message}"));
                }
                _ => {} // no checker needs the others
            }
        }
        drop(host);
        self.observer.borrow_mut()(&self.hosts(), id);
        effects
    }

    /// Performs an effect on the stores, as far as their degradations allow. Returns its answer, if it has one.
    pub fn perform_storage(&self, id: NodeId, effect: StorageEffect) -> Option<StorageEvent> {
        let mut host = self.host(id);
        host.ailing_storage(&effect, &mut self.rng.borrow_mut())
            .or_else(|| host.stores.perform(effect))
    }

    /// Ends the running sync of a log, unless the disk is full. Returns whether the caller must call again later.
    pub fn end_sync(&self, id: NodeId) -> bool {
        if self.host(id).is_full() {
            return true;
        }
        let Some((ticket, again)) = self.host(id).disk.synced() else { return false };
        self.give(id, Input::LogPersisted { ticket });
        again
    }

    /// Changes the state of a machine, and reports the change to its node.
    pub fn degrade(&self, id: NodeId, degradation: Degradation) {
        let input = self.host(id).degrade(degradation);
        input.into_iter().for_each(|input| self.give(id, input));
    }

    /// Drops a node and cuts the power of its machine. Returns whether there were unsynced log writes.
    pub fn crash(&self, id: NodeId) -> bool {
        let mut host = self.host(id);
        let mut rng = self.rng.borrow_mut();
        self.inlets.borrow_mut().remove(&id);
        host.node = None;
        host.serving = false;
        host.stores.crash(&mut rng);
        host.disk.crash(&mut rng)
    }

    /// Adds a line to [`Self::notes`].
    pub fn note(&self, now: Mono, line: String) {
        self.notes.borrow_mut().push((now.0 / 1_000, line));
    }

    /// Returns the lines of the nodes' logs and the added ones, each with its time in microseconds.
    pub fn notes(&self) -> Vec<(u64, String)> {
        self.notes.borrow().clone()
    }

    fn give(&self, id: NodeId, input: Input) {
        if let Some(inlet) = self.inlets.borrow().get(&id) {
            inlet(input);
        }
    }
}
