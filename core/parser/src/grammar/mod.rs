//! The grammar of SQL: one function for each production, written on the [`Cursor`](crate::cursor::Cursor).
//!
//! A function looks at a few tokens ahead and then decides. No expression and no query is read twice.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "SQL Commands" and "Value Expressions".

mod assignment;
pub(crate) mod ddl;
mod dml;
pub(crate) mod expr;
mod merge;
pub(crate) mod query;
mod statement;
mod type_name;
mod utility;

pub(crate) use statement::statement;
