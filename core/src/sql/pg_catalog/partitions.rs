//! Partitions in the system views.

use super::rows::Source;
use crate::row::datum::{Datum, Row};
use crate::row::types::DataType;
use crate::sql::bind::deparse::identifier;
use crate::sql::catalog::descriptor::TableDescriptor;
use crate::sql::catalog::snapshot::Catalog;
use crate::sql::parse::ast::PartitionBound;
use crate::sql::statement::wire::text_of;

/// `pg_inherits`: each partition with its table, and each of its keys with that of the table.
pub(super) fn inherits(source: &Source<'_>) -> Vec<Row> {
    let mut pairs = Vec::new();
    for table in source.catalog.tables(source.database) {
        for part in
            table.partitions().iter().filter_map(|part| source.catalog.table_by_oid(part.oid))
        {
            pairs.push((part.oid, table.oid));
            pairs.extend(
                part.indexes
                    .iter()
                    .zip(table.indexes.iter().filter(|index| index.constraint))
                    .map(|(own, parent)| (own.oid, parent.oid)),
            );
        }
    }
    pairs
        .into_iter()
        .map(|(own, parent)| {
            source.line().oid("inhrelid", own).oid("inhparent", parent).int4("inhseqno", 1).done()
        })
        .collect()
}

/// `pg_partitioned_table`.
pub(super) fn partitioned(source: &Source<'_>) -> Vec<Row> {
    source
        .catalog
        .tables(source.database)
        .filter_map(|table| {
            let own = table.partitioning.as_ref()?;
            Some(
                source
                    .line()
                    .oid("partrelid", table.oid)
                    .text("partstrat", if own.is_list { "l" } else { "r" })
                    .int2("partnatts", 1)
                    .set(
                        "partattrs",
                        Datum::array(DataType::Int2, vec![Datum::Int2(own.column as i16 + 1)]),
                    )
                    .done(),
            )
        })
        .collect()
}

/// `pg_get_partkeydef`.
pub(super) fn partition_key_text(table: &TableDescriptor) -> Option<Datum> {
    let strategy = if table.partitioning.as_ref()?.is_list { "LIST" } else { "RANGE" };
    Some(Datum::text(&format!(
        "{strategy} ({})",
        identifier(&table.columns[table.partition_key()?].name)
    )))
}

/// `pg_class.relpartbound`.
pub(super) fn bound_text(catalog: &Catalog, part: &TableDescriptor) -> Option<Datum> {
    let table = catalog.table_by_oid(part.partition?.0)?;
    let ty = &table.columns[table.partition_key()?].ty;
    let shown = |value: &Datum| match value {
        Datum::Null => "NULL".to_owned(), // The label may have been renamed.
        Datum::Enum(own)
            if let DataType::Enum(ty) = ty
                && let Ok(now) = ty.at(own.place) =>
        {
            format!("'{}'", now.label.replace('\'', "''"))
        }
        Datum::Int4(number @ 0..) => number.to_string(),
        _ => format!("'{}'", text_of(value, ty).replace('\'', "''")),
    };
    Some(Datum::text(&match &table.partitions().iter().find(|own| own.oid == part.oid)?.bound {
        PartitionBound::Default => "DEFAULT".to_owned(),
        PartitionBound::List(values) => {
            format!("FOR VALUES IN ({})", values.iter().map(shown).collect::<Vec<_>>().join(", "))
        }
        PartitionBound::Range(low, high) => format!(
            "FOR VALUES FROM ({}) TO ({})",
            low.as_ref().map_or("MINVALUE".to_owned(), shown),
            high.as_ref().map_or("MAXVALUE".to_owned(), shown)
        ),
    }))
}

/// `pg_partition_ancestors`, as an array.
pub(super) fn ancestors(table: &TableDescriptor) -> Option<Datum> {
    let oids = match table.partition {
        Some((parent, own)) => vec![own, parent],
        None => vec![table.partitioning.as_ref().and(Some(table.oid))?],
    };
    Some(Datum::array(DataType::Regclass, oids.into_iter().map(Datum::Oid).collect()))
}
