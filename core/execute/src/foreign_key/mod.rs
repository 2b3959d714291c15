//! Foreign keys: checks that referenced rows exist, and the actions of ON DELETE and ON UPDATE.
//!
//! [`crate::write`] records the changed rows. [`finish_statement`] runs at the end of each statement. It first
//! performs the actions, which may change further rows, and then the checks. Those of deferred constraints wait for the
//! end of the transaction.
//!
//! # Source
//!
//! PostgreSQL 15: `ri_triggers.c`, including its error messages. It performs actions and checks in the order of the
//! constraints, so it reports another one if several fail.

mod action;
mod check;
mod link;
mod settle;

pub use check::{check_early, find_missing};
pub use link::ForeignLink;
pub use settle::settle_table;
pub use settle::{finish_statement, settle_deferred};
