//! Statements that change the catalog.
//!
//! Each statement locks the objects that it changes and reads their newest descriptors ([`lock`]). It writes the new
//! descriptors as rows of the system tables. New indexes and rewritten tables are filled with a bulk load.

mod absent;
mod adopt;
mod alter;
mod alter_column;
mod alter_composite;
mod alter_domain;
mod alter_table;
mod alter_view;
pub(crate) mod analyze;
mod change;
mod check;
mod collation;
mod comment;
mod create_table;
mod database;
mod default;
mod define;
mod definition;
mod depend;
mod dispatch;
mod domain;
mod drop;
mod drop_index;
mod enumeration;
mod extension;
pub(crate) mod fill;
mod foreign_key;
mod grant;
mod hold;
mod index;
pub(crate) mod index_job;
mod inherit;
mod inheritance;
mod large_object;
mod like;
mod linguistic;
mod lock;
mod lock_table;
pub(crate) mod maintenance;
mod materialized;
mod merge_columns;
mod names;
mod owned;
mod parameters;
mod partition;
mod partition_bound;
mod partition_rules;
mod permit;
mod policy;
mod range;
mod reindex;
mod rename;
mod role;
mod routine;
mod routine_columns;
mod routine_rules;
mod row_type;
mod sample;
mod schema;
mod sequence;
mod statistics;
mod system;
mod table_as;
pub(crate) mod table_job;
mod temporary;
mod text_search;
mod trigger;
mod trigger_rules;
mod truncate;
mod tuning;
mod typed_table;
mod upgrade;
mod validate;
mod vector_index;
mod view;

pub(crate) use dispatch::{constant, run, run_planned};
pub(crate) use lock::{used_oid, used_table};
pub(crate) use names::table;
pub(crate) use temporary::{clear_schema, end_transaction};

pub(crate) use table_as::create_from;

pub(crate) use grant::apply_defaults;
