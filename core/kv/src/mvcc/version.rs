//! Encoding of a row version: a header and a row, or a tombstone.
//!
//! The header can be read without the catalog. It contains whether the row is deleted, the version of the table's
//! descriptor that was used for writing, and the hash of the sharding columns.
//!
//! # Format
//!
//! ```text
//! key ‖ !timestamp (8 bytes, big-endian, inverted: newest first)
//!   → flags u8 ‖ schema version varint ‖ hash16 u16be [‖ length varint ‖ successor] ‖ row
//! ```
//!
//! The flags are 1 for a tombstone, 2 if a successor follows, 4 for a row that takes the key of another one, and 8 for
//! a change under an exclusive lock. The successor is the new key of the row that had this key.
//! See `docs/decisions/1300-row-identity.md`.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::storage::garbage::TOMBSTONE;
use shardforge_base::codec::{CodecError, Reader, put_blob, put_varint};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::timestamp::Timestamp;

/// Length of the timestamp at the end of a store key, in bytes.
pub const STAMP_BYTES: usize = 8;

/// Maximum length of the header: flags, a varint of 32 bits, the hash.
pub const HEADER_BYTES_MAX: usize = 8;

/// The flag of a version whose transaction has given the previous row of the key another key.
const MOVED: u8 = 2;
/// The flag of a row that is not the previous row of its key.
const REPLACES: u8 = 4;
/// The flag of a change that conflicts with FOR KEY SHARE.
const EXCLUSIVE: u8 = 8;

/// How a version relates to the previous row of its key.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub enum RowSuccession {
    /// It is a version of that row, or its tombstone.
    #[default]
    Same,
    /// It is a version of that row, and its writer had an exclusive lock. So its unique keys may have changed.
    Exclusive,
    /// It is another row. The previous one, if there was one, is deleted.
    Replaced,
    /// The previous row has got this key. An empty key means that the row has left the table.
    Moved(Box<Key>),
}

/// The part of a version that can be read without the catalog.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct VersionHeader {
    /// Whether this version deletes the row.
    pub tombstone: bool,
    /// The version of the table's descriptor that was used for writing.
    pub schema: u32,
    /// The hash of the sharding columns.
    pub hash: u16,
}

/// A decoded version.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct VersionValue {
    /// The header.
    pub header: VersionHeader,
    /// The row. Empty for a tombstone.
    pub row: Bytes,
}

/// Encodes a version. The row of a tombstone is ignored.
pub fn encode(header: VersionHeader, row: &[u8]) -> Bytes {
    encode_after(&RowSuccession::Same, header, row)
}

/// As [`encode`], for a version that may end the previous row of its key.
pub fn encode_after(succession: &RowSuccession, header: VersionHeader, row: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(row.len() + HEADER_BYTES_MAX);
    put_header(&mut out, header);
    match succession {
        RowSuccession::Same => {}
        RowSuccession::Exclusive => out[0] |= EXCLUSIVE,
        RowSuccession::Replaced => out[0] |= REPLACES,
        RowSuccession::Moved(key) => {
            out[0] |= MOVED;
            put_blob(&mut out, &key.0);
        }
    }
    if !header.tombstone {
        out.put_slice(row);
    }
    out.freeze()
}

/// Appends an encoded header.
pub fn put_header(out: &mut impl BufMut, header: VersionHeader) {
    out.put_u8(if header.tombstone { TOMBSTONE } else { 0 });
    put_varint(out, u64::from(header.schema));
    out.put_u16(header.hash);
}

/// Decodes a version. The row shares the memory of `value`. Never panics, whatever the bytes are.
///
/// # Errors
///
/// [`CodecError`] if the bytes are not a version.
pub fn decode(value: &Bytes) -> Result<VersionValue, CodecError> {
    decode_owned(value.clone())
}

/// Like [`decode`], but takes `value`.
///
/// # Errors
///
/// As [`decode`].
pub fn decode_owned(mut value: Bytes) -> Result<VersionValue, CodecError> {
    let (header, row) = split(&value)?;
    value.advance(value.len() - row.len());
    Ok(VersionValue { header, row: value })
}

/// Decodes the header and returns the row as a slice.
///
/// # Errors
///
/// As [`decode`].
#[inline(always)]
pub fn split(value: &[u8]) -> Result<(VersionHeader, &[u8]), CodecError> {
    let mut reader = Reader::new(value);
    let flags = reader.u8()?;
    if flags & !(TOMBSTONE | MOVED | REPLACES | EXCLUSIVE) != 0 {
        return Err(CodecError::Malformed("version has unknown flags"));
    }
    let schema = u32::try_from(reader.varint()?)
        .map_err(|_| CodecError::Malformed("schema version over 32 bits"))?;
    let hash = reader.u16()?;
    let row = if flags & MOVED == 0 { reader.rest() } else { after_successor(reader.rest())? };
    let tombstone = flags & TOMBSTONE != 0;
    if tombstone && !row.is_empty() {
        return Err(CodecError::Malformed("tombstone contains a row"));
    }
    Ok((VersionHeader { tombstone, schema, hash }, row))
}

#[cold]
fn after_successor(bytes: &[u8]) -> Result<&[u8], CodecError> {
    let mut reader = Reader::new(bytes);
    reader.blob(limit::KEY_BYTES_MAX)?;
    Ok(reader.rest())
}

/// Whether an encoded version is a tombstone. Faster than [`decode`].
pub fn is_tombstone(value: &[u8]) -> bool {
    value.first().is_some_and(|flags| flags & TOMBSTONE != 0)
}

/// Whether an encoded version has [`RowSuccession::Exclusive`].
pub fn is_exclusive(value: &[u8]) -> bool {
    value.first().is_some_and(|flags| flags & EXCLUSIVE != 0)
}

/// Whether an encoded version has [`RowSuccession::Replaced`] or [`RowSuccession::Moved`].
pub fn changes_identity(value: &[u8]) -> bool {
    value.first().is_some_and(|flags| flags & (MOVED | REPLACES) != 0)
}

/// Returns the new key of the row that had the key of an encoded version, if that row has moved.
pub fn successor(value: &[u8]) -> Option<Key> {
    let (_, rest) = value.split_first().filter(|(flags, _)| *flags & MOVED != 0)?;
    let mut reader = Reader::new(rest);
    reader.varint().and_then(|_| reader.u16()).ok()?;
    reader.blob(limit::KEY_BYTES_MAX).ok().map(|key| key.to_vec().into())
}

/// Returns the key of a version in the store: `key ‖ !timestamp`.
pub fn store_key(key: &[u8], at: Timestamp) -> Bytes {
    let mut out = BytesMut::with_capacity(key.len() + STAMP_BYTES);
    out.put_slice(key);
    out.put_slice(&stamp(at));
    out.freeze()
}

/// Returns the end of a store key: `!timestamp`.
pub fn stamp(at: Timestamp) -> [u8; STAMP_BYTES] {
    (!at.0).to_be_bytes()
}

/// Splits a store key into key and timestamp. Returns `None` if it is too short.
#[cfg(test)]
pub fn split_store_key(store_key: &[u8]) -> Option<(&[u8], Timestamp)> {
    let (key, stamp) = store_key.split_last_chunk::<STAMP_BYTES>()?;
    Some((key, Timestamp(!u64::from_be_bytes(*stamp))))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// A decoded version equals the encoded one.
        #[test]
        fn a_version_is_decoded_as_encoded(
            tombstone: bool, schema: u32, hash: u16, row in prop::collection::vec(any::<u8>(), 0..64)
        ) {
            let header = VersionHeader { tombstone, schema, hash };
            let bytes = encode(header, &row);
            let back = decode(&bytes).unwrap();
            prop_assert_eq!(back.header, header);
            prop_assert_eq!(back.row.as_ref(), if tombstone { &[][..] } else { &row[..] });
            prop_assert_eq!(is_tombstone(&bytes), tombstone);
        }

        /// Decoding any bytes returns a version or an error. A decoded version can be encoded and decoded again.
        #[test]
        fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let bytes = Bytes::from(bytes);
            if let Ok(value) = decode(&bytes) {
                let again = decode(&encode(value.header, &value.row)).unwrap();
                prop_assert_eq!(again, value);
            }
        }

        /// Newer versions of a key sort first, and keys keep their order.
        #[test]
        fn newest_sorts_first(key in prop::collection::vec(any::<u8>(), 4), a: u64, b: u64) {
            let (first, second) = (store_key(&key, Timestamp(a)), store_key(&key, Timestamp(b)));
            prop_assert_eq!(first.cmp(&second), b.cmp(&a));
            prop_assert_eq!(split_store_key(&first), Some((&key[..], Timestamp(a))));
        }
    }

    #[test]
    fn the_encoding_of_a_version_does_not_change() {
        let header = VersionHeader { tombstone: false, schema: 300, hash: 0xabcd };
        assert_eq!(encode(header, b"row").as_ref(), b"\x00\xac\x02\xab\xcdrow");
        let gone = VersionHeader { tombstone: true, schema: 1, hash: 2 };
        assert_eq!(encode(gone, b"ignored").as_ref(), b"\x01\x01\x00\x02");
        let key = Key::from(b"to".to_vec());
        let moved = encode_after(&RowSuccession::Moved(Box::new(key.clone())), header, b"row");
        assert_eq!(moved.as_ref(), b"\x02\xac\x02\xab\xcd\x02torow");
        assert_eq!((successor(&moved), split(&moved).unwrap().1), (Some(key), &b"row"[..]));
    }
}
