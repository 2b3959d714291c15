//! The geometric types: `point`, `lseg`, `line`, `box`, `path`, `polygon` and `circle`.
//!
//! A value is a compound with one part, its binary format. The types have no order.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Geometric Types" and "Geometric Functions and Operators".

pub(crate) mod format;
pub(crate) mod plane;
pub(crate) mod relation;
pub(crate) mod shape;
