//! Binds the aggregates, operators and casts that users define. Operators and casts become calls of their functions.

use std::rc::Rc;
use std::sync::Arc;

use super::binder::{Binder, Typed};
use super::call::{no_function, types_of};
use super::coerce::cast_to;
use super::names::Names;
use super::operator::{comparison, has_no_overloads};
use super::registry::{self, Candidate, Choice};
use super::reserved::is_reserved_operator;
use super::resolution::{Definer, NameResolver};
use super::routine::{caller_for, candidate, places};
use super::types::restricted;
use crate::catalog::cast::{CastDescriptor, CastMethod};
use crate::catalog::defined::DefinedObject;
use crate::catalog::lookup::CatalogScope;
use crate::catalog::objects::TypeRules;
use crate::catalog::operator::OperatorDescriptor;
use crate::catalog::routine::RoutineDescriptor;
use crate::catalog::routine_form::AggregateSteps;
use crate::catalog::stored::{Mention, MentionKind};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{FunctionCall, Name, ObjectName};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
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
    types: &[DataType],
    domains: &[Option<u32>],
    names: &dyn Names,
) -> Option<u32> {
    let binder = Binder::new(names, &[]);

    // Collect the built-in functions and the routines that return one value.
    let mut routines = binder.routines_named(name).ok()?;
    let built_in = binder.built_ins_named(name, !routines.is_empty());
    let built_in = built_in
        .iter()
        .filter(|def| !def.combines_rows() && !def.returns_set() && !def.variadic)
        .filter_map(|def| registry::spelled_out(def, types.len()));
    routines.retain(|routine| {
        routine.kind() == "function"
            && !routine.options.returns_set
            && routine.inputs().zip(domains).all(|(parameter, domain)| {
                parameter.domain.is_none() || parameter.domain == *domain
            })
    });
    routines.sort_by_key(|routine| std::cmp::Reverse(routine.count_domains()));
    let routines = routines.into_iter().filter_map(|routine| {
        binder.routine_candidate(routine, routine.signature().cloned().collect(), types)
    });

    // Choose an overload, and accept it only if no argument needs a conversion.
    let Choice::One(mut chosen) =
        registry::choose(built_in.chain(routines).collect(), types, types)
    else {
        return None;
    };
    chosen.resolve_types(types).ok()?;
    let fits = |(parameter_type, ty): (&DataType, &DataType)| {
        parameter_type.oid() == ty.oid()
            || matches!(
                (parameter_type, ty),
                (DataType::Record, _) | (DataType::Text, DataType::Varchar(_))
            )
    };
    chosen
        .args
        .iter()
        .zip(types)
        .all(fits)
        .then_some(chosen.routine.as_ref().map_or(chosen.function.oid, |routine| routine.oid))
}

/// Fails if a call does not fit an aggregate. `direct` is the number of parameters before its ORDER BY.
fn check_call(call: &FunctionCall, direct: Option<usize>) -> Result<(), SqlError> {
    let name = &call.name;
    let (state, message) = match (direct, call.within_group.len()) {
        (None, 0) if call.args.is_empty() && !call.star => (
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{name}(*) must be used to call a parameterless aggregate function"),
        ),
        (None, 1..) => (
            sqlstate::WRONG_OBJECT_TYPE,
            format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP"),
        ),
        (Some(_), 0) => (
            sqlstate::WRONG_OBJECT_TYPE,
            format!("WITHIN GROUP is required for ordered-set aggregate {name}"),
        ),
        (Some(_), _) if call.over.is_some() => (
            sqlstate::FEATURE_NOT_SUPPORTED,
            format!("OVER is not supported for ordered-set aggregate {name}"),
        ),
        (Some(count), _) if count != call.args.len() => (
            sqlstate::UNDEFINED_FUNCTION,
            format!("ordered-set aggregate {name} requires {count} direct arguments"),
        ),
        _ => return Ok(()),
    };
    Err(SqlError::new(state, message))
}

/// Returns the mention of an operator that the text implies. Those of one IN have the same position.
fn implied(op: &str, operands: [&Typed; 2], position: u32) -> Mention {
    MentionKind::ImpliedOperator(op.to_owned(), operands.map(Typed::declared_oid)).at(position)
}

/// Returns the key under which a definition records an operator that its text spells out.
fn written(op: &str, position: u32) -> Mention {
    MentionKind::Operator(op.to_owned()).at(position)
}

fn operator_name(op: &str, position: u32) -> ObjectName {
    let parts = op.rsplit_once('.').map_or(vec![op], |(schema, symbol)| vec![schema, symbol]);
    ObjectName { parts: parts.into_iter().map(|text| Name::new(text, true, position)).collect() }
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
        if let Some(routine) = names.scope().and_then(|scope| scope.catalog.routine(oid)) {
            let places = (0..routine.parameters.len())
                .filter(|at| routine.parameters[*at].mode.is_input())
                .collect();
            let collation = self.common_collation(&args)?;
            let (args, types) = self.routine_arguments(routine, places, false, args)?;
            return Ok(self
                .routine_result(routine, args, &types, &collation, position)?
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
        routine: &RoutineDescriptor,
        steps: &AggregateSteps,
        args: Vec<Typed>,
        captures: Vec<usize>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        check_call(call, steps.clauses.direct).map_err(|error| error.at(position))?;
        self.require_schema(&call.name, &routine.schema)?;
        self.record_routine(&call.name, routine.oid);

        // Pack the aggregated arguments into one row. The direct arguments stay separate.
        let (mut items, types) = self.routine_arguments(
            routine,
            places(routine, call).unwrap_or_default(),
            !call.variadic,
            args,
        )?;
        let field = |ty: &DataType| types.actual(ty).map(|ty| (String::new(), ty));
        let mut fields = routine.signature().map(field).collect::<Result<Vec<_>, _>>()?;
        let direct =
            Vec::from_iter(items.drain(..steps.clauses.direct.unwrap_or(0).min(items.len())));
        let ty = Arc::new(RowType::new(fields[direct.len()..].to_vec()));
        let names = self.names;
        let is_continued =
            call.over.is_some() && items.iter().any(|argument| !argument.columns().is_empty());
        let row = vec![Typed::new(
            Expr::Row { ty: Arc::clone(&ty), items, is_whole: true },
            DataType::Row(ty),
            position,
        )];

        // Collect the rows of each group with `array_agg`.
        let state = names.scope().and_then(|scope| scope.catalog.data_type(steps.state, -1));
        let (Choice::One(collect), Some(state)) =
            (registry::choose_function("array_agg", &types_of(&row)), state)
        else {
            return Err(no_function(&routine.name, &[], position));
        };
        // As in PostgreSQL, only the functions of an ordered-set aggregate can sort its rows.
        let call = &FunctionCall { within_group: Vec::new(), ..call.clone() };
        let rows = self.chosen_call(call, *collect, row, captures, false, position)?;

        // The call is as volatile as its transition and final routines, and at least stable.
        let mut volatility = 's';
        for oid in steps.finish.into_iter().chain([steps.transition]) {
            let Some(step_routine) = names.scope().and_then(|scope| scope.catalog.routine(oid))
            else {
                continue;
            };
            names.note_routine(step_routine);
            volatility = volatility.max(step_routine.options.volatility);
        }

        // The last argument of the call is an array whose element type describes the state and the arguments.
        fields.insert(0, field(&state)?);
        let shape = Datum::array(
            DataType::Row(Arc::new(RowType::new(fields))),
            vec![Datum::Null; is_continued.into()],
        );
        let args = Vec::from_iter(
            [Expr::constant(Datum::Oid(routine.oid)), rows.expr]
                .into_iter()
                .chain(direct)
                .chain([Expr::constant(shape)]),
        );
        let ty = types.actual(&routine.returns)?;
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
        self.names.scope().is_some_and(|scope| scope.catalog.has_operators_or_casts(scope.database))
    }

    /// Returns the operators or casts that a mention can mean. A stored text has only the one that it has recorded.
    /// `find` searches the catalog for any other text. A new definition may be limited to the OIDs that its `Definer` lists.
    fn visible<D: DefinedObject>(
        &self,
        mention: &Mention,
        find: impl FnOnce(CatalogScope<'a>) -> Vec<&'a Rc<D>>,
    ) -> Vec<&'a Rc<D>> {
        let Some(scope) = self.names.scope() else { return Vec::new() };
        let searched = scope.catalog.present().all_defined::<D>(scope.database).count();
        shardforge_base::budget::search(searched);
        if let NameResolver::Stored(resolved) = &self.resolver {
            return Vec::from_iter(
                resolved.object(mention).and_then(|oid| scope.catalog.defined(oid)),
            );
        }
        let mut all = find(scope);
        if let NameResolver::New { definer: Definer { routines: Some(visible), .. }, .. } =
            &self.resolver
        {
            all.retain(|object| visible.contains(&object.summary().address.oid()));
        }
        all
    }

    fn visible_operators(&self, op: &str, mention: &Mention) -> Vec<&'a Rc<OperatorDescriptor>> {
        self.visible(mention, |scope| scope.operators(&operator_name(op, mention.position)))
    }

    /// Returns the user-defined operator for some types, unless a built-in one fits as well.
    /// `mention` is the key under which a stored text has recorded its operator. Also returns `None` if the choice is ambiguous.
    fn operator_for(
        &self,
        op: &str,
        operands: &[&Typed],
        mention: &Mention,
    ) -> Option<Rc<OperatorDescriptor>> {
        let mut operators = self.visible_operators(op, mention);
        // A row without a name fits many types, but has a built-in comparison. PostgreSQL's comparisons hide others with their types.
        if !self.resolver.is_stored() {
            let is_unnamed = |operand: &&Typed| match &operand.ty {
                DataType::Row(row) => row.oid == 0,
                ty => *ty == DataType::Record,
            };
            let has_fields = operands.iter().any(is_unnamed) && comparison(op).is_some();
            operators.retain(|operator| !has_fields && !is_reserved_operator(op, operator));
        }
        // An operator for domains wins only if the operands have exactly its types.
        let typed = operands.iter().find(|operand| operand.ty != DataType::Unknown);
        let oids = || {
            operands.iter().map(|operand| {
                typed.filter(|_| operand.ty == DataType::Unknown).unwrap_or(operand).declared_oid()
            })
        };
        if let Some(exact) = operators
            .iter()
            .find(|operator| 0 < operator.count_domains() && operator.declared_oids().eq(oids()))
        {
            return Some(Rc::clone(exact));
        }
        operators.sort_by_key(|operator| operator.count_domains());
        let types = &Vec::from_iter(operands.iter().map(|operand| operand.ty.clone()))[..];
        let candidates = operators.iter().filter_map(|operator| {
            let declared = operator.operands.iter().map(|operand| operand.ty.clone()).collect();
            let candidate = candidate(declared, types, 'v', || operator.result.ty.clone())?;
            let domains = (0..types.len()).filter(|at| operator.operands[*at].domain.is_some());
            Some(Candidate {
                operator: Some(operator.oid),
                domains: domains.collect(),
                ..candidate
            })
        });
        // A built-in operator hides one with the same types.
        let candidates = candidates.filter(|candidate| {
            let is_same =
                |oids: &[u32]| candidate.args.iter().map(DataType::oid).eq(oids.iter().copied());
            let mut built_in = functions::operators(op).iter().map(|operator| operator.function);
            self.resolver.is_stored()
                || !built_in.any(|def| is_same(def.args) && self.sees(def.oid, None))
        });
        // For an exact match, an operand without a type is assumed to have the type of the other one.
        let known = types.iter().find(|ty| **ty != DataType::Unknown).unwrap_or(&DataType::Unknown);
        let assumed: Vec<_> = types
            .iter()
            .map(|ty| if *ty == DataType::Unknown { known } else { ty }.clone())
            .collect();
        // Only an operator for exactly these types replaces a comparison or a pattern.
        let is_special = has_no_overloads(op, types);
        let is_exact = |candidate: &Candidate| {
            candidate.args.iter().map(DataType::oid).eq(assumed.iter().map(DataType::oid))
                && candidate.domains.is_empty()
        };
        let mut all: Vec<_> =
            candidates.filter(|candidate| !is_special || is_exact(candidate)).collect();
        if !all.is_empty()
            && !self.resolver.is_stored()
            && let Choice::One(built_in) =
                registry::choose_operator(op, types, |oid| self.sees(oid, None))
        {
            all.insert(0, *built_in);
        }
        let Choice::One(chosen) = registry::choose(all, types, &assumed) else { return None };
        operators.into_iter().find(|operator| Some(operator.oid) == chosen.operator).cloned()
    }

    /// Binds a user-defined operator. Returns `None` if none applies.
    pub(super) fn defined_operator(
        &mut self,
        op: &str,
        operands: &[&Typed],
        position: u32,
    ) -> Result<Option<Typed>, SqlError> {
        if !self.has_operators() {
            return Ok(None);
        }
        self.operator_call(op, operands, written(op, position))
    }

    /// Returns the user-defined operator that a stored text has at a position, with or without its symbol.
    pub(super) fn recorded_operator(
        &self,
        op: &str,
        operands: &[&Typed],
        position: u32,
    ) -> Option<Rc<OperatorDescriptor>> {
        let unwritten = operands.try_into().ok().map(|both| implied(op, both, position));
        let mut mentions =
            [written(op, position)].into_iter().chain(unwritten).filter(|_| self.has_operators());
        mentions.find_map(|mention| self.operator_for(op, operands, &mention))
    }

    /// Whether [`Self::implied_operator`] finds an operator.
    pub(super) fn implies_operator(&self, op: &str, operands: [&Typed; 2], position: u32) -> bool {
        self.has_operators()
            && self.operator_for(op, &operands, &implied(op, operands, position)).is_some()
    }

    /// Binds a user-defined comparison for a clause such as IN, BETWEEN or CASE. Returns `None` if none applies.
    pub(super) fn implied_operator(
        &mut self,
        op: &str,
        operands: [&Typed; 2],
        position: u32,
    ) -> Result<Option<Typed>, SqlError> {
        if !self.has_operators() {
            return Ok(None);
        }
        let value = self.operator_call(op, &operands, implied(op, operands, position))?;
        value.map(|test| self.boolean(test, "a comparison")).transpose()
    }

    /// Binds one of the comparisons of IN or BETWEEN. A definition records its operator under its number, to show it.
    pub(super) fn numbered_comparison(
        &mut self,
        number: usize,
        op: &str,
        compare: CompareOp,
        [left, right]: [Typed; 2],
        position: u32,
    ) -> Result<Expr, SqlError> {
        let operands = [&left, &right];
        if matches!(self.resolver, NameResolver::New { .. })
            && self.has_operators()
            && !operands.into_iter().all(super::row::is_constructor)
            && let Some(operator) =
                self.operator_for(op, &operands, &implied(op, operands, position))
        {
            self.record_object(MentionKind::Comparison(number).at(position), operator.oid);
        }
        Ok(self.compare(op, compare, left, right, position)?.expr)
    }

    /// Returns the symbol of an operator.
    #[inline]
    pub(super) fn symbol<'o>(&self, op: &'o str, position: u32) -> &'o str {
        if 2 < op.len() && op.contains('.') { self.qualified_symbol(op, position) } else { op }
    }

    /// Returns the name of an operator with a schema. It keeps the schema if a user has defined such an operator.
    #[cold]
    fn qualified_symbol<'o>(&self, op: &'o str, position: u32) -> &'o str {
        let is_defined = !self.visible_operators(op, &written(op, position)).is_empty();
        if is_defined { op } else { self.without_extension_schema(op) }
    }

    /// Binds the user-defined operator for some operands, and records it.
    fn operator_call(
        &mut self,
        op: &str,
        operands: &[&Typed],
        mention: Mention,
    ) -> Result<Option<Typed>, SqlError> {
        let Some(operator) = self.operator_for(op, operands, &mention) else { return Ok(None) };
        let position = mention.position;
        self.require_schema(&operator_name(op, position), &operator.schema)?;
        self.record_object(mention, operator.oid);
        // The operands are copied below, so their size counts against the statement's budget.
        shardforge_base::budget::steps(
            operands
                .iter()
                .map(|operand| {
                    let mut nodes = 0;
                    operand.expr.walk(&mut |_| nodes += 1);
                    nodes
                })
                .sum(),
        );
        self.function_call(operator.function, operands.iter().copied().cloned().collect(), position)
            .map(Some)
    }

    /// Returns the user-defined cast between two types.
    pub(super) fn cast_for(
        &self,
        from: &DataType,
        to: &DataType,
        context: CastContext,
    ) -> Option<&'a Rc<CastDescriptor>> {
        if !self.has_operators() {
            return None;
        }
        // As in PostgreSQL, a cast from or to a domain never applies.
        let types = [from.oid(), to.oid()];
        let mention = MentionKind::Cast(types).at(0);
        let all = self.visible(&mention, |scope| scope.catalog.casts(scope.database).collect());
        all.into_iter().find(|cast| cast.context <= context && cast.declared_oids() == types)
    }

    /// Whether a user has defined a cast to a type of a user.
    pub(super) fn is_cast_target(&self, ty: &DataType) -> bool {
        let Some(scope) = self.names.scope().filter(|_| ty.user_oid().is_some()) else {
            return false;
        };
        scope.catalog.casts(scope.database).any(|cast| cast.target.ty == *ty)
    }

    /// Applies a cast that [`Self::cast_for`] has returned.
    pub(super) fn defined_cast(
        &mut self,
        cast: &CastDescriptor,
        value: Typed,
        to: &DataType,
        context: CastContext,
    ) -> Result<Typed, SqlError> {
        self.record_object(MentionKind::Cast(cast.declared_oids()).at(0), cast.oid);
        let position = value.position;
        let value = match cast.method {
            // WITHOUT FUNCTION: only the type of the value changes.
            CastMethod::Binary => {
                let [source, target] =
                    [&value.ty, to].map(|ty| Expr::constant(Datum::Oid(ty.oid())));
                let args = vec![value.expr, source, target];
                let ty = to.without_modifier();
                Typed::new(
                    Expr::Call { function: FunctionId::RELABEL, args, ty: ty.clone() },
                    ty,
                    position,
                )
            }
            // WITH FUNCTION: the function may also take the type modifier, and whether the cast is explicit.
            CastMethod::Function(function) => {
                let routine = self.names.scope().and_then(|scope| scope.catalog.routine(function));
                let built_in =
                    || functions::by_id(FunctionId(function)).map_or(1, |def| def.args.len());
                let further =
                    [Datum::Int4(to.typmod()), Datum::Bool(context == CastContext::Explicit)].map(
                        |argument| {
                            Typed::new(
                                Expr::constant(argument.clone()),
                                argument.natural_type(),
                                position,
                            )
                        },
                    );
                let args = [value]
                    .into_iter()
                    .chain(further)
                    .take(routine.map_or_else(built_in, |routine| routine.inputs().count()));
                self.function_call(function, args.collect(), position)?
            }
            // WITH INOUT: the value is converted through its text.
            CastMethod::Text => cast_to(
                cast_to(value, &DataType::Text, CastContext::Explicit)?,
                &to.without_modifier(),
                CastContext::Explicit,
            )?,
        };
        if value.ty == *to { Ok(value) } else { cast_to(value, to, context) }
    }
}
