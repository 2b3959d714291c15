//! Describes, stores, changes and finds functions and procedures.

use std::rc::Rc;

use crate::common::{default, defined, definition, lock, names};
use crate::routine::routine_rules::{self, invalid};
use crate::security::grant;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{
    CreateRoutine, ParameterDefinition, ParameterMode, RoutineClause, RoutineKind, RoutineName,
    TypeReference,
};
use shardforge_pg_catalog as pg_catalog;
use shardforge_pg_catalog::routine_signature;
use shardforge_planner::bind::{StoredKind, is_generic, resolve_reference, rules_of};
use shardforge_planner::catalog::address::ObjectAddress;
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::defined::DeclaredType;
use shardforge_planner::catalog::descriptor::ColumnDescriptor;
use shardforge_planner::catalog::routine::{RoutineDescriptor, RoutineParameter};
use shardforge_planner::catalog::routine_form::RoutineForm;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::store::rows;
use shardforge_value::types::DataType;

const PARAMETERS_MAX: usize = 100;

/// Returns the descriptor of a new routine.
pub(crate) async fn described(
    create: &CreateRoutine,
    schema: String,
    context: &ExecContext,
) -> Result<RoutineDescriptor, SqlError> {
    let parameters = parameters(&create.parameters, context).await?;
    let facts = PlanFacts::of(context).await?;
    let returns = result(create, &parameters, &facts)?;

    // Send a notice for each %TYPE, as PostgreSQL does.
    for reference in create.parameters.iter().map(|parameter| &parameter.ty).chain(&create.returns)
    {
        if let TypeReference::Of(name) = reference {
            let oid = rules_of(reference, &facts)
                .domain
                .unwrap_or(resolve_reference(reference, &facts)?.oid());
            let ty = pg_catalog::name_of(context, &DataType::Regtype, oid).unwrap_or_default();
            names::notice(context, format!("type reference {name}%TYPE converted to {ty}"));
        }
    }
    let all = parameters.iter().map(|parameter| &parameter.ty).chain([&returns]);
    if let Some(ty) = all.into_iter().find(|ty| ty.is_transient() && !ty.is_pseudo()) {
        return Err(SqlError::unsupported(format!("a routine with type {}", ty.name())));
    }

    // A function with one output parameter returns the domain of that parameter.
    let outputs: Vec<_> =
        parameters.iter().filter(|parameter| parameter.mode.is_output()).collect();
    let domain = match outputs[..] {
        [only] if !create.options.is_procedure => only.domain,
        _ => create.returns.as_ref().and_then(|ty| rules_of(ty, &facts).domain),
    };

    // Authorize the use of the types of the parameters and of the result.
    let types = parameters.iter().map(|parameter| parameter.domain.or(parameter.ty.user_oid()));
    for used in types.chain([domain.or(returns.user_oid())]) {
        // The row type of a table has no descriptor of its own.
        names::hold_type(context, used.filter(|oid| facts.catalog.type_by_oid(*oid).is_some()))
            .await?;
    }
    let oid = context.new_number().await?;
    let database = context.facts.database.oid;
    let owner = context.facts.user.oid;
    let mut new = RoutineDescriptor {
        oid,
        database,
        schema,
        name: create.name.name().text.clone(),
        owner,
        parameters,
        returns,
        domain,
        options: create.options.clone(),
        resolved: create.is_standard.then(Box::default),
        form: RoutineForm::Code,
    };
    context.open.catalog().await?;
    create
        .clauses
        .iter()
        .try_for_each(|clause| routine_rules::apply(clause, &mut new.options, context))?;
    // The body keeps the meaning that its strings have now, whatever the settings of a caller are.
    let string_setting = new
        .options
        .clauses
        .settings
        .iter()
        .find(|setting| setting.0 == "standard_conforming_strings");
    let settings = string_setting.map_or(Ok(context.settings()), |setting| {
        context.settings().changed(&setting.0, Some(&setting.1))
    })?;
    if let Some(converted) = settings.conforming(&new.options.body).filter(|_| !create.is_standard)
    {
        new.options.body = converted.text;
    }
    routine_rules::check_signature(&new).map(|()| new)
}

/// Stores a new routine, or replaces the one with its name and parameters.
pub(crate) async fn store(
    new: RoutineDescriptor,
    or_replace: bool,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| {
        Ok(catalog
            .routines(new.database)
            .find(|old| or_replace && old.is_named_like(&new))
            .cloned())
    };
    let Some(locked) = lock::bind(context, find).await? else {
        return defined::insert(&new, context).await;
    };

    // Only the owner may replace a routine. The kind must stay, and the signature must be compatible.
    context.authorize(&*context.open.catalog().await?, Operation::Own, locked.value.oid)?;
    let old = &locked.value;
    if old.kind() != new.kind() || old.form.direct() != new.form.direct() {
        let detail = format!("\"{}\" is a {}.", old.name, old.kind());
        return Err(
            SqlError::new(sqlstate::WRONG_OBJECT_TYPE, "cannot change routine kind").detail(detail)
        );
    }
    check_parameters(old, &new).map_err(|error| {
        error.hint(format!(
            "Use DROP {} {} first.",
            old.kind().to_uppercase(),
            routine_signature(context, old)
        ))
    })?;

    // The routine keeps its OID and its owner.
    rows::replace(
        &context.open.txn,
        &locked,
        &RoutineDescriptor { oid: old.oid, owner: old.owner, ..new },
    )
    .await?;
    context.open.catalog_changed();
    Ok(())
}

async fn parameters(
    definitions: &[ParameterDefinition],
    context: &ExecContext,
) -> Result<Vec<RoutineParameter>, SqlError> {
    if PARAMETERS_MAX < definitions.len() {
        let message = format!("functions cannot have more than {PARAMETERS_MAX} arguments");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let facts = PlanFacts::of(context).await?;
    let mut all = Vec::new();
    for ParameterDefinition { mode, name, ty, default } in definitions {
        let column =
            ColumnDescriptor::new(0, name, resolve_reference(ty, &facts)?.without_modifier());
        if column.ty.element() == Some(DataType::Record) {
            return Err(SqlError::unsupported(format!("this parameter of type {}", column.ty)));
        }
        // The default of a polymorphic parameter is not cast to the parameter's type.
        let default = match default {
            Some(source) if is_generic(&column.ty) => {
                Some(definition::resolve(source, StoredKind::Value(&DataType::Unknown), context)?.0)
            }
            Some(source) => Some(default::stored(source, &column, None, context).await?),
            None => None,
        };
        // Such defaults could refer to each other without end.
        if default
            .iter()
            .flat_map(|text| text.uses())
            .filter_map(|oid| facts.catalog.routine(oid))
            .any(|other| other.parameters.iter().any(|parameter| parameter.default.is_some()))
        {
            return Err(SqlError::unsupported("a default that calls a function with defaults"));
        }
        all.push(RoutineParameter {
            mode: *mode,
            name: column.name,
            ty: column.ty,
            default,
            domain: rules_of(ty, &facts).domain,
        });
    }
    Ok(all)
}

fn result(
    create: &CreateRoutine,
    parameters: &[RoutineParameter],
    facts: &PlanFacts,
) -> Result<DataType, SqlError> {
    let outputs: Vec<_> =
        parameters.iter().filter(|parameter| parameter.mode.is_output()).collect();
    let implied = match (outputs.as_slice(), create.options.is_procedure) {
        ([], true) => Some(DataType::Void),
        ([], false) => None,
        ([one], false) => Some(one.ty.clone()),
        _ => Some(DataType::Record),
    };
    let given = create.returns.as_ref().map(|ty| resolve_reference(ty, facts)).transpose()?;
    let message = match (given.map(|ty| ty.without_modifier()), implied) {
        (None, None) => "function result type must be specified".to_owned(),
        (Some(given), Some(implied)) if given != implied => {
            format!("function result type must be {implied} because of OUT parameters")
        }
        (Some(DataType::Trigger), _) if !create.options.is_plpgsql => {
            "SQL functions cannot return type trigger".to_owned()
        }
        (Some(DataType::Trigger), _) if !parameters.is_empty() || create.options.returns_set => {
            "trigger functions cannot have declared arguments".to_owned()
        }
        (Some(ty), _) | (_, Some(ty)) => return Ok(ty),
    };
    Err(SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message))
}

/// Returns the word for the kind of routine that a statement names.
pub(crate) fn word(name: &RoutineName) -> &'static str {
    if name.kind == RoutineKind::Routine { "function" } else { name.kind.words()[0] }
}

/// Returns a name with the types of its inputs, for messages.
pub(crate) fn shown(name: &RoutineName, types: &[DeclaredType]) -> String {
    let types = Vec::from_iter(types.iter().map(|input| input.ty.base_name()));
    format!("{}({})", name.name, types.join(", "))
}

/// Returns the routine with a name and parameters. Fails with 42883 if there is none.
pub(crate) fn find(
    name: &RoutineName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Rc<RoutineDescriptor>, SqlError> {
    let found = lookup(name, context, catalog)?;
    found.ok_or_else(|| defined::missing(name, pg_catalog::scope(context, catalog)))
}

/// Returns the routine with a name and parameters, or `None` if there is none.
pub(crate) fn lookup(
    name: &RoutineName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Result<Option<Rc<RoutineDescriptor>>, SqlError> {
    let scope = pg_catalog::scope(context, catalog);
    let kind = word(name);

    // Resolve the types of the inputs, and collect the candidates with this name.
    let types = defined::input_types(name, scope)?;
    let oids = || types.iter().map(DeclaredType::oid);
    let mut found = scope.routines(&name.name);
    let is_kind = |routine: &RoutineDescriptor| {
        name.kind == RoutineKind::Routine
            || routine.kind() == kind
            || (kind, routine.kind()) == ("function", "aggregate")
    };
    // A list without modes may also contain the output parameters of a procedure.
    let has_no_modes = name.kind != RoutineKind::Function
        && name.parameters.iter().flatten().all(|parameter| parameter.mode == ParameterMode::In);

    // Without a parameter list, keep the candidates of the right kind. With one, keep those with its types.
    found.retain(|routine| match name.parameters {
        None => is_kind(routine),
        Some(_) => {
            routine.declared_oids().eq(oids())
                || has_no_modes
                    && routine.options.is_procedure
                    && routine.parameters.iter().map(RoutineParameter::declared_oid).eq(oids())
        }
    });

    // At most one routine may remain.
    match found.as_slice() {
        [one] if is_kind(one) => Ok(Some(Rc::clone(one))),
        [_] => {
            let message = format!("{} is not a {kind}", shown(name, &types));
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        [] if member(name, context, catalog).is_some() => {
            Err(SqlError::unsupported("a change of an extension's function"))
        }
        [] => Ok(None),
        _ => Err(SqlError::new(
            sqlstate::AMBIGUOUS_FUNCTION,
            format!("{kind} name \"{}\" is not unique", name.name),
        )
        .hint(format!("Specify the argument list to select the {kind} unambiguously."))),
    }
}

/// Returns the OID and the extension of the built-in function that a name refers to.
pub(crate) fn member(
    name: &RoutineName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Option<(u32, &'static str)> {
    let oid = grant::built_in(name, context, catalog)?.oid;
    let is_found =
        name.name.schema().is_some() || pg_catalog::scope(context, catalog).shows_built_in(oid)?;
    is_found.then_some(oid).zip(shardforge_planner::catalog::lookup::extension_of(oid))
}

/// Returns the error for DROP of an extension's function, or `None` if the name refers to none.
pub(crate) fn required(
    name: &RoutineName,
    context: &ExecContext,
    catalog: &Catalog,
) -> Option<SqlError> {
    let (oid, extension) = member(name, context, catalog)?;
    let ty = DataType::Reg(shardforge_value::types::type_table::oid::REGPROCEDURE);
    let name = pg_catalog::name_of(context, &ty, oid).unwrap_or_default();
    let message = format!("cannot drop function {name} because extension {extension} requires it");
    let error = SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message);
    Some(error.hint(format!("You can drop extension {extension} instead.")))
}

/// Applies the clauses of ALTER FUNCTION.
pub(crate) async fn change(
    name: &RoutineName,
    clauses: &[RoutineClause],
    context: &ExecContext,
) -> Result<(), SqlError> {
    let find = |catalog: &Catalog| find(name, context, catalog).map(Some);
    let Some(locked) = lock::bind(context, find).await? else { return Ok(()) };
    let mut new = (*locked.value).clone();
    context.authorize(&*context.open.catalog().await?, Operation::Own, new.oid)?;
    if new.form.is_aggregate() {
        return Err(is_aggregate(&new));
    }
    clauses
        .iter()
        .try_for_each(|clause| routine_rules::apply(clause, &mut new.options, context))?;
    defined::replace(&locked, &new, context).await
}

/// Fails with 42809 if DROP FUNCTION names an aggregate.
pub(crate) fn check_dropped_kind(
    name: &RoutineName,
    found: ObjectAddress,
    catalog: &Catalog,
) -> Result<(), SqlError> {
    match catalog.routine(found.oid()) {
        Some(routine) if name.kind == RoutineKind::Function && routine.form.is_aggregate() => {
            Err(is_aggregate(routine).hint("Use DROP AGGREGATE to drop aggregate functions."))
        }
        _ => Ok(()),
    }
}

/// Stored calls rely on the names and defaults of the parameters.
fn check_parameters(old: &RoutineDescriptor, new: &RoutineDescriptor) -> Result<(), SqlError> {
    let error = invalid("cannot change return type of existing function");
    if (&old.returns, old.domain, old.options.returns_set)
        != (&new.returns, new.domain, new.options.returns_set)
    {
        return Err(error);
    }
    if old.result() != new.result() {
        return Err(error.detail("Row type defined by OUT parameters is different."));
    }
    let [old, new] = [old, new]
        .map(|routine| routine.parameters.iter().filter(|parameter| parameter.mode.is_input()));
    for (old, new) in old.zip(new) {
        if !old.name.is_empty() && old.name != new.name {
            let message = format!("cannot change name of input parameter \"{}\"", old.name);
            return Err(SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message));
        }
        if old.default.is_some() && new.default.is_none() {
            let message = "cannot remove parameter defaults from existing function";
            return Err(SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message));
        }
    }
    Ok(())
}

fn is_aggregate(routine: &RoutineDescriptor) -> SqlError {
    SqlError::new(
        sqlstate::WRONG_OBJECT_TYPE,
        format!("\"{}\" is an aggregate function", routine.name),
    )
}
