//! Formats of `pg_lsn`, a position in PostgreSQL's log. `xid8` and `tid` have the same parts.

use super::Compound;
use crate::codec::text::invalid;
use crate::datum::Datum;
use crate::types::type_table::oid;
use shardforge_base::error::SqlError;

/// Creates a value. Its parts are the upper and the lower 32 bits.
pub fn datum(ty: u32, position: u64) -> Datum {
    let parts = [position >> 32, position & 0xffff_ffff];
    Compound::datum(ty, parts.map(|part| Datum::Int8(part.cast_signed())).into())
}

/// Returns the position of a value.
pub fn of(value: &Compound) -> u64 {
    value.number(0).cast_unsigned() << 32 | value.number(1).cast_unsigned()
}

/// Parses two hexadecimal numbers of up to eight digits, with a slash between them.
pub(super) fn parse(text: &str) -> Result<Datum, SqlError> {
    let half = |digits: &str| {
        let is_plain = digits.len() <= 8 && !digits.starts_with('+');
        u64::from_str_radix(digits, 16).ok().filter(|_| is_plain)
    };
    let position =
        text.split_once('/').and_then(|(high, low)| Some(half(high)? << 32 | half(low)?));
    position.map(|lsn| datum(oid::PG_LSN, lsn)).ok_or_else(|| invalid("pg_lsn", text))
}

/// Parses an `xid8` as C's `strtoull` does: in any radix, and up to the first character that is no digit.
pub(crate) fn parse_xid(text: &str) -> u64 {
    let text = text.trim_ascii();
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (radix, digits): (u32, _) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', ..] => (8, digits),
        _ => (10, digits),
    };
    let append =
        |sum: u64, digit: u32| sum.checked_mul(u64::from(radix))?.checked_add(digit.into());
    let number = digits.chars().map_while(|c| c.to_digit(radix)).try_fold(0, append);
    number.map_or(u64::MAX, |magnitude| {
        if text.starts_with('-') { magnitude.wrapping_neg() } else { magnitude }
    })
}

/// Parses `(block,offset)`. A block may be written as a negative number of 32 bits.
pub(super) fn parse_tid(text: &str) -> Result<Datum, SqlError> {
    let parts =
        text.trim().strip_prefix('(').and_then(|rest| rest.strip_suffix(')')?.split_once(','));
    let value = parts.and_then(|(block, offset)| {
        let block =
            block.trim().parse::<u32>().or_else(|_| block.trim().parse().map(i32::cast_unsigned));
        Some(tid(block.ok()?, offset.trim().parse().ok()?))
    });
    value.ok_or_else(|| invalid("tid", text))
}

pub(super) fn receive_tid(bytes: &[u8]) -> Option<Datum> {
    let (block, offset) = bytes.split_first_chunk()?;
    Some(tid(u32::from_be_bytes(*block), u16::from_be_bytes(offset.try_into().ok()?)))
}

fn tid(block: u32, offset: u16) -> Datum {
    datum(oid::TID, u64::from(block) << 32 | u64::from(offset))
}
