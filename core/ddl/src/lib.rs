//! Statements that change the catalog.
//!
//! Each statement locks the objects that it changes and reads their newest descriptors (`lock`). It writes the new
//! descriptors as rows of the system tables. New indexes and rewritten tables are filled with a bulk load.

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

pub mod common;
mod database;
mod dispatch;
mod extension;
pub mod index;
mod large_object;
pub mod maintenance;
mod parameters;
mod publication;
mod routine;
mod schema;
mod security;
mod subscription;
mod system;
pub mod table;
mod template;
mod types;

pub use common::lock::{used_oid, used_table};
pub use common::names::table;
pub use common::temporary::{clear_schema, end_transaction};
pub use dispatch::{constant, run, run_planned, truncate_for_owners};

pub use table::table_as::create_from;

pub use security::grant::apply_defaults;
