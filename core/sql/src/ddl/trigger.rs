//! CREATE and DROP TRIGGER. A trigger is part of its table, so these statements wait for the table's users.

use super::change::TableChange;
use super::{definition, lock, names, routine};
use crate::context::execution::ExecContext;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{CreateTrigger, Name, ObjectName, RoutineName, TriggerKind};
use shardforge_planner::bind::StoredKind;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::routine::TriggerDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::types::DataType;

pub(super) async fn create(create: &CreateTrigger, context: &ExecContext) -> Result<(), SqlError> {
    if create.kind.has(TriggerKind::ROW) && create.kind.has(TriggerKind::TRUNCATE) {
        let message = "TRUNCATE FOR EACH ROW triggers are not supported";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let mut change = TableChange::new(context, lock::named_table(context, &create.table).await?);
    let name = RoutineName {
        is_procedure: false,
        name: create.function.clone(),
        parameters: Some(Vec::new()),
    };
    let Some(function) =
        lock::bind(context, |catalog: &Catalog| routine::find(&name, context, catalog).map(Some))
            .await?
    else {
        return Ok(());
    };
    if function.value.returns != DataType::Trigger {
        let message = format!("function {} must return type trigger", create.function);
        return Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
    }
    let id = |name: &Name| change.ordinal(&name.text).map(|at| change.new.columns[at].id);
    let columns = create.columns.iter().map(id).collect::<Result<Vec<_>, _>>()?;
    let (mut uses, mut condition) = (columns.clone(), None);
    if let Some(source) = &create.condition {
        context.open.catalog().await?;
        let (stored, _) =
            definition::resolve(source, StoredKind::Trigger(&change.old.value), context)?;
        uses.extend(stored.columns());
        condition = Some(stored);
    }
    let (oid, name, arguments) =
        (context.new_number().await?, create.name.text.clone(), create.arguments.clone());
    let new = TriggerDescriptor {
        oid,
        name,
        kind: create.kind,
        columns,
        condition,
        uses,
        function: function.value.oid,
        arguments,
        enabled: true,
    };
    add(&mut change.new, new, create.or_replace)?;
    change.finish().await
}

pub(super) fn add(
    table: &mut TableDescriptor,
    new: TriggerDescriptor,
    may_replace: bool,
) -> Result<(), SqlError> {
    match table.triggers.binary_search_by(|old| old.name.cmp(&new.name)) {
        Err(at) => table.triggers.insert(at, new),
        Ok(at) if may_replace => table.triggers[at] = new,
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
pub(super) fn find(table: &TableDescriptor, name: &Name) -> Result<usize, SqlError> {
    table.triggers.iter().position(|own| own.name == name.text).ok_or_else(|| {
        SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("trigger \"{name}\" for table \"{}\" does not exist", table.name),
        )
    })
}

pub(super) async fn drop(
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
            change.new.triggers.remove(at?);
            change.finish().await
        }
    }
}

/// Enables or disables one or all triggers.
pub(super) fn enable(
    table: &mut TableDescriptor,
    name: Option<&Name>,
    enabled: bool,
) -> Result<(), SqlError> {
    let chosen = match name {
        Some(name) => find(table, name).map(|at| at..at + 1)?,
        None => 0..table.triggers.len(),
    };
    table.triggers[chosen].iter_mut().for_each(|own| own.enabled = enabled);
    Ok(())
}
