//! SQL values: types, text and binary formats, keys, stored rows, functions, and the evaluation of scalar
//! expressions.
//!
//! Layer 2. This module does not use the catalog or query plans. `sql` resolves names before it evaluates an
//! expression.

#![forbid(unsafe_code)]

pub mod aggregate;
pub mod codec;
pub mod datum;
pub mod expr;
pub mod functions;
pub mod types;
pub mod vector;
