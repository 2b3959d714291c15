//! The table of the SQL functions that need the catalog or the session, and those that show definitions.
//!
//! The crate `value` declares their signatures. The executor has the functions that can wait.

use std::rc::Rc;

use crate::partitions::{ancestors, constraint_text, partition_key_text, partition_of, root, tree};
use crate::privileges::Inquired::*;
use crate::tuning::{statistics_are_visible, statistics_expressions, statistics_text};
use crate::{
    activity, comments, counters, database_boundary, definition, description, names, paths,
    privileges, properties, publications, references, routines, server, signatures, statistics,
    telemetry, views,
};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::bind::deparse::identifier;
use shardforge_planner::catalog::counters::RowEvent::{Deleted, Inserted, Updated};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::objects::ViewDescriptor;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_sql::context::address;
use shardforge_sql::context::catalog_functions::CatalogFunctions;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::Datum;
use shardforge_value::functions::{Arguments, FunctionDef};
use shardforge_value::types::type_table::oid::{REGCONFIG, REGDICTIONARY};

pub(crate) type Outcome = Result<Datum, SqlError>;

type Code = fn(&ExecContext, &mut Arguments<'_>) -> Outcome;

/// Defines [`implementation`]. A line has the name of a function, the OIDs of its signatures, and a call of its code. The
/// code gets the context first. `_` stands for the next argument, converted to the type of the parameter.
macro_rules! implementations {
    (@value $arguments:ident _) => { $arguments.take()? };
    (@value $arguments:ident $constant:tt) => { $constant };
    ($($name:ident($oids:pat) => $($path:ident)::+($($value:tt),*);)*) => {
        /// Returns the name and the code of the function with this OID, or `None` if it is not in the table.
        pub fn implementation(oid: u32) -> Option<(&'static str, Code)> {
            match oid {
                $($oids => Some((stringify!($name), |context, _arguments| {
                    $($path)::+(context, $(implementations!(@value _arguments $value)),*)
                        .map(|result| context.shown_by(stringify!($name), result))
                })),)*
                _ => None, // can wait, or needs no session
            }
        }
    };
}

implementations! {
    version(89) => server::version();
    pg_postmaster_start_time(2560) => server::start_time();
    pg_is_in_recovery(3810) => server::never();
    pg_jit_available(315) => server::never();
    inet_client_addr(2196) => activity::own_address(false, 0);
    inet_client_port(2197) => activity::own_address(false, 1);
    inet_server_addr(2198) => activity::own_address(true, 0);
    inet_server_port(2199) => activity::own_address(true, 1);
    current_query(817) => activity::own_query();
    pg_trigger_depth(3163) => server::trigger_depth();
    txid_current(2943) => server::transaction_number(true, _);
    txid_current_if_assigned(3348) => server::transaction_number(false, _);
    pg_current_xact_id(5059) => server::transaction_number(true, _);
    pg_current_xact_id_if_assigned(5060) => server::transaction_number(false, _);
    // No node has a list of all running or ended transactions.
    pg_current_snapshot(5061) => unsupported(_);
    pg_xact_status(5066) => unsupported(_);
    txid_current_snapshot(2944) => unsupported(_);
    txid_status(3360) => unsupported(_);
    pg_export_snapshot(3809) => server::export_snapshot();
    pg_get_publication_tables(6119) => publications::tables(_);
    pg_get_replica_identity_index(6120) => publications::identity_index(_);
    pg_notify(3036) => server::notify(_, _);
    pg_listening_channels(3035) => server::listening_channels();
    pg_notification_queue_usage(3296) => server::queue_usage();
    pg_ls_waldir(3354) => telemetry::log_segments();

    current_setting(2077 | 3294) => paths::current_setting(_, _);
    pg_client_encoding(810) => paths::current_setting("client_encoding", None);
    getdatabaseencoding(1039) => paths::current_setting("server_encoding", None);
    set_config(2078) => paths::set_config(_, _, _);
    current_schema(1402) => paths::current_schema();
    current_schemas(1403) => paths::current_schemas(_);
    pg_my_temp_schema(2854) => paths::temporary_schema();
    pg_is_other_temp_schema(2855) => paths::is_foreign_temporary_schema(_);

    format_type(1081) => names::format_type(_, _);
    to_regclass(3495) => names::to_regclass(_);
    to_regtype(3493) => names::to_regtype(_);
    to_regnamespace(4086) => names::try_named(_, _);
    to_regproc(3494) => names::try_named(_, _);
    to_regprocedure(3479) => names::try_named(_, _);
    to_regoper(3492) => names::try_named(_, _);
    to_regoperator(3476) => names::try_named(_, _);
    to_regcollation(4195) => names::try_named(_, _);
    to_regrole(4093) => names::try_named(_, _);
    obj_description(1215 | 1348) => comments::description(_, _, 0);
    shobj_description(1993) => comments::description(_, _, 0);
    col_description(1216) => comments::description(_, None, _);

    pg_describe_object(3537) => description::describe(_, _, _);
    pg_get_userbyid(1642) => user_name(_);
    pg_get_expr(1716 | 2509) => shown_expression(_, _, _);
    pg_get_indexdef(1643 | 2507) => index_definition(_, _, _);
    pg_get_viewdef(1640 | 1641 | 2505 | 2506 | 3159) => view_definition(_, _);
    pg_get_ruledef(1573 | 2504) => rule_definition(_, _);
    pg_get_constraintdef(1387 | 2508) => constraint_definition(_, _);
    pg_get_serial_sequence(1665) => serial_sequence(_, _);
    pg_get_triggerdef(1662 | 2730) => routines::trigger_text(_, _);
    pg_get_functiondef(2098) => routines::routine_text(_);
    pg_get_function_result(2165) => routines::result_text(_);
    pg_get_function_arguments(2162) => routines::arguments_text(_, true);
    pg_get_function_identity_arguments(2232) => routines::arguments_text(_, false);
    pg_get_function_arg_default(3808) => routines::argument_default(_, _);
    pg_get_partkeydef(3352) => of_table(_, partition_key_text);
    pg_get_partition_constraintdef(3408) => of_table(_, constraint_text);
    pg_partition_tree(3423) => tree(_);
    yb_servers(14641) => super::topology::servers();
    ctid(9289) => address::of_row(_, _, _);
    xmin(9524) => address::stamp(_);
    tableoid(9539) => address::table(_);
    tableoid(9226) => partition_of(_, _, _);
    pg_partition_root(3424) => root(_);
    pg_partition_ancestors(3425) => ancestors(_);

    pg_table_is_visible(2079) => is_visible(_);
    pg_type_is_visible(2080) => names::type_is_visible(_);
    pg_function_is_visible(2081) => properties::function_is_visible(_);
    pg_collation_is_visible(3815) => super::linguistic::collation_is_visible(_);
    pg_ts_config_is_visible(3758) => super::linguistic::search_object_is_visible(REGCONFIG, _);
    pg_ts_dict_is_visible(3757) => super::linguistic::search_object_is_visible(REGDICTIONARY, _);
    pg_ts_parser_is_visible(3756) => properties::is_listed("pg_ts_parser", _);
    pg_ts_template_is_visible(3768) => properties::is_listed("pg_ts_template", _);
    pg_operator_is_visible(2082) => signatures::operator_is_visible(_);
    pg_opclass_is_visible(2083) => properties::is_listed("pg_opclass", _);
    pg_opfamily_is_visible(3829) => properties::is_listed("pg_opfamily", _);
    pg_relation_is_updatable(3842) => properties::relation_is_updatable(_, _);
    pg_column_is_updatable(3843) => properties::column_is_updatable(_, _, _);
    pg_relation_is_publishable(6121) => properties::is_publishable(_);
    pg_relation_filenode(2999) => properties::file_node(_);
    pg_tablespace_location(3778) => properties::tablespace_location(_);

    pg_stat_get_tuples_inserted(1931) => counters::committed_rows(_, Inserted);
    pg_stat_get_xact_tuples_inserted(3040) => counters::own_rows(_, Inserted);
    pg_stat_get_tuples_updated(1932) => counters::committed_rows(_, Updated);
    pg_stat_get_xact_tuples_updated(3041) => counters::own_rows(_, Updated);
    pg_stat_get_tuples_deleted(1933) => counters::committed_rows(_, Deleted);
    pg_stat_get_xact_tuples_deleted(3042) => counters::own_rows(_, Deleted);
    pg_stat_get_numscans(1928) => counters::scans(_);
    pg_stat_get_live_tuples(2878) => counters::live_rows(_);
    pg_relation_size(2325 | 2332) => statistics::relation_size(_, _);
    pg_table_size(2997) => statistics::relation_size(_, _);
    pg_indexes_size(2998) => statistics::indexes_size(_);
    pg_total_relation_size(2286) => statistics::total_size(_);
    pg_tablespace_size(2322 | 2323) => statistics::tablespace_size(_);
    pg_database_size(2168 | 2324) => statistics::database_size(_);

    acldefault(3943) => privileges::default_acl(_, _);
    row_security_active(3298 | 3299) => privileges::row_security_active(_);
    pg_has_role(2705..=2710) => privileges::has(Role, _);
    has_table_privilege(1922..=1927) => privileges::has(Table, _);
    has_sequence_privilege(2181..=2186) => privileges::has(Sequence, _);
    has_column_privilege(3012..=3023) => privileges::has(Column, _);
    has_any_column_privilege(3024..=3029) => privileges::has(AnyColumn, _);
    has_database_privilege(2250..=2255) => privileges::has(Database, _);
    has_schema_privilege(2268..=2273) => privileges::has(Schema, _);
    has_function_privilege(2256..=2261) => privileges::has(Function, _);
    has_type_privilege(3138..=3143) => privileges::has(Type, _);
    has_language_privilege(2262..=2267) => privileges::has(Language, _);
    has_tablespace_privilege(2390..=2395) => privileges::has(Tablespace, _);
    has_server_privilege(3006..=3011) => privileges::has(Server, _);
    has_foreign_data_wrapper_privilege(3000..=3005) => privileges::has(ForeignDataWrapper, _);

    // Conversions do not exist, so no OID has a result.
    pg_conversion_is_visible(2093) => null();
    pg_statistics_obj_is_visible(3403) => statistics_are_visible(_);
    pg_get_statisticsobjdef(3415) => statistics_text(_, true);
    pg_get_statisticsobjdef_columns(6174) => statistics_text(_, false);
    pg_get_statisticsobjdef_expressions(6173) => statistics_expressions(_);
    pg_get_function_sqlbody(6197) => routines::body_text(_);
    // Old versions are not counted by table.
    pg_stat_get_dead_tuples(2879) => null();

    // The queries of tools contain these functions, mostly over tables without rows.
    pg_conf_load_time(2034) => unsupported(_);
    pg_filenode_relation(3454) => unsupported(_);
    pg_relation_filepath(3034) => unsupported(_);
}

fn null(_: &ExecContext) -> Outcome {
    Ok(Datum::Null)
}

fn unsupported(_: &ExecContext, function: &FunctionDef) -> Outcome {
    Err(SqlError::unsupported(format!("function {}", function.name)))
}

fn user_name(context: &ExecContext, oid: u32) -> Outcome {
    let catalog = context.catalog()?;
    let role = catalog.principals().find(|role| role.oid == oid);
    Ok(match role {
        Some(role) => Datum::text(&role.name),
        None => Datum::text(&format!("unknown (OID={oid})")),
    })
}

fn index_definition(
    context: &ExecContext,
    oid: u32,
    column: Option<i64>,
    pretty: Option<bool>,
) -> Outcome {
    let catalog = context.catalog()?;
    let Some(Relation::Index(table, at)) = catalog.relation_by_oid(oid) else {
        return Ok(Datum::Null);
    };
    let index = &table.indexes[*at];
    let pretty = pretty.unwrap_or(false);
    match column {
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
fn view_definition(context: &ExecContext, view: &Datum, form: &[Datum]) -> Outcome {
    let pretty = form.first().is_some_and(|argument| argument.as_bool() != Some(false));
    let oid = match view {
        Datum::Text(name) => names::regclass(context, name)?.as_i64(),
        oid => oid.as_i64(),
    };
    let catalog = context.catalog()?;
    let view =
        catalog.queries(context.facts.database.oid).find(|view| Some(view.oid.into()) == oid);
    let text =
        |view: &ViewDescriptor| Datum::text(&definition::view(context, &catalog, view, pretty));
    Ok(view.map_or(Datum::Null, text))
}

/// `pg_get_ruledef`. Only views have rules.
fn rule_definition(context: &ExecContext, oid: u32, pretty: Option<bool>) -> Outcome {
    let catalog = context.catalog()?;
    let pretty = pretty == Some(true);
    let view = catalog.queries(context.facts.database.oid).find(|view| view.oid == oid);
    let Some((view, relation)) = view.zip(catalog.relation_by_oid(oid)) else {
        return Ok(Datum::Null);
    };
    let is_short = pretty && names::is_visible(context, &catalog, relation);
    let schema = if is_short { String::new() } else { identifier(relation.schema()) + "." };
    let name = identifier(relation.name());
    let query = definition::view(context, &catalog, view, pretty);
    Ok(Datum::text(&format!(
        "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {schema}{name} DO INSTEAD {query}"
    )))
}

/// Returns a stored expression with the names of relations and types. The third argument requests the form without
/// unnecessary parentheses.
fn shown_expression(
    context: &ExecContext,
    stored: &str,
    oid: u32,
    pretty: Option<bool>,
) -> Outcome {
    let text = Datum::text(stored);
    if pretty != Some(true) {
        return Ok(text);
    }
    let catalog = context.catalog()?;
    let Some(Relation::Table(table)) = catalog.relation_by_oid(oid) else {
        return Ok(text);
    };
    Ok(crate::pretty::expression(context, table, stored).map_or(text, |shown| Datum::text(&shown)))
}

fn constraint_definition(context: &ExecContext, oid: u32, pretty: Option<bool>) -> Outcome {
    let catalog = context.catalog()?;
    let pretty = pretty == Some(true);
    let database = context.facts.database.oid;
    if let Some(table) = catalog.table_of_part(database, oid)
        && let Some(check) = table.checks.iter().find(|check| check.oid == oid)
    {
        return Ok(Datum::text(&definition::check(context, table, check, pretty)));
    }
    let mut triggers =
        catalog.table_of_part(database, oid).into_iter().flat_map(|table| &table.triggers);
    if let Some(trigger) =
        triggers.find(|trigger| trigger.oid == oid && trigger.clauses.is_constraint)
    {
        return Ok(Datum::text(match trigger.clauses.deferred {
            None => "TRIGGER",
            Some(false) => "TRIGGER DEFERRABLE",
            Some(true) => "TRIGGER DEFERRABLE INITIALLY DEFERRED",
        }));
    }
    match catalog.relation_by_oid(oid) {
        Some(Relation::Index(table, at)) if table.indexes[*at].constraint => {
            Ok(Datum::text(&definition::constraint(context, table, &table.indexes[*at], pretty)))
        }
        _ => {
            let text = references::definition(context, &catalog, oid)
                .or_else(|| super::types::check_definition(context, &catalog, oid, pretty));
            Ok(text.map_or(Datum::Null, |text| Datum::text(&text)))
        }
    }
}

fn is_visible(context: &ExecContext, oid: u32) -> Outcome {
    let catalog = context.catalog()?;
    match catalog.relation_by_oid(oid) {
        Some(relation) => Ok(Datum::Bool(names::is_visible(context, &catalog, relation))),
        None if catalog.type_by_oid(oid).is_some() => names::type_is_visible(context, oid),
        None => {
            let view = views::by_oid(oid);
            Ok(view.map_or(Datum::Null, |view| {
                Datum::Bool(
                    views::find_view(names::scope(context, &catalog), None, view.name).is_some(),
                )
            }))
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
    let owned = catalog.sequences_of(oid).find(|sequence| sequence.owned_by == Some((oid, id)));
    Ok(owned.map_or(Datum::Null, |sequence| {
        Datum::text(&format!("{}.{}", identifier(&sequence.schema), identifier(&sequence.name)))
    }))
}

/// The entry points for expressions.
pub static CATALOG_FUNCTIONS: CatalogFunctions = CatalogFunctions {
    call,
    name_of: names::name_of,
    oid_of: names::named,
    text_mapping: crate::linguistic::mapping,
    text_dictionary: |context, oid| names::scope(context, &*context.catalog()?).dictionary(oid),
};

fn call(context: &ExecContext, arguments: Arguments<'_>) -> Outcome {
    let values = database_boundary::hidden_from(arguments.function.name, arguments.values, context);
    match implementation(arguments.function.oid) {
        Some((_, code)) => code(context, &mut Arguments { values: &values, ..arguments }),
        None => Err(SqlError::unsupported(format!("function {} here", arguments.function.name))),
    }
}

fn of_table(
    context: &ExecContext,
    oid: u32,
    value: fn(&ExecContext, &Catalog, &Rc<TableDescriptor>) -> Option<Datum>,
) -> Outcome {
    let catalog = context.catalog()?;
    Ok(catalog
        .table_by_oid(oid)
        .and_then(|table| value(context, &catalog, table))
        .unwrap_or(Datum::Null))
}
