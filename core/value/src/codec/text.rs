//! Conversion between values and text, with exactly PostgreSQL 15's output.

use std::fmt::Write as _;

use super::sink::TextSink;
use super::style::TextStyle;
use crate::datum::{Array, Datum, Text};
use crate::types::DataType;
use crate::types::compound::multirange;
use crate::types::compound::position;
use crate::types::datetime::{
    Moment, Zone, parse_date, parse_interval_as, parse_time, parse_timestamp, parse_timestamptz,
    write_time,
};
use crate::types::float;
use crate::types::numeric::Numeric;
use crate::types::record::Record;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, work};

mod array;

/// Number of bytes that are parsed or printed for one unit of work.
const CONVERTED_BYTES_PER_UNIT: usize = 64;
/// Length of a value in a message.
const BRIEF_BYTES_MAX: usize = 1 << 20;

/// Finds the names of catalog objects, for the `reg…` types.
pub trait OidNames {
    /// Returns the name of the object with this OID. `None` prints the number.
    fn name_of(&self, ty: &DataType, oid: u32) -> Option<String>;
}

/// The types of the catalog have lower OIDs than this one, and those of extensions do not.
const EXTENSION_TYPES_START: u32 = 14_000;

/// Settings for the conversion of values to text.
#[derive(Clone, Copy)]
pub struct RenderOptions<'a> {
    /// The time zone for `timestamptz`.
    pub zone: &'a Zone,
    /// The session's styles.
    pub style: TextStyle,
    /// Names for `regclass` and the other `reg…` types.
    pub names: Option<&'a dyn OidNames>,
}

/// Settings for the conversion of text to values.
pub type ParseContext<'a> = Moment<'a>;

impl<'a> RenderOptions<'a> {
    /// Returns PostgreSQL's default settings with this time zone.
    pub fn new(zone: &'a Zone) -> Self {
        Self { zone, style: TextStyle::default(), names: None }
    }
}

impl Datum {
    /// Appends the value as text. Appends nothing for null.
    ///
    /// # Errors
    ///
    /// 54000 if the text is too long for a row of a result.
    #[inline]
    pub fn render_text(
        &self,
        ty: &DataType,
        options: &RenderOptions<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SqlError> {
        match self {
            Self::Null => {}
            Self::Text(text) => out.extend_from_slice(text.as_bytes()),
            Self::Char(text, _) => {
                out.extend_from_slice(text.as_bytes());
                out.resize(out.len() + self.blanks(), b' ');
            }
            Self::Int4(value) => write_integer(out, i64::from(*value)),
            Self::Int8(value) => write_integer(out, *value),
            Self::Int2(value) => write_integer(out, i64::from(*value)),
            _ => {
                let text = self.to_text_within(ty, options, limit::REPLY_ROW_BYTES_MAX)?;
                out.extend_from_slice(text.as_bytes());
            }
        }
        Ok(())
    }

    /// Appends the value as text. Appends nothing for null.
    pub(crate) fn write_text(
        &self,
        ty: &DataType,
        options: &RenderOptions<'_>,
        sink: &mut TextSink,
    ) -> Result<(), SqlError> {
        // Check the size of a long value before it is written.
        let out = sink.admit(match self {
            Self::Text(text) | Self::Json(text) => text.len(),
            Self::Char(text, _) => text.len() + self.blanks(),
            Self::Bytea(bytes) => bytes.len() << usize::from(options.style.bytea_hex),
            _ => 0, // short, or written part by part
        })?;
        match self {
            Self::Null => {}
            Self::Bool(value) => out.push(if *value { 't' } else { 'f' }),
            Self::Int2(value) => display(out, value),
            Self::Int4(value) => display(out, value),
            Self::Int8(value) => display(out, value),
            Self::Float4(value) => float::write_f32(out, *value, options.style.extra_float_digits),
            Self::Float8(value) => float::write_f64(out, *value, options.style.extra_float_digits),
            Self::Numeric(value) => {
                work::charge_bytes(value.digits().len() * 4);
                display(out, value);
            }
            Self::Text(text) | Self::Json(text) => out.push_str(text),
            Self::Char(..) => out.extend(self.padded()),
            Self::Bytea(bytes) => write_bytea(out, bytes, options.style.bytea_hex),
            Self::Date(days) => options.style.write_date(out, *days),
            Self::Time(micros) => write_time(out, *micros),
            Self::Timestamp(micros) => options.style.write_timestamp(out, *micros, None),
            Self::Timestamptz(micros) => {
                options.style.write_timestamp(out, *micros, Some(options.zone));
            }
            Self::Interval(interval) => options.style.write_interval(out, interval),
            Self::Uuid(value) => write_uuid(out, *value),
            Self::Oid(value) => write_oid(out, ty, *value, options),
            Self::Array(items) => array::write(sink, ty, items, options)?,
            Self::Enum(value) => out.push_str(&value.label),
            Self::Record(record) => record.write_text(options, sink)?,
            Self::Compound(value) => value.write_text(options, sink)?,
        }
        Ok(())
    }

    /// Returns the value as text.
    ///
    /// # Errors
    ///
    /// 54000 if the text is longer than [`limit::TEXT_BYTES_MAX`].
    pub fn to_text(&self, ty: &DataType, options: &RenderOptions<'_>) -> Result<String, SqlError> {
        self.to_text_within(ty, options, limit::TEXT_BYTES_MAX)
    }

    /// Returns the value as a text of at most `bytes_max` bytes.
    ///
    /// # Errors
    ///
    /// 54000 if the text is longer.
    pub fn to_text_within(
        &self,
        ty: &DataType,
        options: &RenderOptions<'_>,
        bytes_max: usize,
    ) -> Result<String, SqlError> {
        let mut sink = TextSink::new(bytes_max);
        self.write_text(ty, options, &mut sink)?;
        sink.finish()
    }

    /// Returns the text of a short value, or that of any value for a message. A text above 1 MiB becomes `...`.
    pub fn to_brief_text(&self, ty: &DataType, options: &RenderOptions<'_>) -> String {
        self.to_text_within(ty, options, BRIEF_BYTES_MAX).unwrap_or_else(|_| "...".to_owned())
    }
}

fn display(out: &mut String, value: &impl std::fmt::Display) {
    // Writing to a string cannot fail.
    let _ = write!(out, "{value}");
}

/// Appends an integer without Rust's formatter, because this is the most frequent case in results.
#[inline]
fn write_integer(out: &mut Vec<u8>, value: i64) {
    let mut digits = [0u8; 20];
    let mut at = digits.len();
    let mut rest = value.unsigned_abs();
    loop {
        at -= 1;
        digits[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(&digits[at..]);
}

fn write_bytea(out: &mut String, bytes: &[u8], hex: bool) {
    work::charge((bytes.len() / CONVERTED_BYTES_PER_UNIT) as u64);
    if hex {
        out.reserve(bytes.len() * 2 + 2);
        out.push_str("\\x");
        return write_hex(out, bytes);
    }
    for byte in bytes {
        match byte {
            b'\\' => out.push_str("\\\\"),
            0x20..=0x7e => out.push(char::from(*byte)),
            _ => write_octal(out, *byte),
        }
    }
}

/// Appends two hexadecimal digits for each byte.
pub fn write_hex(out: &mut String, bytes: &[u8]) {
    for byte in bytes {
        for nibble in [byte >> 4, byte & 15] {
            out.push(char::from(b"0123456789abcdef"[usize::from(nibble)]));
        }
    }
}

/// Appends a byte as a backslash and three octal digits.
pub fn write_octal(out: &mut String, byte: u8) {
    let digit = |shift: u8| char::from(b'0' + (byte >> shift & 7));
    out.extend(['\\', digit(6), digit(3), digit(0)]);
}

fn write_uuid(out: &mut String, value: u128) {
    let hex = format!("{value:032x}");
    let _ = write!(
        out,
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    );
}

fn write_oid(out: &mut String, ty: &DataType, oid: u32, options: &RenderOptions<'_>) {
    match ty {
        DataType::Oid | DataType::Xid => return display(out, &oid),
        DataType::Reg(oid::REGOPER | oid::REGOPERATOR) if oid == 0 => return out.push('0'),
        _ if oid == 0 => return out.push('-'),
        DataType::Regtype => {
            // The name of an extension's type may need its schema.
            let has_schema = EXTENSION_TYPES_START <= oid && options.names.is_some();
            if let Some(named) = DataType::from_oid(oid, -1).filter(|_| !has_schema) {
                return out.push_str(&named.base_name());
            }
        }
        _ => {} // has a name in the catalog
    }
    match options.names.and_then(|names| names.name_of(ty, oid)) {
        Some(name) => out.push_str(&name),
        None => display(out, &oid),
    }
}

/// Returns the error "invalid input syntax for type …".
pub(crate) fn invalid(type_name: &str, text: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {type_name}: \"{text}\""),
    )
}

/// Parses a value. Applies the type's modifier as for a column: strings that are too long are refused, and
/// numerics are rounded.
///
/// # Errors
///
/// PostgreSQL's errors: 22P02 and 22007 for invalid syntax, 22003 and 22008 if the value is out of range,
/// 22001 if it is too long.
pub fn parse_text(
    ty: &DataType,
    text: &str,
    context: &ParseContext<'_>,
) -> Result<Datum, SqlError> {
    work::charge((text.len() / CONVERTED_BYTES_PER_UNIT) as u64);
    Ok(match ty {
        DataType::Bool => Datum::Bool(parse_bool(text)?),
        DataType::Int2 => Datum::Int2(parse_integer(text, "smallint")?),
        DataType::Int4 => Datum::Int4(parse_integer(text, "integer")?),
        DataType::Int8 => Datum::Int8(parse_integer(text, "bigint")?),
        DataType::Float4 => Datum::Float4(float::parse_f32(text)?),
        DataType::Float8 => Datum::Float8(float::parse_f64(text)?),
        DataType::Numeric { precision } => {
            if let Some(small) = Numeric::parse_small(
                text,
                precision.map(|(digits, scale)| (digits.into(), scale.into())),
            ) {
                return Ok(Datum::Numeric(small));
            }
            let number = Numeric::parse(text)?;
            Datum::Numeric(match precision {
                Some((precision, scale)) => number.fit(*precision, *scale)?,
                None => number,
            })
        }
        DataType::Text | DataType::Unknown => Datum::text(text),
        DataType::Varchar(_) | DataType::Char(_) | DataType::Name | DataType::InternalChar => {
            fit_string(ty, text, false)?
        }
        DataType::Bytea => Datum::Bytea(parse_bytea(text)?.into()),
        DataType::Date => Datum::Date(parse_date(text, *context)?),
        DataType::Time => Datum::Time(parse_time(text, *context)?),
        DataType::Timestamp => Datum::Timestamp(parse_timestamp(text, *context)?),
        DataType::Timestamptz => Datum::Timestamptz(parse_timestamptz(text, *context)?),
        DataType::Interval => {
            Datum::Interval(parse_interval_as(text, context.style.interval, None)?)
        }
        DataType::Uuid => Datum::Uuid(parse_uuid(text)?),
        DataType::Json => {
            crate::types::json::check(text)?;
            Datum::Json(text.into())
        }
        DataType::Jsonb => Datum::Json(crate::types::json::canonical(text)?.into()),
        DataType::Xid => Datum::Oid(position::parse_xid(text) as u32),
        DataType::Oid => Datum::Oid(parse_oid(text, &ty.name())?),
        DataType::Regclass
        | DataType::Regtype
        | DataType::Regproc
        | DataType::Reg(_)
        | DataType::Regnamespace
        | DataType::Regrole => Datum::Oid(parse_named_oid(ty, text)?),
        DataType::Array(element) => array::parse(element, text, context)?,
        DataType::Range(_) => multirange::parse(ty, text, context)?,
        DataType::Enum(ty) => Datum::Enum(ty.parse(text)?),
        DataType::Int2Vector => parse_vector(&DataType::Int2, text, context)?,
        DataType::OidVector => parse_vector(&DataType::Oid, text, context)?,
        DataType::Compound(ty) => ty.parse(text, false, context)?,
        DataType::Row(ty) => Record::parse(ty, text, context)?,
        DataType::Void => Datum::text(""),
        DataType::Record
        | DataType::Trigger
        | DataType::Any
        | DataType::AnyElement
        | DataType::AnyArray
        | DataType::AnyNonArray
        | DataType::AnyEnum => {
            let message = format!("cannot accept a value of type {}", ty.name());
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
    })
}

const BLANKS: [char; 6] = [' ', '\t', '\n', '\r', '\x0b', '\x0c'];

/// Parses a boolean: `true`, `false`, `yes`, `no`, `on`, `off` or a unique prefix of them, `1` or `0`.
///
/// # Errors
///
/// 22P02 for other texts.
pub fn parse_bool(text: &str) -> Result<bool, SqlError> {
    let lower = text.trim_matches(BLANKS).to_ascii_lowercase();
    let begins = |word: &str, least: usize| least <= lower.len() && word.starts_with(&lower);
    if begins("true", 1) || begins("yes", 1) || lower == "on" || lower == "1" {
        Ok(true)
    } else if begins("false", 1) || begins("no", 1) || begins("off", 2) || lower == "0" {
        Ok(false)
    } else {
        Err(invalid("boolean", text))
    }
}

fn parse_integer<T: TryFrom<i64>>(text: &str, type_name: &str) -> Result<T, SqlError> {
    if let Some(value) = text.parse::<i64>().ok().and_then(|value| T::try_from(value).ok()) {
        return Ok(value);
    }
    let trimmed = text.trim_matches(BLANKS);
    let digits = trimmed.strip_prefix(['+', '-']).unwrap_or(trimmed);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(invalid(type_name, text));
    }
    trimmed.parse::<i64>().ok().and_then(|value| T::try_from(value).ok()).ok_or_else(|| {
        let message = format!("value \"{text}\" is out of range for type {type_name}");
        SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}

fn parse_oid(text: &str, type_name: &str) -> Result<u32, SqlError> {
    let value: i64 = parse_integer(text, type_name)?;
    // PostgreSQL also accepts negative numbers of 32 bits.
    if let Ok(value) = u32::try_from(value) {
        return Ok(value);
    }
    i32::try_from(value).map(|value| value as u32).map_err(|_| {
        let message = format!("value \"{text}\" is out of range for type {type_name}");
        SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
    })
}

/// Parses an OID or the name of a type. The caller resolves other names with the catalog.
fn parse_named_oid(ty: &DataType, text: &str) -> Result<u32, SqlError> {
    if text == "-" {
        return Ok(0);
    }
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return parse_oid(text, "oid");
    }
    if *ty == DataType::Regtype {
        let lower = text.to_ascii_lowercase();
        let (name, array) = match lower.strip_suffix("[]") {
            Some(element) => (element, true),
            None => (lower.as_str(), false),
        };
        // The catalog's names of array types are also accepted.
        let (name, array) = match name.strip_prefix('_') {
            Some(element) if !array => (element, true),
            _ => (name, array), // SQL's name of the type
        };
        let named = DataType::from_sql_name(name.trim(), &[])?;
        return Ok(if array { DataType::array_of(named).oid() } else { named.oid() });
    }
    Err(SqlError::unsupported(format!("a name as {} here", ty.name())))
}

/// Returns the `"char"` with a code. That of 0 is the empty string. Fails with 0A000 for a code outside of ASCII.
pub(crate) fn internal_char(code: u8) -> Result<Text, SqlError> {
    match code {
        0 => Ok("".into()),
        1..=127 => Ok((&*char::from(code).encode_utf8(&mut [0; 4])).into()),
        _ => Err(SqlError::unsupported("a value of type \"char\" outside of ASCII")),
    }
}

/// Converts a string to a string type. An `explicit` cast truncates a string that is too long. Otherwise only
/// trailing blanks may exceed the length.
///
/// # Errors
///
/// 22001 if the string is too long.
pub fn fit_string(ty: &DataType, text: &str, explicit: bool) -> Result<Datum, SqlError> {
    let limit = match ty {
        DataType::Varchar(limit) | DataType::Char(limit) => *limit,
        DataType::Name => return Ok(Datum::text(cut_bytes(text, 63))),
        DataType::InternalChar => {
            return internal_char(match text.as_bytes() {
                [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7'] => {
                    (high & 7) << 6 | (middle & 7) << 3 | low & 7
                }
                bytes => bytes.first().copied().unwrap_or(0),
            })
            .map(Datum::Text);
        }
        _ => None, // no maximum length
    };
    let mut kept = text;
    if let Some(limit) = limit
        && (limit as usize) < text.len()
        && let Some((at, _)) = text.char_indices().nth(limit as usize)
    {
        if !explicit && text[at..].bytes().any(|byte| byte != b' ') {
            let message = format!("value too long for type {}", ty.name());
            return Err(SqlError::new(sqlstate::STRING_DATA_RIGHT_TRUNCATION, message));
        }
        kept = &text[..at];
    }
    Ok(match ty {
        DataType::Char(Some(width)) => Datum::Char(kept.trim_end_matches(' ').into(), *width),
        DataType::Char(None) => Datum::bpchar(kept),
        _ => Datum::text(kept), // has no padding
    })
}

/// Returns the longest prefix that has at most `len_max` bytes and no partial character.
fn cut_bytes(text: &str, len_max: usize) -> &str {
    let mut end = text.len().min(len_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Parses the hexadecimal form `\x…` or the escape form of `bytea`.
///
/// # Errors
///
/// 22P02 for invalid syntax, 22023 for invalid hexadecimal digits.
pub fn parse_bytea(text: &str) -> Result<Vec<u8>, SqlError> {
    if let Some(hex) = text.strip_prefix("\\x") {
        return decode_hex(hex);
    }
    let mut out = Vec::with_capacity(text.len());
    let bytes = text.as_bytes();
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let octal = |i: usize| bytes.get(at + i).filter(|b| (b'0'..=b'7').contains(b));
        match (byte, bytes.get(at + 1)) {
            (b'\\', Some(b'\\')) => {
                out.push(b'\\');
                at += 2;
            }
            (b'\\', Some(b'0'..=b'3')) => match (octal(1), octal(2), octal(3)) {
                (Some(a), Some(b), Some(c)) => {
                    out.push((a - b'0') * 64 + (b - b'0') * 8 + (c - b'0'));
                    at += 4;
                }
                _ => return Err(bytea_syntax()),
            },
            (b'\\', _) => return Err(bytea_syntax()),
            _ => {
                out.push(*byte);
                at += 1;
            }
        }
    }
    Ok(out)
}

fn bytea_syntax() -> SqlError {
    SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type bytea")
}

/// Decodes hexadecimal digits. White space between pairs is skipped.
///
/// # Errors
///
/// 22023 for other characters or an odd number of digits.
pub fn decode_hex(hex: &str) -> Result<Vec<u8>, SqlError> {
    let fail = |message: String| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
    let mut out = Vec::with_capacity(hex.len() / 2);
    let mut half: Option<u8> = None;
    for c in hex.chars() {
        if half.is_none() && matches!(c, ' ' | '\n' | '\t' | '\r') {
            continue;
        }
        let Some(digit) = c.to_digit(16) else {
            return Err(fail(format!("invalid hexadecimal digit: \"{c}\"")));
        };
        match half.take() {
            Some(high) => out.push(high << 4 | digit as u8),
            None => half = Some(digit as u8),
        }
    }
    if half.is_some() {
        return Err(fail("invalid hexadecimal data: odd number of digits".to_owned()));
    }
    Ok(out)
}

fn parse_uuid(text: &str) -> Result<u128, SqlError> {
    let refuse = || invalid("uuid", text);
    let bare = match text.strip_prefix('{') {
        Some(open) => open.strip_suffix('}').ok_or_else(refuse)?,
        None => text,
    };
    let mut value = 0u128;
    let mut digits = 0;
    let mut after_hyphen = false;
    for c in bare.chars() {
        if c == '-' {
            // A hyphen may follow each group of four digits.
            if after_hyphen || digits == 0 || digits % 4 != 0 || 32 <= digits {
                return Err(refuse());
            }
            after_hyphen = true;
            continue;
        }
        after_hyphen = false;
        let digit = c.to_digit(16).ok_or_else(refuse)?;
        digits += 1;
        if 32 < digits {
            return Err(refuse());
        }
        value = value << 4 | u128::from(digit);
    }
    if digits == 32 && !after_hyphen { Ok(value) } else { Err(refuse()) }
}

fn parse_vector(
    element: &DataType,
    text: &str,
    context: &ParseContext<'_>,
) -> Result<Datum, SqlError> {
    let items: Result<Vec<Datum>, SqlError> = text
        .split_ascii_whitespace()
        .take(limit::COLUMNS_MAX)
        .map(|word| parse_text(element, word, context))
        .collect();
    Ok(Datum::array(element.clone(), items?))
}

#[cfg(test)]
pub(crate) mod tests;
