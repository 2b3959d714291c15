//! The user-defined types and routines that other objects use.

use super::descriptor::FIRST_USER_OID;
use super::descriptor::{ColumnDescriptor, TableDescriptor};
use super::objects::{TypeDescriptor, TypeShape};
use super::routine::RoutineDescriptor;
use super::routine_form::RoutineForm;
use super::snapshot::Catalog;
use super::stored::StoredSql;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;

impl ColumnDescriptor {
    /// Returns the OID of the column's domain or other user-defined type.
    pub fn user_type(&self) -> Option<u32> {
        self.rules.domain.or(self.ty.user_oid())
    }
}

impl TableDescriptor {
    /// Returns the checks, indexes, triggers and statistics objects: OID, kind, name, and the OIDs that each uses.
    pub fn parts(&self) -> impl Iterator<Item = (u32, &'static str, &str, Vec<u32>)> {
        let checks = self
            .checks
            .iter()
            .map(|own| (own.oid, "constraint", own.name.as_str(), own.expr.uses().collect()));
        let indexes = self.indexes.iter().map(|own| {
            (
                own.oid,
                "index",
                own.name.as_str(),
                own.options
                    .stored()
                    .flat_map(StoredSql::uses)
                    .chain(own.options.tuning.collations.values().copied())
                    .collect(),
            )
        });
        let triggers = self.triggers.iter().map(|own| {
            (
                own.oid,
                "trigger",
                own.name.as_str(),
                own.condition
                    .iter()
                    .flat_map(StoredSql::uses)
                    .chain([own.function])
                    .chain(own.clauses.referenced)
                    .collect(),
            )
        });
        let statistics = self.tuning.statistics.iter().map(|own| {
            let uses = own.expressions.iter().flat_map(StoredSql::uses).collect();
            (own.oid, "statistics object", own.name.as_str(), uses)
        });
        checks.chain(indexes).chain(triggers).chain(statistics)
    }
}

impl RoutineDescriptor {
    /// Returns the OIDs of the objects in the parameters and the result. A body in a string does not count.
    pub fn uses(&self) -> Vec<u32> {
        let types = self
            .parameters
            .iter()
            .map(|own| &own.ty)
            .chain([&self.returns])
            .filter_map(DataType::user_oid);
        types
            .chain(self.parameters.iter().filter_map(|own| own.domain))
            .chain(self.domain)
            .chain(self.form.uses())
            .chain(self.standard_body().iter().flat_map(StoredSql::uses))
            .chain(self.parameters.iter().flat_map(|own| &own.default).flat_map(StoredSql::uses))
            .collect()
    }
}

impl TypeDescriptor {
    /// Returns the OIDs of the objects in the definition.
    pub fn uses(&self) -> Vec<u32> {
        match &self.shape {
            TypeShape::Enum => Vec::new(),
            TypeShape::Range(own) if own.is_multirange => vec![own.partner],
            TypeShape::Range(own) => own
                .bound
                .user_oid()
                .into_iter()
                .chain(own.domain)
                .chain([own.difference])
                .filter(|oid| FIRST_USER_OID <= *oid)
                .collect(),
            TypeShape::Composite(fields) => {
                let domains = self
                    .field_rules
                    .iter()
                    .flat_map(|own| [own.domain, own.collation])
                    .flatten()
                    .filter(|oid| FIRST_USER_OID <= *oid);
                fields.iter().filter_map(|(_, ty)| ty.user_oid()).chain(domains).collect()
            }
            TypeShape::Domain(domain) => {
                let texts = domain.checks.iter().map(|check| &check.expr).chain(&domain.default);
                texts
                    .flat_map(StoredSql::uses)
                    .chain(domain.rules.domain)
                    .chain(domain.collation.filter(|oid| super::descriptor::FIRST_USER_OID <= *oid))
                    .chain(domain.base.user_oid())
                    .collect()
            }
        }
    }
}

impl Catalog {
    /// Returns the OID of the collation of the field at a position, unless it is the default.
    pub fn field_collation(&self, row: &RowType, at: usize) -> Option<u32> {
        if let Some(table) = self.table_by_oid(row.oid) {
            return table.columns.get(at)?.tuning.collation;
        } else if let Some(view) = self.view_by_oid(row.oid) {
            return view.settings.collations.get(&at).copied();
        }
        let own =
            self.types.get(&row.oid).and_then(|own| own.descriptor.field_rules.get(at)?.collation);
        own.or_else(|| self.domain_collation(row.rules_at(at).domain))
    }

    /// Returns the OID of the range type to which a multirange type or a constructor belongs.
    pub fn range_of_part(&self, oid: u32) -> Option<u32> {
        if let Some(own) = self.routine(oid).filter(|own| own.form == RoutineForm::Constructor) {
            return Some(own.returns.range_family()?.range.oid());
        }
        let TypeShape::Range(own) = &self.types.get(&oid)?.descriptor.shape else { return None };
        own.is_multirange.then_some(own.partner)
    }
}
