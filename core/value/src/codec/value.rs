//! Format of stored rows.
//!
//! ```text
//! flags u8 · stamp (lower half u16be · upper half varint) · column count varint
//! null bitmap (a bit a column, lowest bit first; 1 is null) · the columns that are not null
//! ```
//!
//! The bytes do not contain types. The caller passes those of the table. A row that was written before a
//! column was added has fewer columns, and the missing ones get the default that the caller passes.

use super::RowStamp;
use crate::columnar::column::Vector;
use crate::datum::Datum;
use crate::types::DataType;
use shardforge_base::codec::{CodecError, Reader, put_varint};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;

use super::field::{decode_field, decode_to_vector, encode_field, fixed_len, skip_field};
use large::LargeReference;

pub(super) mod large;

/// Bits of [`ValueHeader::flags`].
pub mod flag {
    /// The row was deleted. No row is written with this flag, because a deletion is a version without a row
    /// (`mvcc::version`).
    pub const TOMBSTONE: u8 = 0x01;
    /// The row contains references to large values.
    pub const LARGE: u8 = 0x02;
    /// All valid bits.
    pub const ALL: u8 = TOMBSTONE | LARGE;
}

/// Header of a stored row.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ValueHeader {
    /// Bits of [`flag`].
    pub flags: u8,
    /// The value of `xmin`.
    pub stamp: RowStamp,
}

impl ValueHeader {
    /// Appends the header.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.flags);
        self.stamp.encode(out);
    }

    /// Splits a stored row into its header and the rest.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the value is too short or has unknown flags.
    pub fn decode(value: &[u8]) -> Result<(Self, &[u8]), CodecError> {
        let mut reader = Reader::new(value);
        let flags = reader.u8()?;
        if flags & !flag::ALL != 0 {
            return Err(CodecError::Malformed("unknown flags of a value"));
        }
        Ok((Self { flags, stamp: RowStamp::decode(&mut reader)? }, reader.rest()))
    }
}

/// Encodes rows at one schema version of a table.
#[derive(Clone, Debug)]
pub struct RowEncoder {
    types: Vec<DataType>,
    slots: Vec<usize>,
    stored: usize,
}

impl RowEncoder {
    /// Creates an encoder for rows with these columns.
    pub fn new(types: Vec<DataType>) -> Self {
        let stored = types.len();
        Self { slots: (0..stored).collect(), types, stored }
    }

    /// Creates an encoder for a table with dropped columns, for which null is stored. `slots` are the ascending positions
    /// of the columns in a stored row, and `stored` is the number of positions.
    pub fn with_slots(self, slots: Vec<usize>, stored: usize) -> Self {
        Self { slots, stored, ..self }
    }

    /// Encodes a row. It has one value for each column, of the column's type.
    ///
    /// # Errors
    ///
    /// 54000 if the row is too large, XX000 if a value does not have its column's type.
    pub fn encode(&self, stamp: RowStamp, row: &[Datum]) -> Result<Vec<u8>, SqlError> {
        let mut out = Vec::with_capacity(16 + row.len() * 9);
        self.encode_into(stamp, row, &mut out)?;
        Ok(out)
    }

    /// Does the same as [`Self::encode`] into an empty buffer. After an error, the contents of the buffer are
    /// undefined.
    ///
    /// # Errors
    ///
    /// Those of [`Self::encode`].
    pub fn encode_into(
        &self,
        stamp: RowStamp,
        row: &[Datum],
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        if row.len() != self.types.len() {
            let message = format!("row has {} values for {} columns", row.len(), self.types.len());
            return Err(SqlError::new(sqlstate::INTERNAL_ERROR, message));
        }

        // Write the header, the number of stored columns, and the bitmap of nulls.
        let header = ValueHeader { flags: 0, stamp };
        header.encode(out);
        put_varint(out, self.stored as u64);
        let bitmap = out.len();
        let mut large_bytes = 0;
        out.resize(bitmap + self.stored.div_ceil(8), 0);

        // Dropped columns keep their place, and are null.
        if row.len() < self.stored {
            for at in (0..self.stored).filter(|at| !self.slots.contains(at)) {
                out[bitmap + at / 8] |= 1 << (at % 8);
            }
        }

        // Append the values. For a large value the row may contain a reference.
        for (at, (datum, ty)) in self.slots.iter().zip(row.iter().zip(&self.types)) {
            if datum.is_null() {
                out[bitmap + at / 8] |= 1 << (at % 8);
            } else if !encode_field(out, ty, datum) {
                if let Some(reference) = LargeReference::in_column(datum, ty) {
                    reference.encode(out);
                    large_bytes += reference.size_bytes();
                    continue;
                }
                let message = format!("column {} of type {ty} cannot hold {datum:?}", at + 1);
                return Err(SqlError::new(sqlstate::INTERNAL_ERROR, message));
            }
        }

        // The limit of a row includes its large values.
        if limit::ROW_BYTES_MAX < out.len() + large_bytes {
            let message = format!("row is too big: size {}", out.len() + large_bytes);
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
                .detail(format!("The maximum is {} bytes.", limit::ROW_BYTES_MAX)));
        }
        Ok(())
    }
}

/// A value in a stored row.
#[derive(Clone, Debug)]
struct StoredColumn {
    ty: DataType,
    len: Option<usize>,
    /// The position of the value in a decoded row. `None` for a dropped column.
    column: Option<usize>,
}

/// Decodes rows of a table, including those that were written before its last columns were added.
#[derive(Clone, Debug)]
pub struct RowDecoder {
    stored: Vec<StoredColumn>,
    width: usize,
    defaults: Vec<Datum>,
}

impl RowDecoder {
    /// Creates a decoder for these columns. `defaults` are the values for columns that a row does not have
    /// yet. Columns without a default become null.
    pub fn new(types: Vec<DataType>, defaults: Vec<Datum>) -> Self {
        let stored = types.into_iter().map(|ty| (ty, true));
        Self::with_dropped(stored, defaults)
    }

    /// Creates a decoder for a table with dropped columns. `stored` are the types of all columns that the table has had,
    /// and whether the column still exists. `defaults` has one value for each column that exists.
    pub fn with_dropped(
        stored: impl Iterator<Item = (DataType, bool)>,
        defaults: Vec<Datum>,
    ) -> Self {
        let mut width = 0;
        let column = |(ty, exists): (DataType, bool)| {
            let column = exists.then_some(width);
            width += usize::from(exists);
            StoredColumn { len: fixed_len(&ty), ty, column }
        };
        let stored = stored.map(column).collect();
        Self { stored, width, defaults }
    }

    /// Returns the number of columns.
    pub fn width(&self) -> usize {
        self.width
    }

    /// Appends the values of all columns to `out`.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the value is not a row of this table.
    pub fn decode(&self, value: &[u8], out: &mut Vec<Datum>) -> Result<(), CodecError> {
        self.walk(
            value,
            self.width,
            |_| true,
            |_, field| field.datum().map(|datum| out.push(datum)),
        )
    }

    /// Appends the values of the `wanted` columns and null for all others. `wanted` is in ascending order.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the value is not a row of this table.
    pub fn decode_sparse(
        &self,
        value: &[u8],
        wanted: &[usize],
        out: &mut Vec<Datum>,
    ) -> Result<(), CodecError> {
        let base = out.len();
        out.resize_with(base + self.width, || Datum::Null);
        let end = wanted.last().map_or(0, |last| last + 1).min(self.width);
        let mut next = wanted.iter().copied().peekable();
        let is_wanted = |at: usize| next.next_if_eq(&at).is_some();
        self.walk(
            value,
            end,
            is_wanted,
            #[inline(always)]
            |at, field| {
                out[base + at] = field.datum()?;
                Ok(())
            },
        )
    }

    /// Decodes the wanted columns before `end`.
    fn walk(
        &self,
        value: &[u8],
        end: usize,
        mut is_wanted: impl FnMut(usize) -> bool,
        mut take: impl FnMut(usize, StoredField<'_, '_>) -> Result<(), CodecError>,
    ) -> Result<(), CodecError> {
        // Read the header, the number of stored columns, and the bitmap of nulls.
        let (header, body) = ValueHeader::decode(value)?;
        if header.flags & flag::TOMBSTONE != 0 {
            return Err(CodecError::Malformed("a tombstone has no columns"));
        }
        let mut reader = Reader::new(body);
        let stored = usize::try_from(reader.varint()?).unwrap_or(usize::MAX);
        if limit::COLUMNS_MAX < stored {
            return Err(CodecError::Malformed("too many columns"));
        }
        let bitmap = reader.take(stored.div_ceil(8))?;

        // Pass on the wanted fields and skip the others. A column that is newer than the row has its default.
        for (at, StoredColumn { ty, len, column }) in self.stored.iter().enumerate() {
            if column.is_some_and(|column| end <= column) {
                break;
            }
            let wanted = column.filter(|column| is_wanted(*column));
            if stored <= at {
                if let Some(column) = wanted {
                    take(
                        column,
                        StoredField::Absent(self.defaults.get(column).unwrap_or(&Datum::Null)),
                    )?;
                }
            } else if bitmap[at / 8] & (1 << (at % 8)) != 0 {
                if let Some(column) = wanted {
                    take(column, StoredField::Absent(&Datum::Null))?;
                }
            } else if let Some(column) = wanted {
                take(column, StoredField::Next(&mut reader, ty))?;
            } else {
                skip_field(&mut reader, *len)?;
            }
        }
        Ok(())
    }

    /// Decodes rows to a vector for each column. Only the vectors of the `wanted` columns are filled.
    pub fn decode_columns(
        &self,
        rows: &[&[u8]],
        wanted: &[bool],
    ) -> Result<Vec<Vector>, CodecError> {
        let mut out = vec![Vector::default(); self.width];
        let Some(last) = wanted.iter().rposition(|is_wanted| *is_wanted) else { return Ok(out) };
        for row in rows {
            self.walk(
                row,
                last + 1,
                |at| wanted[at],
                |at, field| match field {
                    StoredField::Next(reader, ty) => decode_to_vector(reader, ty, &mut out[at]),
                    StoredField::Absent(value) => {
                        out[at].push(value);
                        Ok(())
                    }
                },
            )?;
        }
        Ok(out)
    }
}

/// A column of a stored row.
enum StoredField<'a, 'b> {
    /// The next bytes of the reader.
    Next(&'a mut Reader<'b>, &'a DataType),
    /// NULL or a default, which the row does not contain.
    Absent(&'a Datum),
}

impl StoredField<'_, '_> {
    #[inline]
    fn datum(self) -> Result<Datum, CodecError> {
        match self {
            Self::Next(reader, ty) => decode_field(reader, ty),
            Self::Absent(value) => Ok(value.clone()),
        }
    }
}
