//! Parsers for CREATE, DROP, ALTER and TRUNCATE, based on the cursor.

mod absent;
mod alter;
mod alter_type;
mod comment;
mod create_table;
mod define;
mod extension;
mod index;
mod like;
mod linguistic;
mod object;
mod partition;
mod publication;
mod reference;
mod role;
mod routine;
mod security;
mod sequence;
mod statement;
mod statistics;
mod subscription;
mod table_as;
mod trigger;
mod tuning;

pub(super) use create_table::temporary;
pub(super) use index::element as index_element;
pub(crate) use routine::{standard_body, type_reference};
pub(super) use statement::statement;
