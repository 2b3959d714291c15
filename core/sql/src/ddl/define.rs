//! CREATE AGGREGATE, CREATE OPERATOR and CREATE CAST.

use std::sync::Arc;

use super::routine_rules::invalid;
use super::{permit, routine};
use crate::context::execution::ExecContext;
use crate::execute::evaluator::Evaluator;
use crate::execute::planned::PlanFacts;
use shardforge_base::auth::privilege;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{DefineRoutine, RoutineKind};
use shardforge_planner::bind::{
    bind_function, check_determined, find_function, is_generic, resolve_reference, rules_of,
};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_planner::catalog::routine_form::{
    AggregateSteps, ESTIMATORS, OperatorHints, RoutineForm,
};
use shardforge_planner::catalog::snapshot::PG_CATALOG;
use shardforge_value::datum::Datum;
use shardforge_value::expr::cast;
use shardforge_value::types::enums::EnumType;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::{CastContext, DataType, cast_context};

pub(super) async fn create(define: &DefineRoutine, context: &ExecContext) -> Result<(), SqlError> {
    let schema = match define.kind {
        RoutineKind::Cast => PG_CATALOG.to_owned(),
        _ => routine::schema_for(&define.routine, context).await?,
    };
    let mut new = routine::described(&define.routine, schema, context).await?;
    let facts = PlanFacts::of(context).await?;
    // PostgreSQL ignores such a cast.
    if define.kind == RoutineKind::Cast && 0 < new.count_domains() {
        return Err(SqlError::unsupported("a domain in a cast"));
    }
    if define
        .types
        .iter()
        .any(|(key, ty)| key.ends_with("stype") && rules_of(ty, &facts).domain.is_some())
    {
        return Err(SqlError::unsupported("a domain as the state of an aggregate"));
    }
    let parts =
        Parts { define, new: &new, inputs: new.signature().cloned().collect(), facts, context };
    let (form, returns) = match define.kind {
        RoutineKind::Operator => parts.operator()?,
        RoutineKind::Cast => parts.cast()?,
        _ => parts.aggregate()?,
    };
    context.named_objects.borrow_mut().extend(form.uses());
    let last = match &form {
        RoutineForm::Aggregate(steps, _) => steps.finish,
        RoutineForm::Operator(function, _) => Some(*function),
        _ => None, // a cast
    };
    new.domain = last.and_then(|oid| parts.facts.catalog.routine(oid)?.domain);
    (new.form, new.returns) = (form, returns);
    routine::store(new, define.routine.or_replace, context).await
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
        let (samples, catalog) = (Vec::from_iter(types.iter().map(sample)), &self.facts.catalog);
        if let Some(ty) = samples.iter().find(|ty| is_generic(ty)) {
            return Err(SqlError::unsupported(format!("type {ty} in this place")));
        }
        // The state of an aggregate precedes its inputs.
        let mut domains = vec![None; usize::from(key != "function")];
        domains.extend(self.new.inputs().map(|own| own.domain));
        let Some(found) = find_function(name, (&samples, &domains), &self.facts) else {
            let types = Vec::from_iter(types.iter().map(DataType::base_name)).join(", ");
            return Err(SqlError::new(
                sqlstate::UNDEFINED_FUNCTION,
                format!("function {name}({types}) does not exist"),
            ));
        };
        if let Some(own) = catalog.routine(found) {
            permit::authorize_schema(self.context, catalog, &own.schema, privilege::USAGE)?;
            self.context.authorize(catalog, Operation::Whole(privilege::EXECUTE), found)?;
        }
        let (_, returns) = bind_function(found, &samples, &self.facts)?;
        let generic = [oid::ANYELEMENT, oid::ANYARRAY, oid::ANYCOMPATIBLE, oid::ANYCOMPATIBLEARRAY];
        let mut generic = generic.into_iter().filter_map(|own| DataType::from_oid(own, -1));
        Ok(Some((found, generic.find(|ty| sample(ty) == returns).unwrap_or(returns))))
    }

    /// Returns an attribute as a value of a type.
    fn value(&self, key: &str, ty: &DataType) -> Result<Datum, SqlError> {
        let Some(text) = self.define.texts.get(key) else { return Ok(Datum::Null) };
        Evaluator::of(self.context)
            .with(|context| cast(&Datum::text(text), &DataType::Unknown, ty, false, context))
    }

    fn flag(&self, key: &str) -> Result<bool, SqlError> {
        Ok(self.value(key, &DataType::Bool)? == Datum::Bool(true))
    }

    fn aggregate(&self) -> Result<(RoutineForm, DataType), SqlError> {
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
        if let Some((_, other)) = moving.as_ref().filter(|own| own.1 != returns) {
            return Err(invalid(format!(
                "moving-aggregate implementation returns type {other}, but plain implementation returns type {returns}"
            )));
        }
        Ok((RoutineForm::Aggregate(plain, moving.map(|own| own.0)), returns))
    }

    /// Returns the steps whose attributes begin with `prefix`, and the type of their result.
    fn steps(&self, prefix: &str) -> Result<(Box<AggregateSteps>, DataType), SqlError> {
        let (key, catalog) = (|name: &str| format!("{prefix}{name}"), &self.facts.catalog);
        let missing = |name: &str| invalid(format!("aggregate {prefix}{name} must be specified"));
        let state = self.define.types.get(&key("stype")).ok_or_else(|| missing("stype"))?;
        let state = resolve_reference(state, &self.facts)?.without_modifier();
        check_determined(&state, self.new, "transition")?;
        if state.is_pseudo() && !is_generic(&state) && !matches!(state, DataType::Row(_)) {
            return Err(invalid(format!("aggregate transition data type cannot be {state}")));
        }
        let next_state =
            |key: &str, what: &str, types: &[DataType]| match self.function(key, types)? {
                Some((_, ty)) if sample(&ty).oid() != sample(&state).oid() => {
                    let message = format!(
                        "return type of {what} function {} is not {state}",
                        self.define.names[key]
                    );
                    Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message))
                }
                found => Ok(found.map(|own| own.0)),
            };
        let types = [std::slice::from_ref(&state), &self.inputs[..]].concat();
        let transition =
            next_state(&key("sfunc"), "transition", &types)?.ok_or_else(|| missing("sfunc"))?;
        let shortcut = match prefix {
            "" => next_state("combinefunc", "combine", &[state.clone(), state.clone()])?,
            _ => Some(
                next_state("minvfunc", "inverse transition", &types)?
                    .ok_or_else(|| missing("invfunc"))?,
            ),
        };
        if !prefix.is_empty()
            && shortcut.is_some_and(|own| catalog.is_strict(own) != catalog.is_strict(transition))
        {
            return Err(invalid(
                "strictness of aggregate's forward and inverse transition functions must match",
            ));
        }
        let initial = self.define.texts.get(&key("initcond")).cloned();
        if initial.is_none()
            && catalog.is_strict(transition)
            && !self
                .inputs
                .first()
                .is_some_and(|ty| *ty == state || ty.is_string() && state.is_string())
        {
            return Err(invalid(
                "must not omit initial value when transition function is strict and transition type is not compatible with input type",
            ));
        }
        if !is_generic(&state) {
            self.value(&key("initcond"), &state)?;
        }
        let has_extra = self.flag(&key("finalfunc_extra"))?;
        let (finish, returns) = self
            .function(&key("finalfunc"), if has_extra { &types[..] } else { &types[..1] })?
            .unzip();
        let (hints, state_uses) = (self.hints(prefix)?, state.user_oid());
        let steps = AggregateSteps {
            transition,
            state: state.oid(),
            state_uses,
            initial,
            finish,
            has_extra,
            shortcut,
            hints,
        };
        Ok((Box::new(steps), returns.unwrap_or(state)))
    }

    fn hints(&self, prefix: &str) -> Result<(char, i32), SqlError> {
        let key = format!("{prefix}finalfunc_modify");
        let modify =
            match self.define.texts.get(&key).map(|own| own.to_ascii_lowercase()).as_deref() {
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

    fn operator(&self) -> Result<(RoutineForm, DataType), SqlError> {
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
        let estimator = |key: &str| {
            names.get(key).map_or(Ok(0), |name| {
                let found = ESTIMATORS.into_iter().find(|own| own.1 == name.name().text);
                found
                    .map(|own| own.0)
                    .ok_or_else(|| SqlError::unsupported(format!("the estimator {name}")))
            })
        };
        let hints = OperatorHints {
            related: ["commutator", "negator"]
                .map(|key| names.get(key).map(|own| own.name().text.clone())),
            estimators: [estimator("restrict")?, estimator("join")?],
            joins: [self.flag("hashes")?, self.flag("merges")?],
        };
        Ok((RoutineForm::Operator(function, Box::new(hints)), returns))
    }

    /// A cast applies to all statements of its database. So the role must own one of its types.
    fn cast(&self) -> Result<(RoutineForm, DataType), SqlError> {
        let (from, to, catalog) = (&self.inputs[0], &self.inputs[1], &self.facts.catalog);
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
            && !self.inputs.iter().filter_map(DataType::user_oid).any(is_owned)
        {
            return Err(self.context.denied(format!("must be owner of type {from} or type {to}")));
        }
        if from == to {
            return refused("source data type and target data type are the same");
        }
        if cast_context(from, to).is_some()
            || catalog
                .operators(self.new.database)
                .any(|own| own.kind() == "cast" && own.signature().eq([from, to]))
        {
            return Err(SqlError::new(
                sqlstate::DUPLICATE_OBJECT,
                format!("cast from type {from} to type {to} already exists"),
            ));
        }
        let is_same = |one: &DataType, other: &DataType| {
            one.oid() == other.oid()
                || [one, other].iter().all(|ty| matches!(ty, DataType::Text | DataType::Varchar(_)))
        };
        let argument = self
            .define
            .types
            .get("argument")
            .map_or(Ok(from.clone()), |ty| resolve_reference(ty, &self.facts))?;
        if !is_same(&argument, from) {
            return refused(
                "argument of cast function must match or be binary-coercible from source data type",
            );
        }
        let (function, returns) = self.function("function", &[argument])?.unzip();
        if returns.is_some_and(|ty| !is_same(&ty, to)) {
            return refused(
                "return data type of cast function must match or be binary-coercible to target data type",
            );
        }
        let context = match self.define.texts.get("context").map(String::as_str) {
            Some("i") => CastContext::Implicit,
            Some(_) => CastContext::Assignment,
            None => CastContext::Explicit,
        };
        Ok((RoutineForm::Cast(function, context), to.clone()))
    }
}
