//! Converts a syntax tree to a plan. This crate reads no rows and never waits: its catalog is a snapshot in memory.
//!
//! A module imports only the modules above it in this table. `core/tests/house/main.rs` checks this.
//!
//! | module | content |
//! |---|---|
//! | [`catalog`] | descriptors of all objects, privileges and statistics |
//! | [`plan`] | the logical and the physical operators |
//! | [`bind`] | resolves names and types, and makes a logical plan |
//! | [`optimize`] | rewrites that plan, and selects indexes, join orders and algorithms |
//!
//! # Example
//!
//! The binder finds objects through [`bind::Names`]. This implementation has none, so a query can only read functions.
//!
//! ```
//! use shardforge_planner::bind::{Names, Relation};
//! use shardforge_planner::optimize::{explain, plan};
//!
//! struct Empty;
//!
//! impl Names for Empty {
//!     fn relation(&self, _: Option<&str>, _: &str) -> Option<Relation> { None }
//!     fn has_schema(&self, schema: &str) -> bool { schema == "pg_catalog" }
//!     fn database(&self) -> &str { "shop" }
//! }
//!
//! let planned = |text| plan(&shardforge_parser::parse_one(text)?.unwrap().statement, &[], &Empty);
//!
//! let sorted = planned("SELECT n FROM generate_series(1, 9) n ORDER BY n DESC").unwrap();
//! assert!(explain(&sorted, false).text()[0].contains("Sort"));
//! assert_eq!(planned("SELECT * FROM fruit").unwrap_err().state.as_str(), "42P01");
//! ```

#![forbid(unsafe_code)]

pub mod bind;
pub mod catalog;
pub mod optimize;
pub mod plan;
