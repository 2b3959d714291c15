//! Intervals of time. Months, days and microseconds are separate, because months and days vary in length.
//!
//! # Source
//!
//! PostgreSQL 15: `timestamp.c`, `interval` type.

use serde::{Deserialize, Serialize};

use crate::datum::DAY_MICROS;

/// PostgreSQL's `interval`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Interval {
    /// Months. A year has twelve.
    pub months: i32,
    /// Days. Their length depends on the date to which the interval is added.
    pub days: i32,
    /// Microseconds.
    pub micros: i64,
}

impl Interval {
    /// Returns the length in microseconds for comparisons, with months of 30 days and days of 24 hours.
    pub fn span(&self) -> i128 {
        let days = i128::from(self.months) * 30 + i128::from(self.days);
        days * i128::from(DAY_MICROS) + i128::from(self.micros)
    }
}
