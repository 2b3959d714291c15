//! Values that fit into 64 bits, and the kernels that compare them and compute with them.

use std::borrow::Cow;

use super::column::{NullBitmap, Vector};
use crate::datum::{DAY_MICROS, Datum, date_to_timestamp};
use crate::expr::CompareOp;
use crate::types::DataType;
use crate::types::numeric::Numeric;

/// The type of the values that a vector stores as `i64`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) enum WordKind {
    Bool,
    Int2,
    Int4,
    Int8,
    Date,
    Time,
    Timestamp,
    Timestamptz,
    /// The bits of a float. They do not sort like the value.
    Float4,
    Float8,
    /// A numeric times ten to the power of its display scale.
    Decimal(u8),
}

impl WordKind {
    #[inline]
    pub(super) fn of(value: &Datum) -> Option<(Self, i64)> {
        Some(match value {
            Datum::Bool(value) => (Self::Bool, i64::from(*value)),
            Datum::Int2(value) => (Self::Int2, i64::from(*value)),
            Datum::Int4(value) => (Self::Int4, i64::from(*value)),
            Datum::Int8(value) => (Self::Int8, *value),
            Datum::Date(value) => (Self::Date, i64::from(*value)),
            Datum::Time(value) => (Self::Time, *value),
            Datum::Timestamp(value) => (Self::Timestamp, *value),
            Datum::Timestamptz(value) => (Self::Timestamptz, *value),
            Datum::Float4(value) => (Self::Float4, value.to_bits().into()),
            Datum::Float8(value) => (Self::Float8, value.to_bits() as i64),
            Datum::Numeric(value) => (Self::Decimal(value.dscale() as u8), value.to_word()?),
            _ => return None,
        })
    }

    #[inline]
    pub(super) fn datum(self, word: i64) -> Datum {
        match self {
            Self::Bool => Datum::Bool(word != 0),
            Self::Int2 => Datum::Int2(word as i16),
            Self::Int4 => Datum::Int4(word as i32),
            Self::Int8 => Datum::Int8(word),
            Self::Date => Datum::Date(word as i32),
            Self::Time => Datum::Time(word),
            Self::Timestamp => Datum::Timestamp(word),
            Self::Timestamptz => Datum::Timestamptz(word),
            Self::Float4 => Datum::Float4(f32::from_bits(word as u32)),
            Self::Float8 => Datum::Float8(f64::from_bits(word as u64)),
            Self::Decimal(scale) => Datum::Numeric(Numeric::from_word(word, scale)),
        }
    }

    #[inline]
    fn is_integer(self) -> bool {
        matches!(self, Self::Int2 | Self::Int4 | Self::Int8)
    }

    /// Returns the number of decimal places of an exact number.
    pub(super) fn scale(self) -> Option<u8> {
        match self {
            Self::Decimal(scale) => Some(scale),
            _ => self.is_integer().then_some(0),
        }
    }

    /// Whether words of the two kinds compare like their values.
    #[inline]
    pub(super) fn is_ordered_like(self, other: Self) -> bool {
        (self.is_integer() && other.is_integer())
            || (self == other && !matches!(self, Self::Float4 | Self::Float8))
    }
}

type Words<'a> = Cow<'a, [i64]>;

/// Multiplies by a power of ten. Returns `None` on overflow.
fn shifted(words: Words<'_>, places: u8) -> Option<Words<'_>> {
    if places == 0 {
        return Some(words);
    }
    let factor = 10i64.checked_pow(places.into())?;
    combined(&words, &words, |word, _| word.checked_mul(factor)).map(Cow::Owned)
}

/// Applies an operation to all pairs. Returns `None` if it fails for one.
fn combined(
    left: &[i64],
    right: &[i64],
    operation: impl Fn(i64, i64) -> Option<i64>,
) -> Option<Vec<i64>> {
    let mut fits = true;
    let out = left
        .iter()
        .zip(right)
        .map(|(a, b)| {
            let word = operation(*a, *b);
            fits &= word.is_some();
            word.unwrap_or(0)
        })
        .collect();
    fits.then_some(out)
}

/// Converts two vectors to words of the same unit, which compare like the values.
fn aligned<'a>(left: &'a Vector, right: &'a Vector) -> Option<(Words<'a>, Words<'a>)> {
    let (a, left) = left.words()?;
    let (b, right) = right.words()?;
    let floats =
        |words: &[i64]| words.iter().map(|word| float_rank(f64::from_bits(*word as u64))).collect();
    match (a, b) {
        _ if a.is_ordered_like(b) => Some((left, right)),
        (WordKind::Float8, WordKind::Float8) => Some((floats(&left), floats(&right))),
        (WordKind::Date, WordKind::Timestamp) => {
            Some((left.iter().map(|days| date_to_timestamp(*days as i32)).collect(), right))
        }
        _ => {
            let a = a.scale()?;
            let b = b.scale()?;
            Some((shifted(left, a.max(b) - a)?, shifted(right, a.max(b) - b)?))
        }
    }
}

/// Returns a word that sorts like a float in SQL: both zeros are equal, and NaN is the largest value.
pub(super) fn float_rank(value: f64) -> i64 {
    let magnitude = value.abs().to_bits() as i64;
    if value.is_nan() {
        i64::MAX
    } else if value < 0.0 {
        -magnitude
    } else {
        magnitude
    }
}

/// Compares two vectors of words.
pub(super) fn compare_words(op: CompareOp, left: &Vector, right: &Vector) -> Option<Vector> {
    let (a, b) = aligned(left, right)?;
    let words = match op {
        CompareOp::Eq => combined(&a, &b, |a, b| Some((a == b).into())),
        CompareOp::Ne => combined(&a, &b, |a, b| Some((a != b).into())),
        CompareOp::Lt => combined(&a, &b, |a, b| Some((a < b).into())),
        CompareOp::Le => combined(&a, &b, |a, b| Some((a <= b).into())),
        CompareOp::Gt => combined(&a, &b, |a, b| Some((a > b).into())),
        CompareOp::Ge => combined(&a, &b, |a, b| Some((a >= b).into())),
    };
    Some(Vector::of_words(WordKind::Bool, words?, left.nulls.union(&right.nulls)))
}

/// Computes an operator on exact numbers with a result of the type `ty`. Returns `None` for other operands, and if
/// a result does not fit or is an error.
pub(super) fn arithmetic(
    operator: &str,
    left: &Vector,
    right: &Vector,
    ty: &DataType,
) -> Option<Vector> {
    let (a, x) = left.words()?;
    let (b, y) = right.words()?;
    let a = a.scale()?;
    let b = b.scale()?;
    let is_integer = !matches!(ty, DataType::Numeric { .. });
    let scale = if operator == "*" { a + b } else { a.max(b) };
    let words = match operator {
        "+" => combined(&shifted(x, scale - a)?, &shifted(y, scale - b)?, i64::checked_add),
        "-" => combined(&shifted(x, scale - a)?, &shifted(y, scale - b)?, i64::checked_sub),
        "*" => combined(&x, &y, i64::checked_mul),
        "/" if is_integer => combined(&x, &y, i64::checked_div),
        "%" if is_integer => combined(&x, &y, i64::checked_rem),
        _ => None,
    };
    typed(words?, scale, ty, left.nulls.union(&right.nulls))
}

/// Casts dates and exact numbers to a type that represents them without rounding.
pub(super) fn cast_words(vector: &Vector, to: &DataType) -> Option<Vector> {
    let (kind, words) = vector.words()?;
    if (kind, to) == (WordKind::Date, &DataType::Timestamp) {
        // The scalar cast handles infinity and the ends of the range.
        let micros = combined(&words, &words, |days, _| {
            (-2_000_000..100_000_000).contains(&days).then(|| days.wrapping_mul(DAY_MICROS))
        })?;
        return Some(Vector::of_words(WordKind::Timestamp, micros, vector.nulls.clone()));
    }
    typed(words.into_owned(), kind.scale()?, to, vector.nulls.clone())
}

fn typed(words: Vec<i64>, scale: u8, ty: &DataType, nulls: NullBitmap) -> Option<Vector> {
    let kind = match (ty, scale) {
        (DataType::Numeric { precision: None }, 0..=Numeric::WORD_SCALE_MAX) => {
            WordKind::Decimal(scale)
        }
        (DataType::Int8, 0) => WordKind::Int8,
        (DataType::Int4, 0) if words.iter().all(|word| i32::try_from(*word).is_ok()) => {
            WordKind::Int4
        }
        (DataType::Int2, 0) if words.iter().all(|word| i16::try_from(*word).is_ok()) => {
            WordKind::Int2
        }
        _ => return None,
    };
    Some(Vector::of_words(kind, words, nulls))
}
