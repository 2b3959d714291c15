//! Binds function calls.

use std::borrow::Cow;

use super::arguments::{arranged, positional_count};
use super::binder::{Binder, Typed};
use super::cast_call::{cast_call, casts_literals};
use super::coerce::cast_to;
use super::extension_operator::extension_with;
use super::registry::{self, Candidate, Choice};
use super::routine::unnamed;
use super::types::{restricted, restricted_row};
use crate::catalog::lookup::extension_of;
use crate::catalog::routine_form::RoutineForm;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ExprKind, FunctionCall, ObjectName};
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, BindHook, FunctionDef, Implementation};
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType};

/// The OID of `unaccent(text, text)`.
const UNACCENT_BY_TEXT: u32 = 14501;

impl Binder<'_> {
    /// Binds a call of a function of any kind.
    pub(super) fn call(&mut self, call: &FunctionCall, position: u32) -> Result<Typed, SqlError> {
        let name = call.name.name().text.as_str();
        let is_procedure = std::mem::take(&mut self.calls_procedure);
        if call.bare && !is_procedure {
            return self.bare_call(name, position);
        }

        // Find the routines and built-in functions with this name. The call may also be a special form or a cast.
        let mut routines = self.routines_for(call)?;
        let mut is_built_in = routines.is_empty() && !is_procedure;
        if is_built_in && let Some(value) = self.special_call(call, position)? {
            return Ok(value);
        }
        let has_routines = !routines.is_empty();
        let built_in = self.built_ins_named(&call.name, has_routines);
        let built_in = if is_procedure && has_routines { &[] } else { &built_in[..] };
        let cast = || self.user_cast(call, has_routines, position);
        if let Some(value) = (!is_procedure && built_in.is_empty()).then(cast).flatten() {
            return value;
        }

        // Bind the arguments.
        let given = if is_built_in {
            arranged(built_in, &call.args, position)?
        } else {
            positional_count(&call.args).map(|_| Cow::Borrowed(&call.args[..]))?
        };
        let is_aggregate = call.over.is_none()
            && (built_in.iter().any(|def| def.aggregate().is_some())
                || routines.iter().any(|routine| routine.form.is_aggregate()));
        let captures: Vec<usize> =
            self.levels.iter().filter(|_| is_aggregate).map(|level| level.captures.len()).collect();
        if call.over.is_some() {
            self.check_window_place(position)?;
        }
        // If a routine has the name of an aggregate, only the types of the arguments decide between them.
        let direct = given.iter().map(|arg| if is_built_in { arg } else { unnamed(arg) });
        let args = self.call_arguments(call, direct, is_aggregate && is_built_in)?;
        let types = types_of(&args);
        // Only `arranged` places the names of arguments for a built-in function.
        let has_names = has_routines && positional_count(&call.args)? < call.args.len();
        let candidates = self.candidates(call, if has_names { &[] } else { built_in }, &types);

        // A cast or a built-in function can take precedence over the routines.
        if has_routines && !is_procedure {
            if let Some(cast) = self.cast_before_routines(call, &args, &routines, position) {
                return cast;
            }
            self.remove_reserved(call, &candidates, &mut routines, &args, &types);
            if routines.is_empty() || self.casts_first(call, &types, &routines) {
                if let Cow::Owned(args) = arranged(built_in, &call.args, position)? {
                    return self
                        .call(&FunctionCall { args, is_keyword: true, ..call.clone() }, position);
                }
                (routines, is_built_in) = (Vec::new(), true);
            }
        }
        if is_built_in && is_plain(call) && types == [DataType::Unknown] && casts_literals(name) {
            return cast_call(self, &call.name, args, &types, position);
        }
        let chosen = match self.choose_call(call, candidates, &routines, &args, &types) {
            Choice::One(chosen) => *chosen,
            Choice::Ambiguous => return Err(ambiguous(&call.name.to_string(), &types, position)),
            Choice::Nothing if is_built_in && is_plain(call) => {
                return cast_call(self, &call.name, args, &types, position);
            }
            Choice::Nothing => return Err(no_routine(call, &types, is_procedure).at(position)),
        };

        // Check the privileges, and bind the chosen function.
        self.require_call(call, chosen.function)?;
        self.trace_call(call, &chosen);
        if self.default_collation.is_some() || args.iter().any(|arg| arg.collation.is_some()) {
            return self.collated_call(call, chosen, args, captures, is_procedure, position);
        }
        self.chosen_call(call, chosen, args, captures, is_procedure, position)
    }

    /// Binds the direct arguments of a call, and then those in WITHIN GROUP.
    fn call_arguments<'c>(
        &mut self,
        call: &'c FunctionCall,
        direct: impl Iterator<Item = &'c ast::Expr>,
        is_aggregate: bool,
    ) -> Result<Vec<Typed>, SqlError> {
        self.within_call(is_aggregate, call.over.is_some(), |binder| {
            let all = direct.chain(call.within_group.iter().map(|item| &item.expr));
            all.map(|arg| binder.expr(arg)).collect()
        })
    }

    /// Binds a call that has no overloads, such as COALESCE or JSON_ARRAY. Returns `None` for other calls.
    #[inline]
    fn special_call(
        &mut self,
        call: &FunctionCall,
        position: u32,
    ) -> Result<Option<Typed>, SqlError> {
        if let Some(kind) = super::form::plain_form(call) {
            return self.form(kind, call, &Default::default()).map(Some);
        }
        if !is_plain(call) || call.name.schema().is_some() || call.variadic {
            return Ok(None);
        }
        self.grammar_function(&call.name.name().text, &call.args, position)
    }

    /// Requires EXECUTE on a built-in function. A qualified member of an extension also needs USAGE on its schema.
    fn require_call(&self, call: &FunctionCall, function: &FunctionDef) -> Result<(), SqlError> {
        self.require_function(function.oid)?;
        self.names.note_function(function.name);
        let schema = call.name.schema().filter(|_| extension_of(function.oid).is_some());
        schema.map_or(Ok(()), |schema| self.require_schema(&call.name, &schema.text))
    }

    /// Returns the built-in functions that a call with arguments of these types can mean.
    fn candidates(
        &self,
        call: &FunctionCall,
        all: &[&'static FunctionDef],
        types: &[DataType],
    ) -> Vec<Candidate> {
        let schema = call.name.schema().map(|schema| schema.text.as_str());
        let count = types.len();
        // A function of an extension must be installed. In `unaccent('dict', x)` the literal is a `regdictionary`, and not `text`.
        let visible = all.iter().filter(|def| {
            self.sees(def.oid, schema)
                && (def.oid != UNACCENT_BY_TEXT || types.first() != Some(&DataType::Unknown))
        });
        let fitting = visible.filter_map(|def| match call.variadic {
            true => Candidate::new(def, def.args).filter(|candidate| candidate.args.len() == count),
            false => registry::spelled_out(def, count),
        });
        fitting.collect()
    }

    /// Binds a call whose overload is chosen. [`Self::aggregate`] describes `captures`.
    pub(super) fn chosen_call(
        &mut self,
        call: &FunctionCall,
        chosen: Candidate,
        args: Vec<Typed>,
        captures: Vec<usize>,
        is_procedure: bool,
        position: u32,
    ) -> Result<Typed, SqlError> {
        if chosen.routine.as_ref().is_some_and(|routine| routine.options.is_procedure)
            != is_procedure
        {
            return Err(wrong_kind(call, &types_of(&args), is_procedure).at(position));
        }
        if let Some(routine) = chosen.routine.as_deref()
            && let RoutineForm::Aggregate(steps, _) = &routine.form
        {
            return self.defined_aggregate(call, routine, steps, args, captures, position);
        }
        check_clauses(call, chosen.function).map_err(|error| error.at(position))?;
        let rules = self.result_rules(chosen.function, &args);
        match (&call.over, chosen.function.aggregate(), chosen.routine.clone()) {
            (Some(over), ..) => {
                Ok(self.window_call(call, over, chosen, args, position)?.ruled(rules))
            }
            (None, Some(kind), _) => {
                Ok(self.aggregate(call, kind, chosen, args, captures, position)?.ruled(rules))
            }

            (None, None, Some(routine)) => self.routine_call(call, &routine, args, position),
            (None, None, None) if call.variadic && chosen.function.variadic => {
                self.spread_call(chosen, args, position)
            }
            (None, None, None) if chosen.function.returns_set() => {
                self.set_call(&chosen, args, position)
            }
            (None, None, None) => self.call_candidate(&chosen, args, position),
        }
    }

    /// Returns the built-in functions that a name can refer to. Routines in its schema hide all but the members of extensions in it.
    pub(super) fn built_ins_named(
        &self,
        name: &ObjectName,
        has_routines: bool,
    ) -> Cow<'static, [&'static FunctionDef]> {
        if has_routines && self.resolved_routine(name).is_some() || !self.can_be_built_in(name) {
            return Cow::Borrowed(&[]);
        }
        let all = functions::candidates(&name.name().text);
        let Some(schema) = name.schema().filter(|_| has_routines) else { return all.into() };
        let home = |def: &FunctionDef| {
            let (scope, name) = self.names.scope().zip(extension_with(def))?;
            scope
                .catalog
                .extensions(scope.database)
                .find(|extension| extension.name == name)
                .map(|extension| extension.schema.as_str())
        };
        all.iter().copied().filter(|def| home(def) == Some(schema.text.as_str())).collect()
    }

    /// Whether a name has no schema, or one with built-in functions. The schema in a stored text is not checked again.
    pub(super) fn can_be_built_in(&self, name: &ObjectName) -> bool {
        name.schema()
            .is_none_or(|schema| self.resolver.is_stored() || self.has_built_ins(&schema.text))
    }

    /// Binds parts of a call. Those of an aggregate or a window function cannot contain all kinds of calls.
    pub(super) fn within_call<T>(
        &mut self,
        is_aggregate: bool,
        is_window: bool,
        bind: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let level = self.level();
        let outer = (level.in_aggregate, level.in_window);
        level.in_aggregate |= is_aggregate;
        level.in_window |= is_window;
        let bound = bind(self);
        let level = self.level();
        (level.in_aggregate, level.in_window) = outer;
        bound
    }

    /// Binds a call of a built-in scalar function that the statement implies.
    pub(super) fn built_in_call(
        &mut self,
        name: &str,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let types = types_of(&args);
        let Choice::One(candidate) = registry::choose_function(name, &types) else {
            return Err(no_function(name, &types, position));
        };
        self.call_candidate(&candidate, args, position)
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
        let value = self.built_in_call(function, Vec::new(), position)?;
        match to {
            Some(to) => super::coerce::cast_to(value, &to, CastContext::Explicit),
            None => Ok(value),
        }
    }

    /// Binds a call of the chosen overload of a scalar or set-returning function.
    pub(super) fn call_candidate(
        &mut self,
        candidate: &Candidate,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let function = candidate.function;
        let mut candidate = candidate.clone();
        let collation = self.common_collation(&args)?;
        // A function that takes any type sees only the value. So it gets the name for an OID.
        let named = |(arg, ty): (Typed, &DataType)| match ty {
            _ if function.hook == Some(BindHook::TypeOf) => Ok(arg),
            DataType::Any | DataType::AnyNonArray if arg.ty.names_objects() => {
                cast_to(arg, &DataType::Text, CastContext::Explicit)
            }
            DataType::Any
                if function.returns == oid::TEXT
                    && matches!(arg.ty, DataType::Int2Vector | DataType::OidVector) =>
            {
                cast_to(arg, &DataType::Text, CastContext::Explicit)
            }
            _ => Ok(arg), // has the parameter's type after the cast
        };
        let mut args =
            args.into_iter().zip(&candidate.args).map(named).collect::<Result<Vec<_>, _>>()?;
        if function.returns == oid::ANYARRAY
            || function.args.contains(&oid::ANYARRAY) && function.args.contains(&oid::ANYELEMENT)
        {
            args = self.unify_elements(function, args, position)?;
        }
        candidate.resolve_types(&types_of(&args))?;
        if args.iter().any(|arg| arg.rules.domain.is_some()) {
            args = self.with_common_domains(&candidate, args)?;
        }
        let rules = self.result_rules(function, &args);
        let mut expr = match self.apply_hook(&mut candidate, &mut args)? {
            // The argument of `pg_typeof` has its effects and its number of rows.
            Some(value)
                if args.iter().any(|argument| {
                    argument.expr.is_volatile() || super::sets::reads_set(&argument.expr)
                }) =>
            {
                let body = Box::new(Expr::Const(value, candidate.returns.clone()));
                Expr::Let { values: args.into_iter().map(|argument| argument.expr).collect(), body }
            }
            Some(value) => Expr::Const(value, candidate.returns.clone()),
            None if self.is_collated(&collation, &candidate.args) => {
                let args = self.cast_arguments(&candidate, args)?;
                self.collated_function(&candidate, args, &collation)?
            }
            None => Expr::call(
                function,
                self.cast_arguments(&candidate, args)?,
                candidate.returns.clone(),
            ),
        };
        if function.hook == Some(BindHook::PopulateRecord) && !function.returns_set() {
            expr = restricted(restricted_row(expr, &candidate.returns), &candidate.returns, rules);
        }
        Ok(Typed::new(expr, candidate.returns, position).ruled(rules).collated(collation))
    }

    /// Casts the arguments of a call to the types of the parameters.
    pub(super) fn cast_arguments(
        &mut self,
        candidate: &Candidate,
        args: Vec<Typed>,
    ) -> Result<Vec<Expr>, SqlError> {
        let mut exprs = Vec::with_capacity(args.len());
        for (arg, ty) in args.into_iter().zip(&candidate.args) {
            let same = arg.ty.oid() == ty.oid();
            exprs.push(if same { arg.expr } else { self.coerce(arg, ty)?.expr });
        }
        Ok(exprs)
    }
}

pub(super) fn types_of(args: &[Typed]) -> Vec<DataType> {
    args.iter().map(|arg| arg.ty.clone()).collect()
}

/// Whether a call has none of the clauses of aggregates and window functions.
pub(super) fn is_plain(call: &FunctionCall) -> bool {
    let orders = !call.order_by.is_empty() || !call.within_group.is_empty();
    !(call.star || call.distinct || call.filter.is_some() || call.over.is_some() || orders)
}

/// Returns the error 42809 if the clauses of a call do not fit the kind of its function.
fn check_clauses(call: &FunctionCall, function: &FunctionDef) -> Result<(), SqlError> {
    let name = &call.name.name().text;
    let has_group = !call.within_group.is_empty();
    let message = match function.implementation {
        Implementation::Aggregate(kind) if kind.is_ordered_set() && !has_group => {
            format!("WITHIN GROUP is required for ordered-set aggregate {name}")
        }
        Implementation::Aggregate(kind) if !kind.is_ordered_set() && has_group => {
            format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP")
        }
        Implementation::Aggregate(_) if function.args.is_empty() && !call.star => {
            format!("{name}(*) must be used to call a parameterless aggregate function")
        }
        Implementation::Window(_) if call.over.is_none() => {
            format!("window function {name} requires an OVER clause")
        }
        Implementation::Window(_) if has_group => {
            format!("window function {name} cannot have WITHIN GROUP")
        }
        _ if function.combines_rows() || is_plain(call) || call.over.is_some() => return Ok(()),
        _ => format!("{name} is not an aggregate function"), // has a clause of aggregates
    };
    Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
}

fn shown(name: &str, types: &[DataType]) -> String {
    let types: Vec<_> = types.iter().map(DataType::base_name).collect();
    format!("{name}({})", types.join(", "))
}

fn ambiguous(name: &str, types: &[DataType], position: u32) -> SqlError {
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

/// Returns the error for a call that no routine matches. It shows the names of the arguments.
fn no_routine(call: &FunctionCall, types: &[DataType], is_procedure: bool) -> SqlError {
    let kind = if is_procedure { "procedure" } else { "function" };
    let args =
        types.iter().enumerate().map(|(at, ty)| match call.args.get(at).map(|arg| &arg.kind) {
            Some(ExprKind::Named { name, .. }) => format!("{name} => {}", ty.base_name()),
            _ => ty.base_name().into_owned(),
        });
    let message =
        format!("{kind} {}({}) does not exist", call.name, Vec::from_iter(args).join(", "));
    SqlError::new(sqlstate::UNDEFINED_FUNCTION, message).hint(format!("No {kind} matches the given name and argument types. You might need to add explicit type casts."))
}

/// Returns the error for CALL of a function, or for a procedure in an expression.
fn wrong_kind(call: &FunctionCall, types: &[DataType], is_call: bool) -> SqlError {
    let (verb, hint) = if is_call {
        ("is not", "To call a function, use SELECT.")
    } else {
        ("is", "To call a procedure, use CALL.")
    };
    let message = format!("{} {verb} a procedure", shown(&call.name.to_string(), types));
    SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).hint(hint)
}
