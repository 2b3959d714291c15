//! Fields of descriptors that are stored under a name. A further one needs no new version of its descriptor.
//!
//! A row with properties consists of the byte 255 and a record of the format `properties`. That record contains the values and
//! the row without them. A field with its default value is not stored, so earlier programs can read objects that use no new feature.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use shardforge_base::codec::{CodecError, from_postcard, from_versioned, to_versioned};
use shardforge_base::format::{ClusterVersion, PROPERTIES};

/// The first byte of a row with properties. Any other row of a descriptor begins with its version.
const MARKER: u8 = 0xff;

/// The names that each released cluster version has added. All others need the newest version.
#[rustfmt::skip]
const RELEASED_NAMES: [(ClusterVersion, &[&str]); 3] = [
    (ClusterVersion::PROPERTIES, &[
        "built-in trigger", "clauses", "closed", "column tuning", "connection limit", "defaults", "deferrable primary key", "form",
        "index tuning", "inheritance", "locales", "of type", "options", "polymorphic", "reordered", "repeats default", "resolved",
        "revised", "skips references", "trigger clauses", "triggers", "tuning", "types", "unlogged",
    ]),
    (ClusterVersion::COLLATIONS, &[
        "collation", "collations", "compound partition key", "declared key", "field rules", "index collation", "linguistic",
        "newest types", "omits weights", "range type", "referenced table", "revised again", "statistics expressions", "vector index",
        "SQL/JSON or SQL/XML",
    ]),
    (ClusterVersion::ROW_TYPES, &[
        "aggregate clauses", "built-in function", "class parameters", "default collation", "dependents", "domain of bounds",
        "dropped fields", "exclusion of overlaps", "field collation", "implied operator", "interval fields", "members",
        "nested array type", "nested arrays", "nested arrays in the body", "operator ==", "revised case", "statistics owner",
        "statistics schema", "template", "trigger condition",
    ]),
];

/// Writes or reads the properties of one descriptor.
#[derive(Debug, Default)]
pub struct PropertyVisitor {
    values: BTreeMap<(String, usize), Vec<u8>>,
    is_reading: bool,
    error: Option<CodecError>,
}

impl PropertyVisitor {
    /// Stores or restores a field with `#[serde(skip)]`. `part` is the position of the column, index or other part that has
    /// the field, or 0. The name and the type of a released property never change.
    pub fn field<T>(&mut self, name: &str, part: usize, value: &mut T)
    where
        T: Default + PartialEq + Serialize + DeserializeOwned,
    {
        if self.is_reading {
            match self.values.remove(&(name.to_owned(), part)).map(|bytes| from_postcard(&bytes)) {
                Some(Ok(stored)) => *value = stored,
                Some(Err(error)) => self.error = Some(error),
                None => {}
            }
        } else if *value != T::default() {
            let bytes = to_versioned(PROPERTIES, value)[1..].to_vec();
            self.values.insert((name.to_owned(), part), bytes);
        }
    }

    /// Stores only a name, if `is_used` is set. It marks a descriptor that earlier programs would misread, such as one with a new data type.
    pub fn feature(&mut self, name: &str, mut is_used: bool) {
        self.field(name, 0, &mut is_used);
    }

    /// Returns the row of a descriptor, given its other fields.
    pub(super) fn join(self, fields: Bytes) -> Bytes {
        if self.values.is_empty() {
            return fields;
        }
        [&[MARKER], &to_versioned(PROPERTIES, &(self.values, &fields[..]))[..]].concat().into()
    }

    /// Returns the properties of a row and its other fields, or `None` if it has no properties.
    pub(super) fn split(row: &[u8]) -> Result<Option<(Self, Vec<u8>)>, CodecError> {
        let [MARKER, record @ ..] = row else { return Ok(None) };
        let (values, fields) = from_versioned(PROPERTIES, record)?;
        Ok(Some((Self { values, is_reading: true, error: None }, fields)))
    }

    /// Fails if a property was malformed or has not been read.
    pub(super) fn finish(self) -> Result<(), CodecError> {
        let unknown =
            (!self.values.is_empty()).then_some(CodecError::Malformed("unknown property"));
        self.error.or(unknown).map_or(Ok(()), Err)
    }
}

/// Returns the name of a property in the row of a descriptor that a cluster of `version` may not store.
pub fn unsupported_property(row: &[u8], version: ClusterVersion) -> Option<String> {
    let (all, _) = PropertyVisitor::split(row).ok()??;
    all.values.into_keys().map(|(name, _)| name).find(|name| {
        let released = RELEASED_NAMES.iter().find(|(_, names)| names.contains(&name.as_str()));
        version < released.map_or(ClusterVersion::NEWEST, |(first, _)| *first)
    })
}
