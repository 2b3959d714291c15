//! Creates, attaches, detaches and empties partitions. Each of these locks the whole table.
//!
//! A table that becomes a partition keeps its OID, and so does a partition that becomes a table. So privileges,
//! policies, comments and views remain with it.

use std::rc::Rc;

use super::create_table::{Draft, key_columns};
use super::fill::Rows;
use super::{alter, attachable, comment, foreign_key, lock, names};
use crate::context::execution::ExecContext;
use crate::context::temporary::is_temporary;
use crate::execute::evaluator::Evaluator;
use crate::execute::foreign_key::{settle, settle_table};
use crate::execute::planned::PlanFacts;
use crate::execute::row_id::OldRow;
use crate::execute::write::TableWriter;
use crate::store::rows::Locked;
use crate::store::table_access::TableAccess;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_parser::ast::{
    AlterTableAction, ColumnChange, Expr, Name, ObjectName, PartitionBound, Statement,
    TableConstraint, TableConstraintKind,
};
use shardforge_planner::bind::{StoredKind, bind_written, restricted};
use shardforge_planner::catalog::descriptor::{CheckDescriptor, ColumnDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::catalog::partition::{Partitioning, TablePartition, overlap_test};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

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
        return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
    };
    let values = async |exprs: &[Box<Expr>]| {
        let mut all = Vec::new();
        for expr in exprs {
            let facts = PlanFacts::of(context).await?;
            let column = &table.columns[at];
            let (value, _) =
                bind_written(expr, StoredKind::Default(&column.ty, &column.name), &facts)?;
            let value = restricted(value, &column.ty, TypeRules { domain: None, ..column.rules });
            // Earlier programs cannot decode a catalog with padding.
            all.push(Evaluator::of(context).value(&value, &[]).await?.without_padding());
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
    let overlaps = overlap_test(&bound);
    if !overlaps(&bound)
        || matches!(
            bound,
            PartitionBound::Range(Some(Datum::Null), _)
                | PartitionBound::Range(_, Some(Datum::Null))
        )
    {
        let message = format!("empty range bound specified for partition \"{name}\"");
        return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    for other in &own.parts {
        context.pause_if_spent().await;
        if overlaps(&other.bound) {
            let message =
                format!("partition \"{name}\" would overlap partition \"{}\"", other.name);
            return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
        }
    }
    drop(overlaps);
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

/// A table whose rows only move. No trigger fires, and its expressions run as its owner.
struct QuietTable {
    owners: Rc<ExecContext>,
    access: Rc<TableAccess>,
}

impl QuietTable {
    async fn new(table: &TableDescriptor, context: &ExecContext) -> Result<Self, SqlError> {
        let owners = Rc::new(context.as_owner(&*context.open.catalog().await?, table.owner));
        let table = TableDescriptor { triggers: Vec::new(), ..table.clone() };
        Ok(Self { owners, access: Rc::new(TableAccess::new(Rc::new(table))) })
    }

    fn writer(&self) -> TableWriter<'_> {
        TableWriter::for_changes(&self.owners, Rc::clone(&self.access))
    }

    /// Stores the remaining rows of a writer, and checks the keys of all.
    async fn finish(
        &self,
        mut writer: TableWriter<'_>,
        context: &ExecContext,
    ) -> Result<(), SqlError> {
        writer.finish().await?;
        settle(&self.owners).await?;
        context.absorb_notices(&self.owners);
        Ok(())
    }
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

/// Moves a partition to another schema.
pub(super) async fn set_schema(
    part: &TableDescriptor,
    to: &str,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some((parent, oid)) = part.partition else { return Ok(()) };
    // The same statement may have moved the table.
    context.open.catalog_changed();
    let Some(locked) = lock::table(context, parent).await? else { return Ok(()) };
    names::release(context, part.database, &part.schema, &part.name).await?;
    names::claim(context, to, &part.name, oid).await?;
    let moved = |parts: &mut Vec<TablePartition>| {
        parts.iter_mut().filter(|own| own.oid == oid).for_each(|own| own.schema = to.to_owned());
    };
    change_parts(&locked, context, moved).await.map(drop)
}

/// Adds a partition without rows. Returns the descriptor with which its rows are written.
async fn add(
    table: &ObjectName,
    (oid, schema, name): (u32, &str, &str),
    bound: &PartitionBound<Box<Expr>>,
    context: &Rc<ExecContext>,
) -> Result<TableDescriptor, SqlError> {
    let locked = lock::named_table(context, table).await?;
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
        let message = format!(
            "updated partition constraint for default partition \"{}\" would be violated by some row",
            default.name
        );
        let check = async |row: OldRow| match new.partition_for(&row.values) == Some(oid) {
            true => Err(SqlError::new(sqlstate::CHECK_VIOLATION, message.clone())),
            false => Ok(()),
        };
        each_row(&new, context, check).await?;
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
    add(table, (context.new_number().await?, &schema, name), bound, context).await.map(drop)
}

/// ATTACH PARTITION: copies the rows of the attached table, and removes its storage.
pub(super) async fn attach(
    table: &ObjectName,
    name: &ObjectName,
    bound: &PartitionBound<Box<Expr>>,
    context: &Rc<ExecContext>,
) -> Result<(), SqlError> {
    let parent = lock::named_table(context, table).await?.value;
    let locked = lock::named_table(context, name).await?;
    let (old, catalog) = (&locked.value, context.open.catalog().await?);
    attachable::check_table(old, &parent, &PlanFacts::held(context)?)?;
    let checks = attachable::own_checks(old, &parent, context)?;
    let parts = old.indexes.iter().map(|own| own.oid).chain(old.checks.iter().map(|own| own.oid));
    for oid in parts.chain(old.foreign_keys.iter().map(|own| own.oid)) {
        comment::remove_on(context, &catalog, oid).await?;
    }
    settle_table(old.oid, context).await?;
    super::drop::remove_table(context, &locked).await?;
    context.open.catalog_changed();
    let part = add(table, (old.oid, &old.schema, &old.name), bound, context).await?;
    attachable::check_implied(&checks, &part)?;
    let target = QuietTable::new(&part, context).await?;
    let mut writer = target.writer();
    each_row(old, context, async |row| writer.insert(&row.values).await).await?;
    target.finish(writer, context).await?;
    settle_table(parent.oid, context).await
}

/// DETACH PARTITION: moves the rows to storage of their own.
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
    settle_table(parent.oid, context).await?;
    remove(oids, context).await?;
    create_detached(&part, &parent, context).await?;
    let catalog = context.open.catalog().await?;
    let stored = |oid| catalog.table_by_oid(oid).ok_or_else(|| names::undefined(name));
    let target = QuietTable::new(stored(part.oid)?, context).await?;
    let mut writer = target.writer();
    let is_taken = |row: &[Datum]| parent.partition_for(row) == Some(part.oid);
    take_rows(stored(parent.oid)?, &is_taken, Some(&mut writer), context).await?;
    target.finish(writer, context).await
}

/// Creates the table that a partition becomes. Its columns keep their numbers, to which privileges refer.
async fn create_detached(
    part: &TableDescriptor,
    parent: &TableDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut table = TableDescriptor {
        id: TableId(context.new_number().await?),
        columns: part.columns.clone(),
        dropped: part.dropped.clone(),
        ..TableDescriptor::new(part.oid, part.database, (&part.schema, &part.name), part.owner)
    };
    for check in &parent.checks {
        table.checks.push(CheckDescriptor { oid: context.new_number().await?, ..check.clone() });
    }
    for key in &parent.foreign_keys {
        foreign_key::copy(context, &mut table, key).await?;
    }
    let catalog = context.open.catalog().await?;
    let mut draft = Draft::extending(context, &catalog, table);
    for index in &parent.indexes {
        if index.constraint {
            let columns = index.columns.iter().map(|key| key.column).collect();
            draft.key(None, columns, index.primary, index.options.clone())?;
        } else if index.options.build.is_none() {
            draft.indexes.push(index.clone());
        }
    }
    draft.write().await
}

/// Deletes some rows of a locked table, and inserts them with `target`, whose table has the same constraints.
async fn take_rows(
    table: &Rc<TableDescriptor>,
    is_taken: &dyn Fn(&[Datum]) -> bool,
    mut target: Option<&mut TableWriter<'_>>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let is_referenced = !context.open.catalog().await?.references_to(table.oid).is_empty();
    let source = QuietTable::new(table, context).await?;
    let mut writer = source.writer();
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
            target.insert_unchecked(&row.values).await?;
        }
        writer.delete(&row).await.map(drop)
    })
    .await?;
    source.finish(writer, context).await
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
                    attachable::has_same_default([(&table, column), (&table, &new)], &facts)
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
