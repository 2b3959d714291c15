//! The number that distinguishes the versions of a row. See `docs/decisions/1010-row-stamps.md`.

use shardforge_base::codec::{CodecError, Reader, put_varint};
use shardforge_base::id::TxnId;

/// The value of `xmin`. The upper half counts the updates of the row. The lower half depends on the transaction that has written it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RowStamp(pub u32);

impl RowStamp {
    /// Returns the stamp of the rows that a transaction inserts. Its count is from 1 to 64, so that it takes one byte.
    #[inline]
    pub fn first(txn: TxnId) -> Self {
        let origin = u64::from(txn.node.0) << 32 ^ txn.incarnation.0;
        let number = (origin.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 42).wrapping_add(txn.number);
        Self((number % (64 << 16)) as u32 + (1 << 16))
    }

    /// Returns the stamp after an update by a transaction whose new rows get `first`. It is never 0.
    #[inline]
    #[must_use]
    pub fn updated(self, first: Self) -> Self {
        Self(((self.0 >> 16) % 0xffff + 1) << 16 | first.0 & 0xffff)
    }

    /// Returns the stamp of a stored row. For other bytes the result has no meaning.
    #[inline]
    pub fn of_row(row: &[u8]) -> Self {
        match *row {
            [_, high, low, count @ 0..0x80, ..] => Self(u32::from_be_bytes([0, count, high, low])),
            _ => {
                Self::decode(&mut Reader::new(row.get(1..).unwrap_or_default())).unwrap_or_default()
            }
        }
    }

    #[inline]
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.0 as u16).to_be_bytes());
        put_varint(out, u64::from(self.0 >> 16));
    }

    #[inline]
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, CodecError> {
        let writer = u32::from(reader.u16()?);
        Ok(Self((reader.varint()? as u32) << 16 | writer))
    }
}
