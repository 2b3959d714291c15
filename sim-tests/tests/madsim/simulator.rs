//! madsim as the scheduler of named scenarios.

use std::rc::Rc;
use std::time::Duration;

use shardforge_core::base::id::NodeId;
use shardforge_core::base::time::Mono;
use shardforge_harness::external::{self, Scheduler};
use shardforge_io_sim::ClientScript;
use shardforge_io_sim::machines::Machines;
use shardforge_io_sim::trace::Trace;
use shardforge_io_sim_madsim::Simulation;

use crate::backend::plant_bug;
use crate::client::drive;
use crate::recovery::new_trace;

/// Three nodes under madsim.
pub(crate) struct Cluster(pub(crate) Simulation);

impl Cluster {
    /// Starts the nodes. Call it on a new thread.
    pub(crate) fn new(seed: u64) -> Self {
        plant_bug();
        Self(Simulation::new(seed, external::machines(seed), new_trace()))
    }

    /// Sets the mean round trip of all links, also of those to the clients.
    pub(crate) fn set_round_trip(&mut self, round_trip: Duration) {
        self.0.world.net().network_faults.latency_us = round_trip.as_micros() as u64 / 2;
    }

    /// Ends the trace and returns it.
    pub(crate) fn take_trace(&self) -> Trace {
        self.0.world.take_trace()
    }
}

impl Scheduler for Cluster {
    fn machines(&self) -> &Machines {
        self.0.world.machines()
    }

    fn now(&self) -> Mono {
        self.0.world.now()
    }

    fn init(&mut self) {
        self.0.block_on(self.0.world.init());
    }

    fn run_for(&mut self, time: Duration) {
        // A timer can only be created inside the runtime.
        self.0.block_on(async { madsim::time::sleep(time).await });
    }

    fn spawn_client(&mut self, script: Box<dyn ClientScript>, index: usize) {
        let client = drive(Rc::clone(&self.0.world), script, index);
        self.0.block_on(async { drop(madsim::task::spawn_local(client)) });
    }

    fn cut(&mut self, from: NodeId, to: NodeId) {
        self.0.world.net().cut(from, to);
    }

    fn heal(&mut self) {
        self.0.world.net().heal();
    }

    fn crash(&mut self, id: NodeId) {
        self.0.block_on(async { self.0.world.kill(id) });
    }

    fn restart(&mut self, id: NodeId) {
        self.0.block_on(async { self.0.world.restart(id) });
    }
}
