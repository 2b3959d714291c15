//! Dates, times, time zones and intervals: calendar calculations and conversion to and from text.
//!
//! As in PostgreSQL, timestamps are microseconds since 2000-01-01. Time zones come from jiff and the database
//! that is compiled into it. Everything else is computed here.

mod abbreviation;
mod calendar;
mod fields;
mod interval_parse;
mod interval_text;
mod parse;
mod render;
mod styled;
mod token;
mod zone;

pub use calendar::{
    DATE_MAX, DATE_MIN, TIMESTAMP_END, TIMESTAMP_MIN, civil_from_days, date_in_range, day_of_week,
    day_of_year, days_from_civil, days_in_month, iso_week, micros_from_wall, timestamp_in_range,
};
pub(crate) use calendar::{MONTHS, WEEKDAYS};
pub(crate) use fields::canonical as canonical_unit;
pub use fields::{date_part, date_trunc, date_trunc_interval, interval_part};
pub use interval_parse::{parse_interval, parse_interval_as};
pub use interval_text::write_interval;
pub(crate) use parse::parse_zoned_time;
pub use parse::{Moment, parse_date, parse_time, parse_timestamp, parse_timestamptz};
pub use render::{write_date, write_time, write_timestamp, write_timestamptz};
pub use zone::Zone;

#[cfg(test)]
mod tests;
