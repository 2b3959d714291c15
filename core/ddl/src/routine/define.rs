//! CREATE AGGREGATE, CREATE and ALTER OPERATOR, and CREATE CAST.

use std::sync::Arc;

use crate::common::defined;
use crate::routine::routine_rules::invalid;
use crate::routine::{create_routine, function};
use crate::security::authorizer;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{
    DefineRoutine, Name, ObjectName, ParameterMode, RoutineKind, RoutineName,
};
use shardforge_planner::bind::{
    bind_function, check_determined, find_function, is_generic, resolve_reference, rules_of,
};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::cast::{CastDescriptor, CastMethod};
use shardforge_planner::catalog::defined::DeclaredType;
use shardforge_planner::catalog::operator::{ESTIMATORS, OperatorDescriptor, OperatorHints};
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::routine_form::{AggregateClauses, AggregateSteps, RoutineForm};
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_value::datum::Datum;
use shardforge_value::expr::cast;
use shardforge_value::functions::{self, FunctionId, Volatility};
use shardforge_value::types::enums::EnumType;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, cast_context};

pub(crate) async fn create(define: &DefineRoutine, context: &ExecContext) -> Result<(), SqlError> {
    context.open.change_catalog()?;
    let schema = match define.kind {
        RoutineKind::Cast => PG_CATALOG.to_owned(),
        _ => create_routine::schema_for(&define.routine, context).await?,
    };
    // All three are declared like a routine, so its code resolves and checks their types.
    let new = function::described(&define.routine, schema, context).await?;
    let facts = PlanFacts::of(context).await?;
    let parts =
        Parts { define, new: &new, inputs: new.signature().cloned().collect(), facts, context };
    match define.kind {
        RoutineKind::Operator => defined::insert(&parts.operator()?, context).await,
        RoutineKind::Cast => defined::insert(&parts.cast()?, context).await,
        _ => function::store(parts.aggregate()?, define.routine.or_replace, context).await,
    }
}

/// ALTER OPERATOR … SET.
pub(crate) async fn change(
    name: &RoutineName,
    attributes: &[(Name, Option<ObjectName>)],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Some(locked) = defined::lock_named::<OperatorDescriptor>(name, context).await? else {
        return Ok(());
    };
    let mut new = (*locked.value).clone();
    for (key, function) in attributes {
        new.hints.estimators[usize::from(key.text == "join")] =
            estimator(&key.text, function.as_ref(), &new.result.ty)?;
    }
    defined::replace(&locked, &new, context).await
}

/// Returns the OID of RESTRICT or JOIN for an operator with a type of result, or 0.
fn estimator(key: &str, name: Option<&ObjectName>, returns: &DataType) -> Result<u32, SqlError> {
    let Some(name) = name else { return Ok(0) };
    let (what, types) =
        if key == "join" { (key, "smallint, internal") } else { ("restriction", "integer") };
    match ESTIMATORS.into_iter().find(|candidate| {
        candidate.1 == name.name().text && candidate.1.contains("join") == (key == "join")
    }) {
        Some((oid, _)) if *returns == DataType::Bool => Ok(oid),
        Some(_) => Err(invalid(format!("only boolean operators can have {what} selectivity"))),
        None => Err(SqlError::new(
            sqlstate::UNDEFINED_FUNCTION,
            format!("function {name}(internal, oid, internal, {types}) does not exist"),
        )),
    }
}

/// Returns a type that stands for a polymorphic one while functions are searched. Only polymorphic parameters accept it.
fn sample(ty: &DataType) -> DataType {
    let element = |oid| {
        DataType::Enum(Arc::new(EnumType { array_oid: oid + 1, ..EnumType::unresolved(oid) }))
    };
    match ty.oid() {
        oid::ANYELEMENT | oid::ANYENUM | oid::ANYNONARRAY => element(u32::MAX - 1),
        oid::ANYARRAY => DataType::array_of(element(u32::MAX - 1)),
        oid::ANYCOMPATIBLE | oid::ANYCOMPATIBLENONARRAY => element(u32::MAX - 3),
        oid::ANYCOMPATIBLEARRAY => DataType::array_of(element(u32::MAX - 3)),
        _ => ty.clone(),
    }
}

/// Resolves the attributes of a definition.
struct Parts<'a> {
    define: &'a DefineRoutine,
    new: &'a RoutineDescriptor,
    inputs: Vec<DataType>,
    facts: PlanFacts,
    context: &'a ExecContext,
}

impl Parts<'_> {
    /// Returns the OID and the result type of the function in an attribute. The role needs the privilege to call it.
    fn function(&self, key: &str, types: &[DataType]) -> Result<Option<(u32, DataType)>, SqlError> {
        let Some(name) = self.define.names.get(key) else { return Ok(None) };
        let samples = Vec::from_iter(types.iter().map(sample));
        let catalog = &self.facts.catalog;
        if let Some(ty) = samples.iter().find(|ty| is_generic(ty)) {
            return Err(SqlError::unsupported(format!("type {ty} in this place")));
        }
        // The state of an aggregate precedes its inputs.
        let state = self.state_domain(if key.starts_with('m') { "m" } else { "" });
        let mut domains =
            vec![state; usize::from(key != "function") + usize::from(key == "combinefunc")];
        let direct = self.define.direct.filter(|_| !key.ends_with("finalfunc")).unwrap_or(0);
        domains.extend(self.new.inputs().skip(direct).map(|parameter| parameter.domain));
        let Some(found) = find_function(name, &samples, &domains, &self.facts) else {
            let types = Vec::from_iter(types.iter().map(DataType::base_name)).join(", ");
            return Err(SqlError::new(
                sqlstate::UNDEFINED_FUNCTION,
                format!("function {name}({types}) does not exist"),
            ));
        };
        if let Some(routine) = catalog.routine(found) {
            authorizer::authorize_schema(self.context, catalog, &routine.schema, privilege::USAGE)?;
            self.context.authorize(catalog, Operation::Whole(privilege::EXECUTE), found)?;
        }
        let (_, returns) = bind_function(found, &samples, &self.facts)?;
        let generic = [oid::ANYELEMENT, oid::ANYARRAY, oid::ANYCOMPATIBLE, oid::ANYCOMPATIBLEARRAY];
        let mut generic =
            generic.into_iter().filter_map(|type_oid| DataType::from_oid(type_oid, -1));
        Ok(Some((found, generic.find(|ty| sample(ty) == returns).unwrap_or(returns))))
    }

    /// Fails with 42501 if an ordinary role puts a volatile built-in function into an operator or a cast. Such a call has no
    /// owner, so it would act with the rights of a confined superuser whose statement does not name it.
    fn authorize_implicit_call(&self, function: Option<u32>) -> Result<(), SqlError> {
        let built_in = function.and_then(|oid| functions::by_id(FunctionId(oid)));
        match built_in.filter(|function| function.volatility == Volatility::Volatile) {
            Some(function) if !self.context.authority(&self.facts.catalog).is_superuser() => {
                let message = format!(
                    "must be superuser to use the volatile function {} in an operator or cast",
                    function.name
                );
                Err(self.context.denied(message).hint("Call it from a function of your own."))
            }
            _ => Ok(()),
        }
    }

    /// Returns an attribute as a value of a type.
    fn value(&self, key: &str, ty: &DataType) -> Result<Datum, SqlError> {
        let Some(text) = self.define.texts.get(key) else { return Ok(Datum::Null) };
        Evaluator::of(self.context)
            .with(|context| cast(&Datum::text(text), &DataType::Unknown, ty, false, context))
    }

    fn state_domain(&self, prefix: &str) -> Option<u32> {
        rules_of(self.define.types.get(&format!("{prefix}stype"))?, &self.facts).domain
    }

    fn clauses(&self, prefix: &str) -> Result<AggregateClauses, SqlError> {
        let direct = self.define.direct;
        let is_hypothetical = self.flag("hypothetical")?;

        // Check the arguments of an ordered-set or hypothetical-set aggregate.
        let (first, ordered) = self.inputs.split_at(direct.unwrap_or(0));
        if direct.is_some()
            && self.new.inputs().any(|parameter| parameter.mode == ParameterMode::Variadic)
        {
            return Err(SqlError::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "a variadic ordered-set aggregate must use VARIADIC type ANY",
            ));
        } else if is_hypothetical && direct.is_none() {
            return Err(invalid("only ordered-set aggregates can be hypothetical"));
        } else if is_hypothetical && !first.ends_with(ordered) {
            return Err(invalid(
                "a hypothetical-set aggregate must have direct arguments matching its aggregated arguments",
            ));
        }

        // Resolve the sort operator for the type of the only argument.
        let sort_operator = match (self.define.names.get("sortop"), &self.inputs[..]) {
            (None, _) => None,
            (Some(name), [ty]) => {
                let schema =
                    name.schema().map(|schema| quote_ident(&schema.text) + ".").unwrap_or_default();
                let ty = shardforge_pg_catalog::spelling(self.context, &self.facts.catalog)
                    .type_name(ty);
                let text = format!("{schema}{}({ty},{ty})", name.name());
                Some(
                    shardforge_pg_catalog::find_signature(self.context, oid::REGOPERATOR, &text)?
                        .get()?,
                )
            }
            _ => {
                return Err(invalid(
                    "sort operator can only be specified for single-argument aggregates",
                ));
            }
        };
        Ok(AggregateClauses {
            direct,
            is_hypothetical,
            state_domain: self.state_domain(prefix),
            sort_operator,
        })
    }

    /// Returns the OID of a function that computes the next state.
    fn step(
        &self,
        key: &str,
        what: &str,
        types: &[DataType],
        domain: Option<u32>,
    ) -> Result<Option<u32>, SqlError> {
        let Some((oid, ty)) = self.function(key, types)? else { return Ok(None) };
        let state = &types[0];
        let catalog = &self.facts.catalog;
        if sample(&ty).oid() == sample(state).oid()
            && (domain.is_none()
                || domain == catalog.routine(oid).and_then(|routine| routine.domain))
        {
            return Ok(Some(oid));
        }
        let state = domain
            .and_then(|domain_oid| catalog.type_by_oid(domain_oid))
            .map_or(state.name(), |user_type| user_type.descriptor.definition.shown());
        let message =
            format!("return type of {what} function {} is not {state}", self.define.names[key]);
        Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
    }

    fn flag(&self, key: &str) -> Result<bool, SqlError> {
        Ok(self.value(key, &DataType::Bool)? == Datum::Bool(true))
    }

    /// Returns the domain of the result of a function.
    fn result_domain(&self, function: u32) -> Option<u32> {
        self.facts.catalog.routine(function)?.domain
    }

    fn aggregate(&self) -> Result<RoutineDescriptor, SqlError> {
        let (plain, returns) = self.steps("")?;
        let keys = self
            .define
            .names
            .keys()
            .chain(self.define.types.keys())
            .chain(self.define.texts.keys());
        let moving = keys
            .into_iter()
            .any(|key| key.starts_with('m'))
            .then(|| self.steps("m"))
            .transpose()?;
        if let Some((_, other)) = moving.as_ref().filter(|moving_steps| moving_steps.1 != returns) {
            return Err(invalid(format!(
                "moving-aggregate implementation returns type {other}, but plain implementation returns type {returns}"
            )));
        }
        let domain = plain.finish.map_or(plain.clauses.state_domain, |oid| self.result_domain(oid));
        let form = RoutineForm::Aggregate(plain, moving.map(|moving_steps| moving_steps.0));
        Ok(RoutineDescriptor { form, returns, domain, ..self.new.clone() })
    }

    /// Returns the steps whose attributes begin with `prefix`, and the type of their result.
    fn steps(&self, prefix: &str) -> Result<(Box<AggregateSteps>, DataType), SqlError> {
        let key = |name: &str| format!("{prefix}{name}");
        let catalog = &self.facts.catalog;
        let missing = |name: &str| invalid(format!("aggregate {prefix}{name} must be specified"));

        // Resolve the type of the state.
        let state = self.define.types.get(&key("stype")).ok_or_else(|| missing("stype"))?;
        let state = resolve_reference(state, &self.facts)?.without_modifier();
        check_determined(&state, self.new, "transition")?;
        if state.is_pseudo() && !is_generic(&state) && !matches!(state, DataType::Row(_)) {
            return Err(invalid(format!("aggregate transition data type cannot be {state}")));
        }
        let clauses = self.clauses(prefix)?;
        let direct = self.define.direct.unwrap_or(0);
        let next_state = |key: &str, what: &str, types: &[DataType]| {
            self.step(key, what, types, clauses.state_domain)
        };

        // The transition function takes the state and the aggregated arguments, but not the direct ones.
        let [all, types] =
            [0, direct].map(|at| [std::slice::from_ref(&state), &self.inputs[at..]].concat());
        let transition =
            next_state(&key("sfunc"), "transition", &types)?.ok_or_else(|| missing("sfunc"))?;

        // A plain aggregate may have a combine function. A moving one needs an inverse transition function.
        let shortcut = match prefix {
            "" => next_state("combinefunc", "combine", &[state.clone(), state.clone()])?,
            _ => Some(
                next_state("minvfunc", "inverse transition", &types)?
                    .ok_or_else(|| missing("invfunc"))?,
            ),
        };
        if !prefix.is_empty()
            && shortcut
                .is_some_and(|inverse| catalog.is_strict(inverse) != catalog.is_strict(transition))
        {
            return Err(invalid(
                "strictness of aggregate's forward and inverse transition functions must match",
            ));
        }

        // Without an initial value, a strict transition function takes the first input as its state.
        let initial = self.define.texts.get(&key("initcond")).cloned();
        if initial.is_none()
            && catalog.is_strict(transition)
            && !types.get(1).is_some_and(|ty| *ty == state || ty.is_string() && state.is_string())
        {
            return Err(invalid(
                "must not omit initial value when transition function is strict and transition type is not compatible with input type",
            ));
        }
        if !is_generic(&state) {
            self.value(&key("initcond"), &state)?;
        }

        // The final function takes the state and the direct arguments, or all arguments with FINALFUNC_EXTRA.
        let has_extra = self.flag(&key("finalfunc_extra"))?;
        let (finish, returns) = self
            .function(&key("finalfunc"), if has_extra { &all[..] } else { &all[..=direct] })?
            .unzip();
        let hints = self.hints(prefix)?;
        let state_uses = clauses.state_domain.or(state.user_oid());
        let steps = AggregateSteps {
            transition,
            state: state.oid(),
            state_uses,
            initial,
            finish,
            has_extra,
            shortcut,
            hints,
            clauses,
        };
        Ok((Box::new(steps), returns.unwrap_or(state)))
    }

    fn hints(&self, prefix: &str) -> Result<(char, i32), SqlError> {
        let key = format!("{prefix}finalfunc_modify");
        let modify =
            match self.define.texts.get(&key).map(|text| text.to_ascii_lowercase()).as_deref() {
                None if self.define.direct.is_some() => 'w',
                None | Some("read_only") => 'r',
                Some("shareable") => 's',
                Some("read_write") => 'w',
                Some(_) => {
                    return Err(SqlError::new(
                        sqlstate::SYNTAX_ERROR,
                        format!("parameter \"{key}\" must be READ_ONLY, SHAREABLE, or READ_WRITE"),
                    ));
                }
            };
        Ok((
            modify,
            self.value(&format!("{prefix}sspace"), &DataType::Int4)?.as_i64().unwrap_or(0) as i32,
        ))
    }

    fn operator(&self) -> Result<OperatorDescriptor, SqlError> {
        let names = &self.define.names;
        if self.inputs.is_empty() {
            return Err(invalid("operator argument types must be specified"));
        }
        if !self.define.types.contains_key("rightarg") {
            return Err(invalid("operator right argument type must be specified")
                .detail("Postfix operators are not supported."));
        }
        let (function, returns) = self
            .function("function", &self.inputs)?
            .ok_or_else(|| invalid("operator function must be specified"))?;
        self.authorize_implicit_call(Some(function))?;
        let estimator = |key: &str| estimator(key, names.get(key), &returns);
        let hints = OperatorHints {
            related: ["commutator", "negator"]
                .map(|key| names.get(key).map(|operator_name| operator_name.name().text.clone())),
            estimators: [estimator("restrict")?, estimator("join")?],
            joins: [self.flag("hashes")?, self.flag("merges")?],
        };
        Ok(OperatorDescriptor {
            oid: self.new.oid,
            database: self.new.database,
            schema: self.new.schema.clone(),
            name: self.new.name.clone(),
            owner: self.new.owner,
            operands: self.new.inputs().map(|input| input.declared_type()).collect(),
            result: DeclaredType { ty: returns, domain: self.result_domain(function) },
            function,
            hints,
        })
    }

    /// A cast applies to all statements of its database. So the role must own one of its types.
    fn cast(&self) -> Result<CastDescriptor, SqlError> {
        let from = &self.inputs[0];
        let to = &self.inputs[1];
        let catalog = &self.facts.catalog;
        let refused =
            |message: &str| Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
        if let Some(ty) = self.inputs.iter().find(|ty| {
            **ty == DataType::Unknown || ty.is_pseudo() && !matches!(ty, DataType::Row(_))
        }) {
            return Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("data type {ty} is a pseudo-type"),
            ));
        }
        let is_owned = |oid| self.context.authorize(catalog, Operation::Own, oid).is_ok();
        if !self.context.authority(catalog).is_superuser()
            && !self
                .new
                .inputs()
                .filter_map(|parameter| parameter.domain.or(parameter.ty.user_oid()))
                .any(is_owned)
        {
            return Err(self.context.denied(format!("must be owner of type {from} or type {to}")));
        }

        // As in PostgreSQL, a cast from or to a domain is accepted with a warning.
        let domain = self.new.inputs().position(|parameter| parameter.domain.is_some());
        if let Some(side) = domain.map(|at| ["source", "target"][at]) {
            let message = format!("cast will be ignored because the {side} data type is a domain");
            self.context.notice(
                NoticeSeverity::Warning,
                SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message),
            );
        }

        // The types must differ, and have no built-in or user-defined cast yet.
        let [source, target] = [0, 1].map(|at| self.new.parameters[at].declared_type());
        let types = [source.oid(), target.oid()];
        if source.oid() == target.oid() {
            return refused("source data type and target data type are the same");
        }
        if domain.is_none() && cast_context(from, to).is_some()
            || catalog.casts(self.new.database).any(|other| other.declared_oids() == types)
        {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_OBJECT,
                format!("cast from type {from} to type {to} already exists"),
            ));
        }

        // Resolve how the cast converts a value, and in which contexts it applies.
        let method = if self.flag("binary")? {
            self.check_binary(from, to).map(|()| CastMethod::Binary)?
        } else {
            self.cast_function(from, to)?.map_or(CastMethod::Text, CastMethod::Function)
        };
        let context = match self.define.texts.get("context").map(String::as_str) {
            Some("i") => CastContext::Implicit,
            Some(_) => CastContext::Assignment,
            None => CastContext::Explicit,
        };
        let RoutineDescriptor { oid, database, owner, .. } = *self.new;
        Ok(CastDescriptor { oid, database, owner, source, target, method, context })
    }

    /// Returns the OID of the function of a cast. It can also take the modifier of the result, and whether the cast is explicit.
    fn cast_function(&self, from: &DataType, to: &DataType) -> Result<Option<u32>, SqlError> {
        let refused =
            |message: &str| Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message));
        let is_same = |one: &DataType, other: &DataType| {
            one.oid() == other.oid()
                || [one, other].iter().all(|ty| matches!(ty, DataType::Text | DataType::Varchar(_)))
        };

        // Check the listed argument types. Without a list, the function takes only the source type.
        let given = self
            .define
            .arguments
            .iter()
            .map(|argument| resolve_reference(&argument.ty, &self.facts));
        let mut types = given.collect::<Result<Vec<_>, _>>()?;
        match &types[..] {
            [] => types.push(from.clone()),
            [first, ..] if !is_same(first, from) => {
                return refused(
                    "argument of cast function must match or be binary-coercible from source data type",
                );
            }
            [_] | [_, DataType::Int4] | [_, DataType::Int4, DataType::Bool] => {}
            [_, DataType::Int4, _] => {
                return refused("third argument of cast function must be type boolean");
            }
            [_, _] | [_, _, _] => {
                return refused("second argument of cast function must be type integer");
            }
            _ => return refused("cast function must take one to three arguments"),
        }

        // The function must return the target type.
        let (function, returns) = self.function("function", &types)?.unzip();
        self.authorize_implicit_call(function)?;
        if returns.is_some_and(|ty| !is_same(&ty, to)) {
            return refused(
                "return data type of cast function must match or be binary-coercible to target data type",
            );
        }
        Ok(function)
    }

    /// Checks a cast WITHOUT FUNCTION. It reads the binary format of one type as that of the other.
    fn check_binary(&self, from: &DataType, to: &DataType) -> Result<(), SqlError> {
        if !self.context.authority(&self.facts.catalog).is_superuser() {
            return Err(self.context.denied("must be superuser to create a cast WITHOUT FUNCTION"));
        }
        let has = |category| from.category() == category || to.category() == category;
        // PostgreSQL holds these types in their binary format.
        let is_plain = |ty: &DataType| {
            matches!(ty.len(), 1 | 2 | 4 | 8) && ty.oid() != oid::MACADDR8
                || matches!(
                    ty.oid(),
                    oid::TEXT | oid::VARCHAR | oid::BPCHAR | oid::BYTEA | oid::JSON | oid::XML
                )
        };
        let message = if from.len() != to.len() || has(b'C') {
            "source and target data types are not physically compatible"
        } else if has(b'E') {
            "enum data types are not binary-compatible"
        } else if has(b'A') {
            "array data types are not binary-compatible"
        } else if 0 < self.new.count_domains() {
            "domain data types must not be marked binary-compatible"
        } else if is_plain(from) && is_plain(to) {
            return Ok(());
        } else {
            return Err(SqlError::unsupported(format!(
                "a cast from {from} to {to} WITHOUT FUNCTION"
            ))
            .hint("Use WITH INOUT."));
        };
        Err(SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message))
    }
}
