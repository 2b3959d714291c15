//! Operators for dates, times and intervals.

use shardforge_base::error::{SqlError, sqlstate};

use super::arguments::{Days, Micros};
use super::datetime::{is_infinite, overflow};
use super::registry::{Outcome, beyond};
use crate::datum::{DAY_MICROS, Datum, date_to_timestamp};
use crate::expr::EvalContext;
use crate::types::compound::Compound;
use crate::types::compound::simple::{local_time, timetz};
use crate::types::datetime::{
    civil_from_days, date_in_range, days_from_civil, days_in_month, timestamp_in_range,
};
use crate::types::interval::Interval;

functions!(
    #[sql(1141 date_pli(DATE, INT4) -> DATE as "+", Immutable)]
    fn date_plus(Days(start): Days, days: i64) -> Outcome {
        match start {
            infinite @ (i32::MIN | i32::MAX) => Ok(Datum::Date(infinite)),
            start => date(i64::from(start).checked_add(days)),
        }
    }

    #[sql(2550 integer_pl_date(INT4, DATE) -> DATE as "+", Immutable)]
    fn plus_date(days: i64, start: Days) -> Outcome {
        date_plus(start, days)
    }

    #[sql(1142 date_mii(DATE, INT4) -> DATE as "-", Immutable)]
    fn date_minus(start: Days, days: i64) -> Outcome {
        date_plus(start, -days)
    }

    #[sql(1140 date_mi(DATE, DATE) -> INT4 as "-", Immutable)]
    fn date_difference(Days(left): Days, Days(right): Days) -> Outcome {
        if [left, right].iter().any(|days| matches!(*days, i32::MIN | i32::MAX)) {
            let message = "cannot subtract infinite dates";
            return Err(SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message));
        }
        left.checked_sub(right).map(Datum::Int4).ok_or_else(|| beyond("integer out of range"))
    }

    /// `timestamp - timestamp`. The result has days and time, but no months.
    #[sql(1188 timestamptz_mi(TIMESTAMPTZ, TIMESTAMPTZ) -> INTERVAL as "-", Immutable)]
    #[sql(2031 timestamp_mi(TIMESTAMP, TIMESTAMP) -> INTERVAL as "-", Immutable)]
    fn difference(Micros(left): Micros, Micros(right): Micros) -> Outcome {
        if is_infinite(left) || is_infinite(right) {
            let message = "cannot subtract infinite timestamps";
            return Err(SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message));
        }
        let micros = left.checked_sub(right).ok_or_else(|| overflow("interval"))?;
        let days = i32::try_from(micros / DAY_MICROS).map_err(|_| overflow("interval"))?;
        Ok(Datum::Interval(Interval { months: 0, days, micros: micros % DAY_MICROS }))
    }

    #[sql(1189 timestamptz_pl_interval(TIMESTAMPTZ, INTERVAL) -> TIMESTAMPTZ as "+", Stable)]
    #[sql(1747 time_pl_interval(TIME, INTERVAL) -> TIME as "+", Immutable)]
    #[sql(2032 timestamp_pl_interval(TIMESTAMP, INTERVAL) -> TIMESTAMP as "+", Immutable)]
    #[sql(2071 date_pl_interval(DATE, INTERVAL) -> TIMESTAMP as "+", Immutable)]
    #[sql(1749 timetz_pl_interval(TIMETZ, INTERVAL) -> TIMETZ as "+", Immutable)]
    pub(super) fn later(datum: &Datum, interval: Interval, context: &EvalContext<'_>) -> Outcome {
        Ok(match datum {
            Datum::Date(days) => {
                let micros = date_to_timestamp(*days);
                Datum::Timestamp(if is_infinite(micros) { micros } else { add(micros, &interval)? })
            }
            Datum::Timestamp(micros) if is_infinite(*micros) => datum.clone(),
            Datum::Timestamp(micros) => Datum::Timestamp(add(*micros, &interval)?),
            Datum::Timestamptz(micros) if is_infinite(*micros) => datum.clone(),
            Datum::Timestamptz(micros) => {
                // Months and days are added in local time, hours and smaller units in UTC.
                let zone = context.zone;
                let calendar = Interval { micros: 0, ..interval };
                let moved = if calendar.months == 0 && calendar.days == 0 {
                    *micros
                } else {
                    zone.to_utc(add(zone.to_local(*micros), &calendar)?)
                };
                let exact = i128::from(moved) + i128::from(interval.micros);
                Datum::Timestamptz(timestamp_in_range(exact).ok_or_else(|| overflow("timestamp"))?)
            }
            Datum::Time(micros) => {
                Datum::Time(micros.wrapping_add(interval.micros).rem_euclid(DAY_MICROS))
            }
            Datum::Compound(time) => {
                let local = local_time(time) + interval.micros % DAY_MICROS;
                timetz(local.rem_euclid(DAY_MICROS), time.number(1) as i32)
            }
            _ => return Ok(Datum::Null), // no other type has this operator
        })
    }

    #[sql(1848 interval_pl_time(INTERVAL, TIME) -> TIME as "+", Immutable)]
    #[sql(2546 interval_pl_date(INTERVAL, DATE) -> TIMESTAMP as "+", Immutable)]
    #[sql(2548 interval_pl_timestamp(INTERVAL, TIMESTAMP) -> TIMESTAMP as "+", Immutable)]
    #[sql(2549 interval_pl_timestamptz(INTERVAL, TIMESTAMPTZ) -> TIMESTAMPTZ as "+", Stable)]
    #[sql(2547 interval_pl_timetz(INTERVAL, TIMETZ) -> TIMETZ as "+", Immutable)]
    fn after(interval: Interval, moment: &Datum, context: &EvalContext<'_>) -> Outcome {
        later(moment, interval, context)
    }

    #[sql(1190 timestamptz_mi_interval(TIMESTAMPTZ, INTERVAL) -> TIMESTAMPTZ as "-", Stable)]
    #[sql(1748 time_mi_interval(TIME, INTERVAL) -> TIME as "-", Immutable)]
    #[sql(2033 timestamp_mi_interval(TIMESTAMP, INTERVAL) -> TIMESTAMP as "-", Immutable)]
    #[sql(2072 date_mi_interval(DATE, INTERVAL) -> TIMESTAMP as "-", Immutable)]
    #[sql(1750 timetz_mi_interval(TIMETZ, INTERVAL) -> TIMETZ as "-", Immutable)]
    fn earlier(moment: &Datum, interval: Interval, context: &EvalContext<'_>) -> Outcome {
        later(moment, negated(interval)?, context)
    }

    #[sql(1272 datetime_pl(DATE, TIME) -> TIMESTAMP as "+", Immutable)]
    #[sql(2025 timestamp(DATE, TIME) -> TIMESTAMP, Immutable)]
    fn date_plus_time(Days(days): Days, Micros(time): Micros) -> Outcome {
        let micros = date_to_timestamp(days);
        if is_infinite(micros) {
            return Ok(Datum::Timestamp(micros));
        }
        let exact = i128::from(micros) + i128::from(time);
        timestamp_in_range(exact).map(Datum::Timestamp).ok_or_else(|| overflow("timestamp"))
    }

    #[sql(1690 time_mi_time(TIME, TIME) -> INTERVAL as "-", Immutable)]
    fn time_difference(Micros(left): Micros, Micros(right): Micros) -> Outcome {
        let micros = left - right;
        Ok(Datum::Interval(Interval { micros, ..Interval::default() }))
    }

    #[sql(1169 interval_pl(INTERVAL, INTERVAL) -> INTERVAL as "+", Immutable)]
    fn interval_sum(left: Interval, right: Interval) -> Outcome {
        let fail = || overflow("interval");
        Ok(Datum::Interval(Interval {
            months: left.months.checked_add(right.months).ok_or_else(fail)?,
            days: left.days.checked_add(right.days).ok_or_else(fail)?,
            micros: left.micros.checked_add(right.micros).ok_or_else(fail)?,
        }))
    }

    #[sql(1170 interval_mi(INTERVAL, INTERVAL) -> INTERVAL as "-", Immutable)]
    fn interval_difference(left: Interval, right: Interval) -> Outcome {
        interval_sum(left, negated(right)?)
    }

    #[sql(1168 interval_um(INTERVAL) -> INTERVAL as "-", Immutable)]
    fn interval_minus(interval: Interval) -> Outcome {
        negated(interval).map(Datum::Interval)
    }

    /// Multiplies an interval. Fractions of months become days, and fractions of days become time.
    #[sql(1618 interval_mul(INTERVAL, FLOAT8) -> INTERVAL as "*", Immutable)]
    fn interval_times(interval: Interval, factor: f64) -> Outcome {
        let fail = || overflow("interval");
        let months = f64::from(interval.months) * factor;
        let days = f64::from(interval.days) * factor;
        if !months.is_finite() || i32::MAX as f64 <= months.abs() || i32::MAX as f64 <= days.abs() {
            return Err(fail());
        }
        // Rounded to a millionth, which removes floating point errors.
        let settle = |value: f64| (value * 1e6).round_ties_even() / 1e6;
        let month_days = settle((months - months.trunc()) * 30.0);
        let mut whole_days = days.trunc() + month_days.trunc();
        let mut seconds =
            settle((days - days.trunc() + month_days - month_days.trunc()) * 86_400.0);
        if 86_400.0 <= seconds.abs() {
            whole_days += (seconds / 86_400.0).trunc();
            seconds -= (seconds / 86_400.0).trunc() * 86_400.0;
        }
        let micros = (interval.micros as f64 * factor + seconds * 1e6).round_ties_even();
        if 9.2e18 < micros.abs() || i32::MAX as f64 <= whole_days.abs() {
            return Err(fail());
        }
        Ok(Datum::Interval(Interval {
            months: months as i32,
            days: whole_days as i32,
            micros: micros as i64,
        }))
    }

    #[sql(1624 mul_d_interval(FLOAT8, INTERVAL) -> INTERVAL as "*", Immutable)]
    fn times_interval(factor: f64, interval: Interval) -> Outcome {
        interval_times(interval, factor)
    }

    #[sql(1326 interval_div(INTERVAL, FLOAT8) -> INTERVAL as "/", Immutable)]
    fn interval_over(interval: Interval, divisor: f64) -> Outcome {
        if divisor == 0.0 {
            return Err(SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero"));
        }
        interval_times(interval, 1.0 / divisor)
    }

    #[sql(1296 timedate_pl(TIME, DATE) -> TIMESTAMP as "+", Immutable)]
    fn time_plus_date(time: Micros, date: Days) -> Outcome {
        date_plus_time(date, time)
    }

    /// `(start, end) OVERLAPS (start, end)`. A period includes its start, and excludes its end unless both are equal.
    #[sql(1271 overlaps(TIMETZ, TIMETZ, TIMETZ, TIMETZ) -> BOOL, Immutable, lax)]
    #[sql(1304 overlaps(TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL, Immutable, lax)]
    #[sql(1308 overlaps(TIME, TIME, TIME, TIME) -> BOOL, Immutable, lax)]
    #[sql(2041 overlaps(TIMESTAMP, TIMESTAMP, TIMESTAMP, TIMESTAMP) -> BOOL, Immutable, lax)]
    fn overlaps(start: &Datum, end: &Datum, other_start: &Datum, other_end: &Datum) -> Outcome {
        // Null sorts last, so an unknown bound becomes the end of its period. The period that starts first is `start` to `end`.
        let mut periods =
            [(start, end), (other_start, other_end)].map(|(a, b)| (a.min(b), a.max(b)));
        periods.sort();
        let [(start, end), (next, last)] = periods;
        Ok(if start < next && next < end && !end.is_null() {
            Datum::Bool(true)
        } else if end.is_null() || last.is_null() {
            Datum::Null
        } else {
            Datum::Bool(start == next)
        })
    }

    /// OVERLAPS with the length of a period in the place of its end.
    #[sql(1305 overlaps(TIMESTAMPTZ, INTERVAL, TIMESTAMPTZ, INTERVAL) -> BOOL, Stable, lax)]
    #[sql(1306 overlaps(TIMESTAMPTZ, TIMESTAMPTZ, TIMESTAMPTZ, INTERVAL) -> BOOL, Stable, lax)]
    #[sql(1307 overlaps(TIMESTAMPTZ, INTERVAL, TIMESTAMPTZ, TIMESTAMPTZ) -> BOOL, Stable, lax)]
    #[sql(1309 overlaps(TIME, INTERVAL, TIME, INTERVAL) -> BOOL, Immutable, lax)]
    #[sql(1310 overlaps(TIME, TIME, TIME, INTERVAL) -> BOOL, Immutable, lax)]
    #[sql(1311 overlaps(TIME, INTERVAL, TIME, TIME) -> BOOL, Immutable, lax)]
    #[sql(2042 overlaps(TIMESTAMP, INTERVAL, TIMESTAMP, INTERVAL) -> BOOL, Immutable, lax)]
    #[sql(2043 overlaps(TIMESTAMP, TIMESTAMP, TIMESTAMP, INTERVAL) -> BOOL, Immutable, lax)]
    #[sql(2044 overlaps(TIMESTAMP, INTERVAL, TIMESTAMP, TIMESTAMP) -> BOOL, Immutable, lax)]
    fn overlaps_lengths(ends: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let end = |at: usize| match &ends[at] {
            Datum::Interval(length) => later(&ends[at - 1], *length, context),
            end => Ok(end.clone()),
        };
        overlaps(&ends[0], &end(1)?, &ends[2], &end(3)?)
    }

    #[sql(1297 datetimetz_pl(DATE, TIMETZ) -> TIMESTAMPTZ as "+", Immutable)]
    #[sql(1359 timestamptz(DATE, TIMETZ) -> TIMESTAMPTZ, Immutable)]
    fn date_plus_zoned(date: Days, time: &Compound) -> Outcome {
        Ok(Datum::Timestamptz(date_plus_time(date, Micros(time.number(0)))?.get::<Micros>()?.0))
    }

    #[sql(1298 timetzdate_pl(TIMETZ, DATE) -> TIMESTAMPTZ as "+", Immutable)]
    fn zoned_plus_date(time: &Compound, date: Days) -> Outcome {
        date_plus_zoned(date, time)
    }

    #[sql(1176 timestamptz(DATE, TIME) -> TIMESTAMPTZ, Stable)]
    fn in_session_zone(date: Days, time: Micros, context: &EvalContext<'_>) -> Outcome {
        let Micros(local) = date_plus_time(date, time)?.get()?;
        Ok(Datum::Timestamptz(if is_infinite(local) { local } else { context.zone.to_utc(local) }))
    }
);

pub(super) fn date(days: Option<i64>) -> Outcome {
    days.and_then(date_in_range).map(Datum::Date).ok_or_else(|| overflow("date"))
}

/// Adds an interval to a local time: first the months, then the days, then the time. If the resulting month
/// is too short, its last day is used.
fn add(local: i64, interval: &Interval) -> Result<i64, SqlError> {
    let fail = || overflow("timestamp");
    let mut days = local.div_euclid(DAY_MICROS);
    if interval.months != 0 {
        let (year, month, day) = civil_from_days(days);
        let months = year * 12 + month - 1 + i64::from(interval.months);
        let year = months.div_euclid(12);
        let month = months.rem_euclid(12) + 1;
        days = days_from_civil(year, month, day.min(days_in_month(year, month)));
    }
    days += i64::from(interval.days);
    let exact = i128::from(days) * i128::from(DAY_MICROS)
        + i128::from(local.rem_euclid(DAY_MICROS))
        + i128::from(interval.micros);
    timestamp_in_range(exact).ok_or_else(fail)
}

fn negated(interval: Interval) -> Result<Interval, SqlError> {
    let fail = || overflow("interval");
    Ok(Interval {
        months: interval.months.checked_neg().ok_or_else(fail)?,
        days: interval.days.checked_neg().ok_or_else(fail)?,
        micros: interval.micros.checked_neg().ok_or_else(fail)?,
    })
}
