//! Binds function calls.

use std::sync::Arc;

use super::arguments::arranged;
use super::binder::{Binder, Typed};
use super::coerce::cast_to;
use super::registry::{self, Candidate, Choice};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::FunctionCall;
use shardforge_value::aggregate::{is_aggregate, is_ordered_set};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::enums::{EnumLabel, EnumValue};
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, can_cast};

impl Binder<'_> {
    /// Binds a call of a function or an aggregate.
    pub(super) fn call(&mut self, call: &FunctionCall, position: u32) -> Result<Typed, SqlError> {
        let name = call.name.name().text.as_str();
        let schema = call.name.schema().map(|schema| schema.text.as_str());
        if let Some(value) = self.routine_call(call, position)? {
            return Ok(value);
        }
        if schema.is_some_and(|schema| !self.resolver.is_stored() && !self.has_built_ins(schema)) {
            return Err(no_function(&call.name.to_string(), &[], position));
        }
        if call.bare {
            return self.bare_call(name, position);
        }
        if let Some(over) = &call.over {
            return self.window_call(call, over, position);
        }
        if name == "grouping" && schema.is_none() {
            return self.grouping(&call.args, position);
        }
        let has_args = call.star || !call.args.is_empty() || !call.within_group.is_empty();
        if is_aggregate(name) && (has_args || is_ordered_set(name)) {
            return self.aggregate(call, position);
        }
        if let Some(error) = super::window::without_over(name, position) {
            return Err(error);
        }
        let orders = !call.order_by.is_empty() || !call.within_group.is_empty();
        if call.star || call.distinct || call.filter.is_some() || orders {
            let message = format!("{name} is not an aggregate function");
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).at(position));
        }
        if schema.is_none()
            && let Some(value) = self.grammar_function(name, &call.args, position)?
        {
            return Ok(value);
        }
        let args = arranged(name, &call.args, position)?;
        let mut args = args.iter().map(|arg| self.expr(arg)).collect::<Result<Vec<_>, _>>()?;
        if name == "octet_length" {
            args = args.into_iter().map(padded).collect();
        }
        let types: Vec<DataType> = args.iter().map(|arg| arg.ty.clone()).collect();
        match registry::choose_function(name, &types) {
            Choice::One(candidate) if candidate.function.returns_set() => {
                self.set_call(&candidate, args, position)
            }
            Choice::One(candidate) => match (name, args.as_slice()) {
                // The type is determined now. At run time, a null value has no type.
                ("pg_typeof", [arg]) if !arg.expr.is_volatile() => {
                    let ty = candidate.returns;
                    let expr = Expr::Const(Datum::Oid(arg.ty.oid()), ty.clone());
                    Ok(Typed { expr, ty, position })
                }
                ("enum_first" | "enum_last" | "enum_range", _) => {
                    self.enum_call(name, &candidate, args, position)
                }
                _ => self.call_candidate(&candidate, args, position),
            },
            Choice::Ambiguous => Err(ambiguous(name, &types, position)),
            Choice::Nothing => {
                // `int4(x)` is a cast.
                cast_call(self, name, args, &types, position)
            }
        }
    }

    /// Binds a function that returns values of an enumerated type. They depend on the type of the arguments.
    fn enum_call(
        &mut self,
        name: &str,
        candidate: &Candidate,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let definition = args.iter().find_map(|arg| match &arg.ty {
            DataType::Enum(definition) => Some(Arc::clone(definition)),
            _ => None, // has no type yet
        });
        let Some(definition) = definition else {
            let message = "could not determine polymorphic type because input has type unknown";
            return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(position));
        };
        let (ty, labels) = (DataType::Enum(Arc::clone(&definition)), &definition.labels);
        let value = |label: &EnumLabel| {
            Datum::Enum(EnumValue { place: label.place, label: label.text.clone() })
        };
        let one = match name {
            "enum_first" => Some(labels.first()),
            "enum_last" => Some(labels.last()),
            _ => None,
        };
        if let Some(label) = one {
            let expr = Expr::Const(label.map_or(Datum::Null, value), ty.clone());
            return Ok(Typed { expr, ty, position });
        }
        let array = DataType::array_of(ty.clone());
        let all = Datum::array(ty.clone(), labels.iter().map(value).collect());
        let all = Expr::Const(all, array.clone());
        if args.len() == 1 {
            return Ok(Typed { expr: all, ty: array, position });
        }
        let bounds = args.into_iter().map(|arg| Ok(self.coerce(arg, &ty)?.expr));
        let mut exprs = bounds.collect::<Result<Vec<_>, SqlError>>()?;
        exprs.push(all);
        let expr = Expr::call(candidate.function, exprs, array.clone());
        Ok(Typed { expr, ty: array, position })
    }

    /// Binds a function that is called without parentheses.
    pub(super) fn bare_call(&mut self, name: &str, position: u32) -> Result<Typed, SqlError> {
        let (function, to) = match name {
            "current_timestamp" => ("now", None),
            "current_date" => ("now", Some(DataType::Date)),
            "localtimestamp" => ("now", Some(DataType::Timestamp)),
            "current_time" => ("now", Some(DataType::compound(oid::TIMETZ))),
            "localtime" => ("now", Some(DataType::Time)),
            "current_user" | "user" | "current_role" => ("current_user", None),
            "current_catalog" => ("current_database", None),
            "session_user" | "current_schema" => (name, None),
            _ => return Err(SqlError::unsupported(name.to_ascii_uppercase()).at(position)),
        };
        let Choice::One(candidate) = registry::choose_function(function, &[]) else {
            return Err(no_function(function, &[], position));
        };
        let value = self.call_candidate(&candidate, Vec::new(), position)?;
        match to {
            Some(to) => super::coerce::cast_to(value, &to, CastContext::Explicit),
            None => Ok(value),
        }
    }

    /// Binds a call of the chosen overload and casts the arguments to its parameters' types.
    pub(super) fn call_candidate(
        &mut self,
        candidate: &Candidate,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let mut candidate = candidate.clone();
        let writes_json = matches!(candidate.function.name, "to_json" | "to_jsonb");
        // A function that takes any type sees only the value. So it gets the name for an OID, and the blanks of a `char(n)`.
        let named = |(arg, ty): (Typed, &DataType)| match ty {
            DataType::Any | DataType::AnyNonArray if arg.ty.names_objects() => {
                cast_to(arg, &DataType::Text, CastContext::Explicit)
            }
            DataType::Any => Ok(padded(arg)),
            _ => Ok(if writes_json { padded(arg) } else { arg }),
        };
        let args =
            args.into_iter().zip(&candidate.args).map(named).collect::<Result<Vec<_>, _>>()?;
        let types: Vec<DataType> = args.iter().map(|arg| arg.ty.clone()).collect();
        candidate.settle(&types)?;
        let mut exprs = Vec::with_capacity(args.len());
        for (arg, ty) in args.into_iter().zip(&candidate.args) {
            let same = arg.ty.oid() == ty.oid();
            exprs.push(if same { arg.expr } else { self.coerce(arg, ty)?.expr });
        }
        let populates = candidate.function.name.contains("_populate_record");
        if populates {
            exprs.push(Expr::constant(Datum::array(candidate.returns.clone(), Vec::new())));
        }
        let mut expr = Expr::call(candidate.function, exprs, candidate.returns.clone());
        if populates && !candidate.function.returns_set() {
            expr = super::types::restricted_row(expr, &candidate.returns, self.names);
        }
        Ok(Typed { expr, ty: candidate.returns, position })
    }
}

/// Returns a `char(n)` as text with the spaces at its end, which its value does not contain. Other values do not change.
pub(super) fn padded(value: Typed) -> Typed {
    let DataType::Char(Some(length)) = value.ty else { return value };
    let length = Expr::constant(Datum::Int4(i32::try_from(length).unwrap_or(i32::MAX)));
    let (function, args) = (FunctionId::PADDED, vec![value.expr, length]);
    Typed { expr: Expr::Call { function, args, ty: DataType::Text }, ty: DataType::Text, ..value }
}

fn shown(name: &str, types: &[DataType]) -> String {
    let types: Vec<_> = types.iter().map(DataType::base_name).collect();
    format!("{name}({})", types.join(", "))
}

pub(super) fn ambiguous(name: &str, types: &[DataType], position: u32) -> SqlError {
    let message = format!("function {} is not unique", shown(name, types));
    SqlError::new(sqlstate::AMBIGUOUS_FUNCTION, message).at(position).hint(
        "Could not choose a best candidate function. You might need to add explicit type casts.",
    )
}

/// Returns the error "function f(integer) does not exist".
pub(super) fn no_function(name: &str, types: &[DataType], position: u32) -> SqlError {
    let message = format!("function {} does not exist", shown(name, types));
    SqlError::new(sqlstate::UNDEFINED_FUNCTION, message).at(position).hint(
        "No function matches the given name and argument types. You might need to add explicit type casts.",
    )
}

/// Binds a call such as `int4(x)`, which is a cast.
fn cast_call(
    binder: &mut Binder<'_>,
    name: &str,
    args: Vec<Typed>,
    types: &[DataType],
    position: u32,
) -> Result<Typed, SqlError> {
    if let [ty] = types
        && let Ok(to) = DataType::from_sql_name(name, &[])
        && can_cast(ty, &to, CastContext::Explicit)
        && let Some(arg) = args.into_iter().next()
    {
        let to = to.without_modifier();
        return binder.converted(arg, &to, CastContext::Explicit);
    }
    Err(no_function(name, types, position))
}
