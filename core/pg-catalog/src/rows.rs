//! Computes the rows of a system view from the source that [`crate::sources`] states for it.

use std::rc::Rc;

use crate::keys::WantedValues;
use crate::row_builder::RowBuilder;
use crate::sources::{RowSource, row_source};
use crate::views::{View, view};
use crate::{derived, security};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Row;

/// Rows that are computed when they are read.
pub(crate) type LazyRows<'a> = Box<dyn Iterator<Item = Row> + 'a>;

/// The data from which a view's rows are computed.
pub(crate) struct Source<'a> {
    pub(crate) view: &'static View,
    pub(crate) context: &'a ExecContext,
    pub(crate) catalog: Rc<Catalog>,
    pub(crate) database: u32,
    /// Rows with other values may be omitted.
    pub(crate) wanted: &'a [WantedValues],
}

impl Source<'_> {
    pub(crate) fn line(&self) -> RowBuilder {
        RowBuilder::new(self.view)
    }

    /// Collects rows. Charges a unit of work for each value, and can pause after each row.
    pub(crate) async fn collect(&self, lines: &mut dyn Iterator<Item = Row>) -> Vec<Row> {
        let mut rows = Vec::new();
        for row in lines {
            work::charge(row.len() as u64);
            rows.push(row);
            self.context.pause_if_spent().await;
        }
        rows
    }

    /// Returns the oid of a schema, or 0 if it does not exist.
    pub(crate) fn namespace(&self, schema: &str) -> u32 {
        self.catalog.schema(self.database, schema).map_or(0, |schema| schema.oid)
    }
}

/// Returns the rows of a view. The result may contain other rows than the `wanted` ones.
///
/// # Panics
///
/// For a view that [`crate::large_objects::scan`] reads.
pub async fn rows(
    schema: &str,
    name: &str,
    wanted: &[WantedValues],
    context: &ExecContext,
) -> Result<Vec<Row>, SqlError> {
    let Some((view, row_source)) = view(schema, name).zip(row_source(name)) else {
        let message = format!("relation \"{schema}.{name}\" does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
    };
    let database = context.facts.database.oid;
    let source = Source {
        view,
        context,
        catalog: context.open.shown_catalog(context.catalog()?),
        database,
        wanted,
    };
    let rows = match row_source {
        RowSource::Rows(compute) => source.collect(&mut compute(&source)).await,
        RowSource::Awaited(compute) => compute(&source).await?,
        RowSource::Query => derived::rows(&source).await?,
        RowSource::Stored { .. } => unreachable!("the executor scans {name}"),
        RowSource::Empty(_) | RowSource::Missing(_) => Vec::new(),
    };
    Ok(security::complete(&source, rows).await)
}

/// Returns the rows of a table of `pg_catalog` whose objects no statement creates.
///
/// # Panics
///
/// If the rows of that table cannot be computed without waiting.
pub(crate) fn fixed_rows(name: &str, context: &ExecContext) -> Result<Vec<Row>, SqlError> {
    match view("pg_catalog", name).zip(row_source(name)) {
        Some((view, RowSource::Rows(compute))) => {
            let database = context.facts.database.oid;
            let source =
                Source { view, context, catalog: context.catalog()?, database, wanted: &[] };
            Ok(compute(&source).collect())
        }
        Some((_, RowSource::Empty(_))) => Ok(Vec::new()),
        _ => unreachable!("{name} has no fixed rows"), // the callers name their tables in the code
    }
}
