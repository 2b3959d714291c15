//! Syntax tree of foreign keys.

use super::{Name, ObjectName};

/// `REFERENCES table [(columns)] …`
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct References {
    /// The referenced table.
    pub table: ObjectName,
    /// The referenced columns. Empty means the primary key.
    pub columns: Vec<Name>,
    /// `MATCH FULL`. Otherwise it is `MATCH SIMPLE`.
    pub match_full: bool,
    /// `ON DELETE`
    pub on_delete: ReferenceAction,
    /// `ON UPDATE`
    pub on_update: ReferenceAction,
    /// The columns that `ON DELETE SET NULL (…)` or `SET DEFAULT (…)` changes. Empty means all.
    pub set_columns: Vec<Name>,
    /// `DEFERRABLE`
    pub deferrable: bool,
    /// `INITIALLY DEFERRED`
    pub deferred: bool,
    /// `NOT VALID`: existing rows are not checked.
    pub not_valid: bool,
}

/// What happens to referring rows if the referenced one is deleted or gets another key.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ReferenceAction {
    /// `NO ACTION`
    #[default]
    NoAction,
    /// `RESTRICT`
    Restrict,
    /// `CASCADE`
    Cascade,
    /// `SET NULL`
    SetNull,
    /// `SET DEFAULT`
    SetDefault,
}
