//! The functions of `information_schema` that return the limits of a type. Their arguments are its OID and its modifier.

use super::registry::Outcome;
use crate::datum::Datum;
use crate::types::DataType;
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, sqlstate};

/// The modifier of a string type or of `numeric` is larger by this number.
const HEADER: i64 = 4;

fn limit(value: Option<i64>) -> Outcome {
    Ok(value.and_then(|value| value.try_into().ok()).map_or(Datum::Null, Datum::Int4))
}

/// Returns a field of the row of `pg_type` if that describes a domain, and otherwise a field of the row of `pg_attribute`.
fn below_domain([attribute, ty]: [&Datum; 2], names: [&str; 2], wanted: &DataType) -> Outcome {
    let field = |row: &Datum, name: &str, ty: &DataType| {
        let Datum::Record(row) = row else { return None };
        let at = row.ty.fields.iter().position(|field| field.0 == name && field.1 == *ty)?;
        row.values.get(at).cloned()
    };
    let found =
        field(ty, "typtype", &DataType::InternalChar).and_then(|kind| match kind.as_str() {
            Some("d") => field(ty, names[1], wanted),
            _ => field(attribute, names[0], wanted),
        });
    let message = "the arguments must be rows of pg_attribute and pg_type";
    found.ok_or_else(|| SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
}

functions!(
    #[sql(13210 _pg_truetypid(RECORD, RECORD) -> OID, Immutable)]
    fn base_type(attribute: &Datum, ty: &Datum) -> Outcome {
        below_domain([attribute, ty], ["atttypid", "typbasetype"], &DataType::Oid)
    }

    #[sql(13211 _pg_truetypmod(RECORD, RECORD) -> INT4, Immutable)]
    fn base_modifier(attribute: &Datum, ty: &Datum) -> Outcome {
        below_domain([attribute, ty], ["atttypmod", "typtypmod"], &DataType::Int4)
    }

    #[sql(13212 _pg_char_max_length(OID, INT4) -> INT4, Immutable)]
    fn characters(ty: u32, modifier: i64) -> Outcome {
        limit(match (ty, modifier) {
            (oid::BPCHAR | oid::VARCHAR, 0..) => Some(modifier - HEADER),
            (oid::BIT | oid::VARBIT, 0..) => Some(modifier),
            _ => None, // has no length
        })
    }

    #[sql(13213 _pg_char_octet_length(OID, INT4) -> INT4, Immutable)]
    fn bytes(ty: u32, modifier: i64) -> Outcome {
        let most = if modifier < 0 { 1 << 30 } else { 4 * (modifier - HEADER) };
        limit(matches!(ty, oid::TEXT | oid::BPCHAR | oid::VARCHAR).then_some(most))
    }

    #[sql(13215 _pg_numeric_precision(OID, INT4) -> INT4, Immutable)]
    fn precision(ty: u32, modifier: i64) -> Outcome {
        limit(match ty {
            oid::INT2 => Some(16),
            oid::INT4 => Some(32),
            oid::INT8 => Some(64),
            oid::FLOAT4 => Some(24),
            oid::FLOAT8 => Some(53),
            _ => (ty == oid::NUMERIC && 0 <= modifier).then(|| (modifier - HEADER) >> 16), // or no number
        })
    }

    #[sql(13216 _pg_numeric_precision_radix(OID, INT4) -> INT4, Immutable)]
    fn radix(ty: u32) -> Outcome {
        let is_binary = matches!(ty, oid::INT2 | oid::INT4 | oid::INT8 | oid::FLOAT4 | oid::FLOAT8);
        limit(if ty == oid::NUMERIC { Some(10) } else { is_binary.then_some(2) })
    }

    #[sql(13217 _pg_numeric_scale(OID, INT4) -> INT4, Immutable)]
    fn scale(ty: u32, modifier: i64) -> Outcome {
        limit(match (ty, modifier) {
            (oid::INT2 | oid::INT4 | oid::INT8, _) => Some(0),
            (oid::NUMERIC, 0..) => Some((modifier - HEADER) & 0xffff),
            _ => None, // has no fixed scale
        })
    }

    #[sql(13218 _pg_datetime_precision(OID, INT4) -> INT4, Immutable)]
    fn digits_of_seconds(ty: u32, modifier: i64) -> Outcome {
        let has_time = matches!(
            ty,
            oid::TIME | oid::TIMETZ | oid::TIMESTAMP | oid::TIMESTAMPTZ | oid::INTERVAL
        );
        // The low 16 bits are the precision. Without one they are all set, which gives the default of 6.
        limit(if ty == oid::DATE {
            Some(0)
        } else {
            has_time.then_some((modifier & 0xffff).min(6))
        })
    }
);
