//! The columns that the relations of a routine's body had when the body was resolved.
//!
//! See `docs/decisions/0932-columns-of-bodies.md`.

use std::collections::{BTreeMap, BTreeSet};

use super::cast::CastDescriptor;
use super::dependency::HasReferences;
use super::operator::OperatorDescriptor;
use super::routine::RoutineDescriptor;
use super::snapshot::{Catalog, Relation};
use super::stored::Resolutions;

impl Catalog {
    /// Returns the ids and names of the columns of a table or view. The id of a view's column is its position.
    pub fn columns_by_id(&self, oid: u32) -> Option<BTreeMap<u16, &String>> {
        match self.relation_by_oid(oid)? {
            Relation::Table(table) => {
                Some(table.columns.iter().map(|column| (column.id, &column.name)).collect())
            }
            Relation::View(view) => {
                Some((0..).zip(view.columns.iter().map(|column| &column.name)).collect())
            }
            Relation::Index(..) | Relation::Sequence(_) => None,
        }
    }

    /// Returns the OIDs of the tables and views whose rows a resolved body reads, writes, or gets from a parameter or call.
    pub fn row_sources(&self, routine: &RoutineDescriptor) -> BTreeSet<u32> {
        let Some(resolved) = &routine.resolved else { return BTreeSet::new() };
        let stated = routine.dependencies();
        let mut all = BTreeSet::from_iter(stated.iter().filter_map(|edge| edge.referenced.oid()));
        let result_of = |oid: u32| {
            let of_routine = self.routine(oid).map(|called| &called.returns);
            of_routine
                .or_else(|| Some(&self.defined::<OperatorDescriptor>(oid)?.result.ty))
                .or_else(|| Some(&self.defined::<CastDescriptor>(oid)?.target.ty))
        };
        all.extend(resolved.objects.values().filter_map(|oid| result_of(*oid)?.user_oid()));
        all.extend(resolved.fields.keys().map(|(oid, _)| *oid));
        all.retain(|oid| {
            matches!(self.relation_by_oid(*oid), Some(Relation::Table(_) | Relation::View(_)))
        });
        all
    }
}

impl Resolutions {
    /// Returns the recorded names of the columns of a relation by their ids.
    pub fn field_names(&self, oid: u32) -> BTreeMap<u16, &String> {
        let entries = self.fields.range((oid, String::new())..).take_while(|(key, _)| key.0 == oid);
        entries.filter(|(key, _)| !key.1.is_empty()).map(|((_, name), id)| (*id, name)).collect()
    }

    /// As [`Self::field_names`]. Returns `None` unless all columns of that time are recorded.
    pub fn former_columns(&self, oid: u32) -> Option<BTreeMap<u16, &String>> {
        self.fields.contains_key(&(oid, String::new())).then(|| self.field_names(oid))
    }

    /// Records all columns that a relation has in a catalog, unless this was done before.
    pub fn record_columns(&mut self, oid: u32, catalog: &Catalog) {
        let (None, Some(all)) = (self.former_columns(oid), catalog.columns_by_id(oid)) else {
            return;
        };
        let known = BTreeSet::from_iter(self.field_names(oid).into_keys());
        for (id, name) in all.into_iter().filter(|(id, _)| !known.contains(id)) {
            self.fields.entry((oid, name.clone())).or_insert(id);
        }
        self.fields.insert((oid, String::new()), u16::MAX);
    }
}
