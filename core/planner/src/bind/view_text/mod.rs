//! Prints the query of a view in the form of PostgreSQL's `pg_get_viewdef`.
//!
//! The clauses come from the syntax tree, and their expressions from the binder. See
//! `docs/decisions/0980-printed-views.md`.

mod body;
mod from;
mod query;
mod value;
mod verify;

pub use body::printed_body;
pub use verify::{make_comparable, printed_policy, printed_view};
