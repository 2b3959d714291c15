//! Functions for dates, times and intervals.

use shardforge_base::error::{SqlError, SqlState, sqlstate};

use super::arguments::Micros;
use super::registry::Outcome;
use crate::datum::{DAY_MICROS, Datum, date_to_timestamp};
use crate::expr::EvalContext;
use crate::types::compound::Compound;
use crate::types::compound::simple::{local_time, timetz};
use crate::types::datetime::{
    Zone, canonical_unit, civil_from_days, date_part, date_trunc, date_trunc_interval,
    days_in_month, interval_part, timestamp_in_range, write_interval,
};
use crate::types::interval::Interval;
use crate::types::numeric::Numeric;
use crate::types::precision::TimePrecision;
use crate::types::type_table::oid;

functions!(
    #[sql(1299 now() -> TIMESTAMPTZ, Stable)]
    #[sql(2647 transaction_timestamp() -> TIMESTAMPTZ, Stable)]
    fn transaction_time(context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::Timestamptz(context.transaction_time))
    }

    #[sql(2648 statement_timestamp() -> TIMESTAMPTZ, Stable)]
    fn statement_time(context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::Timestamptz(context.statement_time))
    }

    #[sql(2649 clock_timestamp() -> TIMESTAMPTZ, Volatile)]
    fn clock_time(context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::Timestamptz(context.clock_time))
    }

    #[sql(6199 extract(TEXT, DATE) -> NUMERIC, Immutable)]
    #[sql(6200 extract(TEXT, TIME) -> NUMERIC, Immutable)]
    #[sql(6202 extract(TEXT, TIMESTAMP) -> NUMERIC, Immutable)]
    #[sql(6203 extract(TEXT, TIMESTAMPTZ) -> NUMERIC, Stable)]
    #[sql(6204 extract(TEXT, INTERVAL) -> NUMERIC, Immutable)]
    #[sql(6201 extract(TEXT, TIMETZ) -> NUMERIC, Immutable)]
    fn extract(field: &str, value: &Datum, context: &EvalContext<'_>) -> Outcome {
        Ok(part(field, value, context)?.map_or(Datum::Null, Datum::Numeric))
    }

    #[sql(1171 date_part(TEXT, TIMESTAMPTZ) -> FLOAT8, Stable)]
    #[sql(1172 date_part(TEXT, INTERVAL) -> FLOAT8, Immutable)]
    #[sql(1384 date_part(TEXT, DATE) -> FLOAT8, Immutable)]
    #[sql(1385 date_part(TEXT, TIME) -> FLOAT8, Immutable)]
    #[sql(2021 date_part(TEXT, TIMESTAMP) -> FLOAT8, Immutable)]
    #[sql(1273 date_part(TEXT, TIMETZ) -> FLOAT8, Immutable)]
    fn date_part_fn(field: &str, value: &Datum, context: &EvalContext<'_>) -> Outcome {
        Ok(part(field, value, context)?.map_or(Datum::Null, |value| Datum::Float8(value.to_f64())))
    }

    #[sql(1217 date_trunc(TEXT, TIMESTAMPTZ) -> TIMESTAMPTZ, Stable)]
    #[sql(1218 date_trunc(TEXT, INTERVAL) -> INTERVAL, Immutable)]
    #[sql(1284 date_trunc(TEXT, TIMESTAMPTZ, TEXT) -> TIMESTAMPTZ, Stable)]
    #[sql(2020 date_trunc(TEXT, TIMESTAMP) -> TIMESTAMP, Immutable)]
    fn trunc(field: &str, value: &Datum, zone: Option<&str>, context: &EvalContext<'_>) -> Outcome {
        match value {
            Datum::Interval(interval) => date_trunc_interval(field, interval).map(Datum::Interval),
            Datum::Timestamp(micros) if is_infinite(*micros) => Ok(value.clone()),
            Datum::Timestamp(micros) => {
                date_trunc(field, *micros, "timestamp without time zone").map(Datum::Timestamp)
            }
            _ => {
                let Micros(micros) = value.get()?;
                if is_infinite(micros) {
                    return Ok(value.clone());
                }
                let named = zone.map(Zone::parse).transpose()?;
                let zone = named.as_ref().unwrap_or(context.zone);
                let local = date_trunc(field, zone.to_local(micros), "timestamp with time zone")?;
                // Units of an hour and less keep the current time zone offset.
                let short = matches!(
                    canonical_unit(field).as_str(),
                    "hour" | "minute" | "second" | "milliseconds" | "microseconds"
                );
                Ok(Datum::Timestamptz(if short {
                    local - i64::from(zone.offset_at(micros)) * 1_000_000
                } else {
                    zone.to_utc(local)
                }))
            }
        }
    }

    /// `AT TIME ZONE`.
    #[sql(1026 timezone(INTERVAL, TIMESTAMPTZ) -> TIMESTAMP, Immutable)]
    #[sql(1159 timezone(TEXT, TIMESTAMPTZ) -> TIMESTAMP, Immutable)]
    #[sql(2069 timezone(TEXT, TIMESTAMP) -> TIMESTAMPTZ, Immutable)]
    #[sql(2070 timezone(INTERVAL, TIMESTAMP) -> TIMESTAMPTZ, Immutable)]
    #[sql(2037 timezone(TEXT, TIMETZ) -> TIMETZ, Stable)]
    #[sql(2038 timezone(INTERVAL, TIMETZ) -> TIMETZ, Immutable)]
    fn at_zone(zone: &Datum, moment: &Datum, context: &EvalContext<'_>) -> Outcome {
        let zone = match zone {
            Datum::Interval(interval) if (interval.months, interval.days) == (0, 0) => {
                Zone::fixed((interval.micros / 1_000_000) as i32)
            }
            Datum::Interval(interval) => {
                let mut text = String::new();
                write_interval(&mut text, interval);
                let message =
                    format!("interval time zone \"{text}\" must not include months or days");
                return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
            }
            _ => Zone::parse(zone.get::<&str>()?)?, // the time zone is given by its name
        };
        Ok(match moment {
            // A `timetz` has no date, so the current offset of the zone applies. Its first number is the time in UTC.
            Datum::Compound(time) => {
                let east = zone.offset_at(context.transaction_time);
                let local = time.number(0) + i64::from(east) * 1_000_000;
                timetz(local.rem_euclid(DAY_MICROS), east.saturating_neg())
            }
            Datum::Timestamp(micros) if is_infinite(*micros) => Datum::Timestamptz(*micros),
            Datum::Timestamp(micros) => Datum::Timestamptz(zone.to_utc(*micros)),
            _ => {
                let Micros(micros) = moment.get()?;
                Datum::Timestamp(if is_infinite(micros) { micros } else { zone.to_local(micros) })
            }
        })
    }

    /// Converts seconds since 1970 to a timestamp.
    #[sql(1158 to_timestamp(FLOAT8) -> TIMESTAMPTZ, Immutable)]
    fn from_unix(seconds: f64) -> Outcome {
        if seconds.is_nan() {
            return Err(SqlError::new(
                sqlstate::DATETIME_FIELD_OVERFLOW,
                "timestamp cannot be NaN",
            ));
        }
        if seconds.is_infinite() {
            return Ok(Datum::Timestamptz(if seconds < 0.0 { i64::MIN } else { i64::MAX }));
        }
        let micros = ((seconds - 946_684_800.0) * 1e6).round_ties_even();
        if 9.3e18 < micros.abs() {
            return Err(overflow("timestamp"));
        }
        timestamp_in_range(micros as i128)
            .map(Datum::Timestamptz)
            .ok_or_else(|| overflow("timestamp"))
    }

    #[sql(1373 isfinite(DATE) -> BOOL, Immutable)]
    #[sql(1389 isfinite(TIMESTAMPTZ) -> BOOL, Immutable)]
    #[sql(1390 isfinite(INTERVAL) -> BOOL, Immutable)]
    #[sql(2048 isfinite(TIMESTAMP) -> BOOL, Immutable)]
    fn is_finite(value: &Datum) -> Outcome {
        Ok(Datum::Bool(match value {
            Datum::Date(days) => !matches!(*days, i32::MIN | i32::MAX),
            Datum::Interval(_) => true,
            _ => !is_infinite(value.get::<Micros>()?.0), // a timestamp
        }))
    }

    #[sql(1199 age(TIMESTAMPTZ, TIMESTAMPTZ) -> INTERVAL, Immutable)]
    #[sql(1386 age(TIMESTAMPTZ) -> INTERVAL, Stable)]
    #[sql(2058 age(TIMESTAMP, TIMESTAMP) -> INTERVAL, Immutable)]
    #[sql(2059 age(TIMESTAMP) -> INTERVAL, Stable)]
    fn age(first: &Datum, second: Option<&Datum>, context: &EvalContext<'_>) -> Outcome {
        let local = |moment: &Datum| -> Result<i64, SqlError> {
            let Micros(micros) = moment.get()?;
            let zoned = matches!(moment, Datum::Timestamptz(_)) && !is_infinite(micros);
            Ok(if zoned { context.zone.to_local(micros) } else { micros })
        };
        let Some(second) = second else {
            // With one argument, the interval ends at midnight of the current date.
            let today = context.zone.to_local(context.transaction_time).div_euclid(DAY_MICROS);
            return age_between(today * DAY_MICROS, local(first)?);
        };
        age_between(local(first)?, local(second)?)
    }

    /// Converts 30 days to a month, and 24 hours to a day.
    #[sql(2711 justify_interval(INTERVAL) -> INTERVAL, Immutable)]
    fn justify_interval(span: Interval) -> Outcome {
        let days = i64::from(span.days) + span.micros / DAY_MICROS;
        let mut micros = span.micros % DAY_MICROS;
        let mut months = i64::from(span.months) + days / 30;
        let mut days = days % 30;
        if 0 < months && (days < 0 || days == 0 && micros < 0) {
            days += 30;
            months -= 1;
        } else if months < 0 && (0 < days || days == 0 && 0 < micros) {
            days -= 30;
            months += 1;
        }
        if 0 < days && micros < 0 {
            micros += DAY_MICROS;
            days -= 1;
        } else if days < 0 && 0 < micros {
            micros -= DAY_MICROS;
            days += 1;
        }
        let months = i32::try_from(months).map_err(|_| overflow("interval"))?;
        Ok(Datum::Interval(Interval { months, days: days as i32, micros }))
    }

    /// `date_bin(width, timestamp, origin)`: the start of the bin that contains the timestamp.
    #[sql(6177 date_bin(INTERVAL, TIMESTAMP, TIMESTAMP) -> TIMESTAMP, Immutable)]
    #[sql(6178 date_bin(INTERVAL, TIMESTAMPTZ, TIMESTAMPTZ) -> TIMESTAMPTZ, Immutable)]
    fn date_bin(width: Interval, value: &Datum, Micros(origin): Micros) -> Outcome {
        let Micros(moment) = value.get()?;
        if is_infinite(moment) {
            return Ok(value.clone());
        }
        if is_infinite(origin) {
            return Err(overflow("origin"));
        }
        if width.months != 0 {
            let message = "timestamps cannot be binned into intervals containing months or years";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        let width = i128::from(width.days) * i128::from(DAY_MICROS) + i128::from(width.micros);
        if width <= 0 {
            let message = "stride must be greater than zero";
            return Err(SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message));
        }
        let since = i128::from(moment) - i128::from(origin);
        i64::try_from(since).and(i64::try_from(width)).map_err(|_| overflow("interval"))?;
        let start = i128::from(moment) - since.rem_euclid(width);
        let start = timestamp_in_range(start).ok_or_else(|| overflow("timestamp"))?;
        Ok(match value {
            Datum::Timestamptz(_) => Datum::Timestamptz(start),
            _ => Datum::Timestamp(start),
        })
    }

    /// Converts 24 hours to a day.
    #[sql(1175 justify_hours(INTERVAL) -> INTERVAL, Immutable)]
    fn justify_hours(span: Interval) -> Outcome {
        let mut days = i64::from(span.days) + span.micros / DAY_MICROS;
        let mut micros = span.micros % DAY_MICROS;
        if 0 < days && micros < 0 {
            (days, micros) = (days - 1, micros + DAY_MICROS);
        } else if days < 0 && 0 < micros {
            (days, micros) = (days + 1, micros - DAY_MICROS);
        }
        let days = i32::try_from(days).map_err(|_| overflow("interval"))?;
        Ok(Datum::Interval(Interval { months: span.months, days, micros }))
    }

    /// Converts 30 days to a month.
    #[sql(1295 justify_days(INTERVAL) -> INTERVAL, Immutable)]
    fn justify_days(span: Interval) -> Outcome {
        let mut months = i64::from(span.months) + i64::from(span.days / 30);
        let mut days = span.days % 30;
        if 0 < months && days < 0 {
            (months, days) = (months - 1, days + 30);
        } else if months < 0 && 0 < days {
            (months, days) = (months + 1, days - 30);
        }
        let months = i32::try_from(months).map_err(|_| overflow("interval"))?;
        Ok(Datum::Interval(Interval { months, days, micros: span.micros }))
    }

    #[sql(9203 round(ANYELEMENT, INT4) -> ANYELEMENT, Immutable, internal)]
    fn round_time(value: &Datum, digits: i64) -> Outcome {
        // CURRENT_TIMESTAMP takes any number of digits.
        // For an interval, `digits` also encodes its fields, as in `INTERVAL DAY`.
        let has_fields = matches!(value, Datum::Interval(_) | Datum::Array(_));
        Ok(rounded(value, TimePrecision(digits.clamp(0, if has_fields { 255 } else { 6 }) as u8)))
    }

    #[sql(274 timeofday() -> TEXT, Volatile)]
    fn time_of_day(context: &EvalContext<'_>) -> Outcome {
        let now = Datum::Timestamptz(context.clock_time);
        super::datetime_format::to_char(&now, "Dy Mon DD HH24:MI:SS.US YYYY TZ", context)
    }
);

pub(super) fn overflow(what: &str) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, format!("{what} out of range"))
}

pub(super) fn is_infinite(micros: i64) -> bool {
    micros == i64::MIN || micros == i64::MAX
}

/// Returns a field of a date, time or interval. Returns `None` if the value is infinite and the field has no
/// value then.
fn part(
    field: &str,
    value: &Datum,
    context: &EvalContext<'_>,
) -> Result<Option<Numeric>, SqlError> {
    let (local, offset, type_name) = match value {
        Datum::Interval(interval) => return interval_part(field, interval).map(Some),
        Datum::Date(days) => (date_to_timestamp(*days), None, "date"),
        // The second number of a `timetz` is its offset in seconds west of UTC. `offset` counts to the east.
        Datum::Compound(time) => {
            (local_time(time), Some(-time.number(1) as i32), "time with time zone")
        }
        Datum::Time(micros) => (*micros, None, "time without time zone"),
        Datum::Timestamp(micros) => (*micros, None, "timestamp without time zone"),
        _ => {
            let Micros(micros) = value.get()?;
            if is_infinite(micros) {
                (micros, None, "timestamp with time zone")
            } else {
                let offset = context.zone.offset_at(micros);
                (context.zone.to_local(micros), Some(offset), "timestamp with time zone")
            }
        }
    };
    if is_infinite(local) {
        // This call only checks the name of the field.
        date_part(field, 0, Some(0), type_name)?;
        let grows = matches!(
            canonical_unit(field).as_str(),
            "year" | "decade" | "century" | "millennium" | "julian" | "isoyear" | "epoch"
        );
        return Ok(grows.then(|| Numeric::infinity(local < 0)));
    }
    date_part(field, local, offset, type_name).map(Some)
}

/// `age`: the difference in years, months and days of the calendar.
fn age_between(left: i64, right: i64) -> Outcome {
    if is_infinite(left) || is_infinite(right) {
        let message = "interval out of range";
        return Err(SqlError::new(SqlState::new("22008"), message));
    }
    let (later, earlier) = if left < right { (right, left) } else { (left, right) };
    let (y1, m1, d1) = civil_from_days(later.div_euclid(DAY_MICROS));
    let (y2, m2, d2) = civil_from_days(earlier.div_euclid(DAY_MICROS));
    let mut micros = later.rem_euclid(DAY_MICROS) - earlier.rem_euclid(DAY_MICROS);
    let mut days = d1 - d2;
    let mut months = (y1 - y2) * 12 + m1 - m2;
    if micros < 0 {
        micros += DAY_MICROS;
        days -= 1;
    }
    if days < 0 {
        // Borrows the days of the month in which the interval begins.
        days += days_in_month(y2, m2);
        months -= 1;
    }
    let sign = if left < right { -1 } else { 1 };
    Ok(Datum::Interval(Interval {
        months: i32::try_from(months * sign).map_err(|_| overflow("interval"))?,
        days: i32::try_from(days * sign).map_err(|_| overflow("interval"))?,
        micros: micros * sign,
    }))
}

/// Rounds the seconds of a time, timestamp or interval, or of each element of an array. Halves are rounded away from zero.
fn rounded(value: &Datum, precision: TimePrecision) -> Datum {
    let unit = 10i64.pow(6 - u32::from(precision.digits().unwrap_or(6)));
    // The sum overflows for infinite values.
    let round = |micros: i64| {
        micros.checked_add(micros.signum() * (unit / 2)).map_or(micros, |sum| sum / unit * unit)
    };
    match value {
        Datum::Time(micros) => Datum::Time(round(*micros)),
        Datum::Timestamp(micros) => Datum::Timestamp(round(*micros)),
        Datum::Timestamptz(micros) => Datum::Timestamptz(round(*micros)),
        Datum::Interval(interval) => {
            Datum::Interval(precision.cut(Interval { micros: round(interval.micros), ..*interval }))
        }
        Datum::Compound(time) if time.oid == oid::TIMETZ => Compound::datum(
            time.oid,
            vec![Datum::Int8(round(time.number(0))), time.parts[1].clone()],
        ),
        Datum::Array(array) => array.with_items(
            array.element.clone(),
            array.items.iter().map(|item| rounded(item, precision)).collect(),
        ),
        other => other.clone(),
    }
}
