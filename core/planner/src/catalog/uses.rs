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
        let checks = self.checks.iter().map(|check| {
            (check.oid, "constraint", check.name.as_str(), check.expr.uses().collect())
        });
        let indexes = self.indexes.iter().map(|index| {
            (
                index.oid,
                "index",
                index.name.as_str(),
                index
                    .options
                    .stored()
                    .flat_map(StoredSql::uses)
                    .chain(index.options.tuning.collations.values().copied())
                    .collect(),
            )
        });
        let triggers = self.triggers.iter().map(|trigger| {
            (
                trigger.oid,
                "trigger",
                trigger.name.as_str(),
                trigger
                    .condition
                    .iter()
                    .flat_map(StoredSql::uses)
                    .chain([trigger.function])
                    .chain(trigger.clauses.referenced)
                    .collect(),
            )
        });
        let statistics = self.tuning.statistics.iter().map(|object| {
            let uses = object.expressions.iter().flat_map(StoredSql::uses).collect();
            (object.oid, "statistics object", object.name.as_str(), uses)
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
            .map(|parameter| &parameter.ty)
            .chain([&self.returns])
            .filter_map(DataType::user_oid);
        types
            .chain(self.parameters.iter().filter_map(|parameter| parameter.domain))
            .chain(self.domain)
            .chain(self.form.uses())
            .chain(self.standard_body().iter().flat_map(StoredSql::uses))
            .chain(
                self.parameters
                    .iter()
                    .flat_map(|parameter| &parameter.default)
                    .flat_map(StoredSql::uses),
            )
            .collect()
    }
}

impl TypeDescriptor {
    /// Returns the OIDs of the objects in the definition.
    pub fn uses(&self) -> Vec<u32> {
        match &self.shape {
            TypeShape::Enum => Vec::new(),
            TypeShape::Range(range) if range.is_multirange => vec![range.partner],
            TypeShape::Range(range) => range
                .bound
                .user_oid()
                .into_iter()
                .chain(range.domain)
                .chain([range.difference])
                .filter(|oid| FIRST_USER_OID <= *oid)
                .collect(),
            TypeShape::Composite(fields) => {
                let domains = self
                    .field_rules
                    .iter()
                    .flat_map(|rules| [rules.domain, rules.collation])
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
        let declared_collation = self
            .types
            .get(&row.oid)
            .and_then(|user_type| user_type.descriptor.field_rules.get(at)?.collation);
        declared_collation.or_else(|| self.domain_collation(row.rules_at(at).domain))
    }

    /// Returns the OID of the range type to which a multirange type or a constructor belongs.
    pub fn range_of_part(&self, oid: u32) -> Option<u32> {
        if let Some(constructor) =
            self.routine(oid).filter(|routine| routine.form == RoutineForm::Constructor)
        {
            return Some(constructor.returns.range_family()?.range.oid());
        }
        let TypeShape::Range(range) = &self.types.get(&oid)?.descriptor.shape else { return None };
        range.is_multirange.then_some(range.partner)
    }
}
