//! The parser: converts the text of SQL and PL/pgSQL to syntax trees ([`ast`]).
//!
//! It reads no catalog. Names are not resolved and literals have no types; that is the work of the binder in
//! `shardforge-planner`.
//!
//! # A worked example
//!
//! ```
//! use shardforge_parser::ast::{ExprKind, Statement};
//! use shardforge_parser::parse;
//!
//! let parsed = parse("UPDATE Accounts SET top = top - 2 * $1").unwrap();
//! let Statement::Update(update) = &parsed[0].statement else { panic!() };
//! assert_eq!(update.table.to_string(), "accounts");
//!
//! // `*` has the higher precedence, so `-` is the root. A position counts characters from 1.
//! let value = &update.assignments[0].value;
//! let ExprKind::Binary { op, right, .. } = &value.kind else { panic!() };
//! assert_eq!((op.as_str(), value.position, right.position), ("-", 31, 35));
//!
//! // PostgreSQL refuses the first text too. It accepts the second one.
//! assert_eq!(parse("SELECT 1 < 2 < 3").unwrap_err().state.as_str(), "42601");
//! assert_eq!(parse("CREATE LANGUAGE plperl").unwrap_err().state.as_str(), "0A000");
//! ```
//!
//! The UPDATE takes these steps:
//!
//! 1. `lexer.rs` runs sqlparser's tokenizer, and gives each of the ten tokens its position. It looks up each word in
//!    [`shardforge_base::keyword`]. `top` is not there, so it is a name.
//! 2. `cursor.rs` creates one `Parser` of sqlparser for the tokens. The grammar reads them through a `Cursor`, which is a view
//!    of that parser.
//! 3. `grammar/statement.rs` dispatches by the first word. `grammar/dml.rs` reads the table, and `grammar/assignment.rs` reads
//!    `SET top =`.
//! 4. For the value, sqlparser's loop over operators calls the hooks in `dialect.rs`. They take the levels of `-` and `*` from
//!    `precedence.rs`, and `grammar/expr/` builds the nodes.
//!
//! `dialect.rs` also lists where sqlparser differs from PostgreSQL.
//!
//! # Entry points
//!
//! | text | function |
//! |---|---|
//! | statements of a client | [`parse`], [`parse_one`] |
//! | a stored view, default or constraint | [`parse_query`], [`parse_expression`] |
//! | the body of a routine | [`plpgsql::parse_plpgsql`], [`plpgsql::parse_sql`] |
//! | a key of the plan cache or of the statistics, without parsing | [`normalize()`], [`fingerprint()`] |
//! | a stored text with the present names of its objects | [`respelled`] |
//!
//! # Adding a clause
//!
//! Add a field to its node in `ast/`, and read it in the function of `grammar/` that builds the node. That function usually
//! names the clause in a call of `Cursor::refuse`; remove it there.
//!
//! # Invariants
//!
//! * A text is split into tokens once. No token changes after that, and no name contains the zero character.
//! * A clause that is not supported leads to 0A000 with a position. `scripts/grammar.py` checks this with PostgreSQL's
//!   regression files.
//! * The work is linear in the length of the text, and is charged to [`shardforge_base::budget`]. `depth.rs` limits the depth
//!   of a tree.
//! * A name and a string have the position of their token. The catalog stores these positions, so they must not change.

#![forbid(unsafe_code)]

pub mod ast;
mod backslash;
mod cursor;
mod depth;
mod dialect;
mod error;
mod escape;
mod fingerprint;
mod grammar;
mod lexer;
mod normalize;
mod pieces;
pub mod plpgsql;
mod precedence;
pub mod regroup;
pub mod replication;
mod respell;
mod script;

#[cfg(test)]
mod tests;

pub use backslash::{ConformingText, conforming, nonconforming};
pub use fingerprint::fingerprint;
pub use lexer::with_tokens_max;
pub use normalize::{NormalizedText, TextLiteral, TextLiteralKind, normalize};
pub use pieces::{OpenPiece, PieceKind, TextPiece, first_piece, pieces};
pub use plpgsql::program::NamePrecedence;
pub use respell::{TableMention, TextPart, respelled, table_ends};
pub use script::{Parsed, parse, parse_expression, parse_one, parse_query, parse_type_name};
