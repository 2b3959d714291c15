//! The schemas `pg_catalog` and `information_schema`. Their views are computed from the cached catalog.
//!
//! The views have the columns of PostgreSQL 15. `system_views.txt` lists them with name, oid, schema and columns. The table
//! in `sources.rs` states where the rows of each come from.

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

mod activity;
mod cluster;
mod comments;
mod counters;
mod database_boundary;
mod defined;
mod definition;
mod depend;
mod derived;
mod description;
mod fixed;
mod functions;
pub mod fuzz;
mod information;
mod keys;
pub mod large_objects;
mod lineage;
mod linguistic;
mod names;
mod operator_classes;
mod operators;
mod partitions;
mod paths;
mod pretty;
mod privileges;
mod progress;
mod properties;
mod publications;
mod references;
mod relations;
pub mod replication;
mod routines;
mod row_builder;
mod rows;
mod security;
mod server;
mod session;
mod signatures;
mod sources;
mod statistics;
mod subscriptions;
mod system;
mod telemetry;
mod topology;
mod tuning;
mod types;
mod vectors;
mod views;

pub use cluster::index_methods;
pub use comments::EXTENSIONS;
pub use database_boundary::database_of;
pub use definition::key as key_text;
pub use functions::{CATALOG_FUNCTIONS, implementation};
pub use keys::WantedValues;
pub use keys::is_key;
pub use names::{name_of, scope, spelling};
pub use partitions::{constraint_text, literal as bound_literal};
pub use routines::routine_signature;
pub use rows::rows;
pub use shardforge_planner::catalog::system_views::{
    SystemRelation as View, by_oid as view_by_oid, view,
};
pub use signatures::find as find_signature;
pub use sources::view_sources;
pub use tuning::{key_name, stored_key_name};
pub use types::{declared, layout};
pub use views::{find_view, named_view};
