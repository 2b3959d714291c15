//! Subscriptions: workers that copy the tables of a publisher, and then apply its changes. See `docs/decisions/1130-subscriptions.md`.

mod apply;
mod copy;
pub mod link;
pub mod mapping;
pub mod progress;
mod remote;
pub mod worker;
