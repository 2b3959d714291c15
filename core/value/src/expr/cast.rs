//! Casts between data types.
//!
//! # Source
//!
//! PostgreSQL 15: the functions named in `pg_cast`; floats round half to even, numerics half away
//! from zero.

use super::context::EvalContext;
use crate::codec::text::{fit_string, internal_char, parse_bool, parse_text};
use crate::datum::{Array, DAY_MICROS, Datum, date_to_timestamp};
use crate::functions::call_id;
use crate::types::DataType;
use crate::types::bounds::collect_parts;
use crate::types::compound::simple::{cast_into, cast_through};
use crate::types::datetime::{date_in_range, timestamp_in_range};
use crate::types::dimensions::bounded_array;
use crate::types::interval::Interval;
use crate::types::json::{self, JsonKind};
use crate::types::numeric::Numeric;
use crate::types::record::{Record, RowType};
use crate::types::type_table::oid;
use shardforge_base::error::{SqlError, sqlstate};
use std::sync::Arc;

fn out_of_range(type_name: &str) -> SqlError {
    let message = format!("{type_name} out of range");
    SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
}

/// Casts a value to `text`, and that to its type.
fn cast_as_text(
    datum: &Datum,
    from: &DataType,
    to: &DataType,
    explicit: bool,
    context: &EvalContext<'_>,
) -> Result<Datum, SqlError> {
    let text = cast(datum, from, &DataType::Text, explicit, context)?;
    cast(&text, &DataType::Text, to, explicit, context)
}

/// Returns the OID of the function of an extension that computes a cast.
fn cast_function(from: &DataType, to: &DataType) -> Option<u32> {
    match (from.oid(), to.oid()) {
        (oid::TEXT_ARRAY, oid::HSTORE) => Some(14212),
        (oid::HSTORE, oid::JSON | oid::JSONB) => Some(14231),
        _ => None, // a cast without a function
    }
}

fn datetime_out_of_range(type_name: &str) -> SqlError {
    SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, format!("{type_name} out of range"))
}

/// Casts a value from type `from` to type `to`, and applies the modifier of `to`. An `explicit` cast
/// truncates strings that are too long; otherwise they are an error.
///
/// # Errors
///
/// Those of the conversion; 42846 if there is no such cast.
pub fn cast(
    datum: &Datum,
    from: &DataType,
    to: &DataType,
    explicit: bool,
    context: &EvalContext<'_>,
) -> Result<Datum, SqlError> {
    // Choose the conversion by the value and the target type. `None` means that no conversion applies.
    let converted = match (datum, to) {
        (Datum::Null, _) => return Ok(Datum::Null),
        (Datum::Text(text), _) => Some(cast_text(text, from, to, explicit, context)?),
        (Datum::Char(..), DataType::Char(None)) => return Ok(datum.clone()),
        (Datum::Char(text, _), _)
            if to.is_string() && *to != DataType::InternalChar || to.oid() == oid::CITEXT =>
        {
            Some(cast_text(text, from, to, explicit, context)?)
        }
        (Datum::Char(..), _) => {
            Some(cast_text(&datum.padded().unwrap_or_default(), from, to, explicit, context)?)
        }
        (Datum::Record(_), DataType::Record) => return Ok(datum.clone()),
        (Datum::Record(record), DataType::Row(ty)) => {
            return cast_record(record, ty, explicit, context);
        }
        (_, DataType::Compound(_)) if (from.oid() == oid::CITEXT) != (to.oid() == oid::CITEXT) => {
            Some(cast_as_text(datum, from, to, explicit, context)?)
        }
        (Datum::Array(_) | Datum::Compound(_), _) if let Some(id) = cast_function(from, to) => {
            return call_id(id, std::slice::from_ref(datum), context);
        }
        (_, DataType::Compound(ty)) => cast_into(datum, *ty, explicit, context)?,
        (Datum::Compound(_), DataType::Range(ty)) if from.oid() != oid::CITEXT => {
            Some(if ty.is_multirange {
                ty.construct(std::slice::from_ref(datum))?
            } else {
                datum.clone()
            })
        }
        (Datum::Compound(value), _) => {
            // Cast other compound values through a simple value, or else through their text.
            let simple = match cast_through(value, to)? {
                Some(simple) => simple,
                None => Datum::text(&datum.to_text(from, &context.render_options())?),
            };
            return cast(&simple, &simple.natural_type(), to, explicit, context);
        }
        (Datum::Array(array), DataType::Array(element)) => {
            Some(cast_array(array, from, element, explicit, context)?)
        }
        (Datum::Int4(code), DataType::InternalChar) => {
            let byte = u8::try_from(*code).ok().filter(u8::is_ascii);
            let byte = byte.ok_or_else(|| out_of_range("\"char\""))?;
            Some(Datum::Text(internal_char(byte)?))
        }
        (Datum::Json(text), _) if !to.is_string() => cast_json(text, to)?,
        (_, to) if to.is_string() => {
            let text = match datum {
                Datum::Bool(value) => (if *value { "true" } else { "false" }).to_owned(),
                _ => datum.to_text(from, &context.render_options())?,
            };
            Some(fit_string(to, &text, explicit)?)
        }
        (Datum::Bool(value), DataType::Int4) => Some(Datum::Int4(i32::from(*value))),
        // `oid` and `integer` have the same bits. A `bigint` must be in the range.
        (Datum::Oid(value), DataType::Int4) => Some(Datum::Int4(value.cast_signed())),
        (Datum::Int8(..0), _) if *to == DataType::Oid || to.names_objects() => {
            return Err(out_of_range("OID"));
        }
        (Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) | Datum::Oid(_), _) => {
            datum.as_i64().map_or(Ok(None), |value| cast_integer(value, to))?
        }
        (Datum::Float4(value), _) => cast_float(f64::from(*value), Some(*value), to)?,
        (Datum::Float8(value), _) => cast_float(*value, None, to)?,
        (Datum::Numeric(value), _) => cast_numeric(value, to)?,
        _ => cast_datetime(datum, to, context)?,
    };

    // Without a conversion, the value must already have the target type.
    match converted {
        Some(converted) => Ok(converted),
        None if from.oid() == to.oid() || datum.natural_type() == *to => Ok(datum.clone()),
        None => Err(SqlError::new(
            sqlstate::CANNOT_COERCE,
            format!("cannot cast type {} to {}", from.base_name(), to.base_name()),
        )),
    }
}

fn cast_text(
    text: &str,
    from: &DataType,
    to: &DataType,
    explicit: bool,
    context: &EvalContext<'_>,
) -> Result<Datum, SqlError> {
    match to {
        DataType::Bool => parse_bool(text).map(Datum::Bool),
        DataType::Compound(ty) => match ty.parse(text, explicit, &context.moment()) {
            Err(_)
                if to.names_search_objects()
                    && let Some(catalog) = context.catalog =>
            {
                catalog.oid_of(to, text)
            }
            other => other,
        },
        DataType::InternalChar if *from != DataType::Unknown => fit_string(to, text, true),
        DataType::Int4 if *from == DataType::InternalChar => {
            Ok(Datum::Int4(text.bytes().next().map_or(0, i32::from)))
        }
        _ if to.is_string() => fit_string(to, text, explicit),
        DataType::Regclass
        | DataType::Regtype
        | DataType::Regproc
        | DataType::Reg(_)
        | DataType::Regnamespace
        | DataType::Regrole => match parse_text(to, text, &context.moment()) {
            // The text may be a name, which only the catalog can resolve.
            Err(_) if let Some(catalog) = context.catalog => catalog.oid_of(to, text),
            other => other,
        },
        DataType::Row(row) if to.contains_names() => {
            Record::parse_with(row, text, context.style, |field, text| {
                cast_text(text, &DataType::Unknown, field, false, context)
            })
        }
        DataType::Array(_) if to.contains_names() => {
            let names = DataType::array_of(DataType::Text);
            cast(&parse_text(&names, text, &context.moment())?, &names, to, explicit, context)
        }
        // Only an explicit cast truncates the elements.
        DataType::Array(element) if explicit && element.typmod() != -1 => {
            let whole = DataType::array_of(element.without_modifier());
            cast(&parse_text(&whole, text, &context.moment())?, &whole, to, true, context)
        }
        _ => parse_text(to, text, &context.moment()),
    }
}

/// Casts JSON to the other JSON type, and JSON scalars to SQL types.
fn cast_json(text: &str, to: &DataType) -> Result<Option<Datum>, SqlError> {
    match to {
        DataType::Json => return Ok(Some(Datum::Json(text.into()))),
        DataType::Jsonb => return Ok(Some(Datum::Json(json::canonical(text)?.into()))),
        _ => {} // perhaps a scalar, see below
    }
    match (json::kind(text), to) {
        (JsonKind::Bool, DataType::Bool) => Ok(Some(Datum::Bool(text == "true"))),
        (JsonKind::Number, _) if *to != DataType::Bool => cast_numeric(&Numeric::parse(text)?, to),
        (other, _) => {
            let kind = if other == JsonKind::Number { "numeric" } else { other.name() };
            let name = to.base_name();
            let message = format!("cannot cast jsonb {kind} to type {name}");
            Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message))
        }
    }
}

fn cast_integer(value: i64, to: &DataType) -> Result<Option<Datum>, SqlError> {
    Ok(Some(match to {
        DataType::Bool => Datum::Bool(value != 0),
        DataType::Int2 => Datum::Int2(i16::try_from(value).map_err(|_| out_of_range("smallint"))?),
        DataType::Int4 => Datum::Int4(i32::try_from(value).map_err(|_| out_of_range("integer"))?),
        DataType::Int8 => Datum::Int8(value),
        DataType::Float4 => Datum::Float4(value as f32),
        DataType::Float8 => Datum::Float8(value as f64),
        DataType::Numeric { .. } => return cast_numeric(&Numeric::from(value), to),
        DataType::Oid
        | DataType::Xid
        | DataType::Regclass
        | DataType::Regtype
        | DataType::Regproc
        | DataType::Reg(_)
        | DataType::Regnamespace
        | DataType::Regrole => {
            // A negative integer of 32 bits becomes the OID with the same bits.
            let bits = u32::try_from(value).ok();
            let signed = i32::try_from(value).ok().map(|value| value as u32);
            Datum::Oid(bits.or(signed).ok_or_else(|| out_of_range("OID"))?)
        }
        _ => return Ok(None), // no such cast
    }))
}

fn cast_float(value: f64, single: Option<f32>, to: &DataType) -> Result<Option<Datum>, SqlError> {
    // Rounds half to even. NaN is out of range.
    let whole = |bound: f64, name: &str| {
        let rounded = value.round_ties_even();
        if (-bound..bound).contains(&rounded) { Ok(rounded) } else { Err(out_of_range(name)) }
    };
    Ok(Some(match to {
        DataType::Int2 => Datum::Int2(whole(32_768.0, "smallint")? as i16),
        DataType::Int4 => Datum::Int4(whole(2_147_483_648.0, "integer")? as i32),
        DataType::Int8 => Datum::Int8(whole(9_223_372_036_854_775_808.0, "bigint")? as i64),
        DataType::Float4 => match single {
            Some(single) => Datum::Float4(single),
            None => {
                let narrow = value as f32;
                let fault = if narrow.is_infinite() && value.is_finite() {
                    "overflow"
                } else if narrow == 0.0 && value != 0.0 {
                    "underflow"
                } else {
                    return Ok(Some(Datum::Float4(narrow)));
                };
                let message = format!("value out of range: {fault}");
                return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
            }
        },
        DataType::Float8 => Datum::Float8(value),
        DataType::Numeric { .. } => {
            let number = single.map_or_else(|| Numeric::from_f64(value), Numeric::from_f32);
            return cast_numeric(&number, to);
        }
        _ => return Ok(None), // no such cast
    }))
}

fn cast_numeric(value: &Numeric, to: &DataType) -> Result<Option<Datum>, SqlError> {
    let beyond = || {
        let message = format!("\"{value}\" is out of range for type {}", to.base_name());
        SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message)
    };
    Ok(Some(match to {
        DataType::Int2 => Datum::Int2(value.to_integer("smallint")?),
        DataType::Int4 => Datum::Int4(value.to_integer("integer")?),
        DataType::Int8 => Datum::Int8(value.to_integer("bigint")?),
        DataType::Float8 => {
            let wide = value.to_f64();
            if wide.is_infinite() && value.is_finite() || wide == 0.0 && !value.is_zero() {
                return Err(beyond());
            }
            Datum::Float8(wide)
        }
        DataType::Float4 => {
            let narrow: f32 = if value.is_finite() {
                value.to_string().parse().unwrap_or(f32::NAN)
            } else {
                value.to_f64() as f32
            };
            if narrow.is_infinite() && value.is_finite() || narrow == 0.0 && !value.is_zero() {
                return Err(beyond());
            }
            Datum::Float4(narrow)
        }
        DataType::Numeric { precision: Some((precision, scale)) } => {
            Datum::Numeric(value.fit(*precision, *scale)?)
        }
        DataType::Numeric { precision: None } => Datum::Numeric(value.clone()),
        _ => return Ok(None), // no such cast
    }))
}

/// Casts dates and times. Returns `None` if there is no conversion between the types.
fn cast_datetime(
    datum: &Datum,
    to: &DataType,
    context: &EvalContext<'_>,
) -> Result<Option<Datum>, SqlError> {
    let zone = context.zone;
    Ok(Some(match (datum, to) {
        (Datum::Date(days), DataType::Timestamp) => Datum::Timestamp(midnight(*days)?),
        (Datum::Date(days), DataType::Timestamptz) => {
            let local = midnight(*days)?;
            Datum::Timestamptz(if is_infinite(local) { local } else { zone.to_utc(local) })
        }
        (Datum::Timestamp(micros), DataType::Date) => Datum::Date(day_of(*micros)?),
        (Datum::Timestamp(micros), DataType::Time) => time_of(*micros),
        (Datum::Timestamp(micros), DataType::Timestamptz) => {
            Datum::Timestamptz(if is_infinite(*micros) { *micros } else { zone.to_utc(*micros) })
        }
        (Datum::Timestamptz(micros), DataType::Timestamp | DataType::Date | DataType::Time) => {
            let local = if is_infinite(*micros) { *micros } else { zone.to_local(*micros) };
            match to {
                DataType::Date => Datum::Date(day_of(local)?),
                DataType::Time => time_of(local),
                _ => Datum::Timestamp(local), // `DataType::Timestamp`
            }
        }
        (Datum::Time(micros), DataType::Interval) => {
            Datum::Interval(Interval { micros: *micros, ..Interval::default() })
        }
        (Datum::Interval(interval), DataType::Time) => {
            Datum::Time(interval.micros.rem_euclid(DAY_MICROS))
        }
        _ => return Ok(None), // the same type, or no such cast
    }))
}

fn is_infinite(micros: i64) -> bool {
    micros == i64::MIN || micros == i64::MAX
}

fn midnight(days: i32) -> Result<i64, SqlError> {
    let micros = date_to_timestamp(days);
    if is_infinite(micros) && (days == i32::MIN || days == i32::MAX) {
        return Ok(micros);
    }
    let exact = i128::from(days) * i128::from(DAY_MICROS);
    timestamp_in_range(exact).ok_or_else(|| {
        let message = "date out of range for timestamp";
        SqlError::new(sqlstate::DATETIME_FIELD_OVERFLOW, message)
    })
}

fn day_of(local: i64) -> Result<i32, SqlError> {
    match local {
        i64::MIN => Ok(i32::MIN),
        i64::MAX => Ok(i32::MAX),
        _ => {
            date_in_range(local.div_euclid(DAY_MICROS)).ok_or_else(|| datetime_out_of_range("date"))
        }
    }
}

/// Returns the time of day. It is null for infinity.
fn time_of(local: i64) -> Datum {
    if is_infinite(local) { Datum::Null } else { Datum::Time(local.rem_euclid(DAY_MICROS)) }
}

/// Casts each element. The subscripts of `int2vector` and `oidvector` begin at 0.
fn cast_array(
    array: &Array,
    from: &DataType,
    element: &DataType,
    explicit: bool,
    context: &EvalContext<'_>,
) -> Result<Datum, SqlError> {
    let items =
        array.items.iter().map(|item| cast(item, &array.element, element, explicit, context));
    let is_vector = matches!(from, DataType::Int2Vector | DataType::OidVector);
    let lows = if is_vector { &[0][..] } else { &array.lows[..] };
    bounded_array(element.clone(), collect_parts(items)?, &array.lengths, lows)
}

fn cast_record(
    record: &Record,
    to: &Arc<RowType>,
    explicit: bool,
    context: &EvalContext<'_>,
) -> Result<Datum, SqlError> {
    if record.ty.oid != 0 && record.ty.oid == to.oid && record.ty != *to {
        // The type has changed since a variable got the value.
        let values =
            to.types().enumerate().map(|(at, ty)| match to.earlier_position(at, &record.ty) {
                Some(old_position) => cast(
                    &record.values[old_position],
                    &record.ty.fields[old_position].1,
                    ty,
                    explicit,
                    context,
                ),
                None => Ok(Datum::Null),
            });
        return Ok(Record::datum(to, collect_parts(values)?));
    } else if record.values.len() != to.fields.len() {
        return Err(SqlError::new(
            sqlstate::DATATYPE_MISMATCH,
            "returned record type does not match expected record type",
        ));
    }
    let fields = record.values.iter().zip(record.ty.types().zip(to.types()));
    let values = fields.map(|(value, (from, to))| {
        if from == to { Ok(value.clone()) } else { cast(value, from, to, explicit, context) }
    });
    Ok(Record::datum(to, collect_parts(values)?))
}
