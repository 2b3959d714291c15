//! Partitions in the system views.

use super::names::type_name;
use super::rows::Source;
use crate::context::execution::ExecContext;
use shardforge_parser::ast::PartitionBound;
use shardforge_planner::bind::deparse::identifier;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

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
    let shown = |value: &Datum| literal(value, ty);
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

fn literal(value: &Datum, ty: &DataType) -> String {
    match value {
        Datum::Null => "NULL".to_owned(),
        // The label may have been renamed.
        Datum::Enum(own)
            if let DataType::Enum(ty) = ty
                && let Ok(now) = ty.at(own.place) =>
        {
            format!("'{}'", now.label.replace('\'', "''"))
        }
        Datum::Int4(number @ 0..) => number.to_string(),
        _ => format!("'{}'", super::statistics::stored_text(value, ty).replace('\'', "''")),
    }
}

/// `pg_get_partition_constraintdef`. Returns `None` for a table that is no partition, and for one that takes all rows.
pub(super) fn constraint_text(
    context: &ExecContext,
    catalog: &Catalog,
    part: &TableDescriptor,
) -> Option<Datum> {
    let table = catalog.table_by_oid(part.partition?.0)?;
    let column = &table.columns[table.partition_key()?];
    let (key, ty) = (identifier(&column.name), type_name(context, catalog, &column.ty));
    let shown = |value: &Datum| match literal(value, &column.ty) {
        text if text.starts_with('\'') => format!("{text}::{ty}"),
        text => text,
    };
    let joined = |parts: Vec<String>, word: &str| match parts.as_slice() {
        [one] => one.clone(),
        _ => format!("({})", parts.join(word)),
    };
    let is_set = || vec![format!("({key} IS NOT NULL)")];
    let within = |low: &Option<Datum>, high: &Option<Datum>| -> Vec<String> {
        let ends = [(">=", low), ("<", high)].into_iter();
        ends.filter_map(|(op, end)| Some(format!("({key} {op} {})", shown(end.as_ref()?))))
            .collect()
    };
    let among = |values: &[&Datum]| {
        let texts: Vec<_> =
            values.iter().filter(|value| !value.is_null()).map(|value| shown(value)).collect();
        let test = match texts.as_slice() {
            [] => None,
            [one] => Some(format!("({key} = {one})")),
            _ => Some(format!("({key} = ANY (ARRAY[{}]))", texts.join(", "))),
        };
        let (first, word) = if texts.len() < values.len() {
            (vec![format!("({key} IS NULL)")], " OR ")
        } else {
            (is_set(), " AND ")
        };
        joined(first.into_iter().chain(test).collect(), word)
    };
    let text = match &table.partitions().iter().find(|own| own.oid == part.oid)?.bound {
        PartitionBound::List(values) => among(&values.iter().collect::<Vec<_>>()),
        PartitionBound::Range(low, high) => joined([is_set(), within(low, high)].concat(), " AND "),
        PartitionBound::Default => {
            let (mut values, mut ranges) = (Vec::new(), Vec::new());
            for other in table.partitions() {
                match &other.bound {
                    PartitionBound::List(own) => values.extend(own),
                    PartitionBound::Range(None, None) => ranges.push("true".to_owned()),
                    PartitionBound::Range(low, high) => {
                        ranges.push(joined(within(low, high), " AND "))
                    }
                    PartitionBound::Default => {}
                }
            }
            values.sort();
            match (values.is_empty(), ranges.is_empty()) {
                (true, true) => return None,
                (true, false) => format!(
                    "(NOT {})",
                    joined([is_set(), vec![joined(ranges, " OR ")]].concat(), " AND ")
                ),
                (false, _) => format!("(NOT {})", among(&values)),
            }
        }
    };
    Some(Datum::text(&text))
}

/// `pg_partition_root`. Returns `None` for a table that neither is nor has partitions.
pub(super) fn root(table: &TableDescriptor) -> Option<Datum> {
    let own = table.partitioning.as_ref().map(|_| table.oid);
    table.partition.map(|(parent, _)| parent).or(own).map(Datum::Oid)
}

/// `pg_partition_ancestors`, as an array.
pub(super) fn ancestors(table: &TableDescriptor) -> Option<Datum> {
    let oids = match table.partition {
        Some((parent, own)) => vec![own, parent],
        None => vec![table.partitioning.as_ref().and(Some(table.oid))?],
    };
    Some(Datum::array(DataType::Regclass, oids.into_iter().map(Datum::Oid).collect()))
}
