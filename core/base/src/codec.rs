//! Byte formats: a reader with checked lengths, and two versioned envelopes for serde types.
//!
//! Log entries and messages use postcard, which is compact. Descriptors use MessagePack, which has the names of fields.

use bytes::{BufMut, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::Format;
use crate::work;

/// Why bytes could not be decoded.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CodecError {
    /// The bytes end too early.
    #[error("{wanted} bytes expected, {left} left")]
    Short {
        /// The number of bytes expected.
        wanted: usize,
        /// The number of bytes left.
        left: usize,
    },
    /// The bytes violate the format.
    #[error("{0}")]
    Malformed(&'static str),
    /// The format version is not supported.
    #[error("format version {0} is not supported")]
    Version(u8),
}

/// Reads values from a slice. It returns an error instead of reading past the end.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Creates a reader over `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes }
    }

    /// Returns the bytes that are not read yet.
    pub fn rest(&self) -> &'a [u8] {
        self.bytes
    }

    /// Whether all bytes are read.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Reads `len` bytes.
    #[inline]
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], CodecError> {
        match self.bytes.split_at_checked(len) {
            Some((head, tail)) => {
                self.bytes = tail;
                Ok(head)
            }
            None => Err(CodecError::Short { wanted: len, left: self.bytes.len() }),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        let mut out = [0; N];
        out.copy_from_slice(self.take(N)?);
        Ok(out)
    }

    /// Reads a byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8, CodecError> {
        Ok(self.array::<1>()?[0])
    }

    /// Reads two bytes, big-endian.
    #[inline]
    pub fn u16(&mut self) -> Result<u16, CodecError> {
        Ok(u16::from_be_bytes(self.array()?))
    }

    /// Reads four bytes, big-endian.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, CodecError> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    /// Reads eight bytes, big-endian.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, CodecError> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    /// Reads a LEB128 number of at most 64 bits.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, CodecError> {
        match self.rest() {
            [0..0x80, ..] => self.u8().map(u64::from),
            _ => self.long_varint(), // several bytes, or none
        }
    }

    fn long_varint(&mut self) -> Result<u64, CodecError> {
        let mut value = 0u64;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && 1 < bits {
                return Err(CodecError::Malformed("varint over 64 bits"));
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(CodecError::Malformed("varint over ten bytes"))
    }

    /// Reads a varint length and that many bytes. Returns an error if the length is above `len_max`.
    #[inline]
    pub fn blob(&mut self, len_max: usize) -> Result<&'a [u8], CodecError> {
        let len = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
        if len_max < len {
            return Err(CodecError::Malformed("length above its limit"));
        }
        self.take(len)
    }
}

/// Appends a LEB128 number.
#[inline]
pub fn put_varint(out: &mut impl BufMut, mut value: u64) {
    while 0x80 <= value {
        out.put_u8((value as u8) | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Appends a varint length and the bytes.
#[inline]
pub fn put_blob(out: &mut impl BufMut, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.put_slice(bytes);
}

/// Encodes a value as a version byte followed by its postcard form.
///
/// # Panics
///
/// If the value cannot be serialised. All types of this crate can.
pub fn to_versioned<T: Serialize>(format: Format, value: &T) -> Bytes {
    let mut out = Vec::with_capacity(128); // most messages are shorter
    out.push(format.version);
    let outcome = postcard::to_extend(value, &mut out);
    assert!(outcome.is_ok(), "a value cannot be serialised: {outcome:?}");
    out.into()
}

/// Decodes a value encoded by [`to_versioned`]. Never panics, whatever the bytes are. Extra bytes after the value are
/// an error.
///
/// All supported versions must have the postcard form of `T`. Otherwise use [`split_version`] and [`from_postcard`].
///
/// # Errors
///
/// [`CodecError::Version`] for a version that is not supported, [`CodecError::Short`] for no bytes,
/// [`CodecError::Malformed`] for any other error.
pub fn from_versioned<T: DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<T, CodecError> {
    from_postcard(split_version(format, bytes)?.1)
}

/// Returns the version of an encoded value, and the bytes after it.
///
/// # Errors
///
/// [`CodecError::Version`] for a version that is not supported, [`CodecError::Short`] for no bytes.
pub fn split_version(format: Format, bytes: &[u8]) -> Result<(u8, &[u8]), CodecError> {
    let (version, body) = bytes.split_first().ok_or(CodecError::Short { wanted: 1, left: 0 })?;
    if !format.supports(*version) {
        return Err(CodecError::Version(*version));
    }
    Ok((*version, body))
}

/// Decodes a value from its postcard form.
///
/// # Errors
///
/// [`CodecError::Malformed`] if the bytes are not exactly one value of this type.
pub fn from_postcard<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    match postcard::take_from_bytes::<T>(bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(CodecError::Malformed("bytes after the value")),
        Err(_) => Err(CodecError::Malformed("not a value of this type")),
    }
}

/// The deepest nesting of maps and arrays that [`from_named`] reads. No descriptor needs half of it.
const NAMED_DEPTH_MAX: usize = 48;

/// Encodes a value as a version byte followed by MessagePack with the names of its fields. Charges the work.
///
/// # Panics
///
/// If the value cannot be serialised. All descriptors can.
pub fn to_named<T: Serialize>(format: Format, value: &T) -> Bytes {
    let mut out = vec![format.version];
    let written = rmp_serde::encode::write_named(&mut out, value);
    assert!(written.is_ok(), "a value cannot be serialised: {written:?}");
    work::charge(out.len() as u64 / work::DESCRIPTOR_BYTES_PER_UNIT);
    out.into()
}

/// Decodes a value encoded by [`to_named`], and charges the work. Never panics, whatever the bytes are.
///
/// # Errors
///
/// As [`from_versioned`].
pub fn from_named<T: DeserializeOwned>(format: Format, bytes: &[u8]) -> Result<T, CodecError> {
    work::charge(bytes.len() as u64 / work::DESCRIPTOR_BYTES_PER_UNIT);
    let (_, mut rest) = split_version(format, bytes)?;
    let mut decoder = rmp_serde::Deserializer::new(&mut rest);
    decoder.set_max_depth(NAMED_DEPTH_MAX);
    match T::deserialize(&mut decoder) {
        Ok(value) if rest.is_empty() => Ok(value),
        Ok(_) => Err(CodecError::Malformed("bytes after the value")),
        Err(_) => Err(CodecError::Malformed("not a value of this type")),
    }
}

/// Whether a field has its default, which [`to_named`] need not write. Postcard cannot read a type that omits fields.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
