//! System views that are queries over other ones. `derived.sql` has the queries.
//!
//! A block of that file begins with the names of its views. A view takes the columns of the result that have the names of its own.
//! In `information_schema`, a column `x_catalog` has the name of the database unless `x_schema` is null. Other columns are null there, and zero in `pg_catalog`.

use std::sync::LazyLock;

use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_value::datum::{Datum, Row};

/// Returns the query of the block with a name.
///
/// # Panics
///
/// If the file has no such block. A test reads each view.
fn query(name: &str) -> &'static str {
    static BLOCKS: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
        let blocks =
            include_str!("derived.sql").split("\n\n").filter_map(|block| block.split_once('\n'));
        blocks.flat_map(|(names, sql)| names.split(' ').map(move |name| (name, sql))).collect()
    });
    BLOCKS.iter().find(|(block, _)| *block == name).expect("derived.sql has the block").1
}

pub(crate) async fn rows(source: &Source<'_>) -> Result<Vec<Row>, SqlError> {
    let sql = query(source.view.name);
    // A query with the columns `type_id` and `modifier` gets the columns that describe this type.
    let sql = match sql.contains("type_id") {
        true => format!("WITH typed AS ({sql}) {}", query("(types)")),
        false => sql.to_owned(),
    };
    let view = source.view;
    let context = source.context;
    let (fields, rows) = context.services.routines.query_catalog(&sql, context).await?;
    let position = |name: &str| fields.iter().position(|field| field.name == name);
    let origin = |name: &str| (position(name), position(&name.replace("_catalog", "_schema")));
    let origins: Vec<_> = view.columns.iter().map(|(name, _)| origin(name)).collect();
    let empty =
        if view.schema == PG_CATALOG { source.line() } else { RowBuilder::nulls(view) }.done();
    let complete = |row: Row| -> Row {
        let values = origins.iter().zip(&empty).map(|(origin, empty)| match *origin {
            (Some(at), _) => row[at].clone(),
            (None, Some(schema)) if !row[schema].is_null() => {
                Datum::text(&context.facts.database.name)
            }
            (None, _) => empty.clone(),
        });
        values.collect()
    };
    Ok(source.collect(&mut rows.into_iter().map(complete)).await)
}
