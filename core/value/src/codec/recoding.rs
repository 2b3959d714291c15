//! Converts the strings within the wire formats of values between UTF-8 and the encoding of a client.

use bytes::BufMut;

use super::binary::{read_text, short};
use super::encoding::Encoding;
use crate::types::DataType;
use crate::types::type_table::oid;
use shardforge_base::codec::Reader;
use shardforge_base::error::SqlError;

/// The direction of a conversion, and the encoding of the client.
#[derive(Clone, Copy, Debug)]
pub enum Recoding {
    /// To UTF-8.
    From(Encoding),
    /// From UTF-8.
    To(Encoding),
}

impl Recoding {
    /// Appends a value of a type in the other encoding. `ty` is `None` for the text format.
    /// The depth of the recursion is that of the type.
    ///
    /// # Errors
    ///
    /// Those of the encoding, 08P01 if the value is incomplete, and 0A000 for a type whose binary format is not converted.
    pub fn value(
        self,
        ty: Option<&DataType>,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let Some(ty) = ty.filter(|ty| !is_one_string(ty)) else { return self.text(bytes, out) };
        let mut rest = Reader::new(bytes);
        let mut copy = |rest: &mut Reader<'_>, count: usize| {
            rest.take(count).map(|copied_bytes| out.extend_from_slice(copied_bytes)).map_err(short)
        };
        match ty {
            DataType::Array(element) => {
                let dimensions = Reader::new(bytes).u32().map_err(short)? as usize;
                copy(&mut rest, dimensions.saturating_mul(8).saturating_add(12))?;
                self.sized(std::iter::repeat(Some(&**element)), rest.rest(), out)
            }
            DataType::Row(row) => {
                copy(&mut rest, 4)?;
                for field in row.types() {
                    out.put_u32(rest.u32().map_err(short)?);
                    self.next(Some(field), &mut rest, out)?;
                }
                out.extend_from_slice(rest.rest());
                Ok(())
            }
            _ if ty.oid() == oid::HSTORE => {
                copy(&mut rest, 4)?;
                self.sized(std::iter::repeat(None), rest.rest(), out)
            }
            _ if has_strings(ty) && !bytes.is_ascii() => {
                let what = format!("the binary format of {ty} with this client encoding");
                Err(SqlError::unsupported(what).hint("Use the text format or UTF8."))
            }
            _ => copy(&mut rest, bytes.len()),
        }
    }

    /// Does the same for a sequence of values. Each begins with its length, which is -1 for null.
    ///
    /// # Errors
    ///
    /// Those of [`Self::value`].
    pub fn sized<'t>(
        self,
        types: impl Iterator<Item = Option<&'t DataType>>,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let mut rest = Reader::new(bytes);
        for ty in types {
            if rest.is_empty() {
                break;
            }
            self.next(ty, &mut rest, out)?;
        }
        Ok(())
    }

    fn next(
        self,
        ty: Option<&DataType>,
        rest: &mut Reader<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        let length = rest.u32().map_err(short)?.cast_signed();
        out.put_i32(length);
        if let Ok(length) = usize::try_from(length) {
            let start = out.len();
            self.value(ty, rest.take(length).map_err(short)?, out)?;
            let length = i32::try_from(out.len() - start).unwrap_or(i32::MAX);
            out[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }

    fn text(self, bytes: &[u8], out: &mut Vec<u8>) -> Result<(), SqlError> {
        match self {
            Self::From(encoding) => match encoding.decode_start(bytes, out) {
                [] => Ok(()),
                rest => Err(encoding.undecodable(rest)),
            },
            Self::To(encoding) => encoding.encode(read_text(bytes)?, out),
        }
    }
}

/// Whether the binary format of a type is its text, possibly after a version byte.
fn is_one_string(ty: &DataType) -> bool {
    const OTHERS: [u32; 8] = [
        oid::JSON,
        oid::JSONB,
        oid::XML,
        oid::JSONPATH,
        oid::CITEXT,
        oid::REFCURSOR,
        oid::LTREE,
        oid::LQUERY,
    ];
    ty.is_string() && *ty != DataType::InternalChar
        || matches!(ty, DataType::Enum(_))
        || OTHERS.contains(&ty.oid())
}

/// Whether the binary format of another type can contain strings.
fn has_strings(ty: &DataType) -> bool {
    match ty {
        DataType::Range(range_type) => {
            is_one_string(&range_type.bound) || has_strings(range_type.bound.innermost())
        }
        _ => matches!(ty.oid(), oid::TSVECTOR | oid::TSQUERY | oid::RECORD | oid::ANYARRAY),
    }
}
