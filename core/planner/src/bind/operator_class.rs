//! Resolves the names of operator classes.

use super::Names;
use crate::catalog::operator_class::OperatorClass;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::ObjectName;

/// Returns the operator class that a statement names.
///
/// # Errors
///
/// 3F000 or 42501 for its schema; 42704 if the method has no such class there.
pub fn named_class(
    method: &str,
    name: &ObjectName,
    names: &dyn Names,
) -> Result<&'static OperatorClass, SqlError> {
    let given = name.schema().map(|schema| schema.text.as_str());
    if let Some(schema) = given.filter(|schema| !names.has_schema(schema)) {
        let message = format!("schema \"{schema}\" does not exist");
        return Err(SqlError::new(sqlstate::INVALID_SCHEMA_NAME, message));
    }
    given.map_or(Ok(()), |schema| names.use_schema(schema))?;
    let found = OperatorClass::find(method, &name.name().text).filter(|class| {
        let schema = names.scope().and_then(|scope| scope.built_in_schema(class.oid));
        schema.is_some() && (given.is_none() || given == schema)
    });
    found.ok_or_else(|| {
        let message =
            format!("operator class \"{name}\" does not exist for access method \"{method}\"");
        SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
    })
}
