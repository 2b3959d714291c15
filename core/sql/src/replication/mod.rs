//! Logical replication: the recorded changes, the slots, the streams of their consumers, and subscriptions.
//!
//! `execute::capture` records the changes, and `session::replication` has the protocol. See `docs/decisions/1110-change-log.md`.

pub(crate) mod creation;
pub(crate) mod functions;
pub(crate) mod pgoutput;
pub mod record;
pub mod slots;
pub(crate) mod stream;
pub mod subscriber;
pub(crate) mod upkeep;
