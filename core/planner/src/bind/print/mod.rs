//! Prints definitions in the form of PostgreSQL's `pg_get_viewdef`, `pg_get_expr` and their relatives.
//!
//! The structure comes from the syntax tree, and the types and overloads from the binder. A text is returned only if it has
//! the plan of its definition. See `docs/decisions/0980-printed-views.md`.
//!
//! # Source
//!
//! The output of PostgreSQL 15, and that of PostgreSQL 17 for SQL/JSON.

mod body;
mod call;
mod cast;
mod change;
mod clauses;
mod column;
mod form;
mod from;
mod from_function;
mod layout;
mod operator;
mod predicate;
mod query;
mod term;
mod trace;
mod value;
mod verify;

pub use body::printed_body;
pub(super) use trace::BindTrace;
pub use verify::{PrintedExpression, printed_expression, printed_policy, printed_view};
