//! Executor: runs plans and schema changes in a transaction.
//!
//! `planned` binds and optimizes a statement, and `cursor` runs its plan and returns rows in batches. Only
//! `write` writes rows and their index entries.
//!
//! `build` creates the operators of a plan. The blocking ones are in `columnar`. Routines and schema changes are higher
//! layers, which the executor calls through `context::routines`.

pub(crate) mod blind;
mod build;
mod bulk;
pub(crate) mod capture;
pub(crate) mod columnar;
mod conflict;
pub(crate) mod constraint_modes;
pub(crate) mod constraints;
pub mod copy;
mod counted;
mod coverage;
mod cte;
mod cte_rows;
pub(crate) mod cursor;
mod dml;
mod estimates;
pub(crate) mod evaluator;
pub(crate) mod exclusion;
mod expand;
pub(crate) mod explain;
pub(crate) mod find;
pub(crate) mod foreign_key;
mod frame;
mod join;
mod key_search;
pub(crate) mod large;
mod limit;
mod lock;
mod memo;
mod merge;
mod merge_sort;
mod operator;
mod paced;
pub(crate) mod partition;
pub(crate) mod planned;
pub(crate) mod point;
mod project;
mod recursive;
pub(crate) mod row_id;
pub(crate) mod run;
mod scan;
mod scan_keys;
mod scan_steps;
mod source;
pub(crate) mod stored_row;
mod subquery;
mod system_view;
mod table_uses;
pub(crate) mod trigger;
pub(crate) mod upgrade;
mod vector_search;
pub(crate) mod waiting;
mod window;
mod window_value;
pub(crate) mod write;
