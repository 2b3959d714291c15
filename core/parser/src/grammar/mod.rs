//! The grammar of statements.

pub(crate) mod ddl;
pub(crate) mod merge;
pub(crate) mod type_name;
pub(crate) mod utility;
