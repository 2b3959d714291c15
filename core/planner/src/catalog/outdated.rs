//! Finds the indexes that contain results of an earlier revision of a function (`value::revision`).

use std::collections::BTreeSet;

use super::descriptor::{IndexDescriptor, TableDescriptor};
use super::snapshot::Catalog;
use shardforge_value::revision::{self, FunctionRevision};
use shardforge_value::types::type_table::oid::CITEXT;

impl Catalog {
    /// Returns the revision of the functions in an index. It is an earlier one only if the index may use something that has
    /// changed since, directly or through routines.
    pub fn revision_of(
        &self,
        table: &TableDescriptor,
        index: &IndexDescriptor,
    ) -> FunctionRevision {
        let [is_second, is_third, is_present] = index.options.is_revised;
        if is_present || index.options.stored().next().is_none() {
            return FunctionRevision::Present;
        }
        let mut has_tsquery = index
            .ordinals(table)
            .any(|at| table.columns.get(at).is_some_and(|own| own.ty.has_tsquery()));
        let called =
            index.options.stored().flat_map(|own| own.uses()).filter_map(|oid| self.routine(oid));
        let mut texts = Vec::from_iter(index.options.stored().map(|own| (&own.text, false)));
        texts.extend(called.map(|routine| (&routine.options.body, true)));
        let (mut seen, mut changes_case, mut has_collate) = (BTreeSet::new(), false, false);
        let mut has_citext = index
            .ordinals(table)
            .any(|at| table.columns.get(at).is_some_and(|own| own.ty.oid() == CITEXT));
        while let Some((text, is_body)) = texts.pop() {
            let text = text.to_lowercase();
            let words = BTreeSet::from_iter(text.split(|c: char| !c.is_alphanumeric() && c != '_'));
            has_citext |= words.contains("citext");
            has_collate |= words.contains("collate");
            changes_case |= text.contains("~~*")
                || ["lower", "upper", "initcap", "ilike"].iter().any(|name| words.contains(name));
            has_tsquery |= text.contains("tsquery");
            if !is_second && words.iter().any(|word| revision::has_changed(word, has_citext)) {
                return FunctionRevision::First;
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
        let of_domains = self
            .types(table.database)
            .map(|own| self.domain_collation(Some(own.descriptor.definition.oid)));
        let mut collations = table.columns.iter().map(|own| own.tuning.collation).chain(of_domains);
        if has_tsquery && !is_third {
            FunctionRevision::Second
        } else if changes_case && (has_collate || collations.any(|oid| self.has_ascii_case(oid))) {
            FunctionRevision::Third
        } else {
            FunctionRevision::Present
        }
    }
}
