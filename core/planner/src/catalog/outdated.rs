//! Finds the indexes that contain results of the first revision of a function (`value::revision`).

use std::collections::BTreeSet;

use super::descriptor::{IndexDescriptor, TableDescriptor};
use super::snapshot::Catalog;
use shardforge_value::revision;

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
        while let Some((text, is_body)) = texts.pop() {
            let text = text.to_lowercase();
            let words = BTreeSet::from_iter(text.split(|c: char| !c.is_alphanumeric() && c != '_'));
            if words.iter().any(|word| revision::has_changed(word)) {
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
