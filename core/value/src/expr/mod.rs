//! Evaluation of scalar expressions after binding.
//!
//! An [`Expr`] contains no names. Columns and parameters are numbers, functions are OIDs of
//! [`crate::functions`], all types are determined, and all casts are explicit nodes.
//!
//! Catalog functions belong to higher layers, which pass them in through [`EvalContext`]. Nothing here waits. A caller
//! that can wait uses [`try_eval`], and [`Stepwise`] if that stops.

mod cast;
mod classes;
mod composite;
mod context;
mod copy;
mod evaluation;
mod fold;
mod imply;
mod pattern;
mod regex;
mod regex_backtrack;
mod regex_pattern;
mod regex_posix;
mod run;
mod same;
mod stepwise;
mod tree;

#[cfg(test)]
mod tests;

pub use cast::cast;
pub use context::{Catalog, EvalContext, SessionInfo};
pub use evaluation::{Stop, eval, try_eval, try_filter};
pub use fold::const_fold;
pub use pattern::like_matches;
pub(crate) use pattern::{escape_character, with_backslash};
pub use regex::clear_regex_cache;
pub use regex::{Matches, Search, with_regex};
pub use same::{are_identical, is_identical};
pub use stepwise::{EvalStep, Stepwise};
pub use tree::{CompareOp, Expr};
