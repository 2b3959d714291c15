//! Workloads, checkers and scenarios that test the core in the simulator.

#![forbid(unsafe_code)]

pub mod application;
pub mod checker;
pub mod external;
pub mod finding;
pub mod history;
pub mod invariants;
pub mod limits;
mod model;
pub mod named;
pub mod optional_workloads;
pub mod page;
pub mod retry;
pub mod scale;
pub mod scenario;
mod setup;
pub mod shrink;
pub mod simulator;
pub mod workload;
