//! The blocking operators, one file for each algorithm. They work on column batches, and spill to temporary files.
//!
//! An operator divides its work into jobs. A small job runs on the node's thread, and a large one on a worker ([`job`]).
//! Results are used in the order in which the jobs were started, so they do not depend on the number of workers. The
//! output of each operator, and of a scan of column blocks, is a [`pipeline::Pipeline`].

pub(super) mod chunked_join;
pub(super) mod distinct;
pub(super) mod distribute;
pub(super) mod group;
pub(super) mod grouping_sets;
pub(super) mod hash_join;
pub(super) mod job;
pub(super) mod paged;
pub(super) mod pipeline;
pub(crate) mod portable;
pub(super) mod set;
pub(super) mod sort;
pub(super) mod sorted_group;
pub(super) mod spill;

mod delta;
mod scan;
mod serve;
