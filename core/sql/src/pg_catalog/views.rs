//! Names, oids and columns of the system views.

use std::sync::LazyLock;

use crate::context::temporary::implicit_schemas;
use shardforge_parser::ast::ObjectName;
use shardforge_planner::bind::{self, ViewColumn};
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::snapshot::{INFORMATION_SCHEMA, PG_CATALOG};
use shardforge_value::types::DataType;

/// A system view.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) schema: &'static str,
    pub(crate) name: &'static str,
    pub(crate) oid: u32,
    pub(crate) columns: Vec<(&'static str, DataType)>,
}

impl View {
    /// Returns it as the binder needs it.
    pub(crate) fn for_binder(&self) -> bind::Relation {
        let column =
            |(name, ty): &(&str, DataType)| ViewColumn { name: (*name).to_owned(), ty: ty.clone() };
        bind::Relation::View {
            schema: self.schema.to_owned(),
            name: self.name.to_owned(),
            oid: self.oid,
            columns: self.columns.iter().map(column).collect(),
        }
    }
}

/// All views, ordered by schema and name.
static VIEWS: LazyLock<Vec<View>> =
    LazyLock::new(|| include_str!("views.txt").lines().filter_map(parse).collect());

fn parse(line: &'static str) -> Option<View> {
    let mut parts = line.split('|');
    let (name, oid, schema) = (parts.next()?, parts.next()?.parse().ok()?, parts.next()?);
    let columns = parts.next()?.split(' ').filter_map(|column| {
        let (name, ty) = column.split_once(':')?;
        Some((name, data_type(ty)?))
    });
    Some(View { schema, name, oid, columns: columns.collect() })
}

fn data_type(name: &str) -> Option<DataType> {
    match name.strip_prefix('_') {
        Some(element) => data_type(element).map(DataType::array_of),
        None if name == "char" => Some(DataType::InternalChar),
        None => DataType::from_sql_name(name, &[]).ok(),
    }
}

/// Returns the view with this name.
pub(crate) fn view(schema: &str, name: &str) -> Option<&'static View> {
    let at = VIEWS.binary_search_by(|view| (view.schema, view.name).cmp(&(schema, name))).ok()?;
    VIEWS.get(at)
}

/// Returns the view with this oid.
pub(crate) fn by_oid(oid: u32) -> Option<&'static View> {
    VIEWS.iter().find(|view| view.oid == oid)
}

/// Returns all views.
pub(super) fn all() -> &'static [View] {
    &VIEWS
}

/// Returns the system view that a name refers to, unless a relation in an earlier schema hides it.
pub(crate) fn find_view(
    scope: CatalogScope<'_>,
    schema: Option<&str>,
    name: &str,
) -> Option<&'static View> {
    if let Some(schema) = schema {
        return view(schema, name);
    }
    let place = |schema: &str| scope.path.iter().position(|own| own == schema);
    let (earlier, found) = match view(PG_CATALOG, name) {
        Some(own) => (place(PG_CATALOG).unwrap_or_else(|| implicit_schemas(scope.path)), own),
        None => (place(INFORMATION_SCHEMA)?, view(INFORMATION_SCHEMA, name)?),
    };
    scope
        .catalog
        .relation(scope.database, &scope.path[..earlier], None, name)
        .is_none()
        .then_some(found)
}

/// As [`find_view`], for a name in a statement.
pub(crate) fn named_view(scope: CatalogScope<'_>, name: &ObjectName) -> Option<&'static View> {
    find_view(scope, name.schema().map(|own| own.text.as_str()), &name.name().text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_a_view_with_all_its_columns() {
        let lines: Vec<_> = include_str!("views.txt").lines().collect();
        assert_eq!(VIEWS.len(), lines.len());
        for line in lines {
            let view = parse(line).unwrap();
            let columns = line.rsplit('|').next().unwrap().split(' ').count();
            assert_eq!(view.columns.len(), columns, "{}", view.name);
        }
        assert!(VIEWS.is_sorted_by_key(|view| (view.schema, view.name)));
        assert!(view("pg_catalog", "pg_class").is_some());
    }
}
