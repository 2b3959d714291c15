//! Partitions in the system views.

use crate::names::type_name;
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::PartitionBound;
use shardforge_parser::ast::RangeEnd;
use shardforge_planner::bind::bind_index;
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::descriptor::{CheckDescriptor, ColumnDescriptor};
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_planner::catalog::partition::Partitioning;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::EvalContext;
use shardforge_value::expr::eval;
use shardforge_value::types::DataType;
use std::rc::Rc;

/// `pg_inherits`: each child with its parents, and each of its indexes with that of the table.
pub(crate) fn inherits(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let links = source.tables().flat_map(move |table| {
        let parents = source.catalog.parents(table).zip(1..);
        let of_indexes = table
            .indexes
            .iter()
            .filter_map(move |index| Some((index.oid, table.original_of(index.oid)?, 1)));
        parents.map(move |(parent, number)| (table.oid, parent.oid, number)).chain(of_indexes)
    });
    let line = move |(child, parent, number)| {
        source.line().oid("inhrelid", child).oid("inhparent", parent).int4("inhseqno", number)
    };
    let pending = source.tables().filter_map(|table| Some((table.oid, table.former_parent()?, 1)));
    let pending = pending.map(move |link| line(link).bool("inhdetachpending", true).done());
    links.map(move |link| line(link).done()).chain(pending)
}

/// `pg_partitioned_table`.
pub(crate) fn partitioned(source: &Source<'_>) -> impl Iterator<Item = Row> {
    source.tables().filter_map(move |table| {
        let partitioning = table.partitioning.as_ref()?;
        let of_keys = |oid: &dyn Fn(usize) -> u32| {
            Datum::array(
                DataType::Oid,
                (0..partitioning.key.columns.len()).map(oid).map(Datum::Oid).collect(),
            )
        };
        Some(
            source
                .line()
                .oid("partrelid", table.oid)
                .text("partstrat", &partitioning.strategy.word()[..1])
                .set(
                    "partclass",
                    of_keys(&|at| {
                        super::operator_classes::of_key(
                            source,
                            partitioning.strategy.method(),
                            table,
                            &partitioning.key,
                            at,
                        )
                    }),
                )
                .set(
                    "partcollation",
                    of_keys(&|at| {
                        super::tuning::of_key(table, &partitioning.key, at).collation.unwrap_or(0)
                    }),
                )
                .int2("partnatts", partitioning.key.columns.len())
                .oid("partdefid", partitioning.default_part().unwrap_or(0))
                .set(
                    "partattrs",
                    Datum::array(
                        DataType::Int2,
                        partitioning
                            .key
                            .columns
                            .iter()
                            .map(|key| {
                                Datum::Int2(
                                    table
                                        .columns
                                        .get(usize::from(key.column))
                                        .map_or(0, |column| column.id as i16 + 1),
                                )
                            })
                            .collect(),
                    ),
                )
                .done(),
        )
    })
}

/// `pg_get_partkeydef`.
pub(crate) fn partition_key_text(
    context: &ExecContext,
    _: &Catalog,
    table: &Rc<TableDescriptor>,
) -> Option<Datum> {
    let partitioning = table.partitioning.as_ref()?;
    let keys = key_texts(context, table, partitioning).into_iter().enumerate();
    Some(Datum::text(&format!(
        "{} ({})",
        partitioning.strategy.word().to_uppercase(),
        Vec::from_iter(keys.map(|(at, key)| key
            + &super::tuning::collate_clause(context, &partitioning.key, at)
            + &super::definition::class_clause(context, table, &partitioning.key, at)))
        .join(", ")
    )))
}

fn key_texts(
    context: &ExecContext,
    table: &Rc<TableDescriptor>,
    partitioning: &Partitioning,
) -> Vec<String> {
    partitioning
        .key
        .columns
        .iter()
        .map(|key| super::definition::key(context, table, &partitioning.key, key, false))
        .collect()
}

/// `pg_class.relpartbound`.
pub(crate) fn bound_text(catalog: &Catalog, part: &TableDescriptor) -> Option<Datum> {
    let table = catalog.table_by_oid(part.bounding_table()?)?;
    let partitioning = table.partitioning.as_ref()?;
    let shown = |at: usize, value: &Datum| {
        literal(value, partitioning.key.key_type(table, partitioning.key.columns[at].column))
    };
    let end = |end: &[RangeEnd<Datum>]| {
        Vec::from_iter(end.iter().enumerate().map(|(at, end)| match end {
            RangeEnd::Min => "MINVALUE".to_owned(),
            RangeEnd::Value(value) => shown(at, value),
            RangeEnd::Max => "MAXVALUE".to_owned(),
        }))
        .join(", ")
    };
    Some(Datum::text(&match partitioning.bound_of(part.oid)? {
        PartitionBound::Default => "DEFAULT".to_owned(),
        PartitionBound::List(values) => format!(
            "FOR VALUES IN ({})",
            Vec::from_iter(values.iter().map(|value| shown(0, value))).join(", ")
        ),
        PartitionBound::Range(low, high) => {
            format!("FOR VALUES FROM ({}) TO ({})", end(low), end(high))
        }
        PartitionBound::Hash(modulus, remainder) => {
            format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
        }
    }))
}

pub fn literal(value: &Datum, ty: &DataType) -> String {
    match value {
        Datum::Null => "NULL".to_owned(),
        Datum::Bool(is_true) => is_true.to_string(),
        // The label may have been renamed.
        Datum::Enum(enum_value)
            if let DataType::Enum(ty) = ty
                && let Ok(now) = ty.at(enum_value.place) =>
        {
            format!("'{}'", now.label.replace('\'', "''"))
        }
        Datum::Int4(number @ 0..) => number.to_string(),
        _ => format!("'{}'", super::statistics::stored_text(value, ty).replace('\'', "''")),
    }
}

/// `pg_get_partition_constraintdef`. Returns `None` for a table that is no partition, and for one that takes all rows.
pub fn constraint_text(
    context: &ExecContext,
    catalog: &Catalog,
    part: &Rc<TableDescriptor>,
) -> Option<Datum> {
    let mut all = Vec::new();
    for part in catalog.ancestors(part) {
        if let Some(table) = catalog.parent_of(part)
            && let Some(partitioning) = &table.partitioning
        {
            let shown = &|at: usize, value: &Datum| {
                let ty = partitioning.key.key_type(table, partitioning.key.columns[at].column);
                match literal(value, ty) {
                    text if text.starts_with('\'') => {
                        format!("{text}::{}", type_name(context, catalog, ty))
                    }
                    text => text,
                }
            };
            all.splice(
                ..0,
                BoundText { keys: key_texts(context, table, partitioning), shown }.conditions(
                    table.oid,
                    partitioning,
                    partitioning.bound_of(part.oid)?,
                ),
            );
        }
    }
    (!all.is_empty()).then(|| Datum::text(&joined(all, " AND ")))
}

fn joined(parts: Vec<String>, word: &str) -> String {
    match parts.as_slice() {
        [] => "true".to_owned(),
        [one] => one.clone(),
        _ => format!("({})", parts.join(word)),
    }
}

/// Writes bounds as conditions. `shown` writes a value of the key at a position.
struct BoundText<'a> {
    keys: Vec<String>,
    shown: &'a dyn Fn(usize, &Datum) -> String,
}

impl BoundText<'_> {
    fn conditions(
        &self,
        oid: u32,
        partitioning: &Partitioning,
        bound: &PartitionBound<Datum>,
    ) -> Vec<String> {
        let are_set = || self.keys.iter().map(|key| format!("({key} IS NOT NULL)"));
        match bound {
            PartitionBound::List(values) => vec![self.among(values)],
            PartitionBound::Range(low, high) => are_set().chain(self.within(low, high)).collect(),
            PartitionBound::Hash(modulus, remainder) => vec![format!(
                "satisfies_hash_partition('{oid}'::oid, {modulus}, {remainder}, {})",
                self.keys.join(", ")
            )],
            PartitionBound::Default if partitioning.parts.len() == 1 => Vec::new(),
            PartitionBound::Default => {
                let mut values = Vec::new();
                let mut ranges = Vec::new();
                for other in &partitioning.parts {
                    match &other.bound {
                        PartitionBound::List(listed_values) => {
                            values.extend_from_slice(listed_values)
                        }
                        PartitionBound::Range(low, high) => {
                            ranges.push(joined(self.within(low, high), " AND "))
                        }
                        PartitionBound::Hash(..) | PartitionBound::Default => {}
                    }
                }
                values.sort();
                vec![format!(
                    "(NOT {})",
                    if ranges.is_empty() {
                        self.among(&values)
                    } else {
                        joined(are_set().chain([joined(ranges, " OR ")]).collect(), " AND ")
                    }
                )]
            }
        }
    }

    fn among(&self, values: &[Datum]) -> String {
        let key = &self.keys[0];
        let texts = Vec::from_iter(
            values.iter().filter(|value| !value.is_null()).map(|value| (self.shown)(0, value)),
        );
        let test = match texts.as_slice() {
            [] => None,
            [one] => Some(format!("({key} = {one})")),
            _ if values.iter().any(|value| matches!(value, Datum::Array(_))) => {
                Some(joined(texts.iter().map(|one| format!("({key} = {one})")).collect(), " OR "))
            }
            _ => Some(format!("({key} = ANY (ARRAY[{}]))", texts.join(", "))),
        };
        let (first, word) =
            if texts.len() < values.len() { ("IS NULL", " OR ") } else { ("IS NOT NULL", " AND ") };
        joined([format!("({key} {first})")].into_iter().chain(test).collect(), word)
    }

    fn within(&self, low: &[RangeEnd<Datum>], high: &[RangeEnd<Datum>]) -> Vec<String> {
        let test = |end: &[RangeEnd<Datum>], at: usize, op: &str| {
            if let RangeEnd::Value(value) = &end[at] {
                Some(format!("({} {op} {})", self.keys[at], (self.shown)(at, value)))
            } else {
                None
            }
        };
        let equal = low.iter().zip(high).take_while(|(low, high)| low == high).count();
        let mut all = Vec::from_iter((0..equal).filter_map(|at| test(low, at, "=")));
        for (end, [op, or_equal], open) in
            [(low, [">", ">="], RangeEnd::Min), (high, ["<", "<="], RangeEnd::Max)]
        {
            let case = |at: usize| {
                let last = test(
                    end,
                    at,
                    if *end.get(at + 1).unwrap_or(&RangeEnd::Min) == open { or_equal } else { op },
                )?;
                Some(joined(
                    (equal..at).filter_map(|at| test(end, at, "=")).chain([last]).collect(),
                    " AND ",
                ))
            };
            let cases = Vec::from_iter((equal..end.len()).map_while(case));
            all.extend((!cases.is_empty()).then(|| joined(cases, " OR ")));
        }
        all
    }
}

/// Returns the table of a table or index, if it is partitioned or a partition.
fn table_in_tree(catalog: &Catalog, oid: u32) -> Option<&Rc<TableDescriptor>> {
    let (Relation::Table(table) | Relation::Index(table, _)) = catalog.relation_by_oid(oid)? else {
        return None;
    };
    (table.partitioning.is_some() || parent(catalog, oid).is_some()).then_some(table)
}

fn parent(catalog: &Catalog, oid: u32) -> Option<u32> {
    match catalog.relation_by_oid(oid)? {
        Relation::Table(table) => Some(table.parent.as_ref()?.oid),
        Relation::Index(table, _) => table.original_of(oid),
        Relation::Sequence(_) | Relation::View(_) => None,
    }
}

/// Returns a table or index and those above it.
fn path(catalog: &Catalog, oid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(table_in_tree(catalog, oid).map(|_| oid), move |child| {
        parent(catalog, *child)
    })
}

/// `pg_partition_root`
pub(crate) fn root(context: &ExecContext, oid: u32) -> Result<Datum, SqlError> {
    Ok(path(&*context.catalog()?, oid).last().map_or(Datum::Null, Datum::Oid))
}

/// `pg_partition_ancestors`
pub(crate) fn ancestors(context: &ExecContext, oid: u32) -> Result<Datum, SqlError> {
    Ok(Datum::array(DataType::Regclass, path(&*context.catalog()?, oid).map(Datum::Oid).collect()))
}

/// `pg_partition_tree`
pub(crate) fn tree(context: &ExecContext, oid: u32) -> Result<Datum, SqlError> {
    let catalog = &*context.catalog()?;
    let Some(table) = table_in_tree(catalog, oid) else { return Ok(Datum::Null) };
    let mut all = Vec::from_iter(catalog.partition_tree(table).filter_map(|part| {
        let member_oid = if table.oid == oid {
            part.oid
        } else {
            part.indexes[catalog.index_in(part, oid)?].oid
        };
        Some((
            path(catalog, member_oid).position(|above| above == oid)?,
            member_oid,
            part.partitioning.is_none(),
        ))
    }));
    all.sort_unstable();
    let row = |(level, member_oid, is_leaf): (usize, u32, bool)| {
        let parent = parent(catalog, member_oid).map_or(Datum::Null, Datum::Oid);
        [Datum::Oid(member_oid), parent, Datum::Bool(is_leaf), Datum::Int4(level as i32)]
    };
    Ok(Datum::array(DataType::Unknown, all.into_iter().flat_map(row).collect()))
}

/// `tableoid` of a row that is written to a partitioned table. `row` has the values of the columns in partition keys.
pub(crate) fn partition_of(
    context: &ExecContext,
    mut oid: u32,
    evaluation: &EvalContext<'_>,
    row: &[Datum],
) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;
    let named = catalog.table_by_oid(oid).filter(|table| table.columns.len() == row.len());
    while let Some(table) = catalog.table_by_oid(oid)
        && let Some(partitioning) = &table.partitioning
    {
        let row = &named.map_or_else(|| row.to_vec(), |named| table.row_from(named, row));
        let bound = bind_index(table, &partitioning.key, &super::scope(context, &catalog))?;
        let value = |key: &IndexColumn| match key.column.checked_sub(FIRST_EXPRESSION) {
            Some(at) => eval(&bound.expressions[usize::from(at)], row, evaluation),
            None => Ok(row.get(usize::from(key.column)).cloned().unwrap_or_default()),
        };
        let Some(part) = partitioning
            .find(&partitioning.key.columns.iter().map(value).collect::<Result<Vec<_>, _>>()?)
        else {
            return Ok(Datum::Null);
        };
        oid = part;
    }
    Ok(Datum::Oid(oid))
}

impl RowBuilder {
    /// Sets the columns of `pg_attribute` that show where a column is defined.
    pub(crate) fn inherited_column(
        self,
        catalog: &Catalog,
        table: &TableDescriptor,
        column: &ColumnDescriptor,
    ) -> Self {
        let count =
            catalog.parents(table).filter(|parent| parent.ordinal(&column.name).is_some()).count();
        self.bool(
            "attislocal",
            table.parent.is_none() && !table.inheritance.columns.contains(&column.id),
        )
        .int4("attinhcount", count as i32)
    }

    /// Does the same in `pg_constraint`, for a CHECK constraint.
    pub(crate) fn inherited_check(
        self,
        catalog: &Catalog,
        table: &TableDescriptor,
        check: &CheckDescriptor,
    ) -> Self {
        let count =
            catalog.parents(table).filter(|parent| parent.passes_check(&check.name)).count();
        self.bool(
            "conislocal",
            count == 0 || table.parent.is_none() && !table.inheritance.checks.contains(&check.oid),
        )
        .int4("coninhcount", count as i32)
    }

    /// Sets the columns of `pg_constraint` that show whether a constraint is a partition's copy.
    pub(crate) fn inherited(self, table: &TableDescriptor, oid: u32) -> Self {
        let original = table.original_of(oid);
        self.bool("conislocal", original.is_none())
            .int4("coninhcount", original.is_some().into())
            .oid("conparentid", original.unwrap_or(0))
    }
}
