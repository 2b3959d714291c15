//! SQL values, and all that is computed from values alone. This crate uses no catalog, plan or transaction.
//!
//! | module | content |
//! |---|---|
//! | [`datum`] | one value of any type |
//! | [`types`] | the types with their OIDs and casts; numbers, dates, JSON and ranges |
//! | [`codec`] | the four forms of a value: text and binary for clients, keys and rows for the store |
//! | [`functions`], [`aggregate`] | the built-in functions, operators and aggregates |
//! | [`expr`] | bound expressions, and their evaluation for one row |
//! | [`columnar`] | batches of columns, and the kernels that filter, sort, group and join them |
//!
//! # Example
//!
//! The store compares keys as bytes. So the key of a value has the order of the value, also in a descending index.
//!
//! ```
//! use shardforge_value::codec::encode_key_column;
//! use shardforge_value::datum::Datum;
//!
//! let key = |value: Datum, descending: bool| {
//!     let mut bytes = Vec::new();
//!     encode_key_column(&mut bytes, &value, descending);
//!     bytes
//! };
//! assert!(key(Datum::Int4(-5), false) < key(Datum::Int4(3), false));
//! assert!(key(Datum::Int4(3), false) < key(Datum::Null, false));
//! assert!(key(Datum::Int4(3), true) < key(Datum::Int4(-5), true));
//! ```

#![forbid(unsafe_code)]

pub mod aggregate;
pub mod codec;
pub mod collation;
pub mod columnar;
pub mod datum;
pub mod expr;
pub mod functions;
pub mod inverted;
pub mod nearest;
mod pgp;
pub mod search;
pub mod types;
