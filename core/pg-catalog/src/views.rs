//! Finds the system view that a name refers to.

use shardforge_parser::ast::ObjectName;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::snapshot::{INFORMATION_SCHEMA, PG_CATALOG};
pub(crate) use shardforge_planner::catalog::system_views::{
    SystemRelation as View, all, by_oid, by_type, view,
};

/// Returns the system view that a name refers to, unless a relation in an earlier schema hides it.
pub fn find_view(
    scope: CatalogScope<'_>,
    schema: Option<&str>,
    name: &str,
) -> Option<&'static View> {
    if let Some(schema) = schema {
        return view(schema, name);
    }
    let place = |schema: &str| scope.path.iter().position(|path_schema| path_schema == schema);
    let (earlier, found) = match view(PG_CATALOG, name) {
        Some(catalog_view) => (scope.before_catalog().len(), catalog_view),
        None => (place(INFORMATION_SCHEMA)?, view(INFORMATION_SCHEMA, name)?),
    };
    scope
        .catalog
        .relation(scope.database, &scope.path[..earlier], None, name)
        .is_none()
        .then_some(found)
}

/// As [`find_view`], for a name in a statement.
pub fn named_view(scope: CatalogScope<'_>, name: &ObjectName) -> Option<&'static View> {
    find_view(scope, name.schema().map(|schema| schema.text.as_str()), &name.name().text)
}
