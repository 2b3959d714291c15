//! Names, OIDs and columns of the system views. `system_views.txt` lists them.

use std::sync::{Arc, LazyLock};

use super::standard_domains::standard_domain;
use shardforge_value::types::DataType;
use shardforge_value::types::record::{RELATION_ARRAYS, RowType};

/// The row type of a view has the view's OID plus this number. Like a user's type, it is stored only as its OID.
const ROW_TYPES: u32 = RELATION_ARRAYS - super::descriptor::FIRST_USER_OID;

/// A system view.
#[derive(Debug)]
pub struct SystemRelation {
    /// `pg_catalog` or `information_schema`.
    pub schema: &'static str,
    /// Its name.
    pub name: &'static str,
    /// Its OID, which is that in PostgreSQL 15.
    pub oid: u32,
    /// The name and the type of each column.
    pub columns: Vec<(&'static str, DataType)>,
    /// The OID of each column's domain.
    pub domains: Vec<Option<u32>>,
}

impl SystemRelation {
    /// Returns the OID of the type of its rows.
    pub fn type_oid(&self) -> u32 {
        ROW_TYPES + self.oid
    }

    /// Returns the type of its rows. Routines can have it, and columns of tables cannot.
    pub fn row_type(&self) -> DataType {
        let fields =
            self.columns.iter().map(|(name, ty)| ((*name).to_owned(), ty.clone())).collect();
        DataType::Row(Arc::new(RowType::of_relation(
            self.type_oid(),
            self.schema,
            self.name,
            fields,
        )))
    }
}

/// Returns the view whose rows have the type with this OID.
pub fn by_type(oid: u32) -> Option<&'static SystemRelation> {
    by_oid(oid.checked_sub(ROW_TYPES)?)
}

/// All views, ordered by schema and name.
static VIEWS: LazyLock<Vec<SystemRelation>> =
    LazyLock::new(|| include_str!("system_views.txt").lines().filter_map(parse).collect());

fn parse(line: &'static str) -> Option<SystemRelation> {
    let mut parts = line.split('|');
    let name = parts.next()?;
    let oid = parts.next()?.parse().ok()?;
    let schema = parts.next()?;
    let columns = parts.next()?.split(' ').filter_map(|column| {
        let (name, ty) = column.split_once(':')?;
        let (domain, base) = standard_domain(ty).unzip();
        Some(((name, base.or_else(|| data_type(ty))?), domain))
    });
    let (columns, domains) = columns.unzip();
    Some(SystemRelation { schema, name, oid, columns, domains })
}

fn data_type(name: &str) -> Option<DataType> {
    match name.strip_prefix('_') {
        Some(element) => data_type(element).map(DataType::array_of),
        None if name == "char" => Some(DataType::InternalChar),
        None => DataType::from_sql_name(name, &[]).ok(),
    }
}

/// Returns the view with this name.
pub fn view(schema: &str, name: &str) -> Option<&'static SystemRelation> {
    let at = VIEWS.binary_search_by(|view| (view.schema, view.name).cmp(&(schema, name))).ok()?;
    VIEWS.get(at)
}

/// Returns the view with this oid.
pub fn by_oid(oid: u32) -> Option<&'static SystemRelation> {
    VIEWS.iter().find(|view| view.oid == oid)
}

/// Returns all views.
pub fn all() -> &'static [SystemRelation] {
    &VIEWS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_is_a_view_with_all_its_columns() {
        let lines: Vec<_> = include_str!("system_views.txt").lines().collect();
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
