//! Formats of keys and stored rows.

pub mod binary;
pub mod encoding;
mod field;
mod key;
mod partition_hash;
pub mod recoding;
pub(crate) mod sink;
mod stamp;
pub mod style;
pub mod text;
mod value;

pub use partition_hash::partition_hash;
pub(crate) use partition_hash::{scalar_hash, seeded_hash};

pub use value::large::{LARGE_BYTES, LargeField, LargeReference, has_references};

#[cfg(test)]
mod tests;

pub use field::{FieldGaps, decode_field, encode_field};
pub(crate) use field::{decode_items, encode_items};
pub use key::{
    KeyReader, decode_key_column, encode_key_column, encode_key_prefix, hash16, shortened_key,
};
pub use stamp::RowStamp;
pub use value::{RowDecoder, RowEncoder, ValueHeader, flag};
