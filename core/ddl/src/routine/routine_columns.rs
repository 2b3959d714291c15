//! Keeps the meaning of the columns in bodies with BEGIN ATOMIC or RETURN.
//!
//! The catalog stores the names that these columns had. See `docs/decisions/0932-columns-of-bodies.md`.

use crate::common::depend::describe;
use crate::common::lock::BINDS_MAX;
use crate::common::object_locks;
use crate::routine::routine_rules;
use shardforge_base::error::SqlError;
use shardforge_execute::planned::PlanFacts;
use shardforge_planner::bind::body_references;
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::objects::ViewUse;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_sql::context::execution::ExecContext;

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
            routine.resolved.iter_mut().for_each(|resolved| resolved.record_columns(oid, &catalog));
            object_locks::relation(context, oid).await?;
        }
        if context.open.catalog().await?.version() == catalog.version() {
            return Ok(());
        }
    }
    Err(crate::common::lock::changed_too_often())
}

/// Returns the OIDs and names of the routines whose bodies use a column of a relation. Without a column, any field of a type counts.
pub(crate) async fn users(
    used: ViewUse,
    context: &ExecContext,
) -> Result<Vec<(u32, String)>, SqlError> {
    let facts = PlanFacts::of(context).await?;
    let mut found = Vec::new();
    for routine in
        facts.catalog.routines(facts.database.oid).filter(|routine| routine.resolved.is_some())
    {
        context.tick(1 + routine.options.body.len() / 32).await;
        let is_used = match used.column {
            // A body that cannot be bound may use each column.
            Some(_) => {
                facts.catalog.row_sources(routine).contains(&used.oid)
                    && body_references(routine, &facts)
                        .is_none_or(|all| all.columns.contains(&used))
            }
            None => body_references(routine, &facts)
                .is_some_and(|all| all.columns.iter().any(|column| column.oid == used.oid)),
        };
        found.extend(is_used.then(|| {
            (routine.oid, describe(context, &facts.catalog, ObjectAddress::Routine(routine.oid)))
        }));
    }
    Ok(found)
}
