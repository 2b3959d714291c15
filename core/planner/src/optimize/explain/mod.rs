//! The output of EXPLAIN, as text and as JSON.

mod document;
mod names;
mod operators;
mod output;
mod scans;
mod show;

pub use document::without_plan;
pub use operators::{explain, explain_with};
pub use output::{ExplainedParts, Explanation};
