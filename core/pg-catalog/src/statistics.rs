//! `pg_stats`, and the sizes of relations. Sizes are estimates from the last analysis, without compression.

use crate::functions::Outcome;
use crate::privileges::{Inquired, find};
use crate::rows::Source;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_planner::catalog::statistics::TableStatistics;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::wire::text_of;
use shardforge_sql::store::rows;
use shardforge_value::codec::text::fit_string;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

pub(crate) const PAGE_BYTES: f64 = 8_192.0;
/// The usual size of a key with its timestamp, in bytes.
const ENTRY_BYTES: f64 = 28.0;

/// Returns the rows and pages of a table, or of one of its indexes.
fn extent(
    context: &ExecContext,
    table: &TableDescriptor,
    index: Option<&IndexDescriptor>,
) -> Option<(f64, f64)> {
    let known = context.services.common.statistics.analyzed(table.oid)?;
    let width =
        |at: usize| known.position(&table.columns[at]).map_or(8.0, |at| known.columns[at].width);
    let bytes = match index {
        // The rows are stored in the primary key. Their keys count for that index, and their values for the table.
        None if table.primary().is_some() => known.bytes,
        None => known.bytes + known.rows * ENTRY_BYTES,
        Some(index) if index.primary => known.rows * ENTRY_BYTES,
        Some(index) if !index.options.has_entries() => 0.0,
        Some(index) => known.rows * (ENTRY_BYTES + index.ordinals(table).map(width).sum::<f64>()),
    };
    Some((known.rows, (bytes / PAGE_BYTES).ceil()))
}

/// Returns `reltuples` and `relpages`.
pub(crate) fn rows_and_pages(context: &ExecContext, relation: &Relation) -> (f64, f64) {
    match relation {
        Relation::Table(table) => extent(context, table, None),
        Relation::Index(table, at) => extent(context, table, table.indexes.get(*at)),
        Relation::View(_) | Relation::Sequence(_) => None,
    }
    .unwrap_or((-1.0, 0.0))
}

/// Returns the size of a fork of a relation in bytes. Only the main fork has data.
pub(crate) fn relation_size(context: &ExecContext, oid: u32, fork: Option<&str>) -> Outcome {
    match fork {
        None | Some("main") => size(context, oid, |relation| rows_and_pages(context, relation).1),
        Some("fsm" | "vm" | "init") => size(context, oid, |_| 0.0),
        Some(_) => Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, "invalid fork name")
            .hint(r#"Valid fork names are "main", "fsm", "vm", and "init"."#)),
    }
}

pub(crate) fn indexes_size(context: &ExecContext, oid: u32) -> Outcome {
    size(context, oid, |relation| index_pages(context, relation))
}

pub(crate) fn total_size(context: &ExecContext, oid: u32) -> Outcome {
    size(context, oid, |relation| {
        rows_and_pages(context, relation).1 + index_pages(context, relation)
    })
}

pub(crate) fn database_size(context: &ExecContext, database: &Datum) -> Outcome {
    let catalog = context.catalog()?;
    let oid = find(context, Inquired::Database, database)?;
    if !catalog.databases().any(|database| database.oid == oid) {
        return Ok(Datum::Null);
    }
    let pages: f64 =
        catalog.relations(oid).map(|relation| rows_and_pages(context, relation).1).sum();
    Ok(Datum::Int8((pages * PAGE_BYTES) as i64))
}

/// All relations are in `pg_default`.
pub(crate) fn tablespace_size(context: &ExecContext, tablespace: &Datum) -> Outcome {
    const DEFAULT: u32 = 1663;
    let catalog = context.catalog()?;
    let oid = find(context, Inquired::Tablespace, tablespace)?;
    if super::properties::is_listed(context, "pg_tablespace", oid)?.is_null() {
        return Ok(Datum::Null);
    }
    let all = catalog
        .databases()
        .filter(|_| oid == DEFAULT)
        .flat_map(|database| catalog.relations(database.oid));
    let pages: f64 = all.map(|relation| rows_and_pages(context, relation).1).sum();
    Ok(Datum::Int8((pages * PAGE_BYTES) as i64))
}

/// Converts pages of a relation to bytes. Returns null if there is no such relation.
fn size(context: &ExecContext, oid: u32, pages: impl FnOnce(&Relation) -> f64) -> Outcome {
    let catalog = context.catalog()?;
    let is_empty = super::views::by_oid(oid).is_some() || catalog.type_by_oid(oid).is_some();
    let pages = catalog.relation_by_oid(oid).map(pages).or(is_empty.then_some(0.0));
    Ok(pages.map_or(Datum::Null, |pages| Datum::Int8((pages * PAGE_BYTES) as i64)))
}

fn index_pages(context: &ExecContext, relation: &Relation) -> f64 {
    let Relation::Table(table) = relation else { return 0.0 };
    table.indexes.iter().filter_map(|index| Some(extent(context, table, Some(index))?.1)).sum()
}

/// Returns the rows of `pg_stats`: the columns that the role may read in all rows.
pub(crate) async fn column_statistics(source: &Source<'_>) -> Result<Vec<Row>, SqlError> {
    let authority = source.context.authority(&source.catalog);
    let mut rows = Vec::new();
    for known in rows::load_all::<TableStatistics>(&source.context.open.txn).await? {
        // Skip a table whose policies apply to the role, because statistics would reveal hidden rows.
        let Some(table) = source.catalog.table_by_oid(known.table).filter(|table| {
            table.database == source.database && authority.policies(table.oid).is_none()
        }) else {
            continue;
        };
        for column in &table.columns {
            // Skip a column without statistics, or without the SELECT privilege.
            let Some(statistics) =
                known.position(column).map(|at| &known.columns[at]).filter(|_| {
                    authority
                        .authorize(
                            Operation::Column(privilege::SELECT, column.id as i16 + 1),
                            table.oid,
                        )
                        .is_ok()
                })
            else {
                continue;
            };
            source.context.tick(statistics.common.len() + statistics.bounds.len()).await;
            let real = |value: f64| Datum::Float4(value as f32);
            let text = |value: &Datum| Datum::text(&stored_text(value, &column.ty));
            let list = |ty, items: Vec<Datum>| {
                if items.is_empty() { Datum::Null } else { Datum::array(ty, items) }
            };
            // As in PostgreSQL, a negative number is a share of the rows.
            let distinct = if known.rows < 10.0 * statistics.distinct {
                -statistics.distinct / known.rows
            } else {
                statistics.distinct
            };
            rows.push(
                source
                    .line()
                    .text("schemaname", &table.schema)
                    .text("tablename", &table.name)
                    .text("attname", &column.name)
                    .set("null_frac", real(statistics.null_share))
                    .int4("avg_width", statistics.width as i32)
                    .set("n_distinct", real(distinct))
                    .set("correlation", real(statistics.correlation))
                    .set(
                        "most_common_vals",
                        list(
                            DataType::Text,
                            statistics.common.iter().map(|(value, _)| text(value)).collect(),
                        ),
                    )
                    .set(
                        "most_common_freqs",
                        list(
                            DataType::Float4,
                            statistics.common.iter().map(|(_, share)| real(*share)).collect(),
                        ),
                    )
                    .set(
                        "histogram_bounds",
                        list(DataType::Text, statistics.bounds.iter().map(text).collect()),
                    )
                    .done(),
            );
        }
    }
    Ok(rows)
}

/// Returns a value of the catalog as text. The catalog contains a `char(n)` without its padding.
pub(crate) fn stored_text(value: &Datum, ty: &DataType) -> String {
    let padded = value
        .as_str()
        .filter(|_| matches!(ty, DataType::Char(_)))
        .and_then(|text| fit_string(ty, text, true).ok());
    text_of(padded.as_ref().unwrap_or(value), ty)
}
