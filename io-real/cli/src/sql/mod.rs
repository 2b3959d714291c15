//! The command `sql`: a shell for statements and backslash commands. See `docs/reference/shell.md`.
//!
//! # Invariants
//!
//! - A statement is sent at most once. If its answer is lost, the shell reports that the outcome is unknown.
//! - A script never continues in another session. A statement never runs outside of the transaction that was lost.
//! - Text from the database reaches a terminal without control characters.
//!
//! # Source
//!
//! The tables, the errors and the backslash commands look like those of psql 15.

mod backslash;
mod command;
mod complete;
mod copy;
mod describe;
mod input;
mod render;
mod shell;
pub(crate) mod split;
mod wire;

pub(crate) use command::Sql;
pub use command::{Extension, interactive};
