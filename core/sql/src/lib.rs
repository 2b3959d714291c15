//! SQL: parser, binder, optimizer, executor and sessions.
//!
//! Layer 5. It uses keys, rows and transactions. It does not use Raft, other nodes or sockets directly.

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

pub mod context;
pub(crate) mod ddl;
pub mod execute;
pub mod fuzz;
mod pg_catalog;
pub mod protocol;
pub(crate) mod routine;
pub mod session;
pub mod store;

pub use execute::upgrade::upgrade_definitions;
