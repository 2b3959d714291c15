//! The rows of `shardforge_vector_indexes`.

use shardforge_value::datum::Row;

use crate::rows::Source;

/// Returns the state of each vector index on this node.
pub(crate) fn graphs(source: &Source<'_>) -> Vec<Row> {
    let services = &source.context.services;
    let mut rows = Vec::new();
    for table in source.catalog.tables(source.database).filter(|table| table.routing().is_none()) {
        for index in table.indexes.iter().filter(|index| index.options.is_approximate()) {
            let (size, is_refused) = services.common.vectors.state(table, index);
            let state = match size {
                None if is_refused => "too large",
                None => "not loaded",
                Some(graph_size)
                    if graph_size.linked < graph_size.points
                        && services.analytic().large_rows <= graph_size.points =>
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
