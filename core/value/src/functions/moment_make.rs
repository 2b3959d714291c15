//! Functions that build dates, times and intervals from numbers, and `date_bin`.

use super::{Args, Outcome};
use crate::datum::{DAY_MICROS, Datum};
use crate::expr::EvalContext;
use crate::types::datetime::{Zone, days_from_civil, days_in_month, timestamp_in_range};
use crate::types::interval::Interval;
use shardforge_base::error::{SqlError, sqlstate};

fn overflow(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message)
}

pub(super) fn make_interval(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let fail = || overflow("interval out of range");
    let seconds = args.f64(6)?;
    if !seconds.is_finite() {
        return Err(fail());
    }
    let months = args.i64(0)? * 12 + args.i64(1)?;
    let days = args.i64(2)? * 7 + args.i64(3)?;
    let micros = args.i64(4)? * 3_600_000_000 + args.i64(5)? * 60_000_000;
    let seconds = (seconds * 1e6).round_ties_even();
    if 9.2e18 < seconds.abs() {
        return Err(fail());
    }
    Ok(Datum::Interval(Interval {
        months: i32::try_from(months).map_err(|_| fail())?,
        days: i32::try_from(days).map_err(|_| fail())?,
        micros: micros.checked_add(seconds as i64).ok_or_else(fail)?,
    }))
}

/// Returns the microseconds since midnight for the arguments from `at` on: hour, minute, seconds.
fn time(args: Args<'_>, at: usize) -> Result<i64, SqlError> {
    let (hour, minute, seconds) = (args.i64(at)?, args.i64(at + 1)?, args.f64(at + 2)?);
    let fits = (0..24).contains(&hour) && (0..60).contains(&minute)
        || hour == 24 && minute == 0 && seconds == 0.0;
    if !fits || !(0.0..=60.0).contains(&seconds) {
        let message = format!("time field value out of range: {hour}:{minute:02}:{seconds:02}");
        return Err(overflow(message));
    }
    let micros = (seconds * 1e6).round_ties_even() as i64;
    Ok(hour * 3_600_000_000 + minute * 60_000_000 + micros)
}

pub(super) fn make_time(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Time(time(args, 0)?))
}

fn timestamp(args: Args<'_>) -> Result<i64, SqlError> {
    let (year, month, day) = (args.i64(0)?, args.i64(1)?, args.i64(2)?);
    let civil = if year < 0 { year + 1 } else { year };
    let valid =
        year != 0 && (1..=12).contains(&month) && 1 <= day && day <= days_in_month(civil, month);
    if !valid {
        let message = format!("date field value out of range: {year}-{month:02}-{day:02}");
        return Err(overflow(message));
    }
    let days = i128::from(days_from_civil(civil, month, day));
    let exact = days * i128::from(DAY_MICROS) + i128::from(time(args, 3)?);
    timestamp_in_range(exact).ok_or_else(|| overflow("timestamp out of range"))
}

pub(super) fn make_timestamp(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Timestamp(timestamp(args)?))
}

pub(super) fn make_timestamptz(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let local = timestamp(args)?;
    let named;
    let zone = if args.len() < 7 {
        context.zone
    } else {
        named = Zone::parse(args.str(6)?)?;
        &named
    };
    Ok(Datum::Timestamptz(zone.to_utc(local)))
}

/// `date_bin(width, timestamp, origin)`: the start of the bin that contains the timestamp.
pub(super) fn date_bin(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let width = args.interval(0)?;
    let (moment, origin) = (args.micros(1)?, args.micros(2)?);
    let is_infinite = |micros: i64| micros == i64::MIN || micros == i64::MAX;
    if is_infinite(moment) {
        return Ok(args.datum(1).clone());
    }
    if is_infinite(origin) {
        return Err(overflow("origin out of range"));
    }
    if width.months != 0 {
        let message = "timestamps cannot be binned into intervals containing months or years";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let width = i128::from(width.days) * i128::from(DAY_MICROS) + i128::from(width.micros);
    if width <= 0 {
        return Err(overflow("stride must be greater than zero"));
    }
    let since = i128::from(moment) - i128::from(origin);
    let start = i128::from(moment) - since.rem_euclid(width);
    let start = timestamp_in_range(start).ok_or_else(|| overflow("timestamp out of range"))?;
    Ok(match args.datum(1) {
        Datum::Timestamptz(_) => Datum::Timestamptz(start),
        _ => Datum::Timestamp(start),
    })
}

/// Converts 24 hours to a day.
pub(super) fn justify_hours(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let span = args.interval(0)?;
    let mut days = i64::from(span.days) + span.micros / DAY_MICROS;
    let mut micros = span.micros % DAY_MICROS;
    if 0 < days && micros < 0 {
        (days, micros) = (days - 1, micros + DAY_MICROS);
    } else if days < 0 && 0 < micros {
        (days, micros) = (days + 1, micros - DAY_MICROS);
    }
    let days = i32::try_from(days).map_err(|_| overflow("interval out of range"))?;
    Ok(Datum::Interval(Interval { months: span.months, days, micros }))
}

/// Converts 30 days to a month.
pub(super) fn justify_days(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let span = args.interval(0)?;
    let mut months = i64::from(span.months) + i64::from(span.days / 30);
    let mut days = span.days % 30;
    if 0 < months && days < 0 {
        (months, days) = (months - 1, days + 30);
    } else if months < 0 && 0 < days {
        (months, days) = (months + 1, days - 30);
    }
    let months = i32::try_from(months).map_err(|_| overflow("interval out of range"))?;
    Ok(Datum::Interval(Interval { months, days, micros: span.micros }))
}
