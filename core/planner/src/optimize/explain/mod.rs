//! The output of EXPLAIN, as text and as JSON.

mod document;
mod names;
mod operators;
mod output;
mod scans;
mod show;

pub use operators::explain;
pub use output::Explanation;
