//! Binds calls of user-defined routines, and the variables of a routine's statements.
//!
//! A call becomes a call of one of [`FunctionId::ROUTINES`]. A routine that returns a set returns an array, which is then
//! unnested. A polymorphic routine gets an empty array as its last argument, whose elements have the actual type.

use super::binder::{Binder, Typed};
use super::call::types_of;
use super::registry::{self, Candidate, Choice};
use super::row::field_named;
use super::stored::bind_default;
use super::types::restricted;
use crate::catalog::objects::TypeRules;
use crate::catalog::routine::RoutineDescriptor;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{ExprKind, FunctionCall, Name, ObjectName, ParameterMode};
use shardforge_parser::{NamePrecedence, ast};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;
use std::rc::Rc;

/// Returns the parameter of each argument, or `None` if a routine cannot take the arguments.
fn places(routine: &RoutineDescriptor, args: &[ast::Expr]) -> Option<Vec<usize>> {
    let taken: Vec<_> =
        routine.parameters.iter().enumerate().filter(|(_, own)| routine.takes(own)).collect();
    let variadic = taken.last().filter(|(_, own)| own.mode == ParameterMode::Variadic);
    let mut places = Vec::with_capacity(args.len());
    for (at, arg) in args.iter().enumerate() {
        let (place, own) = match &arg.kind {
            ExprKind::Named { name, .. } => taken.iter().find(|(_, own)| own.name == name.text)?,
            _ => taken.get(at).or(variadic)?,
        };
        if own.mode != ParameterMode::Variadic && places.contains(place) {
            return None;
        }
        places.push(*place);
    }
    taken.iter().all(|(at, own)| own.default.is_some() || places.contains(at)).then_some(places)
}

pub(super) fn candidate(routine: &Rc<RoutineDescriptor>, args: &[ast::Expr]) -> Option<Candidate> {
    let ty = |at: usize| {
        let own = &routine.parameters[at];
        own.ty
            .element()
            .filter(|_| own.mode == ParameterMode::Variadic)
            .unwrap_or_else(|| own.ty.clone())
    };
    let function = functions::by_id(FunctionId::ROUTINES["isv".find(routine.options.volatility)?])?;
    Some(Candidate {
        function,
        args: places(routine, args)?.into_iter().map(ty).collect(),
        returns: routine.result(),
        routine: Some(Rc::clone(routine)),
    })
}

impl Binder<'_> {
    fn note_outputs(&self, routine: &RoutineDescriptor, args: &[ast::Expr]) {
        let places = places(routine, args).unwrap_or_default();
        for (at, _) in routine.parameters.iter().enumerate().filter(|(_, own)| own.mode.is_output())
        {
            let given =
                places.iter().position(|place| *place == at).map(|at| &unnamed(&args[at]).kind);
            self.names.note_output(if let Some(ExprKind::Column(names)) = given {
                names
            } else {
                &[]
            });
        }
    }

    /// Whether built-in functions can be named with a schema.
    pub(super) fn has_built_ins(&self, schema: &str) -> bool {
        matches!(schema, "pg_catalog" | "information_schema")
            || self.names.scope().is_some_and(|scope| {
                scope.catalog.extensions(scope.database).any(|known| known.schema == schema)
            })
    }

    /// Binds a call of the chosen user-defined routine.
    pub(super) fn routine_call(
        &mut self,
        call: &FunctionCall,
        routine: &Rc<RoutineDescriptor>,
        mut chosen: Candidate,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        self.names.note_routine(routine);
        self.require_schema(&call.name, &routine.schema)?;
        if routine.options.is_procedure {
            self.note_outputs(routine, &call.args);
        }
        self.record_routine(&call.name, routine.oid);
        chosen.settle(&types_of(&args))?;
        let args = args
            .into_iter()
            .zip(&chosen.args)
            .map(|(arg, ty)| self.coerce(arg, ty))
            .collect::<Result<_, _>>()?;
        let exprs = self.routine_arguments(
            routine,
            &places(routine, &call.args).unwrap_or_default(),
            args,
        )?;
        self.routine_result(routine, chosen, exprs, position)
    }

    /// Returns the OID of a routine and a value for each input parameter.
    fn routine_arguments(
        &self,
        routine: &RoutineDescriptor,
        places: &[usize],
        args: Vec<Typed>,
    ) -> Result<Vec<Expr>, SqlError> {
        let (mut exprs, mut actual) = (vec![Expr::constant(Datum::Oid(routine.oid))], None);
        for (at, own) in
            routine.parameters.iter().enumerate().filter(|(_, own)| own.mode.is_input())
        {
            let given: Vec<_> = args
                .iter()
                .zip(places)
                .filter(|(_, place)| **place == at)
                .map(|(arg, _)| arg)
                .collect();
            let Some(first) = given.first() else {
                let null = "NULL".into();
                let default = own.default.as_ref().unwrap_or(&null);
                exprs.push(bind_default(default, &own.ty, &own.name, self.names)?);
                continue;
            };
            match own.ty {
                DataType::AnyElement => actual = Some(first.ty.clone()),
                DataType::AnyArray => actual = first.ty.element(),
                _ => {}
            }
            exprs.push(match own.mode {
                ParameterMode::Variadic => Expr::Array {
                    element: first.ty.clone(),
                    items: given.iter().map(|arg| arg.expr.clone()).collect(),
                },
                _ => restricted(
                    first.expr.clone(),
                    &own.ty,
                    TypeRules { precision: None, domain: own.domain },
                ),
            });
        }
        exprs.extend(actual.map(|ty| Expr::constant(Datum::array(ty, Vec::new()))));
        Ok(exprs)
    }

    /// Returns the name of the only output parameter of the routines that a call may refer to.
    pub(super) fn output_name(&self, call: &FunctionCall) -> Option<String> {
        let routine = self
            .routines_named(&call.name)
            .ok()?
            .into_iter()
            .find(|routine| places(routine, &call.args).is_some())?;
        routine
            .parameters
            .iter()
            .find(|own| own.mode.is_output() && !own.name.is_empty())
            .map(|own| own.name.clone())
    }

    /// Binds the name of a column, or of a variable with its fields.
    pub(super) fn column_or_variable(
        &mut self,
        names: &[Name],
        position: u32,
    ) -> Result<Typed, SqlError> {
        if let Some(value) = self.stored_column(names, position) {
            return Ok(value);
        }
        let found = self
            .inlined
            .as_ref()
            .map_or_else(|| self.names.variable(names), |call| call.variable(names))
            .filter(|_| self.is_statement && self.views.within.is_none());
        let Some((index, parts, precedence)) = found else { return self.column(names, position) };
        let whole = self.parameter(index as u32 + 1, position)?;
        if parts < names.len() && !matches!(whole.ty, DataType::Row(_)) {
            return self.column(names, position).map_err(|error| match whole.ty {
                DataType::Record => SqlError::new(
                    sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("record \"{}\" is not assigned yet", names[0]),
                ),
                _ => error,
            });
        }
        let field = |value: Typed, name: &Name| {
            field_named(&value, name).ok_or_else(|| {
                SqlError::new(
                    sqlstate::UNDEFINED_COLUMN,
                    format!("record \"{}\" has no field \"{name}\"", names[0]),
                )
            })
        };
        let variable = names[parts..].iter().try_fold(whole, field);
        if precedence == NamePrecedence::Variable {
            return variable;
        }
        match self.column(names, position) {
            Err(_) => variable,
            Ok(_) if variable.is_ok() && precedence == NamePrecedence::Neither => {
                Err(SqlError::new(
                    sqlstate::AMBIGUOUS_COLUMN,
                    format!(
                        "column reference \"{}\" is ambiguous",
                        ObjectName { parts: names.to_vec() }
                    ),
                )
                .detail("It could refer to either a PL/pgSQL variable or a table column."))
            }
            column => column,
        }
    }
}

pub(super) fn unnamed(arg: &ast::Expr) -> &ast::Expr {
    if let ExprKind::Named { value, .. } = &arg.kind { value } else { arg }
}

impl Binder<'_> {
    fn routine_result(
        &mut self,
        routine: &RoutineDescriptor,
        chosen: Candidate,
        exprs: Vec<Expr>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let ty = if routine.options.returns_set {
            DataType::array_of(chosen.returns)
        } else {
            chosen.returns
        };
        let value =
            Typed::new(Expr::call(chosen.function, exprs, ty.clone()), ty.clone(), position);
        match registry::choose_function("unnest", &[ty]) {
            Choice::One(unnest) if routine.options.returns_set => {
                self.set_call(&unnest, vec![value], position)
            }
            _ => Ok(value),
        }
    }
}
