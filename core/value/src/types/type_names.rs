//! Resolves the names and modifiers of built-in types.

use super::compound::CompoundType;
use super::compound::embedding;
use super::precision::TimePrecision;
use super::type_table::{TYPES, oid};
use super::{CHARACTERS_MAX, DataType, NUMERIC_PRECISION_MAX};
use shardforge_base::error::{SqlError, sqlstate};

impl DataType {
    /// Returns the type for an SQL type name and its modifiers. The name is in lower case without `[]`, and
    /// its words are separated by one space.
    ///
    /// # Errors
    ///
    /// 42704 for an unknown name, 22023 for an invalid modifier, 0A000 for a type that is not supported.
    pub fn from_sql_name(name: &str, modifiers: &[i64]) -> Result<Self, SqlError> {
        // The types that accept modifiers return early.
        let plain = match name.strip_prefix("pg_catalog.").unwrap_or(name) {
            "bool" | "boolean" => Self::Bool,
            "int2" | "smallint" => Self::Int2,
            "int" | "int4" | "integer" => Self::Int4,
            "int8" | "bigint" => Self::Int8,
            "float4" | "real" => Self::Float4,
            "float8" | "double precision" => Self::Float8,
            "float" => return float_of(modifiers),
            "numeric" | "decimal" | "dec" => return numeric_of(modifiers),
            "text" => Self::Text,
            "varchar" | "character varying" | "char varying" => {
                return Ok(Self::Varchar(length_of("varchar", modifiers)?));
            }
            "char" | "character" | "nchar" => {
                return Ok(Self::Char(Some(length_of("char", modifiers)?.unwrap_or(1))));
            }
            "bpchar" => return Ok(Self::Char(length_of("char", modifiers)?)),
            "\"char\"" => Self::InternalChar,
            "name" => Self::Name,
            "bytea" => Self::Bytea,
            "date" => Self::Date,
            "time" | "time without time zone" => return time_of(Self::Time, name, modifiers),
            "timestamp" | "timestamp without time zone" => {
                return time_of(Self::Timestamp, name, modifiers);
            }
            "timestamptz" | "timestamp with time zone" => {
                return time_of(Self::Timestamptz, name, modifiers);
            }
            "interval" => return time_of(Self::Interval, name, modifiers),
            "uuid" => Self::Uuid,
            "json" => Self::Json,
            "jsonb" => Self::Jsonb,
            "oid" => Self::Oid,
            "xid" => Self::Xid,
            "int2vector" => Self::Int2Vector,
            "oidvector" => Self::OidVector,
            "unknown" => Self::Unknown,
            "void" => Self::Void,
            "record" => Self::Record,
            "trigger" => Self::Trigger,
            "anynonarray" => Self::AnyNonArray,
            "anyenum" => Self::AnyEnum,
            "anyelement" => Self::AnyElement,
            "anyarray" => Self::AnyArray,
            "timetz" => return time_of(Self::compound(oid::TIMETZ), name, modifiers),
            "vector" => return vector_of(oid::VECTOR, modifiers),
            "halfvec" => return vector_of(oid::HALFVEC, modifiers),
            "sparsevec" => return vector_of(oid::SPARSEVEC, modifiers),
            name @ ("bit" | "varbit") => {
                let oid = if name == "bit" { oid::BIT } else { oid::VARBIT };
                let length = length_of(name, modifiers)?;
                return Ok(Self::Compound(CompoundType { oid, length }));
            }
            other => listed_type(other).ok_or_else(|| no_such_type(name))?,
        };

        // The remaining types accept no modifier.
        if modifiers.is_empty() {
            return Ok(plain);
        }
        let message = format!("type modifier is not allowed for type \"{}\"", plain.typname());
        Err(SqlError::new(sqlstate::SYNTAX_ERROR, message))
    }
}

fn no_such_type(name: &str) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

fn invalid(message: String) -> SqlError {
    SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
}

fn length_of(name: &str, modifiers: &[i64]) -> Result<Option<u32>, SqlError> {
    match modifiers {
        [] => Ok(None),
        [n] if *n < 1 => Err(invalid(format!("length for type {name} must be at least 1"))),
        [n] if CHARACTERS_MAX < *n => {
            Err(invalid(format!("length for type {name} cannot exceed {CHARACTERS_MAX}")))
        }
        [n] => Ok(u32::try_from(*n).ok()),
        _ => Err(invalid("invalid type modifier".to_owned())),
    }
}

fn vector_of(oid: u32, modifiers: &[i64]) -> Result<DataType, SqlError> {
    let (name, max) = embedding::described(oid);
    let length = match *modifiers {
        [] => Ok(None),
        [n] if n < 1 => Err(format!("dimensions for type {name} must be at least 1")),
        [n] if max < n as usize => Err(format!("dimensions for type {name} cannot exceed {max}")),
        [n] => Ok(Some(n as u32)),
        _ => Err("invalid type modifier".to_owned()),
    };
    Ok(DataType::Compound(CompoundType { oid, length: length.map_err(invalid)? }))
}

fn float_of(modifiers: &[i64]) -> Result<DataType, SqlError> {
    match modifiers {
        [] | [25..=53] => Ok(DataType::Float8),
        [1..=24] => Ok(DataType::Float4),
        [n] if *n < 1 => Err(invalid("precision for type float must be at least 1 bit".to_owned())),
        [_] => Err(invalid("precision for type float must be less than 54 bits".to_owned())),
        _ => Err(invalid("invalid type modifier".to_owned())),
    }
}

fn numeric_of(modifiers: &[i64]) -> Result<DataType, SqlError> {
    let (precision, scale) = match modifiers {
        [] => return Ok(DataType::NUMERIC),
        [precision] => (*precision, 0),
        [precision, scale] => (*precision, *scale),
        _ => return Err(invalid("invalid NUMERIC type modifier".to_owned())),
    };
    if !(1..=NUMERIC_PRECISION_MAX).contains(&precision) {
        return Err(invalid(format!(
            "NUMERIC precision {precision} must be between 1 and {NUMERIC_PRECISION_MAX}"
        )));
    }
    if !(-1_000..=1_000).contains(&scale) {
        return Err(invalid(format!("NUMERIC scale {scale} must be between -1000 and 1000")));
    }
    // Both are in range here.
    let packed = (u16::try_from(precision).unwrap_or(1), i16::try_from(scale).unwrap_or(0));
    Ok(DataType::Numeric { precision: Some(packed) })
}

fn time_of(plain: DataType, name: &str, modifiers: &[i64]) -> Result<DataType, SqlError> {
    match modifiers {
        [n] if *n < 0 => {
            Err(invalid(format!("{}({n}) precision must not be negative", name.to_uppercase())))
        }
        // PostgreSQL prints a warning and uses 6.
        // The binder and the columns apply the precision.
        [] | [_] => Ok(plain),
        _ if plain == DataType::Interval && TimePrecision::of_modifiers(modifiers).is_some() => {
            Ok(plain)
        }
        _ => Err(invalid("invalid type modifier".to_owned())),
    }
}

/// Returns the compound type or the `reg…` type with a name.
fn listed_type(name: &str) -> Option<DataType> {
    let row = TYPES.iter().find(|row| row.typname == name || row.name == name)?;
    let of_objects = || DataType::from_oid(row.oid, -1).filter(DataType::names_objects);
    CompoundType::of(row.oid).map(DataType::Compound).or_else(of_objects)
}
