//! Parses the code of routines. Routines in SQL get the same representation as those in PL/pgSQL.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "PL/pgSQL".

mod cursors;
mod parser;
pub mod program;
mod step;

pub use parser::{condition_state, parse_plpgsql, parse_sql, parse_standard, sql_code};
