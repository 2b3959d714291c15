//! Built-in types whose values consist of simpler values, such as `inet`, `tsvector` and the ranges.
//!
//! A type defines its parts and its text and binary formats. Comparison, hashing, keys and storage use the parts.

pub(crate) mod embedding;
pub(crate) mod hstore;
pub(crate) mod ltree;
pub(crate) mod multirange;
pub(crate) mod network;
mod order;
pub mod position;
pub mod range;
pub mod range_type;
pub(crate) mod simple;
pub(crate) mod snapshot;
pub(crate) mod sparse;
pub(crate) mod tsquery;
pub(crate) mod tsvector;
mod value;

pub use value::{Compound, CompoundType};
