//! The configuration and the statistics of a run.

use std::time::Duration;

/// The configuration of a run.
#[derive(Clone)]
pub(crate) struct Plan {
    pub seed: u64,
    pub nodes: u32,
    pub faults: bool,
    pub faulty_for: Duration,
}

impl Plan {
    pub(crate) fn faulty(seed: u64) -> Self {
        let faulty_for = Duration::from_secs(8);
        Self { seed, nodes: 3, faults: true, faulty_for }
    }
    pub(crate) fn quiet(seed: u64, nodes: u32) -> Self {
        let faulty_for = Duration::from_secs(4);
        Self { seed, nodes, faults: false, faulty_for }
    }
}

/// The statistics of a run.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Summary {
    pub trace: u64,
    pub acknowledged: u64,
    pub unknown: u64,
    pub refused: u64,
    pub lease_reads: u64,
    pub barrier_reads: u64,
    pub crashes: u64,
    pub elections: u64,
    pub snapshots: u64,
    pub messages: u64,
}

impl Summary {
    pub(crate) fn add(&mut self, other: &Self) {
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.refused += other.refused;
        self.lease_reads += other.lease_reads;
        self.barrier_reads += other.barrier_reads;
        self.crashes += other.crashes;
        self.elections += other.elections;
        self.snapshots += other.snapshots;
        self.messages += other.messages;
    }
}
