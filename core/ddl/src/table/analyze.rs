//! ANALYZE, and the task that keeps the statistics of a node current.
//!
//! Each node analyzes the tables that its own sessions have changed, and reads what other nodes have stored.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use crate::common::{lock, names};
use crate::table::sample::RowSample;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::columnar::portable::is_portable;
use shardforge_kv::knob;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{CommandNumber, LockWait, TxnOptions};
use shardforge_parser::ast::{ObjectName, Vacuum};
use shardforge_pg_catalog as pg_catalog;
use shardforge_planner::bind::bind_index;
use shardforge_planner::catalog::authorize::Reach;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::lookup::CatalogScope;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::statistics::{TableStatistics, expression_id};
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::{LongOperation, ProgressReport};
use shardforge_sql::context::services::Services;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_sql::store::rows;
use shardforge_sql::store::statistics::{load_statistics, save_statistics};
use shardforge_sql::store::table_access::{TableAccess, corrupted};
use shardforge_value::columnar::batch::VECTOR_ROWS;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// Further expressions of a table get no statistics.
const EXPRESSIONS_MAX: usize = 32;

/// Reads all rows of a table on worker threads.
async fn collect(
    services: &Services,
    txn: &Transaction,
    catalog: &Catalog,
    table: &Rc<TableDescriptor>,
    report: &ProgressReport,
) -> Result<TableStatistics, SqlError> {
    // Sample the rows. A worker processes one block while the next one is read.
    let access = TableAccess::new(Rc::clone(table));
    let mut span = access.span(IndexId(0));
    let mut sampling = services.compute(|| Ok(RowSample::default()));
    while !span.is_empty() {
        let block =
            txn.read_block(access.rows(), span.clone(), VECTOR_ROWS, CommandNumber::NEWEST).await?;
        span.start = block.end.clone();
        let mut sample = sampling.await?;
        report.change(|progress| progress.rows = sample.all_rows());
        sampling = services.compute(move || {
            block.rows().map_err(corrupted)?.into_iter().for_each(|row| sample.add(row));
            Ok(sample)
        });
    }

    // Compute the statistics of each column and of each indexed expression from the sample.
    let shared = Arc::new((sampling.await?, access.decoder));
    report.change(|progress| progress.rows = shared.0.all_rows());
    report.change(|progress| progress.operation = LongOperation::ComputeStatistics);
    let mut statistics = shared.0.totals(table.oid, &shared.1);
    for (ordinal, column) in table.columns.iter().cloned().enumerate() {
        let shared = Arc::clone(&shared);
        statistics.columns.extend(
            services
                .compute(move || shared.0.column(&shared.1, ordinal, &column).map_err(corrupted))
                .await?,
        );
    }
    for (id, (expr, ty)) in indexed_expressions(catalog, table) {
        let shared = Arc::clone(&shared);
        statistics.columns.extend(
            services.compute(move || Ok(shared.0.expression(&shared.1, &expr, id, &ty))).await?,
        );
    }

    // An owner above its quota gets no lists of common values and no histograms.
    if exceeds_quota(services, catalog, table.owner, &statistics) {
        for column in &mut statistics.columns {
            (column.common, column.bounds) = Default::default();
        }
    }
    Ok(statistics)
}

/// Whether new statistics are too large for their owner. Each node keeps all statistics, so they have the same limits as the catalog.
fn exceeds_quota(
    services: &Services,
    catalog: &Catalog,
    owner: u32,
    new: &TableStatistics,
) -> bool {
    if catalog.security.roles.get(&owner).is_some_and(|role| role.superuser) {
        return false;
    }
    let server = services.server.borrow();
    let cache = &services.common.statistics;
    let bytes = new.encode().len();
    let total = bytes + cache.bytes_of(|oid| oid != new.table);
    let is_owned = |oid| {
        oid != new.table && catalog.table_by_oid(oid).is_some_and(|table| table.owner == owner)
    };
    server.total_catalog_bytes < total
        || server.role_catalog_bytes < total
            && server.role_catalog_bytes < bytes + cache.bytes_of(is_owned)
}

/// Returns the expressions that the indexes of a table have computed for all rows, if they call no routine.
fn indexed_expressions(
    catalog: &Catalog,
    table: &Rc<TableDescriptor>,
) -> BTreeMap<(u16, u32), (Expr, DataType)> {
    let scope = CatalogScope { catalog, database: table.database, path: &[] };
    let mut all = BTreeMap::new();
    for index in &table.indexes {
        let options = &index.options;
        if options.has_entries()
            && options.predicate.is_none()
            && options.build.is_none()
            && let Ok(bound) = bind_index(table, index, &scope)
        {
            let keys = options
                .expressions
                .iter()
                .zip(&bound.expressions)
                .filter(|(_, expr)| is_portable(expr));
            all.extend(keys.take(EXPRESSIONS_MAX - all.len()).map(|((stored, ty), expr)| {
                (expression_id(stored, ty), (expr.clone(), ty.clone()))
            }));
        }
    }
    all
}

/// Returns the named tables, or all tables of the database, as far as the role may maintain them. The flag is set for the named ones.
async fn permitted(
    statement: &Vacuum,
    verb: &str,
    context: &ExecContext,
) -> Result<Vec<(Rc<TableDescriptor>, bool)>, SqlError> {
    let catalog = context.open.catalog().await?;
    let database = &context.facts.database;
    let mut tables = Vec::new();
    let mut named = BTreeSet::new();
    // A system view has no stored rows to maintain.
    let is_system_view = |name: &ObjectName| {
        pg_catalog::named_view(pg_catalog::scope(context, &catalog), name).is_some()
    };

    // Collect the named tables with their partitions.
    for (name, columns) in statement.tables.iter().filter(|(name, _)| !is_system_view(name)) {
        let table = names::table(context, &catalog, name).map_err(SqlError::without_position)?;
        // Statistics of single columns are part of the table's.
        for (at, column) in columns.iter().enumerate() {
            let (state, problem) = match table.ordinal(&column.text) {
                None => (sqlstate::UNDEFINED_COLUMN, "does not exist"),
                Some(_) if columns[..at].contains(column) => {
                    (sqlstate::DUPLICATE_COLUMN, "appears more than once")
                }
                Some(_) => continue,
            };
            return Err(SqlError::new(
                state,
                format!("column \"{column}\" of relation \"{}\" {problem}", table.name),
            ));
        }
        named.insert(table.oid);
        // The partitions come first. A wait for one of them then blocks no change of the others.
        let partitions = catalog.partition_tree(&table).filter(|part| part.oid != table.oid);
        tables.extend(partitions.chain([&table]).cloned());
    }
    if statement.tables.is_empty() && statement.analyze {
        tables.extend(catalog.tables(database.oid).cloned());
    }

    // Skip the tables that the role may not maintain.
    let authority = context.authority(&catalog);
    let mut found = Vec::new();
    for table in tables {
        if !authority.is_superuser()
            && ![table.owner, database.owner]
                .into_iter()
                .any(|owner| authority.reaches(owner, Reach::Privileges))
        {
            let message = format!(
                "skipping \"{}\" --- only table or database owner can {verb} it",
                table.name
            );
            context.notice(NoticeSeverity::Warning, SqlError::new(sqlstate::WARNING, message));
        } else if context.check_session(&catalog, table.oid).is_ok() {
            let is_named = named.contains(&table.oid);
            found.push((table, is_named));
        }
    }
    Ok(found)
}

/// Locks the tables of VACUUM or ANALYZE in their order, and analyzes them if the statement asks for that.
pub(crate) async fn maintain(
    statement: &Vacuum,
    verb: &str,
    context: &ExecContext,
) -> Result<(), SqlError> {
    let open = &context.open;
    open.use_snapshot();
    if !statement.skips_locked {
        await_named(statement, context).await?;
    }
    for (table, is_named) in permitted(statement, verb, context).await? {
        // VACUUM alone renews only existing statistics, and releases the lock before the next table.
        let savepoint = (!statement.analyze).then(|| open.set_inner_savepoint());
        let obstacle = lock_for(statement, &table, context).await?;
        let has_statistics = context.services.common.statistics.analyzed(table.oid).is_some();
        let statistics = match obstacle.is_none() && (statement.analyze || has_statistics) {
            true => read_table(table.oid, context).await?,
            false => None,
        };
        if let Some(savepoint) = savepoint {
            open.roll_back_to(savepoint.number, &context.services).await?;
            open.release_inner_savepoint(savepoint);
        }
        if let Some((state, reason)) = obstacle {
            if is_named {
                let message = format!("skipping {verb} of \"{}\" --- {reason}", table.name);
                context.notice(NoticeSeverity::Warning, SqlError::new(state, message));
            }
            continue;
        }
        if statement.verbose && table.routing().is_none() {
            let message =
                format!("{}ing \"{}.{}\"", verb.trim_end_matches('e'), table.schema, table.name);
            context.notice(NoticeSeverity::Info, SqlError::new(sqlstate::SUCCESS, message));
        }
        let Some(statistics) = statistics else { continue };
        store(statistics, context).await?;
        if statement.analyze {
            let now = context.services.clock.now().wall;
            context.services.common.statistics.count_analysis(table.oid, false, now);
        }
    }
    Ok(())
}

/// Waits for the schema changes of the named tables, so that their names are looked up afterwards. Keeps no lock.
async fn await_named(statement: &Vacuum, context: &ExecContext) -> Result<(), SqlError> {
    let open = &context.open;
    let mode = TableLockMode::AccessShare;
    for (name, _) in &statement.tables {
        let table = names::table(context, &*open.catalog().await?, name).ok();
        let Some(table) = table.filter(|table| open.txn.is_closed(table.id, mode)) else {
            continue;
        };
        let savepoint = open.set_inner_savepoint();
        open.lock_relation(table.id, mode, context.facts.wait, &context.services).await?;
        open.roll_back_to(savepoint.number, &context.services).await?;
        open.release_inner_savepoint(savepoint);
    }
    Ok(())
}

/// Locks a table for maintenance. Returns the SQLSTATE and the reason if the statement must skip it.
async fn lock_for(
    statement: &Vacuum,
    table: &TableDescriptor,
    context: &ExecContext,
) -> Result<Option<(SqlState, &'static str)>, SqlError> {
    let open = &context.open;
    let is_full = statement.full && !statement.analyze;
    let mode =
        if is_full { TableLockMode::AccessExclusive } else { TableLockMode::ShareUpdateExclusive };
    let wait = if statement.skips_locked { LockWait::No } else { context.facts.wait };
    match open.lock_relation(table.id, mode, wait, &context.services).await {
        Err(error) if statement.skips_locked && error.state == sqlstate::LOCK_NOT_AVAILABLE => {
            return Ok(Some((error.state, "lock not available")));
        }
        other => other?,
    }
    let is_gone = open.catalog().await?.table_by_oid(table.oid).is_none();
    Ok(is_gone.then_some((sqlstate::UNDEFINED_TABLE, "relation no longer exists")))
}

/// Computes the statistics of the table with an OID. A partitioned table has none of its own.
async fn read_table(oid: u32, context: &ExecContext) -> Result<Option<TableStatistics>, SqlError> {
    let table = lock::used_oid(context, oid, TableLockMode::AccessShare).await?;
    let Some(table) = table.filter(|table| table.routing().is_none()) else { return Ok(None) };
    let catalog = context.open.catalog().await?;
    let report = context.report_progress(LongOperation::Sample, oid);
    collect(&context.services, &context.open.txn, &catalog, &table, &report).await.map(Some)
}

/// Writes statistics that a statement has computed, and lets this node use them.
async fn store(statistics: TableStatistics, context: &ExecContext) -> Result<(), SqlError> {
    if context.open.check_writable("ANALYZE").is_ok() {
        save_statistics(&statistics, &context.open.txn).await?;
    }
    // The analysis has seen the changes of this transaction, so its commit must not add them again.
    let known = &context.services.common.statistics;
    let mut changed = context.open.changed_rows.borrow_mut();
    if let Some(at) = changed.iter().position(|(oid, _)| *oid == statistics.table) {
        known.count(statistics.table, changed.remove(at).1);
    }
    known.put(statistics, context.open.txn.read_timestamp());
    Ok(())
}

async fn begin(services: &Services, read_only: bool) -> Result<Transaction, SqlError> {
    let txn = services.source.begin(TxnOptions { read_only, ..TxnOptions::default() });
    txn.begin_statement().await?;
    Ok(txn)
}

async fn analyze_changed(services: &Services, oid: u32) -> Result<(), SqlError> {
    let txn = begin(services, false).await?;
    let catalog = services.catalog.of(&txn).await?;
    let Some(table) = catalog.table_by_oid(oid).cloned() else {
        return Ok(());
    };
    let before = services.common.statistics.analyzed(oid);
    let report = ProgressReport::begin(None, LongOperation::Sample, oid);
    let statistics = collect(services, &txn, &catalog, &table, &report).await?;
    // A statement may have analyzed newer rows meanwhile.
    if before == services.common.statistics.analyzed(oid) {
        save_statistics(&statistics, &txn).await?;
        services.common.statistics.put(statistics, txn.read_timestamp());
        services.common.statistics.count_analysis(oid, true, services.clock.now().wall);
    }
    txn.commit().await?;
    Ok(())
}

/// Reads new statistics and the values of ALTER SYSTEM, and removes what belongs to dropped tables.
async fn synchronize(services: &Services) -> Result<(), SqlError> {
    let txn = begin(services, true).await?;
    load_statistics(&services.common.statistics, &txn).await?;
    let catalog = services.catalog.of(&txn).await?;
    let at = txn.read_timestamp();
    txn.commit().await?;
    services.adopt_overrides(&catalog);
    services.common.columns.lock().retain(|(table, ..)| catalog.table_of_rows(table).is_some());
    services.common.vectors.remove_dropped(&catalog);
    for key in services.common.statistics.take_dropped(&catalog) {
        let txn = begin(services, false).await?;
        let stored = rows::get(&txn, SystemTable::Statistics, key.clone(), None).await?;
        // Newer statistics belong to a table that is newer than the catalog.
        if stored.is_some_and(|found| found.version <= Some(at)) {
            rows::remove(&txn, SystemTable::Statistics, key, LockWait::No).await?;
        }
        txn.commit().await?;
    }
    Ok(())
}

/// Runs as long as the node. A step that fails is repeated at a later check.
pub async fn keep_statistics(services: Rc<Services>) {
    for check in 0..=u64::MAX {
        if check % knob::analyze_checks_per_load() == 0 {
            let _ = services.contained(pin!(synchronize(&services))).await;
        }
        services.clock.sleep(knob::analyze_check_every()).await;
        let now = services.clock.now().mono;
        while services.analytic().analyzes
            && let Some(oid) = services.common.statistics.take_due(now)
        {
            let _ = services.contained(pin!(analyze_changed(&services, oid))).await;
        }
    }
}
