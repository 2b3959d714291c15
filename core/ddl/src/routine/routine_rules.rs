//! Applies the clauses of a routine, and checks its parameters and its body.

use std::rc::Rc;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::planned::PlanFacts;
use shardforge_parser::ast::{ParameterMode, RoutineClause, RoutineOptions, Runner};
use shardforge_parser::plpgsql::program::ReturnSite;
use shardforge_planner::bind::{Definer, check_determined, define_statement, is_generic};
use shardforge_planner::catalog::routine::RoutineDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::security::search_path_of;
use shardforge_sql::context::settings::role::{authorize_change, is_role};
use shardforge_value::types::{CastContext, DataType, can_cast};

const SETTINGS_MAX: usize = 100;

pub(crate) fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message)
}

pub(crate) fn apply(
    clause: &RoutineClause,
    options: &mut RoutineOptions,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let refused = |message: &str| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);

    // A number that equals the default is not stored.
    let number = |what: &str, value: f32, usual: f32| match 0.0 < value && value.is_finite() {
        true => Ok((value != usual).then(|| value.to_string())),
        false => Err(refused(&format!("{what} must be positive"))),
    };
    match clause {
        RoutineClause::Definer(is_set) => options.security_definer = *is_set,
        RoutineClause::Set(None) => {
            (options.search_path, options.clauses.settings) = (None, Vec::new())
        }
        RoutineClause::Set(Some(setting)) => {
            set(options, &setting.name, setting.value.clone(), context)?
        }
        RoutineClause::SetCurrent(name) => {
            set(options, name, Some(context.settings().show(name)?), context)?
        }
        // The remaining clauses apply only to functions.
        _ if options.is_procedure => {
            return Err(invalid("invalid attribute in procedure definition"));
        }
        RoutineClause::Volatility(letter) => options.volatility = *letter,
        RoutineClause::Parallel(letter) => options.parallel = *letter,
        RoutineClause::Strict(is_set) => options.strict = *is_set,
        RoutineClause::Leakproof(true)
            if !context.authority(&*context.catalog()?).is_superuser() =>
        {
            return Err(context.denied("only superuser can define a leakproof function"));
        }
        RoutineClause::Leakproof(is_set) => options.clauses.leakproof = *is_set,
        RoutineClause::Cost(value) => options.clauses.cost = number("COST", *value, 100.0)?,
        RoutineClause::Rows(value) if options.returns_set => {
            options.clauses.rows = number("ROWS", *value, 1e3)?
        }
        RoutineClause::Rows(_) => {
            return Err(refused("ROWS is not applicable when function does not return a set"));
        }
    }
    Ok(())
}

/// Adds, changes or removes a SET clause. Each call authorizes it again.
fn set(
    options: &mut RoutineOptions,
    name: &str,
    value: Option<String>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    if name == "search_path" {
        options.search_path = value;
        return Ok(());
    }
    if matches!(name, "transaction_isolation" | "transaction_read_only" | "transaction_deferrable")
    {
        return Err(SqlError::unsupported(format!("{name} as the setting of a routine")));
    }
    authorize_change(name, context.authority(&*context.catalog()?))?;
    if is_role(name) {
        context.settings().with_role(name, value.as_deref(), &*context.catalog()?)?;
    } else {
        context.settings().changed(name, value.as_deref())?;
    }
    let all = &mut options.clauses.settings;
    let place = all
        .iter()
        .position(|(setting_name, _)| setting_name == name)
        .map_or(all.len()..all.len(), |at| at..at + 1);
    all.splice(place, value.map(|value| (name.to_owned(), value)));
    if SETTINGS_MAX < all.len() {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            "a routine has too many SET clauses",
        ));
    }
    Ok(())
}

/// Checks the order, the names and the types of the parameters.
pub(crate) fn check_signature(routine: &RoutineDescriptor) -> Result<(), SqlError> {
    for (at, parameter) in routine.parameters.iter().enumerate() {
        // Two inputs or two outputs cannot have the same name.
        let earlier = &routine.parameters[..at];
        let is_input = parameter.mode.is_input();
        let is_taken = earlier.iter().any(|other| {
            other.name == parameter.name
                && (is_input && other.mode.is_input()
                    || parameter.mode.is_output() && other.mode.is_output())
        });
        if is_taken && !parameter.name.is_empty() {
            return Err(invalid(format!(
                "parameter name \"{}\" used more than once",
                parameter.name
            )));
        }
        check_determined(&parameter.ty, routine, "result")?;
        // VARIADIC and the parameters with defaults come last.
        let is_late = routine.takes(parameter)
            && earlier
                .iter()
                .any(|earlier_parameter| earlier_parameter.mode == ParameterMode::Variadic);
        let lacks_default = routine.takes(parameter)
            && parameter.default.is_none()
            && earlier.iter().any(|earlier_parameter| earlier_parameter.default.is_some());
        return Err(invalid(match is_input {
            true if parameter.mode == ParameterMode::Variadic
                && parameter.variadic_element().is_none() =>
            {
                "VARIADIC parameter must be an array"
            }
            true if is_late => "VARIADIC parameter must be the last input parameter",
            true if lacks_default => {
                "input parameters after one with a default value must also have defaults"
            }
            false if is_late => "VARIADIC parameter must be the last parameter",
            false if parameter.default.is_some() => "only input parameters can have default values",
            false if lacks_default => {
                "procedure OUT parameters cannot appear after one with a default value"
            }
            _ => continue,
        }));
    }
    if routine.resolved.is_some() && routine.signature().any(is_generic) {
        return Err(invalid(
            "SQL function with unquoted function body cannot have polymorphic arguments",
        ));
    }
    check_determined(&routine.returns, routine, "result")
}

/// Checks the body, and resolves it if it is no string. `offset` is its place in the statement.
pub(crate) async fn check_body(
    routine: &mut RoutineDescriptor,
    offset: Option<u32>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let Err(mut error) = bind_body(routine, offset, context).await else { return Ok(()) };
    match (error.position.take(), offset) {
        (Some(position), Some(offset)) => error.position = Some(position + offset),
        (Some(position), None) => error.query = Some((routine.options.body.clone(), position)),
        (None, _) if routine.options.is_plpgsql => {}
        (None, _) => error = error.context(&format!("SQL function \"{}\"", routine.name)),
    }
    Err(error)
}

async fn bind_body(
    routine: &mut RoutineDescriptor,
    offset: Option<u32>,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let code = context.services.routines.parse_body(routine, context).await?;

    // Report shadowed variables, if the settings request that check.
    for name in &code.shadowing {
        let error = SqlError::new(
            sqlstate::DUPLICATE_ALIAS,
            format!("variable \"{name}\" shadows a previously defined variable"),
        );
        let located = |_: &str| {
            error.with(|fields| fields.position = offset.map(|start| start + name.position))
        };
        context
            .extra_check("shadowed_variables", located)
            .map_err(|error| error.without_position().at(name.position))?;
    }

    // PL/pgSQL and polymorphic bodies are bound only when they are called. Check only their RETURN statements.
    if routine.options.is_plpgsql || routine.signature().any(is_generic) {
        return code.returns.iter().try_for_each(
            |ReturnSite { is_next, has_value, position: at }| {
                check_return(routine, *is_next, *has_value).map_err(|error| error.at(*at))
            },
        );
    }

    // Bind each statement. A body in a string uses the search path of the routine, if it has one.
    let mut facts = PlanFacts::of(context).await?;
    let mut body = routine.standard_body();
    let mut columns = Vec::new();
    if let (Some(path), None) = (&routine.options.search_path, &body) {
        facts.search_path = facts.temporary.extend(&search_path_of(path, &context.facts.user.name));
    }
    let shared_routine = Rc::new(routine.clone());
    for site in &code.sites {
        context.tick(1 + shared_routine.options.body.len() / 64).await;
        columns.clear();
        if site.statement.properties().runner == Runner::Plan {
            columns = match define_statement(
                &site.statement,
                &shared_routine,
                body.as_mut(),
                Definer::new(&facts, context),
            ) {
                // Other errors depend on the moment or on a missing feature. The call reports them.
                Err(error) if body.is_none() && !error.state.0.starts_with(b"42") => return Ok(()),
                result => result?,
            };
        }
    }
    routine.resolved = body.map(|text| text.resolved);

    // The columns of the last statement must match the result type.
    let Some(detail) = mismatch(&columns, &routine.result()) else { return Ok(()) };
    Err(invalid(format!(
        "return type mismatch in function declared to return {}",
        routine.returns.base_name()
    ))
    .detail(detail))
}

/// Returns the reason why the columns of the last statement cannot be the result.
fn mismatch(columns: &[DataType], result: &DataType) -> Option<String> {
    let fits = |from: &DataType, to: &DataType| can_cast(from, to, CastContext::Assignment);
    Some(match (columns, result) {
        (_, DataType::Void) | ([_, ..], DataType::Record) => return None,
        ([], _) => "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING."
            .to_owned(),
        ([one], _) if fits(one, result) => return None,
        (_, DataType::Row(row)) => {
            match columns.iter().zip(row.types()).position(|(from, to)| !fits(from, to)) {
                Some(at) => format!(
                    "Final statement returns {} instead of {} at column {}.",
                    columns[at].base_name(),
                    row.fields[at].1.base_name(),
                    at + 1
                ),
                None if columns.len() < row.fields.len() => {
                    "Final statement returns too few columns.".to_owned()
                }
                None if row.fields.len() < columns.len() => {
                    "Final statement returns too many columns.".to_owned()
                }
                None => return None,
            }
        }
        ([one], _) => format!("Actual return type is {}.", one.base_name()),
        _ => "Final statement must return exactly one column.".to_owned(),
    })
}

/// Checks a RETURN or RETURN NEXT of PL/pgSQL.
fn check_return(
    routine: &RoutineDescriptor,
    is_next: bool,
    has_value: bool,
) -> Result<(), SqlError> {
    let options = &routine.options;
    let verb = if is_next { "RETURN NEXT" } else { "RETURN" };
    let mismatch = sqlstate::DATATYPE_MISMATCH;
    let syntax = sqlstate::SYNTAX_ERROR;
    let (state, place) = match is_next {
        true if !options.returns_set => {
            return Err(SqlError::new(mismatch, "cannot use RETURN NEXT in a non-SETOF function"));
        }
        false if options.returns_set => (mismatch, "function returning set"),
        false if options.is_procedure => (syntax, "a procedure"),
        false if routine.returns == DataType::Void => (mismatch, "function returning void"),
        _ if routine.parameters.iter().any(|parameter| parameter.mode.is_output()) => {
            (mismatch, "function with OUT parameters")
        }
        _ if has_value => return Ok(()),
        _ => return Err(SqlError::new(syntax, "missing expression at or near \";\"")),
    };
    if has_value {
        Err(SqlError::new(state, format!("{verb} cannot have a parameter in {place}")))
    } else {
        Ok(())
    }
}
