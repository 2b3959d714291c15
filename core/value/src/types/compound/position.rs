//! Formats of `pg_lsn`, a position in PostgreSQL's log. Monitoring tools compute with it. No column can have this type.

use super::Compound;
use crate::codec::text::invalid;
use crate::datum::Datum;
use crate::types::type_table::oid;
use shardforge_base::error::SqlError;

/// Creates a value. Its parts are the upper and the lower 32 bits.
pub(super) fn datum(position: u64) -> Datum {
    let parts = [position >> 32, position & 0xffff_ffff];
    Compound::datum(oid::PG_LSN, parts.map(|part| Datum::Int8(part.cast_signed())).into())
}

/// Returns the position of a value.
pub(crate) fn of(value: &Compound) -> u64 {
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
    position.map(datum).ok_or_else(|| invalid("pg_lsn", text))
}
