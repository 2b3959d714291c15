//! The entries of an online build: a load from a snapshot, and then the rows that have changed since.
//!
//! No writer uses the storage of the load before it is complete. So it is a bulk load like that of CREATE INDEX.
//! The entry of a changed row is removed while writers add none, and is written again when they all do.

use std::rc::Rc;

use crate::table::backfill::{self, Filling};
use crate::table::new_version::added_id;
use shardforge_base::error::SqlError;
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::key::Key;
use shardforge_execute::write::TableWriter;
use shardforge_kv::knob;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::changed_keys::ChangeSearch;
use shardforge_kv::txn::types::{CommandNumber, LockWait, Locking};
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::store::table_access::TableAccess;

/// The entries of an index as of a snapshot.
#[derive(Clone)]
pub(super) struct IndexLoad {
    pub(super) storage: (TableId, IndexId),
    pub(super) rows: u64,
    /// It keeps the loaded rows and all later versions from being removed.
    snapshot: Rc<OpenTransaction>,
}

/// The changed rows that a phase has not handled yet.
#[derive(Clone)]
pub(super) struct CatchUp {
    search: ChangeSearch,
    /// The keys that the search has returned.
    keys: Vec<Key>,
    /// The size of the next batch.
    rows_max: usize,
}

impl IndexLoad {
    /// Writes the entries of the index at a position into new storage. The caller has locked the table against schema changes.
    pub(super) async fn run(
        table: &TableDescriptor,
        at: usize,
        context: &ExecContext,
    ) -> Result<Self, SqlError> {
        let mut loaded = table.clone();
        loaded.indexes[at].id = added_id(table, context.new_number().await?);
        loaded.indexes[at].options.build = None;
        let snapshot = backfill::begin_snapshot(context).await?;
        let source = backfill::reader_of(&snapshot, context);
        let filling = Filling { indexes: vec![at], ..Filling::default() };
        let old = Rc::new(table.clone());
        let owner = backfill::owner_of(table, context).await?;
        let rows = backfill::fill_rows(&source, &owner, &old, &loaded, &filling).await?;
        Ok(Self { storage: (table.id, loaded.indexes[at].id), rows, snapshot })
    }

    /// Begins to look for the rows that have changed since the snapshot. Call it in a transaction that began after the phase's fence.
    pub(super) async fn begin_catch_up(
        &self,
        access: &TableAccess,
        context: &ExecContext,
    ) -> Result<CatchUp, SqlError> {
        let loaded_at = self.snapshot.txn.read_timestamp();
        let search = context.open.txn.search_changes(access.span(IndexId(0)), loaded_at).await?;
        Ok(CatchUp { search, keys: Vec::new(), rows_max: knob::build_first_rows() })
    }

    /// Handles one batch of changed rows for the index at a position. Returns their number, or `None` at the end.
    ///
    /// # Errors
    ///
    /// 55P03 if a row or a unique key is locked. Nothing is written then. Those of the entries.
    pub(super) async fn catch_up(
        &self,
        rest: &mut CatchUp,
        access: &Rc<TableAccess>,
        at: usize,
        context: &ExecContext,
    ) -> Result<Option<usize>, SqlError> {
        let txn = &context.open.txn;
        while rest.keys.is_empty() {
            let Some(keys) = txn.changed_keys(&mut rest.search).await? else { return Ok(None) };
            rest.keys = keys;
        }

        // The job never waits while it has the lock of a row.
        let keys = rest.keys[..rest.rows_max.min(rest.keys.len())].to_vec();
        let count = keys.len();
        let wait = if rest.rows_max == 1 { LockWait::Forever } else { LockWait::No };
        let locking = Locking { mode: LockMode::Shared, wait };
        let newest = access.lock(txn, keys.clone(), locking, CommandNumber::NEWEST).await?;
        let mut writer = TableWriter::new(context, Rc::clone(access));
        if access.descriptor.indexes[at].options.takes_entries() {
            writer.backfill(at, newest.into_iter().flatten().collect()).await?;
        } else {
            let source = backfill::reader_of(&self.snapshot, context);
            writer.remove_loaded(at, keys, &source).await?;
        }
        rest.keys.drain(..count);
        rest.rows_max = (2 * rest.rows_max).min(knob::build_rows_max());
        Ok(Some(count))
    }
}

impl CatchUp {
    /// Leaves a quarter of the rows in the next batch. Returns false if it had only one.
    pub(super) fn shrink(&mut self) -> bool {
        let rows = self.rows_max;
        self.rows_max = rows.min(self.keys.len()).div_ceil(4).max(1);
        1 < rows
    }
}
