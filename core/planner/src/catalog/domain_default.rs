//! The default that a column copies from its domain.

use super::descriptor::ColumnDescriptor;
use super::objects::{TypeRules, TypeShape};
use super::snapshot::Catalog;
use super::stored::StoredSql;
use shardforge_value::types::precision::TimePrecision;

/// Returns the default of a domain.
pub fn default_of(rules: TypeRules, catalog: &Catalog) -> Option<StoredSql> {
    let descriptor = &catalog.type_by_oid(rules.domain?)?.descriptor;
    match &descriptor.shape {
        TypeShape::Domain(domain) if rules.domain == Some(descriptor.definition.oid) => {
            domain.default.clone()
        }
        _ => None,
    }
}

impl ColumnDescriptor {
    /// Whether it has no default of its own. It then has that of its domain, if there is one.
    pub fn follows_domain(&self, catalog: &Catalog) -> bool {
        self.generated.is_none()
            && !self.repeats_default
            && self.default == default_of(self.rules, catalog)
    }

    /// Replaces its default with that of its domain, or with none.
    pub fn reset_default(&mut self, catalog: &Catalog) {
        (self.default, self.repeats_default) = (default_of(self.rules, catalog), false);
    }

    /// Records that its present default is its own, given that of its domain.
    pub fn keep_default(&mut self, of_domain: Option<&StoredSql>) {
        self.repeats_default = of_domain.is_some() && self.default.as_ref() == of_domain;
    }
}

impl Catalog {
    /// Returns the precision in some rules, or else that of their domain.
    pub fn precision_of(&self, mut rules: TypeRules) -> Option<TimePrecision> {
        // A domain is based on an older one, so the chain ends.
        while let Some(oid) = rules.domain {
            let TypeShape::Domain(domain) = &self.type_by_oid(oid)?.descriptor.shape else {
                return None;
            };
            rules = domain.rules;
        }
        rules.precision
    }
}
