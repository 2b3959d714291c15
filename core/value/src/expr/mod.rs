//! Evaluation of scalar expressions after binding.
//!
//! An [`Expr`] contains no names. Columns and parameters are numbers, functions are OIDs of
//! [`crate::functions`], all types are determined, and all casts are explicit nodes.
//!
//! Subqueries, sequences and catalog functions belong to higher layers. These pass them in through the traits
//! in [`EvalContext`].

mod cast;
mod classes;
mod composite;
mod context;
mod copy;
mod fold;
mod imply;
mod pattern;
mod progress;
mod regex;
mod run;
mod same;
mod tree;

#[cfg(test)]
mod tests;

pub use cast::cast;
pub use context::{Catalog, EvalContext, SessionInfo, Subqueries};
pub use fold::const_fold;
pub use pattern::like_matches;
pub use progress::EvalProgress;
pub use regex::clear_regex_cache;
pub use regex::{Matches, Search, with_regex};
pub(crate) use run::check_row_work;
pub use run::{eval, eval_filter};
pub use same::{are_identical, is_identical};
pub use tree::{CompareOp, Expr};
