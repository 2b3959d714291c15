//! `pg_stat_statements` and `pg_stat_database`. They count what this node has run since its start. Also `pg_ls_waldir`.

use crate::rows::Source;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::security::READ_ALL_STATS;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::telemetry::{DatabaseCounters, Executions};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::types::DataType;

pub(crate) async fn statements(source: &Source<'_>) -> Vec<Row> {
    let all = source.context.services.common.counters.statements.lock().clone();
    let authority = source.context.authority(&source.catalog);
    let sees_all = authority.reaches(READ_ALL_STATS, Reach::Privileges);
    let own_roles = authority.roles(Reach::Privileges);
    let mut lines = Vec::new();
    for ((id, (role, database)), counters) in all {
        source.context.tick(20).await;
        let Executions { calls, rows, total, squares, min, max, .. } = counters.executions.get();
        let mean = total / calls as f64;
        let mut line =
            source.line().oid("userid", role).oid("dbid", database).bool("toplevel", true);
        line = line.int8("calls", calls.cast_signed()).int8("rows", rows.cast_signed());
        // The variance is the mean of the squares minus the square of the mean. Rounding can make it negative.
        let deviation = (squares / calls as f64 - mean * mean).max(0.0).sqrt();
        let times = [
            "total_exec_time",
            "min_exec_time",
            "max_exec_time",
            "mean_exec_time",
            "stddev_exec_time",
        ];
        for (name, ms) in times.into_iter().zip([total, min, max, mean, deviation]) {
            line = line.set(name, Datum::Float8(ms));
        }
        // The text and the id of a query need the privileges of its role, or those of `pg_read_all_stats`.
        line = match sees_all || own_roles.contains(&role) {
            true => line.int8("queryid", id).text("query", &counters.query),
            false => line.set("queryid", Datum::Null).text("query", "<insufficient privilege>"),
        };
        lines.extend((0 < calls).then(|| line.done()));
    }
    lines
}

pub(crate) fn databases(source: &Source<'_>) -> impl Iterator<Item = Row> {
    let services = &source.context.services;
    source.catalog.databases().map(move |database| {
        let counters = services
            .common
            .counters
            .databases
            .lock()
            .get(&database.oid)
            .map(|counters| counters.get());
        let DatabaseCounters { commits, rollbacks, deadlocks, sessions, rows, reset } =
            counters.unwrap_or_default();
        let clients = services.common.sessions.lock().count_in(&database.name);
        let line = source
            .line()
            .oid("datid", database.oid)
            .text("datname", &database.name)
            .set("stats_reset", super::counters::moment(reset))
            .int4("numbackends", clients as i32);
        let names = [
            "xact_commit",
            "xact_rollback",
            "deadlocks",
            "sessions",
            "tup_returned",
            "tup_inserted",
            "tup_updated",
            "tup_deleted",
        ];
        let counts = names
            .into_iter()
            .zip([commits, rollbacks, deadlocks, sessions].into_iter().chain(rows));
        counts.fold(line, |line, (name, count)| line.int8(name, count.cast_signed())).done()
    })
}

/// Returns the rows of `pg_ls_waldir` as three values each. The names have the form of PostgreSQL's, which tools select.
pub(crate) fn log_segments(context: &ExecContext) -> Result<Datum, SqlError> {
    context.authorize_built_in("pg_ls_waldir")?;
    let values =
        context.services.config.node_services.log_segments().into_iter().flat_map(|segment| {
            let name = Datum::text(&format!("{:024X}", segment.number));
            [
                name,
                Datum::Int8(segment.bytes.cast_signed()),
                super::counters::moment(Some(segment.modified)),
            ]
        });
    Ok(Datum::array(DataType::Unknown, values.collect()))
}
