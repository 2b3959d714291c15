//! Functions that describe the session, the server and the objects of the catalog.
//!
//! The crate `sql` implements those that need a session.

use super::hook::BindHook;
use super::registry::{Implementation, Outcome, SetOutcome, text};
use super::series::column;
use crate::datum::{Array, Datum};
use crate::expr::EvalContext;
use crate::types::DataType;
use shardforge_base::keyword::{KeywordCategory, SqlKeyword};

functions!(
    #[sql(1349 oidvectortypes(OIDVECTOR) -> TEXT, Stable)]
    fn oidvectortypes(array: &Array, context: &EvalContext<'_>) -> Outcome {
        let names = array
            .items
            .iter()
            .map(|oid| oid.to_text(&DataType::Regtype, &context.render_options()));
        text(names.collect::<Result<Vec<_>, _>>()?.join(", "))
    }

    /// `pg_options_to_table`: splits options of the form `name=value`.
    #[sql(2289 pg_options_to_table(TEXT_ARRAY) -> RECORD {option_name: TEXT, option_value: TEXT}, Stable)]
    fn options(options: &Datum) -> SetOutcome {
        let Datum::Array(options) = options.clone() else { return column(std::iter::empty()) };
        let count = options.items.len();
        Ok(Box::new((0..count).map(move |at| {
            let option = options.items[at].as_str().unwrap_or_default();
            Ok(match option.split_once('=') {
                Some((name, value)) => vec![Datum::text(name), Datum::text(value)],
                None => vec![Datum::text(option), Datum::Null],
            })
        })))
    }

    #[sql(1686 pg_get_keywords() -> RECORD {word: TEXT, catcode: INTERNAL_CHAR, barelabel: BOOL, catdesc: TEXT, baredesc: TEXT}, Stable)]
    fn keywords() -> SetOutcome {
        let mut all = SqlKeyword::ALL.to_vec();
        all.sort_by_key(|keyword| keyword.text);
        Ok(Box::new(all.into_iter().map(|SqlKeyword { text, category }| {
            let (code, kind) = match category {
                KeywordCategory::Unreserved => ("U", "unreserved"),
                KeywordCategory::ColumnName => {
                    ("C", "unreserved (cannot be function or type name)")
                }
                KeywordCategory::TypeOrFunctionName => {
                    ("T", "reserved (can be function or type name)")
                }
                KeywordCategory::Reserved => ("R", "reserved"),
            };
            let is_bare = !SqlKeyword::needs_as(text);
            let label = if is_bare { "can be bare label" } else { "requires AS" };
            let [word, code, kind, label] = [text, code, kind, label].map(Datum::text);
            Ok(vec![word, code, Datum::Bool(is_bare), kind, label])
        })))
    }

    #[sql(745 current_user() -> NAME, Stable)]
    #[sql(710 getpgusername() -> NAME, Stable)]
    fn current_user(context: &EvalContext<'_>) -> Outcome {
        text(context.session()?.user.as_str())
    }

    #[sql(746 session_user() -> NAME, Stable)]
    fn session_user(context: &EvalContext<'_>) -> Outcome {
        text(context.session()?.session_user.as_str())
    }

    #[sql(861 current_database() -> NAME, Stable)]
    fn current_database(context: &EvalContext<'_>) -> Outcome {
        text(context.session()?.database.as_str())
    }

    #[sql(2026 pg_backend_pid() -> INT4, Stable)]
    fn backend_pid(context: &EvalContext<'_>) -> Outcome {
        Ok(Datum::Int4(context.session()?.backend_pid))
    }

    /// `pg_typeof`: the type of the value. The binder replaces the call by the declared type of the argument.
    #[sql(1619 pg_typeof(ANY) -> REGTYPE, Stable, lax, bind(BindHook::TypeOf))]
    fn typeof_value(value: &Datum) -> Outcome {
        Ok(Datum::Oid(value.natural_type().oid()))
    }
);

declarations! {
    #[sql(1216 col_description(OID, INT4) -> TEXT, Stable)]
    #[sql(817 current_query() -> TEXT, Volatile, lax)]
    #[sql(1402 current_schema() -> NAME, Stable)]
    #[sql(1403 current_schemas(BOOL) -> NAME_ARRAY, Stable)]
    #[sql(1081 format_type(OID, INT4) -> TEXT, Stable, lax)]
    #[sql(1039 getdatabaseencoding() -> NAME, Stable)]
    #[sql(2196 inet_client_addr() -> INET, Stable, lax)]
    #[sql(2197 inet_client_port() -> INT4, Stable, lax)]
    #[sql(2198 inet_server_addr() -> INET, Stable, lax)]
    #[sql(2199 inet_server_port() -> INT4, Stable, lax)]
    #[sql(1215 obj_description(OID, NAME) -> TEXT, Stable)]
    #[sql(1348 obj_description(OID) -> TEXT, Stable)]
    #[sql(810 pg_client_encoding() -> NAME, Stable)]
    #[sql(3815 pg_collation_is_visible(OID) -> BOOL, Stable)]
    #[sql(3843 pg_column_is_updatable(REGCLASS, INT2, BOOL) -> BOOL, Stable)]
    #[sql(2034 pg_conf_load_time() -> TIMESTAMPTZ, Stable)]
    #[sql(2093 pg_conversion_is_visible(OID) -> BOOL, Stable)]
    #[sql(3537 pg_describe_object(OID, OID, INT4) -> TEXT, Stable)]
    #[sql(2081 pg_function_is_visible(OID) -> BOOL, Stable)]
    #[sql(1387 pg_get_constraintdef(OID) -> TEXT, Stable)]
    #[sql(2508 pg_get_constraintdef(OID, BOOL) -> TEXT, Stable)]
    #[sql(1716 pg_get_expr(TEXT, OID) -> TEXT, Stable)]
    #[sql(2509 pg_get_expr(TEXT, OID, BOOL) -> TEXT, Stable)]
    #[sql(3808 pg_get_function_arg_default(OID, INT4) -> TEXT, Stable)]
    #[sql(2162 pg_get_function_arguments(OID) -> TEXT, Stable)]
    #[sql(2232 pg_get_function_identity_arguments(OID) -> TEXT, Stable)]
    #[sql(2165 pg_get_function_result(OID) -> TEXT, Stable)]
    #[sql(6197 pg_get_function_sqlbody(OID) -> TEXT, Stable)]
    #[sql(2098 pg_get_functiondef(OID) -> TEXT, Stable)]
    #[sql(1643 pg_get_indexdef(OID) -> TEXT, Stable)]
    #[sql(2507 pg_get_indexdef(OID, INT4, BOOL) -> TEXT, Stable)]
    #[sql(3408 pg_get_partition_constraintdef(OID) -> TEXT, Stable)]
    #[sql(3352 pg_get_partkeydef(OID) -> TEXT, Stable)]
    #[sql(1573 pg_get_ruledef(OID) -> TEXT, Stable)]
    #[sql(2504 pg_get_ruledef(OID, BOOL) -> TEXT, Stable)]
    #[sql(1665 pg_get_serial_sequence(TEXT, TEXT) -> TEXT, Stable)]
    #[sql(3415 pg_get_statisticsobjdef(OID) -> TEXT, Stable)]
    #[sql(6174 pg_get_statisticsobjdef_columns(OID) -> TEXT, Stable)]
    #[sql(6173 pg_get_statisticsobjdef_expressions(OID) -> TEXT_ARRAY, Stable)]
    #[sql(1662 pg_get_triggerdef(OID) -> TEXT, Stable)]
    #[sql(2730 pg_get_triggerdef(OID, BOOL) -> TEXT, Stable)]
    #[sql(1642 pg_get_userbyid(OID) -> NAME, Stable)]
    #[sql(1640 pg_get_viewdef(TEXT) -> TEXT, Stable)]
    #[sql(1641 pg_get_viewdef(OID) -> TEXT, Stable)]
    #[sql(2505 pg_get_viewdef(TEXT, BOOL) -> TEXT, Stable)]
    #[sql(2506 pg_get_viewdef(OID, BOOL) -> TEXT, Stable)]
    #[sql(3159 pg_get_viewdef(OID, INT4) -> TEXT, Stable)]
    #[sql(2855 pg_is_other_temp_schema(OID) -> BOOL, Stable)]
    #[sql(315 pg_jit_available() -> BOOL, Volatile)]
    #[sql(2854 pg_my_temp_schema() -> OID, Stable)]
    #[sql(2083 pg_opclass_is_visible(OID) -> BOOL, Stable)]
    #[sql(2082 pg_operator_is_visible(OID) -> BOOL, Stable)]
    #[sql(3829 pg_opfamily_is_visible(OID) -> BOOL, Stable)]
    #[sql(3296 pg_notification_queue_usage() -> FLOAT8, Volatile)]
    #[sql(2560 pg_postmaster_start_time() -> TIMESTAMPTZ, Stable)]
    #[sql(6121 pg_relation_is_publishable(REGCLASS) -> BOOL, Stable)]
    #[sql(3842 pg_relation_is_updatable(REGCLASS, BOOL) -> INT4, Stable)]
    #[sql(3403 pg_statistics_obj_is_visible(OID) -> BOOL, Stable)]
    #[sql(2079 pg_table_is_visible(OID) -> BOOL, Stable)]
    #[sql(3778 pg_tablespace_location(OID) -> TEXT, Stable)]
    #[sql(3163 pg_trigger_depth() -> INT4, Stable)]
    #[sql(3758 pg_ts_config_is_visible(OID) -> BOOL, Stable)]
    #[sql(3757 pg_ts_dict_is_visible(OID) -> BOOL, Stable)]
    #[sql(3756 pg_ts_parser_is_visible(OID) -> BOOL, Stable)]
    #[sql(3768 pg_ts_template_is_visible(OID) -> BOOL, Stable)]
    #[sql(2080 pg_type_is_visible(OID) -> BOOL, Stable)]
    #[sql(1993 shobj_description(OID, NAME) -> TEXT, Stable)]
    #[sql(3495 to_regclass(TEXT) -> REGCLASS, Stable)]
    #[sql(4086 to_regnamespace(TEXT) -> REGNAMESPACE, Stable)]
    #[sql(3494 to_regproc(TEXT) -> REGPROC, Stable)]
    #[sql(3479 to_regprocedure(TEXT) -> REGPROCEDURE, Stable)]
    #[sql(3492 to_regoper(TEXT) -> REGOPER, Stable)]
    #[sql(3476 to_regoperator(TEXT) -> REGOPERATOR, Stable)]
    #[sql(4195 to_regcollation(TEXT) -> REGCOLLATION, Stable)]
    #[sql(4093 to_regrole(TEXT) -> REGROLE, Stable)]
    #[sql(3493 to_regtype(TEXT) -> REGTYPE, Stable)]
    #[sql(2943 txid_current() -> INT8, Stable)]
    #[sql(3348 txid_current_if_assigned() -> INT8, Stable)]
    #[sql(89 version() -> TEXT, Stable)]
    => Implementation::Session;

    #[sql(3035 pg_listening_channels() -> TEXT, Stable)]
    #[sql(3425 pg_partition_ancestors(REGCLASS) -> REGCLASS {relid: REGCLASS}, Stable)]
    #[sql(3423 pg_partition_tree(REGCLASS) -> RECORD {relid: REGCLASS, parentrelid: REGCLASS, isleaf: BOOL, level: INT4}, Stable)]
    #[sql(14641 yb_servers() -> RECORD {host: TEXT, port: INT8, num_connections: INT8, node_type: TEXT, cloud: TEXT, region: TEXT, zone: TEXT,
        public_ip: TEXT, uuid: TEXT}, Volatile)]
    => Implementation::SessionSet;
}
