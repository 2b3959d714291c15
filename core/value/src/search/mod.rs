//! Full text search: the division of a text into tokens, and their conversion to lexemes.
//!
//! The types `tsvector` and `tsquery` are in `types::compound`.

pub mod configuration;
pub mod dictionary;
pub(crate) mod tokens;
