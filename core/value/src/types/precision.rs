//! The precision of a time, a timestamp or an interval, with the fields of the interval.

use shardforge_base::error::SqlError;

use super::DataType;
use super::datetime::parse_interval_as;
use super::interval::Interval;
use crate::codec::style::IntervalFormat;
use crate::datum::Datum;

/// The fields of an interval, each with its bit in `atttypmod`.
const FIELDS: [(&str, u32); 6] =
    [("year", 18), ("month", 17), ("day", 19), ("hour", 26), ("minute", 27), ("second", 28)];

/// The first and the last field that a type can name. The catalog stores the positions in this list.
#[rustfmt::skip]
const SPANS: [[usize; 2]; 13] =
    [[0, 0], [0, 1], [1, 1], [2, 2], [2, 3], [2, 4], [2, 5], [3, 3], [3, 4], [3, 5], [4, 4], [4, 5], [5, 5]];

/// The lowest three bits are the number of fractional digits, or 7 for none. The others are a position in `SPANS` from 1, or 0.
#[derive(
    Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, serde::Serialize, serde::Deserialize,
)]
pub struct TimePrecision(pub u8);

impl TimePrecision {
    fn new(digits: Option<i64>, span: Option<usize>) -> Self {
        Self(
            digits.map_or(7, |digits| digits.clamp(0, 6) as u8)
                | span.map_or(0, |at| at as u8 + 1) << 3,
        )
    }

    /// Reads the modifiers in the name of a type: the digits or -1, and perhaps the first and the last field.
    pub fn of_modifiers(modifiers: &[i64]) -> Option<Self> {
        let (digits, fields) = modifiers.split_first()?;
        let span = SPANS.iter().position(|span| span.map(|at| at as i64) == fields);
        (fields.is_empty() || span.is_some())
            .then(|| Self::new((0 <= *digits).then_some(*digits), span))
    }

    /// Reads a value of `atttypmod` that is not negative.
    pub fn of_typmod(typmod: i32) -> Self {
        let span = SPANS.iter().position(|span| mask(*span) == typmod & !0xffff);
        Self::new(Some(i64::from(typmod & 0xffff)).filter(|digits| *digits != 0xffff), span)
    }

    /// Returns `atttypmod` for a type with this precision.
    pub fn typmod(self, ty: &DataType) -> i32 {
        let all = if *ty.element().as_ref().unwrap_or(ty) == DataType::Interval {
            0x7fff_0000
        } else {
            0
        };
        self.span().map_or(all, mask) | self.digits().map_or(0xffff, i32::from)
    }

    /// Returns the number of fractional digits, if the type has one.
    pub fn digits(self) -> Option<u8> {
        Some(self.0 & 7).filter(|digits| *digits < 7)
    }

    fn span(self) -> Option<[usize; 2]> {
        SPANS.get(usize::from(self.0 >> 3).checked_sub(1)?).copied()
    }

    /// Returns the names of the first and the last field.
    pub fn fields(self) -> Option<[&'static str; 2]> {
        self.span().map(|span| span.map(|at| FIELDS[at].0))
    }

    /// Returns what follows the first word in the name of the type.
    pub fn suffix(self) -> String {
        let digits = self.digits().map(|digits| format!("({digits})")).unwrap_or_default();
        match self.fields() {
            Some([first, last]) if first == last => format!(" {last}{digits}"),
            Some([first, last]) => format!(" {first} to {last}{digits}"),
            None => digits,
        }
    }

    /// Removes the parts of an interval that are smaller than the last field.
    pub fn cut(self, value: Interval) -> Interval {
        let whole = |unit: i64| Interval { micros: value.micros / unit * unit, ..value };
        match self.fields() {
            Some([_, "year"]) => Interval { months: value.months / 12 * 12, days: 0, micros: 0 },
            Some([_, "month"]) => Interval { days: 0, micros: 0, ..value },
            Some([_, "day"]) => Interval { micros: 0, ..value },
            Some([_, "hour"]) => whole(3_600_000_000),
            Some([_, "minute"]) => whole(60_000_000),
            _ => value,
        }
    }

    /// Reads a text, in which a number without a unit is the last field. Returns `None` unless the type is an interval with fields.
    pub fn read(
        self,
        ty: &DataType,
        text: &str,
        format: IntervalFormat,
    ) -> Option<Result<Datum, SqlError>> {
        let fields = self.fields().filter(|_| *ty == DataType::Interval)?;
        Some(
            parse_interval_as(text, format, Some(fields))
                .map(|interval| Datum::Interval(self.cut(interval))),
        )
    }
}

fn mask([first, last]: [usize; 2]) -> i32 {
    FIELDS[first..=last].iter().map(|field| 1 << field.1).sum()
}
