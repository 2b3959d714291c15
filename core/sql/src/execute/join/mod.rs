//! Joins that work row by row, one file for each algorithm. The hash join works on columns (`columnar::hash_join`).

pub(super) mod lateral;
pub(super) mod lookup;
pub(super) mod merge;
pub(super) mod nested_loop;
pub(super) mod pairs;
