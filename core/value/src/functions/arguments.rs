//! Conversion of the arguments of a call to the parameters of a Rust function.

use std::borrow::Cow;

use super::FunctionDef;
use crate::datum::{Array, Datum, Text};
use crate::expr::EvalContext;
use crate::types::compound::Compound;
use crate::types::compound::multirange::RangeSet;
use crate::types::compound::network::InetAddress;
use crate::types::compound::range::RangeValue;
use crate::types::geometry::shape::Figure;
use crate::types::interval::Interval;
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, sqlstate};

/// A call whose arguments are converted from left to right.
pub struct Arguments<'a> {
    /// The signature that is called.
    pub function: &'a FunctionDef,
    /// The arguments that are not converted yet.
    pub values: &'a [Datum],
    /// The context of the evaluation.
    pub context: &'a EvalContext<'a>,
}

impl<'a> Arguments<'a> {
    /// Returns the value of the next parameter.
    ///
    /// # Errors
    ///
    /// XX000 if the argument has another type. The binder casts arguments, so the declaration is then wrong.
    #[inline]
    pub fn take<T: FromArguments<'a>>(&mut self) -> Result<T, SqlError> {
        T::take(self)
    }

    /// Removes the next argument. A missing argument is null.
    #[inline]
    fn pop(&mut self) -> &'a Datum {
        self.values.split_off_first().unwrap_or(&Datum::Null)
    }
}

/// The type of a parameter of a function's Rust code.
///
/// | type | value |
/// |---|---|
/// | `&str`, `i64`, `&Datum` and each other [`FromDatum`] | the next argument |
/// | `Option<T>` | the same, or `None` if it is null or the signature has no such argument |
/// | `&[Datum]` | all remaining arguments |
/// | `&FunctionDef`, `&EvalContext` | the signature and the context; they take no argument |
pub trait FromArguments<'a>: Sized {
    /// Removes the arguments of the parameter, and converts them.
    ///
    /// # Errors
    ///
    /// Those of [`Arguments::take`].
    fn take(arguments: &mut Arguments<'a>) -> Result<Self, SqlError>;
}

impl<'a, T: FromDatum<'a>> FromArguments<'a> for T {
    #[inline]
    fn take(arguments: &mut Arguments<'a>) -> Result<Self, SqlError> {
        arguments.pop().get()
    }
}

impl<'a, T: FromDatum<'a>> FromArguments<'a> for Option<T> {
    #[inline]
    fn take(arguments: &mut Arguments<'a>) -> Result<Self, SqlError> {
        let value = arguments.pop();
        if value.is_null() { Ok(None) } else { value.get().map(Some) }
    }
}

impl<'a> FromArguments<'a> for &'a [Datum] {
    fn take(arguments: &mut Arguments<'a>) -> Result<Self, SqlError> {
        Ok(std::mem::take(&mut arguments.values))
    }
}

impl<'a> FromArguments<'a> for &'a FunctionDef {
    #[inline]
    fn take(arguments: &mut Arguments<'a>) -> Result<Self, SqlError> {
        Ok(arguments.function)
    }
}

impl<'a> FromArguments<'a> for &'a EvalContext<'a> {
    #[inline]
    fn take(arguments: &mut Arguments<'a>) -> Result<Self, SqlError> {
        Ok(arguments.context)
    }
}

/// A Rust type for the values of one or more SQL types.
pub trait FromDatum<'a>: Sized {
    /// Converts a value. Returns `None` if it has another type.
    fn from_datum(value: &'a Datum) -> Option<Self>;
}

/// A string with the padding of a `char(n)`. A `&str` does not include it.
pub(super) struct Padded<'a>(pub(super) Cow<'a, str>);

/// A date, in days since 2000-01-01.
pub(super) struct Days(pub(super) i32);

/// A timestamp in microseconds since 2000-01-01, or a time in microseconds since midnight.
pub(super) struct Micros(pub(super) i64);

macro_rules! from_datum {
    ($($ty:ty { $($pattern:pat => $converted:expr),+ })*) => {$(
        impl<'a> FromDatum<'a> for $ty {
            #[inline]
            #[allow(unreachable_patterns, reason = "some conversions accept every value")]
            fn from_datum(value: &'a Datum) -> Option<Self> {
                match value {
                    $($pattern => Some($converted),)+
                    _ => None, // another type
                }
            }
        }
    )*};
}

from_datum! {
    &'a Datum { value => value }
    bool { Datum::Bool(value) => *value }
    i64 { value => value.as_i64()? }
    u32 { value => value.as_i64()?.try_into().ok()? }
    f64 { Datum::Float8(value) => *value, Datum::Float4(value) => f64::from(*value) }
    &'a Numeric { Datum::Numeric(value) => value }
    &'a str { value => value.as_str()? }
    Padded<'a> { value => Self(value.padded()?) }
    Text { Datum::Text(value) | Datum::Char(value, _) | Datum::Json(value) => value.clone() }
    &'a [u8] { Datum::Bytea(value) => value, Datum::Text(value) => value.as_bytes() }
    Days { Datum::Date(days) => Self(*days) }
    Micros { Datum::Timestamp(micros) | Datum::Timestamptz(micros) | Datum::Time(micros) => Self(*micros) }
    Interval { Datum::Interval(value) => *value }
    &'a Array { Datum::Array(value) => value }
    &'a Compound { Datum::Compound(value) => value }
    InetAddress { Datum::Compound(value) => Self::of(value) }
    Figure { Datum::Compound(value) => Self::of(value)? }
    RangeSet { Datum::Compound(value) => Self::of(value) }
    RangeValue { Datum::Compound(value) => Self::of(value) }
}

impl Datum {
    /// Converts an argument of a function.
    ///
    /// # Errors
    ///
    /// XX000 if it has another type.
    #[inline]
    pub fn get<'a, T: FromDatum<'a>>(&'a self) -> Result<T, SqlError> {
        T::from_datum(self).ok_or_else(|| mismatch(self))
    }
}

#[cold]
fn mismatch(value: &Datum) -> SqlError {
    let message = format!("unexpected argument of type {}", value.natural_type().name());
    SqlError::new(sqlstate::INTERNAL_ERROR, message)
}
