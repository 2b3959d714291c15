//! Checks the types and the number of the fields of a type.

use crate::common::names;
use crate::types::collation;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{FieldType, TypeName};
use shardforge_planner::bind::{resolve_type, rules_in};
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::types::DataType;
use shardforge_value::types::record::check_nesting;

/// Maximum number of fields of a composite type, including the fields of its fields.
const FIELDS_MAX: usize = 256;

pub(crate) fn storable(name: &TypeName, facts: &PlanFacts) -> Result<DataType, SqlError> {
    let ty = resolve_type(name, facts)?;
    if ty.is_transient() {
        return Err(
            SqlError::unsupported(format!("a type that contains type {ty}")).at(name.position)
        );
    }
    Ok(ty)
}

fn count_fields(ty: &DataType) -> usize {
    match ty {
        DataType::Row(row) => 1 + row.types().map(count_fields).sum::<usize>(),
        DataType::Array(element) => count_fields(element),
        _ => 1,
    }
}

/// Resolves the type of a field.
pub(crate) async fn field_type(
    declared: &FieldType,
    context: &ExecContext,
) -> Result<(DataType, TypeRules), SqlError> {
    let (name, collation) = declared;
    let facts = PlanFacts::of(context).await?;
    let ty = storable(name, &facts)?;
    let mut rules = rules_in(name, &facts);
    rules.collation = collation
        .as_ref()
        .map(|collation_name| collation::named(collation_name, &ty, context))
        .transpose()?;
    check_nesting(&ty)?;
    names::hold_type(context, rules.domain.or(ty.user_oid())).await.map(|()| (ty, rules))
}

/// Fails with 54011 if a composite type has too many fields.
pub(crate) fn check_count(fields: &[(String, DataType)]) -> Result<(), SqlError> {
    if FIELDS_MAX < fields.iter().map(|(_, ty)| count_fields(ty)).sum::<usize>() {
        let message = format!("composite types can have at most {FIELDS_MAX} fields");
        return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message));
    }
    Ok(())
}
