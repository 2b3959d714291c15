//! Range types. The built-in ranges of integers and dates include their lower and exclude their upper bound.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Range Types".

use super::Compound;
use crate::codec::binary::read_sized;
use crate::codec::sink::TextSink;
use crate::codec::text::{ParseContext, RenderOptions, parse_text};
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::datetime::date_in_range;
use crate::types::record::{take_field, write_field};
use crate::types::type_table::oid;
use shardforge_base::codec::Reader;
use shardforge_base::error::{SqlError, sqlstate};

/// The OIDs of the built-in range types, each with those of its bounds and its multiranges.
pub const RANGES: [[u32; 3]; 6] = [
    [3904, 23, 4451],
    [3906, 1700, 4532],
    [3908, 1114, 4533],
    [3910, 1184, 4534],
    [3912, 1082, 4535],
    [3926, 20, 4536],
];

/// Returns the type of the bounds, or `None` if the OID is no built-in range type.
pub fn subtype(oid: u32) -> Option<DataType> {
    DataType::from_oid(RANGES.iter().find(|family| family[0] == oid)?[1], -1)
}

/// Returns the OID of the ranges in a multirange, or `None` if the OID is that of another value.
pub fn member_oid(multirange: u32) -> Option<u32> {
    let built_in = RANGES.iter().find(|family| family[2] == multirange).map(|family| family[0]);
    built_in.or((multirange == oid::ANYMULTIRANGE).then_some(oid::ANYRANGE))
}

/// A range type with its related types.
#[derive(Clone, Debug, PartialEq)]
pub struct RangeFamily {
    /// The type of the bounds.
    pub bound: DataType,
    /// The type of the ranges.
    pub range: DataType,
    /// The type of the multiranges.
    pub multirange: DataType,
}

impl RangeFamily {
    /// Returns the OID in the values of the range type.
    pub(super) fn value_oid(&self) -> u32 {
        if let DataType::Range(ty) = &self.range { ty.value_oid() } else { self.range.oid() }
    }
}

impl DataType {
    /// Returns the family of a range or multirange type, or `None` for another type.
    pub fn range_family(&self) -> Option<RangeFamily> {
        let ty = match self {
            Self::Compound(ty) => ty,
            Self::Range(ty) => return Some(ty.family()),
            _ => return None,
        };
        let [range, bound, multirange] =
            *RANGES.iter().find(|family| family[0] == ty.oid || family[2] == ty.oid)?;
        Some(RangeFamily {
            bound: Self::from_oid(bound, -1)?,
            range: Self::compound(range),
            multirange: Self::compound(multirange),
        })
    }

    /// Returns the OID of `anyrange` or `anymultirange` if that pseudo-type accepts this type.
    pub fn range_kind(&self) -> Option<u32> {
        Some(if self.range_family()?.range == *self { oid::ANYRANGE } else { oid::ANYMULTIRANGE })
    }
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
#[derive(Clone)]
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

    /// Returns a range, or the smallest range that contains a multirange.
    pub fn of(value: &Compound) -> Self {
        match value.parts.as_slice() {
            [Datum::Int2(1..), low, Datum::Bool(excludes), high, Datum::Bool(includes)] => {
                Self::between((low.clone(), !excludes), (high.clone(), *includes))
            }
            [Datum::Array(all)] => match (all.items.first(), all.items.last()) {
                (Some(Datum::Compound(first)), Some(Datum::Compound(last))) => {
                    Self { low: Self::of(first).low, high: Self::of(last).high }
                }
                _ => Self::EMPTY,
            },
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

    pub(super) fn write(
        &self,
        options: &RenderOptions<'_>,
        out: &mut TextSink,
    ) -> Result<(), SqlError> {
        if self.is_empty() {
            return out.push_str("empty");
        }
        let write = |edge: &RangeEdge, out: &mut TextSink| {
            let RangeEdge::Beside(bound, _) = edge else { return Ok(()) };
            let text = bound.to_text_within(&bound.natural_type(), options, out.left_bytes())?;
            write_field(&text, "()[]", out)
        };
        out.push(if self.includes().0 { '[' } else { '(' })?;
        write(&self.low, out)?;
        out.push(',')?;
        write(&self.high, out)?;
        out.push(if self.includes().1 { ']' } else { ')' })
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
    let range = RangeValue::between(low, high);
    // A user-defined type has no canonical form.
    if range.is_empty() || oid == oid::ANYRANGE {
        return Ok(range.datum(oid));
    }
    let RangeValue { low, high } = range;
    Ok(RangeValue { low: low.canonical()?, high: high.canonical()? }.datum(oid))
}

/// Creates a value from the arguments of a constructor.
pub(crate) fn with_flags(
    oid: u32,
    [low, high]: [&Datum; 2],
    flags: Option<&Datum>,
) -> Result<Datum, SqlError> {
    let Some(flags @ ("[)" | "[]" | "(]" | "()")) = flags.map_or(Some("[)"), Datum::as_str) else {
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, "invalid range bound flags"));
    };
    checked(oid, (low.clone(), flags.starts_with('[')), (high.clone(), flags.ends_with(']')))
}

/// Returns the types of the parts of a range.
pub(super) fn parts(bound: DataType) -> Vec<DataType> {
    vec![DataType::Int2, bound.clone(), DataType::Bool, bound, DataType::Bool]
}

/// Converts text to a range with bounds of type `ty`.
pub(super) fn parse(
    oid: u32,
    ty: &DataType,
    whole: &str,
    context: &ParseContext<'_>,
) -> Result<Datum, SqlError> {
    let wrong = |detail: &str| {
        let message = format!("malformed range literal: \"{whole}\"");
        SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message).detail(detail)
    };
    let text = whole.trim_ascii();
    match after_empty(text) {
        Some("") => return Ok(RangeValue::EMPTY.datum(oid)),
        Some(_) => return Err(wrong("Junk after \"empty\" key word.")),
        None => {}
    }
    let mut rest = text
        .strip_prefix(['[', '('])
        .ok_or_else(|| wrong("Missing left parenthesis or bracket."))?;
    let take =
        |rest: &mut &str| take_field(rest, ",)]").ok_or_else(|| wrong("Unexpected end of input."));
    let low = take(&mut rest)?;
    rest = rest.strip_prefix(',').ok_or_else(|| wrong("Missing comma after lower bound."))?;
    let high = take(&mut rest)?;
    let bound =
        |text: Option<String>| text.map_or(Ok(Datum::Null), |text| parse_text(ty, &text, context));
    match rest {
        ")" | "]" => {
            checked(oid, (bound(low)?, text.starts_with('[')), (bound(high)?, rest == "]"))
        }
        _ if rest.starts_with(',') => Err(wrong("Too many commas.")),
        _ => Err(wrong("Junk after right parenthesis or bracket.")),
    }
}

/// Returns the rest of a text that begins with the word `empty`.
pub(super) fn after_empty(text: &str) -> Option<&str> {
    let (word, rest) = text.split_at_checked("empty".len())?;
    word.eq_ignore_ascii_case("empty").then_some(rest)
}

pub(super) fn receive(oid: u32, ty: &DataType, bytes: &[u8]) -> Option<Result<Datum, SqlError>> {
    let mut reader = Reader::new(bytes);
    let flags = reader.u8().ok()?;
    if flags & 1 != 0 {
        return reader.is_empty().then(|| Ok(RangeValue::EMPTY.datum(oid)));
    }
    let mut bound = |infinite: u8| {
        if flags & infinite != 0 { Some(Datum::Null) } else { read_sized(ty, &mut reader).ok() }
    };
    let lower = (bound(8)?, flags & 2 != 0);
    let upper = (bound(16)?, flags & 4 != 0);
    reader.is_empty().then(|| checked(oid, lower, upper))
}
