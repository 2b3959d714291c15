//! Finds relations by other keys than their OID and their qualified name, without reading all of them.

use std::rc::Rc;

use super::descriptor::{SequenceDescriptor, TableDescriptor};
use super::snapshot::{Catalog, Relation};
use shardforge_base::id::TableId;

/// A key of a relation. Several relations can have the same one.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum RelationKey {
    /// Its database and its name.
    Name(u32, Rc<str>),
    /// Its database, its schema and the name of one of its constraints.
    Constraint(u32, Rc<str>, Rc<str>),
    /// The OID of one of its checks, foreign keys or triggers.
    Part(u32),
    /// The id under which its rows are stored.
    Rows(TableId),
    /// The OID of the table that owns a sequence.
    OwnedBy(u32),
}

impl Relation {
    /// Returns the descriptor of a table, or that of the table of an index.
    pub fn base_table(&self) -> Option<&Rc<TableDescriptor>> {
        match self {
            Self::Table(table) | Self::Index(table, _) => Some(table),
            Self::Sequence(_) | Self::View(_) => None,
        }
    }

    pub(super) fn keys(&self) -> Vec<RelationKey> {
        let mut keys = vec![RelationKey::Name(self.database(), self.name().into())];
        match self {
            Self::Table(table) => {
                let schema: Rc<str> = self.schema().into();
                let named = |name: &str| {
                    RelationKey::Constraint(table.database, Rc::clone(&schema), name.into())
                };
                keys.extend(table.constraint_names().map(named));
                keys.extend(table.checks.iter().map(|check| RelationKey::Part(check.oid)));
                keys.extend(
                    table.foreign_keys.iter().map(|foreign_key| RelationKey::Part(foreign_key.oid)),
                );
                keys.extend(table.triggers.iter().map(|trigger| RelationKey::Part(trigger.oid)));
                keys.push(RelationKey::Rows(table.id));
            }
            Self::View(view) => keys.extend(
                view.settings.triggers.iter().map(|trigger| RelationKey::Part(trigger.oid)),
            ),
            Self::Sequence(sequence) => {
                keys.extend(sequence.owned_by.map(|(table, _)| RelationKey::OwnedBy(table)))
            }
            Self::Index(..) => {}
        }
        keys
    }
}

impl Catalog {
    /// Returns a relation if [`Self::relations`] lists it. That omits those which were created after the snapshot.
    pub fn listed(&self, database: u32, oid: u32) -> Option<&Relation> {
        self.relations.get(&oid).filter(|relation| relation.database() == database)
    }

    /// Returns the relations with a key, ordered by OID.
    pub fn relations_with(&self, key: RelationKey) -> impl Iterator<Item = &Relation> {
        let first = key.clone();
        let entries = self.keys.after(move |entry| entry.0 < first);
        entries
            .take_while(move |(entry, ())| entry.0 == key)
            .filter_map(|(entry, ())| self.relations.get(&entry.1))
    }

    /// Returns the table whose rows are stored under this id.
    pub fn table_of_rows(&self, id: TableId) -> Option<&Rc<TableDescriptor>> {
        self.relations_with(RelationKey::Rows(id)).find_map(Relation::base_table)
    }

    /// Returns the table or view of a check, a foreign key or a trigger.
    pub fn table_of_part(&self, database: u32, oid: u32) -> Option<&Rc<TableDescriptor>> {
        let found = self
            .relations_with(RelationKey::Part(oid))
            .find(|relation| relation.database() == database);
        self.table_or_view(found?.oid())
    }

    /// Whether another table in the schema of this one has a constraint with a name.
    pub fn has_constraint_beside(&self, table: &TableDescriptor, name: &str) -> bool {
        let key =
            RelationKey::Constraint(table.database, table.schema.as_str().into(), name.into());
        self.relations_with(key).any(|relation| relation.oid() != table.oid)
    }

    /// Returns the sequences that the columns of a table own.
    pub fn sequences_of(&self, table: u32) -> impl Iterator<Item = &Rc<SequenceDescriptor>> {
        self.relations_with(RelationKey::OwnedBy(table))
            .filter_map(|relation| self.sequence_by_oid(relation.oid()))
    }
}
