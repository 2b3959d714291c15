//! Checks the operator classes that CREATE INDEX names.
//!
//! # Source
//!
//! `pg_opclass` of PostgreSQL 15 with the extensions that exist here. `scripts/reserved-signatures.sh` writes
//! `operator_classes.txt` from it. A word is `method:class:type`, and ends with `:default` for the default class of the type.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::types::DataType;
use shardforge_value::types::type_table::oid;

const CLASSES: &str = include_str!("operator_classes.txt");

/// Returns the type of a class, and whether the class is its default. Fails with 42704 if the method lacks the class.
fn find(method: &str, class: &str) -> Result<(&'static str, bool), SqlError> {
    let prefix = format!("{method}:{class}:");
    let Some(rest) = CLASSES.split_whitespace().find_map(|own| own.strip_prefix(&prefix)) else {
        let message =
            format!("operator class \"{class}\" does not exist for access method \"{method}\"");
        return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
    };
    Ok(rest.strip_suffix(":default").map_or((rest, false), |ty| (ty, true)))
}

/// Whether the classes for a type with this name are those that a key has by default.
fn is_own_type(name: &str, key: &DataType) -> bool {
    match (name, key) {
        ("anyarray", DataType::Array(_))
        | ("anyenum", DataType::Enum(_))
        | ("record", DataType::Row(_))
        | ("text", DataType::Varchar(_))
        | ("char", DataType::InternalChar) => true,
        ("anyrange", _) => key.range_kind() == Some(oid::ANYRANGE),
        ("anymultirange", _) => key.range_kind() == Some(oid::ANYMULTIRANGE),
        ("inet", _) if key.oid() == oid::CIDR => true,
        ("oid", _) if key.names_objects() => true,
        (_, DataType::Array(element)) => {
            name.strip_prefix('_').is_some_and(|own| is_own_type(own, element))
        }
        _ => DataType::from_sql_name(name, &[]).is_ok_and(|own| own.oid() == key.oid()),
    }
}

/// Whether a class is the one that a key has without a name. Definitions do not show it.
pub fn is_default(method: &str, class: &str, key: &DataType) -> bool {
    find(method, class).is_ok_and(|(ty, is_default)| is_default && is_own_type(ty, key))
}

/// Checks a class for a key. Returns the type as which it compares the key, if other values are equal in that type.
///
/// # Errors
///
/// 42704 if the method lacks the class; 42804 if the class does not take the key.
pub fn check(method: &str, class: &str, key: &DataType) -> Result<Option<&'static str>, SqlError> {
    match (find(method, class)?.0, key.oid()) {
        (ty, _) if is_own_type(ty, key) => Ok(None),
        (ty @ ("text" | "varchar"), oid::CITEXT) | (ty @ "bpchar", oid::TEXT | oid::VARCHAR) => {
            Ok(Some(ty))
        }
        ("varchar", oid::TEXT)
        | ("oid", oid::INT4)
        | ("bit" | "varbit", oid::BIT | oid::VARBIT) => Ok(None),
        _ => {
            let message =
                format!("operator class \"{class}\" does not accept data type {}", key.base_name());
            Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
        }
    }
}
