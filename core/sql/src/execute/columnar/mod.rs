//! Operators for many rows. They work on column batches, run on worker threads, and spill to temporary files.
//!
//! The node's thread only starts jobs and passes their results on, in the order in which it started them. So a result
//! does not depend on the number of workers. A scan of column blocks starts a [`pipeline::Pipeline`]. So does a row
//! operator whose input turns out to be large (`adaptive`).

pub(super) mod adaptive;
pub(super) mod chunked_join;
pub(super) mod distinct;
pub(super) mod group;
pub(super) mod grouping_sets;
pub(super) mod job;
pub(super) mod join;
pub(super) mod paged;
pub(super) mod pipeline;
pub(super) mod portable;
pub(super) mod scan;
pub(super) mod set;
pub(super) mod sort;
pub(super) mod sorted_group;
pub(super) mod spill;
