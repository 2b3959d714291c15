//! Simulated shell: runs nodes on a simulated network, disks, clocks and processes, and injects faults.
//!
//! [`World`] is a discrete-event loop that calls the same `Node::handle` as the real shell. All random choices
//! come from one seed, so the same seed gives the same trace in every process.

#![forbid(unsafe_code)]

pub mod aimed;
pub mod callers;
pub mod cells;
pub mod client;
mod clients;
pub mod clock;
pub mod conditions;
pub mod costs;
pub mod degradation;
pub mod disk;
pub mod fault;
mod heap;
pub mod host;
pub mod limits;
pub mod machines;
pub mod net;
pub mod old_disk;
mod optional_faults;
mod orders;
pub mod parts;
mod perform;
pub mod recording;
pub mod shadow;
mod targeted;
pub mod topology;
pub mod trace;
mod turn;
mod wording;
pub mod world;

pub use client::{ClientScript, Next, Outcome, Rows, decode_rows};
pub use fault::{Fault, FaultClass, FaultPlan};
pub use world::{Cluster, World};
