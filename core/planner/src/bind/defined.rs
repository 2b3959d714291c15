//! Binds the aggregates, operators and casts that users define. Operators and casts become calls of their functions.

use std::rc::Rc;
use std::sync::Arc;

use super::binder::{Binder, Typed};
use super::call::{no_function, types_of};
use super::coerce::cast_to;
use super::names::Names;
use super::operator::{comparison, comparison_type, is_textual, pattern_flags};
use super::registry::{self, Candidate, Choice};
use super::resolution::{Definer, NameResolver};
use super::routine::{caller_for, places};
use super::types::restricted;
use crate::catalog::objects::TypeRules;
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::routine_form::{AggregateSteps, RoutineForm};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{FunctionCall, Name, ObjectName};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, FunctionId};
use shardforge_value::types::record::RowType;
use shardforge_value::types::{CastContext, DataType};

/// Returns the call of a function with the first columns of a row, and its type.
///
/// # Errors
///
/// 42883 if there is no such function.
pub fn bind_function(
    oid: u32,
    types: &[DataType],
    names: &dyn Names,
) -> Result<(Expr, DataType), SqlError> {
    let args = types
        .iter()
        .enumerate()
        .map(|(at, ty)| Typed::new(Expr::Column(at), ty.clone(), 0))
        .collect();
    let (value, _) = Binder::new(names, &[]).nested(|binder| binder.function_call(oid, args, 0))?;
    Ok((value.expr, value.ty))
}

/// Returns the OID of the function that takes these types without a conversion and returns one value. `domains` has
/// the domain of each type. A function with other domains would have to check its arguments, so it does not fit.
pub fn find_function(
    name: &ObjectName,
    (types, domains): (&[DataType], &[Option<u32>]),
    names: &dyn Names,
) -> Option<u32> {
    let binder = Binder::new(names, &[]);
    let mut routines = binder.routines_named(name).ok()?;
    let built_in = binder.built_ins_named(name, !routines.is_empty()).iter();
    let built_in = built_in
        .filter(|def| !def.combines_rows() && !def.returns_set() && !def.variadic)
        .filter_map(|def| registry::spelled_out(def, types.len()));
    routines.retain(|own| {
        own.kind() == "function"
            && !own.options.returns_set
            && own
                .inputs()
                .zip(domains)
                .all(|(own, domain)| own.domain.is_none() || own.domain == *domain)
    });
    routines.sort_by_key(|own| std::cmp::Reverse(own.count_domains()));
    let routines = routines
        .into_iter()
        .filter_map(|own| binder.routine_candidate(own, own.signature().cloned().collect(), types));
    let Choice::One(mut chosen) =
        registry::choose(built_in.chain(routines).collect(), types, types)
    else {
        return None;
    };
    chosen.settle(types).ok()?;
    let fits = |(own, ty): (&DataType, &DataType)| {
        own.oid() == ty.oid()
            || matches!((own, ty), (DataType::Record, _) | (DataType::Text, DataType::Varchar(_)))
    };
    chosen
        .args
        .iter()
        .zip(types)
        .all(fits)
        .then_some(chosen.routine.as_ref().map_or(chosen.function.oid, |own| own.oid))
}

fn single(text: &str, position: u32) -> ObjectName {
    ObjectName { parts: vec![Name { text: text.to_owned(), position }] }
}

impl<'a> Binder<'a> {
    /// Binds a call of a function that is given by its OID.
    fn function_call(
        &mut self,
        oid: u32,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let names = self.names;
        if let Some(own) = names.scope().and_then(|scope| scope.catalog.routine(oid)) {
            let places = (0..own.parameters.len())
                .filter(|at| own.parameters[*at].mode.is_input())
                .collect();
            let collation = self.common_collation(&args)?;
            let (args, types) = self.routine_arguments(own, places, false, args)?;
            return Ok(self
                .routine_result(own, args, &types, &collation, position)?
                .collated(collation));
        }
        match functions::by_id(FunctionId(oid))
            .and_then(|def| registry::spelled_out(def, args.len()))
        {
            Some(candidate) => {
                self.require_function(candidate.function.oid)?;
                self.call_candidate(&candidate, args, position)
            }
            None => Err(no_function(&oid.to_string(), &types_of(&args), position)),
        }
    }

    /// Binds an aggregate. The plan collects the arguments of each group in an array, and passes it to the routine.
    pub(super) fn defined_aggregate(
        &mut self,
        call: &FunctionCall,
        (routine, steps): (&RoutineDescriptor, &AggregateSteps),
        args: Vec<Typed>,
        captures: Vec<usize>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        if args.is_empty() && !call.star {
            let message =
                format!("{}(*) must be used to call a parameterless aggregate function", call.name);
            return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).at(position));
        }
        self.require_schema(&call.name, &routine.schema)?;
        self.record_routine(&call.name, routine.oid);
        let (items, types) = self.routine_arguments(
            routine,
            places(routine, call).unwrap_or_default(),
            !call.variadic,
            args,
        )?;
        let field = |ty: &DataType| types.actual(ty).map(|ty| (String::new(), ty));
        let mut fields = routine.signature().map(field).collect::<Result<Vec<_>, _>>()?;
        let (ty, names) = (Arc::new(RowType::new(fields.clone())), self.names);
        let row = vec![Typed::new(
            Expr::Row { ty: Arc::clone(&ty), items, is_whole: true },
            DataType::Row(ty),
            position,
        )];
        let state = names.scope().and_then(|scope| scope.catalog.data_type(steps.state, -1));
        let (Choice::One(collect), Some(state)) =
            (registry::choose_function("array_agg", &types_of(&row)), state)
        else {
            return Err(no_function(&routine.name, &[], position));
        };
        let rows = self.chosen_call(call, *collect, row, captures, false, position)?;
        let mut volatility = 's';
        for oid in steps.finish.into_iter().chain([steps.transition]) {
            let Some(own) = names.scope().and_then(|scope| scope.catalog.routine(oid)) else {
                continue;
            };
            names.note_routine(own);
            volatility = volatility.max(own.options.volatility);
        }
        fields.insert(0, field(&state)?);
        let shape = Datum::array(DataType::Row(Arc::new(RowType::new(fields))), Vec::new());
        let (args, ty) = (
            vec![Expr::constant(Datum::Oid(routine.oid)), rows.expr, Expr::constant(shape)],
            types.actual(&routine.returns)?,
        );
        let expr = Expr::Call { function: caller_for(volatility), args, ty: ty.clone() };
        // The steps run with base types. The result of a group without values is not checked.
        let rules = types.rules(&routine.returns, routine.domain);
        if rules == TypeRules::default() {
            return Ok(Typed::new(expr, ty, position));
        }
        let is_given = Expr::IsNull { expr: Box::new(Expr::Local(0)), negated: true };
        let body = Box::new(super::row::only_if(is_given, restricted(Expr::Local(0), &ty, rules)));
        Ok(Typed::new(Expr::Let { values: vec![expr], body }, ty, position).ruled(rules))
    }

    /// Whether the database has a user-defined operator or cast.
    pub(super) fn has_operators(&self) -> bool {
        self.names
            .scope()
            .is_some_and(|scope| scope.catalog.operators(scope.database).next().is_some())
    }

    /// Returns the operators or casts with a name. A stored text has only the one that was recorded under `key`.
    fn visible_operators(
        &self,
        name: &ObjectName,
        key: &ObjectName,
    ) -> Vec<&'a Rc<RoutineDescriptor>> {
        let Some(scope) = self.names.scope() else { return Vec::new() };
        shardforge_base::budget::search(scope.catalog.operators(scope.database).count());
        match &self.resolver {
            NameResolver::Stored(_) => self
                .resolved_routine(key)
                .and_then(|oid| scope.catalog.routine(oid))
                .into_iter()
                .collect(),
            NameResolver::New { definer: Definer { routines: Some(visible), .. }, .. } => {
                scope.operators(name).into_iter().filter(|own| visible.contains(&own.oid)).collect()
            }
            NameResolver::New { .. } | NameResolver::Session => scope.operators(name),
        }
    }

    /// Returns the user-defined operator for some types, unless a built-in one fits as well.
    pub(super) fn operator_for(
        &self,
        op: &str,
        operands: &[&Typed],
        position: u32,
    ) -> Option<Rc<RoutineDescriptor>> {
        let parts = op.rsplit_once('.').map_or(vec![op], |(schema, symbol)| vec![schema, symbol]);
        let name = ObjectName {
            parts: parts.into_iter().map(|text| Name::new(text, true, position)).collect(),
        };
        let mut own = self.visible_operators(&name, &single(op, position));
        // An operator for domains wins only if the operands have exactly its types.
        let typed = operands.iter().find(|own| own.ty != DataType::Unknown);
        let oids = || {
            operands.iter().map(|own| {
                typed.filter(|_| own.ty == DataType::Unknown).unwrap_or(own).declared_oid()
            })
        };
        if let Some(exact) =
            own.iter().find(|own| 0 < own.count_domains() && own.declared_oids().eq(oids()))
        {
            return Some(Rc::clone(exact));
        }
        own.sort_by_key(|own| own.count_domains());
        let types = &Vec::from_iter(operands.iter().map(|own| own.ty.clone()))[..];
        let own = own.into_iter().filter_map(|own| {
            self.routine_candidate(own, own.signature().cloned().collect(), types)
        });
        let known = types.iter().find(|ty| **ty != DataType::Unknown).unwrap_or(&DataType::Unknown);
        let assumed: Vec<_> = types
            .iter()
            .map(|ty| if *ty == DataType::Unknown { known } else { ty }.clone())
            .collect();
        // Comparisons and patterns have no overloads. Only an operator for exactly a user-defined type replaces them.
        let is_special = match types {
            [left, right] if comparison(op).is_some() => comparison_type(left, right).is_some(),
            _ => pattern_flags(op).is_some() && types.len() == 2 && types.iter().all(is_textual),
        };
        let is_exact = |own: &Candidate| {
            own.args.iter().map(DataType::oid).eq(assumed.iter().map(DataType::oid))
                && types.iter().any(|ty| ty.user_oid().is_some())
                && own.routine.iter().all(|own| own.count_domains() == 0)
        };
        let mut all: Vec<_> = own.filter(|own| !is_special || is_exact(own)).collect();
        if !all.is_empty()
            && !self.resolver.is_stored()
            && let Choice::One(built_in) =
                registry::choose_operator(op, types, |oid| self.sees(oid, None))
        {
            all.insert(0, *built_in);
        }
        if let Choice::One(chosen) = registry::choose(all, types, &assumed) {
            chosen.routine
        } else {
            None
        }
    }

    /// Binds a user-defined operator. Returns `None` if none applies.
    pub(super) fn defined_operator(
        &mut self,
        op: &str,
        operands: &[&Typed],
        position: u32,
    ) -> Result<Option<Typed>, SqlError> {
        let Some(own) =
            self.has_operators().then(|| self.operator_for(op, operands, position)).flatten()
        else {
            return Ok(None);
        };
        let (RoutineForm::Operator(function, _), key) = (&own.form, single(op, position)) else {
            return Ok(None);
        };
        // A dump adds the schema, which would change the precedence of these operators.
        if matches!(self.resolver, NameResolver::New { .. })
            && (comparison(op).is_some() || matches!(op, "+" | "-" | "*" | "/" | "%" | "^"))
        {
            return Err(SqlError::unsupported(format!(
                "a user-defined operator {op} without its schema in a definition"
            ))
            .at(position)
            .hint(format!("Write OPERATOR({}.{op}).", own.schema)));
        }
        self.require_schema(&key, &own.schema)?;
        self.record_routine(&key, own.oid);
        shardforge_base::budget::steps(
            operands
                .iter()
                .map(|own| {
                    let mut nodes = 0;
                    own.expr.walk(&mut |_| nodes += 1);
                    nodes
                })
                .sum(),
        );
        self.function_call(*function, operands.iter().copied().cloned().collect(), position)
            .map(Some)
    }

    /// Returns the user-defined cast between two types, with the key under which a definition records it.
    pub(super) fn cast_for(
        &self,
        from: &DataType,
        to: &DataType,
        context: CastContext,
    ) -> Option<(&'a Rc<RoutineDescriptor>, ObjectName)> {
        if !self.has_operators() {
            return None;
        }
        let name = ObjectName {
            parts: ["pg_catalog", "cast"].map(|text| Name::new(text, true, 0)).into(),
        };
        let key = single(&format!("{} as {}", from.oid(), to.oid()), 0);
        let found = self.visible_operators(&name, &key).into_iter().find(|own| {
            matches!(own.form, RoutineForm::Cast(_, needed) if needed <= context)
                && own.signature().map(DataType::oid).eq([from.oid(), to.oid()])
        });
        found.map(|own| (own, key))
    }

    /// Applies a cast that [`Self::cast_for`] has returned.
    pub(super) fn defined_cast(
        &mut self,
        (cast, key): (&Rc<RoutineDescriptor>, ObjectName),
        value: Typed,
        to: &DataType,
        context: CastContext,
    ) -> Result<Typed, SqlError> {
        self.record_routine(&key, cast.oid);
        let position = value.position;
        let value = match cast.form {
            RoutineForm::Cast(Some(function), _) => {
                self.function_call(function, vec![value], position)?
            }
            _ => cast_to(
                cast_to(value, &DataType::Text, CastContext::Explicit)?,
                &to.without_modifier(),
                CastContext::Explicit,
            )?,
        };
        if value.ty == *to { Ok(value) } else { cast_to(value, to, context) }
    }
}
