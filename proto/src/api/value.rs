//! Parameters and values as the plain scalars of JSON and MessagePack.

use std::fmt;

use bytes::Bytes;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::v1::parameter::Kind;
use crate::v1::{Parameter, Value, value};

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match &self.kind {
            None | Some(value::Kind::IsNull(_)) => out.serialize_none(),
            Some(value::Kind::BoolValue(value)) => out.serialize_bool(*value),
            Some(value::Kind::IntValue(value)) => out.serialize_i64(*value),
            Some(value::Kind::DoubleValue(value)) => out.serialize_f64(*value),
            Some(value::Kind::BytesValue(value)) => out.serialize_bytes(value),
            Some(value::Kind::TextValue(value)) => out.serialize_str(value),
        }
    }
}

macro_rules! parameters {
    ($($ty:ty => $kind:ident),+) => {$(
        impl From<$ty> for Parameter {
            fn from(value: $ty) -> Self {
                Self { kind: Some(Kind::$kind(value.into())) }
            }
        }
    )+};
}

parameters!(bool => BoolValue, i64 => IntValue, f64 => DoubleValue, Bytes => BytesValue, &str => TextValue);

struct Scalar;

impl Visitor<'_> for Scalar {
    type Value = Parameter;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "null, a boolean, a number or a string (send an array or a document as its text)",
        )
    }

    fn visit_unit<E: Error>(self) -> Result<Parameter, E> {
        Ok(Parameter::default())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Parameter, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Parameter, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Parameter, E> {
        Ok(i64::try_from(value).map_or_else(|_| value.to_string().as_str().into(), Into::into))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Parameter, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Parameter, E> {
        Ok(value.into())
    }

    fn visit_bytes<E: Error>(self, value: &[u8]) -> Result<Parameter, E> {
        Ok(Bytes::copy_from_slice(value).into())
    }
}

impl<'de> Deserialize<'de> for Parameter {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(Scalar)
    }
}
