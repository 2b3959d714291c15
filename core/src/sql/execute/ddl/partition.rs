//! Creates, attaches, detaches and empties partitions. Each of these locks the whole table.

use super::create_table::{Draft, key_columns};
use super::depend::Object;
use super::fill::Rows;
use super::{alter, depend, lock, names};
use crate::base::error::{SqlError, sqlstate};
use crate::row::datum::Datum;
use crate::row::eval::eval;
use crate::row::types::DataType;
use crate::sql::bind::{StoredKind, bind_stored, bind_written};
use crate::sql::catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use crate::sql::catalog::partition::{Partitioning, TablePartition};
use crate::sql::catalog::store::Locked;
use crate::sql::catalog::table_access::TableAccess;
use crate::sql::error::INVALID_OBJECT_DEFINITION;
use crate::sql::execute::planned::PlanFacts;
use crate::sql::execute::reference;
use crate::sql::execute::run::evaluated;
use crate::sql::execute::write::{OldRow, TableWriter};
use crate::sql::parse::ast::{
    AlterTableAction, ColumnChange, Expr, LikePart, Name, ObjectName, PartitionBound, Statement,
    TableConstraint, TableConstraintKind, TableLike,
};
use crate::sql::statement::context::ExecContext;
use crate::sql::statement::temporary::is_temporary;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Maximum number of partitions of a table. A row is compared with their bounds one by one.
const PARTITIONS_MAX: usize = 4_096;

/// Describes PARTITION BY.
pub(super) fn by_column(
    table: &TableDescriptor,
    name: &Name,
    is_list: bool,
) -> Result<Partitioning, SqlError> {
    let column = &table.columns[usize::from(key_columns(table, std::slice::from_ref(name))?[0])];
    if matches!(
        column.ty,
        DataType::Compound(_)
            | DataType::Row(_)
            | DataType::Array(_)
            | DataType::Json
            | DataType::Jsonb
    ) {
        return Err(SqlError::unsupported(format!("a partition key of type {}", column.ty)));
    }
    Ok(Partitioning { column: column.id, is_list, parts: Vec::new() })
}

/// Computes the values of a bound, and checks it against the other partitions.
async fn new_bound(
    table: &TableDescriptor,
    name: &str,
    bound: &PartitionBound<Box<Expr>>,
    context: &Rc<ExecContext>,
) -> Result<PartitionBound<Datum>, SqlError> {
    let (Some(own), Some(at)) = (&table.partitioning, table.partition_key()) else {
        let message = format!("\"{}\" is not partitioned", table.name);
        return Err(SqlError::new(INVALID_OBJECT_DEFINITION, message));
    };
    let values = async |exprs: &[Box<Expr>]| {
        let mut all = Vec::new();
        for expr in exprs {
            let facts = PlanFacts::of(context).await?;
            let column = &table.columns[at];
            let (value, _) =
                bind_written(expr, StoredKind::Default(&column.ty, &column.name), &facts)?;
            all.push(evaluated(context, |context| eval(&value, &[], context)).await?);
        }
        Ok::<_, SqlError>(all)
    };
    let bound = match bound {
        PartitionBound::Default => PartitionBound::Default,
        PartitionBound::List(exprs) if own.is_list => PartitionBound::List(values(exprs).await?),
        PartitionBound::Range(low, high) if !own.is_list => PartitionBound::Range(
            values(low.as_slice()).await?.pop(),
            values(high.as_slice()).await?.pop(),
        ),
        _ => {
            let message = format!(
                "invalid bound specification for a {} partition",
                if own.is_list { "list" } else { "range" }
            );
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
    };
    if !bound.overlaps(&bound)
        || matches!(
            bound,
            PartitionBound::Range(Some(Datum::Null), _)
                | PartitionBound::Range(_, Some(Datum::Null))
        )
    {
        let message = format!("empty range bound specified for partition \"{name}\"");
        return Err(SqlError::new(INVALID_OBJECT_DEFINITION, message));
    }
    if let Some(other) = own.parts.iter().find(|part| part.bound.overlaps(&bound)) {
        let message = format!("partition \"{name}\" would overlap partition \"{}\"", other.name);
        return Err(SqlError::new(INVALID_OBJECT_DEFINITION, message));
    }
    if PARTITIONS_MAX <= own.parts.len() {
        let message = format!("a table can have at most {PARTITIONS_MAX} partitions");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(bound)
}

/// Passes all rows of a table to `visit`.
async fn each_row(
    table: &Rc<TableDescriptor>,
    context: &ExecContext,
    mut visit: impl AsyncFnMut(OldRow) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    let access = TableAccess::new(Rc::clone(table));
    let mut rows = Rows::new(&access);
    while let Some(batch) = rows.next(context).await? {
        for found in batch {
            visit(OldRow {
                values: access.decode(&found.row)?,
                key: found.key,
                version: found.version,
            })
            .await?;
        }
    }
    Ok(())
}

/// A writer for rows that only move: no trigger fires.
fn quiet_writer<'a>(table: &TableDescriptor, context: &'a ExecContext) -> TableWriter<'a> {
    TableWriter::for_changes(
        context,
        Rc::new(TableAccess::new(Rc::new(TableDescriptor {
            triggers: Vec::new(),
            ..table.clone()
        }))),
    )
}

/// Stores a table with other partitions. Returns the new descriptor.
async fn change_parts(
    locked: &Locked<TableDescriptor>,
    context: &ExecContext,
    change: impl FnOnce(&mut Vec<TablePartition>),
) -> Result<Rc<TableDescriptor>, SqlError> {
    let mut new = (*locked.value).clone();
    new.version += 1;
    if let Some(own) = &mut new.partitioning {
        change(&mut own.parts);
    }
    lock::fence(context, locked).await?;
    alter::replace(context, locked, &new).await?;
    context.open.catalog().await.map(|_| Rc::new(new))
}

/// Adds a partition without rows. Returns the descriptor with which its rows are written.
async fn add(
    table: &ObjectName,
    (schema, name): (&str, &str),
    bound: &PartitionBound<Box<Expr>>,
    context: &Rc<ExecContext>,
) -> Result<TableDescriptor, SqlError> {
    let (locked, oid) = (lock::named_table(context, table).await?, context.new_number().await?);
    let bound = new_bound(&locked.value, name, bound, context).await?;
    if is_temporary(schema) {
        let message = "a partition cannot be temporary";
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message));
    }
    names::hold_schema(context, schema).await?;
    names::claim(context, schema, name, oid).await?;
    let new = change_parts(&locked, context, |parts| {
        parts.push(TablePartition { oid, schema: schema.to_owned(), name: name.to_owned(), bound })
    })
    .await?;
    if let Some(default) =
        locked.value.partitions().iter().find(|part| part.bound == PartitionBound::Default)
    {
        each_row(&new, context, async |row| { if new.partition_for(&row.values) == Some(oid) { let message = format!("updated partition constraint for default partition \"{}\" would be violated by some row", default.name); return Err(SqlError::new(sqlstate::CHECK_VIOLATION, message)); } Ok(()) }).await?;
    }
    Ok(TableDescriptor { name: name.to_owned(), partition: Some((new.oid, oid)), ..(*new).clone() })
}

/// CREATE TABLE … PARTITION OF.
pub(super) async fn create(
    table: &ObjectName,
    name: &ObjectName,
    bound: &PartitionBound<Box<Expr>>,
    if_not_exists: bool,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let (schema, name) = (names::schema_for_new(context, &catalog, name)?, &name.name().text);
    if catalog.relation(context.facts.database.oid, &[], Some(&schema), name).is_some() {
        return names::skip_or_fail(context, names::exists_already(name), if_not_exists);
    }
    names::check_no_type(context, &catalog, &schema, name)?;
    add(table, (&schema, name), bound, context).await.map(drop)
}

/// Whether two columns, each with its table, have the same default or are computed in the same way.
fn has_same_default(
    columns: [(&Rc<TableDescriptor>, &ColumnDescriptor); 2],
    facts: &PlanFacts,
) -> bool {
    let [one, other] = columns.map(|(table, column)| {
        let kind = match table.ordinal(&column.name).filter(|_| column.is_computed()) {
            Some(at) => StoredKind::Computed(table, at),
            None => StoredKind::Default(&column.ty, &column.name),
        };
        column.default.as_ref().map(|own| bind_stored(own, kind, facts).ok())
    });
    one == other
}

/// ATTACH PARTITION: drops the attached table, and copies its rows.
pub(super) async fn attach(
    table: &ObjectName,
    name: &ObjectName,
    bound: &PartitionBound<Box<Expr>>,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let (parent, old) = (
        lock::named_table(context, table).await?.value,
        lock::named_table(context, name).await?.value,
    );
    let facts = PlanFacts::of(context).await?;
    let fits = |(own, wanted): (&ColumnDescriptor, &ColumnDescriptor)| {
        (&own.name, &own.ty, own.nullable, own.is_computed())
            == (&wanted.name, &wanted.ty, wanted.nullable, wanted.is_computed())
            // pg_dump sets a default of the table after ATTACH.
&& (own.default.is_none() || wanted.default.is_none() || has_same_default([(&old, own), (&parent, wanted)], &facts))
    };
    if old.columns.len() != parent.columns.len()
        || !old.columns.iter().zip(&parent.columns).all(fits)
    {
        let message = format!("table \"{name}\" does not have the columns of table \"{table}\"");
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message));
    }
    let keys = |own: &TableDescriptor| {
        own.indexes
            .iter()
            .filter(|index| index.unique || index.constraint)
            .map(|index| {
                index
                    .columns
                    .iter()
                    .map(|key| index.key_name(own, key.column))
                    .chain(index.options.predicate.iter().map(|predicate| predicate.over(own)))
                    .chain(index.options.operators.clone())
                    .collect()
            })
            .collect::<BTreeSet<Vec<_>>>()
    };
    if old.partitioning.is_some()
        || old.materialized.is_some()
        || !old.triggers.is_empty()
        || !old.foreign_keys.is_empty()
        || !keys(&old).is_subset(&keys(&parent))
    {
        return Err(SqlError::unsupported("a partition with its own keys, triggers or partitions"));
    }
    super::drop::drop_objects(
        &|_| Ok((vec![Object::Relation(old.oid)], Vec::new())),
        false,
        context,
    )
    .await?;
    let mut writer =
        quiet_writer(&add(table, (&old.schema, &old.name), bound, context).await?, context);
    each_row(&old, context, async |row| writer.insert(&row.values).await).await?;
    writer.finish().await?;
    reference::settle(context).await
}

/// DETACH PARTITION: moves the rows to a new table.
pub(super) async fn detach(
    table: &ObjectName,
    name: &ObjectName,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let (parent, catalog) =
        (lock::named_table(context, table).await?.value, context.open.catalog().await?);
    let part = names::table(context, &catalog, name)?;
    let Some(oids) = part.partition.filter(|(own, _)| *own == parent.oid) else {
        let message = format!("relation \"{name}\" is not a partition of relation \"{table}\"");
        return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
    };
    depend::report(
        context,
        &catalog,
        &depend::targets(&catalog, part.database, &[Object::Relation(part.oid)]),
        false,
    )?;
    remove(oids, context).await?;
    let catalog = context.open.catalog().await?;
    let mut draft = Draft::new(context, &catalog, &part.schema, &part.name).await?;
    draft.like(&TableLike {
        source: table.clone(),
        before: 0,
        including: [
            LikePart::Defaults,
            LikePart::Constraints,
            LikePart::Generated,
            LikePart::Indexes,
        ]
        .into(),
    })?;
    draft.write().await?;
    let catalog = context.open.catalog().await?;
    let mut writer = quiet_writer(&*names::table(context, &catalog, name)?, context);
    take_rows(
        &names::table(context, &catalog, table)?,
        &|row| parent.partition_for(row) == Some(part.oid),
        Some(&mut writer),
        context,
    )
    .await?;
    writer.finish().await?;
    reference::settle(context).await
}

/// Deletes some rows of a locked table, and inserts them with `target`.
async fn take_rows(
    table: &Rc<TableDescriptor>,
    is_taken: &dyn Fn(&[Datum]) -> bool,
    mut target: Option<&mut TableWriter<'_>>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (is_referenced, mut writer) = (
        !context.open.catalog().await?.references_to(table.oid).is_empty(),
        quiet_writer(table, context),
    );
    each_row(table, context, async |row| {
        if !is_taken(&row.values) {
            return Ok(());
        }
        if is_referenced {
            return Err(SqlError::unsupported(
                "removing rows with a partition of a table that a foreign key refers to",
            )
            .hint("Delete the rows first."));
        }
        if let Some(target) = &mut target {
            target.insert(&row.values).await?;
        }
        writer.delete(&row).await.map(drop)
    })
    .await?;
    writer.finish().await
}

/// Deletes the rows of a partition. The new version of the table makes the shards refuse rows that others are inserting.
pub(super) async fn empty((table, oid): (u32, u32), context: &ExecContext) -> Result<(), SqlError> {
    let Some(locked) = lock::table(context, table).await? else { return Ok(()) };
    let table = change_parts(&locked, context, |_| {}).await?;
    take_rows(&table, &|row| table.partition_for(row) == Some(oid), None, context).await
}

/// Removes the name and the bound of a partition.
pub(super) async fn remove(
    (table, oid): (u32, u32),
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some(locked) = lock::table(context, table).await? else { return Ok(()) };
    for part in locked.value.partitions().iter().filter(|part| part.oid == oid) {
        names::release(context, locked.value.database, &part.schema, &part.name).await?;
    }
    change_parts(&locked, context, |parts| parts.retain(|part| part.oid != oid)).await.map(drop)
}

/// Whether a statement gives a partition an index, key, default or owner that it has from its table. pg_dump writes these.
pub(super) async fn is_inherited(
    statement: &Statement,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let (name, actions) = match statement {
        Statement::CreateIndex(create) => (&create.table, &[][..]),
        Statement::AlterTable(alter) => (&alter.name, alter.actions.as_slice()),
        _ => return Ok(false),
    };
    let facts = PlanFacts::of(context).await?;
    let Some(table) = names::table(context, &facts.catalog, name)
        .ok()
        .filter(|table| table.partition.is_some())
        .map(|part| facts.catalog.storage_of(part))
    else {
        return Ok(false);
    };
    Ok(match (statement, actions) {
        (Statement::CreateIndex(create), _) => {
            let (columns, options) = super::index::describe(create, &table, context)?;
            table.indexes.iter().any(|index| {
                (index.unique, &index.columns, &index.options)
                    == (create.unique, &columns, &options)
            })
        }
        (
            _,
            [
                AlterTableAction::AddConstraint(TableConstraint {
                    kind: TableConstraintKind::PrimaryKey | TableConstraintKind::Unique,
                    columns,
                    ..
                }),
            ],
        ) => {
            let columns = key_columns(&table, columns)?;
            table.indexes.iter().any(|index| {
                index.constraint
                    && index.is_key()
                    && index.columns.iter().map(|key| &key.column).eq(&columns)
            })
        }
        (_, [AlterTableAction::AlterColumn { name, change: ColumnChange::Default(value) }]) => {
            match table.ordinal(&name.text).map(|at| &table.columns[at]) {
                Some(column) => {
                    let default = super::default::of_column(value, column, context).await?;
                    let new = ColumnDescriptor { default, ..column.clone() };
                    has_same_default([(&table, column), (&table, &new)], &facts)
                }
                None => false,
            }
        }
        (_, [AlterTableAction::Owner(role)]) => {
            names::role(context, &facts.catalog, role)?.oid == table.owner
        }
        _ => false,
    })
}
