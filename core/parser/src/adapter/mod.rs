//! Adapter for sqlparser: converts its syntax trees to [`crate::ast`]. No other module uses sqlparser's
//! trees.
//!
//! Structs are destructured without `..`. If a newer version of sqlparser adds a field, the code fails to
//! compile instead of ignoring the field. Syntax that PostgreSQL does not have leads to 42601 or 0A000.

mod assign;
mod call;
mod dialect;
mod dml;
mod door;
mod expr;
mod from;
mod locking;
mod lower;
mod only;
mod operator;
mod place;
mod query;
mod rewrite;
mod select;
mod window;

pub(super) use door::{
    assignments, default_expression, expression, query, select_items, statement, table,
};
pub(super) use lower::too_many_dots;
