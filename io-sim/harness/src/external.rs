//! Runs a named scenario under an external scheduler: madsim or turmoil.
//!
//! The faults, the clients, the checkers and the contract are those of [`crate::scenario`]. Not here: the two implementations of
//! [`Scheduler`]. Each replaces the C library's clock, so each has a test binary of its own.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_io_sim::degradation::Degradation;
use shardforge_io_sim::host::Host;
use shardforge_io_sim::machines::Machines;
use shardforge_io_sim::{ClientScript, Fault, Next, Outcome};

use crate::checker::watch::Watch;
use crate::checker::{converged, unlocked};
use crate::finding::{Checker, Reporter, Violation};
use crate::named::Named;
use crate::optional_workloads::Setting;
use crate::retry::{retry, wait};
use crate::scenario::{self, AFTER_HEAL, Depth, Observers, Report, Run};
use crate::simulator::Simulator;

const NODES: u32 = 3;
/// The standard clients that run: two of the bank, one of the slots and two of the lists.
const CLIENTS: [usize; 5] = [0, 1, 2, 4, 5];

/// Runs the nodes of some [`Machines`] and their network. Time passes only in [`Self::init`] and [`Self::run_for`].
pub trait Scheduler {
    /// Returns the machines.
    fn machines(&self) -> &Machines;
    /// Returns the simulated time.
    fn now(&self) -> Mono;
    /// Initializes the cluster.
    fn init(&mut self);
    /// Runs nodes and clients for a simulated time.
    fn run_for(&mut self, time: Duration);
    /// Starts a client. It connects first to the node with this index, modulo the number of nodes.
    fn spawn_client(&mut self, script: Box<dyn ClientScript>, index: usize);
    /// Drops all that one node sends to another.
    fn cut(&mut self, from: NodeId, to: NodeId);
    /// Returns the time that nodes may take to replace the connections which a cut has broken, in milliseconds.
    fn reconnect_ms(&self) -> u64 {
        0
    }
    /// Ends all cuts.
    fn heal(&mut self);
    /// Ends the process of a node and cuts the power of its machine.
    fn crash(&mut self, id: NodeId);
    /// Starts the process of a crashed node.
    fn restart(&mut self, id: NodeId);
}

/// Returns three machines with the configuration of named scenarios. The checkers of [`Watch`] run after each input, and panic at a
/// violation.
pub fn machines(seed: u64) -> Rc<Machines> {
    let named = Run { named: Some(Named::default()), ..Run::plain(seed, Depth::Everything) };
    let cluster = crate::setup::make(&named).0;
    let mut watch = Watch::new(Reporter::default(), 0);
    let observer = move |hosts: &BTreeMap<NodeId, Host>, id| {
        // Both schedulers report a panic only by its text.
        if let Err(thrown) = catch_unwind(AssertUnwindSafe(|| watch.look(hosts, id))) {
            panic!("{}", scenario::violation(thrown.as_ref()));
        }
    };
    Rc::new(Machines::new(seed, &cluster, Box::new(observer)))
}

/// Runs a scenario on new [`machines`]. The report has no trace, because the scheduler records it.
///
/// # Errors
///
/// The first violation of a checker or of the scenario's contract.
///
/// # Panics
///
/// If the scenario pauses a node or slows it down. Only our own simulator can do that.
pub fn run(
    scheduler: &mut dyn Scheduler,
    setting: &Setting,
    named: &Named,
) -> Result<Report, Violation> {
    let mut contract = named.clone();
    contract.reconnect_ms = scheduler.reconnect_ms();
    let run = Run { named: Some(contract), ..Run::plain(setting.seed, Depth::Everything) };
    let reporter = Reporter::default();
    scheduler.init();
    let world = &mut External { scheduler, clients: 0, ended: Rc::default() };
    retry(world, &scenario::standard_schema())?;
    CLIENTS.into_iter().for_each(|client| world.add_client(scenario::script(setting, client)));
    let observers = Observers::start(&run, world, setting)?;
    world.follow(named);
    world.run_for(AFTER_HEAL);
    *setting.stop.borrow_mut() = true;
    let answered = wait(world, |world| world.ended.get() == world.clients);
    reporter.admit(answered, Checker::Liveness, || "a client got no answer".to_owned())?;
    let history = setting.history.borrow();
    scenario::check_clients(&reporter, world, &history)?;
    unlocked::check(world)?;
    wait(world, |world| world.check_replicas().is_ok());
    world.check_replicas()?;
    Ok(Report {
        summary: observers.map_or(Ok(Vec::new()), |observers| observers.check(&run, world))?,
        committed: history.committed_count(),
        errors: history.errors.clone(),
        simulated_s: world.now().0 as f64 / 1e9,
        ..Report::default()
    })
}

/// A scheduler with the number of its clients.
struct External<'a> {
    scheduler: &'a mut dyn Scheduler,
    clients: usize,
    ended: Rc<Cell<usize>>,
}

impl External<'_> {
    /// Injects the faults of a scenario, and runs until the last one has ended.
    fn follow(&mut self, named: &Named) {
        let mut steps = Vec::new();
        for (at, fault) in named.plan(NODES as usize).events {
            steps.push((at, Step::Inject(fault.clone())));
            if let Fault::Crash(id, down) = fault {
                steps.push((at + down, Step::Restart(id)));
            }
        }
        steps.sort_by_key(|(at, _)| *at);
        let began = self.now();
        let mut last = Duration::ZERO;
        for (at, step) in steps {
            if std::mem::replace(&mut last, at) < at {
                self.run_for((began + at).since(self.now()));
            }
            match step {
                Step::Inject(fault) => self.inject(fault),
                Step::Restart(id) => self.scheduler.restart(id),
            }
        }
    }

    fn inject(&mut self, fault: Fault) {
        self.scheduler.machines().note(self.now(), format!("fault: {fault}"));
        match fault {
            Fault::Crash(id, _) => self.scheduler.crash(id),
            Fault::Partition(side) => {
                for other in (1..=NODES).map(NodeId::machine).filter(|id| !side.contains(id)) {
                    for id in &side {
                        self.scheduler.cut(*id, other);
                        self.scheduler.cut(other, *id);
                    }
                }
            }
            Fault::OneWay(from, to) => self.scheduler.cut(from, to),
            Fault::Heal => self.scheduler.heal(),
            Fault::Degrade(id, degradation) if !matches!(degradation, Degradation::SlowNode(_)) => {
                self.scheduler.machines().degrade(id, degradation);
            }
            other => panic!("an external scheduler cannot inject this fault: {other}"),
        }
    }

    /// Checks that each node has an intact replica of each shard, and that the replicas are equal.
    fn check_replicas(&self) -> Result<(), Violation> {
        let hosts = self.scheduler.machines().hosts();
        let shards = |host: &Host| host.node.as_ref().map(|node| node.raft_status().len());
        let most = hosts.values().map(shards).max().flatten();
        match hosts.values().find(|host| !host.serving || shards(host) < most) {
            Some(host) => Err(Violation::new(
                Checker::Convergence,
                format!("{} does not serve, or lacks a replica", host.id),
            )),
            None => converged::check_replicas(hosts.values().collect()),
        }
    }
}

enum Step {
    Inject(Fault),
    Restart(NodeId),
}

impl Simulator for External<'_> {
    fn now(&self) -> Mono {
        self.scheduler.now()
    }

    fn run_for(&mut self, time: Duration) {
        self.scheduler.run_for(time);
    }

    fn add_client(&mut self, script: Box<dyn ClientScript>) {
        let counted = Counted { script, ended: Rc::clone(&self.ended) };
        self.scheduler.spawn_client(Box::new(counted), self.clients);
        self.clients += 1;
    }

    fn node_count(&self) -> usize {
        NODES as usize
    }

    fn notes(&self) -> Vec<(u64, String)> {
        self.scheduler.machines().notes()
    }
}

/// A client whose end is counted.
struct Counted {
    script: Box<dyn ClientScript>,
    ended: Rc<Cell<usize>>,
}

impl ClientScript for Counted {
    fn next(&mut self, now: Mono, outcome: Outcome) -> Next {
        let next = self.script.next(now, outcome);
        self.ended.set(self.ended.get() + usize::from(next == Next::Done));
        next
    }
}
