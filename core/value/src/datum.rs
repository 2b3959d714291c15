//! Representation of an SQL value.
//!
//! A datum does not contain its type's modifier. Strings are [`Datum::Text`], or [`Datum::Char`] if they have padding.
//!
//! # Source
//!
//! Order and equality: PostgreSQL 15's default btree operator classes. NaN equals itself and is the largest
//! float. Strings compare by bytes (collation C). Nulls sort last.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::codec;
use crate::types::DataType;
use crate::types::compound::Compound;
use crate::types::enums::EnumValue;
use crate::types::interval::Interval;
use crate::types::json;
use crate::types::numeric::Numeric;
use crate::types::record::{Record, fields_bytes};
use shardforge_base::codec::CodecError;
use shardforge_base::work;

/// Microseconds per day.
pub const DAY_MICROS: i64 = 86_400_000_000;

/// Comparing strings of at least this length is charged as work.
const LONG_BYTES: usize = 4_096;
/// Number of array elements that are compared for one unit of work.
const ELEMENTS_PER_UNIT: u64 = 16;

/// The values of a row, one for each column.
pub type Row = Vec<Datum>;

/// An immutable string. Cloning it is cheap.
#[derive(Clone, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub struct Text(Arc<str>);

impl Text {
    /// Returns the characters.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl std::ops::Deref for Text {
    type Target = str;
    fn deref(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

/// An immutable byte string. Cloning it is cheap.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub struct Blob(Arc<[u8]>);

impl std::ops::Deref for Blob {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl From<Vec<u8>> for Blob {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<u8>::deserialize(deserializer).map(Self::from)
    }
}

/// An array. Its elements are not arrays.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "ArrayParts", into = "ArrayParts")]
pub struct Array {
    /// The type of the elements.
    pub element: DataType,
    /// The elements. They may be null.
    pub items: Vec<Datum>,
    /// The length of each dimension, if there are several.
    pub lengths: Box<[usize]>,
    /// The lower bound of each dimension, unless all are 1.
    pub lows: Box<[i32]>,
    pub(crate) bytes: ItemBytes,
}

/// The memory of the elements of an array, or 0 before its first use. Each row that shares an array counts it again.
#[derive(Debug, Default)]
pub(crate) struct ItemBytes(pub(crate) AtomicUsize);

/// A copy of an array may get other elements.
impl Clone for ItemBytes {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// Serialized form of an array: the element type, and the elements in the format of the row codec.
#[derive(Serialize, Deserialize)]
struct ArrayParts(DataType, Vec<u8>);

impl From<Array> for ArrayParts {
    fn from(array: Array) -> Self {
        let mut bytes = Vec::new();
        let fits = codec::encode_items(&mut bytes, &array.element, &array);
        assert!(fits, "array of {} holds {:?}", array.element, array.items);
        Self(array.element, bytes)
    }
}

impl TryFrom<ArrayParts> for Array {
    type Error = CodecError;
    fn try_from(parts: ArrayParts) -> Result<Self, CodecError> {
        codec::decode_items(&parts.0, &parts.1)
    }
}

/// An SQL value.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub enum Datum {
    /// Null, for any type.
    #[default]
    Null,
    /// `boolean`.
    Bool(bool),
    /// `smallint`.
    Int2(i16),
    /// `integer`.
    Int4(i32),
    /// `bigint`.
    Int8(i64),
    /// `real`.
    Float4(f32),
    /// `double precision`.
    Float8(f64),
    /// `numeric`.
    Numeric(Numeric),
    /// A value of any string type, or a literal without a type.
    Text(Text),
    /// `json` in its original form, `jsonb` in its canonical form.
    Json(Text),
    /// `bytea`.
    Bytea(Blob),
    /// `date`: days since 2000-01-01. `i32::MIN` and `i32::MAX` represent infinity.
    Date(i32),
    /// `time`: microseconds since midnight, up to and including 24:00.
    Time(i64),
    /// `timestamp`: microseconds since 2000-01-01. `i64::MIN` and `i64::MAX` represent infinity.
    Timestamp(i64),
    /// `timestamptz`: microseconds since 2000-01-01 UTC, with the same infinities.
    Timestamptz(i64),
    /// `interval`.
    Interval(Interval),
    /// `uuid`, big-endian.
    Uuid(u128),
    /// `oid`, `xid` and the `reg…` types.
    Oid(u32),
    /// Arrays, `int2vector` and `oidvector`.
    Array(Arc<Array>),
    /// A value of an enumerated type.
    Enum(EnumValue),
    /// `char(n)` and `bpchar`: the string without trailing blanks, and its number of characters with them.
    /// It equals the [`Self::Text`] of that string. Only temporary files contain its serialized form.
    Char(Text, u32),
    /// A composite value. It is neither stored nor sent to other nodes.
    #[serde(skip)]
    Record(Arc<Record>),
    /// A value of a compound type.
    #[serde(skip)]
    Compound(Arc<Compound>),
}

impl Datum {
    /// Creates a string value.
    pub fn text(text: &str) -> Self {
        Self::Text(Text::from(text))
    }

    /// Creates an array.
    pub fn array(element: DataType, items: Vec<Self>) -> Self {
        Self::Array(Arc::new(Array::flat(element, items)))
    }

    /// Whether it is null.
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns the value of a boolean, otherwise `None`.
    pub fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            _ => None, // null, or not a boolean
        }
    }

    /// Returns the text of a string or JSON value, otherwise `None`. It does not include the padding of a `char(n)`.
    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(text) | Self::Char(text, _) | Self::Json(text) => Some(text.as_str()),
            _ => None, // null, or not a string
        }
    }

    /// Returns the value of an integer or OID, otherwise `None`.
    #[inline]
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Int2(value) => Some(i64::from(*value)),
            Self::Int4(value) => Some(i64::from(*value)),
            Self::Int8(value) => Some(*value),
            Self::Oid(value) => Some(i64::from(*value)),
            _ => None, // null, or not an integer
        }
    }

    /// Returns the type of the value without regard to its column. Null has type `Unknown`.
    pub fn natural_type(&self) -> DataType {
        match self {
            Self::Null => DataType::Unknown,
            Self::Bool(_) => DataType::Bool,
            Self::Int2(_) => DataType::Int2,
            Self::Int4(_) => DataType::Int4,
            Self::Int8(_) => DataType::Int8,
            Self::Float4(_) => DataType::Float4,
            Self::Float8(_) => DataType::Float8,
            Self::Numeric(_) => DataType::NUMERIC,
            Self::Text(_) => DataType::Text,
            Self::Char(..) => DataType::Char(None),
            Self::Json(_) => DataType::Jsonb,
            Self::Bytea(_) => DataType::Bytea,
            Self::Date(_) => DataType::Date,
            Self::Time(_) => DataType::Time,
            Self::Timestamp(_) => DataType::Timestamp,
            Self::Timestamptz(_) => DataType::Timestamptz,
            Self::Interval(_) => DataType::Interval,
            Self::Uuid(_) => DataType::Uuid,
            Self::Oid(_) => DataType::Oid,
            Self::Compound(value) => DataType::compound(value.oid),
            Self::Array(array) => DataType::array_of(array.element.clone()),
            Self::Enum(_) => DataType::Text, // the value does not contain its type
            Self::Record(record) => DataType::Row(Arc::clone(&record.ty)),
        }
    }

    /// Returns the approximate memory size in bytes, for memory limits.
    pub fn size_bytes(&self) -> usize {
        let heap = match self {
            Self::Text(text) | Self::Json(text) => text.len() + 16,
            Self::Char(text, width) => text.len().max(*width as usize) + 16, // its output has this size
            Self::Bytea(bytes) => bytes.len() + 16,
            Self::Compound(value) => 48 + value.parts.iter().map(Self::size_bytes).sum::<usize>(),
            Self::Numeric(number) => number.digits().len() * 2 + 16,
            Self::Array(array) => 48 + array.item_bytes(),
            Self::Record(record) => 48 + fields_bytes(&record.values),
            _ => 0, // stored without an allocation
        };
        size_of::<Self>() + heap
    }

    /// Compares two values in PostgreSQL's order. Nulls are last. Values of different kinds have a fixed
    /// order, too.
    pub fn compare(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Int4(left), Self::Int4(right)) => left.cmp(right),
            (Self::Int8(left), Self::Int8(right)) => left.cmp(right),
            (Self::Text(left) | Self::Char(left, _), Self::Text(right) | Self::Char(right, _)) => {
                charge_long(left.len().min(right.len()));
                left.as_bytes().cmp(right.as_bytes())
            }
            (Self::Null, Self::Null) => Ordering::Equal,
            (Self::Null, _) => Ordering::Greater,
            (_, Self::Null) => Ordering::Less,
            (Self::Bool(left), Self::Bool(right)) => left.cmp(right),
            (Self::Float8(left), Self::Float8(right)) => compare_f64(*left, *right),
            (Self::Numeric(left), Self::Numeric(right)) => left.cmp(right),
            (Self::Bytea(left), Self::Bytea(right)) => left.cmp(right),
            (Self::Date(left), Self::Date(right)) => left.cmp(right),
            (Self::Time(left), Self::Time(right)) => left.cmp(right),
            (Self::Timestamp(left), Self::Timestamp(right))
            | (Self::Timestamptz(left), Self::Timestamptz(right)) => left.cmp(right),
            (Self::Interval(left), Self::Interval(right)) => left.span().cmp(&right.span()),
            (Self::Uuid(left), Self::Uuid(right)) => left.cmp(right),
            (Self::Oid(left), Self::Oid(right)) => left.cmp(right),
            (Self::Array(left), Self::Array(right)) => compare_arrays(left, right),
            (Self::Enum(left), Self::Enum(right)) => left.place.cmp(&right.place),
            (Self::Record(left), Self::Record(right)) => left.values.cmp(&right.values),
            (Self::Compound(left), Self::Compound(right)) => left.compare(right),
            (Self::Json(left), Self::Json(right)) => json::compare(left, right),
            (Self::Date(left), Self::Timestamp(right)) => date_to_timestamp(*left).cmp(right),
            (Self::Timestamp(left), Self::Date(right)) => left.cmp(&date_to_timestamp(*right)),
            _ => self.compare_unlike(other), // different kinds of numbers, or no common order
        }
    }

    fn compare_unlike(&self, other: &Self) -> Ordering {
        if let (Some(left), Some(right)) = (self.as_i64(), other.as_i64()) {
            return left.cmp(&right);
        }
        match (self.as_float(), other.as_float()) {
            (Some(left), Some(right)) => compare_f64(left, right),
            _ => match (self.as_numeric(), other.as_numeric()) {
                (Some(left), Some(right)) => left.cmp(&right),
                _ => self.kind().cmp(&other.kind()), // no common order, so any fixed one will do
            },
        }
    }

    /// Returns a floating point value as a double, otherwise `None`.
    fn as_float(&self) -> Option<f64> {
        match self {
            Self::Float4(value) => Some(f64::from(*value)),
            Self::Float8(value) => Some(*value),
            _ => None, // compared exactly
        }
    }

    fn as_numeric(&self) -> Option<Numeric> {
        match self {
            Self::Numeric(value) => Some(value.clone()),
            Self::Float4(value) => Some(Numeric::from_f32(*value)),
            Self::Float8(value) => Some(Numeric::from_f64(*value)),
            _ => self.as_i64().map(Numeric::from), // `None` if it is not a number
        }
    }

    fn kind(&self) -> u8 {
        match self {
            Self::Bool(_) => 0,
            Self::Int2(_) | Self::Int4(_) | Self::Int8(_) | Self::Oid(_) => 1,
            Self::Float4(_) | Self::Float8(_) | Self::Numeric(_) => 1,
            Self::Text(_) | Self::Char(..) => 2,
            Self::Bytea(_) => 3,
            Self::Date(_) | Self::Timestamp(_) => 4,
            Self::Timestamptz(_) => 5,
            Self::Time(_) => 6,
            Self::Interval(_) => 7,
            Self::Uuid(_) => 8,
            Self::Array(_) => 9,
            Self::Json(_) => 10,
            Self::Enum(_) => 11,
            Self::Record(_) => 12,
            Self::Compound(_) => 13,
            Self::Null => 14,
        }
    }
}

fn compare_f64(left: f64, right: f64) -> Ordering {
    // NaN equals itself and is larger than all other values. 0 equals -0.
    left.partial_cmp(&right).unwrap_or_else(|| left.is_nan().cmp(&right.is_nan()))
}

/// Charges work for a long string. Short strings are covered by the charge for the operator.
#[inline]
fn charge_long(len: usize) {
    if LONG_BYTES <= len {
        work::charge_bytes(len);
    }
}

fn compare_arrays(left: &Array, right: &Array) -> Ordering {
    work::charge(left.items.len().min(right.items.len()) as u64 / ELEMENTS_PER_UNIT);
    let pairs = left.items.iter().zip(&right.items);
    pairs.map(|(left, right)| left.compare(right)).find(|order| order.is_ne()).unwrap_or_else(
        || {
            (left.items.len(), left.lengths.len(), &left.lengths)
                .cmp(&(right.items.len(), right.lengths.len(), &right.lengths))
                .then_with(|| left.lower_bounds().cmp(right.lower_bounds()))
        },
    )
}

/// Returns midnight at the beginning of a date. Infinity remains infinity. Dates outside of the range of
/// timestamps become its first or last value.
pub fn date_to_timestamp(days: i32) -> i64 {
    match days {
        i32::MIN => i64::MIN,
        i32::MAX => i64::MAX,
        _ => i64::from(days).saturating_mul(DAY_MICROS),
    }
}

/// Equality as in [`Datum::compare`], for keys and groups. Nulls are equal to each other.
impl PartialEq for Datum {
    fn eq(&self, other: &Self) -> bool {
        self.compare(other) == Ordering::Equal
    }
}

impl Eq for Datum {}

impl Ord for Datum {
    fn cmp(&self, other: &Self) -> Ordering {
        self.compare(other)
    }
}

impl PartialOrd for Datum {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Equal values of one type have equal hashes. So have equal integers of different widths.
impl Hash for Datum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            Self::Null => state.write_u8(0),
            Self::Bool(value) => value.hash(state),
            Self::Int2(value) => state.write_i64(i64::from(*value)),
            Self::Int4(value) => state.write_i64(i64::from(*value)),
            Self::Int8(value) => state.write_i64(*value),
            Self::Oid(value) => state.write_i64(i64::from(*value)),
            Self::Float4(value) => hash_f64(f64::from(*value), state),
            Self::Float8(value) => hash_f64(*value, state),
            Self::Numeric(value) => value.hash(state),
            Self::Text(text) | Self::Char(text, _) => {
                charge_long(text.len());
                text.hash(state);
            }
            Self::Bytea(bytes) => bytes.hash(state),
            Self::Date(value) => state.write_i64(date_to_timestamp(*value)),
            Self::Time(value) | Self::Timestamp(value) | Self::Timestamptz(value) => {
                state.write_i64(*value);
            }
            Self::Interval(value) => value.span().hash(state),
            Self::Uuid(value) => value.hash(state),
            Self::Array(array) => array.items.hash(state),
            Self::Record(record) => record.values.hash(state),
            Self::Compound(value) if value.oid == crate::types::type_table::oid::TSQUERY => {
                value.unweighted_text().hash(state)
            }
            Self::Compound(value) => value.compared().hash(state),
            Self::Json(text) => json::hash(text, state),
            Self::Enum(value) => state.write_u64(value.place),
        }
    }
}

fn hash_f64<H: Hasher>(value: f64, state: &mut H) {
    // Some equal floats have different bits: NaNs, and the two zeros.
    let plain = if value.is_nan() { f64::NAN } else { value + 0.0 };
    state.write_u64(plain.to_bits());
}

#[cfg(test)]
mod tests {
    use super::*;
    use shardforge_base::map::FixedHasher;

    fn hash(datum: &Datum) -> u64 {
        let mut hasher = FixedHasher::default();
        datum.hash(&mut hasher);
        hasher.finish()
    }

    #[test]
    fn datum_size_is_limited() {
        assert!(size_of::<Datum>() <= 32, "{}", size_of::<Datum>());
    }

    #[test]
    fn nulls_sort_last_and_nan_after_numbers() {
        let mut floats = [
            Datum::Null,
            Datum::Float8(f64::NAN),
            Datum::Float8(f64::INFINITY),
            Datum::Float8(-1.0),
            Datum::Float8(f64::NEG_INFINITY),
        ];
        floats.sort();
        assert_eq!(
            format!("{floats:?}"),
            "[Float8(-inf), Float8(-1.0), Float8(inf), Float8(NaN), Null]"
        );
    }

    #[test]
    fn equal_values_have_equal_hashes() {
        for (left, right) in [
            (Datum::Int2(7), Datum::Int8(7)),
            (Datum::Float8(0.0), Datum::Float8(-0.0)),
            (Datum::Float8(f64::NAN), Datum::Float8(-f64::NAN)),
            (
                Datum::Numeric(Numeric::parse("1.0").unwrap()),
                Datum::Numeric(Numeric::parse("1.000").unwrap()),
            ),
        ] {
            assert_eq!(left, right);
            assert_eq!(hash(&left), hash(&right), "{left:?}");
        }
        assert_ne!(Datum::Int4(1), Datum::Int4(2));
    }

    #[test]
    fn arrays_compare_element_by_element() {
        let ints = |items: &[i32]| {
            Datum::array(DataType::Int4, items.iter().map(|n| Datum::Int4(*n)).collect())
        };
        assert!(ints(&[1, 2]) < ints(&[1, 2, 0]));
        assert!(ints(&[1, 3]) > ints(&[1, 2, 0]));
        assert_eq!(ints(&[]), ints(&[]));
    }
}
