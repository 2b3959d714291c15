//! GetSchema: queries of `pg_catalog` with the privileges of the caller, and their conversion.

use std::collections::BTreeMap;

use shardforge_core::api::message::{ApiAnswer, ApiCall};
use shardforge_core::api::program_sql::SESSION_SETTINGS;

use super::request::{self, Checked};
use super::result::fields;
use crate::v1;

/// The queries for tables, columns, constraints, indexes and sources: further columns, joins, and the order.
const QUERIES: [[&str; 3]; 5] = [
    [
        "CASE c.relkind WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' WHEN 'p' THEN 'partitioned table' \
         ELSE 'table' END, CASE WHEN c.relkind IN ('v', 'm') THEN pg_get_viewdef(c.oid) END",
        "",
        "",
    ],
    [
        "a.attname, format_type(a.atttypid, a.atttypmod), a.attnotnull, pg_get_expr(d.adbin, d.adrelid)",
        "JOIN pg_attribute a ON a.attrelid = c.oid AND 0 < a.attnum AND NOT a.attisdropped \
         LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum",
        "ORDER BY a.attnum",
    ],
    ["k.conname, pg_get_constraintdef(k.oid)", "JOIN pg_constraint k ON k.conrelid = c.oid", ""],
    [
        "x.relname, pg_get_indexdef(x.oid)",
        "JOIN pg_index i ON i.indrelid = c.oid JOIN pg_class x ON x.oid = i.indexrelid",
        "",
    ],
    [
        "l.source_schema, l.source_name, l.source_column",
        "JOIN shardforge_lineage l ON l.relid = c.oid",
        "ORDER BY 3, 4, 5",
    ],
];

/// Returns the call that reads a schema at one moment.
///
/// # Errors
///
/// 08P01 or 54000 for an impossible name of a database.
pub fn call(v1::SchemaRequest { database, schema, table }: v1::SchemaRequest) -> Checked {
    let statements = QUERIES.map(|[columns, joins, order]| v1::Statement {
        sql: format!(
            "SELECT n.nspname, c.relname, {columns} FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace {joins} \
             WHERE c.relkind IN ('r', 'p', 'v', 'm') AND $2::text IN ('', c.relname::text) AND (n.nspname = $1::text \
             OR $1::text = '' AND n.nspname <> 'information_schema' AND left(n.nspname, 3) <> 'pg_') {order}"
        ),
        parameters: vec![schema.as_str().into(), table.as_str().into()],
        parameter_sets: Vec::new(),
    });
    let settings = SESSION_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let options = v1::QueryOptions {
        database,
        isolation: "repeatable read".into(),
        read_only: true,
        settings,
        ..Default::default()
    };
    Ok((
        ApiCall::Run(request::statements(statements.into())?),
        request::new_transaction(Some(options))?,
    ))
}

/// Converts the answer to [`call`].
pub fn response(answer: &ApiAnswer) -> v1::SchemaResponse {
    let mut tables = BTreeMap::new();
    for (query, result) in answer.results.iter().enumerate() {
        for row in result.rows.iter().flat_map(fields) {
            let mut row =
                row.map(|value| value.map(|bytes| String::from_utf8_lossy(bytes).into_owned()));
            // Each row begins with the schema and the name of its table. The other fields depend on the query.
            let [schema, name, first] = [(); 3].map(|()| row.next().flatten().unwrap_or_default());
            let [second, third, default_value] = [(); 3].map(|()| row.next().flatten());
            let table = tables.entry((schema.clone(), name.clone())).or_insert(v1::Table {
                schema,
                name,
                ..Default::default()
            });
            // The results have the order of `QUERIES`: tables, columns, constraints, indexes and sources.
            match query {
                0 => (table.kind, table.definition) = (first, second),
                1 => {
                    let type_name = second.unwrap_or_default();
                    let nullable = third.as_deref() != Some("t");
                    table.columns.push(v1::TableColumn {
                        name: first,
                        type_name,
                        nullable,
                        default_value,
                    });
                }
                2 => table.constraints.extend(second.map(|definition| (first, definition))),
                3 => table.indexes.extend(second.map(|definition| (first, definition))),
                _ => add_source(&mut table.sources, first, second.unwrap_or_default(), third),
            }
        }
    }
    v1::SchemaResponse {
        catalog_version: answer.catalog_version.to_string(),
        tables: tables.into_values().collect(),
    }
}

/// Adds a row of `shardforge_lineage`. The rows of one source follow each other.
fn add_source(
    all: &mut Vec<v1::TableSource>,
    schema: String,
    name: String,
    column: Option<String>,
) {
    match all.last_mut().filter(|last| last.schema == schema && last.name == name) {
        Some(last) => last.columns.extend(column),
        None => all.push(v1::TableSource { schema, name, columns: Vec::from_iter(column) }),
    }
}
