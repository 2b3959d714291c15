//! ALTER … RENAME.

use std::rc::Rc;

use crate::common::{lock, names};
use crate::table::check::check_unused;
use crate::table::{inheritance, merge_columns, new_version, typed_table};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{ObjectKind, Rename, RenamedPart};
use shardforge_planner::catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;

pub(crate) async fn rename(what: &Rename, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let found = names::find(context, &catalog, &what.name)?;
    let is_whole = what.part == RenamedPart::Whole;
    let kind = match (found, what.kind) {
        (None, _) if what.if_exists => {
            names::skipped(context, &what.name);
            return Ok(());
        }
        (None, _) => return Err(names::undefined(&what.name)),
        (Some(Relation::Sequence(_)), ObjectKind::Sequence | ObjectKind::Table) if is_whole => {
            return rename_sequence(what, context).await;
        }
        (Some(Relation::Index(..)), ObjectKind::Index | ObjectKind::Table) if is_whole => {
            return rename_index(what, context).await;
        }
        (Some(Relation::Table(_)), ObjectKind::Index | ObjectKind::Table) => {
            return rename_table(what, context).await;
        }
        (Some(Relation::Table(table)), ObjectKind::MaterializedView)
            if table.materialized.is_some() =>
        {
            return rename_table(what, context).await;
        }
        (Some(_), ObjectKind::MaterializedView) => "a materialized view",
        (Some(_), ObjectKind::Sequence) => "a sequence",
        (Some(_), ObjectKind::Index) => "an index",
        (Some(_), _) => "a table",
    };
    let message = format!("\"{}\" is not {kind}", what.name.name());
    Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
}

async fn rename_sequence(what: &Rename, context: &ExecContext) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| match names::find(context, catalog, &what.name)? {
        Some(Relation::Sequence(sequence)) => Ok(Some(Rc::clone(sequence))),
        _ => Ok(None), // dropped meanwhile
    };
    let Some(locked) = lock::bind(context, find).await? else {
        return Err(names::undefined(&what.name));
    };
    let old = &locked.value;
    move_name(
        context,
        old.database,
        old.schema.as_str(),
        old.oid,
        old.name.as_str(),
        what.to.text.as_str(),
    )
    .await?;
    let new = SequenceDescriptor { name: what.to.text.clone(), ..(**old).clone() };
    rows::replace(&context.open.txn, &locked, &new).await?;
    context.open.catalog_changed();
    Ok(())
}

async fn rename_index(what: &Rename, context: &ExecContext) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| match names::find(context, catalog, &what.name)? {
        Some(Relation::Index(table, _)) => Ok(Some(Rc::clone(table))),
        _ => Ok(None), // dropped meanwhile
    };
    // Writers do not depend on the name, so they continue.
    let mode = TableLockMode::ShareUpdateExclusive;
    let Some(locked) = lock::bind_against(context, mode, find).await? else {
        return Err(names::undefined(&what.name));
    };
    let mut new = (*locked.value).clone();
    let at = new.indexes.iter().position(|index| index.name == what.name.name().text);
    let Some(at) = at else { return Err(names::undefined(&what.name)) };
    rename_index_at(&mut new, at, &what.to.text, context).await?;
    new.version += 1;
    new_version::replace(context, &locked, &new).await
}

pub(crate) async fn rename_index_at(
    table: &mut TableDescriptor,
    at: usize,
    to: &str,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let index = &table.indexes[at];
    move_name(context, table.database, table.schema.as_str(), index.oid, index.name.as_str(), to)
        .await?;
    if index.constraint {
        check_unused(table, to)?;
    }
    table.indexes[at].name = to.to_owned();
    Ok(())
}

/// Reserves the new name of a relation and releases the old one.
async fn move_name(
    context: &ExecContext,
    database: u32,
    schema: &str,
    oid: u32,
    from: &str,
    to: &str,
) -> Result<(), SqlError> {
    names::claim(context, schema, to, oid).await?;
    names::release(context, database, schema, from).await
}

async fn rename_table(what: &Rename, context: &ExecContext) -> Result<(), SqlError> {
    let locked = lock::named_table(context, &what.name).await?;
    let catalog = context.open.catalog().await?;
    let old = &locked.value;
    inheritance::check_rename(old, what, &catalog)?;

    // Change the name in a copy of the descriptor.
    let mut new = (**old).clone();
    let to = &what.to.text;
    match &what.part {
        RenamedPart::Whole => {
            names::check_no_type(context, &catalog, &old.schema, to)?;
            move_name(
                context,
                old.database,
                old.schema.as_str(),
                old.oid,
                old.name.as_str(),
                to.as_str(),
            )
            .await?;
            new.name.clone_from(to);
        }
        RenamedPart::Column(from) => {
            typed_table::check_untyped(old, "rename column of")?;
            rename_column(&mut new, &from.text, to)?;
        }
        RenamedPart::Constraint(from) => {
            let table = &old.name;
            // The constraint of an index has the name of that index.
            let mut indexes = new.indexes.iter();
            let key = indexes.position(|index| index.constraint && index.name == from.text);
            if let Some(at) = key {
                rename_index_at(&mut new, at, to, context).await?;
            } else {
                let unused = check_unused(&new, to);
                let checks = new.checks.iter_mut().map(|check| &mut check.name);
                let references = new.foreign_keys.iter_mut().map(|key| &mut key.name);
                let held = checks.chain(references).find(|name| **name == from.text);
                let Some(held) = held else {
                    let message =
                        format!("constraint \"{from}\" for table \"{table}\" does not exist");
                    return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
                };
                unused?;
                held.clone_from(to);
            }
        }
    }

    // Fence the writers with the old descriptor, and store the new version.
    lock::fence(context, &locked).await?;
    new.version += 1;
    new_version::replace(context, &locked, &new).await
}

/// Renames a column. Stored expressions refer to its id.
pub(crate) fn rename_column(
    table: &mut TableDescriptor,
    from: &str,
    to: &str,
) -> Result<(), SqlError> {
    let Some(ordinal) = table.ordinal(from) else {
        let message = format!("column \"{from}\" does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
    };
    if table.ordinal(to).is_some() {
        let message = format!("column \"{to}\" of relation \"{}\" already exists", table.name);
        return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message));
    }
    merge_columns::check_name(to)?;
    table.columns[ordinal].name = to.to_owned();
    super::shard_key::follow_column(table, from, Some(to));
    Ok(())
}
