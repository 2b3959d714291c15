//! Checks the definition of an index with the access method `hnsw` or `ivfflat`.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::descriptor::{IndexColumn, TableDescriptor};
use shardforge_planner::catalog::index::IndexOptions;
use shardforge_planner::catalog::vector_index::VectorClass;
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

use super::parameters::invalid;

/// Fails as pgvector does for an invalid definition. Another kind of index cannot have a class for distances.
pub(super) fn check(
    table: &TableDescriptor,
    keys: &[IndexColumn],
    options: &IndexOptions,
) -> Result<(), SqlError> {
    let method = options.method.as_deref().unwrap_or("btree");
    if !options.is_approximate() {
        let mut names = options.classes.iter().flatten();
        let foreign = names.find(|name| VectorClass::all().any(|own| own.name == *name));
        return foreign.map_or(Ok(()), |name| Err(no_class(name, method)));
    }
    let lacked = [
        (!options.include.is_empty(), "included columns"),
        (keys.len() != 1, "multicolumn indexes"),
        (!options.operators.is_empty(), "exclusion constraints"),
        (keys.iter().any(|key| key.descending), "ASC/DESC options"),
        (keys.iter().any(|key| key.nulls_first), "NULLS FIRST/LAST options"),
        // A search evaluates the expressions for all roles, while other searches wait.
        (options.stored().any(|own| !own.resolved.routines.is_empty()), "user-defined functions"),
    ];
    if let Some((_, what)) = lacked.iter().find(|own| own.0) {
        let message = format!("access method \"{method}\" does not support {what}");
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    let ty = options
        .expressions
        .first()
        .map_or_else(|| &table.columns[usize::from(keys[0].column)].ty, |own| &own.1);
    check_class(method, ty, options)?;
    let dimensions_max = match ty.oid() {
        oid::VECTOR => 2_000,
        oid::HALFVEC => 4_000,
        oid::BIT => 64_000,
        _ => i32::MAX,
    };
    let [m, ef_construction, _] = options.vector_parameters();
    if ty.typmod() < 0 {
        Err(invalid("column does not have dimensions".to_owned()))
    } else if dimensions_max < ty.typmod() {
        let message =
            format!("column cannot have more than {dimensions_max} dimensions for {method} index");
        Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message))
    } else if ef_construction < 2 * m {
        Err(invalid("ef_construction must be greater than or equal to 2 * m".to_owned()))
    } else {
        Ok(())
    }
}

fn no_class(name: &str, method: &str) -> SqlError {
    let message =
        format!("operator class \"{name}\" does not exist for access method \"{method}\"");
    SqlError::new(sqlstate::UNDEFINED_OBJECT, message)
}

fn check_class(method: &str, ty: &DataType, options: &IndexOptions) -> Result<(), SqlError> {
    let (state, message) = match (options.vector_class(), options.classes.iter().flatten().next()) {
        (Some(class), _) if class.ty == ty.oid() => return Ok(()),
        (_, None) => return Err(super::index::no_default_class(&ty.base_name(), method)),
        (None, Some(name)) => return Err(no_class(name, method)),
        _ if ty.oid() == oid::VARBIT => {
            (sqlstate::FEATURE_NOT_SUPPORTED, format!("type not supported for {method} index"))
        }
        (_, Some(name)) => (
            sqlstate::DATATYPE_MISMATCH,
            format!("operator class \"{name}\" does not accept data type {}", ty.base_name()),
        ),
    };
    Err(SqlError::new(state, message))
}
