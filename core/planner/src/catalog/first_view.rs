//! The order of the fields of a stored view. It is that of the first format, in which a view had a search path.

use serde::{Deserialize, Serialize};

use super::objects::{ViewDescriptor, ViewField, ViewTable, ViewUse};
use super::stored::StoredSql;

/// A [`ViewDescriptor`] without the resolutions of its query.
#[derive(Serialize, Deserialize)]
pub(super) struct ViewRow {
    oid: u32,
    database: u32,
    schema: String,
    name: String,
    owner: u32,
    columns: Vec<ViewField>,
    query: StoredSql,
    tables: Vec<ViewTable>,
    /// Empty, except in rows of an earlier program.
    path: Vec<String>,
    uses: Vec<ViewUse>,
}

impl From<ViewDescriptor> for ViewRow {
    fn from(view: ViewDescriptor) -> Self {
        let ViewDescriptor {
            oid, database, schema, name, owner, columns, query, tables, uses, ..
        } = view;
        Self { oid, database, schema, name, owner, columns, query, tables, path: Vec::new(), uses }
    }
}

impl From<ViewRow> for ViewDescriptor {
    fn from(row: ViewRow) -> Self {
        let ViewRow { oid, database, schema, name, owner, columns, mut query, tables, path, uses } =
            row;
        query.resolved.pending = Some(path);
        Self {
            oid,
            database,
            schema,
            name,
            owner,
            columns,
            query,
            tables,
            uses,
            settings: Default::default(),
        }
    }
}
