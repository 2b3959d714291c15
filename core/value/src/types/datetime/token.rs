//! Splits the text of a date, a time or an interval into tokens.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Date/Time Input Interpretation".

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use smallvec::SmallVec;

const TOKENS_MAX: usize = 25;
const TEXT_BYTES_MAX: usize = 512;

/// Why a text is not valid.
#[derive(Debug)]
pub(super) enum DatetimeFault {
    Syntax,
    /// A field such as the hour is out of range.
    Field,
    /// Numbers in an order that another DateStyle might accept.
    Order,
    Displacement,
    Zone(SqlError),
}

impl DatetimeFault {
    pub(super) fn error(self, text: &str, type_name: &str) -> SqlError {
        let beyond = |state, what: &str| {
            SqlError::new(SqlState::new(state), format!("{what} out of range: \"{text}\""))
        };
        match self {
            Self::Syntax => SqlError::new(
                sqlstate::INVALID_DATETIME_FORMAT,
                format!("invalid input syntax for type {type_name}: \"{text}\""),
            ),
            Self::Field if type_name == "interval" => beyond("22015", "interval field value"),
            Self::Field => beyond("22008", "date/time field value"),
            Self::Order => beyond("22008", "date/time field value")
                .hint("Perhaps you need a different \"datestyle\" setting."),
            Self::Displacement => beyond("22009", "time zone displacement"),
            Self::Zone(error) => error,
        }
    }
}

/// Returns a fault unless a condition holds.
pub(super) fn ensure(holds: bool, fault: DatetimeFault) -> Result<(), DatetimeFault> {
    if holds { Ok(()) } else { Err(fault) }
}

/// The form of a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Form {
    /// `12` or `1.5`
    Number,
    /// `12:30`
    Clock,
    /// `1999-01-08` or `europe/berlin`
    Joined,
    Word,
    /// A number, clock or word after a sign, with its factor. The text does not contain the sign.
    Signed(i64),
}

/// Splits a text in lower case. A word for which `is_keyword` holds ends before a digit.
pub(super) fn tokens(
    text: &str,
    is_keyword: fn(&str) -> bool,
) -> Result<SmallVec<(Form, &str), 8>, DatetimeFault> {
    let mut all = SmallVec::new();
    let mut rest = text.trim_ascii();
    ensure(rest.len() <= TEXT_BYTES_MAX && rest.is_ascii(), DatetimeFault::Syntax)?;
    while let Some(first) = rest.bytes().next() {
        // The first character determines the form of the token. Spaces and other punctuation only separate tokens.
        let (form, len) = match first {
            b'0'..=b'9' => numeric(rest),
            b'.' => (Form::Number, run(rest, 1, u8::is_ascii_digit, b"")),
            b'a'..=b'z' => {
                let len = run(rest, 0, u8::is_ascii_alphabetic, b"");
                match rest.as_bytes().get(len) {
                    Some(b'+' | b'0'..=b'9') if is_keyword(&rest[..len]) => (Form::Word, len),
                    Some(b'-' | b'/' | b'.' | b'+' | b'0'..=b'9') => {
                        (Form::Joined, run(rest, len, u8::is_ascii_alphanumeric, b"+-/_.:"))
                    }
                    _ => (Form::Word, len), // nothing is attached
                }
            }
            b'+' | b'-' => {
                rest = rest[1..].trim_ascii_start();
                ensure(rest.starts_with(char::is_alphanumeric), DatetimeFault::Syntax)?;
                let letters = run(rest, 0, u8::is_ascii_alphabetic, b"");
                let len = letters.max(run(rest, 0, u8::is_ascii_digit, b":.-"));
                (Form::Signed(if first == b'-' { -1 } else { 1 }), len)
            }
            _ => {
                ensure(matches!(first, b'\t'..=b'\r' | b' '..=b'~'), DatetimeFault::Syntax)?;
                rest = &rest[1..];
                continue;
            }
        };
        ensure(all.len() < TOKENS_MAX, DatetimeFault::Syntax)?;
        all.push((form, &rest[..len]));
        rest = &rest[len..];
    }
    Ok(all)
}

/// Returns the form and the length of a token that begins with a digit.
fn numeric(text: &str) -> (Form, usize) {
    let digits = |from, signs: &[u8]| run(text, from, u8::is_ascii_digit, signs);
    let len = digits(0, b"");
    match text.as_bytes()[len..] {
        [b':', ..] => (Form::Clock, digits(len, b":.")),
        [b'.', b'0'..=b'9', ..] if digits(len + 1, b"") == digits(len, b".") => {
            (Form::Number, digits(len, b"."))
        }
        [sign @ b'-'..=b'/', b'0'..=b'9', ..] => (Form::Joined, digits(len, &[sign])),
        [sign @ b'-'..=b'/', ..] => {
            (Form::Joined, run(text, len, u8::is_ascii_alphanumeric, &[sign]))
        }
        _ => (Form::Number, len), // an integer
    }
}

/// Returns the end of a sequence of bytes that have a class or are among `signs`.
pub(super) fn run(text: &str, from: usize, class: impl Fn(&u8) -> bool, signs: &[u8]) -> usize {
    from + text[from..].bytes().take_while(|byte| class(byte) || signs.contains(byte)).count()
}

/// Returns the value of a text that consists of digits. That of an empty text is 0.
pub(super) fn integer(digits: &str) -> Result<i64, DatetimeFault> {
    digits.bytes().try_fold(0i64, |value, digit| {
        ensure(digit.is_ascii_digit(), DatetimeFault::Syntax)?;
        value
            .checked_mul(10)
            .and_then(|tens| tens.checked_add((digit - b'0').into()))
            .ok_or(DatetimeFault::Field)
    })
}

/// Splits a number into the text before its point, and its fraction if it has a point.
pub(super) fn decimal(text: &str) -> Result<(&str, Option<f64>), DatetimeFault> {
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    match fraction {
        "" => Ok((whole, None)),
        "." => Ok((whole, Some(0.0))),
        _ => Ok((whole, Some(fraction.parse().map_err(|_| DatetimeFault::Syntax)?))),
    }
}

/// Rounds the fraction of a second to microseconds.
pub(super) fn micros_of(fraction: Option<f64>) -> i64 {
    fraction.map_or(0, |fraction| (fraction * 1e6).round_ties_even() as i64)
}

/// Returns hours, minutes, seconds and microseconds. Two numbers are minutes and seconds if they have a fraction, or with `is_short`.
pub(super) fn clock(text: &str, is_short: bool) -> Result<[i64; 4], DatetimeFault> {
    let (whole, fraction) = decimal(text)?;
    let (first, rest) = whole.split_once(':').ok_or(DatetimeFault::Syntax)?;
    let [hour, minute, second] = match rest.split_once(':') {
        Some((second, third)) => [first, second, third],
        None if is_short || fraction.is_some() => ["", first, rest],
        None => [first, rest, ""],
    };
    let all = [integer(hour)?, integer(minute)?, integer(second)?, micros_of(fraction)];
    ensure(all[1] < 60 && all[2] <= 60, DatetimeFault::Field).map(|()| all)
}

/// Returns the seconds of an offset without its sign, such as `02`, `0330` or `7:52:58`.
pub(super) fn offset_seconds(text: &str) -> Result<i64, DatetimeFault> {
    let mut parts = text.splitn(3, ':').map(integer);
    let mut next = || parts.next().unwrap_or(Ok(0));
    let mut hours = next()?;
    let mut minutes = next()?;
    let seconds = next()?;
    if 2 < text.len() && !text.contains(':') {
        (hours, minutes) = (hours / 100, hours % 100);
    }
    ensure(hours < 16 && minutes < 60 && seconds < 60, DatetimeFault::Displacement)?;
    Ok((hours * 60 + minutes) * 60 + seconds)
}
