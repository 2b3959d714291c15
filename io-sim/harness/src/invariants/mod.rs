//! Checks the invariants of replicas and transactions at the step that breaks them.
//!
//! Each node passes its steps to an inspector. A model follows the committed log entries of all shards and keeps every
//! version. Responses, results of commits, stores and caches are compared with it. `docs/simulation/invariants.md` has
//! the list of invariants.

mod commands;
pub mod idle;
mod inspector;
mod model;
mod placement;
mod reads;
mod stores;
mod time;
mod topology;
mod transactions;

pub use inspector::watch;
