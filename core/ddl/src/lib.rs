//! Statements that change the catalog.
//!
//! Each statement locks the objects that it changes and reads their newest descriptors (`lock`). It writes the new
//! descriptors as rows of the system tables. New indexes and rewritten tables are filled with a bulk load.

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

mod absent;
mod adopt;
mod alter;
mod alter_column;
mod alter_composite;
mod alter_domain;
mod alter_table;
mod alter_view;
pub mod analyze;
mod authorize;
pub mod backfill;
mod change;
mod check;
mod collation;
mod comment;
mod create_table;
mod database;
mod default;
mod define;
mod defined;
mod definition;
mod definition_size;
mod depend;
mod dispatch;
mod domain;
mod drop;
mod drop_index;
mod enumeration;
mod extension;
mod foreign_key;
mod grant;
mod index;
pub mod index_job;
mod inherit;
mod inheritance;
pub mod job_attempts;
mod large_object;
mod like;
mod linguistic;
mod locale;
mod lock;
mod lock_table;
pub mod maintenance;
mod materialized;
mod merge_columns;
mod names;
mod object_locks;
mod owned;
mod parameters;
mod partition;
mod partition_bound;
mod partition_rules;
mod policy;
mod publication;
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
mod storage_options;
mod subscription;
mod system;
mod table_as;
pub mod table_job;
mod template;
mod temporary;
mod text_search;
mod trigger;
mod trigger_rules;
mod truncate;
mod typed_table;
mod validate;
mod vector_index;
mod view;

pub use dispatch::{constant, run, run_planned, truncate_for_owners};
pub use lock::{used_oid, used_table};
pub use names::table;
pub use temporary::{clear_schema, end_transaction};

pub use table_as::create_from;

pub use grant::apply_defaults;
