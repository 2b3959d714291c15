//! The catalog: descriptors of all objects, their stored form, and the look-up of names.
//!
//! A statement is bound against a [`snapshot::Catalog`], which is immutable and contains everything at one
//! catalog version.

pub mod address;
pub mod authorize;
pub mod cast;
pub mod collation;
pub mod compiled;
pub mod counters;
pub mod defined;
pub mod dependency;
pub mod descriptor;
pub mod domain_default;
pub mod foreign_key;
mod former_columns;
pub mod index;
pub mod inheritance;
pub mod lookup;
pub mod objects;
pub mod operator;
pub mod operator_class;
pub mod partition;
pub mod publication;
pub mod references;
pub mod relation_key;
pub mod renumber;
pub mod routine;
pub mod routine_form;
pub mod security;
pub mod serial_routing;
pub mod snapshot;
pub mod standard_domains;
pub mod statistics;
pub mod stored;
pub mod subscription;
pub mod system_table;
pub mod system_views;
pub mod text_search;
pub mod tuning;
pub mod update;
mod usage;
pub mod vector_index;
pub mod view_settings;
