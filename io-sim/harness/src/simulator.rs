//! What clients and the checkers of their results need from a simulator: our own, madsim or turmoil.

use std::time::Duration;

use shardforge_core::base::time::Mono;
use shardforge_io_sim::{ClientScript, World};

/// A simulated cluster with clients. Time passes only in [`Self::run_for`].
pub trait Simulator {
    /// Returns the simulated time.
    fn now(&self) -> Mono;
    /// Runs nodes and clients for a simulated time.
    fn run_for(&mut self, time: Duration);
    /// Adds a client. It connects first to the node with the client's number, modulo the number of nodes.
    fn add_client(&mut self, script: Box<dyn ClientScript>);
    /// Returns the number of nodes.
    fn node_count(&self) -> usize;
    /// Returns the recorded faults and lines of the nodes' logs, each with its time in microseconds.
    fn notes(&self) -> Vec<(u64, String)>;
    /// Returns how much longer than usual an answer may take, because of lasting conditions.
    fn extra_patience(&self) -> Duration {
        Duration::ZERO
    }
}

impl Simulator for World {
    fn now(&self) -> Mono {
        Self::now(self)
    }

    fn run_for(&mut self, time: Duration) {
        Self::run_for(self, time);
    }

    fn add_client(&mut self, script: Box<dyn ClientScript>) {
        Self::add_client(self, script);
    }

    fn node_count(&self) -> usize {
        self.hosts().len()
    }

    fn notes(&self) -> Vec<(u64, String)> {
        self.recording.as_ref().map(|recording| recording.notes.clone()).unwrap_or_default()
    }

    fn extra_patience(&self) -> Duration {
        Self::extra_patience(self)
    }
}
