//! DROP for the kinds of objects that users cannot create. Such an object is missing or built in.

use crate::common::names;
use crate::security::authorizer;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{DropAbsent, ObjectName};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::catalog::snapshot::{Catalog, PG_CATALOG};
use shardforge_sql::context::execution::ExecContext;

pub(crate) async fn drop(dropped: &DropAbsent, context: &ExecContext) -> Result<(), SqlError> {
    let catalog = context.open.catalog().await?;
    for name in &dropped.names {
        let error = match missing(dropped, name, &catalog, context).await {
            Err(error)
                if matches!(
                    error.state,
                    sqlstate::INVALID_SCHEMA_NAME | sqlstate::UNDEFINED_TABLE
                ) =>
            {
                error
            }
            other => SqlError::new(sqlstate::UNDEFINED_OBJECT, other?),
        };
        names::skip_or_fail(context, error, dropped.if_exists)?;
    }
    Ok(())
}

/// Returns the message that an object does not exist. Fails if it does, or if its schema or table does not.
async fn missing(
    dropped: &DropAbsent,
    name: &ObjectName,
    catalog: &Catalog,
    context: &ExecContext,
) -> Result<String, SqlError> {
    // Choose the name of the kind in messages, and the system table that lists its built-in objects.
    let (kind, table) = match dropped.tag.trim_start_matches("DROP ") {
        "FOREIGN DATA WRAPPER" => ("foreign-data wrapper", None),
        "USER MAPPING" => ("server", None),
        kind @ "ACCESS METHOD" => (kind, Some("pg_am")),
        kind @ "LANGUAGE" => (kind, Some("pg_language")),
        kind @ "OPERATOR CLASS" => (kind, Some("pg_opclass")),
        kind @ "OPERATOR FAMILY" => (kind, Some("pg_opfamily")),
        kind @ "TABLESPACE" => (kind, Some("pg_tablespace")),
        kind @ "TEXT SEARCH PARSER" => (kind, Some("pg_ts_parser")),
        kind @ "TEXT SEARCH TEMPLATE" => (kind, Some("pg_ts_template")),
        kind => (kind, None),
    };
    for schema in dropped.within.iter().chain([name]).filter_map(ObjectName::schema) {
        authorizer::authorize_schema(context, catalog, &schema.text, privilege::USAGE)?;
    }
    let relation = names::find(context, catalog, name)?;
    let what = format!("{} \"{name}\"", kind.to_lowercase());
    let required = |reason: &str| {
        Err(SqlError::new(
            sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
            format!("cannot drop {} {name} because {reason}", kind.to_lowercase()),
        ))
    };

    // A built-in object cannot be dropped, and a relation of another kind is an error.
    if let Some(table) = table
        && is_listed(table, name, context).await?
    {
        return required("it is required by the database system");
    }
    if let ("FOREIGN TABLE", Some(relation)) = (kind, &relation) {
        return Err(names::wrong_kind("foreign table", relation));
    }

    // The object is missing. The message for a rule or an operator class also names its table or access method.
    match (kind, &dropped.within) {
        ("RULE", Some(table)) => {
            let oid =
                names::find(context, catalog, table)?.ok_or_else(|| names::undefined(table))?.oid();
            if name.name().text == "_RETURN"
                && catalog.queries(context.facts.database.oid).any(|view| view.oid == oid)
            {
                return required(&format!("view {table} requires it"));
            }
            Ok(format!("{what} for relation \"{table}\" does not exist"))
        }
        (_, Some(method)) if is_listed("pg_am", method, context).await? => {
            Ok(format!("{what} does not exist for access method \"{method}\""))
        }
        (_, Some(method)) => Err(SqlError::new(
            sqlstate::UNDEFINED_OBJECT,
            format!("access method \"{method}\" does not exist"),
        )),
        (_, None) => Ok(format!("{what} does not exist")),
    }
}

/// Whether a system table has a built-in object. The first text of each row is the name.
async fn is_listed(
    table: &str,
    name: &ObjectName,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let rows = Box::pin(pg_catalog::rows(PG_CATALOG, table, &[], context)).await?;
    let mut names =
        rows.iter().filter_map(|row| row.iter().find_map(shardforge_value::datum::Datum::as_str));
    Ok(name.schema().is_none_or(|schema| schema.text == PG_CATALOG)
        && names.any(|listed_name| listed_name == name.name().text))
}
