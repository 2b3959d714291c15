//! The views of long operations: `shardforge_progress`, `shardforge_jobs` and `pg_stat_progress_…`. They have the sessions of all nodes.

use crate::activity::shows_details;
use crate::row_builder::RowBuilder;
use crate::rows::Source;
use crate::statistics::PAGE_BYTES;
use shardforge_base::time::Wall;
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::index::{BuildPhase, IndexBuild};
use shardforge_planner::catalog::security::READ_ALL_STATS;
use shardforge_planner::catalog::snapshot::Relation;
use shardforge_sql::context::activity::SessionView;
use shardforge_sql::context::progress::{LongOperation, OperationProgress};
use shardforge_value::datum::{Datum, Row};

/// Returns a row for each session with a chosen operation. As in PostgreSQL, a role that may not see its statement gets
/// only the process and the database.
fn operation_rows(
    source: &Source<'_>,
    sessions: &[SessionView],
    is_chosen: fn(LongOperation) -> bool,
    details: impl Fn(RowBuilder, OperationProgress) -> RowBuilder,
) -> Vec<Row> {
    let row = |session: &SessionView| {
        let progress = session.progress.filter(|progress| is_chosen(progress.operation))?;
        let database = source.catalog.database(&session.database).map_or(0, |found| found.oid);
        let line = RowBuilder::nulls(source.view)
            .int4("pid", session.process.cast_signed())
            .oid("datid", database)
            .text("datname", &session.database);
        if !shows_details(source, session) {
            return Some(line.done());
        }
        let progress = OperationProgress { relation: table_of(source, progress), ..progress };
        Some(details(line.oid("relid", progress.relation), progress).done())
    };
    sessions.iter().filter_map(row).collect()
}

/// Returns the OID of an operation's table. Between its steps, an online build has only that of its index.
fn table_of(source: &Source<'_>, progress: OperationProgress) -> u32 {
    let LongOperation::OnlineIndex(index) = progress.operation else { return progress.relation };
    match source.catalog.present().relation_by_oid(index) {
        Some(Relation::Index(table, _)) => table.oid,
        _ => progress.relation,
    }
}

/// Returns the estimated number of a table's rows.
fn total_rows(source: &Source<'_>, table: u32) -> Option<i64> {
    source.context.services.common.statistics.current(table).map(|known| known.rows as i64)
}

/// Returns the pages of 8 kB that so many rows of a table have, by its last ANALYZE.
fn pages(source: &Source<'_>, table: u32, rows: i64) -> i64 {
    let known = source.context.services.common.statistics.analyzed(table);
    let row_bytes = known.map_or(0.0, |known| known.bytes / known.rows.max(1.0));
    (rows as f64 * row_bytes / PAGE_BYTES).ceil() as i64
}

/// The rows of a table that an operation reads. `total` is at least `done`, although it is an estimate.
struct Scanned {
    done: i64,
    total: i64,
}

impl Scanned {
    fn of(source: &Source<'_>, table: u32, rows: u64) -> Self {
        let done = rows.cast_signed();
        Self { done, total: total_rows(source, table).map_or(0, |total| total.max(done)) }
    }
}

fn with_zeros(line: RowBuilder, columns: &[&str]) -> RowBuilder {
    columns.iter().fold(line, |line, column| line.int8(column, 0))
}

/// `shardforge_progress`
pub(crate) async fn operations(source: &Source<'_>) -> Vec<Row> {
    let details = |line: RowBuilder, progress: OperationProgress| {
        let (name, reads_table) = match progress.operation {
            LongOperation::CopyFrom => ("copy from", false),
            LongOperation::CopyTo => ("copy to", true),
            LongOperation::Sample | LongOperation::ComputeStatistics => ("analyze", true),
            LongOperation::Vacuum => ("vacuum", false),
            LongOperation::CreateIndex
            | LongOperation::Reindex(_)
            | LongOperation::OnlineIndex(_) => ("index", true),
            LongOperation::Rewrite => ("rewrite", true),
            LongOperation::Validate => ("validate", true),
            LongOperation::Fill => ("fill", false),
            LongOperation::Check => ("check", true),
        };
        let Scanned { done, total } = Scanned::of(source, progress.relation, progress.rows);
        let total = if reads_table && 0 < total { Datum::Int8(total) } else { Datum::Null };
        line.text("operation", name).int8("tuples_done", done).set("tuples_total", total)
    };
    operation_rows(source, &source.context.services.all_sessions().await, |_| true, details)
}

/// `pg_stat_progress_copy`
pub(crate) async fn copies(source: &Source<'_>) -> Vec<Row> {
    let is_copy = |operation| matches!(operation, LongOperation::CopyFrom | LongOperation::CopyTo);
    let details = |line: RowBuilder, progress: OperationProgress| {
        let is_load = progress.operation == LongOperation::CopyFrom;
        line.text("command", if is_load { "COPY FROM" } else { "COPY TO" })
            .text("type", "PIPE")
            .int8("bytes_processed", progress.bytes.cast_signed())
            .int8("bytes_total", 0)
            .int8("tuples_processed", progress.rows.cast_signed())
            .int8("tuples_excluded", progress.excluded_rows.cast_signed())
    };
    operation_rows(source, &source.context.services.all_sessions().await, is_copy, details)
}

/// `pg_stat_progress_analyze`
pub(crate) async fn analyses(source: &Source<'_>) -> Vec<Row> {
    let is_analysis =
        |operation| matches!(operation, LongOperation::Sample | LongOperation::ComputeStatistics);
    let details = |line: RowBuilder, progress: OperationProgress| {
        let Scanned { done, total } = Scanned::of(source, progress.relation, progress.rows);
        let phase = match progress.operation {
            LongOperation::Sample => "acquiring sample rows",
            _ => "computing statistics",
        };
        let unused =
            ["ext_stats_total", "ext_stats_computed", "child_tables_total", "child_tables_done"];
        with_zeros(line, &unused)
            .text("phase", phase)
            .int8("sample_blks_total", pages(source, progress.relation, total))
            .int8("sample_blks_scanned", pages(source, progress.relation, done))
            .oid("current_child_table_relid", 0)
    };
    operation_rows(source, &source.context.services.all_sessions().await, is_analysis, details)
}

/// `pg_stat_progress_vacuum`. VACUUM works on shards, so it has no table and no counts.
pub(crate) async fn vacuums(source: &Source<'_>) -> Vec<Row> {
    let sessions = source.context.services.all_sessions().await;
    let details = |line: RowBuilder, _| line.text("phase", "vacuuming heap");
    operation_rows(source, &sessions, |operation| operation == LongOperation::Vacuum, details)
}

/// `pg_stat_progress_create_index`. An online build comes from the catalog, because it continues without its session.
pub(crate) async fn index_builds(source: &Source<'_>) -> Vec<Row> {
    let sessions = source.context.services.all_sessions().await;
    let is_offline =
        |operation| matches!(operation, LongOperation::CreateIndex | LongOperation::Reindex(_));
    let details = |line: RowBuilder, progress: OperationProgress| {
        let (command, index) = match progress.operation {
            LongOperation::Reindex(index) => ("REINDEX", index),
            _ => ("CREATE INDEX", 0),
        };
        with_index_counts(line, source, progress.relation, progress.rows)
            .oid("index_relid", index)
            .text("command", command)
            .text("phase", "building index: scanning table")
    };
    let mut rows = operation_rows(source, &sessions, is_offline, details);
    let catalog = source.catalog.present();
    for table in catalog.databases().flat_map(|database| catalog.tables(database.oid)) {
        let builds =
            table.indexes.iter().filter_map(|index| Some((index.oid, index.options.build?)));
        rows.extend(
            builds
                .filter_map(|(index, build)| online_build(source, &sessions, table, index, build)),
        );
    }
    rows
}

fn with_index_counts(line: RowBuilder, source: &Source<'_>, table: u32, rows: u64) -> RowBuilder {
    let Scanned { done, total } = Scanned::of(source, table, rows);
    line.int8("tuples_done", done)
        .int8("tuples_total", total)
        .int8("blocks_done", pages(source, table, done))
        .int8("blocks_total", pages(source, table, total))
}

/// Returns the row of a build that is running.
fn online_build(
    source: &Source<'_>,
    sessions: &[SessionView],
    table: &TableDescriptor,
    index: u32,
    build: IndexBuild,
) -> Option<Row> {
    let is_of_build =
        |progress: &OperationProgress| progress.operation == LongOperation::OnlineIndex(index);
    let done = rows_done(sessions, build.session, is_of_build);
    let phase = match build.phase {
        _ if build.attempts.is_abandoned => return None,
        BuildPhase::DeleteOnly if Some(0) < done => "building index",
        BuildPhase::DeleteOnly => "waiting for writers before build",
        BuildPhase::WriteOnly => "index validation: scanning table",
        BuildPhase::Replaced => "waiting for readers before marking dead",
        BuildPhase::Dropping => "waiting for readers before dropping",
        BuildPhase::Failed => return None,
    };
    let command = build.replaces.map_or("CREATE INDEX CONCURRENTLY", |_| "REINDEX CONCURRENTLY");
    let database =
        source.catalog.present().databases().find(|found| found.oid == table.database)?;
    let line = RowBuilder::nulls(source.view)
        .int4("pid", build.session.0.cast_signed())
        .oid("datid", database.oid)
        .text("datname", &database.name);
    if !shows_jobs(source, table) {
        return Some(line.done());
    }
    let line = line
        .oid("relid", table.oid)
        .oid("index_relid", index)
        .text("phase", phase)
        .text("command", command);
    Some(match done {
        Some(rows) => with_index_counts(line, source, table.oid, rows).done(),
        None => line.done(),
    })
}

/// `shardforge_jobs`: the running validations and refreshes of the current database.
pub(crate) async fn table_jobs(source: &Source<'_>) -> Vec<Row> {
    let sessions = source.context.services.all_sessions().await;
    let mut rows = Vec::new();
    for table in source.catalog.present().tables(source.database) {
        for (job, constraint) in table.open_jobs().filter(|(job, _)| !job.attempts.is_abandoned) {
            let command = constraint.map_or("REFRESH MATERIALIZED VIEW", |_| "VALIDATE CONSTRAINT");
            let line = RowBuilder::nulls(source.view).int4("pid", job.session.0.cast_signed());
            if !shows_jobs(source, table) {
                rows.push(line.done());
                continue;
            }
            let mut line = line
                .oid("relid", table.oid)
                .text("command", command)
                .text("name", constraint.unwrap_or(&table.name));
            let done = rows_done(&sessions, job.session, |progress| progress.relation == table.oid);
            if let Some(done) = done {
                let Scanned { done, total } = Scanned::of(source, table.oid, done);
                line = line.int8("tuples_done", done).int8("tuples_total", total);
            }
            rows.push(line.done());
        }
    }
    rows
}

/// Returns the rows that a job's session has handled, or `None` if that session is gone.
fn rows_done(
    sessions: &[SessionView],
    identity: (u32, Wall),
    is_of_job: impl Fn(&OperationProgress) -> bool,
) -> Option<u64> {
    let session =
        sessions.iter().find(|session| (session.process, session.connected) == identity)?;
    Some(session.progress.filter(is_of_job).map_or(0, |progress| progress.rows))
}

/// Whether the role may see more of a table's jobs than their processes. A job runs as the owner once its session is gone.
fn shows_jobs(source: &Source<'_>, table: &TableDescriptor) -> bool {
    let authority = source.context.authority(&source.catalog);
    [table.owner, READ_ALL_STATS].into_iter().any(|role| authority.reaches(role, Reach::Privileges))
}
