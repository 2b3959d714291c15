//! Keeps the meaning of the columns in bodies with BEGIN ATOMIC or RETURN.
//!
//! The catalog stores the names that these columns had. See `docs/decisions/0932-columns-of-bodies.md`.

use std::rc::Rc;

use crate::depend::{Object, describe};
use crate::lock::BINDS_MAX;
use crate::{hold, lock, routine_rules};
use shardforge_base::error::SqlError;
use shardforge_base::format::ClusterVersion;
use shardforge_execute::planned::PlanFacts;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::Statement;
use shardforge_planner::bind::body_references;
use shardforge_planner::catalog::objects::ViewUse;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;

/// Resolves the body of a new routine. Its tables and views cannot change until the transaction ends.
pub(crate) async fn resolve(
    routine: &mut RoutineDescriptor,
    offset: Option<u32>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for _ in 0..BINDS_MAX {
        let catalog = context.open.catalog().await?;
        routine.resolved = Some(Box::default());
        routine_rules::check_body(routine, offset, context).await?;
        for oid in catalog.row_sources(routine) {
            routine.resolved.iter_mut().for_each(|own| own.record_columns(oid, &catalog));
            hold::relation(context, oid).await?;
        }
        if context.open.catalog().await?.version() == catalog.version() {
            return Ok(());
        }
    }
    Err(TxnError::Serialization("other transactions changed the object too often").into())
}

/// Returns the OIDs and names of the routines whose bodies use a column of a relation. Without a column, any field of a type counts.
pub(crate) async fn users(
    used: ViewUse,
    context: &ExecContext,
) -> Result<Vec<(u32, String)>, SqlError> {
    let (facts, mut found) = (PlanFacts::of(context).await?, Vec::new());
    for own in facts.catalog.routines(facts.database.oid).filter(|own| own.resolved.is_some()) {
        context.tick(1 + own.options.body.len() / 32).await;
        let is_used = match used.column {
            // A body that cannot be bound may use each column.
            Some(_) => {
                facts.catalog.row_sources(own).contains(&used.oid)
                    && body_references(own, &facts).is_none_or(|all| all.columns.contains(&used))
            }
            None => body_references(own, &facts)
                .is_some_and(|all| all.columns.iter().any(|own| own.oid == used.oid)),
        };
        found.extend(
            is_used.then(|| (own.oid, describe(context, &facts.catalog, Object::Routine(own.oid)))),
        );
    }
    Ok(found)
}

/// Records the columns of the relations that a statement has changed in the bodies of earlier programs. The statement has
/// begun with the catalog `before`. Fails with 0A000 while such programs can run, because they use the present names.
pub(crate) async fn complete(
    statement: &Statement,
    before: &Rc<Catalog>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    use Statement::{AlterTable, CreateView, Drop, Rename};
    if !matches!(
        statement,
        AlterTable(_) | CreateView(_) | Drop(_) | Rename(_) | Statement::Object(_)
    ) {
        return Ok(());
    }
    let database = context.facts.database.oid;
    let bodies = |catalog: &Catalog| {
        Vec::from_iter(catalog.routines(database).filter(|own| own.resolved.is_some()).cloned())
    };
    if before.version() == context.open.txn.catalog_version() && bodies(before).is_empty() {
        return Ok(());
    }
    let now = context.open.catalog().await?;
    for routine in bodies(&now) {
        context.tick(1 + routine.options.body.len() / 32).await;
        let mut changed = now.row_sources(&routine);
        changed.retain(|oid| is_changed(*oid, before, &now));
        if !changed.is_empty()
            && context.services.config.node_services.cluster_version() < ClusterVersion::COLLATIONS
        {
            let what = format!(
                "during an upgrade, a change of a relation that routine {} uses",
                routine.name
            );
            return Err(
                SqlError::unsupported(what).hint("Run `shardforge cluster finalize` first.")
            );
        }
        changed.retain(|oid| routine.resolved.iter().any(|own| own.former_columns(*oid).is_none()));
        if changed.is_empty() {
            continue;
        }
        let find = |catalog: &Catalog| Ok(catalog.routine(routine.oid).cloned());
        let Some(locked) = lock::bind(context, find).await? else { continue };
        let mut new = (*locked.value).clone();
        for oid in changed {
            new.resolved.iter_mut().for_each(|own| own.record_columns(oid, before));
        }
        rows::replace(&context.open.txn, &locked, &new).await?;
        context.open.catalog_changed();
    }
    Ok(())
}

/// Whether a table or view has another name or other columns in `catalog`.
fn is_changed(oid: u32, before: &Catalog, catalog: &Catalog) -> bool {
    let Some((old, new)) = before.relation_by_oid(oid).zip(catalog.relation_by_oid(oid)) else {
        return false;
    };
    before.columns_by_id(oid) != catalog.columns_by_id(oid)
        || (old.schema(), old.name()) != (new.schema(), new.name())
}
