//! The terms of inverted indexes. A value has several terms, and a condition becomes a query for terms.
//!
//! | values | terms |
//! |---|---|
//! | `jsonb` | each scalar with the keys above it, and each key of the top level |
//! | arrays | each element |
//! | `tsvector` | each lexeme |
//! | text with a class of `pg_trgm` | each trigram |
//! | ranges | one: the order of magnitude of the length, and the lower bound |
//!
//! # Invariants
//!
//! * If a condition is true for a value, the terms of the value match its query. They may match otherwise, too.
//! * Terms are stored, so those of a value never change (`docs/internals/formats.md`).

mod json;
mod query;
mod range;
mod text;

pub use query::{Term, TermKind, TermQuery};
