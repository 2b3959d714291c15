//! Formats and casts of `citext`, bit strings, `money` and `timetz`.

use super::embedding;
use super::multirange::RangeSet;
use super::network::InetAddress;
use super::range::member_oid;
use super::{Compound, CompoundType};
use crate::codec::text::{ParseContext, invalid};
use crate::datum::{DAY_MICROS, Datum};
use crate::expr::EvalContext;
use crate::search::configuration::{object_oid, object_value};
use crate::types::DataType;
use crate::types::bounds::check_size;
use crate::types::case::lower_case;
use crate::types::datetime::{parse_zoned_time, write_time};
use crate::types::geometry::format::is_geometric;
use crate::types::geometry::shape::Figure;
use crate::types::numeric::Numeric;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, SqlState, sqlstate};

/// One second in microseconds.
const SECOND: i64 = 1_000_000;
/// The offset of a time zone is less than this many seconds.
const OFFSET_END: i64 = 16 * 3_600;

/// Creates a `citext`. It stores the text twice: in lower case for comparisons, and unchanged for output.
pub(crate) fn citext(text: &str) -> Datum {
    Compound::datum(oid::CITEXT, vec![Datum::text(&lower_case(text)), Datum::text(text)])
}

/// Parses binary digits, or hexadecimal ones after `x`, as a `bit` or `bit varying`. The value stores a text of zeros and ones.
///
/// An explicit cast cuts the bits to the length of the type, and pads a `bit` with zeros. Otherwise a wrong length fails with 22026 or 22001.
pub(crate) fn parse_bits(ty: CompoundType, text: &str, explicit: bool) -> Result<Datum, SqlError> {
    let (radix, digit_bits, notation) =
        if text.starts_with(['x', 'X']) { (16, 4, "hexadecimal") } else { (2, 1, "binary") };
    check_size(text.len() * digit_bits)?;
    let mut bits = String::new();
    for c in text.strip_prefix(['x', 'X', 'b', 'B']).unwrap_or(text).chars() {
        let digit = c.to_digit(radix).ok_or_else(|| {
            SqlError::new(
                sqlstate::INVALID_TEXT_REPRESENTATION,
                format!("\"{c}\" is not a valid {notation} digit"),
            )
        })?;
        bits.extend((0..digit_bits).rev().map(|at| if digit >> at & 1 == 1 { '1' } else { '0' }));
    }

    // Fit the bits to the length of the type.
    let found = bits.len();
    let length = ty.length.map_or(bits.len(), |length| length as usize);
    if !explicit && ty.oid == oid::BIT && found != length {
        let message = format!("bit string length {found} does not match type bit({length})");
        return Err(SqlError::new(SqlState::new("22026"), message));
    }
    if !explicit && length < found {
        let message = format!("bit string too long for type bit varying({length})");
        return Err(SqlError::new(sqlstate::STRING_DATA_RIGHT_TRUNCATION, message));
    }
    bits.truncate(length);
    if ty.oid == oid::BIT {
        bits.push_str(&"0".repeat(length - bits.len()));
    }
    Ok(Compound::datum(ty.oid, vec![Datum::text(&bits)]))
}

/// Appends the binary format of a bit string: the number of bits, and then eight bits in each byte.
pub(super) fn send_bits(bits: &str, out: &mut Vec<u8>) {
    out.extend((bits.len() as u32).to_be_bytes());
    out.extend(bits.as_bytes().chunks(8).map(|bits| {
        bits.iter().enumerate().fold(0, |byte, (at, bit)| byte | (bit & 1) << (7 - at))
    }));
}

/// Reads the format of [`send_bits`]. Returns `None` if it is invalid.
pub(super) fn receive_bits(bytes: &[u8]) -> Option<String> {
    let (length, bytes) = bytes.split_first_chunk()?;
    let length = u32::from_be_bytes(*length) as usize;
    check_size(length).ok()?;
    let bit = |at: usize| char::from(b'0' + (bytes[at / 8] >> (7 - at % 8) & 1));
    (length.div_ceil(8) == bytes.len()).then(|| (0..length).map(bit).collect())
}

/// Creates a value of type `money`. It stores the number of cents.
fn money(amount: &Numeric) -> Result<Datum, SqlError> {
    let cents = amount.mul(&Numeric::from(100i64))?.to_integer("bigint")?;
    Ok(Compound::datum(oid::MONEY, vec![Datum::Int8(cents)]))
}

/// Parses an amount such as `$1,234.50`. An amount in parentheses is negative.
pub(super) fn parse_money(text: &str) -> Result<Datum, SqlError> {
    let plain = text.replace(['$', ',', ' ', ')'], "").replace('(', "-");
    let amount = Numeric::parse(&plain).ok().filter(|_| !plain.contains(char::is_alphabetic));
    money(&amount.ok_or_else(|| invalid("money", text))?).map_err(|_| {
        let message = format!("value \"{text}\" is out of range for type money");
        SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}

/// Appends an amount such as `-$1,234.50`.
pub(super) fn write_money(cents: i64, out: &mut String) {
    out.push_str(if cents < 0 { "-$" } else { "$" });
    let whole = (cents.unsigned_abs() / 100).to_string();
    for (at, digit) in whole.chars().enumerate() {
        if 0 < at && (whole.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out.push_str(&format!(".{:02}", cents.unsigned_abs() % 100));
}

/// Creates a `timetz` from a local time in microseconds, and the offset of its zone in seconds west of UTC.
/// It stores the time in UTC and the offset.
pub(crate) fn timetz(local: i64, west: i32) -> Datum {
    Compound::datum(
        oid::TIMETZ,
        vec![Datum::Int8(local + i64::from(west) * SECOND), Datum::Int4(west)],
    )
}

/// Returns the time of a `timetz` in its own zone, in microseconds since midnight.
pub(crate) fn local_time(value: &Compound) -> i64 {
    value.number(0).saturating_sub(value.number(1) * SECOND)
}

pub(super) fn parse_timetz(text: &str, context: &ParseContext<'_>) -> Result<Datum, SqlError> {
    parse_zoned_time(text, *context).map(|(local, east)| timetz(local, -east))
}

pub(super) fn write_timetz(value: &Compound, out: &mut String) {
    write_time(out, local_time(value));
    let sign = if 0 < value.number(1) { '-' } else { '+' };
    let offset = value.number(1).abs();
    let text = format!("{sign}{:02}:{:02}:{:02}", offset / 3_600, offset / 60 % 60, offset % 60);
    out.push_str(text.trim_end_matches(":00"));
}

/// Reads the binary format of a `timetz`. Returns `None` if it is invalid or out of range.
pub(super) fn receive_timetz(bytes: &[u8]) -> Option<Datum> {
    let (local, west) = bytes.split_first_chunk()?;
    let local = i64::from_be_bytes(*local);
    let west = i32::from_be_bytes(west.try_into().ok()?);
    ((0..=DAY_MICROS).contains(&local) && i64::from(west).abs() < OFFSET_END)
        .then(|| timetz(local, west))
}

/// Casts a value that is no string to a compound type. `None` if there is no such cast.
pub(crate) fn cast_into(
    value: &Datum,
    to: CompoundType,
    explicit: bool,
    context: &EvalContext<'_>,
) -> Result<Option<Datum>, SqlError> {
    let zone = context.zone;
    Ok(Some(match (value, value.as_i64(), to.oid) {
        (Datum::Compound(bits), _, oid::BIT | oid::VARBIT) => {
            parse_bits(to, bits.text(), explicit)?
        }
        (.., oid::VECTOR | oid::HALFVEC | oid::SPARSEVEC) => embedding::cast(value, to, context)?,
        (Datum::Compound(same), ..) if same.oid == to.oid => value.clone(),
        (Datum::Compound(address), _, oid::INET | oid::CIDR) => {
            InetAddress::of(address).datum(to.oid)
        }
        (Datum::Compound(figure), _, to) if is_geometric(figure.oid) && is_geometric(to) => {
            value.get::<Figure>()?.converted(to)?.datum()
        }
        (Datum::Compound(range), _, to) if member_oid(to) == Some(range.oid) => {
            RangeSet::of(range).datum()?
        }
        (Datum::Compound(address), _, oid::MACADDR | oid::MACADDR8)
            if address.oid != oid::CITEXT =>
        {
            super::network::cast_mac(address, to.oid)?
        }
        (_, Some(number), oid::REGCONFIG | oid::REGDICTIONARY) => {
            object_value(to.oid, number as u32)
        }
        (_, Some(number), oid::BIT) => {
            let bit = |at: u32| if number >> at.min(63) & 1 == 1 { '1' } else { '0' };
            parse_bits(to, &(0..to.length.unwrap_or(1)).rev().map(bit).collect::<String>(), true)?
        }
        (_, Some(number), oid::MONEY) => money(&Numeric::from(number))?,
        (Datum::Numeric(amount), _, oid::MONEY) => money(amount)?,
        (Datum::Time(local), _, oid::TIMETZ) => {
            timetz(*local, -zone.offset_at(context.transaction_time))
        }
        (Datum::Timestamptz(i64::MIN | i64::MAX), _, oid::TIMETZ) => Datum::Null,
        (Datum::Timestamptz(time), _, oid::TIMETZ) => {
            timetz(zone.to_local(*time).rem_euclid(DAY_MICROS), -zone.offset_at(*time))
        }
        _ => return Ok(None),
    }))
}

/// Converts a compound value to the simple value through which it is cast to a type. `None` if that is its text.
pub(crate) fn cast_through(value: &Compound, to: &DataType) -> Result<Option<Datum>, SqlError> {
    Ok(Some(match (value.oid, to) {
        (oid::VECTOR | oid::HALFVEC, DataType::Array(_)) => Datum::array(
            DataType::Float4,
            embedding::elements(value).into_iter().map(Datum::Float4).collect(),
        ),
        (oid::CITEXT | oid::XML, _) => Datum::text(value.text()),
        (oid::XID8, DataType::Xid) => Datum::Oid(value.number(1) as u32),
        (oid::REGCONFIG | oid::REGDICTIONARY, _) if !to.is_string() => {
            Datum::Oid(object_oid(value.oid, value.text())?)
        }
        (oid::INET, _) => Datum::text(&InetAddress::of(value).text(true)),
        (oid::MONEY, DataType::Numeric { .. }) => {
            Datum::Numeric(Numeric::parse(&format!("{}e-2", value.number(0)))?)
        }
        (oid::TIMETZ, DataType::Time) => Datum::Time(local_time(value)),
        (oid::BIT, DataType::Int4 | DataType::Int8) => {
            if to.len() as usize * 8 < value.text().len() {
                return Err(SqlError::new(
                    sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                    format!("{to} out of range"),
                ));
            }
            let number = u64::from_str_radix(value.text(), 2).unwrap_or(0);
            if *to == DataType::Int4 {
                Datum::Int4(number as i32)
            } else {
                Datum::Int8(number as i64)
            }
        }
        _ => return Ok(None),
    }))
}
