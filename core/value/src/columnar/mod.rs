//! Column batches: typed vectors, and the kernels that filter, compute, group, join and sort them.
//!
//! All types are `Send` and all functions are pure, so worker threads can run them. A kernel that has no fast form for
//! its input uses the scalar evaluator. So both executors compute the same values and raise the same errors.
//!
//! # Source
//!
//! Boncz, Zukowski and Nes, "MonetDB/X100" (2005). Leis and others, "Morsel-Driven Parallelism" (2014).

pub mod batch;
pub mod column;
mod evaluate;
pub mod fragment;
pub mod group;
pub mod join;
pub mod keys;
pub mod packed;
pub mod remote;
pub mod sort;
mod stored;
pub mod wire;
pub(crate) mod word;
