//! DROP INDEX.

use std::rc::Rc;

use crate::common::lock;
use crate::common::names::{self, no_such, wrong_kind};
use crate::index::index_job;
use crate::table::change::TableChange;
use crate::table::{columns, foreign_key, new_version};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{Drop, ObjectKind, ObjectName};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;

pub(crate) async fn drop_index(
    context: &ExecContext,
    name: &ObjectName,
    statement: &Drop,
) -> Result<(), SqlError> {
    let skip = |message: String| {
        let notice = SqlError::new(sqlstate::SUCCESS, format!("{message}, skipping"));
        context.notice(NoticeSeverity::Notice, notice);
        Ok(())
    };
    let if_exists = statement.if_exists;
    match remove_index(context, name, statement).await {
        Ok(true) => Ok(()),
        Ok(false) if if_exists => skip(format!("index \"{}\" does not exist", name.name())),
        Ok(false) => Err(no_such(ObjectKind::Index, name)),
        Err(error) if error.state == sqlstate::INVALID_SCHEMA_NAME && if_exists => {
            skip(error.into_fields().message)
        }
        Err(error) => Err(error),
    }
}

/// Drops an index. Returns `false` if it does not exist.
async fn remove_index(
    context: &ExecContext,
    name: &ObjectName,
    statement: &Drop,
) -> Result<bool, SqlError> {
    let cascade = statement.cascade;
    let find = |catalog: &Catalog| match names::find(context, catalog, name)? {
        Some(Relation::Index(table, at)) => {
            check_index(table, *at, catalog)?;
            let index = &table.indexes[*at];
            let references = catalog.references_to(table.oid).iter();
            let needing: Vec<_> = references
                .filter(|(other, at)| other.foreign_keys[*at].index == index.oid)
                .cloned()
                .collect();
            if !needing.is_empty() && !cascade {
                let what = format!("index {}", index.name);
                let keys = needing.iter().map(|key| (foreign_key::shown(key), what.clone()));
                return Err(foreign_key::depended_on(&what, keys));
            }
            Ok(Some(Rc::clone(table)))
        }
        Some(other) => Err(wrong_kind("index", other)),
        None => Ok(None),
    };
    let mode = match statement.concurrently {
        true => TableLockMode::ShareUpdateExclusive,
        false => TableLockMode::AccessExclusive,
    };
    let Some(locked) = lock::bind_against(context, mode, find).await? else { return Ok(false) };
    let at = locked.value.indexes.iter().position(|index| index.name == name.name().text);
    let Some(at) = at else { return Ok(false) };
    if statement.concurrently {
        if locked.value.routing().is_some() {
            let message = format!("cannot drop partitioned index \"{}\" concurrently", name.name());
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        let mut new =
            TableDescriptor { version: locked.value.version + 1, ..(*locked.value).clone() };
        index_job::begin_removal(&mut new, at, context);
        return new_version::replace(context, &locked, &new).await.map(|()| true);
    }
    let mut change = TableChange::new(context, locked);
    columns::drop_key(&mut change, at, cascade).await?;
    change.finish().await.map(|()| true)
}

/// Fails with 2BP01 if a constraint or the index of a partitioned table needs the index.
fn check_index(table: &TableDescriptor, at: usize, catalog: &Catalog) -> Result<(), SqlError> {
    let index = &table.indexes[at];
    let user = match table.original_of(index.oid).and_then(|oid| catalog.relation_by_oid(oid)) {
        Some(original) => format!("index {}", original.name()),
        None if index.constraint => format!("constraint {} on table {}", index.name, table.name),
        None => return Ok(()),
    };
    let message = format!("cannot drop index {} because {user} requires it", index.name);
    Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .hint(format!("You can drop {user} instead.")))
}
