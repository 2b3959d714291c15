//! Records VALIDATE CONSTRAINT and REFRESH … CONCURRENTLY in the descriptor of their table.
//!
//! Each is one transaction, which a crash undoes. The record commits before it, so the cluster can run the statement again.

use crate::common::{lock, names};
use crate::index::index_job;
use crate::security::authorizer;
use crate::table::new_version;
use shardforge_base::auth::privilege;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::{AlterTableAction, Name, ObjectName, ObjectStatement, Statement};
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::descriptor::{TableDescriptor, TableJob};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;

/// Returns the table of a statement that can be a job, and the constraint that it validates.
#[inline]
pub fn target(statement: &Statement) -> Option<(&ObjectName, Option<&Name>)> {
    match statement {
        Statement::AlterTable(alter) => match &alter.actions[..] {
            [AlterTableAction::ValidateConstraint(name)] => Some((&alter.name, Some(name))),
            _ => None,
        },
        Statement::Object(object_statement) => match &**object_statement {
            ObjectStatement::Refresh { name, with_data: true, concurrently: true } => {
                Some((name, None))
            }
            _ => None,
        },
        _ => None,
    }
}

/// Records a job, and returns it with the OID of its table. Returns `None` if the statement has no work or will be refused.
pub async fn record(
    statement: &Statement,
    context: &ExecContext,
) -> Result<Option<(u32, TableJob)>, SqlError> {
    let Some((name, constraint)) = target(statement) else { return Ok(None) };
    let object = |table: &TableDescriptor| match constraint {
        Some(name) => table
            .unvalidated()
            .find(|(_, constraint_name)| *constraint_name == name.text)
            .map(|(oid, _)| oid),
        None => table.materialized.as_ref().map(|_| table.oid),
    };
    let find = |catalog: &Catalog| {
        let table = names::find_table(context, catalog, name).ok().flatten().filter(|table| {
            context.authority(catalog).reaches(table.owner, Reach::Privileges)
                && table.partitioning.is_none()
                && catalog.child_tables(table.oid).next().is_none()
                && !is_temporary(&table.schema)
                && object(table).is_some()
        });
        let Some(table) = table else { return Ok(None) };
        authorizer::authorize_schema(context, catalog, &table.schema, privilege::USAGE)
            .map(|()| Some(table))
    };
    let Some(locked) = lock::bind_against(context, None, find).await? else { return Ok(None) };
    let Some(object) = object(&locked.value) else { return Ok(None) };
    let running =
        locked.value.jobs.iter().find(|job| job.object == object && !job.attempts.is_abandoned);
    let attempts = running.map(|job| job.attempts).unwrap_or_default();
    let job = TableJob { object, session: index_job::session_of(context), attempts };
    let mut new = without(&locked.value, object);
    new.jobs.push(job);
    new_version::replace(context, &locked, &new).await.map(|()| Some((new.oid, job)))
}

/// Removes the record of a job that has failed, unless another session has taken it over.
pub async fn remove(table: u32, job: TableJob, context: &ExecContext) -> Result<(), SqlError> {
    let is_same = |stored: &TableJob| (stored.object, stored.session) == (job.object, job.session);
    let find = |catalog: &Catalog| {
        Ok(catalog.table_by_oid(table).filter(|table| table.jobs.iter().any(is_same)).cloned())
    };
    let Some(locked) = lock::bind_against(context, None, find).await? else { return Ok(()) };
    new_version::replace(context, &locked, &without(&locked.value, job.object)).await
}

/// Returns the next version of a table, without the job of an object.
fn without(table: &TableDescriptor, object: u32) -> TableDescriptor {
    let jobs = table.open_jobs().map(|(job, _)| job).filter(|job| job.object != object).collect();
    TableDescriptor { version: table.version + 1, jobs, ..table.clone() }
}
