//! SQL functions that need the catalog or the session, and never wait.

use std::rc::Rc;

use super::cluster::UTF8;
use super::partitions::partition_key_text;
use super::statistics::relation_size;
use super::{comments, definition, names, paths, properties, references, views};
use crate::context::SERVER_VERSION;
use crate::context::execution::ExecContext;
use crate::context::transaction::write_without_majority;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::bind::deparse::identifier;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::{PG_CATALOG, Relation};
use shardforge_value::codec::text::OidNames;
use shardforge_value::datum::Datum;
use shardforge_value::expr::EvalContext;
use shardforge_value::types::DataType;

type Outcome = Result<Datum, SqlError>;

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

impl OidNames for ExecContext {
    fn name_of(&self, ty: &DataType, oid: u32) -> Option<String> {
        names::name_of(self, ty, oid)
    }
}

impl shardforge_value::expr::Catalog for ExecContext {
    fn call(
        &self,
        name: &str,
        args: &[Datum],
        context: &EvalContext<'_>,
    ) -> Result<Datum, SqlError> {
        call(self, name, args, context)
    }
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
