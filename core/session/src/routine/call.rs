//! Entry points: calls of routines, DO blocks, and the checks of domains.

use super::frame::{CallFrame, CompiledCode};
use super::open_query::RowDemand;
use shardforge_base::auth::privilege;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::constraints::check_order;
use shardforge_execute::evaluator::Evaluator;
use shardforge_execute::run::StackChecked;
use shardforge_parser::ast::{Query, Statement};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::objects::TREE_BYTES_PER_BYTE;

use shardforge_parser::plpgsql::program::RoutineCode;
use shardforge_parser::plpgsql::{parse_plpgsql, parse_sql, parse_standard, sql_code};
use shardforge_planner::bind::{
    DEFAULT_CALL, Names, StoredKind, bind_default, bind_parameter_default, bind_stored, restricted,
};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::objects::{
    DomainDefinition, TypeDescriptor, TypeRules, TypeShape,
};
use shardforge_planner::catalog::routine::{RoutineDescriptor, RoutineParameter};
use shardforge_planner::catalog::routine_form::RoutineForm;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{Expr, cast};
use shardforge_value::functions::{self, FunctionDef, FunctionId};
use shardforge_value::types::DataType;
use shardforge_value::types::record::{Record, RowType};
use std::rc::Rc;
use std::sync::Arc;

/// Returns the parameters in the order of their numbers. In SQL only the inputs have numbers.
fn variables(routine: &RoutineDescriptor) -> impl Iterator<Item = &RoutineParameter> {
    routine
        .parameters
        .iter()
        .filter(|parameter| routine.options.is_plpgsql || parameter.mode.is_input())
}

/// Parses the code of a routine. `tables` are the variables for the transition tables of a trigger.
pub(super) async fn parse(
    routine: &RoutineDescriptor,
    tables: Vec<String>,
    context: &ExecContext,
) -> Result<RoutineCode, SqlError> {
    let names: Vec<String> = match routine.returns {
        DataType::Trigger => {
            super::trigger::VARIABLES.map(str::to_owned).into_iter().chain(tables).collect()
        }
        _ => variables(routine).map(|parameter| parameter.name.clone()).collect(),
    };
    let parse = match routine.options.is_plpgsql {
        true => parse_plpgsql,
        false if routine.resolved.is_some() => parse_standard,
        false => parse_sql,
    };
    let name = routine.name.clone();
    let parse =
        move |text: &str| parse(text, &name, &names.iter().map(String::as_str).collect::<Vec<_>>());
    context.services.parsed(&routine.options.body, parse).await
}

/// As [`parse`], for a call.
pub(super) async fn parsed(
    routine: &RoutineDescriptor,
    tables: Vec<String>,
    context: &ExecContext,
) -> Result<Rc<CompiledCode>, SqlError> {
    let code = parse(routine, tables, context)
        .await
        .map_err(|error| in_text(error, &routine.options.body))?;
    if let Some(catalog) = context.open.held_catalog() {
        catalog.compiled.borrow_mut().charge(TREE_BYTES_PER_BYTE * routine.options.body.len());
    }
    Ok(CompiledCode::of_routine(code, routine, context))
}

/// Calls a built-in function with the elements of its last argument.
fn spread(
    function: &FunctionDef,
    mut args: Vec<Datum>,
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    match args.pop() {
        Some(Datum::Array(array)) => args.extend(array.items.iter().cloned()),
        _ if function.name == "format" => {} // takes a null array for an empty one
        _ => return Ok(Datum::Null),
    }
    if function.strict && args.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }
    Evaluator::of(context).with(|context| functions::call(function, &args, context))
}

/// Moves the position of an error to QUERY.
pub(super) fn in_text(mut error: SqlError, text: &str) -> SqlError {
    if let Some(position) = error.position.take() {
        error.query = Some((text.to_owned(), position));
    }
    error
}

pub(super) fn find(catalog: &Catalog, oid: u32) -> Result<&Rc<RoutineDescriptor>, SqlError> {
    catalog.routine(oid).ok_or_else(|| {
        SqlError::new(
            sqlstate::UNDEFINED_FUNCTION,
            format!("function with OID {oid} does not exist"),
        )
    })
}

/// Calls the routine with an OID, or checks a value of the domain with this OID, or the fields of a record.
pub(super) async fn call(
    oid: u32,
    mut args: Vec<Datum>,
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;

    // The OID may stand for a default, or be that of a type, of the condition of a policy, or of a built-in function.
    if let (DEFAULT_CALL, [Datum::Oid(object), Datum::Oid(position)]) = (oid, &args[..]) {
        return Box::pin(default_value(*object, *position, context)).await;
    }
    if catalog.routine(oid).is_none()
        && let Some(known) = catalog.type_by_oid(oid)
    {
        let value = args.pop().unwrap_or_default();
        if let TypeShape::Range(_) = known.descriptor.shape {
            return restrict_fields(value, &known.ty, context).await;
        }
        if oid == known.descriptor.definition.array_oid {
            return Box::pin(restrict_elements(&known.descriptor, value, context)).await;
        }
        return Box::pin(restrict(&known.descriptor, &known.descriptor, value, context)).await;
    }
    if oid == DataType::Record.oid() {
        return restrict_fields(args.pop().unwrap_or_default(), &DataType::Record, context).await;
    }
    if catalog.routine(oid).is_none() && catalog.present().security.condition(oid).is_some() {
        return Box::pin(policy_holds(oid, args, context)).await.map(Datum::Bool);
    }
    if catalog.routine(oid).is_none()
        && let Some(function) = functions::by_id(FunctionId(oid))
    {
        return spread(function, args, context);
    }

    // Authorize the call of a routine, and handle the cases that run no body.
    let routine = find(&catalog, oid)?;
    context.authorize(&catalog, Operation::Whole(privilege::EXECUTE), oid)?;
    if let RoutineForm::Aggregate(steps, _) = &routine.form {
        let compute = async |context: &ExecContext| {
            Box::pin(super::aggregate::compute(oid, steps, &args, context)).await
        };
        // Its steps can be built-in functions.
        return match context.role_for_code(&catalog, oid, routine.owner) {
            role @ Some(_) => Box::pin(run_as(role, &catalog, context, compute)).await,
            None => compute(context).await,
        };
    }
    if let (RoutineForm::Constructor, DataType::Range(ty)) = (&routine.form, &routine.returns) {
        return ty.construct(&args);
    }
    if routine.returns == DataType::Trigger {
        let message = "trigger functions can only be called as triggers";
        return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
    }
    if routine.options.strict && args.iter().any(Datum::is_null) {
        return Ok(Datum::Null);
    }

    // Find the actual types and the collation of the call. The code is compiled once for each collation.
    let actual = actual_types(routine, &args);
    let collation = match args.last() {
        Some(Datum::Oid(collation_oid)) if routine.signature().count() < args.len() => {
            Some(*collation_oid)
        }
        _ => None,
    };
    let (values, returns) = typed_values(routine, args, actual.as_deref());
    let compiled = CompiledCode::cached(&catalog, (oid, collation.unwrap_or(0)), async || {
        parsed(routine, Vec::new(), context).await
    })
    .await?;

    // Create the frame. A procedure can end the transaction only if it changes neither the role nor a setting.
    let mut frame =
        CallFrame::new(compiled, values, returns, context)?.with_options(routine, &catalog)?;
    frame.collation = collation;
    let options = &routine.options;
    if options.is_procedure
        && options.is_plpgsql
        && !options.security_definer
        && context.role_for_code(&catalog, oid, routine.owner).is_none()
        && !options.has_settings()
    {
        frame.control = context.nesting.control.take();
    }
    set_rules(&mut frame, routine, actual.as_deref());
    frame.outputs = variables(routine)
        .enumerate()
        .filter(|(_, parameter)| parameter.mode.is_output())
        .map(|(at, _)| at)
        .collect();
    frame.run(context).await
}

/// Returns the types of the parameters and of the result of a polymorphic routine. A further argument contains them.
fn actual_types(routine: &RoutineDescriptor, args: &[Datum]) -> Option<Arc<RowType>> {
    let DataType::Row(all) = args.get(routine.signature().count())?.natural_type().element()?
    else {
        return None;
    };
    Some(all)
}

/// Gives the parameters and the result of a call their domains.
fn set_rules(frame: &mut CallFrame, routine: &RoutineDescriptor, actual: Option<&RowType>) {
    let rules = |at, domain| actual.map_or(TypeRules::of_domain(domain), |all| all.rules_at(at));
    let all = routine
        .parameters
        .iter()
        .enumerate()
        .filter(|(_, parameter)| routine.options.is_plpgsql || parameter.mode.is_input());
    frame
        .slots
        .iter_mut()
        .zip(all)
        .for_each(|(slot, (at, parameter))| slot.rules = rules(at, parameter.domain));
    let result = rules(routine.parameters.len(), routine.domain);
    frame.restricted =
        (result.domain.is_some() || has_field_rules(&frame.returns)).then_some(result);
}

/// Whether a field within a result has rules. The row of the output parameters counts, too.
fn has_field_rules(ty: &DataType) -> bool {
    match ty {
        DataType::Row(row) => row.restricts_fields(),
        other => other.has_field_rules(),
    }
}

/// Returns the first values of the variables for the parameters, and the type of the result.
fn typed_values(
    routine: &RoutineDescriptor,
    args: Vec<Datum>,
    types: Option<&RowType>,
) -> (Vec<(Datum, DataType)>, DataType) {
    let actual = |at: usize| Some(types?.fields.get(at)?.1.clone());
    let mut args = args.into_iter();
    let mut values = Vec::new();
    for (at, parameter) in routine.parameters.iter().enumerate() {
        if routine.options.is_plpgsql || parameter.mode.is_input() {
            let value =
                parameter.mode.is_input().then(|| args.next()).flatten().unwrap_or(Datum::Null);
            values.push((value, actual(at).unwrap_or_else(|| parameter.ty.clone())));
        }
    }
    (values, actual(routine.parameters.len()).unwrap_or_else(|| routine.result()))
}

/// Applies the domains of a routine's result, or of its output parameters, to its value or to each row of its set.
pub(super) async fn restrict_result(
    result: Datum,
    ty: &DataType,
    rules: TypeRules,
    is_set: bool,
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    let result =
        if has_field_rules(ty) { restrict_fields(result, ty, context).await? } else { result };
    let restrict = async |value| restrict_value(value, ty, rules, context).await;
    match result {
        Datum::Array(set) if is_set => {
            let mut rows = Vec::with_capacity(set.items.len());
            for row in &set.items {
                rows.push(Box::pin(restrict(row.clone())).await?);
            }
            Ok(Datum::array(set.element.clone(), rows))
        }
        value => Box::pin(restrict(value)).await,
    }
}

/// Runs the query of a policy's condition for a row.
/// After the row follows the role whose privileges the subqueries have.
async fn policy_holds(
    oid: u32,
    mut row: Vec<Datum>,
    context: &ExecContext,
) -> Result<bool, SqlError> {
    let role = row.pop().and_then(|role| role.as_i64()?.try_into().ok());
    let code = async || {
        let query = Statement::Query(Box::new(Query::of_stored(oid)));
        Ok(CompiledCode::new(sql_code([query], "", &vec![""; row.len()]), ""))
    };
    let compiled = CompiledCode::cached(&*context.catalog()?, (oid, 0), code).await?;
    let values = row.into_iter().map(|value| (value, DataType::Text)).collect();
    let mut frame = CallFrame::new(compiled, values, DataType::Bool, context)?;
    frame.context.nesting.plan_role = role;
    Ok(frame.run(context).await? == Datum::Bool(true))
}

/// Runs a query that may not write, and returns an array of its rows.
pub(super) async fn query_rows(text: &str, context: &ExecContext) -> Result<Datum, SqlError> {
    let text = &context.conforming(text.to_owned())?;
    let parsed = context
        .services
        .parsed(text, shardforge_parser::parse)
        .await
        .map_err(|error| in_text(error, text))?;
    let Ok([query @ Statement::Query(_)]) = <[_; 1]>::try_from(Vec::from_iter(
        parsed.into_iter().map(|parsed_statement| parsed_statement.statement),
    )) else {
        return Err(SqlError::new(
            shardforge_base::error::SqlState::new("42P11"),
            "the text must be one query",
        ));
    };
    let mut frame = CallFrame::new(
        CompiledCode::new(sql_code([query], "", &[]), ""),
        Vec::new(),
        DataType::Void,
        context,
    )?;
    (frame.is_volatile, frame.context.nesting.is_read_only) = (false, true);
    let result = StackChecked(Box::pin(frame.site(0, RowDemand::All(usize::MAX)))).await;
    let result = context.absorb(&frame.context).and(result)?;
    let (Some(ty), mut all) = (result.ty, shardforge_value::types::bounds::ArrayBuilder::default())
    else {
        return Ok(Datum::Null);
    };
    result.rows.into_iter().try_for_each(|row| all.push(Record::datum(&ty, row)))?;
    Ok(all.into_array(DataType::Row(ty)))
}

/// Runs a DO block.
pub(super) async fn anonymous(text: &str, context: &ExecContext) -> Result<(), SqlError> {
    let text = &context.conforming(text.to_owned())?;
    let code =
        context.services.parsed(text, |text| parse_plpgsql(text, "inline_code_block", &[])).await;
    let code = CompiledCode::new(
        code.map_err(|error| in_text(error, text))?,
        "PL/pgSQL function inline_code_block",
    );
    context.open.catalog().await?;
    context.allow_nested_writes();
    let mut frame = CallFrame::new(code, Vec::new(), DataType::Void, context)?;
    frame.control = context.nesting.control.take();
    frame.run(context).await.map(drop)
}

/// Returns the default of a domain, or that of the parameter at a position of a routine.
async fn default_value(oid: u32, position: u32, context: &ExecContext) -> Result<Datum, SqlError> {
    let catalog = context.catalog()?;
    // The other keys of a routine have the OID of a collation or trigger.
    let key = (oid, u32::MAX - position);
    if let Some(routine) = catalog.routine(oid)
        && let Some(parameter) = routine.parameters.get(position as usize)
        && let Some(default) = &parameter.default
    {
        let bind = |names: &dyn Names| Ok(bind_parameter_default(default, parameter, names)?.0);
        return stored_value(key, oid, routine.owner, bind, &[], context).await;
    }
    if let Some(known) = catalog.type_by_oid(oid)
        && let TypeShape::Domain(domain) = &known.descriptor.shape
        && let Some(default) = &domain.default
    {
        let bind = |names: &dyn Names| bind_default(default, &domain.base, "", names);
        return stored_value(key, oid, known.descriptor.owner, bind, &[], context).await;
    }
    Err(SqlError::serialization("a default has been dropped"))
}

/// Evaluates a stored expression of an object for a row. The catalog keeps its bound form under `key`.
pub(super) async fn stored_value(
    key: (u32, u32),
    object: u32,
    owner: u32,
    bind: impl FnOnce(&dyn Names) -> Result<Expr, SqlError>,
    row: &[Datum],
    caller: &ExecContext,
) -> Result<Datum, SqlError> {
    let catalog = caller.catalog()?;
    let known = catalog
        .compiled
        .borrow()
        .get(&key)
        .and_then(|compiled| Rc::clone(compiled).downcast().ok());
    let bound: Rc<Expr> = match known {
        Some(bound) => bound,
        None => {
            let database = caller.facts.database.oid;
            let names = CatalogScope { catalog: &catalog, database, path: &[] };
            let (bound, bytes) =
                budget::bounded(|| Ok((Rc::new(bind(&names)?), budget::built_bytes())))?;
            catalog.compiled.borrow_mut().charge(bytes);
            catalog.compiled.borrow_mut().insert(key, bound.clone());
            bound
        }
    };
    let evaluate = async |context: &ExecContext| {
        StackChecked(Box::pin(Evaluator::of(context).value(&bound, row))).await
    };
    run_as(caller.role_for_code(&catalog, object, owner), &catalog, caller, evaluate).await
}

/// Runs code that has no frame, confined to `role`. Without a role it has the rights of its caller.
async fn run_as(
    role: Option<u32>,
    catalog: &Catalog,
    caller: &ExecContext,
    code: impl AsyncFnOnce(&ExecContext) -> Result<Datum, SqlError>,
) -> Result<Datum, SqlError> {
    let context = match role {
        Some(role) => caller.as_owner(catalog, role),
        None => caller.child(Rc::from([])),
    };
    let writes = caller.open.txn.write_count();
    context.nesting.allows_writes.set(true);
    let value = code(&context).await;
    if writes != caller.open.txn.write_count() {
        caller.nesting.has_nested_writes.set(true);
    }
    caller.absorb(&context)?;
    value
}

/// Applies a precision or a domain to a value.
pub(crate) async fn restrict_value(
    value: Datum,
    ty: &DataType,
    rules: TypeRules,
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    if rules == TypeRules::default() {
        return Ok(value);
    }
    let value = restricted(Expr::Const(value, ty.clone()), ty, rules);
    let child = context.child(Rc::from([]));
    let value = Evaluator::of(&child).value(&value, &[]).await;
    context.absorb(&child).and(value)
}

/// Applies precisions and domains to the fields and bounds within a value. Only a range needs its type.
pub(super) fn restrict_fields<'a>(
    value: Datum,
    ty: &'a DataType,
    context: &'a ExecContext,
) -> StackChecked<'a, Datum> {
    StackChecked(Box::pin(async move {
        context.tick(1).await;
        let mut parts = Vec::new();
        match &value {
            Datum::Array(array) => {
                for item in &array.items {
                    parts.push(
                        restrict_fields(
                            item.clone(),
                            if ty.has_field_rules() { ty.innermost() } else { &array.element },
                            context,
                        )
                        .await?,
                    );
                }
                Ok(array.with_items(array.element.clone(), parts))
            }
            Datum::Record(record) => {
                for (at, (field, ty)) in
                    record.values.iter().cloned().zip(record.ty.types()).enumerate()
                {
                    let field = if ty.has_field_rules() {
                        restrict_fields(field, ty, context).await?
                    } else {
                        field
                    };
                    parts.push(restrict_value(field, ty, record.ty.rules_at(at), context).await?);
                }
                Ok(Record::datum(&record.ty, parts))
            }
            // The bounds of a range are only checked. The value does not change.
            Datum::Compound(range) if let DataType::Range(ty) = ty => {
                for bound in ty.bounds(range) {
                    context.tick(1).await;
                    restrict_value(bound, &ty.bound, TypeRules::of_domain(ty.domain), context)
                        .await?;
                }
                Ok(value)
            }
            _ => Ok(value), // null
        }
    }))
}

/// Applies a domain to each element of an array.
async fn restrict_elements(
    ty: &TypeDescriptor,
    value: Datum,
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    let Datum::Array(array) = &value else { return Ok(value) };
    let mut items = Vec::with_capacity(array.items.len());
    for item in &array.items {
        context.tick(1).await;
        items.push(restrict(ty, ty, item.clone(), context).await?);
    }
    Ok(array.with_items(array.element.clone(), items))
}

/// Applies a domain and those on which it is based. An error has the name of the domain `named`.
async fn restrict(
    ty: &TypeDescriptor,
    named: &TypeDescriptor,
    value: Datum,
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    let TypeShape::Domain(domain) = &ty.shape else { return Ok(value) };
    // Parameters and results have the base type without its modifier.
    let value = match domain.base.typmod() {
        -1 => value,
        _ => Evaluator::of(context).with(|context| {
            cast(&value, &domain.base.without_modifier(), &domain.base, false, context)
        })?,
    };

    // Apply the underlying domain first, or else the rules of the base type.
    let catalog = context.catalog()?;
    let below = domain.rules.domain.and_then(|oid| {
        catalog.type_by_oid(oid).filter(|base_domain| base_domain.descriptor.definition.oid == oid)
    });
    let value = match below {
        Some(base_domain) => {
            StackChecked(Box::pin(restrict(&base_domain.descriptor, named, value, context))).await?
        }
        None => restrict_value(value, &domain.base, domain.rules, context).await?,
    };
    let shown = || {
        shardforge_pg_catalog::name_of(context, &DataType::Regtype, named.definition.oid)
            .unwrap_or_else(|| named.definition.shown())
    };
    let violation = |state, message: String| {
        let schema = named.definition.schema.clone();
        let name = named.definition.name.clone();
        SqlError::new(state, message)
            .with(|fields| (fields.schema, fields.data_type) = (Some(schema), Some(name)))
    };

    // Check NOT NULL, then the CHECK constraints. A check whose result is null passes.
    if domain.not_null && value.is_null() {
        let message = format!("domain {} does not allow null values", shown());
        return Err(violation(sqlstate::NOT_NULL_VIOLATION, message));
    }
    for at in check_order(&domain.checks) {
        let check = &domain.checks[at];
        let bind = |names: &dyn Names| {
            let collation = catalog.domain_collation(domain.rules.domain);
            let table = Rc::new(DomainDefinition::table_for("", &domain.base, collation));
            Ok(bind_stored(&check.expr, StoredKind::Check(&table), names)?.0)
        };
        let row = std::slice::from_ref(&value);
        let outcome =
            stored_value((check.oid, 0), ty.definition.oid, ty.owner, bind, row, context).await?;
        if outcome == Datum::Bool(false) {
            let error = violation(
                sqlstate::CHECK_VIOLATION,
                format!(
                    "value for domain {} violates check constraint \"{}\"",
                    shown(),
                    check.name
                ),
            );
            return Err(error.with(|fields| fields.constraint = Some(check.name.clone())));
        }
    }
    Ok(value)
}
