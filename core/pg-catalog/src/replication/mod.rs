//! Logical replication: the recorded changes, the slots, the streams of their consumers, and subscriptions.
//!
//! `execute::capture` records the changes, and `session::replication` has the protocol. See `docs/decisions/1110-change-log.md`.

pub mod creation;
pub mod functions;
pub mod pgoutput;
pub mod record;
pub mod slots;
pub mod stream;
pub mod subscriber;
pub mod upkeep;
