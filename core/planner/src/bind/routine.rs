//! Binds calls of user-defined routines, and the variables of a routine's statements.
//!
//! A call becomes a call of one of [`FunctionId::ROUTINES`]. A routine that returns a set returns an array, which is then
//! unnested. A polymorphic routine gets an empty array as its last argument, whose element type is a row with
//! the actual types of all parameters and of the result. With the OID of a built-in function, the last argument is a VARIADIC array.

use super::binder::{Binder, Typed};
use super::call::types_of;
use super::default_call::{bind_parameter_default, keep_owner};
use super::polymorphic::{ActualDomains, ActualTypes, is_generic};
use super::registry::{self, Candidate, Choice};
use super::resolution::NameResolver;
use super::row::part;
use super::types::restricted;
use crate::catalog::authorize::{Operation, Requirement};
use crate::catalog::collation::Collation;
use crate::catalog::objects::TypeRules;
use crate::catalog::routine::{RoutineDescriptor, RoutineParameter};
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{ExprKind, FunctionCall, Name, ObjectName, ParameterMode};
use shardforge_parser::{NamePrecedence, ast};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions;
use shardforge_value::functions::FunctionId;
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;
use shardforge_value::types::{CastContext, can_cast};
use std::rc::Rc;

/// Returns the parameter of each argument, or `None` if a routine cannot take the arguments.
pub(super) fn places(routine: &RoutineDescriptor, call: &FunctionCall) -> Option<Vec<usize>> {
    let args = &call.args;
    let taken: Vec<_> = routine
        .parameters
        .iter()
        .enumerate()
        .filter(|(_, parameter)| routine.takes(parameter))
        .collect();
    let variadic = taken
        .last()
        .filter(|(_, parameter)| parameter.mode == ParameterMode::Variadic && !call.variadic);
    let mut places = Vec::with_capacity(args.len());
    for (at, arg) in args.iter().chain(call.within_group.iter().map(|key| &key.expr)).enumerate() {
        let (place, parameter) = match &arg.kind {
            ExprKind::Named { .. } if variadic.is_some() => return None,
            ExprKind::Named { name, .. } => {
                taken.iter().find(|(_, parameter)| parameter.name == name.text)?
            }
            _ => taken.get(at).or(variadic)?,
        };
        if (parameter.mode != ParameterMode::Variadic || call.variadic) && places.contains(place) {
            return None;
        }
        places.push(*place);
    }
    taken
        .iter()
        .all(|(at, parameter)| parameter.default.is_some() || places.contains(at))
        .then_some(places)
}

/// Returns the declared type of each argument. With `is_spread` those for a VARIADIC parameter are its elements.
pub(super) fn declared(
    routine: &RoutineDescriptor,
    places: &[usize],
    is_spread: bool,
) -> Vec<DataType> {
    let all = places.iter().map(|at| &routine.parameters[*at]);
    all.map(|parameter| {
        parameter.variadic_element().filter(|_| is_spread).unwrap_or_else(|| parameter.ty.clone())
    })
    .collect()
}

/// Returns the function by which a plan calls a routine of a volatility.
/// `volatility` is `i` for immutable, `s` for stable or `v` for volatile.
pub(super) fn caller_for(volatility: char) -> FunctionId {
    FunctionId::ROUTINES["is".find(volatility).unwrap_or(2)]
}

/// Returns the candidate for a routine or an operator, unless the arguments for its polymorphic parameters do not fit.
pub(super) fn candidate(
    declared: Vec<DataType>,
    types: &[DataType],
    volatility: char,
    returns: impl FnOnce() -> DataType,
) -> Option<Candidate> {
    ActualTypes::of(&declared, types).filter(|_| declared.len() == types.len())?;
    Some(Candidate {
        function: functions::by_id(caller_for(volatility))?,
        args: declared
            .into_iter()
            .map(|ty| if is_generic(&ty) { DataType::Any } else { ty })
            .collect(),
        returns: returns(),
        routine: None,
        operator: None,
        domains: Vec::new(),
    })
}

impl Binder<'_> {
    /// Returns a routine as a candidate, unless the arguments for its polymorphic parameters do not fit.
    pub(super) fn routine_candidate(
        &self,
        routine: &Rc<RoutineDescriptor>,
        declared: Vec<DataType>,
        types: &[DataType],
    ) -> Option<Candidate> {
        let returns = || routine.result();
        let candidate = candidate(declared, types, routine.options.volatility, returns)?;
        Some(Candidate { routine: Some(Rc::clone(routine)), ..candidate })
    }

    /// Chooses among built-in functions and routines. Of routines with the same argument types, that in an earlier schema
    /// wins, and then one that is not VARIADIC. A routine with domains wins if the arguments have exactly its types.
    /// Otherwise these parameters do not count in its favour.
    /// `all` has the built-in candidates, and `types` has the types of `args`.
    pub(super) fn choose_call(
        &self,
        call: &FunctionCall,
        mut all: Vec<Candidate>,
        routines: &[&Rc<RoutineDescriptor>],
        args: &[Typed],
        types: &[DataType],
    ) -> Choice {
        // A built-in function hides a variadic one with the same types.
        if let Some(at) = all.iter().position(|candidate| candidate.function.variadic)
            && all
                .iter()
                .any(|candidate| !candidate.function.variadic && candidate.args == all[at].args)
        {
            all.remove(at);
        }

        // Rank each routine that can take the arguments.
        let mut ranked = Vec::new();
        let mut tied = Vec::new();
        for routine in routines {
            let Some(places) = places(routine, call) else { continue };
            let is_spread = !call.variadic
                && routine
                    .parameters
                    .iter()
                    .any(|parameter| parameter.mode == ParameterMode::Variadic);
            let declared = declared(routine, &places, is_spread);
            let is_domain = |at: &usize| routine.parameters[places[*at]].domain.is_some();
            let mut domains = Vec::from_iter((0..places.len()).filter(is_domain));
            let is_exact = !domains.is_empty()
                && places
                    .iter()
                    .zip(&declared)
                    .map(|(at, ty)| {
                        self.parameter_domain(&routine.parameters[*at], ty).unwrap_or(ty.oid())
                    })
                    .eq(args.iter().map(Typed::declared_oid));
            if is_exact {
                all.clear();
                domains.clear();
            }
            // The lowest rank wins: exact domains, then fewer domains, then the earlier schema, then no VARIADIC list.
            let rank = (
                !is_exact,
                domains.len(),
                routines.iter().position(|first| first.schema == routine.schema),
                is_spread,
            );
            ranked.push((declared, rank, *routine, domains));
        }

        // Keep the best routine for each list of argument types, and note a tie with the next best.
        ranked.sort_by(|one, other| (&one.0, one.1).cmp(&(&other.0, other.1)));
        for same in ranked.chunk_by(|one, other| one.0 == other.0) {
            let (declared, rank, routine, domains) = &same[0];
            let is_built_in =
                |first: &Candidate| first.routine.is_none() && first.args == *declared;
            if let Some(at) = all.iter().position(is_built_in) {
                if !self.precedes(&routine.schema, all[at].function.oid) || !domains.is_empty() {
                    continue;
                }
                all.remove(at);
            }
            tied.extend(same.get(1).filter(|next| next.1 == *rank).map(|_| routine.oid));
            let candidate = self.routine_candidate(routine, declared.clone(), types);
            all.extend(
                candidate.map(|candidate| Candidate { domains: domains.clone(), ..candidate }),
            );
        }

        // Choose an overload. Candidates that need a user-defined cast or a cast to a parent row are a fallback.
        let fits = |(from, to): (&DataType, &DataType)| {
            can_cast(from, to, CastContext::Implicit)
                || self.cast_for(from, to, CastContext::Implicit).is_some()
                || self.inherited_fields(from, to).is_some()
        };
        let has_casts =
            self.has_operators() || types.iter().any(|ty| matches!(ty, DataType::Row(_)));
        let mut converted = Vec::from_iter(
            all.iter()
                .filter(|candidate| has_casts && types.iter().zip(&candidate.args).all(fits))
                .cloned(),
        );
        match registry::choose(all, types, types) {
            // A user-defined cast never takes a call away from a function that needs none.
            Choice::Nothing if converted.len() == 1 => Choice::One(Box::new(converted.remove(0))),
            Choice::One(chosen)
                if chosen.routine.as_ref().is_some_and(|routine| tied.contains(&routine.oid)) =>
            {
                Choice::Ambiguous
            }
            choice => choice,
        }
    }

    /// Binds a call of a built-in function whose last argument has VARIADIC.
    pub(super) fn spread_call(
        &mut self,
        mut chosen: Candidate,
        mut args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        chosen.resolve_types(&types_of(&args))?;
        if chosen.function.hook == Some(functions::BindHook::JsonCasts) {
            self.cast_to_json(&mut chosen, &mut args)?;
        }
        if chosen.args.last().and_then(DataType::element).is_none() {
            let position = args.last().map_or(position, |arg| arg.position);
            return Err(SqlError::new(
                sqlstate::DATATYPE_MISMATCH,
                "VARIADIC argument must be an array",
            )
            .at(position));
        }
        let mut args = self.cast_arguments(&chosen, args)?;
        // A dump has `VARIADIC ARRAY[…]` for a list. Its index must serve the queries with that list.
        if let Some(Expr::Array { element, items }) = args.last_mut()
            && !items.is_empty()
            && element.element().is_none()
            && chosen.function.args.last() != Some(&DataType::Any.oid())
        {
            let items = std::mem::take(items);
            args.splice(args.len() - 1.., items);
            return Ok(Typed::new(
                Expr::call(chosen.function, args, chosen.returns.clone()),
                chosen.returns,
                position,
            ));
        }

        // Otherwise keep the array, and call the function indirectly by its OID.
        args.insert(0, Expr::constant(Datum::Oid(chosen.function.oid)));
        let function = FunctionId::ROUTINES[chosen.function.volatility as usize];
        let ty = chosen.returns;
        Ok(Typed::new(Expr::Call { function, args, ty: ty.clone() }, ty, position))
    }

    /// Reports the name that CALL passes for each output parameter, or an empty name if the argument is absent or no name.
    /// `places` has the parameter of each argument.
    fn note_outputs(&self, routine: &RoutineDescriptor, places: &[usize], args: &[ast::Expr]) {
        for (at, _) in routine
            .parameters
            .iter()
            .enumerate()
            .filter(|(_, parameter)| parameter.mode.is_output())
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

    /// Whether the search path has a schema before that of a built-in function.
    pub(super) fn precedes(&self, schema: &String, function: u32) -> bool {
        self.names.scope().is_some_and(|scope| scope.before_built_in(function).contains(schema))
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
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        self.require_schema(&call.name, &routine.schema)?;
        let places = places(routine, call).unwrap_or_default();
        if routine.options.is_procedure {
            self.note_outputs(routine, &places, &call.args);
        }
        self.record_routine(&call.name, routine.oid);
        let collation = self.common_collation(&args)?;
        let (args, types) = self.routine_arguments(routine, places, !call.variadic, args)?;
        self.routine_result(routine, args, &types, &collation, position)
    }

    /// Returns a value for each input parameter. `places` has the parameter of each argument.
    /// Also returns the actual polymorphic types. With `is_spread`, the arguments for a VARIADIC parameter are its elements.
    pub(super) fn routine_arguments(
        &mut self,
        routine: &RoutineDescriptor,
        mut places: Vec<usize>,
        is_spread: bool,
        mut args: Vec<Typed>,
    ) -> Result<(Vec<Expr>, ActualTypes), SqlError> {
        let inputs = || {
            routine.parameters.iter().enumerate().filter(|(_, parameter)| parameter.mode.is_input())
        };

        // Add the defaults of the inputs that have no argument.
        let mut declared = declared(routine, &places, is_spread);
        for (at, parameter) in inputs() {
            let Some(default) = parameter.default.as_ref().filter(|_| !places.contains(&at)) else {
                continue;
            };
            let (mut expr, ty) = bind_parameter_default(default, parameter, self.names)?;
            if !self.is_statement {
                expr = keep_owner(expr, &ty, routine.oid, at);
            } else if !matches!(expr, Expr::Const(..)) {
                // The plan now contains code of the routine's owner. The requirement records that, as for an inlined body.
                let operation = Operation::Whole(privilege::EXECUTE);
                self.names.require(Requirement { role: None, object: routine.oid, operation });
            }
            args.push(Typed::new(expr, ty, 0));
            declared.push(parameter.ty.clone());
            places.push(at);
        }
        let mut types = ActualTypes::of(&declared, &types_of(&args)).ok_or_else(|| {
            SqlError::new(
                sqlstate::DATATYPE_MISMATCH,
                "the polymorphic arguments are not all alike",
            )
        })?;
        let typed = declared.iter().zip(&args).filter(|(_, arg)| arg.ty != DataType::Unknown);
        types.domains = ActualDomains::of(self, typed);

        // Cast each argument to its parameter. Those of a VARIADIC parameter are collected in one array.
        let mut values = vec![None; routine.parameters.len()];
        for ((arg, declared), at) in args.into_iter().zip(&declared).zip(places) {
            let parameter = &routine.parameters[at];
            let element = types.actual(declared)?;
            let rules = types.rules(declared, self.parameter_domain(parameter, declared));
            // An argument that has determined a polymorphic type satisfies its domain.
            let is_checked =
                arg.rules == rules || parameter.domain.is_none() && arg.ty != DataType::Unknown;
            let value = self.coerce(arg, &element)?.expr;
            let value = if is_checked { value } else { restricted(value, &element, rules) };
            match &mut values[at] {
                Some(Expr::Array { items, .. } | Expr::Call { args: items, .. }) => {
                    items.push(value)
                }
                first if parameter.ty != *declared => {
                    *first = Some(super::special::flat_array(element, vec![value]))
                }
                only => *only = Some(value),
            }
        }
        Ok((inputs().filter_map(|(at, _)| values[at].take()).collect(), types))
    }

    /// Returns the domain of an argument that is declared with a type. That of a VARIADIC parameter applies to each element.
    pub(super) fn parameter_domain(
        &self,
        parameter: &RoutineParameter,
        declared: &DataType,
    ) -> Option<u32> {
        if parameter.ty == *declared {
            parameter.domain
        } else {
            self.element_rules(TypeRules::of_domain(parameter.domain)).domain
        }
    }

    /// Returns the name of the only output parameter of the routines that a call may refer to.
    pub(super) fn output_name(&self, call: &FunctionCall) -> Option<String> {
        let routine = self
            .routines_for(call)
            .ok()?
            .into_iter()
            .find(|routine| places(routine, call).is_some())?;
        routine
            .parameters
            .iter()
            .find(|parameter| parameter.mode.is_output() && !parameter.name.is_empty())
            .map(|parameter| parameter.name.clone())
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

        // Look for a variable with this name. Without one, the name is a column or a computed field.
        let found = self
            .inlined
            .as_ref()
            .map_or_else(|| self.names.variable(names), |call| call.variable(names))
            .filter(|_| self.is_statement && self.views.within.is_none());
        // `index` is the parameter that holds the variable. The first `parts` names refer to the variable itself.
        let Some((index, parts, precedence)) = found else {
            return self
                .column(names, position)
                .or_else(|error| self.computed_field(names, position, error));
        };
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

        // The remaining parts of the name select fields of the variable.
        let mut present = names[parts - 1..parts].to_vec();
        let field = |value: Typed, name: &Name| {
            let mut found = None;
            if let DataType::Row(row) = &value.ty
                && let Some(at) = self.field_position(row, &name.text)
            {
                self.trace_field(row, at);
                present.push(Name::new(&row.fields[at].0, true, 0));
                found = Some(part(&value, at, position));
            }
            found.ok_or_else(|| {
                SqlError::new(
                    sqlstate::UNDEFINED_COLUMN,
                    format!("record \"{}\" has no field \"{name}\"", names[0]),
                )
            })
        };
        let variable = names[parts..].iter().try_fold(whole, field);
        // In a resolved body, a column that is added later does not hide a parameter.
        let is_parameter = self
            .resolver
            .resolved()
            .is_some_and(|resolved| resolved.parameters.contains(&position));
        if precedence == NamePrecedence::Variable || is_parameter {
            self.respell(names, || {
                let routine = self
                    .inlined
                    .as_ref()
                    .filter(|_| 1 < parts || self.sees_target())
                    .map(|call| &call.routine.name);
                let all = routine.into_iter().chain(present.iter().map(|name| &name.text));
                Some(Vec::from_iter(all.map(|text| super::deparse::identifier(text))).join("."))
            });
            return variable;
        }

        // Unless the variable takes precedence, a column with this name wins or makes the name ambiguous.
        match self.column(names, position) {
            Err(_) if !self.resolver.is_stored() => {
                if let NameResolver::New { resolved, .. } = &mut self.resolver {
                    resolved.parameters.insert(position);
                }
                variable
            }
            Ok(_) if variable.is_ok() && precedence == NamePrecedence::Neither => {
                let name = ObjectName { parts: names.to_vec() };
                let message = format!("column reference \"{name}\" is ambiguous");
                Err(SqlError::new(sqlstate::AMBIGUOUS_COLUMN, message)
                    .detail("It could refer to either a PL/pgSQL variable or a table column."))
            }
            column => column,
        }
    }
}

/// Returns the value of an argument, without the name in `name => value`.
pub(super) fn unnamed(arg: &ast::Expr) -> &ast::Expr {
    if let ExprKind::Named { value, .. } = &arg.kind { value } else { arg }
}

impl Binder<'_> {
    /// Returns the call of a routine with a value for each input parameter.
    pub(super) fn routine_result(
        &mut self,
        routine: &RoutineDescriptor,
        mut args: Vec<Expr>,
        types: &ActualTypes,
        collation: &Collation,
        position: u32,
    ) -> Result<Typed, SqlError> {
        self.names.note_routine(routine);
        let returns = types.actual(&routine.result())?;
        let rules = types.rules(&routine.returns, routine.domain);
        args.insert(0, Expr::constant(Datum::Oid(routine.oid)));
        if routine.signature().any(is_generic) {
            let all = routine.parameters.iter().map(|parameter| &parameter.ty).chain([&returns]);
            let fields = all
                .map(|ty| Ok((String::new(), types.actual(ty)?)))
                .collect::<Result<_, SqlError>>()?;
            let of_parameters = routine
                .parameters
                .iter()
                .map(|parameter| types.rules(&parameter.ty, parameter.domain));
            let rules = TypeRules::of_fields(of_parameters.chain([rules]));
            args.push(Expr::constant(Datum::array(
                DataType::Row(RowType { rules, ..RowType::new(fields) }.into()),
                Vec::new(),
            )));
        }
        // As in PostgreSQL, a body with RETURN or BEGIN ATOMIC has had its collations since its creation.
        args.extend(self.collation_argument(collation).filter(|_| routine.resolved.is_none()));
        let ty = if routine.options.returns_set { DataType::array_of(returns) } else { returns };
        let function = caller_for(routine.options.volatility);
        let value = Typed::new(Expr::Call { function, args, ty: ty.clone() }, ty.clone(), position);
        match registry::choose_function("unnest", &[ty]) {
            Choice::One(unnest) if routine.options.returns_set => {
                // The rows may be arrays themselves, which `anyarray` does not allow.
                let returns = value.ty.element().unwrap_or(DataType::Unknown);
                self.set_call(
                    &Candidate { args: vec![value.ty.clone()], returns, ..*unnest },
                    vec![value],
                    position,
                )
                .map(|row| row.ruled(rules))
            }
            _ => Ok(value.ruled(rules)),
        }
    }
}
