//! Parser: converts query text to syntax trees ([`ast`]).
//!
//! [`parse`] is the entry point. sqlparser parses queries, INSERT, UPDATE, DELETE and expressions, and
//! [`adapter`](self) converts its trees. All other statements (transactions, settings, COPY, VACUUM, DDL) are
//! parsed with a small cursor over the same tokens, because sqlparser parses many of PostgreSQL's forms
//! differently or not at all. [`normalize`] avoids parsing: it computes the plan cache's key for a simple
//! statement.
//!
//! * A clause that is not supported leads to 0A000 with a position. It is never ignored.
//! * Length, nesting and operator chains are limited before a text is parsed ([`limits`](self)).

mod adapter;
pub mod ast;
mod cursor;
mod ddl;
mod limits;
mod merge;
mod normalize;
pub(crate) mod plpgsql;
mod scan;
mod script;
mod stored;
mod syntax;
mod tables;
mod type_name;
mod utility;

#[cfg(test)]
mod tests;

pub use normalize::{NormalizedText, TextLiteral, TextLiteralKind, normalize};
pub use plpgsql::program::NamePrecedence;
pub use script::{Parsed, parse, parse_one};
pub(crate) use stored::{NameUse, parse_type_name, replace_names};
pub use stored::{parse_expression, with_plain_columns};
pub use tables::{TableMention, replace_tables};
