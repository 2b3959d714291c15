//! Indexes.

pub(crate) mod adopt;
pub(crate) mod create_index;
pub(crate) mod drop_index;
pub mod index_job;
pub(crate) mod keys;
mod online_load;
pub(crate) mod reindex;
pub(crate) mod vector_index;
