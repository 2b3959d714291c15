//! The command `demo`: three nodes as child processes, a sample shop under load, and a shell. See `docs/reference/demo.md`.
//!
//! # Invariants
//!
//! - No node and no file outlasts the command, however it ends (`docs/decisions/0610-demo-and-packages.md`).
//! - The load never repeats an order whose outcome is unknown.

mod actions;
mod cluster;
mod command;
mod load;

pub(crate) use cluster::end_with_demo;
pub(crate) use command::run;
