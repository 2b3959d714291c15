//! Applies the [`BindHook`] of a function's declaration.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, cast};
use shardforge_value::functions::{BindHook, FunctionId};
use shardforge_value::types::datetime::Zone;
use shardforge_value::types::dimensions::stacked_type;
use shardforge_value::types::enums::{EnumLabel, EnumValue};
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

use super::binder::{Binder, Typed};
use super::call::types_of;
use super::coerce::cast_to;
use super::registry::Candidate;

impl Binder<'_> {
    /// Changes the arguments of a call and the types of its candidate, which is settled. Returns the result of the call if
    /// the types determine it.
    pub(super) fn apply_hook(
        &mut self,
        candidate: &mut Candidate,
        args: &mut Vec<Typed>,
    ) -> Result<Option<Datum>, SqlError> {
        let (Some(hook), Some(last)) = (candidate.function.hook, args.last()) else {
            return Ok(None);
        };
        match hook {
            BindHook::TypeOf => return Ok(Some(Datum::Oid(last.declared_oid()))),
            BindHook::CollationName => {
                let name = Expr::Const(self.collation_for(last)?, DataType::Text);
                args[0] = Typed::new(name, DataType::Text, last.position);
                candidate.args = types_of(args);
            }
            BindHook::QueryRows => self.query_argument(candidate, args)?,
            BindHook::EnumFirst => {
                return Ok(Some(
                    enum_values(candidate, args)?.into_iter().next().unwrap_or(Datum::Null),
                ));
            }
            BindHook::EnumLast => {
                return Ok(Some(enum_values(candidate, args)?.pop().unwrap_or(Datum::Null)));
            }
            BindHook::EnumRange => {
                let all = Datum::array(candidate.args[0].clone(), enum_values(candidate, args)?);
                if args.len() == 1 {
                    return Ok(Some(all));
                }
                append(candidate, args, all);
            }
            BindHook::PopulateRecord => {
                append(candidate, args, Datum::array(candidate.returns.clone(), Vec::new()))
            }
            BindHook::RowFields => {
                let sample = Datum::array(last.ty.clone(), Vec::new());
                append(candidate, args, sample);
            }
            BindHook::SameType | BindHook::Stacked => {
                let ty = &mut candidate.args[args.len() - 1];
                *ty = match &last.ty {
                    DataType::Unknown => ty.clone(),
                    given_type => given_type.without_modifier(),
                };
                candidate.returns =
                    if hook == BindHook::Stacked { stacked_type(ty) } else { ty.clone() };
            }
            // Cast all `anyelement` arguments to their common type, which is also the result type.
            BindHook::CommonType => {
                let places = || {
                    (0..candidate.function.args.len())
                        .filter(|at| candidate.function.args[*at] == oid::ANYELEMENT)
                };
                let values = places().map(|at| args[at].clone()).collect();
                let (exprs, ty) = self.unify(candidate.function.name, values)?;
                for (at, expr) in places().zip(exprs) {
                    (args[at].expr, args[at].ty, candidate.args[at]) =
                        (expr, ty.clone(), ty.clone());
                }
                candidate.returns = ty;
            }
            BindHook::CastToText => {
                let cast =
                    |arg| cast_to(self.decided(arg)?, &DataType::Text, CastContext::Explicit);
                *args = args.drain(..).map(cast).collect::<Result<_, _>>()?;
                candidate.args = types_of(args);
            }
            BindHook::JsonPath => normalize_path(&mut args[1]),
            BindHook::JsonValue => self.json_arguments(candidate, args)?,
            BindHook::JsonCasts if self.has_operators() => self.cast_to_json(candidate, args)?,
            BindHook::JsonCasts | BindHook::ToRecord | BindHook::ToRecords => {}
        }
        Ok(None)
    }

    /// Replaces the first `text` argument, which is a query, by a call that runs it and returns an array of its rows.
    fn query_argument(
        &mut self,
        candidate: &mut Candidate,
        args: &mut [Typed],
    ) -> Result<(), SqlError> {
        let Some((ty, arg)) =
            candidate.args.iter_mut().zip(args).find(|pair| *pair.0 == DataType::Text)
        else {
            return Ok(());
        };
        let args = vec![self.coerce(arg.clone(), ty)?.expr];
        *ty = DataType::array_of(DataType::Record);
        *arg = Typed::new(
            Expr::Call { function: FunctionId::QUERY_ROWS, args, ty: ty.clone() },
            ty.clone(),
            arg.position,
        );
        Ok(())
    }

    /// Converts the last argument to the JSON type of the result, and a key before it to text.
    /// A `char(n)` key is not cast, because the cast would remove its padding.
    fn json_arguments(
        &mut self,
        candidate: &mut Candidate,
        args: &mut Vec<Typed>,
    ) -> Result<(), SqlError> {
        let Some(value) = args.pop() else { return Ok(()) };
        if let Some(key) = args.pop() {
            let key = self.decided(key)?;
            let has_padding = matches!(key.ty, DataType::Char(_));
            args.push(if has_padding {
                key
            } else {
                cast_to(key, &DataType::Text, CastContext::Explicit)?
            });
        }
        let convert = if candidate.returns == DataType::Jsonb { "to_jsonb" } else { "to_json" };
        let position = value.position;
        args.push(self.built_in_call(convert, vec![value], position)?);
        candidate.args = types_of(args);
        Ok(())
    }
}

/// Adds a constant as the last argument.
fn append(candidate: &mut Candidate, args: &mut Vec<Typed>, value: Datum) {
    let ty = value.natural_type();
    candidate.args.push(ty.clone());
    args.push(Typed::new(Expr::constant(value), ty, args[0].position));
}

/// Returns all values of the enumerated type of the first parameter.
fn enum_values(candidate: &Candidate, args: &[Typed]) -> Result<Vec<Datum>, SqlError> {
    let DataType::Enum(definition) = &candidate.args[0] else {
        let message = "could not determine polymorphic type because input has type unknown";
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(args[0].position));
    };
    let value = |label: &EnumLabel| {
        Datum::Enum(EnumValue { place: label.place, label: label.text.clone() })
    };
    Ok(definition.labels.iter().map(value).collect())
}

/// Gives a constant path the spelling that a dump has, so that a restored index serves the same queries.
fn normalize_path(path: &mut Typed) {
    let zone = Zone::default();
    let context = EvalContext::new(&zone);
    let ty = DataType::compound(oid::JSONPATH);
    if let Expr::Const(value, from) = &path.expr
        && let Ok(text) = cast(value, from, &ty, true, &context)
            .and_then(|parsed_path| cast(&parsed_path, &ty, &DataType::Text, true, &context))
    {
        (path.expr, path.ty) = (Expr::Const(text, DataType::Text), DataType::Text);
    }
}
