//! The schemas `pg_catalog` and `information_schema`. Their views are computed from the cached catalog.
//!
//! The views have the columns of PostgreSQL 15. `system_views.txt` lists them with name, oid, schema and columns. A listed
//! view of a feature that is not supported is empty.

mod activity;
mod cluster;
mod comments;
mod counters;
mod defined;
mod definition;
mod depend;
mod derived;
mod description;
mod fixed;
mod functions;
mod information;
mod keys;
pub(crate) mod large_objects;
mod line;
mod lineage;
mod linguistic;
mod names;
mod operator_classes;
mod operators;
mod partitions;
mod paths;
mod privileges;
mod properties;
mod publications;
mod references;
mod relations;
mod routines;
mod rows;
mod security;
mod server;
mod session;
mod signatures;
mod statistics;
mod subscriptions;
mod system;
mod telemetry;
mod topology;
mod tuning;
mod types;
mod vectors;
mod views;

pub(crate) use cluster::index_methods;
pub(crate) use comments::EXTENSIONS;
pub(crate) use definition::key as key_text;
#[cfg(test)]
pub(crate) use functions::implementation;
pub(crate) use keys::WantedValues;
pub(crate) use keys::is_key;
pub(crate) use names::{name_of, scope, spelling};
pub(crate) use partitions::{constraint_text, literal as bound_literal};
pub(crate) use routines::routine_signature;
pub(crate) use rows::rows;
pub(crate) use signatures::find as find_signature;
pub(crate) use statistics::bytes_of_pages;
pub(crate) use tuning::{key_name, stored_key_name};
pub(crate) use types::{declared, layout};
pub(crate) use views::{View, by_oid as view_by_oid, find_view, named_view, view};
