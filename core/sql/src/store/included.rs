//! The values at the end of an entry of a covering index.
//!
//! Each is a zero byte for NULL, or a one and the form that it has in a row. Their length follows as u16. They are a part of
//! the key, so a writer replaces the entry as it does for any other column of the index.

use shardforge_base::codec::{CodecError, Reader};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_value::codec::{decode_field, encode_field};
use shardforge_value::datum::Datum;

/// Appends the values of a row. The caller refuses a key that is too long.
pub(super) fn append(
    key: &mut Vec<u8>,
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &[Datum],
) {
    let start = key.len();
    for at in index.included(table) {
        key.push(u8::from(!row[at].is_null()));
        let fits = row[at].is_null() || encode_field(key, &table.columns[at].ty, &row[at]);
        assert!(fits, "a value does not have the type of its column");
    }
    key.extend(((key.len() - start) as u16).to_be_bytes());
}

/// Sets the values of a row from the key of its entry.
pub(super) fn read(
    key: &[u8],
    table: &TableDescriptor,
    index: &IndexDescriptor,
    row: &mut [Datum],
) -> Result<(), CodecError> {
    let values = key.split_last_chunk().and_then(|(rest, len)| {
        rest.get(rest.len().checked_sub(u16::from_be_bytes(*len).into())?..)
    });
    let mut reader =
        Reader::new(values.ok_or(CodecError::Malformed("an entry without its included values"))?);
    for at in index.included(table) {
        if reader.u8()? != 0 {
            row[at] = decode_field(&mut reader, &table.columns[at].ty)?;
        }
    }
    Ok(())
}
