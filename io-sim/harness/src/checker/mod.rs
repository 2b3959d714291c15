//! Checkers: each module checks one property of a run.

pub mod bank;
pub mod busy;
pub mod closed;
pub mod converged;
mod dialogue;
pub mod drills;
pub mod durable;
pub mod handover;
pub mod inheritance;
pub mod lasting;
pub mod lease;
pub mod locks;
pub mod log_copies;
pub mod notify;
pub mod numbers;
pub mod placed;
pub mod predicate;
pub mod progress;
pub mod purged;
pub mod raft;
pub mod reports;
pub mod retained;
pub mod serial;
pub mod tables;
pub mod unlocked;
pub mod upserts;
pub mod watch;
