//! Descriptors of foreign keys.

use serde::{Deserialize, Serialize};
use shardforge_base::codec::is_default;
use shardforge_value::types::{CastContext, DataType, can_cast};

/// How the values of a referring column are compared with the referenced ones.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum KeyComparison {
    /// Both are integers, both are strings without padding, or both have one type.
    Alike,
    /// Each referring integer equals exactly one number of the other type.
    Widened,
    /// A referring value is cast. Several can have the same result.
    Cast,
    /// A referring value is cast, and equals no key if that changes it.
    ExactCast,
}

impl KeyComparison {
    /// Returns the comparison for a referring and a referenced type, or `None` if there is none.
    pub fn of(from: &DataType, to: &DataType) -> Option<Self> {
        use DataType::{
            Date, Float4, Float8, Int2, Int4, Int8, Name, Numeric, Text, Timestamp, Timestamptz,
            Varchar,
        };
        match (from, to) {
            (Int2 | Int4 | Int8, Int2 | Int4 | Int8) | (Text | Varchar(_), Text | Varchar(_)) => {
                Some(Self::Alike)
            }
            _ if from.oid() == to.oid() => Some(Self::Alike),
            (Int2 | Int4 | Int8, Numeric { .. }) | (Int2 | Int4, Float8) => Some(Self::Widened),
            (Float8, Float4) | (Timestamp | Timestamptz, Date | Timestamp) | (Text, Name) => {
                Some(Self::ExactCast)
            }
            _ if to.element().is_some() => None,
            _ if can_cast(to, from, CastContext::Implicit) && to.category() == b'I' => {
                Some(Self::ExactCast)
            }
            _ => can_cast(from, &Self::key_type(to), CastContext::Implicit).then_some(Self::Cast),
        }
    }

    /// Returns the type to which a referring value is cast.
    pub fn key_type(referenced: &DataType) -> DataType {
        match referenced {
            DataType::Varchar(_) => DataType::Text,
            _ if referenced.names_objects() => DataType::Oid,
            _ => referenced.without_modifier(),
        }
    }
}

/// A foreign key. It belongs to the descriptor of the referring table.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForeignKeyDescriptor {
    /// Its number in `pg_constraint`.
    pub oid: u32,
    /// Its name, unique among the constraints of the table.
    pub name: String,
    /// Ids of the referring columns.
    #[serde(default, skip_serializing_if = "is_default")]
    pub columns: Vec<u16>,
    /// Number of the referenced table.
    pub table: u32,
    /// Ids of the referenced columns, in the order of `columns`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub referenced: Vec<u16>,
    /// Number of the unique index on the referenced columns.
    pub index: u32,
    /// Whether either all columns or none are NULL (`MATCH FULL`). Otherwise a row with a NULL refers to nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    pub match_full: bool,
    /// What happens to referring rows when the referenced one is deleted.
    pub on_delete: ReferentialAction,
    /// What happens to referring rows when the referenced columns change.
    pub on_update: ReferentialAction,
    /// Ids of the columns that `ON DELETE SET …` changes. Empty means all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub set_columns: Vec<u16>,
    /// Whether the check can wait for the end of the transaction.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deferrable: bool,
    /// Whether it waits unless SET CONSTRAINTS changes this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deferred: bool,
    /// Whether all rows satisfy it. `NOT VALID` constraints are checked for new rows only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub valid: bool,
}

impl ForeignKeyDescriptor {
    /// Whether a change of the referenced table can change referring rows.
    pub fn changes_rows(&self) -> bool {
        let changes =
            |action| !matches!(action, ReferentialAction::NoAction | ReferentialAction::Restrict);
        changes(self.on_delete) || changes(self.on_update)
    }
}

/// What happens to referring rows when the referenced row is deleted or gets another key.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum ReferentialAction {
    /// The statement fails, unless the check is deferred and there are no such rows at the end.
    NoAction,
    /// The statement fails.
    Restrict,
    /// They are deleted or get the new key.
    Cascade,
    /// Their columns become NULL.
    SetNull,
    /// Their columns get their defaults.
    SetDefault,
}

impl ReferentialAction {
    /// All actions.
    pub const ALL: [Self; 5] =
        [Self::NoAction, Self::Restrict, Self::Cascade, Self::SetNull, Self::SetDefault];
}
