//! Types, collations and the objects of text search.

pub(crate) mod alter_composite;
pub(crate) mod alter_domain;
pub(crate) mod collation;
pub(crate) mod domain;
pub(crate) mod enumeration;
pub(crate) mod fields;
pub(crate) mod linguistic;
pub(crate) mod locale;
pub(crate) mod range;
pub(crate) mod row_type;
pub(crate) mod text_search;
