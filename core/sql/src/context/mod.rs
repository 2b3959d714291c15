//! Environment of a running statement: its transaction, the session's settings and the node's services.

pub mod activity;
pub(crate) mod advisory;
pub(crate) mod audit;
pub(crate) mod authority;
pub(crate) mod blocking;
pub(crate) mod bulk_keys;
pub(crate) mod calls;
pub(crate) mod column_cache;
pub(crate) mod command;
pub(crate) mod detail;
pub(crate) mod execution;
pub(crate) mod file_space;
pub(crate) mod held;
pub(crate) mod modes;
pub(crate) mod nesting;
pub(crate) mod notify;
pub(crate) mod objects;
pub(crate) mod references;
pub(crate) mod routine_state;
pub(crate) mod routines;
mod search_path;
pub(crate) mod sequence;
pub mod server;
pub mod services;
mod setting_table;
mod setting_value;
pub(crate) mod settings;
pub mod telemetry;
pub(crate) mod temporary;
pub mod transaction;
pub(crate) mod vector_cache;
pub(crate) mod vector_graph;
pub(crate) mod wire;

pub use setting_table::SERVER_VERSION;
pub(crate) mod address;
pub(crate) mod volatile;
