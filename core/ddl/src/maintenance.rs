//! The functions that interrupt sessions, reset statistics or reload settings, and those behind `shardforge backup`,
//! `restore` and `check`. All but the first need EXECUTE, which PUBLIC lacks.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::table::backfill::Rows;
use bytes::Bytes;
use shardforge_base::auth::audit::AuditRecord;
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::identifier::quote_ident;
use shardforge_base::key::Key;
use shardforge_base::map::stable_hash;
use shardforge_base::routing::IndexRef;
use shardforge_execute::constraints;
use shardforge_kv::mvcc::version::{self, VersionValue};
use shardforge_kv::txn::export::block_rows;
use shardforge_kv::txn::types::BulkRow;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::system_table::SystemTable;
use shardforge_sql::context::activity::SessionView;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::LongOperation;
use shardforge_sql::context::routines::Maintenance;
use shardforge_sql::context::telemetry::DatabaseCounters;
use shardforge_sql::store::large_object::LARGE_OBJECT_TABLES;
use shardforge_sql::store::restore;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;

/// Returns the result of a function.
pub async fn call(
    function: Maintenance,
    name: &str,
    argument: Datum,
    context: &ExecContext,
) -> Result<Datum, SqlError> {
    // An interrupt is authorized for its target session. The other functions need the privilege to call them.
    if let Maintenance::Interrupt { terminates } = function {
        let is_chosen = |session: &SessionView| argument.as_i64() == Some(session.process.into());
        return context.interrupt(is_chosen, terminates).await.map(Datum::Bool);
    }
    context.authorize_built_in(name)?;

    // Audit each exported block, the first write of a restore, and each check of the replicas.
    let detail = |text: &str| AuditRecord { detail: text.to_owned(), ..AuditRecord::default() };
    match (function, &argument) {
        (Maintenance::Export, Datum::Bytea(_)) => context.audit("backup", detail("one block")),
        (Maintenance::Import, _) if !context.open.txn.has_writes() => {
            context.audit("restore", detail(""))
        }
        (Maintenance::CheckReplicas, _) => context.audit("check", detail("replicas")),
        _ => {}
    }
    context.open.volatile.forbid_repeat();

    // Only the checks return a list of problems.
    let problems = match (function, argument) {
        (Maintenance::Export, Datum::Bytea(after)) => {
            let block = context
                .open
                .txn
                .export(&restore::exported_places(&context.catalog()?.of_snapshot()), &after)
                .await?;
            return Ok(if block.is_empty() { Datum::Null } else { Datum::Bytea(block.0.into()) });
        }
        (Maintenance::Import, Datum::Bytea(block)) => {
            return import(&Bytes::copy_from_slice(&block), context).await.map(Datum::Int8);
        }
        (Maintenance::ResetStatements, _) => {
            context.services.common.counters.statements.replace(Default::default());
            return Ok(Datum::text(""));
        }
        (Maintenance::ResetCounters, _) => {
            return reset_counters(context).map(|()| Datum::text(""));
        }
        (Maintenance::Reload, _) => {
            let services = &context.services;
            services.adopt_overrides(&*services.catalog.refresh(&services.source).await?);
            return Ok(Datum::Bool(true));
        }
        (Maintenance::CheckTable, oid) => {
            check_table(oid.as_i64().and_then(|oid| oid.try_into().ok()).unwrap_or(0), context)
                .await?
        }
        _ => context.services.config.node_services.check_replicas().await?,
    };
    Ok(Datum::array(DataType::Text, problems.iter().map(|problem| Datum::text(problem)).collect()))
}

/// Sets this node's counters of the current database and of its tables and indexes to zero.
fn reset_counters(context: &ExecContext) -> Result<(), SqlError> {
    let services = &context.services;
    let database = context.facts.database.oid;
    for relation in context.catalog()?.relations(database) {
        services.common.statistics.reset_counters(relation.oid());
    }
    if let Some(counters) = services.common.counters.databases.lock().get(&database) {
        let reset = Some(services.clock.now().wall);
        counters.replace(DatabaseCounters { reset, ..DatabaseCounters::default() });
    }
    Ok(())
}

fn stored_row(key: Bytes, value: Bytes) -> Result<BulkRow, CodecError> {
    let VersionValue { header, row } = version::decode_owned(value)?;
    let key = Key(key.slice(4..));
    let mut reader = Reader::new(&key.0);
    let index_ref = IndexRef {
        table: TableId(reader.u32()?),
        index: IndexId(reader.u32()?),
        version: header.schema,
    };
    Ok(BulkRow { index_ref, hash: header.hash, key, row })
}

/// Restores one block and returns the number of its rows.
async fn import(block: &Bytes, context: &ExecContext) -> Result<i64, SqlError> {
    let invalid = |error: CodecError| {
        SqlError::new(
            sqlstate::INVALID_BINARY_REPRESENTATION,
            format!("invalid block of a backup: {error}"),
        )
    };
    let txn = &context.open.txn;
    let catalog = context.catalog()?;

    // A restore needs a writable transaction and a cluster without relations.
    if context.settings().show("transaction_read_only")? == "on" {
        let message = "cannot restore a backup in a read-only transaction";
        return Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message));
    }
    if catalog.databases().any(|database| catalog.relations(database.oid).next().is_some()) {
        let message = "a backup can only be restored into a new cluster";
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .hint("Start a node with an empty data directory, and restore into that one."));
    }
    let stored = block_rows(block).map_err(invalid)?;

    // Restore the rows of the catalog and of large objects one by one. Collect the others for a bulk load.
    let mut rows = Vec::new();
    let mut count = 0;
    for (key, value) in stored {
        let row = stored_row(key, value).map_err(invalid)?;
        count += 1;
        // The databases of the backup replace the initial catalog rows of the new cluster.
        if row.index_ref.table == SystemTable::Databases.index_ref().table && !txn.has_writes() {
            restore::remove_first_rows(txn, &catalog).await?;
        }
        match row.index_ref.is_system() {
            true if restore::is_object_counter(&row.key) => {
                restore::reserve_numbers(&context.services.source, row).await?
            }
            true => restore::restore_row(txn, row).await?,
            // A backup of changes finds loaded rows only by their new descriptor.
            false if LARGE_OBJECT_TABLES.contains(&row.index_ref) => {
                restore::restore_row(txn, row).await?
            }
            false => rows.push(row),
        }
        context.tick(1).await;
    }
    txn.ingest(rows.into_iter(), false).await?;
    Ok(count)
}

/// The number of entries and a checksum that does not depend on their order.
#[derive(Clone, Copy, Default, PartialEq)]
struct Entries {
    count: u64,
    sum: u64,
}

impl Entries {
    fn add(&mut self, key: &Key, row: &[u8]) {
        self.count += 1;
        self.sum =
            self.sum.wrapping_add(xxhash_rust::xxh3::xxh3_64_with_seed(row, stable_hash(&key.0)));
    }
}

/// Decodes all rows of a table, computes their index entries, and compares them with the stored ones.
async fn check_table(oid: u32, context: &ExecContext) -> Result<Vec<String>, SqlError> {
    let catalog = context.catalog()?.of_snapshot();
    let Some(table) =
        catalog.table_by_oid(oid).filter(|table| table.database == context.facts.database.oid)
    else {
        let message = format!("table with OID {oid} does not exist");
        return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
    };
    let object = format!("table {}.{}", quote_ident(&table.schema), quote_ident(&table.name));
    context.audit("check", AuditRecord { action: "read", object, ..AuditRecord::default() });
    let mut problems = Vec::new();
    for partition in catalog.partition_tree(table) {
        problems.extend(
            compare_indexes(
                partition,
                |index| index.options.build.is_none(),
                LongOperation::Check,
                &context.as_owner(&catalog, partition.owner),
            )
            .await?,
        );
    }
    Ok(problems)
}

/// Returns a message for each chosen index whose entries differ from those of the table's rows. The views show it as `operation`.
pub(crate) async fn compare_indexes(
    table: &Rc<TableDescriptor>,
    is_chosen: impl Fn(&IndexDescriptor) -> bool,
    operation: LongOperation,
    context: &ExecContext,
) -> Result<Vec<String>, SqlError> {
    let access = TableAccess::new(Rc::clone(table));
    let mut indexes: Vec<_> = table
        .indexes
        .iter()
        .filter(|index| index.id != IndexId(0) && !index.primary && is_chosen(index))
        .map(|index| (index, Entries::default()))
        .collect();

    // Compute the entries that each index should have from the rows.
    let report = context.report_progress(operation, table.oid);
    let mut rows = Rows::new(&access, &report);
    while let Some(batch) = rows.next(context).await? {
        for found in batch {
            let row = access.decode(&found.row)?;
            for (index, expected) in &mut indexes {
                if let Some(entry) =
                    constraints::entry(&access, context, index, &row, &found.key).await?
                {
                    expected.add(&entry.key, &entry.row);
                }
                for (key, term) in constraints::terms(&access, context, index, &row).await? {
                    let entry = access.term_entry(index.term_id(), key, &term, &found.key)?;
                    expected.add(&entry.key, &entry.row);
                    context.tick(1).await;
                }
            }
            context.tick(1 + indexes.len()).await;
        }
    }

    // Compare them with the stored entries, including those of the terms of an inverted index.
    let mut problems = Vec::new();
    for (index, expected) in indexes {
        let mut stored = Entries::default();
        for id in BTreeSet::from_iter(
            [index.id].into_iter().chain(index.options.is_inverted.then(|| index.term_id())),
        ) {
            let mut entries = Rows::of_index(&access, id);
            while let Some(batch) = entries.next(context).await? {
                batch.iter().for_each(|found| stored.add(&found.key, &found.row));
            }
        }
        if stored != expected {
            problems.push(format!(
                "index \"{}\" does not match its table: {} entries for {} rows",
                index.name, stored.count, expected.count
            ));
        }
    }
    Ok(problems)
}
