//! Foreign keys: checks that referenced rows exist, and the actions of ON DELETE and ON UPDATE.
//!
//! [`crate::write`] queues the events of each changed row: checks, actions and AFTER triggers. [`finish_statement`] runs them
//! at the end of the statement, in the order of the rows. The events of the rows that an action changes join the end of the
//! queue. Those of deferred constraints wait for the end of the transaction.
//!
//! # Source
//!
//! PostgreSQL 18: "Overview of Trigger Behavior" in its manual, and the error messages of `ri_triggers.c`. It runs one query
//! for each event. Here events run in batches (`schedule.rs`).

mod action;
mod check;
mod link;
mod schedule;
mod settle;

pub use check::{check_early, find_missing};
pub use link::ForeignLink;
pub use settle::{finish_statement, settle_deferred, settle_table};
