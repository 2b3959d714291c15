//! Finds the uses of the functions and types of an extension.

use std::collections::BTreeMap;

use shardforge_parser::{TextPart, respelled};
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::lookup::extension_of;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::{Mention, StoredSql, type_key};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::functions::candidates;
use shardforge_value::types::DataType;

/// Returns the objects whose texts name a function or a type of an extension. A stored text records no built-in objects, so the
/// graph lacks these dependencies.
pub(crate) fn users_in_texts(catalog: &Catalog, database: u32, oid: u32) -> Vec<ObjectAddress> {
    let Some(extension) = catalog.extensions(database).find(|extension| extension.oid == oid)
    else {
        return Vec::new();
    };
    let members = Members(&extension.name);
    let mut all = Vec::new();
    for table in catalog.tables_and_views(database) {
        members.add_parts(table, &mut all);
    }
    let views = catalog.queries(database).filter(|view| {
        members.are_in(&view.query)
            || view.columns.iter().any(|column| members.has(column.ty.oid()))
    });
    all.extend(views.map(|view| ObjectAddress::Relation(view.oid)));
    let routines = catalog.routines(database).filter(|routine| {
        let mut defaults = routine.parameters.iter().flat_map(|parameter| &parameter.default);
        routine.standard_body().is_some_and(|body| members.are_in(&body))
            || defaults.any(|text| members.are_in(text))
    });
    all.extend(routines.map(|routine| ObjectAddress::Routine(routine.oid)));
    all
}

/// Describes the type of a column or the operator class of an index, if it is a member of the extension `used`.
pub(crate) fn used_member(
    context: &ExecContext,
    catalog: &Catalog,
    user: ObjectAddress,
    used: ObjectAddress,
) -> Option<String> {
    let scope = shardforge_pg_catalog::scope(context, catalog);
    let extension = catalog
        .extensions(scope.database)
        .find(|extension| used == ObjectAddress::Extension(extension.oid))?;
    let members = Members(&extension.name);
    match user {
        ObjectAddress::Column(table, id) => {
            let ty = &catalog.table_by_oid(table)?.column_by_id(id)?.ty;
            let (element, brackets) =
                ty.element().map_or((ty.clone(), ""), |element| (element, "[]"));
            let name = scope.qualified(&extension.schema, &element.typname());
            members.has(ty.oid()).then(|| format!("type {name}{brackets}"))
        }
        ObjectAddress::Part(table, _, oid) => {
            let table = catalog.table_by_oid(table)?;
            let index = catalog.relation_by_oid(oid)?.index()?;
            let class = index.classes(table).find(|class| members.has(class.oid))?;
            Some(scope.described_class(class))
        }
        _ => None, // records no member
    }
}

/// The objects of the extension with a name.
#[derive(Clone, Copy)]
struct Members<'a>(&'a str);

impl Members<'_> {
    fn has(self, oid: u32) -> bool {
        extension_of(oid) == Some(self.0)
    }

    /// Whether a text names one of the types, or a function whose name only the extension has.
    fn are_in(self, stored: &StoredSql) -> bool {
        let resolved = &stored.resolved;
        let mut is_found = false;
        respelled(&stored.text, &BTreeMap::new(), |part| {
            is_found |= match part {
                TextPart::Function(name) if resolved.object(&Mention::call(name)).is_none() => {
                    let all = candidates(&name.name().text);
                    !all.is_empty() && all.iter().all(|def| self.has(def.oid))
                }
                TextPart::Type(name) if !resolved.types.contains_key(&type_key(name)) => {
                    DataType::from_sql_name(&name.name().text, &[])
                        .is_ok_and(|ty| self.has(ty.oid()))
                }
                _ => false, // names nothing that is built in
            };
            None
        });
        is_found
    }

    fn are_in_index(self, index: &IndexDescriptor) -> bool {
        index.options.stored().any(|text| self.are_in(text))
            || index.options.method_name() == self.0
    }

    /// Adds the parts of a table or view whose texts use them.
    fn add_parts(self, table: &TableDescriptor, all: &mut Vec<ObjectAddress>) {
        if table.partitioning.iter().any(|partitioning| self.are_in_index(&partitioning.key)) {
            all.push(ObjectAddress::Relation(table.oid));
        }
        let columns = table
            .columns
            .iter()
            .filter(|column| column.default.iter().any(|text| self.are_in(text)));
        all.extend(columns.map(|column| ObjectAddress::Default(table.oid, column.id)));
        let part = |kind, oid| ObjectAddress::Part(table.oid, kind, oid);
        let checks = table.checks.iter().filter(|check| self.are_in(&check.expr));
        all.extend(checks.map(|check| part(PartKind::Constraint, check.oid)));
        let indexes = table.indexes.iter().filter(|index| self.are_in_index(index));
        all.extend(indexes.map(|index| part(PartKind::Index, index.oid)));
        let triggers = table
            .triggers
            .iter()
            .filter(|trigger| trigger.condition.iter().any(|text| self.are_in(text)));
        all.extend(triggers.map(|trigger| part(PartKind::Trigger, trigger.oid)));
    }
}
