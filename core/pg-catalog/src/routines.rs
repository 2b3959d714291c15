//! Routines and triggers in the system views, and their definitions as SQL text.

use crate::functions::Outcome;
use crate::names::{self, scope};
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use shardforge_parser::ast::ParameterMode;
use shardforge_planner::bind::deparse::{identifier, quoted};
use shardforge_planner::catalog::authorize::Operation;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::routine::{
    PLPGSQL, RoutineDescriptor, RoutineParameter, TriggerDescriptor,
};
use shardforge_planner::catalog::routine_form::RoutineForm;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::security::search_path_of;
use shardforge_sql::context::settings::Settings;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;
use std::rc::Rc;

/// OIDs of the languages.
pub(crate) const SQL: u32 = 14;

/// Returns the OID and the name of a routine's language.
fn language(routine: &RoutineDescriptor) -> (u32, &'static str) {
    match routine.form {
        RoutineForm::Constructor | RoutineForm::Aggregate(..) => (12, "internal"),
        _ if routine.options.is_plpgsql => (PLPGSQL, "plpgsql"),
        _ => (SQL, "sql"),
    }
}

fn type_name(context: &ExecContext, ty: &DataType) -> String {
    if let DataType::Char(_) = ty {
        return ty.base_name().into_owned();
    }
    names::name_of(context, &DataType::Regtype, ty.oid()).unwrap_or_else(|| ty.name())
}

/// Returns the name of a type as it was declared: that of the domain, if there is one.
fn declared_type(context: &ExecContext, ty: &DataType, domain: Option<u32>) -> String {
    let name = domain.and_then(|oid| names::name_of(context, &DataType::Regtype, oid));
    name.unwrap_or_else(|| type_name(context, ty))
}

/// Returns the name of a routine with the types of its input parameters.
pub fn routine_signature(context: &ExecContext, routine: &RoutineDescriptor) -> String {
    let types: Vec<_> = routine
        .inputs()
        .map(|parameter| declared_type(context, &parameter.ty, parameter.domain))
        .collect();
    format!(
        "{}({})",
        names::name_of(context, &DataType::Regproc, routine.oid).unwrap_or_default(),
        types.join(",")
    )
}

/// Returns the letter and the keyword of a mode.
fn mode(mode: ParameterMode) -> (&'static str, &'static str) {
    match mode {
        ParameterMode::In => ("i", ""),
        ParameterMode::Out => ("o", "OUT "),
        ParameterMode::InOut => ("b", "INOUT "),
        ParameterMode::Variadic => ("v", "VARIADIC "),
        ParameterMode::Table => ("t", ""),
    }
}

/// The rows of `pg_proc`.
pub(crate) fn routines(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |routine: &Rc<RoutineDescriptor>| {
        let options = &routine.options;
        let all = &routine.parameters;
        let list = |is_needed: bool, ty, item: fn(&RoutineParameter) -> Datum| {
            if is_needed { Datum::array(ty, all.iter().map(item).collect()) } else { Datum::Null }
        };
        let has_modes = all.iter().any(|parameter| parameter.mode != ParameterMode::In);
        let path = options.search_path.iter().map(|path| format!("search_path={path}"));
        let settings = options
            .clauses
            .settings
            .iter()
            .map(|(name, value)| format!("{}={value}", Settings::spelling(name)));
        let settings = path.chain(settings).map(|text| Datum::text(&text)).collect();
        with_code(source, routine)
            .oid("oid", routine.oid)
            .text("proname", &routine.name)
            .oid("pronamespace", source.namespace(&routine.schema))
            .oid("proowner", routine.owner)
            .oid("prolang", language(routine).0)
            .text("prokind", &routine.kind()[..1])
            .bool("prosecdef", options.security_definer)
            .bool("proisstrict", options.strict)
            .bool("proretset", options.returns_set)
            .text("provolatile", &options.volatility.to_string())
            .text("proparallel", &options.parallel.to_string())
            .int2("pronargs", routine.signature().count())
            .int2("pronargdefaults", all.iter().flat_map(|parameter| &parameter.default).count())
            .oid("prorettype", routine.domain.unwrap_or(routine.returns.oid()))
            .set(
                "proargtypes",
                Datum::array(DataType::Oid, routine.declared_oids().map(Datum::Oid).collect()),
            )
            .set(
                "proallargtypes",
                list(has_modes, DataType::Oid, |parameter| Datum::Oid(parameter.declared_oid())),
            )
            .set(
                "proargmodes",
                list(has_modes, DataType::InternalChar, |parameter| {
                    Datum::text(mode(parameter.mode).0)
                }),
            )
            .set(
                "proargnames",
                list(
                    all.iter().any(|parameter| !parameter.name.is_empty()),
                    DataType::Text,
                    |parameter| Datum::text(&parameter.name),
                ),
            )
            .set(
                "proconfig",
                if options.has_settings() {
                    Datum::array(DataType::Text, settings)
                } else {
                    Datum::Null
                },
            )
            .done()
    };
    source.catalog.routines(source.database).map(line)
}

/// Returns a row of `pg_proc` with the body, the defaults and the hints for the optimizer. `pg_get_expr` shows texts as they are.
fn with_code(source: &Source<'_>, routine: &RoutineDescriptor) -> RowBuilder {
    let options = &routine.options;
    let all = &routine.parameters;
    let number = |text: &Option<String>, usual: f32| {
        Datum::Float4(text.as_ref().and_then(|text| text.parse().ok()).unwrap_or(usual))
    };
    let defaults: Vec<_> = all
        .iter()
        .filter_map(|parameter| {
            Some(super::definition::value(
                source.context,
                parameter.default.as_ref()?,
                &parameter.ty,
                false,
            ))
        })
        .collect();
    source
        .line()
        .set(
            "procost",
            number(
                &options.clauses.cost,
                if language(routine).1 == "internal" { 1.0 } else { 100.0 },
            ),
        )
        .set("prorows", number(&options.clauses.rows, if options.returns_set { 1e3 } else { 0.0 }))
        .bool("proleakproof", options.clauses.leakproof)
        .oid(
            "provariadic",
            all.iter().find_map(RoutineParameter::variadic_element).map_or(0, |ty| ty.oid()),
        )
        .set(
            "proargdefaults",
            if defaults.is_empty() { Datum::Null } else { Datum::text(&defaults.join(", ")) },
        )
        .text("prosrc", "")
        .text(if routine.resolved.is_some() { "prosqlbody" } else { "prosrc" }, &options.body)
}

fn each_trigger<'a>(
    source: &'a Source<'_>,
) -> impl Iterator<Item = (&'a Rc<TableDescriptor>, &'a TriggerDescriptor)> {
    source
        .tables_and_views()
        .flat_map(|table| table.triggers.iter().map(move |trigger| (table, trigger)))
}

/// `pg_trigger`
pub(crate) fn triggers(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, trigger): (&Rc<TableDescriptor>, &TriggerDescriptor)| {
        let arguments: Vec<u8> =
            trigger.arguments.iter().flat_map(|text| text.bytes().chain([0])).collect();
        source
            .line()
            .oid("oid", trigger.oid)
            .oid("tgrelid", table.oid)
            .oid("tgparentid", table.original_of(trigger.oid).unwrap_or(0))
            .text("tgname", &trigger.name)
            .oid("tgfoid", trigger.function)
            .oid("tgconstrrelid", trigger.clauses.referenced.unwrap_or(0))
            .int2("tgtype", trigger.kind.0.into())
            .text("tgenabled", &trigger.mode().to_string())
            .oid("tgconstraint", if trigger.clauses.is_constraint { trigger.oid } else { 0 })
            .bool("tgdeferrable", trigger.clauses.deferred.is_some())
            .bool("tginitdeferred", trigger.clauses.deferred == Some(true))
            .set("tgoldtable", transition(trigger, 0))
            .set("tgnewtable", transition(trigger, 1))
            .set("tgqual", condition(source, table, trigger))
            .int2("tgnargs", trigger.arguments.len())
            .set("tgattr", super::references::numbers(&trigger.columns))
            .set("tgargs", Datum::Bytea(arguments.into()))
            .done()
    };
    each_trigger(source).map(line)
}

fn condition(source: &Source<'_>, table: &TableDescriptor, trigger: &TriggerDescriptor) -> Datum {
    let text = trigger.condition.as_ref().map(|stored_condition| {
        super::definition::trigger_condition(source.context, table, stored_condition, false)
    });
    text.map_or(Datum::Null, |text| Datum::text(&text))
}

fn transition(trigger: &TriggerDescriptor, side: usize) -> Datum {
    trigger.clauses.tables[side].as_deref().map_or(Datum::Null, Datum::text)
}

/// The rows of `pg_constraint` for constraint triggers.
pub(crate) fn trigger_constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let line = move |(table, trigger): (&Rc<TableDescriptor>, &TriggerDescriptor)| {
        source
            .line()
            .oid("oid", trigger.oid)
            .text("conname", &trigger.name)
            .oid("connamespace", source.namespace(&table.schema))
            .text("contype", "t")
            .bool("condeferrable", trigger.clauses.deferred.is_some())
            .bool("condeferred", trigger.clauses.deferred == Some(true))
            .bool("convalidated", true)
            .bool("conislocal", true)
            .bool("connoinherit", true)
            .oid("conrelid", table.oid)
            .done()
    };
    each_trigger(source).filter(|(_, trigger)| trigger.clauses.is_constraint).map(line)
}

/// `information_schema.triggers`
pub(crate) fn standard_triggers(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let database = &source.context.facts.database.name;
    each_trigger(source).flat_map(move |(table, trigger)| {
        trigger.kind.events().filter(|event| *event != "TRUNCATE").map(move |event| {
            work::charge(work::COMPARISON * table.triggers.len() as u64);
            // Triggers with the same event, level and timing fire in the order of their names.
            let earlier = table.triggers.iter().filter(|other| {
                other.name <= trigger.name
                    && (other.kind.level(), other.kind.timing())
                        == (trigger.kind.level(), trigger.kind.timing())
                    && other.kind.events().any(|other_event| other_event == event)
            });
            // Only the owner of the table gets the condition.
            let is_owner = source.permits(Operation::Own, table.oid);
            source
                .line()
                .text("trigger_catalog", database)
                .text("trigger_schema", &table.schema)
                .text("trigger_name", &trigger.name)
                .text("event_manipulation", event)
                .text("event_object_catalog", database)
                .text("event_object_schema", &table.schema)
                .text("event_object_table", &table.name)
                .int4("action_order", earlier.count() as i32)
                .set(
                    "action_condition",
                    if is_owner { condition(source, table, trigger) } else { Datum::Null },
                )
                .text("action_statement", &action(source.context, trigger))
                .text("action_orientation", trigger.kind.level())
                .text("action_timing", trigger.kind.timing())
                .set("action_reference_old_table", transition(trigger, 0))
                .set("action_reference_new_table", transition(trigger, 1))
                .done()
        })
    })
}

fn action(context: &ExecContext, trigger: &TriggerDescriptor) -> String {
    let arguments: Vec<_> =
        trigger.arguments.iter().map(|text| format!("'{}'", text.replace('\'', "''"))).collect();
    format!(
        "EXECUTE FUNCTION {}({})",
        names::name_of(context, &DataType::Regproc, trigger.function).unwrap_or_default(),
        arguments.join(", ")
    )
}

fn trigger_definition(
    context: &ExecContext,
    scope: CatalogScope<'_>,
    table: &TableDescriptor,
    trigger: &TriggerDescriptor,
    pretty: bool,
) -> String {
    let columns: Vec<_> = trigger
        .columns
        .iter()
        .filter_map(|id| table.column_by_id(*id))
        .map(|column| identifier(&column.name))
        .collect();
    let event = |event: &str| {
        if event == "UPDATE" && !columns.is_empty() {
            format!("UPDATE OF {}", columns.join(", "))
        } else {
            event.to_owned()
        }
    };
    let events = trigger.kind.events().map(event).collect::<Vec<_>>().join(" OR ");
    let condition = trigger
        .condition
        .as_ref()
        .map(|text| {
            format!(
                " WHEN ({})",
                super::definition::trigger_condition(context, table, text, pretty)
            )
        })
        .unwrap_or_default();
    let name = identifier(&trigger.name);
    let on = scope.qualified(&table.schema, &table.name);

    // Build the clauses between the table and FOR EACH: FROM, deferral and transition tables.
    let mut clauses = match trigger.clauses.deferred {
        Some(true) => " DEFERRABLE INITIALLY DEFERRED",
        Some(false) => " DEFERRABLE INITIALLY IMMEDIATE",
        None if trigger.clauses.is_constraint => " NOT DEFERRABLE INITIALLY IMMEDIATE",
        None if trigger.clauses.tables != [None, None] => " REFERENCING",
        None => "",
    }
    .to_owned();
    for (word, name) in ["OLD", "NEW"].into_iter().zip(&trigger.clauses.tables) {
        clauses.extend(name.iter().map(|name| format!(" {word} TABLE AS {}", identifier(name))));
    }
    if let Some(from) = trigger.clauses.referenced.and_then(|oid| scope.catalog.table_by_oid(oid)) {
        let name = super::scope(context, scope.catalog).qualified(&from.schema, &from.name);
        clauses.insert_str(0, &format!(" FROM {name}"));
    }
    let kind = if trigger.clauses.is_constraint { "CONSTRAINT TRIGGER" } else { "TRIGGER" };
    format!(
        "CREATE {kind} {name} {} {events} ON {on}{clauses} FOR EACH {}{condition} {}",
        trigger.kind.timing(),
        trigger.kind.level(),
        action(context, trigger)
    )
}

/// Lists the parameters, or the columns of RETURNS TABLE.
fn listed(
    context: &ExecContext,
    routine: &RoutineDescriptor,
    of_table: bool,
    with_defaults: bool,
) -> String {
    let item = |parameter: &RoutineParameter| {
        let mode = if routine.options.is_procedure && parameter.mode == ParameterMode::In {
            "IN "
        } else {
            mode(parameter.mode).1
        };
        let name = if parameter.name.is_empty() {
            String::new()
        } else {
            identifier(&parameter.name) + " "
        };
        let default = parameter.default.as_ref().filter(|_| with_defaults).map(|text| {
            format!(" DEFAULT {}", super::definition::value(context, text, &parameter.ty, false))
        });
        let ty = declared_type(context, &parameter.ty, parameter.domain);
        format!("{mode}{name}{ty}{}", default.unwrap_or_default())
    };
    let all = routine
        .parameters
        .iter()
        .filter(|parameter| (parameter.mode == ParameterMode::Table) == of_table);
    let all = Vec::from_iter(all.map(item));
    match routine.form.direct().filter(|_| !of_table).and_then(|at| all.split_at_checked(at)) {
        Some((direct, ordered)) => {
            format!("{} ORDER BY {}", direct.join(", "), ordered.join(", ")).trim_start().to_owned()
        }
        None => all.join(", "),
    }
}

fn result(context: &ExecContext, routine: &RoutineDescriptor) -> Option<String> {
    let columns = listed(context, routine, true, false);
    if !columns.is_empty() {
        return Some(format!("TABLE({columns})"));
    }
    (!routine.options.is_procedure).then(|| {
        format!(
            "{}{}",
            if routine.options.returns_set { "SETOF " } else { "" },
            declared_type(context, &routine.returns, routine.domain)
        )
    })
}

fn routine_definition(context: &ExecContext, routine: &RoutineDescriptor) -> String {
    let options = &routine.options;
    let name = format!(
        "{} {}.{}",
        routine.kind().to_uppercase(),
        identifier(&routine.schema),
        identifier(&routine.name)
    );
    let mut lines =
        vec![format!("CREATE OR REPLACE {name}({})", listed(context, routine, false, true))];
    lines.extend(result(context, routine).map(|result| format!(" RETURNS {result}")));
    lines.push(format!(" LANGUAGE {}", language(routine).1));

    // The attributes that differ from the defaults share one line. The settings follow, one on each line.
    let cost = options.clauses.cost.as_ref().map(|cost| format!(" COST {cost}"));
    let rows = options.clauses.rows.as_ref().map(|rows| format!(" ROWS {rows}"));
    let flags = [
        (options.volatility == 'i', " IMMUTABLE"),
        (options.volatility == 's', " STABLE"),
        (options.parallel == 's', " PARALLEL SAFE"),
        (options.parallel == 'r', " PARALLEL RESTRICTED"),
        (options.strict, " STRICT"),
        (options.security_definer, " SECURITY DEFINER"),
        (options.clauses.leakproof, " LEAKPROOF"),
        (cost.is_some(), cost.as_deref().unwrap_or_default()),
        (rows.is_some(), rows.as_deref().unwrap_or_default()),
    ];
    lines.push(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, words)| *words).collect());
    if let Some(path) = &options.search_path {
        let schemas =
            Vec::from_iter(search_path_of(path, "$user").iter().map(|schema| quoted(schema)));
        let schemas = if schemas.is_empty() { quoted("") } else { schemas.join(", ") };
        lines.push(format!(" SET search_path TO {schemas}"));
    }
    for (name, value) in &options.clauses.settings {
        lines.push(format!(" SET {} TO {}", identifier(&Settings::spelling(name)), quoted(value)));
    }
    lines.retain(|line| !line.is_empty());

    // A body in the syntax of the SQL standard has no quotes.
    if let Some(body) = super::definition::body(context, routine) {
        return format!("{}\n{}\n", lines.join("\n"), body);
    }

    // Any other body gets a dollar quote that does not occur in it.
    let mut quote = format!("${}", routine.kind());
    while options.body.contains(&quote) {
        quote.push_str(&"x".repeat(quote.len()));
    }
    format!("{}\nAS {quote}${}{quote}$\n", lines.join("\n"), options.body)
}

pub(crate) fn trigger_text(context: &ExecContext, oid: u32, pretty: Option<bool>) -> Outcome {
    let catalog = context.catalog()?;
    let scope = scope(context, &catalog);
    let scope = if pretty == Some(true) { scope } else { CatalogScope { path: &[], ..scope } };
    let table = catalog.table_of_part(scope.database, oid);
    let found = table
        .and_then(|table| Some((table, table.triggers.iter().find(|trigger| trigger.oid == oid)?)));
    let text = found.map(|(table, trigger)| {
        trigger_definition(context, scope, table, trigger, pretty == Some(true))
    });
    Ok(text.as_deref().map_or(Datum::Null, Datum::text))
}

pub(crate) fn routine_text(context: &ExecContext, oid: u32) -> Outcome {
    if let Some(routine) =
        context.catalog()?.routine(oid).filter(|routine| routine.kind() == "aggregate")
    {
        return Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("\"{}\" is an aggregate function", routine.name),
        ));
    }
    if let Some(text) = super::signatures::built_in_definition(context, oid) {
        return Ok(Datum::text(&text));
    }
    of_routine(context, oid, |routine| Some(routine_definition(context, routine)))
}

pub(crate) fn body_text(context: &ExecContext, oid: u32) -> Outcome {
    of_routine(context, oid, |routine| super::definition::body(context, routine))
}

pub(crate) fn result_text(context: &ExecContext, oid: u32) -> Outcome {
    if let Some([_, result]) = super::signatures::built_in_texts(context, oid) {
        return Ok(result);
    }
    of_routine(context, oid, |routine| result(context, routine))
}

pub(crate) fn arguments_text(context: &ExecContext, oid: u32, with_defaults: bool) -> Outcome {
    if let Some([arguments, _]) = super::signatures::built_in_texts(context, oid) {
        return Ok(arguments);
    }
    of_routine(context, oid, |routine| Some(listed(context, routine, false, with_defaults)))
}

/// `pg_get_function_arg_default`. The first parameter has the number 1.
pub(crate) fn argument_default(context: &ExecContext, oid: u32, number: i64) -> Outcome {
    of_routine(context, oid, |routine| {
        let parameter = routine.parameters.get(usize::try_from(number - 1).ok()?)?;
        Some(super::definition::value(context, parameter.default.as_ref()?, &parameter.ty, false))
    })
}

/// Returns a text about a routine, or null if there is no such routine.
fn of_routine(
    context: &ExecContext,
    oid: u32,
    text: impl FnOnce(&RoutineDescriptor) -> Option<String>,
) -> Outcome {
    let text = context.catalog()?.routine(oid).and_then(|routine| text(routine));
    Ok(text.as_deref().map_or(Datum::Null, Datum::text))
}
