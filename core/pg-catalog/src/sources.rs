//! The table that states where the rows of each system view come from. It has no default.
//!
//! `core/tests/sql/system_views.rs` writes `docs/reference/system-views.md` from it.

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use self::RowSource::{Awaited, Empty, Missing, Query, Rows, Stored};
use crate::rows::Source;
use crate::subscriptions::Aspect;
use crate::{
    activity, cluster, comments, counters, defined, depend, fixed, information, lineage,
    linguistic, operator_classes, operators, partitions, publications, references, relations,
    routines, security, session, statistics, subscriptions, telemetry, topology, tuning, types,
    vectors, views,
};
use shardforge_base::error::SqlError;
use shardforge_base::routing::IndexRef;
use shardforge_sql::store::large_object::{OBJECTS, PAGES};
use shardforge_value::datum::{Datum, Row};

type PendingRows<'a> = LocalBoxFuture<'a, Result<Vec<Row>, SqlError>>;

/// Where the rows of a view come from.
pub(crate) enum RowSource {
    /// A function computes them.
    Rows(fn(&Source<'_>) -> Vec<Row>),
    /// A function that can pause, or wait for a shard or a node, computes them.
    Awaited(for<'a> fn(&'a Source<'a>) -> PendingRows<'a>),
    /// The query with the view's name in `derived.sql` returns them.
    Query,
    /// The executor reads them in batches from a table. A condition on `key_column` narrows the scan.
    Stored { table: IndexRef, key_column: &'static str },
    /// The view has no rows, and that is the true answer for this reason.
    Empty(&'static str),
    /// The view has no rows, although what it describes can exist. The text names the gap.
    Missing(&'static str),
}

const NO_FOREIGN_DATA: &str = "foreign data wrappers cannot be created";
const NO_STORED_CATALOG: &str = "the relations of the catalog are computed, not stored";

/// Each line of `system_views.txt` has an entry, in the same order.
#[rustfmt::skip]
static SOURCES: &[(&str, RowSource)] = &[
    // information_schema
    ("administrable_role_authorizations", Query),
    ("applicable_roles", Rows(security::applicable_roles)),
    ("attributes", Query),
    ("character_sets", Query),
    ("check_constraint_routine_usage", Query),
    ("check_constraints", Query),
    ("collation_character_set_applicability", Query),
    ("collations", Query),
    ("column_column_usage", Query),
    ("column_domain_usage", Query),
    ("column_options", Empty(NO_FOREIGN_DATA)),
    ("column_privileges", Rows(security::column_privileges)),
    ("column_udt_usage", Query),
    ("columns", Awaited(|source| information::columns(source).map(Ok).boxed_local())),
    ("constraint_column_usage", Rows(information::constraint_column_usage)),
    ("constraint_table_usage", Query),
    ("data_type_privileges", Query),
    ("domain_constraints", Query),
    ("domain_udt_usage", Query),
    ("domains", Query),
    ("element_types", Query),
    ("enabled_roles", Rows(security::enabled_roles)),
    ("foreign_data_wrapper_options", Empty(NO_FOREIGN_DATA)),
    ("foreign_data_wrappers", Empty(NO_FOREIGN_DATA)),
    ("foreign_server_options", Empty(NO_FOREIGN_DATA)),
    ("foreign_servers", Empty(NO_FOREIGN_DATA)),
    ("foreign_table_options", Empty(NO_FOREIGN_DATA)),
    ("foreign_tables", Empty(NO_FOREIGN_DATA)),
    ("information_schema_catalog_name", Query),
    ("key_column_usage", Rows(information::key_column_usage)),
    ("parameters", Query),
    ("referential_constraints", Rows(references::referential)),
    ("role_column_grants", Query),
    ("role_routine_grants", Query),
    ("role_table_grants", Query),
    ("role_udt_grants", Query),
    ("role_usage_grants", Query),
    ("routine_column_usage", Missing("pg_depend does not list the columns that the body of a routine reads")),
    ("routine_privileges", Rows(security::routine_privileges)),
    ("routine_routine_usage", Query),
    ("routine_sequence_usage", Query),
    ("routine_table_usage", Query),
    ("routines", Query),
    ("schemata", Rows(information::schemata)),
    ("sequences", Rows(information::sequences)),
    ("table_constraints", Rows(information::table_constraints)),
    ("table_privileges", Rows(security::table_privileges)),
    ("tables", Awaited(|source| information::tables(source).map(Ok).boxed_local())),
    ("transforms", Empty("transforms cannot be created")),
    ("triggered_update_columns", Query),
    ("triggers", Rows(routines::standard_triggers)),
    ("udt_privileges", Query),
    ("usage_privileges", Query),
    ("user_defined_types", Query),
    ("user_mapping_options", Empty(NO_FOREIGN_DATA)),
    ("user_mappings", Empty(NO_FOREIGN_DATA)),
    ("view_column_usage", Awaited(|source| lineage::rows(source).map(Ok).boxed_local())),
    ("view_routine_usage", Query),
    ("view_table_usage", Awaited(|source| lineage::rows(source).map(Ok).boxed_local())),
    ("views", Awaited(|source| information::views(source).map(Ok).boxed_local())),

    // pg_catalog
    ("pg_aggregate", Rows(|source| [fixed::aggregates(source), defined::aggregates(source)].concat())),
    ("pg_am", Rows(cluster::access_methods)),
    ("pg_amop", Missing("the operators and functions of operator classes are not listed")),
    ("pg_amproc", Missing("the operators and functions of operator classes are not listed")),
    ("pg_attrdef", Rows(relations::defaults)),
    ("pg_attribute", Awaited(|source| relations::attributes(source).map(Ok).boxed_local())),
    ("pg_auth_members", Rows(security::all_memberships)),
    ("pg_authid", Rows(security::roles)),
    ("pg_available_extension_versions", Query),
    ("pg_available_extensions", Rows(comments::available_extensions)),
    ("pg_backend_memory_contexts", Empty("the server has no memory contexts")),
    ("pg_cast", Rows(|source| [fixed::casts(source), defined::casts(source)].concat())),
    ("pg_class", Rows(relations::classes)),
    ("pg_collation", Rows(linguistic::collations)),
    ("pg_config", Empty("the server is not built from PostgreSQL's sources")),
    ("pg_constraint", Rows(constraints)),
    ("pg_conversion", Empty("conversions of encodings are no objects of the catalog")),
    ("pg_cursors", Rows(session::cursors)),
    ("pg_database", Rows(cluster::databases)),
    ("pg_db_role_setting", Rows(cluster::default_settings)),
    ("pg_default_acl", Rows(security::default_privileges)),
    ("pg_depend", Rows(depend::dependencies)),
    ("pg_description", Rows(comments::descriptions)),
    ("pg_enum", Rows(types::labels)),
    ("pg_event_trigger", Empty("event triggers cannot be created")),
    ("pg_extension", Rows(comments::extensions)),
    ("pg_file_settings", Empty("the server has none of PostgreSQL's configuration files")),
    ("pg_foreign_data_wrapper", Empty(NO_FOREIGN_DATA)),
    ("pg_foreign_server", Empty(NO_FOREIGN_DATA)),
    ("pg_foreign_table", Empty(NO_FOREIGN_DATA)),
    ("pg_group", Query),
    ("pg_hba_file_rules", Empty("the server has none of PostgreSQL's configuration files")),
    ("pg_ident_file_mappings", Empty("the server has none of PostgreSQL's configuration files")),
    ("pg_index", Rows(relations::indexes)),
    ("pg_indexes", Rows(relations::index_texts)),
    ("pg_inherits", Rows(partitions::inherits)),
    ("pg_init_privs", Missing("the initial privileges of built-in objects are not listed")),
    ("pg_language", Rows(cluster::languages)),
    ("pg_largeobject", Stored { table: PAGES, key_column: "loid" }),
    ("pg_largeobject_metadata", Stored { table: OBJECTS, key_column: "oid" }),
    ("pg_locks", Awaited(|source| activity::locks(source).map(Ok).boxed_local())),
    ("pg_matviews", Awaited(|source| relations::materialized_views(source).map(Ok).boxed_local())),
    ("pg_namespace", Rows(cluster::namespaces)),
    ("pg_opclass", Rows(operator_classes::classes)),
    ("pg_operator", Rows(|source| [operators::operators(source), defined::operators(source)].concat())),
    ("pg_opfamily", Rows(operator_classes::families)),
    ("pg_parameter_acl", Empty("privileges on parameters cannot be granted")),
    ("pg_partitioned_table", Rows(partitions::partitioned)),
    ("pg_policies", Rows(security::policies)),
    ("pg_policy", Rows(security::policies)),
    ("pg_prepared_statements", Rows(session::prepared_statements)),
    ("pg_prepared_xacts", Awaited(|source| session::prepared_transactions(source).boxed_local())),
    ("pg_proc", Rows(|source| [fixed::functions(source), routines::routines(source)].concat())),
    ("pg_publication", Awaited(|source| publications::definitions(source).map(Ok).boxed_local())),
    ("pg_publication_namespace", Awaited(|source| publications::listed_schemas(source).map(Ok).boxed_local())),
    ("pg_publication_rel", Awaited(|source| publications::listed_tables(source).map(Ok).boxed_local())),
    ("pg_publication_tables", Awaited(|source| publications::published_tables(source).map(Ok).boxed_local())),
    ("pg_range", Rows(types::ranges)),
    ("pg_replication_origin", Empty("a subscription stores its position without an origin")),
    ("pg_replication_origin_status", Empty("a subscription stores its position without an origin")),
    ("pg_replication_slots", Awaited(|source| publications::slots(source).boxed_local())),
    ("pg_rewrite", Rows(depend::rules)),
    ("pg_roles", Rows(security::roles)),
    ("pg_rules", Empty("rules cannot be created")),
    ("pg_seclabel", Empty("security labels cannot be set")),
    ("pg_seclabels", Empty("security labels cannot be set")),
    ("pg_sequence", Awaited(|source| relations::sequences(source).boxed_local())),
    ("pg_sequences", Awaited(|source| relations::sequences(source).boxed_local())),
    ("pg_settings", Rows(cluster::settings)),
    ("pg_shadow", Rows(security::roles)),
    ("pg_shdepend", Query),
    ("pg_shdescription", Rows(comments::descriptions)),
    ("pg_shmem_allocations", Empty("the server has no shared memory")),
    ("pg_shseclabel", Empty("security labels cannot be set")),
    ("pg_stat_activity", Awaited(|source| activity::activity(source).map(Ok).boxed_local())),
    ("pg_stat_all_indexes", Rows(counters::indexes)),
    ("pg_stat_all_tables", Rows(counters::tables)),
    ("pg_stat_archiver", Rows(counters::absent_process)),
    ("pg_stat_bgwriter", Rows(counters::absent_process)),
    ("pg_stat_database", Rows(telemetry::databases)),
    ("pg_stat_database_conflicts", Query),
    ("pg_stat_gssapi", Query),
    ("pg_stat_progress_analyze", Missing("the progress of this command is not recorded")),
    ("pg_stat_progress_basebackup", Empty("the server sends no base backups")),
    ("pg_stat_progress_cluster", Empty("no table is rewritten by CLUSTER or VACUUM FULL")),
    ("pg_stat_progress_copy", Missing("the progress of this command is not recorded")),
    ("pg_stat_progress_create_index", Rows(activity::index_builds)),
    ("pg_stat_progress_vacuum", Missing("the progress of this command is not recorded")),
    ("pg_stat_recovery_prefetch", Rows(counters::absent_process)),
    ("pg_stat_replication", Awaited(|source| publications::slots(source).boxed_local())),
    ("pg_stat_replication_slots", Missing("the transactions of a slot are not counted")),
    ("pg_stat_slru", Empty("the server has no shared memory")),
    ("pg_stat_ssl", Awaited(|source| activity::encryption(source).map(Ok).boxed_local())),
    ("pg_stat_statements", Awaited(|source| telemetry::statements(source).map(Ok).boxed_local())),
    ("pg_stat_subscription", Awaited(|source| subscriptions::rows(source, Aspect::Worker).boxed_local())),
    ("pg_stat_subscription_stats", Awaited(|source| subscriptions::rows(source, Aspect::Errors).boxed_local())),
    ("pg_stat_sys_indexes", Empty(NO_STORED_CATALOG)),
    ("pg_stat_sys_tables", Empty(NO_STORED_CATALOG)),
    ("pg_stat_user_functions", Missing("calls are not counted, also with `track_functions`")),
    ("pg_stat_user_indexes", Rows(counters::indexes)),
    ("pg_stat_user_tables", Rows(counters::tables)),
    ("pg_stat_wal", Rows(counters::absent_process)),
    ("pg_stat_wal_receiver", Empty("no node is a standby of PostgreSQL")),
    ("pg_stat_xact_all_tables", Rows(counters::transaction_tables)),
    ("pg_stat_xact_sys_tables", Empty(NO_STORED_CATALOG)),
    ("pg_stat_xact_user_functions", Missing("calls are not counted, also with `track_functions`")),
    ("pg_stat_xact_user_tables", Rows(counters::transaction_tables)),
    ("pg_statio_all_indexes", Query),
    ("pg_statio_all_sequences", Query),
    ("pg_statio_all_tables", Query),
    ("pg_statio_sys_indexes", Empty(NO_STORED_CATALOG)),
    ("pg_statio_sys_sequences", Empty(NO_STORED_CATALOG)),
    ("pg_statio_sys_tables", Empty(NO_STORED_CATALOG)),
    ("pg_statio_user_indexes", Query),
    ("pg_statio_user_sequences", Query),
    ("pg_statio_user_tables", Query),
    ("pg_statistic", Missing("only `pg_stats` shows the statistics of columns")),
    ("pg_statistic_ext", Rows(tuning::statistics)),
    ("pg_statistic_ext_data", Empty("ANALYZE computes no extended statistics")),
    ("pg_stats", Awaited(|source| statistics::column_statistics(source).boxed_local())),
    ("pg_stats_ext", Empty("ANALYZE computes no extended statistics")),
    ("pg_stats_ext_exprs", Empty("ANALYZE computes no extended statistics")),
    ("pg_subscription", Awaited(|source| subscriptions::rows(source, Aspect::Definition).boxed_local())),
    ("pg_subscription_rel", Awaited(|source| subscriptions::rows(source, Aspect::Tables).boxed_local())),
    ("pg_tables", Rows(relations::tables)),
    ("pg_tablespace", Rows(cluster::tablespaces)),
    ("pg_timezone_abbrevs", Rows(session::zone_abbreviations)),
    ("pg_timezone_names", Rows(session::time_zones)),
    ("pg_transform", Empty("transforms cannot be created")),
    ("pg_trigger", Rows(routines::triggers)),
    ("pg_ts_config", Rows(linguistic::configurations)),
    ("pg_ts_config_map", Rows(linguistic::mappings)),
    ("pg_ts_dict", Rows(linguistic::dictionaries)),
    ("pg_ts_parser", Rows(linguistic::parsers)),
    ("pg_ts_template", Rows(linguistic::templates)),
    ("pg_type", Rows(types::types)),
    ("pg_user", Rows(security::roles)),
    ("pg_user_mapping", Empty(NO_FOREIGN_DATA)),
    ("pg_user_mappings", Empty(NO_FOREIGN_DATA)),
    ("pg_views", Awaited(|source| relations::views(source).map(Ok).boxed_local())),
    ("shardforge_alarms", Rows(topology::alarms)),
    ("shardforge_jobs", Rows(activity::table_jobs)),
    ("shardforge_lineage", Awaited(|source| lineage::rows(source).map(Ok).boxed_local())),
    ("shardforge_nodes", Rows(topology::nodes)),
    ("shardforge_replicas", Rows(topology::replicas)),
    ("shardforge_shards", Rows(topology::shards)),
    ("shardforge_subscriptions", Awaited(|source| subscriptions::rows(source, Aspect::Summary).boxed_local())),
    ("shardforge_vector_indexes", Rows(vectors::graphs)),
];

/// Returns the source of a view, or `None` if no system view has the name.
pub(crate) fn row_source(name: &str) -> Option<&'static RowSource> {
    SOURCES.iter().find(|(view, _)| *view == name).map(|(_, source)| source)
}

/// Returns each system view with the words that describe its source in the reference.
///
/// # Panics
///
/// If the table of sources and the list of views differ.
pub fn view_sources() -> Vec<(&'static views::View, String)> {
    let names = Vec::from_iter(views::all().iter().map(|view| view.name));
    assert_eq!(Vec::from_iter(SOURCES.iter().map(|entry| entry.0)), names);
    let descriptions = SOURCES.iter().map(|(_, source)| match source {
        Rows(_) | Awaited(_) => "computed".to_owned(),
        Query => "a query over other views".to_owned(),
        Stored { .. } => "stored".to_owned(),
        Empty(reason) => format!("empty: {reason}"),
        Missing(gap) => format!("**missing**: {gap}"),
    });
    views::all().iter().zip(descriptions).collect()
}

/// `pg_constraint`
fn constraints(source: &Source<'_>) -> Vec<Row> {
    let kinds = [
        relations::constraints,
        references::constraints,
        routines::trigger_constraints,
        types::constraints,
    ];
    let mut rows = Vec::from_iter(kinds.into_iter().flat_map(|kind| kind(source)));
    // The actions and the match type of other constraints than foreign keys are spaces.
    for (at, _) in
        source.view.columns.iter().enumerate().filter(|(_, column)| column.0.ends_with("type"))
    {
        rows.iter_mut()
            .filter(|row| row[at].as_str() == Some(""))
            .for_each(|row| row[at] = Datum::text(" "));
    }
    rows
}
