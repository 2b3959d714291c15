//! The binary format of COPY: a header, rows with the length of each field, and an end marker.
//!
//! In a load of the API, the extension of the header marks the columns whose values are in text form.
//!
//! # Source
//!
//! PostgreSQL 15, the manual's page on COPY, and `copyfromparse.c` with its error messages.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::parallel::field_value;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_planner::plan::Field;
use shardforge_value::codec::binary::{read_binary, read_text};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Moment;

const SIGNATURE: &[u8] = b"PGCOPY\n\xff\r\n\0";
/// Length of the signature, the flags and the length of the header's extension, in bytes.
const HEADER_BYTES: usize = 19;
/// Flags that a reader must understand.
const CRITICAL_FLAGS: u32 = 0xffff_0000;
/// Our own flag: the extension of the header has one byte for each column, which is 1 for text form.
const MIXED_FLAG: u32 = 1 << 31;
const END: i16 = -1;

fn bad(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::BAD_COPY_FILE_FORMAT, message)
}

/// Returns the header of the stream.
pub fn header() -> Bytes {
    let mut out = BytesMut::with_capacity(HEADER_BYTES);
    out.put_slice(SIGNATURE);
    out.put_u64(0);
    out.freeze()
}

/// Returns the header of a stream in which these columns are in text form.
pub fn mixed_header(is_text: &[bool]) -> Vec<u8> {
    let mut out = SIGNATURE.to_vec();
    out.put_u32(MIXED_FLAG);
    out.put_u32(u32::try_from(is_text.len()).unwrap_or(u32::MAX));
    out.extend(is_text.iter().copied().map(u8::from));
    out
}

/// Returns the fields of a record of [`RowReader::next`].
pub(super) fn fields(mut record: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || match usize::try_from(record.try_get_i32().ok()?) {
        Ok(len) => record.split_off(..len).map(Some),
        Err(_) => Some(None),
    })
}

/// The columns whose values are in text form. Empty if there is none.
#[derive(Clone, Debug, Default)]
pub(super) struct TextColumns(Arc<[u8]>);

impl TextColumns {
    /// Converts the field with this number to a value.
    pub(super) fn value(
        &self,
        number: usize,
        ty: &DataType,
        field: &[u8],
        moment: &Moment<'_>,
    ) -> Result<Datum, SqlError> {
        match self.0.get(number) == Some(&1) {
            true => field_value(ty, read_text(field)?, moment),
            false => read_binary(ty, field),
        }
    }
}

/// Returns the end marker of the stream.
pub fn trailer() -> Bytes {
    Bytes::copy_from_slice(&END.to_be_bytes())
}

/// Returns a row.
pub fn row(fields: &[Field], values: &[Datum]) -> Bytes {
    let mut out = Vec::with_capacity(32);
    out.put_u16(u16::try_from(fields.len()).unwrap_or(u16::MAX));
    for (field, value) in fields.iter().zip(values) {
        if value.is_null() {
            out.put_i32(-1);
            continue;
        }
        let at = out.len();
        out.put_i32(0);
        value.write_binary(&field.ty, &mut out);
        let len = i32::try_from(out.len() - at - 4).unwrap_or(i32::MAX);
        out[at..at + 4].copy_from_slice(&len.to_be_bytes());
    }
    out.into()
}

/// Splits the byte stream into rows.
#[derive(Debug, Default)]
pub struct RowReader {
    /// Whether the header may have [`MIXED_FLAG`].
    pub(super) allows_text: bool,
    pub(super) texts: TextColumns,
    held: BytesMut,
    has_header: bool,
    finished: bool,
    /// Number of the last returned row, starting at 1.
    row: u64,
}

impl RowReader {
    /// Adds the next piece of the stream.
    ///
    /// # Errors
    ///
    /// 54000 if one row exceeds the maximum size, 22P04 if data follows the end marker.
    pub fn push(&mut self, piece: &[u8]) -> Result<(), SqlError> {
        if self.finished && !piece.is_empty() {
            return Err(bad("received copy data after EOF marker"));
        }
        if 2 * limit::CLIENT_MESSAGE_BYTES_MAX < self.held.len() + piece.len() {
            let message = "a row of COPY data is too long";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.held.extend_from_slice(piece);
        Ok(())
    }

    /// Returns the number of the last returned row.
    pub fn line(&self) -> u64 {
        self.row
    }

    /// Returns the next complete row without its count, or `None` if more data is needed. `columns` is the expected count.
    ///
    /// # Errors
    ///
    /// 22P04 if the stream does not have this format. With `at_end`, it must be complete.
    pub fn next(&mut self, columns: usize, at_end: bool) -> Result<Option<Bytes>, SqlError> {
        let row = match self.has_header || self.read_header()? {
            true if !self.finished => self.read_row(columns)?,
            _ => None, // more data is needed, or the end marker was read
        };
        // As in PostgreSQL, the end marker may be missing.
        let is_cut = !self.has_header || !self.held.is_empty();
        if row.is_none() && at_end && !self.finished && is_cut {
            let what = if self.has_header {
                "unexpected EOF in COPY data"
            } else {
                "COPY file signature not recognized"
            };
            return Err(bad(what));
        }
        Ok(row)
    }

    fn read_header(&mut self) -> Result<bool, SqlError> {
        let start = self.held.len().min(SIGNATURE.len());
        if self.held[..start] != SIGNATURE[..start] {
            return Err(bad("COPY file signature not recognized"));
        }
        if self.held.len() < HEADER_BYTES {
            return Ok(false);
        }
        let mut rest = &self.held[SIGNATURE.len()..];
        let flags = rest.get_u32();
        let extension = rest.get_i32();
        let is_mixed = self.allows_text && flags & CRITICAL_FLAGS == MIXED_FLAG;
        if flags & CRITICAL_FLAGS != 0 && !is_mixed {
            return Err(bad("unrecognized critical flags in COPY file header"));
        }
        let Ok(extension) = usize::try_from(extension) else {
            return Err(bad("invalid COPY file header (missing length)"));
        };
        if rest.len() < extension {
            return Ok(false);
        }
        if is_mixed {
            self.texts = TextColumns(rest[..extension].into());
        }
        self.held.advance(HEADER_BYTES + extension);
        self.has_header = true;
        Ok(true)
    }

    fn read_row(&mut self, columns: usize) -> Result<Option<Bytes>, SqlError> {
        let mut rest = &self.held[..];
        if rest.len() < 2 {
            return Ok(None);
        }

        // A row begins with its number of fields. The end marker takes the place of that number.
        let count = rest.get_i16();
        if count == END {
            self.finished = true;
            let is_last = rest.is_empty();
            self.held.clear();
            return if is_last {
                Ok(None)
            } else {
                Err(bad("received copy data after EOF marker"))
            };
        }
        if usize::try_from(count) != Ok(columns) {
            return Err(bad(format!("row field count is {count}, expected {columns}")));
        }

        // Skip the fields to find the end of the row. Return `None` until all of it has arrived.
        for _ in 0..columns {
            if rest.len() < 4 {
                return Ok(None);
            }
            let len = match rest.get_i32() {
                -1 => None,
                len => Some(usize::try_from(len).map_err(|_| bad("invalid field size"))?),
            };
            if rest.len() < len.unwrap_or(0) {
                return Ok(None);
            }
            rest.advance(len.unwrap_or(0));
        }

        // Return the fields without the count.
        let end = self.held.len() - rest.len();
        let mut row = self.held.split_to(end).freeze();
        row.advance(2);
        self.row += 1;
        Ok(Some(row))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_may_be_split_at_any_byte() {
        let field = |ty| Field {
            name: String::new(),
            ty,
            collation: None,
            table_oid: 0,
            column: 0,
            rules: Default::default(),
        };
        let fields = [field(DataType::Int4), field(DataType::Text)];
        let rows = [[Datum::Int4(7), Datum::text("ab")], [Datum::Null, Datum::text("")]];
        let mut whole = header().to_vec();
        rows.iter().for_each(|values| whole.extend_from_slice(&row(&fields, values)));
        whole.extend_from_slice(&trailer());
        for cut in 0..=whole.len() {
            let mut reader = RowReader::default();
            let mut found = Vec::new();
            for piece in [&whole[..cut], &whole[cut..]] {
                reader.push(piece).unwrap();
                while let Some(row) = reader.next(2, false).unwrap() {
                    found.push(Vec::from_iter(
                        super::fields(&row).map(|field| field.map(Bytes::copy_from_slice)),
                    ));
                }
            }
            assert_eq!(reader.next(2, true), Ok(None));
            let seven = Bytes::from_static(&[0, 0, 0, 7]);
            let text = Bytes::from_static(b"ab");
            let empty = Bytes::new();
            assert_eq!(found, [[Some(seven), Some(text)], [None, Some(empty)]], "cut at {cut}");
        }
    }

    #[test]
    fn other_bytes_are_refused() {
        for (bytes, message) in [
            (&b"1\t2\n"[..], "COPY file signature not recognized"),
            (b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x03", "row field count is 3, expected 2"),
            (b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x02\0", "unexpected EOF in COPY data"),
        ] {
            let mut reader = RowReader::default();
            reader.push(bytes).unwrap();
            assert_eq!(reader.next(2, true).unwrap_err().message, message);
        }
    }
}
