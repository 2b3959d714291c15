//! Functions that build dates, times and intervals from numbers.

use shardforge_base::error::{SqlError, sqlstate};

use super::arguments::{Arguments, FromArguments};
use super::datetime_operators::date;
use super::registry::Outcome;
use crate::datum::{DAY_MICROS, Datum};
use crate::expr::EvalContext;
use crate::types::datetime::{Zone, days_from_civil, days_in_month, timestamp_in_range};
use crate::types::interval::Interval;

functions!(
    #[sql(3846 make_date(INT4, INT4, INT4) -> DATE, Immutable, names(&["year", "month", "day"]))]
    fn make_date(CivilDate(days): CivilDate) -> Outcome {
        date(Some(days))
    }

    #[sql(3464 make_interval(INT4, INT4, INT4, INT4, INT4, INT4, FLOAT8) -> INTERVAL, Immutable,
        names(&["years", "months", "weeks", "days", "hours", "mins", "secs"]), defaults(&["0"; 7]))]
    fn make_interval(
        years: i64,
        months: i64,
        weeks: i64,
        days: i64,
        hours: i64,
        minutes: i64,
        seconds: f64,
    ) -> Outcome {
        let fail = || overflow("interval out of range");
        if !seconds.is_finite() {
            return Err(fail());
        }
        let months = years * 12 + months;
        let days = weeks * 7 + days;
        let micros = hours * 3_600_000_000 + minutes * 60_000_000;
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

    #[sql(3847 make_time(INT4, INT4, FLOAT8) -> TIME, Immutable, names(&["hour", "min", "sec"]))]
    fn make_time(TimeOfDay(micros): TimeOfDay) -> Outcome {
        Ok(Datum::Time(micros))
    }

    #[sql(3461 make_timestamp(INT4, INT4, INT4, INT4, INT4, FLOAT8) -> TIMESTAMP, Immutable)]
    fn make_timestamp(date: CivilDate, time: TimeOfDay) -> Outcome {
        timestamp(date, time).map(Datum::Timestamp)
    }

    #[sql(3462 make_timestamptz(INT4, INT4, INT4, INT4, INT4, FLOAT8) -> TIMESTAMPTZ, Stable)]
    #[sql(3463 make_timestamptz(INT4, INT4, INT4, INT4, INT4, FLOAT8, TEXT) -> TIMESTAMPTZ, Stable)]
    fn make_timestamptz(
        date: CivilDate,
        time: TimeOfDay,
        zone: Option<&str>,
        context: &EvalContext<'_>,
    ) -> Outcome {
        let local = timestamp(date, time)?;
        let named = zone.map(Zone::of_offset_or_name).transpose()?;
        Ok(Datum::Timestamptz(named.as_ref().unwrap_or(context.zone).to_utc(local)))
    }
);

fn overflow(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message)
}

/// Microseconds since midnight, from three arguments: hour, minute and seconds.
struct TimeOfDay(i64);

impl FromArguments<'_> for TimeOfDay {
    fn take(arguments: &mut Arguments<'_>) -> Result<Self, SqlError> {
        let hour: i64 = arguments.take()?;
        let minute: i64 = arguments.take()?;
        let seconds: f64 = arguments.take()?;
        let fits = (0..24).contains(&hour) && (0..60).contains(&minute)
            || hour == 24 && minute == 0 && seconds == 0.0;
        if !fits || !(0.0..=60.0).contains(&seconds) {
            let message = format!("time field value out of range: {hour}:{minute:02}:{seconds:02}");
            return Err(overflow(message));
        }
        let micros = (seconds * 1e6).round_ties_even() as i64;
        Ok(Self(hour * 3_600_000_000 + minute * 60_000_000 + micros))
    }
}

/// Days since 2000-01-01, from three arguments: year, month and day. The year -1 is 1 BC.
struct CivilDate(i64);

impl FromArguments<'_> for CivilDate {
    fn take(arguments: &mut Arguments<'_>) -> Result<Self, SqlError> {
        let [year, month, day]: [i64; 3] =
            [arguments.take()?, arguments.take()?, arguments.take()?];
        let civil = if year < 0 { year + 1 } else { year };
        if year == 0
            || !(1..=12).contains(&month)
            || !(1..=days_in_month(civil, month)).contains(&day)
        {
            let message = format!("date field value out of range: {year}-{month:02}-{day:02}");
            return Err(overflow(message));
        }
        Ok(Self(days_from_civil(civil, month, day)))
    }
}

fn timestamp(CivilDate(days): CivilDate, TimeOfDay(micros): TimeOfDay) -> Result<i64, SqlError> {
    let exact = i128::from(days) * i128::from(DAY_MICROS) + i128::from(micros);
    timestamp_in_range(exact).ok_or_else(|| overflow("timestamp out of range"))
}
