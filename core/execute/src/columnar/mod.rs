//! The blocking operators, one file for each algorithm. They work on column batches, and spill to temporary files.
//!
//! An operator divides its work into jobs. A small job runs on the node's thread, and a large one on a worker (`job`).
//! Results are used in the order in which the jobs were started, so they do not depend on the number of workers. The
//! output of each operator, and of a scan of column blocks, is a `pipeline::Pipeline`.

pub(crate) mod chunked_join;
pub(crate) mod distinct;
pub(crate) mod distribute;
pub(crate) mod group;
pub(crate) mod grouping_sets;
pub(crate) mod hash_join;
pub(crate) mod job;
pub(crate) mod paged;
pub(crate) mod pipeline;
pub mod portable;
pub mod row_search;
pub(crate) mod set;
pub(crate) mod sort;
pub(crate) mod sorted_group;
pub(crate) mod spill;
pub mod table_columns;

mod delta;
mod scan;
pub mod serve;
