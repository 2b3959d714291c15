//! Finds the indexes that contain results of the first revision of a function (`value::revision`).

use std::collections::BTreeSet;

use super::descriptor::{IndexDescriptor, TableDescriptor};
use super::snapshot::Catalog;
use shardforge_value::revision;
use shardforge_value::types::type_table::oid::CITEXT;

impl Catalog {
    /// Whether an index from before cluster version 10 names a function that has changed, directly or through routines.
    pub fn is_outdated(&self, table: &TableDescriptor, index: &IndexDescriptor) -> bool {
        if index.options.is_revised {
            return false;
        }
        let called =
            index.options.stored().flat_map(|own| own.uses()).filter_map(|oid| self.routine(oid));
        let mut texts = Vec::from_iter(index.options.stored().map(|own| (&own.text, false)));
        texts.extend(called.map(|routine| (&routine.options.body, true)));
        let mut seen = BTreeSet::new();
        let mut has_citext = index
            .ordinals(table)
            .any(|at| table.columns.get(at).is_some_and(|own| own.ty.oid() == CITEXT));
        while let Some((text, is_body)) = texts.pop() {
            let text = text.to_lowercase();
            let words = BTreeSet::from_iter(text.split(|c: char| !c.is_alphanumeric() && c != '_'));
            has_citext |= words.contains("citext");
            if words.iter().any(|word| revision::has_changed(word, has_citext)) {
                return true;
            }
            // The names in a body are not resolved.
            for routine in self.routines(table.database).take_while(|_| is_body) {
                shardforge_base::work::charge(1);
                if words.contains(routine.name.to_lowercase().as_str()) && seen.insert(routine.oid)
                {
                    texts.push((&routine.options.body, true));
                }
            }
        }
        false
    }
}
