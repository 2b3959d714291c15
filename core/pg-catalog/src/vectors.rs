//! The rows of `shardforge_vector_indexes`.

use shardforge_value::datum::Row;

use crate::rows::Source;

/// Returns the state of each vector index on this node.
pub(crate) fn graphs(source: &Source<'_>) -> Vec<Row> {
    let (services, mut rows) = (&source.context.services, Vec::new());
    for table in source.catalog.tables(source.database).filter(|own| own.routing().is_none()) {
        for index in table.indexes.iter().filter(|own| own.options.is_approximate()) {
            let (size, is_refused) = services.common.vectors.state(table, index);
            let state = match size {
                None if is_refused => "too large",
                None => "not loaded",
                Some(own)
                    if own.linked < own.points && services.analytic().large_rows <= own.points =>
                {
                    "linking"
                }
                Some(_) => "ready",
            };
            let size = size.unwrap_or_default();
            let line = source.line().oid("indexrelid", index.oid).text("state", state);
            let line = line.int8("points", size.points as i64).int8("linked", size.linked as i64);
            rows.push(line.int8("bytes", size.bytes as i64).done());
        }
    }
    rows
}
