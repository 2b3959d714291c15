//! The table that states where the rows of each system view come from. It has no default.
//!
//! `core/tests/sql/system_views.rs` writes `docs/reference/system-views.md` from it.

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;

use self::RowSource::{Awaited, Empty, Missing, Query, Rows, Stored};
use crate::rows::{LazyRows, Source};
use crate::subscriptions::Aspect;
use crate::{
    activity, cluster, comments, counters, defined, depend, fixed, information, lineage,
    linguistic, operator_classes, operators, partitions, progress, publications, references,
    relations, routines, security, session, statistics, subscriptions, telemetry, topology, tuning,
    types, vectors, views,
};
use shardforge_base::error::SqlError;
use shardforge_base::routing::IndexRef;
use shardforge_sql::store::large_object::{OBJECTS, PAGES};
use shardforge_value::datum::{Datum, Row};

type PendingRows<'a> = LocalBoxFuture<'a, Result<Vec<Row>, SqlError>>;

/// Where the rows of a view come from.
pub(crate) enum RowSource {
    /// An iterator computes them one by one, and the statement can pause after each. So the iterator must not hold a
    /// lock or a borrow of a `RefCell`.
    Rows(for<'a> fn(&'a Source<'a>) -> LazyRows<'a>),
    /// A function computes them that waits for a shard or a node, or that can work for long without a row. It must pause
    /// in each loop over the catalog.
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

/// Returns the source that has the rows of these functions, one after the other.
macro_rules! lazy {
    ($first:path $(, $next:path)*) => {
        Rows(|source| Box::new($first(source)$(.chain($next(source)))*))
    };
}

const NO_FOREIGN_DATA: &str = "foreign data wrappers cannot be created";
const NO_STORED_CATALOG: &str = "the relations of the catalog are computed, not stored";

/// Each line of `system_views.txt` has an entry, in the same order.
#[rustfmt::skip]
static SOURCES: &[(&str, RowSource)] = &[
    // information_schema
    ("administrable_role_authorizations", Query),
    ("applicable_roles", lazy!(security::applicable_roles)),
    ("attributes", Query),
    ("character_sets", Query),
    ("check_constraint_routine_usage", Query),
    ("check_constraints", Query),
    ("collation_character_set_applicability", Query),
    ("collations", Query),
    ("column_column_usage", Query),
    ("column_domain_usage", Query),
    ("column_options", Empty(NO_FOREIGN_DATA)),
    ("column_privileges", Awaited(|source| security::column_privileges(source).map(Ok).boxed_local())),
    ("column_udt_usage", Query),
    ("columns", lazy!(information::columns)),
    ("constraint_column_usage", lazy!(information::constraint_column_usage)),
    ("constraint_table_usage", Query),
    ("data_type_privileges", Query),
    ("domain_constraints", Query),
    ("domain_udt_usage", Query),
    ("domains", Query),
    ("element_types", Query),
    ("enabled_roles", lazy!(security::enabled_roles)),
    ("foreign_data_wrapper_options", Empty(NO_FOREIGN_DATA)),
    ("foreign_data_wrappers", Empty(NO_FOREIGN_DATA)),
    ("foreign_server_options", Empty(NO_FOREIGN_DATA)),
    ("foreign_servers", Empty(NO_FOREIGN_DATA)),
    ("foreign_table_options", Empty(NO_FOREIGN_DATA)),
    ("foreign_tables", Empty(NO_FOREIGN_DATA)),
    ("information_schema_catalog_name", Query),
    ("key_column_usage", lazy!(information::key_column_usage)),
    ("parameters", Query),
    ("referential_constraints", lazy!(references::referential)),
    ("role_column_grants", Query),
    ("role_routine_grants", Query),
    ("role_table_grants", Query),
    ("role_udt_grants", Query),
    ("role_usage_grants", Query),
    ("routine_column_usage", Missing("pg_depend does not list the columns that the body of a routine reads")),
    ("routine_privileges", Awaited(|source| security::routine_privileges(source).map(Ok).boxed_local())),
    ("routine_routine_usage", Query),
    ("routine_sequence_usage", Query),
    ("routine_table_usage", Query),
    ("routines", Query),
    ("schemata", lazy!(information::schemata)),
    ("sequences", lazy!(information::sequences)),
    ("table_constraints", lazy!(information::table_constraints)),
    ("table_privileges", Awaited(|source| security::table_privileges(source).map(Ok).boxed_local())),
    ("tables", lazy!(information::tables)),
    ("transforms", Empty("transforms cannot be created")),
    ("triggered_update_columns", Query),
    ("triggers", lazy!(routines::standard_triggers)),
    ("udt_privileges", Query),
    ("usage_privileges", Query),
    ("user_defined_types", Query),
    ("user_mapping_options", Empty(NO_FOREIGN_DATA)),
    ("user_mappings", Empty(NO_FOREIGN_DATA)),
    ("view_column_usage", Awaited(|source| lineage::rows(source).map(Ok).boxed_local())),
    ("view_routine_usage", Query),
    ("view_table_usage", Awaited(|source| lineage::rows(source).map(Ok).boxed_local())),
    ("views", lazy!(information::views)),

    // pg_catalog
    ("pg_aggregate", lazy!(fixed::aggregates, defined::aggregates)),
    ("pg_am", lazy!(cluster::access_methods)),
    ("pg_amop", Missing("the operators and functions of operator classes are not listed")),
    ("pg_amproc", Missing("the operators and functions of operator classes are not listed")),
    ("pg_attrdef", lazy!(relations::defaults)),
    ("pg_attribute", lazy!(relations::attributes)),
    ("pg_auth_members", lazy!(security::all_memberships)),
    ("pg_authid", lazy!(security::roles)),
    ("pg_available_extension_versions", Query),
    ("pg_available_extensions", lazy!(comments::available_extensions)),
    ("pg_backend_memory_contexts", Empty("the server has no memory contexts")),
    ("pg_cast", lazy!(fixed::casts, defined::casts)),
    ("pg_class", lazy!(relations::classes)),
    ("pg_collation", lazy!(linguistic::collations)),
    ("pg_config", Empty("the server is not built from PostgreSQL's sources")),
    ("pg_constraint", lazy!(constraints)),
    ("pg_conversion", Empty("conversions of encodings are no objects of the catalog")),
    ("pg_cursors", lazy!(session::cursors)),
    ("pg_database", lazy!(cluster::databases)),
    ("pg_db_role_setting", lazy!(cluster::default_settings)),
    ("pg_default_acl", lazy!(security::default_privileges)),
    ("pg_depend", Awaited(|source| depend::dependencies(source).map(Ok).boxed_local())),
    ("pg_description", lazy!(comments::descriptions)),
    ("pg_enum", lazy!(types::labels)),
    ("pg_event_trigger", Empty("event triggers cannot be created")),
    ("pg_extension", lazy!(comments::extensions)),
    ("pg_file_settings", Empty("the server has none of PostgreSQL's configuration files")),
    ("pg_foreign_data_wrapper", Empty(NO_FOREIGN_DATA)),
    ("pg_foreign_server", Empty(NO_FOREIGN_DATA)),
    ("pg_foreign_table", Empty(NO_FOREIGN_DATA)),
    ("pg_group", Query),
    ("pg_hba_file_rules", Empty("the server has none of PostgreSQL's configuration files")),
    ("pg_ident_file_mappings", Empty("the server has none of PostgreSQL's configuration files")),
    ("pg_index", lazy!(relations::indexes)),
    ("pg_indexes", lazy!(relations::index_texts)),
    ("pg_inherits", lazy!(partitions::inherits)),
    ("pg_init_privs", Missing("the initial privileges of built-in objects are not listed")),
    ("pg_language", lazy!(cluster::languages)),
    ("pg_largeobject", Stored { table: PAGES, key_column: "loid" }),
    ("pg_largeobject_metadata", Stored { table: OBJECTS, key_column: "oid" }),
    ("pg_locks", Awaited(|source| activity::locks(source).map(Ok).boxed_local())),
    ("pg_matviews", lazy!(relations::materialized_views)),
    ("pg_namespace", lazy!(cluster::namespaces)),
    ("pg_opclass", lazy!(operator_classes::classes)),
    ("pg_operator", lazy!(operators::operators, defined::operators)),
    ("pg_opfamily", lazy!(operator_classes::families)),
    ("pg_parameter_acl", Empty("privileges on parameters cannot be granted")),
    ("pg_partitioned_table", lazy!(partitions::partitioned)),
    ("pg_policies", lazy!(security::policies)),
    ("pg_policy", lazy!(security::policies)),
    ("pg_prepared_statements", lazy!(session::prepared_statements)),
    ("pg_prepared_xacts", Awaited(|source| session::prepared_transactions(source).boxed_local())),
    ("pg_proc", lazy!(fixed::functions, routines::routines)),
    ("pg_publication", lazy!(publications::definitions)),
    ("pg_publication_namespace", Awaited(|source| publications::listed_schemas(source).map(Ok).boxed_local())),
    ("pg_publication_rel", Awaited(|source| publications::listed_tables(source).map(Ok).boxed_local())),
    ("pg_publication_tables", Awaited(|source| publications::published_tables(source).map(Ok).boxed_local())),
    ("pg_range", lazy!(types::ranges)),
    ("pg_replication_origin", Empty("a subscription stores its position without an origin")),
    ("pg_replication_origin_status", Empty("a subscription stores its position without an origin")),
    ("pg_replication_slots", Awaited(|source| publications::slots(source).boxed_local())),
    ("pg_rewrite", lazy!(depend::rules)),
    ("pg_roles", lazy!(security::roles)),
    ("pg_rules", Empty("rules cannot be created")),
    ("pg_seclabel", Empty("security labels cannot be set")),
    ("pg_seclabels", Empty("security labels cannot be set")),
    ("pg_sequence", Awaited(|source| relations::sequences(source).boxed_local())),
    ("pg_sequences", Awaited(|source| relations::sequences(source).boxed_local())),
    ("pg_settings", lazy!(cluster::settings)),
    ("pg_shadow", lazy!(security::roles)),
    ("pg_shdepend", Query),
    ("pg_shdescription", lazy!(comments::descriptions)),
    ("pg_shmem_allocations", Empty("the server has no shared memory")),
    ("pg_shseclabel", Empty("security labels cannot be set")),
    ("pg_stat_activity", Awaited(|source| activity::activity(source).map(Ok).boxed_local())),
    ("pg_stat_all_indexes", lazy!(counters::indexes)),
    ("pg_stat_all_tables", lazy!(counters::tables)),
    ("pg_stat_archiver", lazy!(counters::absent_process)),
    ("pg_stat_bgwriter", lazy!(counters::absent_process)),
    ("pg_stat_database", lazy!(telemetry::databases)),
    ("pg_stat_database_conflicts", Query),
    ("pg_stat_gssapi", Query),
    ("pg_stat_progress_analyze", Awaited(|source| progress::analyses(source).map(Ok).boxed_local())),
    ("pg_stat_progress_basebackup", Empty("the server sends no base backups")),
    ("pg_stat_progress_cluster", Empty("no table is rewritten by CLUSTER or VACUUM FULL")),
    ("pg_stat_progress_copy", Awaited(|source| progress::copies(source).map(Ok).boxed_local())),
    ("pg_stat_progress_create_index", Awaited(|source| progress::index_builds(source).map(Ok).boxed_local())),
    ("pg_stat_progress_vacuum", Awaited(|source| progress::vacuums(source).map(Ok).boxed_local())),
    ("pg_stat_recovery_prefetch", lazy!(counters::absent_process)),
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
    ("pg_stat_user_indexes", lazy!(counters::indexes)),
    ("pg_stat_user_tables", lazy!(counters::tables)),
    ("pg_stat_wal", lazy!(counters::absent_process)),
    ("pg_stat_wal_receiver", Empty("no node is a standby of PostgreSQL")),
    ("pg_stat_xact_all_tables", lazy!(counters::transaction_tables)),
    ("pg_stat_xact_sys_tables", Empty(NO_STORED_CATALOG)),
    ("pg_stat_xact_user_functions", Missing("calls are not counted, also with `track_functions`")),
    ("pg_stat_xact_user_tables", lazy!(counters::transaction_tables)),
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
    ("pg_statistic_ext", lazy!(tuning::statistics)),
    ("pg_statistic_ext_data", Empty("ANALYZE computes no extended statistics")),
    ("pg_stats", Awaited(|source| statistics::column_statistics(source).boxed_local())),
    ("pg_stats_ext", Empty("ANALYZE computes no extended statistics")),
    ("pg_stats_ext_exprs", Empty("ANALYZE computes no extended statistics")),
    ("pg_subscription", Awaited(|source| subscriptions::rows(source, Aspect::Definition).boxed_local())),
    ("pg_subscription_rel", Awaited(|source| subscriptions::rows(source, Aspect::Tables).boxed_local())),
    ("pg_tables", lazy!(relations::tables)),
    ("pg_tablespace", lazy!(cluster::tablespaces)),
    ("pg_timezone_abbrevs", lazy!(session::zone_abbreviations)),
    ("pg_timezone_names", lazy!(session::time_zones)),
    ("pg_transform", Empty("transforms cannot be created")),
    ("pg_trigger", lazy!(routines::triggers)),
    ("pg_ts_config", lazy!(linguistic::configurations)),
    ("pg_ts_config_map", lazy!(linguistic::mappings)),
    ("pg_ts_dict", lazy!(linguistic::dictionaries)),
    ("pg_ts_parser", lazy!(linguistic::parsers)),
    ("pg_ts_template", lazy!(linguistic::templates)),
    ("pg_type", lazy!(types::types)),
    ("pg_user", lazy!(security::roles)),
    ("pg_user_mapping", Empty(NO_FOREIGN_DATA)),
    ("pg_user_mappings", Empty(NO_FOREIGN_DATA)),
    ("pg_views", lazy!(relations::views)),
    ("shardforge_alarms", lazy!(topology::alarms)),
    ("shardforge_jobs", Awaited(|source| progress::table_jobs(source).map(Ok).boxed_local())),
    ("shardforge_lineage", Awaited(|source| lineage::rows(source).map(Ok).boxed_local())),
    ("shardforge_nodes", lazy!(topology::nodes)),
    ("shardforge_progress", Awaited(|source| progress::operations(source).map(Ok).boxed_local())),
    ("shardforge_ready_nodes", lazy!(topology::ready_nodes)),
    ("shardforge_replicas", lazy!(topology::replicas)),
    ("shardforge_shards", lazy!(topology::shards)),
    ("shardforge_subscriptions", Awaited(|source| subscriptions::rows(source, Aspect::Summary).boxed_local())),
    ("shardforge_vector_indexes", lazy!(vectors::graphs)),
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
fn constraints(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let rows = relations::constraints(source)
        .chain(references::constraints(source))
        .chain(routines::trigger_constraints(source))
        .chain(types::constraints(source));
    // The actions and the match type of other constraints than foreign keys are spaces.
    rows.map(move |mut row| {
        for (value, (name, _)) in row.iter_mut().zip(source.view.columns.iter()) {
            if name.ends_with("type") && value.as_str() == Some("") {
                *value = Datum::text(" ");
            }
        }
        row
    })
}
