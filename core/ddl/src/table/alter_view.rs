//! Changes of a view: ALTER VIEW, ALTER TABLE with the name of a view, and the statements for its triggers.

use crate::common::{comment_rows, default, definition, lock, names};
use crate::routine::trigger;
use crate::table::rename;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{
    AlterTableAction, ColumnChange, CreateTrigger, Name, ObjectKind, ObjectName, ObjectStatement,
    RenamedPart, Statement, StorageOption, TriggerKind,
};
use shardforge_planner::bind::{self, StoredKind, view_as_table};
use shardforge_planner::catalog::address::{ObjectAddress, PartKind};
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::routine::TriggerDescriptor;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_planner::catalog::view_settings::ViewSettings;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::store::rows;

/// Runs a statement if it changes a view. Returns whether it does.
pub(crate) async fn run(statement: &Statement, context: &ExecContext) -> Result<bool, SqlError> {
    let Some((name, kind @ (ObjectKind::Table | ObjectKind::View))) = subject(statement) else {
        return Ok(false);
    };

    // Lock the relation only if it is a view.
    let find = |catalog: &Catalog| match names::find(context, catalog, name) {
        Ok(Some(Relation::View(view))) => Ok(Some(view.clone())),
        Ok(Some(_)) if kind == ObjectKind::View => Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("\"{}\" is not a view", name.name()),
        )),
        _ => Ok(None), // the code for tables reports a missing relation
    };
    if find(&*context.open.catalog().await?)?.is_none() {
        return Ok(false);
    }
    let locked = lock::bind(context, find).await?.ok_or_else(|| names::undefined(name))?;

    // Apply the statement to a copy of the descriptor.
    let old = &locked.value;
    let mut new = (*locked.value).clone();
    match statement {
        Statement::AlterTable(alter) => {
            for action in &alter.actions {
                context.tick(new.columns.len()).await;
                apply(&mut new, action, context).await?;
            }
        }
        Statement::Rename(what) => match &what.part {
            RenamedPart::Whole => new.name.clone_from(&what.to.text),
            RenamedPart::Column(from) => {
                lock::see_dependents(context).await?;
                rename::rename_column(&mut new.as_table(), &from.text, &what.to.text)?;
                let at = position(&new, from)?;
                new.columns[at].name.clone_from(&what.to.text);
            }
            RenamedPart::Constraint(_) => return Err(only_for_tables(&new)),
        },
        Statement::Object(object_statement) => {
            change_triggers(&mut new, object_statement, context).await?
        }
        _ => unreachable!("no other statement has a subject"),
    }

    // A view with another name or schema claims the new name and releases the old one.
    if (&new.schema, &new.name) != (&old.schema, &old.name) {
        names::check_no_type(context, &*context.open.catalog().await?, &new.schema, &new.name)?;
        names::claim(context, &new.schema, &new.name, new.oid).await?;
        names::release(context, old.database, &old.schema, &old.name).await?;
    }
    replace(&locked, &new, context).await?;
    Ok(true)
}

/// Returns the relation that a statement changes, and the kind that the statement names.
fn subject(statement: &Statement) -> Option<(&ObjectName, ObjectKind)> {
    match statement {
        Statement::AlterTable(alter) => Some((&alter.name, alter.kind)),
        Statement::Rename(rename) => Some((&rename.name, rename.kind)),
        Statement::Object(object_statement) => match &**object_statement {
            ObjectStatement::CreateTrigger(create) => Some((&create.table, ObjectKind::Table)),
            ObjectStatement::DropTrigger(_, table, _)
            | ObjectStatement::RenameTrigger(_, table, _) => Some((table, ObjectKind::Table)),
            _ => None,
        },
        _ => None,
    }
}

async fn apply(
    view: &mut ViewDescriptor,
    action: &AlterTableAction,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    match action {
        AlterTableAction::Owner(role) => view.owner = names::role(context, &catalog, role)?.oid,
        AlterTableAction::Schema(to) if is_temporary(&view.schema) || is_temporary(&to.text) => {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "cannot move objects into or out of temporary schemas",
            ));
        }
        AlterTableAction::Schema(to) => {
            names::hold_schema(context, &to.text).await?;
            view.schema.clone_from(&to.text);
        }
        AlterTableAction::Options(all) if !all.is_empty() => set_options(view, all, context)?,
        AlterTableAction::ResetOptions(all) => view
            .settings
            .options
            .retain(|(name, _)| all.iter().all(|option| option.name.text != *name)),
        AlterTableAction::AlterColumn { name, change: ColumnChange::Default(source) } => {
            let at = position(view, name)?;
            let (stored, _) = definition::resolve(
                source,
                StoredKind::Default(&view.columns[at].ty, &name.text),
                context,
            )?;
            view.settings.defaults.insert(at, stored);
            // A stored NULL only serves to hide the default of a domain.
            if default::is_null(&source.expr) {
                let table = view_as_table(&view.clone().into(), &PlanFacts::held(context)?)?;
                if table.columns[at].rules.domain.is_none() {
                    view.settings.defaults.remove(&at);
                }
            }
        }
        AlterTableAction::AlterColumn { name, change: ColumnChange::DropDefault } => {
            let at = position(view, name)?;
            view.settings.defaults.remove(&at);
        }
        _ => return Err(only_for_tables(view)),
    }
    Ok(())
}

fn position(view: &ViewDescriptor, name: &Name) -> Result<usize, SqlError> {
    view.columns.iter().position(|column| column.name == name.text).ok_or_else(|| {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", view.name);
        SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
    })
}

fn only_for_tables(view: &ViewDescriptor) -> SqlError {
    SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{}\" is not a table", view.name))
        .detail("This operation is not supported for views.")
}

async fn change_triggers(
    view: &mut ViewDescriptor,
    statement: &ObjectStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // The functions for triggers take a table, so apply them to the view in that form.
    let mut table = view.as_table();
    match statement {
        ObjectStatement::CreateTrigger(create) => {
            check_trigger(create, &view.name)?;
            let Some(function) = trigger::function(&create.function, context).await? else {
                return Ok(());
            };
            let columns = create
                .columns
                .iter()
                .map(|name| position(view, name).map(|at| table.columns[at].id))
                .collect::<Result<Vec<_>, _>>()?;
            context.open.catalog().await?;
            let shared = table.clone().into();
            let condition = create
                .condition
                .as_ref()
                .map(|source| definition::resolve(source, StoredKind::Trigger(&shared), context));
            let condition = condition.transpose()?.map(|defined| defined.0);
            let new = TriggerDescriptor {
                oid: context.new_number().await?,
                name: create.name.text.clone(),
                kind: create.kind,
                uses: columns.clone(),
                columns,
                condition,
                function,
                clauses: Default::default(),
                arguments: create.arguments.clone(),
                enabled: true,
            };
            trigger::add(&mut table, new, create.or_replace)?;
        }
        ObjectStatement::RenameTrigger(name, _, to) => {
            let at = trigger::find(&table, name)?;
            let new = TriggerDescriptor { name: to.text.clone(), ..table.triggers.remove(at) };
            trigger::add(&mut table, new, false)?;
        }
        ObjectStatement::DropTrigger(name, _, options) => match trigger::find(&table, name) {
            Ok(at) => drop(table.triggers.remove(at)),
            Err(error) => names::skip_or_fail(context, error, options.if_exists)?,
        },
        _ => unreachable!("no other statement has a subject"),
    }

    // Copy the changed triggers back to the view.
    view.settings.triggers = table.triggers;
    Ok(())
}

fn check_trigger(create: &CreateTrigger, view: &str) -> Result<(), SqlError> {
    let wrong = |detail: &str| {
        Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{view}\" is a view"))
            .detail(detail))
    };
    let refused = |rule: &str| {
        Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, format!("INSTEAD OF triggers {rule}")))
    };
    match (create.kind.has(TriggerKind::INSTEAD), create.kind.has(TriggerKind::ROW)) {
        (false, true) => wrong("Views cannot have row-level BEFORE or AFTER triggers."),
        _ if create.kind.has(TriggerKind::TRUNCATE) => {
            wrong("Views cannot have TRUNCATE triggers.")
        }
        _ if create.clauses.is_constraint => wrong("Views cannot have constraint triggers."),
        _ if create.clauses.tables != [None, None] => {
            wrong("Triggers on views cannot have transition tables.")
        }
        (true, false) => refused("must be FOR EACH ROW"),
        (true, _) if create.condition.is_some() => refused("cannot have WHEN conditions"),
        (true, _) if !create.columns.is_empty() => refused("cannot have column lists"),
        _ if create
            .condition
            .iter()
            .any(|condition| !condition.expr.column_references().is_empty()) =>
        {
            Err(SqlError::new(
                sqlstate::INVALID_OBJECT_DEFINITION,
                "statement trigger's WHEN condition cannot reference column values",
            ))
        }
        _ => Ok(()),
    }
}

/// Removes a default or a trigger from a view, if the view still exists.
pub(crate) async fn remove_part(
    oid: u32,
    part: ObjectAddress,
    context: &ExecContext,
) -> Result<(), SqlError> {
    context.open.catalog_changed();
    let Some(locked) =
        lock::bind(context, |catalog: &Catalog| Ok(catalog.view_by_oid(oid).cloned())).await?
    else {
        return Ok(());
    };
    let mut new = (*locked.value).clone();
    new.settings.defaults.retain(|at, _| part != ObjectAddress::Default(oid, *at as u16));
    new.settings
        .triggers
        .retain(|trigger| part != ObjectAddress::Part(oid, PartKind::Trigger, trigger.oid));
    replace(&locked, &new, context).await?;
    Ok(())
}

/// Stores a changed view, and removes the comments on the triggers that it has lost.
async fn replace(
    old: &rows::Locked<ViewDescriptor>,
    new: &ViewDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut lost = Vec::from_iter(old.value.settings.triggers.iter().map(|trigger| trigger.oid));
    lost.retain(|oid| new.settings.triggers.iter().all(|trigger| trigger.oid != *oid));
    comment_rows::remove_on_each(context, lost).await?;
    rows::replace(&context.open.txn, old, new).await?;
    context.open.catalog_changed();
    Ok(())
}

/// Adds or replaces options of a view.
pub(crate) fn set_options(
    view: &mut ViewDescriptor,
    options: &[StorageOption],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let invalid = |message: String| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
    for (at, StorageOption { name, value }) in options.iter().enumerate() {
        let value = value.as_deref().unwrap_or("true").to_ascii_lowercase();
        match name.text.as_str() {
            _ if options[..at].iter().any(|earlier| earlier.name == *name) => {
                return Err(invalid(format!("parameter \"{name}\" specified more than once")));
            }
            "security_barrier" | "security_invoker" => {
                let message = format!("invalid value for boolean option \"{name}\": {value}");
                ViewSettings::truth(&value).ok_or_else(|| invalid(message))?;
            }
            "check_option" if matches!(&*value, "local" | "cascaded") => {
                bind::check_updatable(view, &PlanFacts::held(context)?)?
            }
            "check_option" => {
                return Err(invalid(format!("invalid value for enum option \"{name}\": {value}"))
                    .detail("Valid values are \"local\" and \"cascaded\"."));
            }
            _ => return Err(invalid(format!("unrecognized parameter \"{name}\""))),
        }
        view.settings.options.retain(|(option_name, _)| *option_name != name.text);
        view.settings.options.push((name.text.clone(), value));
    }
    Ok(())
}
