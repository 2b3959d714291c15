//! Finds the objects that other transactions have created after a snapshot, and the definitions that they have changed.
//!
//! As in PostgreSQL, a statement can use such an object. The system views do not list it.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Catalog, Relation};
use crate::catalog::descriptor::TableDescriptor;
use shardforge_base::id::TableId;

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

    /// Returns a relation with the descriptor that statements use.
    pub(super) fn with_columns<'a>(&'a self, relation: &'a Relation) -> &'a Relation {
        self.altered.as_ref().and_then(|all| all.get(&relation.oid())).unwrap_or(relation)
    }

    /// Whether a table has other columns than in the snapshot.
    pub fn is_altered(&self, oid: u32) -> bool {
        let old = self.snapshot.as_ref().and_then(|snapshot| snapshot.table_by_oid(oid));
        old.zip(self.table_by_oid(oid)).is_some_and(|(old, new)| old.columns != new.columns)
    }

    /// Returns the catalog of the snapshot, which the system views show and a backup contains.
    pub fn of_snapshot(self: Rc<Self>) -> Rc<Self> {
        self.snapshot.clone().unwrap_or(self)
    }

    /// Returns this catalog with marks on the indexes that the `earlier` descriptors of its tables lack.
    pub fn with_late_indexes(self: Rc<Self>, earlier: &[&Rc<TableDescriptor>]) -> Self {
        let mut altered = self.altered.as_deref().cloned().unwrap_or_default();
        for old in earlier {
            let new = self.table_by_oid(old.oid);
            altered.extend(
                new.and_then(|new| for_old_rows(old, new))
                    .map(|table| (old.oid, Relation::Table(table))),
            );
        }
        Self {
            compiled: Default::default(),
            altered: Some(Rc::new(altered)),
            snapshot: Some(Rc::clone(&self).of_snapshot()),
            ..Self::clone(&self)
        }
    }

    /// Returns a catalog for plans whose scans read the partitions of the `earlier` descriptors, if their tables have only gained others.
    pub fn with_earlier_partitions(&self, earlier: &[Rc<TableDescriptor>]) -> Self {
        let mut altered = self.altered.as_deref().cloned().unwrap_or_default();
        for old in earlier {
            let new = self.table_by_oid(old.oid).filter(|new| new.has_gained_partitions(old));
            let Some(mut table) = new.map(|new| TableDescriptor::clone(new)) else { continue };
            if let Some(routing) = &mut table.partitioning {
                routing.before_wait = old.routing().cloned().map(Box::new);
            }
            altered.insert(old.oid, Relation::Table(Rc::new(table)));
        }
        Self { compiled: Default::default(), altered: Some(Rc::new(altered)), ..self.clone() }
    }

    /// Returns a catalog with the definitions of [`Self::present`], for statements that read the rows of this one's snapshot.
    /// With `keeps_storage`, a table that has other storage keeps its old descriptor, unless it shares changed columns with relatives.
    /// That does not apply to storage that the reading transaction has created, which `is_own` selects.
    pub fn adopt_present(
        self: Rc<Self>,
        keeps_storage: bool,
        is_own: impl Fn(TableId) -> bool,
    ) -> Self {
        let present = self.present();
        let mut altered = BTreeMap::new();
        for relation in self.relations.values() {
            if let Relation::Table(old) = relation
                && let Some(new) = present.table_by_oid(old.oid)
            {
                let is_alone = || {
                    old.parent.is_none()
                        && !old.has_parts()
                        && old.inheritance == Default::default()
                        && self.child_tables(old.oid).next().is_none()
                };
                let fits = || old.columns == new.columns || is_alone();
                let is_kept = old.id != new.id
                    && !is_own(new.id)
                    && (old.materialized.is_some() || keeps_storage && fits());
                let is_kept = is_kept || keeps_storage && self.keeps_partition(old);
                let table = if is_kept { Some(Rc::clone(old)) } else { for_old_rows(old, new) };
                altered.extend(table.map(|table| (old.oid, Relation::Table(table))));
            }
        }
        Self {
            version: self.version,
            compiled: Default::default(),
            present: self.present.clone(),
            altered: (!altered.is_empty()).then(|| Rc::new(altered)),
            snapshot: Some(Rc::clone(&self)),
            ..present.clone()
        }
    }

    /// Whether `table` is one side of a DETACH CONCURRENTLY that this snapshot does not see. That statement must be the only change
    /// of both sides. A referenced table loses its partition at once, because no new row may refer to it.
    fn keeps_partition(&self, table: &TableDescriptor) -> bool {
        let present = self.present();
        let is_only_change = |old: &TableDescriptor| {
            present.table_by_oid(old.oid).is_some_and(|new| new.version == old.version + 1)
        };
        let is_kept = |part: &TableDescriptor| {
            let pending = present.table_by_oid(part.oid).and_then(|new| new.former_parent());
            self.parent_of(part).filter(|parent| pending == Some(parent.oid)).is_some_and(
                |parent| {
                    is_only_change(part)
                        && is_only_change(parent)
                        && present
                            .ancestors(parent)
                            .all(|above| present.references_to(above.oid).is_empty())
                },
            )
        };
        let mut parts = table.part_oids().filter_map(|oid| self.table_by_oid(oid));
        is_kept(table) || is_only_change(table) && parts.any(|part| is_kept(part))
    }
}

/// Returns the descriptor for a snapshot with `old`, unless that is `new` itself.
fn for_old_rows(
    old: &Rc<TableDescriptor>,
    new: &Rc<TableDescriptor>,
) -> Option<Rc<TableDescriptor>> {
    let is_late =
        |id| !old.indexes.iter().any(|index| index.id == id && index.options.build.is_none());
    if old.id != new.id
        || Rc::ptr_eq(old, new)
        || !new.indexes.iter().any(|index| is_late(index.id))
    {
        return None;
    }
    let mut table = TableDescriptor::clone(new);
    table.indexes.iter_mut().for_each(|index| index.options.is_late = is_late(index.id));
    Some(Rc::new(table))
}
