//! Joins that work row by row, one file for each algorithm. The hash join works on columns (`columnar::hash_join`).

pub(crate) mod lateral;
pub(crate) mod lookup;
pub(crate) mod merge;
pub(crate) mod nested_loop;
pub(crate) mod pairs;
