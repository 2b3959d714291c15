//! Changes the settings of tables, columns and indexes.

use std::rc::Rc;

use crate::common::{lock, names};
use crate::parameters::{self, invalid};
use crate::table::change::{TableChange, owned_sequences};
use crate::table::sequence;
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::format::ClusterVersion;
use shardforge_parser::ast::{
    AlterTable, AlterTableAction, ColumnSetting, Name, ObjectName, StorageOption, TableSetting,
};
use shardforge_pg_catalog::layout;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_planner::catalog::snapshot::{Catalog, Relation};
use shardforge_sql::context::current_row::check_no_cursor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_sql::protocol::NoticeSeverity;

fn refused(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

/// Sets storage parameters of a table.
pub(crate) fn set_parameters(
    table: &mut TableDescriptor,
    options: &[StorageOption],
) -> Result<(), SqlError> {
    let kind = if table.partitioning.is_some() { "partitioned" } else { "heap" };
    parameters::set(&mut table.tuning.parameters, kind, options)
}

/// Whether ALTER TABLE … SET has only the parameter `upgrade_test`, on a node that supports [`ClusterVersion::TEST`].
pub(crate) fn is_upgrade_test(options: &[StorageOption], context: &ExecContext) -> bool {
    ClusterVersion::TEST <= context.services.config.version_max
        && matches!(options, [option] if option.name.text == "upgrade_test")
}

/// Returns the value for SET STATISTICS, or `None` for the default.
pub(crate) fn statistics_target(
    target: i64,
    context: &ExecContext,
) -> Result<Option<i32>, SqlError> {
    const TARGET_MAX: i64 = 10_000;
    if target < -1 {
        return Err(invalid(format!("statistics target {target} is too low")));
    } else if TARGET_MAX < target {
        context.notice(
            NoticeSeverity::Warning,
            invalid(format!("lowering statistics target to {TARGET_MAX}")),
        );
    }
    Ok((target != -1).then_some(target.min(TARGET_MAX) as i32))
}

pub(crate) fn set_column(
    column: &mut ColumnDescriptor,
    setting: &ColumnSetting,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // A storage or a collation that equals the default of the type is not stored.
    let tuning = &mut column.tuning;
    let ty = column.ty.base_name();
    let (_, storage, usual) = layout(&column.ty);
    match setting {
        ColumnSetting::Statistics(target) => {
            tuning.statistics = statistics_target(*target, context)?
        }
        ColumnSetting::Storage(name) => {
            let letter = match name.text.as_str() {
                "plain" => 'p',
                "external" => 'e',
                "extended" => 'x',
                "main" => 'm',
                _ => return Err(invalid(format!("invalid storage type \"{name}\""))),
            };
            if storage == "p" && letter != 'p' {
                return Err(refused(format!("column data type {ty} can only have storage PLAIN")));
            }
            tuning.storage = (!storage.starts_with(letter)).then_some(letter);
        }
        ColumnSetting::Compression(name) => {
            tuning.compression = match name.text.as_str() {
                "default" => None,
                _ if storage == "p" => {
                    return Err(refused(format!(
                        "column data type {ty} does not support compression"
                    )));
                }
                "pglz" | "lz4" => name.text.chars().next(),
                _ => return Err(invalid(format!("invalid compression method \"{name}\""))),
            }
        }
        ColumnSetting::Collation(name) => {
            tuning.collation =
                Some(collation::named(name, &column.ty, context)?).filter(|oid| *oid != usual)
        }
        ColumnSetting::Set(options) => parameters::set(&mut tuning.parameters, "column", options)?,
        ColumnSetting::Reset(options) => parameters::reset(&mut tuning.parameters, options)?,
    }
    Ok(())
}

/// Gives a column the settings of its new type.
pub(crate) fn retype(
    column: &mut ColumnDescriptor,
    collation: Option<&ObjectName>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let tuning = &mut column.tuning;
    (tuning.collation, tuning.storage, tuning.compression) =
        (context.catalog()?.domain_collation(column.rules.domain), None, None);
    collation
        .map_or(Ok(()), |name| set_column(column, &ColumnSetting::Collation(name.clone()), context))
}

pub(crate) async fn set_table(
    table: &mut TableDescriptor,
    setting: &TableSetting,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    match setting {
        TableSetting::Cluster(_) if table.partitioning.is_some() => {
            return Err(refused("cannot mark index clustered in partitioned table"));
        }
        TableSetting::Cluster(None) => table.tuning.clustered = None,
        TableSetting::Cluster(Some(name)) => {
            table.tuning.clustered = Some(ordered_index(table, name, &catalog)?)
        }
        TableSetting::Replica(kind, None) => {
            table.tuning.replica = (*kind != 'd').then_some((*kind, 0))
        }
        TableSetting::Replica(kind, Some(name)) => {
            table.tuning.replica = Some((*kind, identifying_index(table, name, &catalog)?))
        }
        TableSetting::Unlogged(is_unlogged) => {
            check_logging(table, *is_unlogged, &catalog)?;
            table.tuning.is_unlogged = *is_unlogged;
            for column in &table.columns {
                for owned in owned_sequences(&catalog, table.oid, column.id) {
                    sequence::set_unlogged(owned.oid, *is_unlogged, context).await?;
                }
            }
        }
        TableSetting::KeyStatistics(..) => {
            return Err(refused("cannot refer to non-index column by number"));
        }
    }
    Ok(())
}

/// Fails with 42P16 if a logged table would refer to an unlogged one.
fn check_logging(
    table: &TableDescriptor,
    is_unlogged: bool,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    let (to, from, others): (_, _, Vec<_>) = match is_unlogged {
        true => (
            "unlogged",
            "logged",
            catalog.references_to(table.oid).iter().map(|reference| &reference.0).collect(),
        ),
        false => (
            "logged",
            "unlogged",
            table.foreign_keys.iter().filter_map(|key| catalog.table_by_oid(key.table)).collect(),
        ),
    };
    let name = &table.name;
    let message = match others.iter().find(|related_table| {
        related_table.oid != table.oid && related_table.tuning.is_unlogged != is_unlogged
    }) {
        _ if is_temporary(&table.schema) => {
            format!("cannot change logged status of table \"{name}\" because it is temporary")
        }
        Some(other) => format!(
            "could not change table \"{name}\" to {to} because it references {from} table \"{}\"",
            other.name
        ),
        None => return Ok(()),
    };
    Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message))
}

fn named_index<'a>(
    table: &'a TableDescriptor,
    name: &Name,
    catalog: &Catalog,
) -> Result<&'a IndexDescriptor, SqlError> {
    table.indexes.iter().find(|index| index.name == name.text).ok_or_else(|| {
        match catalog.relation(table.database, &[], Some(&table.schema), &name.text) {
            Some(_) => SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{name}\" is not an index for table \"{}\"", table.name),
            ),
            None => SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("index \"{name}\" for table \"{}\" does not exist", table.name),
            ),
        }
    })
}

/// Returns the OID of an index for CLUSTER.
fn ordered_index(table: &TableDescriptor, name: &Name, catalog: &Catalog) -> Result<u32, SqlError> {
    let IndexDescriptor { oid, options, .. } = named_index(table, name, catalog)?;
    if options.method.as_ref().is_some_and(|method| method != "gist") {
        Err(refused(format!(
            "cannot cluster on index \"{name}\" because access method does not support clustering"
        )))
    } else if options.predicate.is_some() {
        Err(refused(format!("cannot cluster on partial index \"{name}\"")))
    } else if options.build.is_some() {
        Err(refused(format!("cannot cluster on invalid index \"{name}\"")))
    } else {
        Ok(*oid)
    }
}

/// Returns the OID of an index for REPLICA IDENTITY.
fn identifying_index(
    table: &TableDescriptor,
    name: &Name,
    catalog: &Catalog,
) -> Result<u32, SqlError> {
    let index = named_index(table, name, catalog)?;
    let kinds = [
        (!index.is_key(), "non-unique"),
        (!index.unique, "non-immediate"),
        (index.declared_expressions(table).next().is_some(), "expression"),
        (index.options.predicate.is_some(), "partial"),
    ];
    if let Some((_, kind)) = kinds.into_iter().find(|candidate| candidate.0) {
        let state = if index.is_key() {
            sqlstate::FEATURE_NOT_SUPPORTED
        } else {
            sqlstate::WRONG_OBJECT_TYPE
        };
        return Err(SqlError::new(
            state,
            format!("cannot use {kind} index \"{name}\" as replica identity"),
        ));
    }
    let mut columns = index.declared_keys(table).map(|key| &table.columns[usize::from(key)]);
    let Some(column) = columns.find(|column| column.nullable) else { return Ok(index.oid) };
    let message = format!(
        "index \"{name}\" cannot be used as replica identity because column \"{}\" is nullable",
        column.name
    );
    Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
}

/// CLUSTER: marks the index. The rows stay in the order of their primary key.
pub(crate) async fn cluster(
    name: Option<&ObjectName>,
    index: Option<&Name>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if let Some(name) = name {
        mark_clustered(name, index, context).await?;
    }
    notice_no_effect("CLUSTER has no effect on the order of rows", context);
    Ok(())
}

/// Reports that a statement succeeds without doing what it does in PostgreSQL.
pub(crate) fn notice_no_effect(message: &str, context: &ExecContext) {
    context.notice(NoticeSeverity::Notice, SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
}

/// Records the index that CLUSTER names, except in a partitioned table. Without an index it only checks that one is recorded.
async fn mark_clustered(
    name: &ObjectName,
    index: Option<&Name>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let mut change = TableChange::new(context, lock::named_table(context, name).await?);
    check_no_cursor(context, &change.new, "CLUSTER")?;
    let table = &mut change.new;
    if let Some(index) = index {
        let oid = ordered_index(table, index, &*context.open.catalog().await?)?;
        table.tuning.clustered = table.partitioning.is_none().then_some(oid);
    } else if table
        .indexes
        .iter()
        .all(|table_index| Some(table_index.oid) != table.tuning.clustered)
    {
        return Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("there is no previously clustered index for table \"{}\"", table.name),
        ));
    }
    change.finish().await
}

/// ALTER INDEX with the actions of ALTER TABLE.
pub(crate) async fn alter_index(
    alter: &AlterTable,
    oid: u32,
    context: &ExecContext,
) -> Result<(), SqlError> {
    // An index is part of its table's descriptor, so lock the table.
    let find = |catalog: &Catalog| {
        Ok(match catalog.relation_by_oid(oid) {
            Some(Relation::Index(table, _)) => Some(Rc::clone(table)),
            _ => None,
        })
    };
    let locked = lock::bind(context, find).await?.ok_or_else(|| names::undefined(&alter.name))?;
    let mut change = TableChange::new(context, locked);
    for index in change.new.indexes.iter_mut().filter(|index| index.oid == oid) {
        let name = &index.name;
        let tuning = &mut index.options.tuning;
        let method = index.options.method.as_deref();
        for action in &alter.actions {
            // Only the storage parameters, and the statistics targets of expression keys, can change.
            match action {
                AlterTableAction::Options(options) => {
                    parameters::set(&mut tuning.parameters, method.unwrap_or("btree"), options)?
                }
                AlterTableAction::ResetOptions(options) => {
                    parameters::reset(&mut tuning.parameters, options)?
                }
                AlterTableAction::Setting(TableSetting::KeyStatistics(number, target)) => {
                    let at = (*number as usize).wrapping_sub(1);
                    let message =
                        || format!("column number {number} of relation \"{name}\" does not exist");
                    let key = index
                        .columns
                        .get(at)
                        .ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_COLUMN, message()))?;
                    if key.column < FIRST_EXPRESSION {
                        let column = &change.new.columns[usize::from(key.column)].name;
                        let message = format!(
                            "cannot alter statistics on non-expression column \"{column}\" of index \"{name}\""
                        );
                        return Err(
                            refused(message).hint("Alter statistics on table column instead.")
                        );
                    }
                    tuning.statistics.remove(&at);
                    tuning
                        .statistics
                        .extend(statistics_target(*target, context)?.map(|target| (at, target)));
                }
                _ => {
                    return Err(SqlError::new(
                        sqlstate::WRONG_OBJECT_TYPE,
                        format!("\"{name}\" is not a table"),
                    ));
                }
            }
        }
    }
    change.finish().await
}
