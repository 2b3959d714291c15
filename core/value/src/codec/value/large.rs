//! Large values. A row contains only a reference to such a value, which is stored under a key of its own.
//!
//! ```text
//! reference    ff ff ff ff 0f (a length that no value has) · hash of the value, 96 bits · its length u32be
//! ```
//!
//! A decoder fails if it needs such a column. So a reader that does not restore the value cannot return a wrong one.

use super::{RowDecoder, StoredField, ValueHeader, flag};
use crate::datum::Datum;
use crate::types::DataType;
use shardforge_base::codec::{CodecError, Reader, put_blob, put_varint};
use shardforge_base::limit;

/// A longer value is large, in bytes.
pub const LARGE_BYTES: usize = 8 << 10;
pub(in crate::codec) const MARK: u64 = u32::MAX as u64;

/// Identifies the content of a large value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LargeReference(u128);

impl LargeReference {
    /// Returns the reference to an encoded value.
    pub fn of(bytes: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_128(bytes) << 32 | bytes.len() as u128)
    }

    /// Returns the reference that [`RowDecoder::decode_lazily`] has left in a column of this type.
    pub fn in_column(value: &Datum, ty: &DataType) -> Option<Self> {
        if let Datum::Uuid(bits) = value
            && ty.may_be_large()
        {
            Some(Self(*bits))
        } else {
            None
        }
    }

    /// The length of the value.
    pub fn size_bytes(self) -> usize {
        self.0 as u32 as usize
    }

    pub(super) fn encode(self, row: &mut Vec<u8>) {
        row[0] |= flag::LARGE;
        put_varint(row, MARK);
        row.extend_from_slice(&self.0.to_be_bytes());
    }

    /// Reads the next field if it is a reference. Its type has a variable length.
    fn take(reader: &mut Reader<'_>) -> Option<Self> {
        let (bytes, rest) =
            reader.rest().strip_prefix(&[0xff, 0xff, 0xff, 0xff, 0x0f])?.split_first_chunk()?;
        *reader = Reader::new(rest);
        Some(Self(u128::from_be_bytes(*bytes)))
    }
}

impl DataType {
    /// Whether a column of this type can have large values. A change of type that keeps the stored rows never ends this.
    #[inline]
    pub fn may_be_large(&self) -> bool {
        match self {
            Self::Varchar(Some(len)) => LARGE_BYTES < 4 * *len as usize,
            _ => matches!(
                self,
                Self::Text
                    | Self::Varchar(None)
                    | Self::Bytea
                    | Self::Json
                    | Self::Jsonb
                    | Self::Array(_)
                    | Self::Compound(_)
            ),
        }
    }
}

/// Whether a stored row may contain references.
#[inline]
pub fn has_references(row: &[u8]) -> bool {
    row.first().is_some_and(|flags| flags & flag::LARGE != 0)
}

/// A field that can be large.
#[derive(Clone, Copy, Debug)]
pub enum LargeField<'a> {
    /// The row contains the value.
    Value(&'a [u8]),
    /// The value has a key of its own.
    Reference(LargeReference),
}

impl RowDecoder {
    /// Returns the fields of a row that can be large and are not null: the ordinal, the content, and the place in the row.
    fn large_fields<'a>(
        &self,
        row: &'a [u8],
    ) -> Result<Vec<(usize, LargeField<'a>, std::ops::Range<usize>)>, CodecError> {
        let mut all = Vec::new();
        self.walk(
            row,
            self.width,
            |_| true,
            |at, field| {
                let StoredField::Next(reader, ty) = field else { return Ok(()) };
                if !ty.may_be_large() {
                    return super::skip_field(reader, super::fixed_len(ty));
                }
                let start = row.len() - reader.rest().len();
                let large_field = match LargeReference::take(reader) {
                    Some(reference) => LargeField::Reference(reference),
                    None => {
                        let len = reader.blob(limit::ROW_BYTES_MAX)?.len();
                        LargeField::Value(&row[row.len() - reader.rest().len() - len..][..len])
                    }
                };
                all.push((at, large_field, start..row.len() - reader.rest().len()));
                Ok(())
            },
        )?;
        Ok(all)
    }

    /// Returns the references of a row, each after the ordinal of its column.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the bytes are not a row of this table. The same holds for the next two functions.
    pub fn references(&self, row: &[u8]) -> Result<Vec<(usize, LargeReference)>, CodecError> {
        let all = if has_references(row) { self.large_fields(row)? } else { Vec::new() };
        Ok(all
            .into_iter()
            .filter_map(|(at, field, _)| {
                if let LargeField::Reference(reference) = field {
                    Some((at, reference))
                } else {
                    None
                }
            })
            .collect())
    }

    /// Returns a row in which `replace` has exchanged values and references. It gets the ordinal of each field that can be large.
    pub fn replace_large<'a>(
        &self,
        row: &'a [u8],
        mut replace: impl FnMut(usize, LargeField<'a>) -> LargeField<'a>,
    ) -> Result<Vec<u8>, CodecError> {
        let mut out = vec![ValueHeader::decode(row)?.0.flags & !flag::LARGE];
        let mut copied = 1;
        for (at, field, place) in self.large_fields(row)? {
            out.extend_from_slice(&row[copied..place.start]);
            copied = place.end;
            match replace(at, field) {
                LargeField::Value(bytes) => {
                    out.reserve(8 + bytes.len() + (row.len() - copied).min(LARGE_BYTES));
                    put_blob(&mut out, bytes)
                }
                LargeField::Reference(reference) => reference.encode(&mut out),
            }
        }
        out.extend_from_slice(&row[copied..]);
        Ok(out)
    }

    /// Decodes all columns of a row that will be written again. A reference becomes a `uuid`, which the encoder turns back.
    pub fn decode_lazily(&self, row: &[u8], out: &mut Vec<Datum>) -> Result<(), CodecError> {
        self.walk(
            row,
            self.width,
            |_| true,
            |_, mut field| {
                let reference = match &mut field {
                    StoredField::Next(reader, ty) if ty.may_be_large() => {
                        LargeReference::take(reader)
                    }
                    _ => None,
                };
                reference
                    .map_or_else(|| field.datum(), |reference| Ok(Datum::Uuid(reference.0)))
                    .map(|value| out.push(value))
            },
        )
    }
}
