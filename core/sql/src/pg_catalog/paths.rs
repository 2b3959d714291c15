//! Functions for the parameters and the search path of the session.

use crate::context::execution::ExecContext;
use crate::context::temporary::is_temporary;
use shardforge_base::error::{SqlError, SqlState};
use shardforge_parser::ast::{Setting, SettingScope};
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// A null value is not allowed: 22004.
const NULL_VALUE_NOT_ALLOWED: SqlState = SqlState::new("22004");

/// Calls a function of this module.
pub(super) fn call(context: &ExecContext, name: &str, args: &[Datum]) -> Result<Datum, SqlError> {
    match name {
        "set_config" => set_config(context, args),
        "current_setting" => current_setting(context, args),
        "current_schema" => {
            let path = existing_path(context)?;
            let first = path.iter().find(|schema| !is_temporary(schema));
            Ok(first.map_or(Datum::Null, |schema| Datum::text(schema)))
        }
        _ => {
            // `current_schemas`
            let mut path = existing_path(context)?;
            let with_implicit = args.first().and_then(Datum::as_bool).unwrap_or(false);
            if !with_implicit {
                path.retain(|schema| !is_temporary(schema));
            } else if !path.iter().any(|schema| schema == PG_CATALOG) {
                let at = usize::from(path.first().is_some_and(|schema| is_temporary(schema)));
                path.insert(at, PG_CATALOG.to_owned());
            }
            let names = path.iter().map(|schema| Datum::text(schema)).collect();
            Ok(Datum::array(DataType::Name, names))
        }
    }
}

/// Returns the schemas of the search path that exist.
fn existing_path(context: &ExecContext) -> Result<Vec<String>, SqlError> {
    let (catalog, database) = (context.catalog()?, context.facts.database.oid);
    let path = context.facts.search_path.iter();
    Ok(path.filter(|schema| catalog.has_schema(database, schema)).cloned().collect())
}

fn current_setting(context: &ExecContext, args: &[Datum]) -> Result<Datum, SqlError> {
    let Some(name) = args.first().and_then(Datum::as_str) else { return Ok(Datum::Null) };
    let missing_ok = args.get(1).and_then(Datum::as_bool).unwrap_or(false);
    match context.settings().show_to(name, context.authority(&*context.catalog()?)) {
        Ok(value) => Ok(Datum::text(&value)),
        Err(_) if missing_ok => Ok(Datum::Null),
        Err(error) => Err(error),
    }
}

/// Changes a setting. NULL restores its initial value.
fn set_config(context: &ExecContext, args: &[Datum]) -> Result<Datum, SqlError> {
    let Some(name) = args.first().and_then(Datum::as_str) else {
        return Err(SqlError::new(NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"));
    };
    let name = name.to_ascii_lowercase();
    let value = args.get(1).and_then(Datum::as_str).map(str::to_owned);
    let scope = match args.get(2).and_then(Datum::as_bool) {
        Some(true) => SettingScope::Local,
        Some(false) | None => SettingScope::Session,
    };
    context.change_setting(Setting { name: name.clone(), value, scope })?;
    Ok(Datum::text(&context.settings().show(&name)?))
}
