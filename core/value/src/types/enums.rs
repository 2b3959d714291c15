//! Enumerated types that users define.
//!
//! Each label has a place, which is a number that never changes. A label that is added between two others gets a place
//! between theirs. So stored rows and keys remain valid when labels are added or renamed.
//!
//! # Invariants
//!
//! * The labels of a type are in the order of their places.
//!
//! # Source
//!
//! PostgreSQL 15, `pg_enum.c` and `enum.c`. There the order of the labels is a float, and values are OIDs.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Serialize};

use crate::datum::Text;
use shardforge_base::codec::CodecError;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;

/// The lowest OID of user-defined types.
pub const USER_TYPES_START: u32 = 16_384;

/// The error for a place without a label. The label may be newer than the type that the reader has.
pub const UNKNOWN_LABEL: CodecError = CodecError::Malformed("unknown label of an enumerated type");

/// Place of the first label of a new type.
const FIRST_PLACE: u64 = 1 << 63;
/// Distance between two labels that are not added between others.
const DISTANCE: u64 = 1 << 40;

/// A label of an enumerated type.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct EnumLabel {
    /// Its OID in `pg_enum`.
    pub oid: u32,
    /// Its place in the order of the labels.
    pub place: u64,
    /// Its text.
    pub text: Text,
}

/// An enumerated type.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EnumType {
    /// Its OID.
    pub oid: u32,
    /// The OID of the type of its arrays.
    pub array_oid: u32,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: Vec<EnumLabel>,
}

/// A value of an enumerated type.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EnumValue {
    /// The place of its label.
    pub place: u64,
    /// The text of its label.
    pub label: Text,
}

impl EnumType {
    /// Returns a type of which only the OID is defined. The catalog contains the rest.
    pub fn unresolved(oid: u32) -> Self {
        Self { oid, ..Self::default() }
    }

    /// Returns the value with this label, or `None` if there is no such label.
    pub fn value(&self, label: &str) -> Option<EnumValue> {
        self.labels.iter().find(|known| known.text.as_str() == label).map(EnumValue::of)
    }

    /// Converts a text to a value.
    ///
    /// # Errors
    ///
    /// 22P02 if there is no such label.
    pub fn parse(&self, text: &str) -> Result<EnumValue, SqlError> {
        self.value(text).ok_or_else(|| {
            let message = format!("invalid input value for enum {}: \"{text}\"", self.shown());
            SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
        })
    }

    /// Returns the value at a place, as it is stored.
    ///
    /// # Errors
    ///
    /// [`UNKNOWN_LABEL`] if the type has no label there.
    pub fn at(&self, place: u64) -> Result<EnumValue, CodecError> {
        let found = self.labels.binary_search_by_key(&place, |label| label.place);
        found.map(|at| EnumValue::of(&self.labels[at])).map_err(|_| UNKNOWN_LABEL)
    }

    /// Returns the name for messages. It contains the schema, unless this is `public`.
    pub fn shown(&self) -> String {
        shown_name(&self.schema, &self.name)
    }

    /// Returns the place for a new label at position `at` among the labels.
    ///
    /// # Errors
    ///
    /// 54000 if there is no place left. This takes up to 40 labels that are each added between the two previous ones.
    pub fn place_at(&self, at: usize) -> Result<u64, SqlError> {
        let before = at.checked_sub(1).and_then(|at| self.labels.get(at)).map(|label| label.place);
        let after = self.labels.get(at).map(|label| label.place);
        let place = match (before, after) {
            (None, None) => Some(FIRST_PLACE),
            (Some(before), None) => before.checked_add(DISTANCE),
            (None, Some(after)) => after.checked_sub(DISTANCE),
            (Some(before), Some(after)) => {
                // Labels are often added one after the other at the same neighbour. Each of such a series takes a
                // smaller share of the gap, so `n` of them leave `1 / (n + 1)` of it. Newer labels have higher OIDs.
                let (low, high) = self.labels.split_at(at);
                let rising = low.iter().rev().take_while(|label| high[0].oid < label.oid).count();
                let falling = high.iter().take_while(|label| low[at - 1].oid < label.oid).count();
                let step = ((after - before) / (1 + rising.max(falling).max(1) as u64)).max(1);
                (1 < after - before)
                    .then(|| if falling == 0 { before + step } else { after - step })
            }
        };
        place.ok_or_else(|| {
            let message = format!("no place is left for a label of enum {} here", self.shown());
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
                .hint("Add the label at another position, or create a new type.")
        })
    }
}

impl EnumValue {
    fn of(label: &EnumLabel) -> Self {
        Self { place: label.place, label: label.text.clone() }
    }
}

/// Types are the same if their OIDs are.
impl PartialEq for EnumType {
    fn eq(&self, other: &Self) -> bool {
        self.oid == other.oid
    }
}

impl Eq for EnumType {}

impl Ord for EnumType {
    fn cmp(&self, other: &Self) -> Ordering {
        self.oid.cmp(&other.oid)
    }
}

impl PartialOrd for EnumType {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for EnumType {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u32(self.oid);
    }
}

/// Returns the name of a user-defined type for messages.
pub(crate) fn shown_name(schema: &str, name: &str) -> String {
    match schema {
        "public" | "" => quote_ident(name),
        schema => format!("{}.{}", quote_ident(schema), quote_ident(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(ty: &mut EnumType, at: usize, text: &str) {
        let place = ty.place_at(at).unwrap();
        ty.labels.insert(at, EnumLabel { oid: ty.labels.len() as u32, place, text: text.into() });
    }

    #[test]
    fn labels_keep_their_places_when_others_are_added() {
        let mut ty = EnumType::default();
        add(&mut ty, 0, "b");
        add(&mut ty, 1, "d");
        let stored = ty.value("d").unwrap().place;
        add(&mut ty, 1, "c");
        add(&mut ty, 0, "a");
        add(&mut ty, 4, "e");
        assert!(ty.labels.is_sorted_by_key(|label| label.place));
        let texts: Vec<_> = ty.labels.iter().map(|label| label.text.as_str()).collect();
        assert_eq!(texts, ["a", "b", "c", "d", "e"]);
        assert_eq!(ty.at(stored).unwrap().label.as_str(), "d");
        assert_eq!(ty.at(stored + 1).unwrap_err(), UNKNOWN_LABEL);
    }

    #[test]
    fn places_between_two_labels_can_run_out() {
        let mut ty = EnumType::default();
        add(&mut ty, 0, "first");
        add(&mut ty, 1, "last");
        let error = (0..=40).find_map(|number: usize| {
            let at = 1 + number / 2;
            ty.place_at(at).map(|_| add(&mut ty, at, &number.to_string())).err()
        });
        assert_eq!(error.unwrap().state, sqlstate::PROGRAM_LIMIT_EXCEEDED);
        assert!(ty.place_at(0).is_ok() && ty.place_at(ty.labels.len()).is_ok());
    }
}
