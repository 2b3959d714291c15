//! Checks the definition of an index with the access method `hnsw` or `ivfflat`.

use crate::index::keys;
use crate::parameters::invalid;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::descriptor::{IndexColumn, TableDescriptor};
use shardforge_planner::catalog::index::IndexOptions;
use shardforge_value::types::type_table::oid;

/// Fails as pgvector does for an invalid definition.
pub(crate) fn check(
    table: &TableDescriptor,
    keys: &[IndexColumn],
    options: &IndexOptions,
) -> Result<(), SqlError> {
    if !options.is_approximate() {
        return Ok(());
    }
    let method = options.method_name();
    // A search evaluates the expressions for all roles, while other searches wait.
    if options.stored().any(|text| !text.resolved.objects.is_empty()) {
        return Err(keys::lacks(method, "user-defined functions"));
    }

    // The key needs a declared number of dimensions, within the limit of its type.
    let ty = options
        .expressions
        .first()
        .map_or_else(|| &table.columns[usize::from(keys[0].column)].ty, |expression| &expression.1);
    let dimensions_max = match ty.oid() {
        oid::VECTOR => 2_000,
        oid::HALFVEC => 4_000,
        oid::BIT => 64_000,
        oid::VARBIT => {
            let message = format!("type not supported for {method} index");
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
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
