//! Converts intervals to text (`IntervalStyle = postgres`). `styled` writes the other styles.

use std::fmt::Write as _;

use super::render::write_fraction;
use crate::types::interval::Interval;

const SECOND: i64 = 1_000_000;

/// Appends an interval as text, for example `1 year 2 mons -3 days +04:05:06.7`.
pub fn write_interval(out: &mut String, interval: &Interval) {
    let start = out.len();
    // Whether the last field written was negative. A positive field directly after it has a plus sign.
    let mut before = false;
    let parts =
        [(interval.months / 12, "year"), (interval.months % 12, "mon"), (interval.days, "day")];
    for (value, unit) in parts.into_iter().filter(|(value, _)| *value != 0) {
        if start < out.len() {
            out.push(' ');
        }
        let plus = if before && 0 < value { "+" } else { "" };
        let plural = if value == 1 { "" } else { "s" };
        // Writing to a string cannot fail.
        let _ = write!(out, "{plus}{value} {unit}{plural}");
        before = value < 0;
    }
    if interval.micros == 0 && start < out.len() {
        return;
    }
    if start < out.len() {
        out.push(' ');
    }
    if interval.micros < 0 {
        out.push('-');
    } else if before {
        out.push('+');
    }
    let micros = interval.micros.unsigned_abs();
    let seconds = micros / SECOND.unsigned_abs();
    let _ = write!(out, "{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60);
    write_fraction(out, (micros % SECOND.unsigned_abs()) as i64);
}
