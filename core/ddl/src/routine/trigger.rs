//! CREATE and DROP TRIGGER. A trigger is part of its table, so these statements wait for the table's users.

use crate::common::{definition, lock, names};
use crate::routine::{function, trigger_rules};
use crate::table::change::TableChange;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::table_lock::TableLockMode;
use shardforge_parser::ast::{
    AlterTableAction, CreateTrigger, Name, ObjectName, RoutineKind, RoutineName, TriggerChoice,
    TriggerKind,
};
use shardforge_planner::bind::StoredKind;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::routine::{TRIGGER_FUNCTIONS, TriggerDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;

pub(crate) async fn create(create: &CreateTrigger, context: &ExecContext) -> Result<(), SqlError> {
    if create.kind.has(TriggerKind::ROW) && create.kind.has(TriggerKind::TRUNCATE) {
        let message = "TRUNCATE FOR EACH ROW triggers are not supported";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }

    // Lock the table, and check the clauses and the function.
    let locked =
        lock::named_table_in(context, &create.table, TableLockMode::ShareRowExclusive).await?;
    let mut change = TableChange::new(context, locked);
    trigger_rules::check(create, &change.new)?;
    let Some(function) = function(&create.function, context).await? else { return Ok(()) };

    // The trigger depends on the columns of UPDATE OF and on those of its condition.
    let id = |name: &Name| change.ordinal(&name.text).map(|at| change.new.columns[at].id);
    let columns = create.columns.iter().map(id).collect::<Result<Vec<_>, _>>()?;
    let mut uses = columns.clone();
    let mut condition = None;
    if let Some(source) = &create.condition {
        context.open.catalog().await?;
        let (stored, _) =
            definition::resolve(source, StoredKind::Trigger(&change.old.value), context)?;
        uses.extend(stored.columns());
        condition = Some(stored);
    }
    let oid = context.new_number().await?;
    let name = create.name.text.clone();
    let arguments = create.arguments.clone();
    let mut clauses = create.clauses.clone();

    // Resolve the table in FROM.
    if let Some(name) = &create.referenced {
        clauses.referenced =
            Some(names::table(context, &*context.open.catalog().await?, name)?.oid);
    }
    let new = TriggerDescriptor {
        oid,
        name,
        kind: create.kind,
        columns,
        condition,
        uses,
        function,
        clauses,
        arguments,
        enabled: true,
    };
    add(&mut change.new, new, create.or_replace)?;
    change.finish().await
}

/// Returns the OID of a trigger function, and locks it.
pub(crate) async fn function(
    name: &ObjectName,
    context: &ExecContext,
) -> Result<Option<u32>, SqlError> {
    if name.schema().is_none_or(|schema| schema.text == "pg_catalog")
        && let Some((oid, _)) =
            TRIGGER_FUNCTIONS.into_iter().find(|built_in| built_in.1 == name.name().text)
    {
        return Ok(Some(oid));
    }
    let wanted = RoutineName {
        kind: RoutineKind::Function,
        name: name.clone(),
        parameters: Some(Vec::new()),
    };
    let found = lock::bind(context, |catalog: &Catalog| {
        function::find(&wanted, context, catalog).map(Some)
    })
    .await?;
    if found.as_ref().is_some_and(|locked| locked.value.returns != DataType::Trigger) {
        return Err(SqlError::new(
            sqlstate::INVALID_OBJECT_DEFINITION,
            format!("function {name} must return type trigger"),
        ));
    }
    Ok(found.map(|locked| locked.value.oid))
}

/// ALTER TRIGGER … RENAME.
pub(crate) async fn rename(
    name: &Name,
    table: &ObjectName,
    to: &Name,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut change = TableChange::new(context, lock::named_table(context, table).await?);
    let at = find(&change.new, name)?;
    let trigger = change.new.triggers.remove(at);
    if change.new.original_of(trigger.oid).is_some() {
        let message = format!("cannot rename trigger \"{name}\" on table \"{}\"", change.new.name);
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
            .hint("Rename the trigger on the partitioned table instead."));
    }
    add(&mut change.new, TriggerDescriptor { name: to.text.clone(), ..trigger }, false)?;
    change.finish().await
}

pub(crate) fn add(
    table: &mut TableDescriptor,
    new: TriggerDescriptor,
    may_replace: bool,
) -> Result<(), SqlError> {
    match table.triggers.binary_search_by(|old| old.name.cmp(&new.name)) {
        Err(at) => table.triggers.insert(at, new),
        Ok(at) if may_replace && !table.triggers[at].clauses.is_constraint => {
            table.triggers[at] = new
        }
        Ok(_) => {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_OBJECT,
                format!("trigger \"{}\" for relation \"{}\" already exists", new.name, table.name),
            ));
        }
    }
    Ok(())
}

/// Returns the position of a trigger among those of its table.
pub(crate) fn find(table: &TableDescriptor, name: &Name) -> Result<usize, SqlError> {
    table.triggers.iter().position(|trigger| trigger.name == name.text).ok_or_else(|| {
        SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("trigger \"{name}\" for table \"{}\" does not exist", table.name),
        )
    })
}

pub(crate) async fn drop(
    name: &Name,
    table: &ObjectName,
    if_exists: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut change = match lock::named_table(context, table).await {
        Err(error)
            if matches!(error.state, sqlstate::UNDEFINED_TABLE | sqlstate::INVALID_SCHEMA_NAME) =>
        {
            return names::skip_or_fail(context, error, if_exists);
        }
        locked => TableChange::new(context, locked?),
    };
    match find(&change.new, name) {
        Err(_) if if_exists => names::skip_or_fail(
            context,
            SqlError::new(
                sqlstate::SUCCESS,
                format!("trigger \"{name}\" for relation \"{table}\" does not exist"),
            ),
            true,
        ),
        at => {
            let trigger = change.new.triggers.remove(at?);
            if change.new.original_of(trigger.oid).is_some()
                && let Some(parent) = context.open.catalog().await?.parent_of(&change.new)
            {
                let [copy, original] = [&change.new.name, &parent.name]
                    .map(|table| format!("trigger {name} on table {table}"));
                let message = format!("cannot drop {copy} because {original} requires it");
                return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                    .hint(format!("You can drop {original} instead.")));
            }
            change.finish().await
        }
    }
}

/// Gives triggers a letter of `pg_trigger.tgenabled`. ALL also applies to foreign keys, which only a superuser may turn off.
pub(crate) async fn enable(
    change: &mut TableChange<'_>,
    choice: &TriggerChoice,
    mode: char,
) -> Result<(), SqlError> {
    let context = change.context;
    let table = &mut change.new;
    if *choice == TriggerChoice::All {
        let catalog = context.open.catalog().await?;
        let mut related = catalog
            .partition_tree(&change.old.value)
            .map(|partition| &**partition)
            .chain(catalog.ancestors(&change.old.value));
        let has_keys = related.any(|table| {
            !table.foreign_keys.is_empty() || !catalog.references_to(table.oid).is_empty()
        });
        if has_keys && !context.authority(&catalog).is_superuser() {
            return Err(context
                .denied("permission denied: the triggers of foreign keys are system triggers"));
        }
        table.skips_references = has_keys && mode == 'D';
    }
    let chosen = match choice {
        TriggerChoice::Named(name) => find(table, name).map(|at| at..at + 1)?,
        TriggerChoice::User | TriggerChoice::All => 0..table.triggers.len(),
    };
    let is_partitioned = table.routing().is_some();
    for trigger in &mut table.triggers[chosen] {
        if is_partitioned && trigger.kind.has(TriggerKind::ROW) {
            change.recursion.switched.push(trigger.name.clone());
        }
        (trigger.enabled, trigger.clauses.mode) =
            (mode != 'D', matches!(mode, 'R' | 'A').then_some(mode));
    }
    Ok(())
}

/// Whether a statement only switches the triggers of a table that has none, also none of foreign keys. It needs no lock.
pub(crate) fn switches_nothing(
    actions: &[AlterTableAction],
    table: &TableDescriptor,
    catalog: &Catalog,
) -> bool {
    matches!(
        actions,
        [AlterTableAction::EnableTrigger(TriggerChoice::All | TriggerChoice::User, _)]
    ) && table.triggers.is_empty()
        && table.foreign_keys.is_empty()
        && !table.skips_references
        && table.parent.is_none()
        && table.partitioning.is_none()
        && table.materialized.is_none()
        && catalog.references_to(table.oid).is_empty()
}

/// Whether a change only switches foreign keys on or off, and no other transaction has a descriptor with fewer checks than the
/// new one. The shards need not refuse such writers.
pub(crate) fn admits_old_writers(
    old: &TableDescriptor,
    new: &TableDescriptor,
    context: &ExecContext,
) -> bool {
    let is_checked_by_others = || {
        let committed = context.services.catalog.at(context.open.txn.catalog_version());
        committed.is_some_and(|all| {
            all.table_by_oid(old.oid).is_some_and(|table| !table.skips_references)
        })
    };
    old.skips_references != new.skips_references
        && (new.skips_references || is_checked_by_others())
        && *old == TableDescriptor { skips_references: old.skips_references, ..new.clone() }
}
