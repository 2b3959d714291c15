//! SQL: parser, binder, optimizer, executor and sessions.
//!
//! Layer 5. It uses keys, rows and transactions. It does not use Raft, other nodes or sockets directly.

pub mod bind;
pub mod catalog;
pub(crate) mod execute;
pub mod fuzz;
pub mod optimize;
pub mod parse;
mod pg_catalog;
pub mod plan;
pub mod protocol;
pub mod session;
pub mod statement;
pub mod store;

pub(crate) use execute::upgrade::upgrade_definitions;
