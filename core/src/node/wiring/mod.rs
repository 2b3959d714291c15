//! Plugs the ports that the floors below declare: each is a few lines over the outbox.

pub(super) mod calls;
pub(super) mod condition;
mod inspected;
pub(super) mod machine;
pub(super) mod pace;
mod raft;
pub(super) mod snapshot;
pub(super) mod store;
