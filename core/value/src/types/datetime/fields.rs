//! Fields of dates and times: `extract`, `date_part` and `date_trunc`.

use super::calendar::{civil_from_days, day_of_week, day_of_year, days_from_civil, iso_week};
use crate::types::interval::Interval;
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, sqlstate};

const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
const EPOCH_SECONDS: i64 = 10_957 * 86_400;

/// Units that exist for at least one type.
const UNITS: &[&str] = &[
    "century",
    "day",
    "decade",
    "dow",
    "doy",
    "epoch",
    "hour",
    "isodow",
    "isoyear",
    "julian",
    "microseconds",
    "millennium",
    "milliseconds",
    "minute",
    "month",
    "quarter",
    "second",
    "timezone",
    "timezone_hour",
    "timezone_minute",
    "week",
    "year",
];

/// Returns the error for a unit that a type does not have: 0A000 if another type has it, otherwise 22023.
fn unknown(field: &str, type_name: &str) -> SqlError {
    if UNITS.contains(&canonical(field).as_str()) {
        let message = format!("unit \"{field}\" not supported for type {type_name}");
        return SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
    }
    SqlError::new(
        sqlstate::INVALID_PARAMETER_VALUE,
        format!("unit \"{field}\" not recognized for type {type_name}"),
    )
}

/// Returns the singular name of a unit in lower case.
pub(crate) fn canonical(field: &str) -> String {
    let lower = field.to_ascii_lowercase();
    let name = match lower.as_str() {
        "years" | "yr" | "yrs" | "y" => "year",
        "months" | "mon" | "mons" => "month",
        "days" | "d" => "day",
        "hours" | "h" | "hr" | "hrs" => "hour",
        "minutes" | "min" | "mins" | "m" => "minute",
        "seconds" | "sec" | "secs" | "s" => "second",
        "millisecond" | "msec" | "msecs" | "msecond" | "mseconds" | "ms" => "milliseconds",
        "microsecond" | "usec" | "usecs" | "usecond" | "useconds" | "us" => "microseconds",
        "weeks" | "w" => "week",
        "quarters" | "qtr" => "quarter",
        "decades" | "dec" | "decs" => "decade",
        "centuries" | "c" | "cent" => "century",
        "millenniums" | "millennia" | "mil" | "mils" => "millennium",
        "timezone_h" => "timezone_hour",
        "timezone_m" => "timezone_minute",
        other => other,
    };
    name.to_owned()
}

/// Returns a field of a date or time, as `extract` does. `local` is in local time. `offset` is that of the
/// time zone, for types that have one.
///
/// # Errors
///
/// 0A000 if the type does not have the field, 22023 if no type has it.
pub fn date_part(
    field: &str,
    local: i64,
    offset: Option<i32>,
    type_name: &str,
) -> Result<Numeric, SqlError> {
    let name = canonical(field);

    // Split the value into the date and the time of day, as far as the type has them.
    let (has_date, has_time) = match type_name {
        "date" => (true, false),
        "time with time zone" | "time without time zone" => (false, true),
        _ => (true, true), // timestamps have both
    };
    let days = local.div_euclid(DAY);
    let micros = if has_date { local.rem_euclid(DAY) } else { local };
    let (year, month, day) = civil_from_days(days);
    if has_time {
        match name.as_str() {
            "hour" => return Ok(Numeric::from(micros / (3_600 * SECOND))),
            "minute" => return Ok(Numeric::from(micros / (60 * SECOND) % 60)),
            "second" => return Ok(Numeric::from_scaled(i128::from(micros % (60 * SECOND)), 6)),
            "milliseconds" => {
                return Ok(Numeric::from_scaled(i128::from(micros % (60 * SECOND)), 3));
            }
            "microseconds" => return Ok(Numeric::from(micros % (60 * SECOND))),
            _ => {} // perhaps a field of the date, see below
        }
    }

    // The epoch counts seconds in UTC: since 1970 for a type with a date, otherwise since midnight.
    if name == "epoch" {
        let utc = i128::from(local) - i128::from(offset.unwrap_or(0)) * i128::from(SECOND);
        if !has_date {
            return Ok(Numeric::from_scaled(utc, 6));
        }
        let unix = utc + i128::from(EPOCH_SECONDS) * i128::from(SECOND);
        return Ok(if has_time {
            Numeric::from_scaled(unix, 6)
        } else {
            Numeric::from(unix / i128::from(SECOND))
        });
    }

    // The remaining fields are those of the date and of the time zone.
    if !has_date && !name.starts_with("timezone") {
        return Err(unknown(field, type_name));
    }
    // There is no year 0. The year before 1 is -1.
    let shown_year = if year <= 0 { year - 1 } else { year };
    let value = match (name.as_str(), offset) {
        ("year", _) => shown_year,
        ("month", _) => month,
        ("day", _) => day,
        ("quarter", _) => (month - 1) / 3 + 1,
        ("week", _) => iso_week(days).1,
        ("isoyear", _) => {
            let iso = iso_week(days).0;
            if iso <= 0 { iso - 1 } else { iso }
        }
        ("dow", _) => day_of_week(days),
        ("isodow", _) => (day_of_week(days) + 6) % 7 + 1,
        ("doy", _) => day_of_year(days),
        ("decade", _) => year.div_euclid(10),
        ("century", _) => period(year, 100),
        ("millennium", _) => period(year, 1_000),
        ("julian", _) if !has_time => days + 2_451_545,
        ("julian", _) => return julian(days, micros),
        ("timezone", Some(offset)) => i64::from(offset),
        ("timezone_hour", Some(offset)) => i64::from(offset / 3_600),
        ("timezone_minute", Some(offset)) => i64::from(offset / 60 % 60),
        _ => return Err(unknown(field, type_name)),
    };
    Ok(Numeric::from(value))
}

/// Returns the Julian day. The time of day is its fraction.
fn julian(days: i64, micros: i64) -> Result<Numeric, SqlError> {
    let part = Numeric::from(micros).div(&Numeric::from(DAY))?;
    Numeric::from(days + 2_451_545).add(&part)
}

/// Returns the number of the century or millennium that contains a year. The first begins with year 1, and
/// there is no number 0.
fn period(year: i64, len: i64) -> i64 {
    if 0 < year { (year + len - 1) / len } else { -((len - 1 - (year - 1)) / len) }
}

/// Returns a field of an interval.
///
/// # Errors
///
/// 0A000 if intervals do not have the field, 22023 if no type has it.
pub fn interval_part(field: &str, interval: &Interval) -> Result<Numeric, SqlError> {
    let months = i64::from(interval.months);
    let micros = interval.micros;
    let minute = 60 * SECOND;
    Ok(match canonical(field).as_str() {
        "year" => Numeric::from(months / 12),
        "month" => Numeric::from(months % 12),
        "day" => Numeric::from(interval.days),
        "quarter" => Numeric::from(months % 12 / 3 + 1),
        "decade" => Numeric::from(months / 120),
        "century" => Numeric::from(months / 1_200),
        "millennium" => Numeric::from(months / 12_000),
        "hour" => Numeric::from(micros / (60 * minute)),
        "minute" => Numeric::from(micros / minute % 60),
        "second" => Numeric::from_scaled(i128::from(micros % minute), 6),
        "milliseconds" => Numeric::from_scaled(i128::from(micros % minute), 3),
        "microseconds" => Numeric::from(micros % minute),
        "epoch" => {
            // As in PostgreSQL, a year has 365.25 days here.
            let days = i128::from(months % 12) * 30 + i128::from(interval.days);
            let years = i128::from(months / 12) * 31_557_600;
            let seconds = years + days * 86_400;
            Numeric::from_scaled(seconds * i128::from(SECOND) + i128::from(micros), 6)
        }
        _ => return Err(unknown(field, "interval")),
    })
}

/// Truncates a local time to a unit.
///
/// # Errors
///
/// 0A000 if the type does not have the unit, 22023 if no type has it.
pub fn date_trunc(field: &str, local: i64, type_name: &str) -> Result<i64, SqlError> {
    let days = local.div_euclid(DAY);
    let micros = local.rem_euclid(DAY);
    let (year, month, _) = civil_from_days(days);
    let cut = |unit: i64| days * DAY + micros / unit * unit;
    let first = |year: i64, month: i64| days_from_civil(year, month, 1) * DAY;
    Ok(match canonical(field).as_str() {
        "microseconds" => local,
        "milliseconds" => cut(1_000),
        "second" => cut(SECOND),
        "minute" => cut(60 * SECOND),
        "hour" => cut(3_600 * SECOND),
        "day" => days * DAY,
        "week" => (days - (day_of_week(days) + 6) % 7) * DAY,
        "month" => first(year, month),
        "quarter" => first(year, (month - 1) / 3 * 3 + 1),
        "year" => first(year, 1),
        "decade" => first(year.div_euclid(10) * 10, 1),
        "century" => first((year - 1).div_euclid(100) * 100 + 1, 1),
        "millennium" => first((year - 1).div_euclid(1_000) * 1_000 + 1, 1),
        _ => return Err(unknown(field, type_name)),
    })
}

/// Truncates an interval to a unit.
///
/// # Errors
///
/// 0A000 if the type does not have the unit, 22023 if no type has it.
pub fn date_trunc_interval(field: &str, interval: &Interval) -> Result<Interval, SqlError> {
    let months =
        |unit: i32| Interval { months: interval.months / unit * unit, ..Interval::default() };
    let micros = |unit: i64| Interval { micros: interval.micros / unit * unit, ..*interval };
    Ok(match canonical(field).as_str() {
        "millennium" => months(12_000),
        "century" => months(1_200),
        "decade" => months(120),
        "year" => months(12),
        "quarter" => months(3),
        "month" => months(1),
        "day" => Interval { micros: 0, ..*interval },
        "hour" => micros(3_600 * SECOND),
        "minute" => micros(60 * SECOND),
        "second" => micros(SECOND),
        "milliseconds" => micros(1_000),
        "microseconds" => *interval,
        _ => return Err(unknown(field, "interval")),
    })
}
