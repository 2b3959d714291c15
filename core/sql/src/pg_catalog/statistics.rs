//! `pg_stats`, and the sizes of relations. Sizes are estimates from the last analysis, without compression.

use super::rows::Source;
use crate::context::execution::ExecContext;
use crate::context::wire::text_of;
use crate::store::rows;
use shardforge_base::auth::privilege;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_planner::catalog::statistics::TableStatistics;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

const PAGE_BYTES: f64 = 8_192.0;
/// The usual size of a key with its timestamp, in bytes.
const ENTRY_BYTES: f64 = 28.0;

/// Returns the rows and pages of a table, or of one of its indexes.
fn extent(
    context: &ExecContext,
    table: &TableDescriptor,
    index: Option<&IndexDescriptor>,
) -> Option<(f64, f64)> {
    let known = context.services.statistics.analyzed(table.oid)?;
    let width =
        |at: usize| known.position(&table.columns[at]).map_or(8.0, |at| known.columns[at].width);
    let bytes = match index {
        None => known.bytes + known.rows * ENTRY_BYTES,
        Some(index) if index.primary || !index.options.has_entries() => 0.0,
        Some(index) => known.rows * (ENTRY_BYTES + index.ordinals(table).map(width).sum::<f64>()),
    };
    Some((known.rows, (bytes / PAGE_BYTES).ceil()))
}

/// Returns `reltuples` and `relpages`.
pub(super) fn rows_and_pages(context: &ExecContext, relation: &Relation) -> (f64, f64) {
    match relation {
        Relation::Table(table) => extent(context, table, None),
        Relation::Index(table, at) => extent(context, table, table.indexes.get(*at)),
        Relation::View(_) | Relation::Sequence(_) => None,
    }
    .unwrap_or((-1.0, 0.0))
}

/// Computes `pg_relation_size` and its relatives.
pub(super) fn relation_size(
    context: &ExecContext,
    name: &str,
    argument: &Datum,
) -> Result<Datum, SqlError> {
    let (catalog, oid) = (context.catalog()?, argument.as_i64().unwrap_or(0) as u32);
    let own = |relation: &Relation| rows_and_pages(context, relation).1;
    let indexes = |relation: &Relation| match relation {
        Relation::Table(table) => table
            .indexes
            .iter()
            .filter_map(|index| extent(context, table, Some(index)))
            .map(|(_, pages)| pages)
            .sum(),
        _ => 0.0,
    };
    let pages = match (name, catalog.relation_by_oid(oid)) {
        ("pg_database_size", _) => catalog
            .databases()
            .filter(|database| database.oid == oid || argument.as_str() == Some(&database.name))
            .flat_map(|database| catalog.relations(database.oid))
            .map(own)
            .sum(),
        (_, None) => 0.0,
        ("pg_indexes_size", Some(relation)) => indexes(relation),
        ("pg_total_relation_size", Some(relation)) => own(relation) + indexes(relation),
        (_, Some(relation)) => own(relation),
    };
    Ok(Datum::Int8((pages * PAGE_BYTES) as i64))
}

/// Returns the rows of `pg_stats`: the columns that the role may read in all rows.
pub(super) async fn column_statistics(source: &Source<'_>) -> Result<Vec<Row>, SqlError> {
    let (authority, mut rows) = (source.context.authority(&source.catalog), Vec::new());
    for known in rows::load_all::<TableStatistics>(&source.context.open.txn).await? {
        let Some(table) = source.catalog.table_by_oid(known.table).filter(|table| {
            table.database == source.database && authority.policies(table.oid).is_none()
        }) else {
            continue;
        };
        for column in &table.columns {
            let Some(own) = known.position(column).map(|at| &known.columns[at]).filter(|_| {
                authority
                    .authorize(
                        Operation::Column(privilege::SELECT, column.id as i16 + 1),
                        table.oid,
                    )
                    .is_ok()
            }) else {
                continue;
            };
            source.context.tick(own.common.len() + own.bounds.len()).await;
            let (real, text) = (
                |value: f64| Datum::Float4(value as f32),
                |value: &Datum| Datum::text(&text_of(value, &column.ty)),
            );
            let list = |ty, items: Vec<Datum>| {
                if items.is_empty() { Datum::Null } else { Datum::array(ty, items) }
            };
            // As in PostgreSQL, a negative number is a share of the rows.
            let distinct = if known.rows < 10.0 * own.distinct {
                -own.distinct / known.rows
            } else {
                own.distinct
            };
            rows.push(
                source
                    .line()
                    .text("schemaname", &table.schema)
                    .text("tablename", &table.name)
                    .text("attname", &column.name)
                    .set("null_frac", real(own.null_share))
                    .int4("avg_width", own.width as i32)
                    .set("n_distinct", real(distinct))
                    .set("correlation", real(own.correlation))
                    .set(
                        "most_common_vals",
                        list(
                            DataType::Text,
                            own.common.iter().map(|(value, _)| text(value)).collect(),
                        ),
                    )
                    .set(
                        "most_common_freqs",
                        list(
                            DataType::Float4,
                            own.common.iter().map(|(_, share)| real(*share)).collect(),
                        ),
                    )
                    .set(
                        "histogram_bounds",
                        list(DataType::Text, own.bounds.iter().map(text).collect()),
                    )
                    .done(),
            );
        }
    }
    Ok(rows)
}
