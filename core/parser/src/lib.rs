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

#![forbid(unsafe_code)]

mod adapter;
pub mod ast;
mod cursor;
mod error;
mod fingerprint;
mod grammar;
mod lexer;
mod limits;
mod normalize;
pub mod plpgsql;
mod respell;
mod script;
mod stored;

#[cfg(test)]
mod tests;

pub use fingerprint::fingerprint;
pub use normalize::{NormalizedText, TextLiteral, TextLiteralKind, normalize};
pub use plpgsql::program::NamePrecedence;
pub use respell::{TableMention, TextPart, respelled, table_ends};
pub use script::{Parsed, parse, parse_one};
pub use stored::parse_expression;
pub use stored::parse_type_name;
