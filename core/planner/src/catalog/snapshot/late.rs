//! Finds the objects that other transactions have created after a snapshot, and the columns that they have changed.
//!
//! As in PostgreSQL, a statement can use such an object. The system views do not list it.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Catalog, Relation};
use crate::catalog::descriptor::{ColumnDescriptor, TableDescriptor};

impl Catalog {
    /// Returns the catalog in which objects are searched that this one lacks. AS OF SYSTEM TIME has none.
    pub(super) fn later(&self) -> Option<&Self> {
        self.present.as_deref().filter(|_| self.then.is_none())
    }

    /// Returns a relation by its database, schema and name.
    pub(super) fn named(&self, name: (u32, &str, &str)) -> Option<&Relation> {
        let first = self.names.after(|key| (key.0, &*key.1, &*key.2) < name).next();
        match first.map(|(_, relation)| relation) {
            Some(relation) if (relation.database(), relation.schema(), relation.name()) == name => {
                Some(self.with_columns(relation))
            }
            Some(_) | None => {
                self.later()?.named(name).filter(|new| self.relations.get(&new.oid()).is_none())
            }
        }
    }

    /// Returns the catalog that contains the relation with an OID, if one does.
    pub(in crate::catalog) fn holder_of(&self, oid: u32) -> &Self {
        self.later().filter(|_| self.relations.get(&oid).is_none()).unwrap_or(self)
    }

    /// Returns a relation of the snapshot with the columns that statements use.
    pub(super) fn with_columns<'a>(&'a self, relation: &'a Relation) -> &'a Relation {
        self.altered.as_ref().and_then(|all| all.get(&relation.oid())).unwrap_or(relation)
    }

    /// Whether a table has newer columns than in the snapshot. Its descriptor then serves only reads.
    pub fn is_altered(&self, oid: u32) -> bool {
        self.altered.as_ref().is_some_and(|all| all.contains_key(&oid))
    }

    /// Returns this catalog with the columns of the snapshot.
    pub fn unaltered(self: Rc<Self>) -> Rc<Self> {
        if self.altered.is_none() {
            return self;
        }
        Rc::new(Self { altered: None, compiled: Default::default(), ..Self::clone(&self) })
    }

    /// Gives each table the columns that it has in [`Self::present`], if they can describe the rows of the snapshot.
    pub fn adopt_columns(&mut self) {
        let Some(later) = self.later() else { return };
        let mut altered = BTreeMap::new();
        let mut kept = Vec::new();
        for relation in self.relations.values() {
            let Relation::Table(old) = relation else { continue };
            match later.table_by_oid(old.oid) {
                Some(new) if Rc::ptr_eq(old, new) || old.columns == new.columns => {}
                Some(new) if self.can_adopt(old, new) => {
                    altered.insert(old.oid, Relation::Table(Rc::new(for_old_rows(old, new))));
                }
                Some(_) | None => kept.push(old),
            }
        }
        // A parent and its children need the same columns.
        while let Some(table) = kept.pop() {
            for oid in self.parents(table).map(|parent| parent.oid).chain(self.children(table)) {
                kept.extend(altered.remove(&oid).and_then(|_| self.table_by_oid(oid)));
            }
        }
        self.altered = (!altered.is_empty()).then(|| Rc::new(altered));
    }

    /// Whether a table has kept its storage and its relatives, and the types of its columns are those of the snapshot.
    fn can_adopt(&self, old: &TableDescriptor, new: &TableDescriptor) -> bool {
        let parent = |table: &TableDescriptor| table.parent.as_ref().map(|parent| parent.oid);
        let parts = |table: &TableDescriptor| {
            table.partitioning.as_ref().map(|partitioning| partitioning.parts.clone())
        };
        let has_old_type = |column: &ColumnDescriptor| {
            self.data_type(column.ty.oid(), -1) == self.present().data_type(column.ty.oid(), -1)
        };
        (old.id, parent(old), parts(old)) == (new.id, parent(new), parts(new))
            && old.inheritance.parents == new.inheritance.parents
            && self.child_tables(old.oid).eq(self.present().child_tables(old.oid))
            && new.columns.iter().all(has_old_type)
    }
}

/// Returns `new` without the indexes and the NOT NULL constraints that do not hold for the rows of `old`.
fn for_old_rows(old: &TableDescriptor, new: &TableDescriptor) -> TableDescriptor {
    let schema = old.schema.clone();
    let name = old.name.clone();
    // With the old version, a fence refuses the descriptor.
    let mut table = TableDescriptor { version: old.version, schema, name, ..new.clone() };
    table.indexes.retain(|index| {
        old.indexes
            .iter()
            .any(|old_index| old_index.id == index.id && old_index.options.build.is_none())
    });
    for column in &mut table.columns {
        let before = old.columns.iter().find(|old_column| old_column.id == column.id);
        column.nullable |=
            before.map_or(column.missing.is_none(), |old_column| old_column.nullable);
    }
    table
}
