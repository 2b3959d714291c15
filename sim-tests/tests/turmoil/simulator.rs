//! turmoil as the scheduler of named scenarios.

use std::pin::Pin;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_harness::external::Scheduler;
use shardforge_io_sim::ClientScript;
use shardforge_io_sim::machines::Machines;
use shardforge_io_sim::trace::Trace;
use tokio::sync::{mpsc, oneshot};

use crate::client::drive;
use crate::cluster::{self, HOSTS, Simulation};
use crate::network;

/// The host of all clients.
pub(crate) const CLIENTS: &str = "clients";

type Task = Pin<Box<dyn Future<Output = ()>>>;

/// Three nodes under turmoil, and a host for clients.
pub(crate) struct Cluster {
    tasks: mpsc::UnboundedSender<Task>,
    pub(crate) simulation: Simulation,
}

impl Cluster {
    /// Starts the nodes. Call it on a new thread.
    pub(crate) fn new(seed: u64) -> Self {
        let mut simulation = cluster::simulation(seed);
        let (tasks, mut queue) = mpsc::unbounded_channel::<Task>();
        simulation.0.client(CLIENTS, async move {
            while let Some(task) = queue.recv().await {
                tokio::task::spawn_local(task);
            }
            Ok(())
        });
        network::begin();
        Self { tasks, simulation }
    }

    /// Sets the round trip between the nodes.
    pub(crate) fn set_round_trip(&mut self, round_trip: Duration) {
        for (index, one) in HOSTS.into_iter().enumerate() {
            for other in &HOSTS[..index] {
                self.simulation.0.set_link_latency(one, *other, round_trip / 2);
            }
        }
    }

    /// Ends the trace and returns it.
    pub(crate) fn take_trace(&self) -> Trace {
        network::take()
    }

    /// Starts a task on the host of the clients.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        assert!(self.tasks.send(Box::pin(task)).is_ok(), "the host of the clients has ended");
    }

    /// Runs the simulation until a task on the host of the clients has ended, and returns its result.
    pub(crate) fn block_on<T: 'static>(&mut self, task: impl Future<Output = T> + 'static) -> T {
        let (sender, mut result) = oneshot::channel();
        self.spawn(async move { drop(sender.send(task.await)) });
        loop {
            self.step();
            if let Ok(result) = result.try_recv() {
                return result;
            }
        }
    }

    /// Panics if a node has halted, or after the time limit of the simulation.
    fn step(&mut self) {
        self.simulation.step().unwrap_or_else(|error| panic!("{error}"));
    }
}

fn name(id: NodeId) -> &'static str {
    HOSTS[id.machine_number() as usize - 1]
}

impl Scheduler for Cluster {
    fn machines(&self) -> &Machines {
        &self.simulation.1
    }

    fn now(&self) -> Mono {
        Mono::ZERO + self.simulation.0.elapsed()
    }

    fn init(&mut self) {
        self.block_on(cluster::init());
    }

    fn run_for(&mut self, time: Duration) {
        let until = self.now() + time;
        while self.now() < until {
            self.step();
        }
    }

    fn spawn_client(&mut self, script: Box<dyn ClientScript>, index: usize) {
        self.spawn(drive(script, index));
    }

    fn cut(&mut self, from: NodeId, to: NodeId) {
        self.simulation.0.partition_oneway(name(from), name(to));
    }

    /// turmoil's TCP repeats no lost segment, so a cut breaks its connections. A link opens a new one every 400 ms.
    fn reconnect_ms(&self) -> u64 {
        2_000
    }

    fn heal(&mut self) {
        for (index, one) in HOSTS.into_iter().enumerate() {
            HOSTS[..index].iter().for_each(|other| self.simulation.0.repair(one, *other));
        }
    }

    fn crash(&mut self, id: NodeId) {
        self.machines().crash(id);
        network::crash(|| self.simulation.0.crash(name(id)));
    }

    fn restart(&mut self, id: NodeId) {
        self.simulation.0.bounce(name(id));
    }
}
