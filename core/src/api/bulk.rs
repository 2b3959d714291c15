//! The messages of exports and loads. All of them can be sent to another thread.
//!
//! A binary row has the layout of binary COPY. A column of it may still be in text form, so that each type can be transferred.

use bytes::Bytes;

use shardforge_sql::protocol::FieldDescription;
use shardforge_value::types::DataType;

/// The length of a piece of a load, in bytes.
pub const PIECE_BYTES_MAX: usize = 256 << 10;
/// The digits of the largest `numeric` that an export sends in binary form. They fit into 128 bits.
pub const DECIMAL_DIGITS_MAX: u16 = 38;

/// The form of the rows of an export or a load.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RowFormat {
    /// Binary rows. A load begins with [`binary_header`]. The columns of an export have their formats.
    Binary,
    /// The CSV of COPY. Its first line has the names of the columns.
    Csv,
}

/// The target of a load.
#[derive(Clone, Debug)]
pub struct ApiLoad {
    /// The table as in SQL, such as `sales."Orders"`.
    pub table: String,
    /// The exact names of the columns, in the order of the fields. Empty for all.
    pub columns: Vec<String>,
    /// The form of the rows.
    pub format: RowFormat,
}

/// An input of a load. The shell sends none before the first `ApiEvent::Wanted`.
#[derive(Clone, Debug)]
pub enum LoadPiece {
    /// At most [`PIECE_BYTES_MAX`] bytes, which may end anywhere in a row. It must be wanted.
    Rows(Bytes),
    /// All rows are sent. Only now can the load commit.
    End,
}

/// Returns the start of a binary load. `is_text` has one entry for each column.
pub fn binary_header(is_text: &[bool]) -> Vec<u8> {
    shardforge_execute::copy::binary::mixed_header(is_text)
}

/// Whether an export sends a column in binary form.
pub(super) fn is_exported_binary(column: &FieldDescription) -> bool {
    match DataType::from_oid(column.type_oid, column.type_modifier) {
        Some(DataType::Numeric { precision: Some((digits, scale)) }) => {
            digits <= DECIMAL_DIGITS_MAX && u16::try_from(scale).is_ok_and(|scale| scale <= digits)
        }
        Some(
            DataType::Bool
            | DataType::Int2
            | DataType::Int4
            | DataType::Int8
            | DataType::Float4
            | DataType::Float8
            | DataType::Bytea
            | DataType::Date
            | DataType::Time
            | DataType::Timestamp
            | DataType::Timestamptz
            | DataType::Interval
            | DataType::Uuid,
        ) => true,
        _ => false, // a reader needs no knowledge of the other types
    }
}
