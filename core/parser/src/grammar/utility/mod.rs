//! Parsers for transaction control, settings, COPY, VACUUM, EXPLAIN, PREPARE and NOTIFY, based on the cursor.

mod copy;
mod explain;
mod lock;
mod notify;
mod prepared;
mod setting;
mod sql_cursor;
mod statement;
mod transaction;
mod vacuum;

pub(super) use statement::statement;
