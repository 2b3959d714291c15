//! The rows of `shardforge_vector_indexes`.

use shardforge_value::datum::Row;

use crate::rows::Source;

/// Returns the state of each vector index on this node.
pub(crate) fn graphs(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let services = &source.context.services;
    let tables = source.catalog.tables(source.database).filter(|table| table.routing().is_none());
    tables.flat_map(move |table| {
        table.indexes.iter().filter(|index| index.options.is_approximate()).map(move |index| {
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
            line.int8("bytes", size.bytes as i64).done()
        })
    })
}
