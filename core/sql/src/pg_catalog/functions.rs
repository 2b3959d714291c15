//! SQL functions that need the catalog, a sequence or the session.

use std::rc::Rc;

use super::cluster::UTF8;
use super::partitions::partition_key_text;
use super::statistics::relation_size;
use super::{advisory, comments, definition, names, paths, properties, references, views};
use crate::context::SERVER_VERSION;
use crate::context::execution::{ExecContext, Need};
use crate::context::transaction::write_without_majority;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::map::stable_hash;
use shardforge_planner::bind::deparse::identifier;
use shardforge_planner::catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::{PG_CATALOG, Relation};
use shardforge_value::codec::text::OidNames;
use shardforge_value::datum::Datum;
use shardforge_value::expr::EvalContext;
use shardforge_value::types::DataType;

type Outcome = Result<Datum, SqlError>;

/// Maximum duration of `pg_sleep`.
const SLEEP_SECONDS_MAX: f64 = 86_400.0 * 365.0;

/// The functions of PostgreSQL that the executor runs, because they wait or need a superuser.
const MAINTENANCE: [&str; 5] = [
    "pg_cancel_backend",
    "pg_reload_conf",
    "pg_stat_reset",
    "pg_stat_statements_reset",
    "pg_terminate_backend",
];

/// Calls a function by name.
pub(crate) fn call(
    context: &ExecContext,
    name: &str,
    args: &[Datum],
    _: &EvalContext<'_>,
) -> Outcome {
    let oid = |at: usize| args.get(at).and_then(Datum::as_i64).and_then(|n| u32::try_from(n).ok());
    let text = |at: usize| args.get(at).and_then(Datum::as_str).unwrap_or_default();
    Ok(match name {
        "\0routine" | "\0domain" => return routine(context, oid(0).unwrap_or(0), &args[1..]),
        "\0sequence" | "nextval" | "currval" | "lastval" | "setval" | "pg_sequence_last_value" => {
            return sequence_call(context, name, args);
        }
        _ if name.starts_with("shardforge_") || MAINTENANCE.contains(&name) => {
            let argument = args.first().cloned().unwrap_or(Datum::Null);
            return context.result_of(|| Need::Maintenance(name.to_owned(), argument));
        }
        "pg_notify" => notify(context, text(0), text(1))?,
        "version" => Datum::text(&format!("PostgreSQL {SERVER_VERSION}, compatible")),
        "obj_description" | "col_description" | "shobj_description" => {
            return comments::call(context, name, args);
        }
        "pg_my_temp_schema" => {
            let own = context.facts.temporary.schema();
            let schema = context.catalog()?.schema(context.facts.database.oid, &own);
            Datum::Oid(schema.map_or(0, |schema| schema.oid))
        }
        "format_type" => return names::format_type(context, args),
        "current_setting" | "set_config" | "current_schema" | "current_schemas" => {
            return paths::call(context, name, args);
        }
        "pg_get_userbyid" => user_name(context, oid(0))?,
        "pg_get_expr" => shown_expression(context, args)?,
        "pg_get_indexdef" => return index_definition(context, args),
        "pg_get_viewdef" => return view_definition(context, args),
        "pg_get_constraintdef" => {
            let pretty = args.get(1).and_then(Datum::as_bool).unwrap_or(false);
            constraint_definition(context, oid(0), pretty)?
        }
        "pg_get_serial_sequence" => return serial_sequence(context, text(0), text(1)),
        "pg_table_is_visible" => is_visible(context, oid(0))?,
        "pg_type_is_visible" => names::type_is_visible(context, oid(0))?,
        "pg_stat_get_numscans" | "pg_stat_get_live_tuples" => {
            return super::counters::call(context, name, oid(0).unwrap_or(0));
        }
        "pg_ls_waldir" => return super::telemetry::log_segments(context),
        "pg_sleep" => return sleep(context, args),
        "pg_get_partkeydef" => of_table(context, oid(0), partition_key_text)?,
        "pg_partition_ancestors" => of_table(context, oid(0), super::partitions::ancestors)?,

        _ if name.starts_with("to_reg") || name.starts_with("reg") => {
            by_name(context, name, text(0))?
        }
        "pg_encoding_to_char" if oid(0) == u32::try_from(UTF8).ok() => Datum::text("UTF8"),
        "pg_encoding_to_char" => Datum::text(""),
        "pg_char_to_encoding" if text(0).eq_ignore_ascii_case("utf8") => Datum::Int4(UTF8),
        "pg_char_to_encoding" => Datum::Int4(-1),
        other => match of_server(context, other) {
            Some(value) => value,
            None if name.contains("advisory") => return advisory::call(context, name, args),
            None if let Some(value) = properties::call(context, name, args)? => value,
            None if name.starts_with("pg_get_function") || name == "pg_get_triggerdef" => {
                return super::routines::definition(context, name, args);
            }
            None if is_size(name) => return relation_size(context, name, &args[0]),
            None => return super::privileges::call(context, name, args),
        },
    })
}

/// Returns the result of a function that describes the server, the session or its transaction. Returns `None` for other
/// functions.
fn of_server(context: &ExecContext, name: &str) -> Option<Datum> {
    let open = &context.open;
    let number = || Datum::Int8(i64::try_from(open.txn.id().number).unwrap_or(i64::MAX));
    Some(match name {
        "pg_client_encoding" => {
            Datum::text(&context.settings().show("client_encoding").unwrap_or_default())
        }
        "pg_postmaster_start_time" => super::counters::moment(Some(context.services.started)),
        "pg_listening_channels" => {
            let channels = context.facts.listener.channels();
            let channels = channels.iter().map(|channel| Datum::text(channel));
            Datum::array(DataType::Text, channels.collect())
        }
        "getdatabaseencoding" => Datum::text("UTF8"),
        "pg_trigger_depth" => Datum::Int4(context.nesting.triggers as i32),
        "txid_current" => {
            open.volatile.has_shown_number.set(true);
            number()
        }
        "txid_current_if_assigned"
            if open.txn.has_writes() || open.volatile.has_shown_number.get() =>
        {
            number()
        }
        "txid_current_if_assigned" => Datum::Null,
        "pg_export_snapshot" => Datum::text(&format!("{:016X}", open.txn.read_timestamp().0)),
        // Old versions are not counted by table.
        "pg_stat_get_dead_tuples" => Datum::Null,
        // Every node accepts writes, and no node compiles queries.
        "pg_is_in_recovery" | "pg_jit_available" => Datum::Bool(false),
        _ => return None,
    })
}

fn user_name(context: &ExecContext, oid: Option<u32>) -> Outcome {
    let catalog = context.catalog()?;
    let role = catalog.principals().find(|role| Some(role.oid) == oid);
    Ok(match role {
        Some(role) => Datum::text(&role.name),
        None => Datum::text(&format!("unknown (OID={})", oid.unwrap_or(0))),
    })
}

fn index_definition(context: &ExecContext, args: &[Datum]) -> Outcome {
    let oid = args.first().and_then(Datum::as_i64).and_then(|oid| u32::try_from(oid).ok());
    let catalog = context.catalog()?;
    let Some(Relation::Index(table, at)) = oid.and_then(|oid| catalog.relation_by_oid(oid)) else {
        return Ok(Datum::Null);
    };
    let index = &table.indexes[*at];
    let pretty = args.get(2).and_then(Datum::as_bool).unwrap_or(false);
    match args.get(1).and_then(Datum::as_i64) {
        None | Some(0) => {
            let visible = names::is_visible(context, &catalog, &Relation::Table(Rc::clone(table)));

            Ok(Datum::text(&definition::index(context, table, index, !(pretty && visible), pretty)))
        }
        Some(column) => {
            let at = usize::try_from(column - 1).ok();
            let key = at.and_then(|at| index.columns.get(at));
            let included = || {
                Some(identifier(
                    &table
                        .column_by_id(*index.options.include.get(at? - index.columns.len())?)?
                        .name,
                ))
            };
            Ok(Datum::text(
                &key.map(|key| definition::key(context, table, index, key, pretty))
                    .or_else(included)
                    .unwrap_or_default(),
            ))
        }
    }
}

/// `pg_get_viewdef`, which accepts the number or the name of a view.
fn view_definition(context: &ExecContext, args: &[Datum]) -> Outcome {
    let oid = match args.first() {
        Some(Datum::Text(name)) => names::regclass(context, name)?.as_i64(),
        other => other.and_then(Datum::as_i64),
    };
    let catalog = context.catalog()?;
    let view =
        catalog.queries(context.facts.database.oid).find(|view| Some(view.oid.into()) == oid);
    let text = |view: &ViewDescriptor| Datum::text(&definition::view(context, &catalog, view));
    Ok(view.map_or(Datum::Null, text))
}

/// Returns a stored expression with the names of relations and types. The third argument requests the form without
/// unnecessary parentheses.
fn shown_expression(context: &ExecContext, args: &[Datum]) -> Outcome {
    let stored = args.first().and_then(Datum::as_str).unwrap_or_default();
    let text = Datum::text(stored);
    if args.get(2).and_then(Datum::as_bool) != Some(true) {
        return Ok(text);
    }
    let catalog = context.catalog()?;
    let oid = args.get(1).and_then(Datum::as_i64).and_then(|oid| u32::try_from(oid).ok());
    let Some(Relation::Table(table)) = oid.and_then(|oid| catalog.relation_by_oid(oid)) else {
        return Ok(text);
    };
    if let Some(own) = table
        .indexes
        .iter()
        .flat_map(|index| index.options.stored())
        .chain(table.checks.iter().map(|check| &check.expr))
        .find(|own| definition::over_table(context, table, own, false) == stored)
    {
        return Ok(Datum::text(&definition::over_table(context, table, own, true)));
    }
    let shown = table.columns.iter().find_map(|column| {
        let plain = definition::default(context, table, column, false)?;
        (plain == stored).then(|| definition::default(context, table, column, true)).flatten()
    });
    Ok(shown.map_or(text, |shown| Datum::text(&shown)))
}

fn constraint_definition(context: &ExecContext, oid: Option<u32>, pretty: bool) -> Outcome {
    let catalog = context.catalog()?;
    let database = context.facts.database.oid;
    for table in catalog.tables(database) {
        if let Some(check) = table.checks.iter().find(|check| Some(check.oid) == oid) {
            return Ok(Datum::text(&definition::check(context, table, check, pretty)));
        }
    }
    match oid.and_then(|oid| catalog.relation_by_oid(oid)) {
        Some(Relation::Index(table, at)) if table.indexes[*at].constraint => {
            Ok(Datum::text(&definition::constraint(context, table, &table.indexes[*at], pretty)))
        }
        _ => {
            let text = oid.and_then(|oid| {
                references::definition(context, &catalog, oid)
                    .or_else(|| super::types::check_definition(context, &catalog, oid, pretty))
            });
            Ok(text.map_or(Datum::Null, |text| Datum::text(&text)))
        }
    }
}

fn is_visible(context: &ExecContext, oid: Option<u32>) -> Outcome {
    let catalog = context.catalog()?;
    match oid.and_then(|oid| catalog.relation_by_oid(oid)) {
        Some(relation) => Ok(Datum::Bool(names::is_visible(context, &catalog, relation))),
        None if oid.and_then(|oid| catalog.type_by_oid(oid)).is_some() => {
            names::type_is_visible(context, oid)
        }
        None => {
            let view = oid.and_then(views::by_oid);
            Ok(view.map_or(Datum::Null, |view| Datum::Bool(view.schema == PG_CATALOG)))
        }
    }
}

fn serial_sequence(context: &ExecContext, table: &str, column: &str) -> Outcome {
    let catalog = context.catalog()?;
    let oid = names::regclass(context, table)?;
    let oid = oid.as_i64().and_then(|oid| u32::try_from(oid).ok()).unwrap_or(0);
    let Some(Relation::Table(table)) = catalog.relation_by_oid(oid) else {
        return Ok(Datum::Null);
    };
    let Some(ordinal) = table.ordinal(column) else {
        let message = format!("column \"{column}\" of relation \"{}\" does not exist", table.name);
        return Err(SqlError::new(sqlstate::UNDEFINED_COLUMN, message));
    };
    let id = table.columns[ordinal].id;
    let owned = catalog.relations(table.database).find_map(|relation| match relation {
        Relation::Sequence(sequence) if sequence.owned_by == Some((oid, id)) => {
            let (schema, name) = (identifier(&sequence.schema), identifier(&sequence.name));
            Some(Datum::text(&format!("{schema}.{name}")))
        }
        _ => None, // belongs to another column
    });
    Ok(owned.unwrap_or(Datum::Null))
}

fn sleep(context: &ExecContext, args: &[Datum]) -> Outcome {
    if context.take_met().is_some() {
        return Ok(Datum::text(""));
    }
    match args.first() {
        Some(Datum::Float8(seconds)) if 0.0 < *seconds => {
            let time = std::time::Duration::from_secs_f64(seconds.min(SLEEP_SECONDS_MAX));
            Err(context.ask(Need::Sleep(time)))
        }
        _ => Ok(Datum::text("")), // no pause
    }
}

fn sequence_of(context: &ExecContext, args: &[Datum]) -> Result<Rc<SequenceDescriptor>, SqlError> {
    let oid = args.first().and_then(Datum::as_i64).and_then(|oid| u32::try_from(oid).ok());
    let catalog = context.catalog()?;
    match oid.and_then(|oid| catalog.relation_by_oid(oid)) {
        Some(Relation::Sequence(sequence)) => Ok(Rc::clone(sequence)),
        Some(other) => {
            let message = format!("\"{}\" is not a sequence", other.name());
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        None => {
            let message = format!("could not open relation with OID {}", oid.unwrap_or(0));
            Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message))
        }
    }
}

fn sequence_call(context: &ExecContext, name: &str, args: &[Datum]) -> Outcome {
    let memory = &context.facts.sequences;
    let not_yet =
        |message: String| Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    if name == "lastval" {
        let (catalog, last) = (context.catalog()?, memory.last.get());
        let last = last.and_then(|(oid, value)| Some((catalog.sequence_by_oid(oid)?, value)));
        let Some((sequence, value)) = last else {
            return not_yet("lastval is not yet defined in this session".to_owned());
        };
        return super::privileges::authorize_sequence(context, name, sequence)
            .map(|()| Datum::Int8(value));
    }
    let sequence = sequence_of(context, args)?;
    super::privileges::authorize_sequence(context, name, &sequence)?;
    match name {
        "nextval" => {
            context.open.check_writable("nextval()")?;
            let drawn = match context.open.draw_restarted(sequence.oid) {
                Some(drawn) => Some(drawn?),
                None => context
                    .open
                    .volatile
                    .draw_again(sequence.oid)
                    .or_else(|| context.services.numbers.try_sequence(&sequence)),
            };
            match drawn {
                Some(value) => {
                    context.open.volatile.drawn(memory, sequence.oid, value);
                    Ok(Datum::Int8(value))
                }
                None => Err(context.ask(Need::Values(sequence))),
            }
        }
        "currval" => match memory.values.borrow().get(&sequence.oid) {
            Some(value) => Ok(Datum::Int8(*value)),
            None => not_yet(format!(
                "currval of sequence \"{}\" is not yet defined in this session",
                sequence.name
            )),
        },
        "setval" => {
            context.open.check_writable("setval()")?;
            let value = args.get(1).and_then(Datum::as_i64).unwrap_or(0);
            let called = args.get(2).and_then(Datum::as_bool).unwrap_or(true);
            if !(sequence.min..=sequence.max).contains(&value) {
                let message = format!(
                    "setval: value {value} is out of bounds for sequence \"{}\" ({}..{})",
                    sequence.name, sequence.min, sequence.max
                );
                return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, message));
            }
            if !context.open.set_restarted(sequence.oid, value, called)
                && context.take_met().is_none()
            {
                return Err(context.ask(Need::Set(sequence, value, called)));
            }
            if called {
                memory.values.borrow_mut().insert(sequence.oid, value);
                let last = memory.last.get();
                memory.last.set(
                    last.map(|(oid, old)| (oid, if oid == sequence.oid { value } else { old })),
                );
            }
            Ok(Datum::Int8(value))
        }
        _ => sequence_state(context, name, sequence),
    }
}

impl OidNames for ExecContext {
    fn name_of(&self, ty: &DataType, oid: u32) -> Option<String> {
        let name = || names::name_of(self, ty, oid).map_or(Datum::Null, |name| Datum::text(&name));
        self.progress.once(oid.into(), || Ok(name())).ok()?.as_str().map(str::to_owned)
    }
}

impl shardforge_value::expr::Catalog for ExecContext {
    fn call(
        &self,
        name: &str,
        args: &[Datum],
        context: &EvalContext<'_>,
    ) -> Result<Datum, SqlError> {
        // The first argument distinguishes routines, domains and policies.
        let object = if let Some(Datum::Oid(oid)) = args.first() { *oid } else { 0 };
        let function = stable_hash(name.as_bytes()) ^ u64::from(object);
        self.progress.once(function, || call(self, name, args, context))
    }
}

fn sequence_state(context: &ExecContext, name: &str, sequence: Rc<SequenceDescriptor>) -> Outcome {
    Ok(match context.result_of(|| Need::State(sequence))? {
        Datum::Record(state) if name == "pg_sequence_last_value" => {
            if state.values[1] == Datum::Bool(true) { state.values[0].clone() } else { Datum::Null }
        }
        state => state,
    })
}

/// The functions that find an object by its name.
fn by_name(context: &ExecContext, name: &str, text: &str) -> Outcome {
    Ok(match name {
        "to_regclass" => names::resolve_class(context, text)?.map_or(Datum::Null, Datum::Oid),
        "to_regrole" => {
            context.catalog()?.principal(text).map_or(Datum::Null, |role| Datum::Oid(role.oid))
        }
        "to_regnamespace" => names::named(context, "regnamespacein", text).unwrap_or(Datum::Null),
        "to_regproc" => names::named(context, "regprocin", text).unwrap_or(Datum::Null),

        "to_regtype" => names::find_type(context, text)?.map_or(Datum::Null, Datum::Oid),
        "regclassin" => return names::regclass(context, text),
        _ => {
            return names::named(context, name, text);
        }
    })
}
fn of_table(
    context: &ExecContext,
    oid: Option<u32>,
    value: fn(&TableDescriptor) -> Option<Datum>,
) -> Outcome {
    Ok(context
        .catalog()?
        .table_by_oid(oid.unwrap_or(0))
        .and_then(|table| value(table))
        .unwrap_or(Datum::Null))
}

fn routine(context: &ExecContext, oid: u32, args: &[Datum]) -> Outcome {
    context.result_of(|| Need::Routine(oid, args.to_vec()))
}

fn is_size(name: &str) -> bool {
    name.ends_with("_size") && !matches!(name, "pg_column_size" | "pg_tablespace_size")
}

fn notify(context: &ExecContext, channel: &str, payload: &str) -> Result<Datum, SqlError> {
    if context.services.source.lacks_majority() {
        return Err(write_without_majority("pg_notify"));
    }
    context.open.notifications().borrow_mut().notify(channel, payload)?;
    Ok(Datum::text(""))
}
