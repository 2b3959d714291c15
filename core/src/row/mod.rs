//! SQL values: types, text and binary formats, keys, stored rows, functions, and the evaluation of scalar
//! expressions.
//!
//! Layer 2. This module does not use the catalog or query plans. `sql` resolves names before it evaluates an
//! expression.

pub mod aggregate;
pub mod binary;
pub mod bounds;
pub mod codec;
pub mod compound;
pub mod datetime;
pub mod datum;
pub(crate) mod dimensions;
pub mod enums;
pub mod eval;
pub mod float;
pub mod functions;
pub mod interval;
pub mod json;
pub mod numeric;
pub mod record;
pub mod style;
pub mod text;
mod type_names;
pub mod type_table;
pub mod types;
pub mod vector;
