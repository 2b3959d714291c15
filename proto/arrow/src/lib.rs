//! Converts between Arrow's streaming format and the binary rows of the core's exports and loads. No I/O and no clock.
//!
//! [`ArrowWriter`] converts rows to a stream. [`BatchReader`] checks a stream and splits it into batches, and [`RowEncoder`]
//! converts those to rows. `docs/reference/bulk.md` has the tables of the types.
//!
//! # Invariants
//!
//! - Any input gives rows or an error, never a panic.
//! - No value causes an allocation of its own.

#![forbid(unsafe_code)]

mod check;
mod export;
pub mod fuzz;
mod load;
mod reader;
mod value;

pub use export::ArrowWriter;
pub use load::RowEncoder;
pub use reader::BatchReader;
use shardforge_core::base::error::{SqlError, sqlstate};

/// Days from 1970, where Arrow's times begin, to 2000, where PostgreSQL's begin.
const EPOCH_DAYS: i32 = 10_957;
const DAY_MICROS: i64 = 86_400_000_000;
const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * DAY_MICROS;

fn malformed(reason: impl std::fmt::Display) -> SqlError {
    let mut message = format!("invalid Arrow stream: {reason}");
    message.truncate(message.floor_char_boundary(500));
    SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message)
}

/// Adds the place of a value to its error. The first row has the number 1.
fn placed(error: SqlError, row: u64, column: &str) -> SqlError {
    error.detail(format!("row {row}, column {column}"))
}
