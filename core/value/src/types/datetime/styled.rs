//! Converts dates, times and intervals to text in the forms of `DateStyle` and `IntervalStyle`.
//!
//! # Source
//!
//! PostgreSQL 15, `datetime.c`: `EncodeDateOnly`, `EncodeDateTime` and `EncodeInterval`.

use std::fmt::Write as _;

use super::calendar::{civil_from_days, day_of_week};
use super::interval_text::write_interval;
use super::render::{
    two, write_date, write_fraction, write_offset, write_time, write_timestamp, write_timestamptz,
};
use super::zone::Zone;
use crate::codec::style::{DateFormat, DateOrder, IntervalFormat, TextStyle};
use crate::types::interval::Interval;

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
/// Longer abbreviations of time zones are truncated.
const ABBREVIATION_MAX: usize = 10;
const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// A date whose year is positive.
struct Shown {
    year: i64,
    month: i64,
    day: i64,
    before_christ: bool,
}

/// Returns the date for a number of days since 2000-01-01. Year 0 becomes 1 BC.
fn shown(days: i64) -> Shown {
    let (year, month, day) = civil_from_days(days);
    let before_christ = year <= 0;
    Shown { year: if before_christ { 1 - year } else { year }, month, day, before_christ }
}

impl TextStyle {
    /// Appends a date.
    pub fn write_date(&self, out: &mut String, days: i32) {
        if self.date == DateFormat::Iso || days == i32::MAX || days == i32::MIN {
            return write_date(out, days);
        }
        let date = shown(i64::from(days));
        self.write_numbers(out, &date);
        if date.before_christ {
            out.push_str(" BC");
        }
    }

    /// Appends day, month and year as numbers.
    fn write_numbers(&self, out: &mut String, date: &Shown) {
        let separator = match self.date {
            DateFormat::German => '.',
            DateFormat::Postgres => '-',
            DateFormat::Sql | DateFormat::Iso => '/',
        };
        let day_first = self.order == DateOrder::Dmy || self.date == DateFormat::German;
        let (first, second) =
            if day_first { (date.day, date.month) } else { (date.month, date.day) };
        two(out, first);
        out.push(separator);
        two(out, second);
        // Writing to a string cannot fail.
        let _ = write!(out, "{separator}{:04}", date.year);
    }

    /// Appends a timestamp: in the local time of `zone`, or without a time zone.
    pub fn write_timestamp(&self, out: &mut String, micros: i64, zone: Option<&Zone>) {
        // The ISO style and the infinite values use the default form.
        if self.date == DateFormat::Iso || micros == i64::MAX || micros == i64::MIN {
            return match zone {
                Some(zone) => write_timestamptz(out, micros, zone),
                None => write_timestamp(out, micros),
            };
        }
        let offset = zone.map_or(0, |zone| zone.offset_at(micros));
        let local = micros.saturating_add(i64::from(offset) * SECOND);
        let days = local.div_euclid(DAY);
        let time = local.rem_euclid(DAY);
        let date = shown(days);

        // Write the local date and time. The Postgres style has the names of the weekday and the month.
        if self.date == DateFormat::Postgres {
            let name = |names: &[&'static str], at: i64| {
                usize::try_from(at).ok().and_then(|at| names.get(at)).copied().unwrap_or_default()
            };
            out.push_str(name(&WEEKDAYS, day_of_week(days)));
            let month = name(&MONTHS, date.month - 1);
            let _ = match self.order {
                DateOrder::Dmy => write!(out, " {:02} {month} ", date.day),
                DateOrder::Mdy | DateOrder::Ymd => write!(out, " {month} {:02} ", date.day),
            };
            write_time(out, time);
            let _ = write!(out, " {:04}", date.year);
        } else {
            self.write_numbers(out, &date);
            out.push(' ');
            write_time(out, time);
        }

        // Append the abbreviation of the zone, or its offset if it has none.
        if let Some(zone) = zone {
            out.push(' ');
            let name = zone.abbreviation_at(micros);
            if name.is_empty() {
                write_offset(out, offset);
            }
            out.extend(name.chars().take(ABBREVIATION_MAX));
        }
        if date.before_christ {
            out.push_str(" BC");
        }
    }

    /// Appends an interval.
    pub fn write_interval(&self, out: &mut String, interval: &Interval) {
        match self.interval {
            IntervalFormat::Postgres => write_interval(out, interval),
            IntervalFormat::Verbose => verbose(out, &Parts::of(interval)),
            IntervalFormat::SqlStandard => sql_standard(out, &Parts::of(interval)),
            IntervalFormat::Iso8601 => iso_8601(out, &Parts::of(interval)),
        }
    }
}

/// The fields of an interval. Those of months have one sign, and those of the time have one sign.
struct Parts {
    year: i64,
    month: i64,
    day: i64,
    hour: i64,
    minute: i64,
    second: i64,
    micros: i64,
}

impl Parts {
    fn of(interval: &Interval) -> Self {
        let months = i64::from(interval.months);
        let time = interval.micros;
        Self {
            year: months / 12,
            month: months % 12,
            day: i64::from(interval.days),
            hour: time / (3_600 * SECOND),
            minute: time / (60 * SECOND) % 60,
            second: time / SECOND % 60,
            micros: time % SECOND,
        }
    }

    fn all(&self) -> [i64; 7] {
        [self.year, self.month, self.day, self.hour, self.minute, self.second, self.micros]
    }
}

/// Appends seconds without their sign. With `wide`, they have at least two digits.
fn seconds(out: &mut String, parts: &Parts, wide: bool) {
    let second = parts.second.abs();
    let _ = if wide { write!(out, "{second:02}") } else { write!(out, "{second}") };
    write_fraction(out, parts.micros.abs());
}

/// Appends an interval in the style `postgres_verbose`, such as `@ 1 year 2 mons ago`.
fn verbose(out: &mut String, parts: &Parts) {
    out.push('@');
    let mut is_zero = true;
    let mut is_before = false;

    // Write the fields from years to minutes, except those that are zero.
    let units = [
        (parts.year, "year"),
        (parts.month, "mon"),
        (parts.day, "day"),
        (parts.hour, "hour"),
        (parts.minute, "min"),
    ];
    for (value, unit) in units.into_iter().filter(|(value, _)| *value != 0) {
        // The first value determines whether the interval ends with `ago`, which negates all values.
        if is_zero {
            is_before = value < 0;
        }
        let value = if is_before { -value } else { value };
        let plural = if value == 1 { "" } else { "s" };
        let _ = write!(out, " {value} {unit}{plural}");
        is_zero = false;
    }

    // Write the seconds with their fraction. They have a minus only if their sign differs from the first value's.
    if parts.second != 0 || parts.micros != 0 {
        out.push(' ');
        let negative = parts.second < 0 || parts.micros < 0;
        if negative && is_zero {
            is_before = true;
        } else if negative != is_before {
            out.push('-');
        }
        seconds(out, parts, false);
        let one = parts.second.abs() == 1 && parts.micros == 0;
        out.push_str(if one { " sec" } else { " secs" });
        is_zero = false;
    }
    if is_zero {
        out.push_str(" 0");
    }
    if is_before {
        out.push_str(" ago");
    }
}

/// Appends an interval in the style `sql_standard`: `1-2` for years and months, `3 4:05:06` for days and a time, or `+1-2 +3 +4:05:06`.
fn sql_standard(out: &mut String, parts: &Parts) {
    let all = parts.all();
    let negative = all.iter().any(|n| *n < 0);
    let positive = all.iter().any(|n| 0 < *n);
    let has_months = parts.year != 0 || parts.month != 0;
    let has_days = parts.day != 0;
    let has_time = all[3..].iter().any(|n| *n != 0);
    if !negative && !positive {
        return out.push('0');
    }
    let hour_minute = (parts.hour.abs(), parts.minute.abs());
    if (negative && positive) || (has_months && (has_days || has_time)) {
        // The standard has no such value. Each part has a sign, so that it is not ambiguous.
        let sign = |negative: bool| if negative { '-' } else { '+' };
        let _ = write!(
            out,
            "{}{}-{} {}{} {}{}:{:02}:",
            sign(parts.year < 0 || parts.month < 0),
            parts.year.abs(),
            parts.month.abs(),
            sign(parts.day < 0),
            parts.day.abs(),
            sign(all[3..].iter().any(|n| *n < 0)),
            hour_minute.0,
            hour_minute.1
        );
        return seconds(out, parts, true);
    }

    // One sign applies to the whole value, which is either years and months, or days and a time.
    if negative {
        out.push('-');
    }
    if has_months {
        let _ = write!(out, "{}-{}", parts.year.abs(), parts.month.abs());
        return;
    }
    if has_days {
        let _ = write!(out, "{} ", parts.day.abs());
    }
    let _ = write!(out, "{}:{:02}:", hour_minute.0, hour_minute.1);
    seconds(out, parts, true);
}

/// Appends an interval in the style `iso_8601`, such as `P1Y2M3DT4H5M6S`.
fn iso_8601(out: &mut String, parts: &Parts) {
    let all = parts.all();
    if all.iter().all(|n| *n == 0) {
        return out.push_str("PT0S");
    }
    out.push('P');
    iso_units(out, &[(parts.year, 'Y'), (parts.month, 'M'), (parts.day, 'D')]);
    if all[3..].iter().all(|n| *n == 0) {
        return;
    }
    out.push('T');
    iso_units(out, &[(parts.hour, 'H'), (parts.minute, 'M')]);
    if parts.second != 0 || parts.micros != 0 {
        if parts.second < 0 || parts.micros < 0 {
            out.push('-');
        }
        seconds(out, parts, false);
        out.push('S');
    }
}

fn iso_units(out: &mut String, units: &[(i64, char)]) {
    for (value, unit) in units.iter().filter(|(value, _)| *value != 0) {
        let _ = write!(out, "{value}{unit}");
    }
}
