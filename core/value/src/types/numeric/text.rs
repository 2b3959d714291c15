//! Conversion between numerics and text.

use std::fmt;

use super::value::{DIGIT_WIDTH, Numeric, SCALE_MAX, Sign, Var, overflow};
use shardforge_base::error::{SqlError, sqlstate};

fn invalid(text: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type numeric: \"{text}\""),
    )
}

impl Numeric {
    /// Parses a number in PostgreSQL's syntax: digits with an optional decimal point and exponent, `NaN`, or
    /// `Infinity` or `inf` with an optional sign.
    ///
    /// # Errors
    ///
    /// 22P02 if the text is not a number, 22003 if it is out of range.
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        let trimmed = text.trim_matches([' ', '\t', '\n', '\r', '\x0b', '\x0c']);
        let (negative, unsigned) = match trimmed.as_bytes().first() {
            Some(b'-') => (true, &trimmed[1..]),
            Some(b'+') => (false, &trimmed[1..]),
            _ => (false, trimmed), // no sign
        };
        if !unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
            let lower = unsigned.to_ascii_lowercase();
            return match lower.as_str() {
                "nan" if trimmed.len() == unsigned.len() => Ok(Self::nan()),
                "inf" | "infinity" => Ok(Self::infinity(negative)),
                _ => Err(invalid(text)),
            };
        }
        let mut var = parse_decimal(unsigned, text)?;
        var.negative = negative;
        var.finish()
    }
}

/// Parses a number such as `123.45e-6`. `whole` is the text in the error message.
fn parse_decimal(unsigned: &str, whole: &str) -> Result<Var, SqlError> {
    let mut decimals = Vec::with_capacity(unsigned.len());
    let mut places: Option<i32> = None;
    let mut rest = "";
    for (at, byte) in unsigned.bytes().enumerate() {
        match byte {
            b'0'..=b'9' => {
                decimals.push(byte - b'0');
                places = places.map(|count| count.saturating_add(1));
            }
            b'.' if places.is_none() => places = Some(0),
            b'e' | b'E' => {
                rest = &unsigned[at + 1..];
                if rest.is_empty() {
                    return Err(invalid(whole));
                }
                break;
            }
            _ => return Err(invalid(whole)), // not part of a number
        }
    }
    if decimals.is_empty() {
        return Err(invalid(whole));
    }
    let exponent = parse_exponent(rest, whole)?;
    let places = places.unwrap_or(0);
    let len = i32::try_from(decimals.len()).map_err(|_| overflow())?;
    let dscale = (places - exponent).max(0);
    if SCALE_MAX < dscale && decimals.iter().any(|digit| *digit != 0) {
        return Err(overflow());
    }
    let leading = decimals.iter().take_while(|digit| **digit == 0).count();
    if leading == decimals.len() {
        return Ok(Var { dscale: dscale.min(SCALE_MAX), ..Var::default() });
    }
    // The power of ten of the first digit.
    let dweight = len - places - 1 + exponent - leading as i32;
    if 131_072 <= dweight {
        return Err(overflow());
    }
    Ok(from_decimals(&decimals[leading..], dweight, dscale))
}

fn parse_exponent(text: &str, whole: &str) -> Result<i32, SqlError> {
    if text.is_empty() {
        return Ok(0);
    }
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(invalid(whole));
    }
    // PostgreSQL refuses exponents of INT_MAX/2 and above as out of range.
    text.parse::<i32>().ok().filter(|e| e.unsigned_abs() < u32::MAX / 4).ok_or_else(overflow)
}

/// Combines decimal digits in groups of four, aligned to the decimal point.
fn from_decimals(decimals: &[u8], dweight: i32, dscale: i32) -> Var {
    let weight = dweight.div_euclid(DIGIT_WIDTH);
    // Number of decimal digits that are missing at the start of the first group.
    let offset = DIGIT_WIDTH - 1 - dweight.rem_euclid(DIGIT_WIDTH);
    let mut digits = Vec::with_capacity(decimals.len() / 4 + 2);
    let mut group = 0u16;
    let mut filled = offset;
    for decimal in decimals {
        group = group * 10 + u16::from(*decimal);
        filled += 1;
        if filled == DIGIT_WIDTH {
            digits.push(group);
            group = 0;
            filled = 0;
        }
    }
    if 0 < filled {
        for _ in filled..DIGIT_WIDTH {
            group *= 10;
        }
        digits.push(group);
    }
    Var { negative: false, weight, dscale, digits }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sign {
            Sign::NaN => return f.write_str("NaN"),
            Sign::PositiveInfinity => return f.write_str("Infinity"),
            Sign::NegativeInfinity => return f.write_str("-Infinity"),
            Sign::Negative => f.write_str("-")?,
            Sign::Positive => {}
        }
        let weight = i32::from(self.weight);
        // The digits from this power on. Those that are not stored are zero.
        let digits = |from: i32| {
            (0i32..).map(move |at| {
                let at = usize::try_from(weight - from + at).ok();
                at.and_then(|at| self.digits.get(at).copied()).unwrap_or(0)
            })
        };
        if weight < 0 || self.digits.is_empty() {
            f.write_str("0")?;
        } else {
            write!(f, "{}", self.digits[0])?;
            let stored = (self.digits.len() - 1).min(weight as usize);
            write_decimals(f, digits(weight - 1), stored * 4)?;
            if stored < weight as usize {
                f.write_str(&"0000".repeat(weight as usize - stored))?;
            }
        }
        if 0 < self.dscale {
            f.write_str(".")?;
            write_decimals(f, digits(-1), usize::from(self.dscale))?;
        }
        Ok(())
    }
}

/// Writes the first `count` decimal digits of a sequence in base 10000.
fn write_decimals(
    f: &mut fmt::Formatter<'_>,
    digits: impl Iterator<Item = u16>,
    count: usize,
) -> fmt::Result {
    // Uses a buffer, because a number can have 130,000 digits, and a call of the formatter costs more than a
    // digit.
    let mut buffer = [0u8; 256];
    let mut used = 0;
    for digit in digits.take(count.div_ceil(4)) {
        if used == buffer.len() {
            f.write_str(std::str::from_utf8(&buffer).map_err(|_| fmt::Error)?)?;
            used = 0;
        }
        for (byte, unit) in buffer[used..used + 4].iter_mut().zip([1_000, 100, 10, 1]) {
            *byte = b'0' + (digit / unit % 10) as u8;
        }
        used += 4;
    }
    // The last group may have fewer than four digits.
    let hidden = count.next_multiple_of(4) - count;
    f.write_str(std::str::from_utf8(&buffer[..used - hidden]).map_err(|_| fmt::Error)?)
}
