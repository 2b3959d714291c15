//! Executor: runs plans and schema changes in a transaction.
//!
//! `planned` binds and optimizes a statement, and `cursor` runs its plan and returns rows in batches. Only
//! `write` writes rows and their index entries.
//!
//! `build` creates the operators of a plan. The blocking ones are in `columnar`. Routines and schema changes are higher
//! layers, which the executor calls through `context::routines`.

// The compiler follows the nested futures of a statement down to its requests, to compute their layout.
#![recursion_limit = "256"]
#![forbid(unsafe_code)]

pub mod blind;
mod build;
mod bulk;
pub mod capture;
pub mod columnar;
mod conflict;
pub mod constraint_modes;
pub mod constraints;
pub mod copy;
mod counted;
mod coverage;
mod cte;
mod cte_rows;
mod current_of;
pub mod cursor;
mod dml;
pub mod evaluator;
pub mod exclusion;
mod expand;
pub mod explain;
pub mod find;
pub mod foreign_key;
mod frame;
mod join;
mod key_search;
pub mod large;
mod limit;
mod lock;
mod memo;
mod merge;
mod merge_sort;
mod operator;
mod paced;
pub mod partition;
pub mod planned;
pub mod point;
mod project;
mod recheck;
mod recursive;
pub mod row_id;
mod row_locks;
pub mod run;
mod scan;
mod scan_keys;
mod scan_steps;
mod source;
pub mod stored_row;
mod subquery;
mod system_view;
mod table_uses;
pub mod trigger;
mod vector_search;
pub mod waiting;
mod window;
mod window_partition;
mod window_value;
pub mod write;
