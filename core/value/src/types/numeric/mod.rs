//! Type `numeric`: exact decimal numbers that behave as in PostgreSQL.
//!
//! The digits have base 10000 as in PostgreSQL, so the binary wire format contains them unchanged. Display
//! scale, rounding (half away from zero), NaN and infinity follow `numeric.c` of PostgreSQL 15.

mod arith;
mod convert;
mod functions;
mod product;
mod quotient;
mod small;
mod text;
mod transform;
mod value;

#[cfg(test)]
mod tests;

pub use value::{Numeric, Sign};
