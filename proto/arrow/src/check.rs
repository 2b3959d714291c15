//! Checks the sizes in a message before the Arrow library decodes it.
//!
//! Fields, buffers and views may share their bytes. So a short message could describe much more memory or work than it has bytes.

use arrow_ipc::convert::try_fb_to_schema;
use arrow_ipc::{Endianness, Message, root_as_message_with_opts};
use arrow_schema::{DataType as ArrowType, Schema};
use flatbuffers::VerifierOptions;
use shardforge_core::base::error::{SqlError, sqlstate};
use shardforge_core::base::limit;

use crate::malformed;

pub(crate) const METADATA_BYTES_MAX: usize = 1 << 20;
/// The rows of a batch. A column of nulls has no bytes that would limit them.
const ROWS_MAX: usize = 1 << 24;
/// The sum of the lengths of the views of a batch.
const VIEWED_BYTES_MAX: usize = 256 << 20;

pub(crate) fn too_large(what: &str, bytes_max: usize) -> SqlError {
    let message = format!("{what} of the Arrow stream is larger than {bytes_max} bytes");
    SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).hint("Send smaller batches.")
}

/// Returns the metadata of a message.
pub(crate) fn message(metadata: &[u8]) -> Result<Message<'_>, SqlError> {
    let options = VerifierOptions {
        max_depth: 16,
        max_tables: 16 * limit::COLUMNS_MAX,
        max_apparent_size: 4_096 + 8 * metadata.len(),
        ..VerifierOptions::default()
    };
    root_as_message_with_opts(&options, metadata).map_err(|_| malformed("the metadata is damaged"))
}

/// Converts a schema whose types are flat.
pub(crate) fn schema(wire: arrow_ipc::Schema<'_>) -> Result<Schema, SqlError> {
    if !(1..=limit::COLUMNS_MAX).contains(&wire.fields().map_or(0, |fields| fields.len())) {
        return Err(malformed(format!("a schema needs 1 to {} columns", limit::COLUMNS_MAX)));
    } else if wire.endianness() != Endianness::Little {
        return Err(SqlError::unsupported("a big-endian Arrow stream"));
    }
    let schema = try_fb_to_schema(wire).map_err(malformed)?;
    for field in schema.fields() {
        let ty = match field.data_type() {
            ArrowType::Dictionary(_, values) => values.as_ref(),
            plain => plain,
        };
        if ty.is_nested() || matches!(ty, ArrowType::RunEndEncoded(..)) {
            let what = format!("the nested Arrow type of column \"{}\"", field.name());
            return Err(SqlError::unsupported(what).hint("Send the values as strings."));
        } else if matches!(ty, ArrowType::FixedSizeBinary(..=0)) {
            return Err(malformed("a type has no width"));
        }
    }
    Ok(schema)
}

/// Checks that the buffers of a batch are those of its columns, and together no larger than its body.
pub(crate) fn batch<'a>(
    wire: arrow_ipc::RecordBatch<'_>,
    types: impl Iterator<Item = &'a ArrowType>,
    body: &[u8],
) -> Result<(), SqlError> {
    if wire.compression().is_some() {
        return Err(SqlError::unsupported("a compressed Arrow stream"));
    }
    let rows = usize::try_from(wire.length()).ok().filter(|rows| *rows <= ROWS_MAX);
    let rows = rows.ok_or_else(|| malformed(format!("a batch has more than {ROWS_MAX} rows")))?;
    match viewed_bytes(wire, types, rows, body) {
        Some(..=VIEWED_BYTES_MAX) => Ok(()),
        Some(_) => Err(too_large("the text in a batch", VIEWED_BYTES_MAX)),
        None => Err(malformed("the buffers of a batch do not match its columns")),
    }
}

/// Returns the sum of the lengths of all views, or `None` if the buffers are invalid.
fn viewed_bytes<'a>(
    wire: arrow_ipc::RecordBatch<'_>,
    types: impl Iterator<Item = &'a ArrowType>,
    rows: usize,
    body: &[u8],
) -> Option<usize> {
    let mut nodes = wire.nodes()?.iter();
    let mut places = wire.buffers()?.iter();
    let mut counts = wire.variadicBufferCounts().into_iter().flatten();
    let mut left = body.len();
    let mut viewed = 0usize;

    // Take the next buffer. Each must be within the body, and together they cannot be larger than it.
    let mut buffer = || {
        let place = places.next()?;
        let length = usize::try_from(place.length()).ok()?;
        left = left.checked_sub(length)?;
        body.get(usize::try_from(place.offset()).ok()?..)?.get(..length)
    };
    for ty in types {
        let node = nodes.next().filter(|node| node.length() == rows as i64)?;
        let nulls = usize::try_from(node.null_count()).ok().filter(|nulls| *nulls <= rows)?;
        if *ty == ArrowType::Null {
            continue;
        }
        // Each other column has a validity bitmap and a buffer of values, offsets or views.
        let validity = buffer()?;
        let first = buffer()?;
        if 0 < nulls && validity.len() < rows.div_ceil(8) {
            return None;
        }
        // Strings have one further buffer, and views have as many as the message declares.
        let further = match ty {
            ArrowType::Utf8View | ArrowType::BinaryView => {
                let views = first.as_chunks::<16>().0.iter();
                let lengths =
                    views.map(|view| u32::from_le_bytes([view[0], view[1], view[2], view[3]]));
                viewed = lengths.fold(viewed, |sum, length| sum.saturating_add(length as usize));
                usize::try_from(counts.next()?).ok()?
            }
            ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Binary | ArrowType::LargeBinary => {
                1
            }
            _ => 0, // a type of fixed width
        };
        (0..further).try_for_each(|_| buffer().map(drop))?;
    }
    counts.next().is_none().then_some(viewed)
}
