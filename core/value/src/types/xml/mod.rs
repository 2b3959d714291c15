//! The type `xml`. A value is its text. A query builds a tree of it.
//!
//! # Source
//!
//! W3C: XML 1.0, Namespaces in XML 1.0, and XPath 1.0.

pub(crate) mod path;
mod path_functions;
pub(crate) mod path_run;
pub(crate) mod read;
pub(crate) mod text;
pub(crate) mod tree;

pub use text::escaped_name;
