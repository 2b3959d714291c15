//! CREATE, ALTER and DROP STATISTICS. The objects are parts of their table, and the optimizer does not use them.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::change::TableChange;
use super::{lock, names, permit};
use crate::context::execution::ExecContext;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    Name, ObjectChange, ObjectName, StatisticsAction, StatisticsStatement,
};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::tuning::{STATISTICS_KINDS, StatisticsObject};

const COLUMNS_MAX: usize = 8;

/// Runs a statement. Its role must own the table.
pub(super) async fn run(
    statement: &StatisticsStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for name in &statement.names {
        let find = |catalog: &Catalog| {
            let holder = |schema: &String| {
                holder(catalog, (context.facts.database.oid, schema), &name.name().text)
            };
            let found = match (&statement.action, name.schema()) {
                (StatisticsAction::Create(.., table), _) => {
                    Some(names::table(context, catalog, table)?)
                }
                (_, Some(schema)) => holder(&schema.text),
                (_, None) => context.facts.search_path.iter().find_map(holder),
            };
            if let Some(table) = &found {
                permit::authorize_schema(context, catalog, &table.schema, privilege::USAGE)?;
                context.authorize(catalog, Operation::Own, table.oid).map_err(|error| {
                    match statement.action {
                        StatisticsAction::Create(..) => error,
                        _ => SqlError::new(
                            error.state,
                            format!("must be owner of statistics object {}", name.name()),
                        ),
                    }
                })?;
            }
            Ok(found)
        };
        let Some(locked) = lock::bind(context, find).await? else {
            let message = format!("statistics object \"{name}\" does not exist");
            names::skip_or_fail(
                context,
                SqlError::new(sqlstate::UNDEFINED_OBJECT, message),
                statement.skips,
            )?;
            continue;
        };
        let mut change = TableChange::new(context, locked);
        apply(&mut change.new, name, statement, context).await?;
        change.finish().await?;
    }
    Ok(())
}

/// Returns the table whose statistics have a name in a schema.
fn holder(
    catalog: &Catalog,
    (database, schema): (u32, &str),
    name: &str,
) -> Option<Rc<TableDescriptor>> {
    catalog
        .tables(database)
        .find(|own| own.schema == schema && position(own, name).is_some())
        .cloned()
}

fn position(table: &TableDescriptor, name: &str) -> Option<usize> {
    table.tuning.statistics.iter().position(|own| own.name == name)
}

async fn apply(
    table: &mut TableDescriptor,
    name: &ObjectName,
    statement: &StatisticsStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let (catalog, text) = (context.open.catalog().await?, &name.name().text);
    let is_taken = |name: &str| holder(&catalog, (table.database, &table.schema), name).is_some();
    let exists = |name: &str| {
        SqlError::new(
            sqlstate::DUPLICATE_OBJECT,
            format!("statistics object \"{name}\" already exists"),
        )
    };
    match (&statement.action, position(table, text)) {
        (StatisticsAction::Create(kinds, columns, _), _)
            if names::schema_for_new(context, &catalog, name)? == table.schema =>
        {
            if is_taken(text) {
                return names::skip_or_fail(context, exists(text), statement.skips);
            }
            let (columns, kinds) = (column_ids(table, columns)?, chosen_kinds(kinds)?);
            let (oid, name) = (context.new_number().await?, text.clone());
            table.tuning.statistics.push(StatisticsObject {
                oid,
                name,
                columns,
                kinds,
                target: None,
            });
        }
        (StatisticsAction::Target(target), Some(at)) => {
            table.tuning.statistics[at].target = super::tuning::statistics_target(*target, context)?
        }
        (StatisticsAction::Change(ObjectChange::Rename(to)), Some(at)) => {
            permit::authorize_schema(context, &catalog, &table.schema, privilege::CREATE)?;
            if is_taken(&to.text) {
                return Err(exists(&to.text));
            }
            table.tuning.statistics[at].name.clone_from(&to.text);
        }
        (StatisticsAction::Change(ObjectChange::Owner(to)), _)
            if names::role(context, &catalog, to)?.oid == table.owner => {}
        (StatisticsAction::Drop, _) => table.tuning.statistics.retain(|own| own.name != *text),
        _ => {
            return Err(SqlError::unsupported(
                "a statistics object with another schema or owner than its table",
            ));
        }
    }
    Ok(())
}

fn column_ids(table: &TableDescriptor, columns: &[Name]) -> Result<Vec<u16>, SqlError> {
    if COLUMNS_MAX < columns.len() {
        return Err(SqlError::new(
            sqlstate::TOO_MANY_COLUMNS,
            format!("cannot have more than {COLUMNS_MAX} columns in statistics"),
        ));
    }
    let mut ids = BTreeSet::new();
    for name in columns {
        let Some(at) = table.ordinal(&name.text) else {
            return Err(SqlError::new(
                sqlstate::UNDEFINED_COLUMN,
                format!("column \"{name}\" does not exist"),
            ));
        };
        if !ids.insert(table.columns[at].id) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_COLUMN,
                "duplicate column name in statistics definition",
            ));
        }
    }
    if ids.len() < 2 {
        return Err(SqlError::new(
            sqlstate::INVALID_OBJECT_DEFINITION,
            "extended statistics require at least 2 columns",
        ));
    }
    Ok(ids.into_iter().collect())
}

fn chosen_kinds(names: &[Name]) -> Result<[bool; 3], SqlError> {
    match names.iter().find(|name| STATISTICS_KINDS.iter().all(|own| own.0 != name.text)) {
        Some(name) => Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            format!("unrecognized statistics kind \"{name}\""),
        )),
        None => Ok(STATISTICS_KINDS
            .map(|own| names.is_empty() || names.iter().any(|name| name.text == own.0))),
    }
}

/// Gives the statistics that LIKE has copied their own names and numbers.
pub(super) async fn name_copies(
    table: &mut TableDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for own in std::mem::take(&mut table.tuning.statistics) {
        let catalog = context.open.catalog().await?;
        let columns = Vec::from_iter(
            own.columns.iter().filter_map(|id| Some(&*table.column_by_id(*id)?.name)),
        )
        .join("_");
        let is_taken = |name: &str| {
            position(table, name).is_some()
                || holder(&catalog, (table.database, &table.schema), name).is_some()
        };
        let name = names::choose_unless((&table.name, &columns, "stat"), is_taken);
        table.tuning.statistics.push(StatisticsObject {
            oid: context.new_number().await?,
            name,
            target: None,
            ..own
        });
    }
    Ok(())
}
