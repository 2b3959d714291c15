//! Parses intervals.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Interval Input"; ISO 8601, section 4.4.3.

use shardforge_base::error::{SqlError, sqlstate};

use super::fields::canonical;
use super::token::{DatetimeFault, Form, clock, decimal, ensure, integer, run, tokens};
use crate::codec::style::IntervalFormat;
use crate::datum::DAY_MICROS;
use crate::types::interval::Interval;

const YEARS: usize = 0;
const MONTHS: usize = 1;
const DAYS: usize = 2;
const MICROS: usize = 3;

/// The name of each unit, the sum to which it belongs, and its factor.
const UNITS: [(&str, usize, i64); 12] = [
    ("microseconds", MICROS, 1),
    ("milliseconds", MICROS, 1_000),
    ("second", MICROS, 1_000_000),
    ("minute", MICROS, 60_000_000),
    ("hour", MICROS, 3_600_000_000),
    ("day", DAYS, 1),
    ("week", DAYS, 7),
    ("month", MONTHS, 1),
    ("year", YEARS, 1),
    ("decade", YEARS, 10),
    ("century", YEARS, 100),
    ("millennium", YEARS, 1_000),
];
/// The bits of the units that seconds with a fraction contain, and of those that `1:30` contains.
const SECOND_UNITS: u16 = 0b111;
const CLOCK_UNITS: u16 = 0b1_1111;

/// Parses an interval such as `1 day 02:03`, `1 year 2 mons ago`, `1-2`, `P1Y2M3DT4H5M6S` or `@ 5 minutes`.
///
/// # Errors
///
/// 22007 if the text is not an interval, 22015 or 22008 if it is out of range.
pub fn parse_interval(text: &str) -> Result<Interval, SqlError> {
    parse_interval_as(text, IntervalFormat::Postgres, None)
}

/// Parses an interval in a session with this `IntervalStyle`. With `sql_standard`, a minus sign at the start
/// applies to all fields if no other field has a sign. `fields` are the first and the last one of a type such as `INTERVAL DAY TO HOUR`.
///
/// # Errors
///
/// As [`parse_interval`].
pub fn parse_interval_as(
    text: &str,
    format: IntervalFormat,
    fields: Option<[&str; 2]>,
) -> Result<Interval, SqlError> {
    let mut sums = Sums::default();
    let read = match text.strip_prefix('P') {
        Some(iso) => sums.read_iso(iso),
        None => sums.read_words(&text.to_ascii_lowercase(), format, fields),
    };
    read.map_err(|fault| fault.error(text, "interval"))?;
    let [years, months, days, micros] = sums.0;
    let months = i32::try_from(years * 12 + months)
        .map_err(|_| SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, "interval out of range"))?;
    Ok(Interval { months, days: days as i32, micros: micros as i64 })
}

/// The years, months, days and microseconds that have been read so far.
#[derive(Default)]
struct Sums([i128; 4]);

impl Sums {
    /// Adds a number of units. Its fraction carries over to smaller units. Returns the bit of the unit.
    fn add(&mut self, whole: i128, fraction: f64, unit: &str) -> Result<u16, DatetimeFault> {
        let at = UNITS.iter().position(|known| known.0 == unit).ok_or(DatetimeFault::Syntax)?;
        let (_, sum, factor) = UNITS[at];
        self.0[sum] += whole * i128::from(factor);
        let part = fraction * if sum == MONTHS { 30.0 } else { factor as f64 };
        let nearest = |micros: f64| micros as i128 + micros.fract().round_ties_even() as i128;
        match sum {
            YEARS => self.0[MONTHS] += (part * 12.0).round_ties_even() as i128,
            MICROS => self.0[MICROS] += nearest(part),
            _ => {
                self.0[DAYS] += part as i128;
                self.0[MICROS] += nearest(part.fract() * DAY_MICROS as f64);
            }
        }
        self.check().map(|()| 1 << at)
    }

    /// Fails unless years, months and days fit into 32 bits each, and microseconds into 64 bits.
    fn check(&self) -> Result<(), DatetimeFault> {
        let fits = self.0[..MICROS].iter().all(|sum| i32::try_from(*sum).is_ok());
        ensure(fits && i64::try_from(self.0[MICROS]).is_ok(), DatetimeFault::Field)
    }

    /// Reads the tokens from the right, because a unit follows its number.
    fn read_words(
        &mut self,
        text: &str,
        format: IntervalFormat,
        fields: Option<[&str; 2]>,
    ) -> Result<(), DatetimeFault> {
        let all = tokens(text, |word| matches!(word, "y" | "mon" | "d" | "h" | "m" | "s"))?;

        // In the format of the SQL standard, a leading minus applies to all fields if no other field has a sign.
        let negates_all = format == IntervalFormat::SqlStandard
            && matches!(all[..], [(Form::Signed(-1), _), ..])
            && !all[1..].iter().any(|token| matches!(token.0, Form::Signed(_)));

        // A last number without a unit counts the last field of the type, or seconds.
        let mut unit = fields.map_or("second", |[_, last]| last).to_owned();
        let mut seen = 0;
        let mut is_past = false;
        for &(form, text) in all.iter().rev() {
            if form == Form::Word {
                (unit, is_past) = (canonical(text), is_past || text == "ago");
                ensure(
                    text == "ago" || UNITS.iter().any(|known| known.0 == unit),
                    DatetimeFault::Syntax,
                )?;
                continue;
            }
            let sign: i128 = if negates_all || form == Form::Signed(-1) { -1 } else { 1 };
            let units = if text.contains(':') {
                let parts = clock(text, fields == Some(["minute", "second"]))?;
                let [hour, minute, second, micros] = parts.map(i128::from);
                let micros = ((hour * 60 + minute) * 60 + second) * 1_000_000 + micros;
                self.add(sign * micros, 0.0, "microseconds").map(|_| CLOCK_UNITS)?
            } else {
                self.add_number(sign, text, &unit)?
            };
            // Each unit can occur only once.
            ensure(seen & units == 0, DatetimeFault::Syntax)?;
            seen |= units;
            // A number before a clock time or before hours counts days.
            if units == CLOCK_UNITS || unit == "hour" {
                unit = "day".into();
            }
        }
        if is_past {
            self.0 = self.0.map(|sum| -sum);
        }
        ensure(seen != 0, DatetimeFault::Syntax).and(self.check())
    }

    /// Adds a decimal number or `years-months`. Returns the bits of its units.
    fn add_number(&mut self, sign: i128, text: &str, unit: &str) -> Result<u16, DatetimeFault> {
        if let Some((years, months)) = text.split_once('-') {
            let years = i128::from(integer(years)?);
            let months = i128::from(integer(months)?);
            ensure(months < 12, DatetimeFault::Field)?;
            return self.add(sign * (years * 12 + months), 0.0, "month");
        }
        let (digits, fraction) = decimal(text)?;
        let whole =
            digits.parse::<u64>().map(i128::from).or_else(|_| integer(digits).map(i128::from))?;
        let bit = self.add(sign * whole, sign as f64 * fraction.unwrap_or(0.0), unit)?;
        Ok(if unit == "second" && Some(0.0) < fraction { SECOND_UNITS } else { bit })
    }

    /// Adds an ISO 8601 interval without its leading `P`, such as `1Y2M3DT4H5M6S`. The time part follows the `T`.
    fn read_iso(&mut self, text: &str) -> Result<(), DatetimeFault> {
        ensure(!text.is_empty(), DatetimeFault::Syntax)?;
        let (date, time) = text.split_once('T').unwrap_or((text, ""));
        self.read_iso_part(date, &["year", "month", "day", "week"], '-', 8)?;
        self.read_iso_part(time, &["hour", "minute", "second"], ':', 6)
    }

    /// Adds the date part or the time part of an ISO 8601 interval to the sums. An empty part adds nothing.
    ///
    /// A part has one of three forms: with initials (`1Y2M3D`, `4H5M6S`), with `separator` (`0001-02-03`, `04:05:06`), or packed into
    /// one number (`00010203`, `040506`). `packed` is the number of digits of the last form, without a fraction.
    /// `units` names the units that the part allows. The first three are in the order of the forms without initials.
    fn read_iso_part(
        &mut self,
        mut text: &str,
        units: &[&str],
        separator: char,
        packed: usize,
    ) -> Result<(), DatetimeFault> {
        let has_initials = text.ends_with(char::is_alphabetic);
        // The units of the form with separators. The fourth unit of a date, the week, can only be written with its initial: `2W`.
        let mut places = units[..3].iter();
        let unsigned = text.trim_start_matches('-');
        // The packed form: the second and third unit have two digits each. `run` returns the position where the digits end.
        if run(unsigned, 0, u8::is_ascii_digit, b"") == packed
            && let Ok(value) = text.parse::<f64>()
        {
            let whole = i128::from(value as i64);
            self.add(whole / 10_000, 0.0, units[0])?;
            self.add(whole / 100 % 100, 0.0, units[1])?;
            return self.add(whole % 100, value.fract(), units[2]).map(drop);
        }
        // The other two forms: each pass reads a number such as `-1.5` or `2e3`, and the initial or separator after it.
        while !text.is_empty() {
            let mut len = run(text, usize::from(text.starts_with('-')), u8::is_ascii_digit, b".");
            if let [b'e' | b'E', b'+' | b'-' | b'0'..=b'9', ..] = text.as_bytes()[len..] {
                len = run(text, len + 2, u8::is_ascii_digit, b"");
            }
            let value: f64 = text[..len].parse().map_err(|_| DatetimeFault::Syntax)?;
            // Up to this limit, an `f64` holds the whole part exactly, and the product in `add` cannot overflow.
            ensure(value.abs() <= 1e15, DatetimeFault::Field)?;
            let mut rest = text[len..].chars();
            let unit = match rest.next() {
                Some(initial @ 'A'..='Z') if has_initials => {
                    units.iter().find(|unit| unit.starts_with(initial.to_ascii_lowercase()))
                }
                next => {
                    places.next().filter(|_| !has_initials && next.is_none_or(|c| c == separator))
                }
            };
            self.add(value as i128, value.fract(), unit.ok_or(DatetimeFault::Syntax)?)?;
            text = rest.as_str();
        }
        Ok(())
    }
}
