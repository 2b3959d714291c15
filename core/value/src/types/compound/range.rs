//! Range types. Ranges of integers and dates include their lower and exclude their upper bound.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Range Types".

use super::Compound;
use crate::codec::binary::read_sized;
use crate::codec::text::{ParseContext, RenderOptions, parse_text};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::datetime::date_in_range;
use crate::types::record::split_fields;
use shardforge_base::codec::Reader;
use shardforge_base::error::{SqlError, sqlstate};

/// The range types, each with the type of its bounds.
pub const RANGES: [(u32, u32); 6] =
    [(3904, 23), (3906, 1700), (3908, 1114), (3910, 1184), (3912, 1082), (3926, 20)];

/// Returns the type of the bounds, or `None` if the OID is no range type.
pub fn subtype(oid: u32) -> Option<DataType> {
    DataType::from_oid(RANGES.iter().find(|(range, _)| *range == oid)?.1, -1)
}

/// A position between the values of a type.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
pub enum RangeEdge {
    Start,
    /// Just before a value, or just after it if the flag is set.
    Beside(Datum, bool),
    End,
}

impl RangeEdge {
    /// Returns the bound, or null if there is none.
    pub fn value(&self) -> Datum {
        match self {
            Self::Beside(value, _) => value.clone(),
            Self::Start | Self::End => Datum::Null,
        }
    }

    /// Replaces the position after a discrete value by that before the next one.
    fn canonical(self) -> Result<Self, SqlError> {
        let (next, name) = match &self {
            Self::Beside(Datum::Int4(value), true) => {
                (value.checked_add(1).map(Datum::Int4), "integer")
            }
            Self::Beside(Datum::Int8(value), true) => {
                (value.checked_add(1).map(Datum::Int8), "bigint")
            }
            Self::Beside(Datum::Date(day), true) if *day != i32::MIN && *day != i32::MAX => {
                (date_in_range(i64::from(*day) + 1).map(Datum::Date), "date")
            }
            _ => return Ok(self),
        };
        next.map(|next| Self::Beside(next, false)).ok_or_else(|| {
            SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, format!("{name} out of range"))
        })
    }
}

/// The values between two positions. An empty range reaches from `End` to `Start`.
pub struct RangeValue {
    pub low: RangeEdge,
    pub high: RangeEdge,
}

impl RangeValue {
    const EMPTY: Self = Self { low: RangeEdge::End, high: RangeEdge::Start };

    /// Creates a range from bounds that may be null, each with whether it is included.
    fn between(low: (Datum, bool), high: (Datum, bool)) -> Self {
        Self {
            low: if low.0.is_null() { RangeEdge::Start } else { RangeEdge::Beside(low.0, !low.1) },
            high: if high.0.is_null() { RangeEdge::End } else { RangeEdge::Beside(high.0, high.1) },
        }
    }

    pub fn of(value: &Compound) -> Self {
        match value.parts.as_slice() {
            [Datum::Int2(1..), low, Datum::Bool(excludes), high, Datum::Bool(includes)] => {
                Self::between((low.clone(), !excludes), (high.clone(), *includes))
            }
            _ => Self::EMPTY,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.high <= self.low
    }

    /// Whether the lower and the upper bound are included.
    pub(crate) fn includes(&self) -> (bool, bool) {
        (
            matches!(self.low, RangeEdge::Beside(_, false)),
            matches!(self.high, RangeEdge::Beside(_, true)),
        )
    }

    /// Creates a value. Its first part sorts empty ranges first, then those without a lower bound.
    pub fn datum(self, oid: u32) -> Datum {
        let class = if self.is_empty() { 0 } else { 1 + i16::from(self.low != RangeEdge::Start) };
        let range = if self.is_empty() { Self::EMPTY } else { self };
        let (low, high) = range.includes();
        Compound::datum(
            oid,
            vec![
                Datum::Int2(class),
                range.low.value(),
                Datum::Bool(!low),
                range.high.value(),
                Datum::Bool(high),
            ],
        )
    }

    pub(super) fn write(&self, options: &RenderOptions<'_>, out: &mut String) {
        if self.is_empty() {
            return out.push_str("empty");
        }
        let [low, high] = [self.low.value(), self.high.value()].map(|bound| {
            let text = bound.to_text(&bound.natural_type(), options);
            if text.contains(' ') { format!("\"{text}\"") } else { text }
        });
        out.push(if self.includes().0 { '[' } else { '(' });
        out.push_str(&format!("{low},{high}"));
        out.push(if self.includes().1 { ']' } else { ')' });
    }

    pub(super) fn send(&self, out: &mut Vec<u8>) {
        let (low, high) = self.includes();
        let flags =
            [self.high == RangeEdge::End, self.low == RangeEdge::Start, high, low, self.is_empty()];
        out.push(flags.into_iter().fold(0, |byte, flag| byte << 1 | u8::from(flag)));
        for bound in [self.low.value(), self.high.value()].iter().filter(|bound| !bound.is_null()) {
            bound.write_sized(&bound.natural_type(), out);
        }
    }
}

/// Creates a value from bounds that may be null, each with whether it is included.
pub(crate) fn checked(
    oid: u32,
    low: (Datum, bool),
    high: (Datum, bool),
) -> Result<Datum, SqlError> {
    if !low.0.is_null() && high.0 < low.0 {
        let message = "range lower bound must be less than or equal to range upper bound";
        return Err(SqlError::new(sqlstate::DATA_EXCEPTION, message));
    }
    let RangeValue { low, high } = RangeValue::between(low, high);
    Ok(RangeValue { low: low.canonical()?, high: high.canonical()? }.datum(oid))
}

pub(super) fn parse(oid: u32, text: &str, context: &ParseContext<'_>) -> Result<Datum, SqlError> {
    let wrong = || {
        SqlError::new(
            sqlstate::INVALID_TEXT_REPRESENTATION,
            format!("malformed range literal: \"{text}\""),
        )
    };
    let (ty, text) = (subtype(oid).ok_or_else(wrong)?, text.trim());
    if text.eq_ignore_ascii_case("empty") {
        return Ok(RangeValue::EMPTY.datum(oid));
    }
    let inner = text.strip_prefix(['[', '(']).and_then(|text| text.strip_suffix([']', ')']));
    let bounds = inner.and_then(|inner| split_fields(inner, 2)).ok_or_else(wrong)?;
    let bound = |at: usize| {
        bounds[at].as_ref().map_or(Ok(Datum::Null), |text| parse_text(&ty, text, context))
    };
    checked(oid, (bound(0)?, text.starts_with('[')), (bound(1)?, text.ends_with(']')))
}

pub(super) fn receive(oid: u32, bytes: &[u8]) -> Option<Result<Datum, SqlError>> {
    let (ty, mut reader) = (subtype(oid)?, Reader::new(bytes));
    let flags = reader.u8().ok()?;
    if flags & 1 != 0 {
        return reader.is_empty().then(|| Ok(RangeValue::EMPTY.datum(oid)));
    }
    let mut bound = |infinite: u8| {
        if flags & infinite != 0 { Some(Datum::Null) } else { read_sized(&ty, &mut reader).ok() }
    };
    let (lower, upper) = ((bound(8)?, flags & 2 != 0), (bound(16)?, flags & 4 != 0));
    reader.is_empty().then(|| checked(oid, lower, upper))
}
