//! Keeps the meaning of the columns in bodies with BEGIN ATOMIC or RETURN.
//!
//! The catalog does not store these columns, so each call finds them by name. A schema change fails if a body would
//! find other columns after it.

use std::rc::Rc;

use super::depend::{self, Object};
use super::lock::BINDS_MAX;
use super::{hold, routine_rules};
use crate::context::execution::ExecContext;
use crate::execute::planned::PlanFacts;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::Statement;
use shardforge_planner::bind::referents;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};

/// Resolves the body of a new routine. Its tables and views cannot change until the transaction ends.
pub(super) async fn resolve(
    routine: &mut RoutineDescriptor,
    offset: Option<u32>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for _ in 0..BINDS_MAX {
        let version = context.open.catalog().await?.version();
        routine.resolved = Some(Box::default());
        routine_rules::check_body(routine, offset, context).await?;
        for oid in routine.uses() {
            hold::relation(context, oid).await?;
        }
        if context.open.catalog().await?.version() == version {
            return Ok(());
        }
    }
    Err(TxnError::Serialization("other transactions changed the object too often").into())
}

/// Fails with 0A000 if a statement has changed the meaning of a body. It has begun with the catalog `before`.
pub(super) async fn check(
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
    let new = PlanFacts::of(context).await?;
    if !before.relations(database).any(|old| is_changed(old, &new.catalog)) {
        return Ok(());
    }
    let old = PlanFacts { catalog: Rc::clone(before), ..new.clone() };
    for routine in bodies(&new.catalog) {
        // The parameters of the former descriptor have the former row types.
        let former = before
            .routine(routine.oid)
            .filter(|own| own.standard_body() == routine.standard_body());
        for site in &context.services.routines.parse_body(&routine, context).await?.sites {
            context.tick(1 + routine.options.body.len() / 32).await;
            let then = referents(&site.statement, former.unwrap_or(&routine), &old);
            let now = referents(&site.statement, &routine, &new);
            if former.is_none() && (then.is_none() || then != now) {
                return Err(TxnError::Serialization(
                    "a routine was defined during a schema change",
                )
                .into());
            }
            // A statement that could not be bound before does not prevent the change.
            if then.is_some() && then != now {
                let user = depend::describe(context, &new.catalog, Object::Routine(routine.oid));
                let message = format!("cannot change the columns that {user} uses");
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                    .hint("Drop the routine first, and create it again after the change."));
            }
        }
    }
    Ok(())
}

/// Whether a table or view has another name or other columns in `catalog`.
fn is_changed(old: &Relation, catalog: &Catalog) -> bool {
    let Some(new) = catalog.relation_by_oid(old.oid()) else { return false };
    let keeps_columns = match (old, new) {
        (Relation::Table(old), Relation::Table(new)) => {
            Rc::ptr_eq(old, new) || old.columns == new.columns
        }
        (Relation::View(old), Relation::View(new)) => old.columns == new.columns,
        _ => return false, // an index or a sequence
    };
    !keeps_columns || (old.schema(), old.name()) != (new.schema(), new.name())
}
