//! Enables the same features of the core's libraries for each selection of packages. The crate has no code.
//!
//! Cargo joins the features that the selected packages request. With another set it compiles the library and the whole core
//! again. So the manifest requests each feature that any package of the workspace needs. `core/tests/purity.rs` reports a missing one.

#![forbid(unsafe_code)]
