//! Optimizer: converts logical to physical plans. Also the output of EXPLAIN.
//!
//! Each rule has a file of its own. Large tables are planned by cost, from their statistics. For small ones an index
//! is used if a condition restricts its key, and a hash join if there is an equality.
//! No rule changes which rows a plan returns or their
//! requested order.

mod access;
mod conjuncts;
mod decorrelate;
mod ends;
mod equivalence;
mod estimate;
mod explain;
mod factor;
mod fallback;
mod initial;
mod inline;
mod join;
mod join_graph;
mod join_order;
mod key_search;
mod keyset;
mod limit;
mod lock;
mod lower;
mod nearest;
mod not_in;
mod order;
mod outer_join;
mod parameterized;
mod parameters;
mod partitions;
mod planning;
mod postpone;
mod push_down;
mod range_join;
mod renumber;
mod restriction;
mod scan;
mod selectivity;
mod written_join;

mod statement;

mod address;
#[cfg(test)]
mod tests;

pub use estimate::read_cost;
pub use explain::{ExplainedParts, Explanation, explain, explain_with, without_plan};
pub use planning::{DisabledMethods, Planning};
pub use statement::{optimize, plan};
