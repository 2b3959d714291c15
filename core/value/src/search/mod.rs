//! Full text search: the division of a text into tokens, and their conversion to lexemes.
//!
//! The types `tsvector` and `tsquery` are in `types::compound`.

pub(crate) mod configuration;
pub(crate) mod tokens;
