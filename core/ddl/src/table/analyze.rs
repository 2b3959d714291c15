//! ANALYZE, and the task that keeps the statistics of a node current.
//!
//! Each node analyzes the tables that its own sessions have changed, and reads what other nodes have stored.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use crate::common::{lock, names};
use crate::table::sample::RowSample;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_execute::columnar::portable::is_portable;
use shardforge_kv::knob;
use shardforge_kv::replica::request::TableUse;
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
        sampling = services.compute(move || {
            block.rows().map_err(corrupted)?.into_iter().for_each(|row| sample.add(row));
            Ok(sample)
        });
    }

    // Compute the statistics of each column and of each indexed expression from the sample.
    let shared = Arc::new((sampling.await?, access.decoder));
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

/// Returns the OIDs of the named tables, or of all tables of the database, as far as the role may maintain them.
pub(crate) async fn permitted(
    statement: &Vacuum,
    verb: &str,
    context: &ExecContext,
) -> Result<Vec<u32>, SqlError> {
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
        tables.extend(catalog.partition_tree(&table).cloned());
    }
    if statement.tables.is_empty() && statement.analyze {
        tables.extend(catalog.tables(database.oid).cloned());
    }

    // Skip the tables that the role may not maintain, the locked ones with SKIP LOCKED, and those without storage.
    let authority = context.authority(&catalog);
    let mut oids = Vec::new();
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
        } else if statement.skips_locked && is_locked(&table, context).await? {
            if !named.contains(&table.oid) {
                continue;
            }
            let message = format!("skipping {verb} of \"{}\" --- lock not available", table.name);
            context.notice(
                NoticeSeverity::Warning,
                SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message),
            );
        } else if table.routing().is_none() && context.check_session(&catalog, table.oid).is_ok() {
            oids.push(table.oid);
            if statement.verbose {
                let message = format!(
                    "{}ing \"{}.{}\"",
                    verb.trim_end_matches('e'),
                    table.schema,
                    table.name
                );
                context.notice(NoticeSeverity::Info, SqlError::new(sqlstate::SUCCESS, message));
            }
        }
    }
    Ok(oids)
}

/// Analyzes the tables with these OIDs.
pub(crate) async fn analyze(tables: Vec<u32>, context: &ExecContext) -> Result<(), SqlError> {
    for oid in tables {
        let Some(table) = lock::used_oid(context, oid).await? else { continue };
        let statistics =
            collect(&context.services, &context.open.txn, &*context.open.catalog().await?, &table)
                .await?;
        if context.open.check_writable("ANALYZE").is_ok() {
            save_statistics(&statistics, &context.open.txn).await?;
        }
        // The analysis has seen the changes of this transaction, so its commit must not add them again.
        let known = &context.services.common.statistics;
        let mut changed = context.open.changed_rows.borrow_mut();
        if let Some(at) = changed.iter().position(|(oid, _)| *oid == table.oid) {
            known.count(table.oid, changed.remove(at).1);
        }
        known.put(statistics);
        known.count_analysis(table.oid, false, context.services.clock.now().wall);
    }
    Ok(())
}

/// Returns whether another transaction keeps writers from a table. The locks of its partitions do not count.
async fn is_locked(table: &TableDescriptor, context: &ExecContext) -> Result<bool, SqlError> {
    let open = &context.open;
    if open.txn.is_stale() || open.txn.use_table(table.id, TableUse::Write) {
        return Ok(false);
    }
    match open.txn.await_table(table.id, LockWait::No).await.map_err(SqlError::from) {
        Ok(()) => open.renew_catalog(&context.services).await.map(|_| false),
        Err(error) if error.state == sqlstate::LOCK_NOT_AVAILABLE => Ok(true),
        Err(error) => Err(error),
    }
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
    let statistics = collect(services, &txn, &catalog, &table).await?;
    // A statement may have analyzed newer rows meanwhile.
    if before == services.common.statistics.analyzed(oid) {
        save_statistics(&statistics, &txn).await?;
        services.common.statistics.put(statistics);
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
    for check in 0.. {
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
