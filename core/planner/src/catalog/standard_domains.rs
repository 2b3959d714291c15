//! The five domains of `information_schema`. Every database has them without a row in the catalog.
//!
//! # Source
//!
//! PostgreSQL 15, "The Information Schema", section "Data Types". The OIDs are those of a new cluster.

use std::rc::Rc;

use super::descriptor::CheckDescriptor;
use super::objects::{DomainDefinition, TypeDescriptor, TypeRules, TypeShape};
use super::snapshot::{Catalog, INFORMATION_SCHEMA, UserType};
use super::stored::StoredSql;
use shardforge_base::auth::principal::SUPERUSER_OID;
use shardforge_value::types::DataType;
use shardforge_value::types::enums::EnumType;
use shardforge_value::types::precision::TimePrecision;

/// The name and the OID of each domain, and the name and the modifiers of its base type. The type of its arrays has the OID before.
const DOMAINS: [(&str, u32, &str, &[i64]); 5] = [
    ("cardinal_number", 13_221, "int4", &[]),
    ("character_data", 13_224, "varchar", &[]),
    ("sql_identifier", 13_226, "name", &[]),
    ("time_stamp", 13_232, "timestamptz", &[2]),
    ("yes_or_no", 13_234, "varchar", &[3]),
];

/// The OID of a domain, and the name and the text of its constraint. The constraint has the next OID.
const CHECKS: [(u32, &str, &str); 2] = [
    (13_221, "cardinal_number_domain_check", "value >= 0"),
    (13_234, "yes_or_no_check", "value IN ('YES', 'NO')"),
];

/// Returns the OID and the base type of the domain with a name.
pub fn standard_domain(name: &str) -> Option<(u32, DataType)> {
    let (_, oid, base, modifiers) = DOMAINS.iter().find(|domain| domain.0 == name)?;
    Some((*oid, DataType::from_sql_name(base, modifiers).ok()?))
}

/// Whether an OID is that of one of the domains, or of the type of its arrays.
pub fn is_standard_domain(oid: u32) -> bool {
    DOMAINS.iter().any(|domain| domain.1 == oid || domain.1 - 1 == oid)
}

/// Returns the collation of the domains with a base type. A `name` has "C" by itself.
pub fn standard_collation(base: &DataType) -> Option<u32> {
    matches!(base, DataType::Varchar(_)).then_some(super::collation::C_COLLATION)
}

impl Catalog {
    /// Returns the domains of `information_schema`. Their descriptors have the database 0.
    pub fn standard_domains(&self) -> &[UserType] {
        self.standard_domains
            .get_or_init(|| DOMAINS.iter().filter_map(|domain| described(domain.0)).collect())
    }

    /// Returns the types of a database that have a name, in any schema.
    pub(super) fn types_named<'a>(
        &'a self,
        database: u32,
        name: &str,
    ) -> impl Iterator<Item = &'a UserType> {
        let standard = standard_domain(name).and_then(|domain| self.type_by_oid(domain.0));
        self.types(database)
            .filter(move |user_type| user_type.descriptor.definition.name == name)
            .chain(standard)
    }
}

fn described(name: &str) -> Option<UserType> {
    let (oid, ty) = standard_domain(name)?;
    let stored = |text: &str| StoredSql { text: text.to_owned(), ..StoredSql::default() };

    // Build the checks of the domain. Each reads the value as column 0.
    let checks = CHECKS.iter().filter(|check| check.0 == oid).map(|(_, name, text)| {
        let mut expr = stored(text);
        let name = (*name).to_owned();
        expr.resolved.columns.insert(1, Some(0));
        CheckDescriptor {
            oid: oid + 1,
            name,
            expr,
            columns: vec![0],
            valid: true,
            no_inherit: false,
        }
    });

    // The timestamp domain has two fractional digits and a default.
    let is_time = ty.category() == b'D';
    let domain = DomainDefinition {
        base: ty.clone(),
        rules: TypeRules { precision: is_time.then_some(TimePrecision(2)), ..TypeRules::default() },
        not_null: false,
        collation: standard_collation(&ty),
        default: is_time.then(|| stored("CURRENT_TIMESTAMP(2)")),
        checks: checks.collect(),
    };
    let schema = INFORMATION_SCHEMA.to_owned();
    let name = name.to_owned();
    let descriptor = TypeDescriptor {
        database: 0,
        owner: SUPERUSER_OID,
        definition: EnumType { oid, array_oid: oid - 1, schema, name, labels: Vec::new() },
        shape: TypeShape::Domain(domain),
        field_rules: Vec::new(),
        gaps: Default::default(),
    };
    Some(UserType { descriptor: Rc::new(descriptor), ty })
}
