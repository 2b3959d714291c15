//! Syntax trees of the statements for publications.

use super::{Name, ObjectName, SourceExpr, StorageOption};

/// CREATE, ALTER or DROP PUBLICATION.
#[derive(Clone, Debug, PartialEq)]
pub struct PublicationStatement {
    /// The publications. Only DROP has several.
    pub names: Vec<Name>,
    /// What happens to them.
    pub action: PublicationAction,
    /// The listed tables.
    pub tables: Vec<PublicationTable>,
    /// The listed schemas. `None` is `CURRENT_SCHEMA`.
    pub schemas: Vec<Option<Name>>,
    /// `WITH (…)` or `SET (…)`
    pub options: Vec<StorageOption>,
}

/// What a statement does with a publication.
#[derive(Clone, Debug, PartialEq)]
pub enum PublicationAction {
    /// CREATE, and whether it has `FOR ALL TABLES`.
    Create(bool),
    /// Adds the listed objects.
    Add,
    /// Replaces all objects by the listed ones.
    Set,
    /// Removes the listed objects.
    Remove,
    /// Changes only options.
    Options,
    /// `RENAME TO`
    Rename(Name),
    /// `OWNER TO`
    Owner(Name),
    /// DROP, and whether it has `IF EXISTS`.
    Drop(bool),
}

/// A table in the list of a publication.
#[derive(Clone, Debug, PartialEq)]
pub struct PublicationTable {
    /// Its name.
    pub name: ObjectName,
    /// `ONLY`
    pub only: bool,
    /// The column list. It is empty for all columns.
    pub columns: Vec<Name>,
    /// The row filter.
    pub filter: Option<SourceExpr>,
}

impl PublicationStatement {
    pub(super) fn tag(&self) -> &'static str {
        match self.action {
            PublicationAction::Create(_) => "CREATE PUBLICATION",
            PublicationAction::Drop(_) => "DROP PUBLICATION",
            _ => "ALTER PUBLICATION",
        }
    }
}
