//! `to_date` and `to_timestamp` with a format.
//!
//! # Source
//!
//! PostgreSQL 15, "Data Type Formatting Functions"; `formatting.c` (`DCH_from_char`).

use shardforge_base::error::{SqlError, sqlstate};

use super::datetime_format::{DAYS, MONTHS, patterns};
use super::registry::Outcome;
use crate::datum::{DAY_MICROS, Datum};
use crate::expr::EvalContext;
use crate::types::datetime::{date_in_range, days_from_civil, days_in_month, timestamp_in_range};

functions!(
    #[sql(1780 to_date(TEXT, TEXT) -> DATE, Stable)]
    fn to_date(text: &str, template: &str) -> Outcome {
        let fields = Fields::parse(text, template)?;
        let days = date_in_range(fields.days(text)?).ok_or_else(|| out_of_range(text))?;
        Ok(Datum::Date(days))
    }

    #[sql(1778 to_timestamp(TEXT, TEXT) -> TIMESTAMPTZ, Stable)]
    fn to_timestamp(text: &str, template: &str, context: &EvalContext<'_>) -> Outcome {
        let fields = Fields::parse(text, template)?;
        let local = i128::from(fields.days(text)?) * i128::from(DAY_MICROS)
            + i128::from(fields.time(text)?);
        let local = timestamp_in_range(local).ok_or_else(|| out_of_range(text))?;
        Ok(Datum::Timestamptz(match fields.offset_hours {
            None => context.zone.to_utc(local),
            Some(hours) => {
                let minutes = hours.abs() * 60 + fields.offset_minutes;
                local - hours.signum() * minutes * 60_000_000
            }
        }))
    }
);

/// The fields that a text contains.
#[derive(Default)]
struct Fields {
    year: Option<i64>,
    month: Option<i64>,
    day: Option<i64>,
    day_of_year: Option<i64>,
    hour: i64,
    is_half_day: bool,
    afternoon: Option<bool>,
    minute: i64,
    second: i64,
    micros: i64,
    day_seconds: Option<i64>,
    offset_hours: Option<i64>,
    offset_minutes: i64,
}

fn invalid(text: &str, pattern: &str) -> SqlError {
    let message = format!("invalid value \"{text}\" for \"{pattern}\"");
    SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, message)
}

fn out_of_range(text: &str) -> SqlError {
    let message = format!("date/time field value out of range: \"{text}\"");
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message)
}

/// Returns the largest number of digits that a pattern reads.
fn width(pattern: &str) -> usize {
    match pattern {
        "YYYY" | "IYYY" => 4,
        "YYY" | "DDD" | "MS" => 3,
        "US" => 6,
        "SSSS" | "SSSSS" => 5,
        "J" => 7,
        "Y" | "Q" | "D" | "W" | "ID" | "I" => 1,
        _ => 2,
    }
}

/// Reads a number at the start of `rest`. A separator or the end of the format after the pattern lets it have more
/// digits.
fn number(rest: &mut &str, pattern: &str, open: bool) -> Result<(i64, usize), SqlError> {
    let text = rest.trim_start();
    let most = if open { 18 } else { width(pattern) };
    let count = text.bytes().take(most).take_while(u8::is_ascii_digit).count();
    if count == 0 {
        let shown: String = text.chars().take(width(pattern)).collect();
        return Err(invalid(&shown, pattern).detail("Value must be an integer."));
    }
    let value: i32 = text[..count].parse().map_err(|_| out_of_range(text))?;
    *rest = &text[count..];
    Ok((value.into(), count))
}

/// Reads one of the words. Returns its position.
fn word(rest: &mut &str, words: &[&str], short: bool, pattern: &str) -> Result<i64, SqlError> {
    let text = rest.trim_start();
    for (at, word) in words.iter().enumerate() {
        let word = if short { &word[..3] } else { word };
        if text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word)) {
            *rest = &text[word.len()..];
            return Ok(at as i64);
        }
    }
    let shown: String = text.chars().take_while(|c| c.is_alphabetic()).collect();
    Err(invalid(&shown, pattern)
        .detail("The given value did not match any of the allowed values for this field."))
}

impl Fields {
    fn parse(text: &str, format: &str) -> Result<Self, SqlError> {
        let (mut fields, mut rest, mut format) = (Self::default(), text, format);
        while let Some(first) = format.chars().next() {
            if let Some(quoted) = format.strip_prefix('"') {
                let end = quoted.find('"').unwrap_or(quoted.len());
                let count = quoted[..end].chars().count();
                rest = after(rest, count);
                format = quoted.get(end + 1..).unwrap_or("");
                continue;
            }
            if let Some(after) = ["FM", "FX"].iter().find_map(|mode| format.strip_prefix(mode)) {
                format = after;
                continue;
            }
            let begins = |pattern: &&&str| {
                format.get(..pattern.len()).is_some_and(|s| s.eq_ignore_ascii_case(pattern))
            };
            let known = patterns(first as u8);
            let found = known.iter().filter(begins).max_by_key(|pattern| pattern.len());
            let Some(pattern) = found.filter(|_| first.is_ascii()) else {
                // A separator in the format matches any separator, or none.
                if first.is_alphanumeric() {
                    rest = after(rest, 1);
                } else {
                    rest = rest.trim_start();
                    if rest.starts_with(|c: char| !c.is_alphanumeric() && !"+-".contains(c))
                        || first == '-' && rest.starts_with('-')
                    {
                        rest = after(rest, 1);
                    }
                }
                format = &format[first.len_utf8()..];
                continue;
            };
            format = &format[pattern.len()..];
            if rest.trim_start().is_empty() {
                break; // the other fields are missing
            }
            let open = !format.starts_with(|c: char| c.is_ascii_alphanumeric());
            fields.read(&pattern.to_ascii_uppercase(), &mut rest, open)?;
            if let Some(behind) = format.strip_prefix("th").or(format.strip_prefix("TH")) {
                (format, rest) = (behind, after(rest, 2));
            }
        }
        Ok(fields)
    }

    fn read(&mut self, pattern: &str, rest: &mut &str, open: bool) -> Result<(), SqlError> {
        match pattern {
            "MONTH" => self.month = Some(word(rest, &MONTHS, false, pattern)? + 1),
            "MON" => self.month = Some(word(rest, &MONTHS, true, pattern)? + 1),
            "DAY" => _ = word(rest, &DAYS, false, pattern)?, // does not determine the date
            "DY" => _ = word(rest, &DAYS, true, pattern)?,
            "AM" | "PM" => self.afternoon = Some(word(rest, &["AM", "PM"], false, pattern)? == 1),
            "A.M." | "P.M." => {
                self.afternoon = Some(word(rest, &["A.M.", "P.M."], false, pattern)? == 1);
            }
            "TZH" => {
                let text = rest.trim_start();
                let negative = text.starts_with('-');
                *rest = text.strip_prefix(['+', '-']).unwrap_or(text);
                let (hours, _) = number(rest, pattern, false)?;
                self.offset_hours = Some(if negative { -hours } else { hours });
            }
            "TZM" => self.offset_minutes = number(rest, pattern, false)?.0,
            "YYYY" | "YYY" | "YY" | "Y" => {
                let (year, count) = number(rest, pattern, open)?;
                // The year next to 2020 is used.
                let century = match year {
                    _ if pattern == "YYYY" || 3 < count => 0,
                    0..70 | 100..520 => 2000,
                    70..100 => 1900,
                    _ => 1000,
                };
                self.year = Some(year + century);
            }
            "MS" | "US" => {
                let (value, count) = number(rest, pattern, false)?;
                self.micros = value * 10_i64.pow(6 - count as u32);
            }
            "TZ" | "OF" | "IYYY" | "IYY" | "IY" | "I" | "IW" | "ID" | "IDDD" | "WW" | "W" | "J"
            | "CC" | "D" => {
                let what = format!("the pattern {pattern} in to_date and to_timestamp");
                return Err(SqlError::unsupported(what));
            }
            _ => {
                let (value, _) = number(rest, pattern, open)?;
                match pattern {
                    "MM" => self.month = Some(value),
                    "DD" => self.day = Some(value),
                    "DDD" => self.day_of_year = Some(value),
                    "HH24" => self.hour = value,
                    "HH12" | "HH" => (self.hour, self.is_half_day) = (value, true),
                    "MI" => self.minute = value,
                    "SS" => self.second = value,
                    "SSSS" | "SSSSS" => self.day_seconds = Some(value),
                    _ => {} // `Q`, which does not determine the date
                }
            }
        }
        Ok(())
    }

    /// Returns the days since 2000.
    fn days(&self, text: &str) -> Result<i64, SqlError> {
        let (year, month) = (self.year.unwrap_or(1).max(0), self.month.unwrap_or(1));
        // A missing year is the year 1 before Christ.
        let year = if self.year.is_none() || year == 0 { 0 } else { year };
        if let Some(day) = self.day_of_year.filter(|_| self.month.is_none()) {
            let last = if days_in_month(year, 2) == 29 { 366 } else { 365 };
            if !(1..=last).contains(&day) {
                return Err(out_of_range(text));
            }
            return Ok(days_from_civil(year, 1, 1) + day - 1);
        }
        let day = self.day.unwrap_or(1);
        if !(1..=12).contains(&month) || !(1..=days_in_month(year, month)).contains(&day) {
            return Err(out_of_range(text));
        }
        Ok(days_from_civil(year, month, day))
    }

    /// Returns the microseconds since midnight.
    fn time(&self, text: &str) -> Result<i64, SqlError> {
        if let Some(seconds) = self.day_seconds {
            return Ok(seconds * 1_000_000 + self.micros);
        }
        let mut hour = self.hour;
        if self.is_half_day {
            if !(1..=12).contains(&hour) {
                let message = format!("hour \"{hour}\" is invalid for the 12-hour clock");
                return Err(SqlError::new(sqlstate::INVALID_DATETIME_FORMAT, message)
                    .hint("Use the 24-hour clock, or give an hour between 1 and 12."));
            }
            hour = match self.afternoon {
                Some(true) if hour < 12 => hour + 12,
                Some(false) if hour == 12 => 0,
                _ => hour,
            };
        }
        if !(0..24).contains(&hour) || 59 < self.minute || 59 < self.second {
            return Err(out_of_range(text));
        }
        Ok((hour * 3_600 + self.minute * 60 + self.second) * 1_000_000 + self.micros)
    }
}

/// Returns a text without its first `count` characters.
fn after(text: &str, count: usize) -> &str {
    text.char_indices().nth(count).map_or("", |(at, _)| &text[at..])
}
