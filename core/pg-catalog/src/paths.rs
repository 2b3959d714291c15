//! Functions for the parameters and the search path of the session.

use crate::functions::Outcome;
use shardforge_base::error::{SqlError, SqlState};
use shardforge_parser::ast::{Setting, SettingScope};
use shardforge_planner::catalog::lookup::implicit_schemas;
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::temporary::is_temporary;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// A null value is not allowed: 22004.
const NULL_VALUE_NOT_ALLOWED: SqlState = SqlState::new("22004");

pub(crate) fn current_schema(context: &ExecContext) -> Outcome {
    let path = existing_path(context)?;
    let first = path.iter().find(|schema| !is_temporary(schema));
    Ok(first.map_or(Datum::Null, |schema| Datum::text(schema)))
}

pub(crate) fn current_schemas(context: &ExecContext, with_implicit: bool) -> Outcome {
    let mut path = existing_path(context)?;
    let has_temporary = path.first().is_some_and(|schema| is_temporary(schema));
    let at = implicit_schemas(&context.facts.search_path()).min(has_temporary.into());
    if !with_implicit {
        path.drain(..at);
    } else if !path.iter().any(|schema| schema == PG_CATALOG) {
        path.insert(at, PG_CATALOG.to_owned());
    }
    let names = path.iter().map(|schema| Datum::text(schema)).collect();
    Ok(Datum::array(DataType::Name, names))
}

pub(crate) fn temporary_schema(context: &ExecContext) -> Outcome {
    let schema_name = context.facts.temporary.schema();
    let schema = context.catalog()?.schema(context.facts.database.oid, &schema_name);
    Ok(Datum::Oid(schema.map_or(0, |schema| schema.oid)))
}

pub(crate) fn is_foreign_temporary_schema(context: &ExecContext, oid: u32) -> Outcome {
    let catalog = context.catalog()?;
    let session_schema = context.facts.temporary.schema();
    let found = catalog.schemas(context.facts.database.oid).find(|schema| schema.oid == oid);
    Ok(Datum::Bool(
        found.is_some_and(|schema| is_temporary(&schema.name) && schema.name != session_schema),
    ))
}

/// Returns the schemas of the search path that exist.
fn existing_path(context: &ExecContext) -> Result<Vec<String>, SqlError> {
    let catalog = context.catalog()?;
    let database = context.facts.database.oid;
    let path = context.path(&catalog).iter();
    Ok(path.filter(|schema| catalog.has_schema(database, schema)).cloned().collect())
}

pub(crate) fn current_setting(
    context: &ExecContext,
    name: &str,
    missing_ok: Option<bool>,
) -> Outcome {
    match context.settings().show_to(name, context.authority(&*context.catalog()?)) {
        Ok(value) => Ok(Datum::text(&value)),
        Err(_) if missing_ok == Some(true) => Ok(Datum::Null),
        Err(error) => Err(error),
    }
}

/// Changes a setting. NULL restores its initial value.
pub(crate) fn set_config(
    context: &ExecContext,
    name: Option<&str>,
    value: Option<&str>,
    is_local: Option<bool>,
) -> Outcome {
    let Some(name) = name else {
        return Err(SqlError::new(NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"));
    };
    let name = name.to_ascii_lowercase();
    let value = value.map(str::to_owned);
    let scope = match is_local {
        Some(true) => SettingScope::Local,
        Some(false) | None => SettingScope::Session,
    };
    context.change_setting(Setting { name: name.clone(), value, scope })?;
    Ok(Datum::text(&context.settings().show(&name)?))
}
