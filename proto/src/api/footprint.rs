//! Computes the memory that a request will take, before it is decoded.
//!
//! An element of a list can have one byte in a request and a hundred in memory. The decoders of the libraries have no limit for
//! that. So a first pass counts the elements. It keeps none of them, and ends at the first one above a limit.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};
use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use shardforge_core::base::error::{SqlError, sqlstate};

use super::encoding::Encoding;
use super::error::invalid;
use super::request::{EXECUTIONS_MAX, VALUES_MAX};

/// The elements of all lists and maps. A statement is one, and has up to three fields and a set. The rest is for the options.
const ELEMENTS_MAX: usize = VALUES_MAX + 5 * EXECUTIONS_MAX + 10_000;
/// The memory of an element without its text, with the unused capacity of its list.
const ELEMENT_BYTES: usize = 128;
/// The bytes of a request exist so often while it is decoded.
pub const COPIES: usize = 2;
/// No request has lists and maps within each other to this depth.
const DEPTH_MAX: usize = 16;

/// What the first pass needs of the `.proto` files.
#[derive(Default)]
struct Shapes {
    /// The fields of each message, by its name within the package.
    fields: BTreeMap<String, Vec<FieldDescriptorProto>>,
    /// The request of each RPC, by its path.
    requests: BTreeMap<String, String>,
}

impl Shapes {
    fn add(&mut self, prefix: &str, messages: Vec<DescriptorProto>) {
        for message in messages {
            let name = format!("{prefix}{}", message.name());
            self.add(&format!("{name}."), message.nested_type);
            self.fields.insert(name, message.field);
        }
    }
}

static SHAPES: LazyLock<Shapes> = LazyLock::new(|| {
    let encoded: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/shapes.bin"));
    let mut shapes = Shapes::default();
    for file in FileDescriptorSet::decode(encoded).unwrap_or_default().file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                shapes.requests.insert(path, local_name(method.input_type()).to_owned());
            }
        }
        shapes.add("", file.message_type);
    }
    shapes
});

fn local_name(name: &str) -> &str {
    name.strip_prefix(".shardforge.v1.").unwrap_or(name)
}

/// Returns the name of the request of the RPC with this path. Returns `None` for another service than `DatabaseService`.
pub fn request_of_rpc(path: &str) -> Option<&'static str> {
    SHAPES.requests.get(path).map(String::as_str)
}

/// Returns the bytes that a body and its decoded form take. Only protocol buffers need the name of the message.
///
/// # Errors
///
/// 54000 if it has too many elements, and 08P01 if it is malformed.
pub fn measure(encoding: Encoding, message: &str, body: &[u8]) -> Result<usize, SqlError> {
    let mut tally = Tally::default();
    let counted = match encoding {
        _ if body.is_empty() => Ok(()),
        Encoding::Json => DeserializeSeed::deserialize(
            &mut tally,
            &mut serde_json::Deserializer::from_slice(body),
        )
        .map_err(|error| error.to_string()),
        Encoding::MessagePack => DeserializeSeed::deserialize(
            &mut tally,
            &mut rmp_serde::Deserializer::from_read_ref(body),
        )
        .map_err(|error| error.to_string()),
        Encoding::Protobuf => {
            tally.message(message, body).ok_or_else(|| format!("this is no {message}"))
        }
    };
    if tally.is_exceeded {
        let text = format!(
            "a call can have at most {EXECUTIONS_MAX} statements and {VALUES_MAX} parameters"
        );
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, text));
    }
    counted.map_err(|reason| invalid(format!("invalid request: {reason}")))?;
    Ok(COPIES * body.len() + ELEMENT_BYTES * tally.elements)
}

#[derive(Default)]
struct Tally {
    elements: usize,
    depth: usize,
    is_exceeded: bool,
}

impl Tally {
    /// Adds elements to a list with `length` of them. Returns `None` above a limit.
    fn add(&mut self, length: &mut usize, count: usize) -> Option<()> {
        *length += count;
        self.elements += count;
        self.is_exceeded = EXECUTIONS_MAX < *length || ELEMENTS_MAX < self.elements;
        (!self.is_exceeded).then_some(())
    }

    /// Counts the repeated fields of a protocol buffer. No message contains itself, so the recursion ends.
    fn message(&mut self, name: &str, mut bytes: &[u8]) -> Option<()> {
        let fields = SHAPES.fields.get(name)?;
        let mut length = 0;
        while !bytes.is_empty() {
            let (number, wire_type) = decode_key(&mut bytes).ok()?;
            let mut content: &[u8] = &[];
            if wire_type == WireType::LengthDelimited {
                let size = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                content = bytes.split_off(..size)?;
            } else {
                skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
            }
            let Some(field) = fields.iter().find(|field| field.number() == number.cast_signed())
            else {
                continue;
            };
            if field.label() == Label::Repeated {
                let is_packed =
                    !matches!(field.r#type(), Type::Message | Type::String | Type::Bytes);
                self.add(&mut length, if is_packed { content.len().max(1) } else { 1 })?;
            }
            if field.r#type() == Type::Message && !content.is_empty() {
                self.message(local_name(field.type_name()), content)?;
            }
        }
        Some(())
    }

    /// Counts the elements of a list or a map. `next` reads one, and returns `None` after the last one.
    fn collection<E: Error>(
        &mut self,
        mut next: impl FnMut(&mut Self) -> Result<Option<()>, E>,
    ) -> Result<(), E> {
        if self.depth == DEPTH_MAX {
            return Err(E::custom("it is nested too deeply"));
        }
        self.depth += 1;
        let mut length = 0;
        while next(self)?.is_some() {
            self.add(&mut length, 1).ok_or_else(|| E::custom("too many elements"))?;
        }
        self.depth -= 1;
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Tally {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident($($ty:ty)?)),+) => {$(
        fn $method<E: Error>(self $(, _: $ty)?) -> Result<(), E> {
            Ok(())
        }
    )+};
}

impl<'de> Visitor<'de> for &mut Tally {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a scalar, a list or a map")
    }

    scalars!(visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64));
    scalars!(visit_str(&str), visit_bytes(&[u8]));

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        self.collection(|tally| list.next_element_seed(tally))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        self.collection(|tally| {
            map.next_key_seed(&mut *tally)?.map(|()| map.next_value_seed(tally)).transpose()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_valid_batch_is_accepted() {
        let statement = r#"{"sql":"x","parameters":[],"parameter_sets":[[1,2,3,4,5]]}"#;
        let body = format!(r#"{{"statements":[{}]}}"#, vec![statement; EXECUTIONS_MAX].join(","));
        assert!(measure(Encoding::Json, "", body.as_bytes()).is_ok());
    }

    #[test]
    fn nested_elements_count_and_the_content_of_a_text_does_not() {
        // Field 2 is a statement with two parameters in a batch, and the text in a query.
        let body = b"\x12\x04\x12\0\x12\0";
        for (rpc, elements) in [("ExecuteBatch", 3), ("ExecuteQuery", 0)] {
            let message = request_of_rpc(&format!("/shardforge.v1.DatabaseService/{rpc}")).unwrap();
            let bytes = measure(Encoding::Protobuf, message, body);
            assert_eq!(bytes, Ok(COPIES * body.len() + elements * ELEMENT_BYTES));
        }
    }
}
