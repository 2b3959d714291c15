//! Queries.

mod clauses;
mod compound;
mod document;
mod from;
mod select;

pub(super) use clauses::order_by;
pub(super) use compound::{begins, continued, continues, statement, subquery};
pub(crate) use compound::{query, query_or_change, without_select};
pub(super) use from::{relation, table};
pub(super) use select::returning;
