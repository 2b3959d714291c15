//! The operator classes of vector indexes, and `shardforge_vector_indexes`.

use shardforge_planner::catalog::vector_index::{VECTOR_METHODS, VectorClass};
use shardforge_value::datum::Row;

use super::rows::Source;

/// The OIDs of `pg_am`, `pg_opclass` and `pg_opfamily`.
const METHOD: u32 = 2601;
const CLASS: u32 = 2616;
const FAMILY: u32 = 2753;

/// Returns the OIDs of the access methods, classes and families, each after that of its catalog.
pub(super) fn members() -> impl Iterator<Item = (u32, u32)> {
    let classes = VectorClass::all().flat_map(|own| [(CLASS, own.oid), (FAMILY, own.oid)]);
    classes.chain(VECTOR_METHODS.map(|(oid, _)| (METHOD, oid)))
}

/// Returns the classes with the OID of their schema, if the database has the extension.
pub(super) fn classes(source: &Source<'_>) -> Vec<(VectorClass, u32)> {
    let extension = source.catalog.extensions(source.database).find(|own| own.name == "vector");
    let schema = extension.map(|own| source.namespace(&own.schema));
    VectorClass::all().filter_map(|class| Some((class, schema?))).collect()
}

/// Returns the state of each vector index on this node.
pub(super) fn graphs(source: &Source<'_>) -> Vec<Row> {
    let (services, mut rows) = (&source.context.services, Vec::new());
    for table in source.catalog.tables(source.database).filter(|own| own.routing().is_none()) {
        for index in table.indexes.iter().filter(|own| own.options.is_approximate()) {
            let (size, is_refused) = services.vectors.state(table, index);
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
