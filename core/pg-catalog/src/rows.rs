//! Dispatch from a system view to the function that computes its rows.

use std::rc::Rc;

use crate::keys::WantedValues;
use crate::row_builder::RowBuilder;
use crate::statistics::column_statistics;
use crate::views::{View, view};
use crate::{
    activity, cluster, comments, counters, fixed, information, publications, references, relations,
    security, session, types,
};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::datum::{Datum, Row};

/// The data from which a view's rows are computed.
pub(crate) struct Source<'a> {
    pub(crate) view: &'static View,
    pub(crate) context: &'a ExecContext,
    pub(crate) catalog: Rc<Catalog>,
    pub(crate) database: u32,
    /// Rows with other values may be omitted.
    pub(crate) wanted: &'a [WantedValues],
}

impl Source<'_> {
    pub(crate) fn line(&self) -> RowBuilder {
        RowBuilder::new(self.view)
    }

    /// Collects rows, and can pause after each. That is needed if a row binds the query of a view.
    pub(crate) async fn collect(&self, lines: &mut dyn Iterator<Item = Row>) -> Vec<Row> {
        let mut rows = Vec::new();
        for row in lines {
            rows.push(row);
            self.context.pause_if_spent().await;
        }
        rows
    }

    /// Returns the oid of a schema, or 0 if it does not exist.
    pub(crate) fn namespace(&self, schema: &str) -> u32 {
        self.catalog.schema(self.database, schema).map_or(0, |schema| schema.oid)
    }
}

/// Returns the rows of a view. The result may contain other rows than the `wanted` ones.
pub async fn rows(
    schema: &str,
    name: &str,
    wanted: &[WantedValues],
    context: &ExecContext,
) -> Result<Vec<Row>, SqlError> {
    let Some(view) = view(schema, name) else {
        let message = format!("relation \"{schema}.{name}\" does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
    };
    let database = context.facts.database.oid;
    let source =
        Source { view, context, catalog: context.catalog()?.unaltered(), database, wanted };
    let rows = match super::derived::query(name) {
        Some(sql) => super::derived::rows(&source, sql).await?,
        None => computed(&source).await?,
    };
    Ok(security::complete(&source, rows))
}

async fn computed(source: &Source<'_>) -> Result<Vec<Row>, SqlError> {
    Ok(match (source.view.schema, source.view.name) {
        (_, "shardforge_lineage" | "view_table_usage" | "view_column_usage") => {
            super::lineage::rows(source).await
        }
        ("information_schema", _) => information::rows(source).await,
        (_, "pg_class") => relations::classes(source),
        (_, "pg_attribute") => relations::attributes(source).await,
        (_, "pg_attrdef") => relations::defaults(source),
        (_, "pg_index") => relations::indexes(source),
        (_, "pg_constraint") => constraints(source),
        (_, "pg_sequence" | "pg_sequences") => relations::sequences(source).await?,
        (_, "pg_tables") => relations::tables(source),
        (_, "pg_stat_user_tables" | "pg_stat_all_tables") => counters::tables(source),
        (_, "pg_indexes") => relations::index_texts(source),
        (_, "pg_depend") => super::depend::dependencies(source),
        (_, "pg_namespace") => cluster::namespaces(source),
        (_, "pg_database") => cluster::databases(source),
        (_, "pg_roles" | "pg_authid" | "pg_user" | "pg_shadow") => security::roles(source),
        (_, "pg_auth_members" | "pg_default_acl" | "pg_policy" | "pg_policies") => {
            security::rows(source)
        }
        (_, "pg_type") => types::types(source),
        (_, "pg_description" | "pg_shdescription") => comments::descriptions(source),
        (_, "pg_extension") => comments::extensions(source),
        (_, "pg_available_extensions") => comments::available_extensions(source),
        (_, "pg_enum") => types::labels(source),
        (_, "pg_views") => relations::views(source).await,
        (_, "pg_am") => cluster::access_methods(source),
        (_, "pg_settings") => cluster::settings(source),
        (_, "pg_stat_activity") => activity::activity(source).await,
        (_, "pg_stat_statements") => super::telemetry::statements(source).await,
        (_, "pg_stat_database") => super::telemetry::databases(source),
        (_, "pg_stat_progress_create_index") => activity::index_builds(source),
        (_, "shardforge_vector_indexes") => super::vectors::graphs(source),
        (_, name) if name.contains("_subscription") => super::subscriptions::rows(source).await?,
        (_, "shardforge_jobs") => activity::table_jobs(source),
        (_, "pg_locks") => activity::locks(source).await,
        (_, name) if name.starts_with("shardforge_") => super::topology::rows(source),
        (_, "pg_cast") => [fixed::casts(source), super::defined::rows(source, "cast")].concat(),
        (_, "pg_aggregate") => {
            [fixed::aggregates(source), super::defined::rows(source, "aggregate")].concat()
        }
        (_, "pg_operator") => {
            [super::operators::operators(source), super::defined::rows(source, "operator")].concat()
        }
        (_, "pg_proc") => [fixed::functions(source), super::routines::routines(source)].concat(),
        (_, "pg_rewrite") => super::depend::rules(source),
        (_, "pg_stat_user_indexes" | "pg_stat_all_indexes") => counters::indexes(source),
        (_, "pg_statistic_ext") => super::tuning::statistics(source),
        (_, "pg_inherits") => super::partitions::inherits(source),
        (_, "pg_partitioned_table") => super::partitions::partitioned(source),
        (_, "pg_trigger") => super::routines::triggers(source),
        (_, "pg_range") => types::ranges(source),
        (_, "pg_matviews") => relations::materialized_views(source).await,
        (_, "pg_db_role_setting") => cluster::default_settings(source),
        (_, "pg_stats") => column_statistics(source).await?,
        (_, name) if name.starts_with("pg_publication") => publications::rows(source).await,
        (_, "pg_replication_slots" | "pg_stat_replication") => publications::slots(source).await?,
        (_, "pg_cursors") => session::cursors(source),
        (_, "pg_prepared_statements") => session::prepared_statements(source),
        (_, "pg_prepared_xacts") => session::prepared_transactions(source).await?,
        (_, "pg_timezone_names") => session::time_zones(source),
        _ => of_fixed_table(source),
    })
}

fn constraints(source: &Source<'_>) -> Vec<Row> {
    let kinds = [
        relations::constraints,
        references::constraints,
        super::routines::trigger_constraints,
        types::constraints,
    ];
    let mut rows = Vec::from_iter(kinds.into_iter().flat_map(|kind| kind(source)));
    // The actions and the match type of other constraints than foreign keys are spaces.
    for (at, _) in source.view.columns.iter().enumerate().filter(|(_, own)| own.0.ends_with("type"))
    {
        rows.iter_mut()
            .filter(|row| row[at].as_str() == Some(""))
            .for_each(|row| row[at] = Datum::text(" "));
    }
    rows
}

/// Returns the rows of a table of `pg_catalog` whose objects no statement creates.
pub(crate) fn fixed_rows(name: &str, context: &ExecContext) -> Result<Vec<Row>, SqlError> {
    let Some(view) = view("pg_catalog", name) else { return Ok(Vec::new()) };
    let database = context.facts.database.oid;
    Ok(of_fixed_table(&Source {
        view,
        context,
        catalog: context.catalog()?,
        database,
        wanted: &[],
    }))
}

fn of_fixed_table(source: &Source<'_>) -> Vec<Row> {
    match source.view.name {
        "pg_language" => cluster::languages(source),
        "pg_tablespace" => cluster::tablespaces(source),
        name if name.starts_with("pg_ts_") => super::linguistic::text_search(source),
        "pg_collation" => super::linguistic::collations(source),
        // There is no such process, so it has done nothing since the start. Exporters fail on NULL here.
        "pg_stat_archiver" | "pg_stat_bgwriter" | "pg_stat_wal" | "pg_stat_recovery_prefetch" => {
            let started = counters::moment(Some(source.context.services.common.started));
            vec![source.line().set("stats_reset", started).done()]
        }
        "pg_opclass" => super::operator_classes::classes(source),
        "pg_opfamily" => super::operator_classes::families(source),
        _ => Vec::new(), // views of features that are not supported
    }
}
