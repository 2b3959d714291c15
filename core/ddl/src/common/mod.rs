//! What the statements for all kinds of objects share: names, locks, comments, dependencies and DROP.

pub(crate) mod absent;
pub(crate) mod comment;
pub(crate) mod comment_rows;
pub(crate) mod default;
pub(crate) mod defined;
pub(crate) mod definition;
pub(crate) mod definition_size;
pub(crate) mod depend;
pub(crate) mod drop;
pub(crate) mod drop_statement;
pub(crate) mod extension_uses;
pub mod job_attempts;
pub(crate) mod lock;
pub(crate) mod names;
pub(crate) mod object_locks;
pub(crate) mod temporary;
