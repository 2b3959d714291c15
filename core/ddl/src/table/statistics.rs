//! CREATE, ALTER and DROP STATISTICS. The objects are parts of their table, and the optimizer does not use them.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::common::{definition, lock, names};
use crate::security::authorizer;
use crate::table::change::TableChange;
use crate::table::storage_options;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    Name, ObjectChange, ObjectName, SourceExpr, StatisticsAction, StatisticsStatement,
};
use shardforge_planner::bind::StoredKind;
use shardforge_planner::catalog::authorize::{Operation, Reach};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::stored::StoredSql;
use shardforge_planner::catalog::tuning::{STATISTICS_KINDS, StatisticsObject};
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::expr::Expr;

const COLUMNS_MAX: usize = 8;

/// Runs a statement. Its role must own the object, or the table of a new one.
pub(crate) async fn run(
    statement: &StatisticsStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for name in &statement.names {
        let find = |catalog: &Catalog| {
            let found = match &statement.action {
                StatisticsAction::Create(.., table) => Some(names::table(context, catalog, table)?),
                _ => find(name, catalog, context)
                    .map(|table_and_object| Rc::clone(table_and_object.0)),
            };
            match (&found, &statement.action) {
                (Some(table), StatisticsAction::Create(..)) => {
                    authorizer::authorize_schema(
                        context,
                        catalog,
                        &table.schema,
                        privilege::USAGE,
                    )?;
                    context.authorize(catalog, Operation::Own, table.oid)?;
                }
                (Some(_), _) => owned(name, catalog, context).map(drop)?,
                (None, _) => {}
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

fn find<'a>(
    name: &ObjectName,
    catalog: &'a Catalog,
    context: &ExecContext,
) -> Option<(&'a Rc<TableDescriptor>, &'a StatisticsObject)> {
    let named = |schema: &String| {
        catalog.statistics_named(context.facts.database.oid, schema, &name.name().text)
    };
    match name.schema() {
        Some(schema) => named(&schema.text),
        None => context.facts.search_path().iter().find_map(named),
    }
}

/// Returns the OID of a statistics object. Fails with 42501 unless the role owns it.
pub(crate) fn owned(
    name: &ObjectName,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<u32, SqlError> {
    let Some((table, statistics)) = find(name, catalog, context) else {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("statistics object \"{name}\" does not exist"),
        ));
    };
    authorizer::authorize_schema(
        context,
        catalog,
        &statistics.schema_in(table, catalog),
        privilege::USAGE,
    )?;
    let is_owner = match statistics.owner {
        Some(role) => context.authority(catalog).reaches(role, Reach::Privileges),
        None => context.authorize(catalog, Operation::Own, table.oid).is_ok(),
    };
    is_owner.then_some(statistics.oid).ok_or_else(|| {
        context.denied(format!("must be owner of statistics object {}", name.name()))
    })
}

/// Returns [`StatisticsObject::schema`] for a new name. Fails with 42710 if that is in use.
async fn place(
    table: &TableDescriptor,
    schema: &str,
    name: &str,
    context: &ExecContext,
) -> Result<Option<u32>, SqlError> {
    names::hold_schema(context, schema).await?;
    let catalog = context.open.catalog().await?;
    if catalog.statistics_named(table.database, schema, name).is_some() {
        return Err(SqlError::new(
            sqlstate::DUPLICATE_OBJECT,
            format!("statistics object \"{name}\" already exists"),
        ));
    }
    Ok(catalog
        .schema(table.database, schema)
        .filter(|descriptor| descriptor.name != table.schema)
        .map(|descriptor| descriptor.oid))
}

/// REASSIGN OWNED for the objects that have another owner than their table.
pub(crate) async fn reassign(from: &[u32], to: u32, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    for (table, _) in catalog
        .statistics_objects(context.facts.database.oid)
        .filter(|statistics| statistics.1.owner.is_some_and(|owner| from.contains(&owner)))
    {
        let Some(locked) = lock::table(context, table.oid).await? else { continue };
        let mut change = TableChange::new(context, locked);
        let owners =
            change.new.tuning.statistics.iter_mut().flat_map(|statistics| &mut statistics.owner);
        owners.filter(|owner| from.contains(owner)).for_each(|owner| *owner = to);
        change.finish().await?;
    }
    Ok(())
}

fn position(table: &TableDescriptor, name: &str) -> Option<usize> {
    table.tuning.statistics.iter().position(|statistics| statistics.name == name)
}

async fn apply(
    table: &mut TableDescriptor,
    name: &ObjectName,
    statement: &StatisticsStatement,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    let text = &name.name().text;

    // Find the position of an existing object among the statistics of its table.
    let found = find(name, &catalog, context).and_then(|(_, found)| {
        table.tuning.statistics.iter().position(|statistics| statistics.oid == found.oid)
    });
    match (&statement.action, found) {
        (StatisticsAction::Create(kinds, columns, _), _) => {
            let schema =
                match place(table, &names::schema_for_new(context, &catalog, name)?, text, context)
                    .await
                {
                    Err(error) if error.state == sqlstate::DUPLICATE_OBJECT => {
                        return names::skip_or_fail(context, error, statement.skips);
                    }
                    other => other?,
                };
            let count = columns.len();
            let (columns, expressions) = keys(&Rc::new(table.clone()), columns, context)?;
            let kinds = chosen_kinds(kinds, count)?;
            let oid = context.new_number().await?;
            let name = text.clone();
            table.tuning.statistics.push(StatisticsObject {
                oid,
                name,
                columns,
                kinds,
                target: None,
                expressions,
                schema,
                owner: None,
            });
            storage_options::notice_no_effect("CREATE STATISTICS has no effect on plans", context);
        }
        (StatisticsAction::Target(target), Some(at)) => {
            table.tuning.statistics[at].target =
                storage_options::statistics_target(*target, context)?
        }
        (StatisticsAction::Change(ObjectChange::Rename(to)), Some(at)) => {
            // Check that the new name is free.
            place(
                table,
                &table.tuning.statistics[at].schema_in(table, &catalog),
                &to.text,
                context,
            )
            .await?;
            table.tuning.statistics[at].name.clone_from(&to.text);
        }
        (StatisticsAction::Change(ObjectChange::Owner(to)), Some(at)) => {
            authorizer::authorize_owner(context, &catalog, to)?;
            // No owner is stored if it is the owner of the table.
            table.tuning.statistics[at].owner =
                Some(names::role(context, &catalog, to)?.oid).filter(|owner| *owner != table.owner);
        }
        (StatisticsAction::Change(ObjectChange::Schema(to)), Some(at)) => {
            if table.tuning.statistics[at].schema_in(table, &catalog) != to.text {
                table.tuning.statistics[at].schema = place(table, &to.text, text, context).await?;
            }
        }
        (StatisticsAction::Drop, Some(at)) => drop(table.tuning.statistics.remove(at)),
        _ => return Err(SqlError::unsupported("this change of a statistics object")), // not parsed
    }
    Ok(())
}

/// Returns the ids of the columns, and the other expressions.
fn keys(
    table: &Rc<TableDescriptor>,
    columns: &[SourceExpr],
    context: &ExecContext,
) -> Result<(Vec<u16>, Vec<StoredSql>), SqlError> {
    if COLUMNS_MAX < columns.len() {
        return Err(SqlError::new(
            sqlstate::TOO_MANY_COLUMNS,
            format!("cannot have more than {COLUMNS_MAX} columns in statistics"),
        ));
    }
    let mut ids = BTreeSet::new();
    let mut expressions = Vec::new();
    let mut seen = Vec::new();

    // Separate plain columns from other expressions. Neither may be repeated.
    for source in columns {
        let (stored, (bound, _)) = definition::resolve(source, StoredKind::Key(table), context)
            .map_err(SqlError::without_position)?;
        let kind = if let Expr::Column(at) = bound {
            ids.insert(table.columns[at].id);
            "column name"
        } else {
            expressions.push(stored);
            "expression"
        };
        if seen.contains(&bound) {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_COLUMN,
                format!("duplicate {kind} in statistics definition"),
            ));
        }
        seen.push(bound);
    }

    // A single expression is enough, but a single column is not.
    if ids.len() < 2 && expressions.is_empty() {
        return Err(SqlError::new(
            sqlstate::INVALID_OBJECT_DEFINITION,
            "extended statistics require at least 2 columns",
        ));
    }
    Ok((ids.into_iter().collect(), expressions))
}

fn chosen_kinds(names: &[Name], keys: usize) -> Result<[bool; 3], SqlError> {
    match names.iter().find(|name| STATISTICS_KINDS.iter().all(|kind| kind.0 != name.text)) {
        Some(name) => Err(SqlError::new(
            sqlstate::SYNTAX_ERROR,
            format!("unrecognized statistics kind \"{name}\""),
        )),
        None if keys == 1 && names.is_empty() => Ok([false; 3]),
        None if keys == 1 => Err(SqlError::new(
            sqlstate::FEATURE_NOT_SUPPORTED,
            "when building statistics on a single expression, statistics kinds may not be specified",
        )),
        None => Ok(STATISTICS_KINDS
            .map(|kind| names.is_empty() || names.iter().any(|name| name.text == kind.0))),
    }
}

/// Gives the statistics that LIKE has copied their own names and numbers.
pub(crate) async fn name_copies(
    table: &mut TableDescriptor,
    context: &ExecContext,
) -> Result<(), SqlError> {
    for statistics in std::mem::take(&mut table.tuning.statistics) {
        let catalog = context.open.catalog().await?;
        let columns = Vec::from_iter(
            statistics
                .columns
                .iter()
                .filter_map(|id| Some(&*table.column_by_id(*id)?.name))
                .chain(statistics.expressions.iter().map(|_| "expr")),
        )
        .join("_");
        let is_taken = |name: &str| {
            position(table, name).is_some()
                || catalog.statistics_named(table.database, &table.schema, name).is_some()
        };
        let name = names::choose_unless(&table.name, &columns, "stat", is_taken);
        table.tuning.statistics.push(StatisticsObject {
            oid: context.new_number().await?,
            name,
            schema: None,
            owner: None,
            target: None,
            ..statistics
        });
    }
    Ok(())
}
