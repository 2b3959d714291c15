//! The open transaction of a session: its timestamp, its catalog, and schema changes that a rollback must revert.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::bulk_keys::BulkKeys;
use super::command::UnsentWrites;
use super::modes::Modes;
use super::notify::PendingNotifications;
use super::references::{ConstraintModes, PendingReferences};
use super::services::Services;
use super::volatile::VolatileEffects;
use crate::store::numbers::Restarted;
use crate::store::publish;
use crate::store::rows::{self, Locked};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::TableId;
use shardforge_base::key::Key;
use shardforge_base::time::Wall;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{Isolation, LockWait, TxnOptions};
use shardforge_planner::catalog::counters::{RowCounts, RowEvent};
use shardforge_planner::catalog::descriptor::{SequenceDescriptor, TableDescriptor};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::Descriptor;

mod authority;
mod publications;
pub mod quota;
mod savepoint;
mod tables;

use authority::HeldAuthority;
pub use savepoint::InnerSavepoint;
use savepoint::SavedState;
use smallvec::SmallVec;
use tables::SnapshotUse;
pub use tables::closed_table;

/// An open transaction. The session shares it with the running statement.
pub struct OpenTransaction {
    pub txn: Rc<Transaction>,
    /// Its isolation level.
    pub isolation: Isolation,
    /// The result of `now()`.
    pub began: Wall,
    /// How often it has failed before because of a conflict.
    pub replays: u8,
    /// The keys of the rows that have got a hash as their `ctid`, and the memory for them in bytes.
    pub addresses: RefCell<(BTreeMap<i64, Key>, usize)>,
    pub volatile: VolatileEffects,
    pub unsent: UnsentWrites,
    /// Whether writes are refused.
    pub read_only: Cell<bool>,
    /// Whether it reads an imported snapshot or an earlier time.
    pub reads_past: Cell<bool>,
    /// Whether it consists of a single statement.
    autocommit: bool,
    /// Tables whose shards have refused the statement before. It must wait for the end of their schema changes.
    refused: RefCell<Vec<TableId>>,
    /// The tables above the partitions for which a statement has waited, with their descriptors from before the wait.
    above_awaited: RefCell<Vec<Rc<TableDescriptor>>>,
    catalog: RefCell<Option<Rc<Catalog>>>,
    /// The catalog before the last change. Its unchanged parts are used again.
    outdated: RefCell<Option<Rc<Catalog>>>,
    catalog_is_own: Cell<bool>,
    authority: HeldAuthority,
    statements: Cell<u64>,
    snapshot_use: Cell<SnapshotUse>,
    changed_catalog: Cell<bool>,
    /// Tables whose storage this transaction has created, and whether their rows are written as a bulk load.
    new_tables: RefCell<BTreeMap<TableId, bool>>,
    /// The committed descriptor of the database with which it has created its first table.
    first_publications: OnceCell<Box<publications::FirstPublications>>,
    /// Tables whose shards refuse the locked descriptor, by oid. The number is the lowest accepted version.
    fenced: RefCell<BTreeMap<u32, (Locked<TableDescriptor>, u32)>>,
    bulk_keys: RefCell<BulkKeys>,
    /// The OIDs of the sequences that this transaction has dropped.
    dropped_sequences: RefCell<Vec<u32>>,
    /// The sequences whose reserved values are valid only if the changes of this transaction are committed.
    altered_sequences: RefCell<Vec<(u32, u32)>>,
    new_sequences: RefCell<BTreeSet<u32>>,
    /// Sequences that this transaction restarts, by oid.
    restarted: RefCell<BTreeMap<u32, Restarted>>,
    savepoints: RefCell<Vec<Rc<SavedState>>>,
    notifications: RefCell<PendingNotifications>,
    constraint_modes: RefCell<ConstraintModes>,
    deferred: RefCell<PendingReferences>,
    pub routines: RefCell<super::routine_state::RoutineState>,
    /// For the statistics: the OID of each changed table, and what has happened to its rows.
    pub changed_rows: RefCell<SmallVec<(u32, RowCounts), 4>>,
}

/// Returns the error for a write at a node that reaches no majority.
pub fn write_without_majority(what: &str) -> SqlError {
    let message =
        format!("cannot execute {what}: this node is read-only while it reaches no majority");
    SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message).hint("Connect to another node.")
}

impl std::fmt::Debug for OpenTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OpenTransaction({})", self.txn.id())
    }
}

impl OpenTransaction {
    /// Begins a transaction for a statement or a block. `refused` are tables whose shards have refused the statement
    /// before, because of a schema change. `replays` is how often it has failed because of a conflict.
    pub fn begin(
        services: &Services,
        modes: Modes,
        autocommit: bool,
        refused: Vec<TableId>,
        replays: u8,
    ) -> Self {
        let source = &services.source;
        if modes.allows_stale {
            // The session's next transaction is stale if the majority is lost.
            source.keep_stale_versions();
        }

        // A session that allows stale reads uses them for a read-only transaction, or when no majority is reachable.
        let is_stale = modes.allows_stale && (modes.read_only || source.lacks_majority());
        let stale =
            is_stale.then(|| source.begin_stale(services.server.borrow().staleness_max)).flatten();
        let isolation = if stale.is_some() { Isolation::RepeatableRead } else { modes.isolation() };
        let read_only = modes.read_only;
        let options = TxnOptions { isolation, read_only, autocommit, replays };
        let authority = HeldAuthority::new(stale.is_some());
        Self {
            txn: Rc::new(stale.unwrap_or_else(|| source.begin(options))),
            isolation,
            began: services.clock.now().wall,
            replays,
            addresses: RefCell::default(),
            volatile: VolatileEffects::default(),
            unsent: UnsentWrites::default(),
            read_only: Cell::new(read_only),
            reads_past: Cell::new(false),
            autocommit,
            refused: RefCell::new(refused),
            above_awaited: RefCell::default(),
            catalog: RefCell::default(),
            outdated: RefCell::default(),
            catalog_is_own: Cell::new(false),
            authority,
            statements: Cell::new(0),
            snapshot_use: Cell::default(),
            changed_catalog: Cell::new(false),
            new_tables: RefCell::default(),
            changed_rows: RefCell::default(),
            first_publications: OnceCell::new(),
            fenced: RefCell::default(),
            bulk_keys: RefCell::default(),
            dropped_sequences: RefCell::default(),
            altered_sequences: RefCell::default(),
            new_sequences: RefCell::default(),
            restarted: RefCell::default(),
            savepoints: RefCell::default(),
            notifications: RefCell::default(),
            constraint_modes: RefCell::default(),
            deferred: RefCell::default(),
            routines: RefCell::default(),
        }
    }

    /// Whether it consists of a single statement.
    pub fn is_autocommit(&self) -> bool {
        self.autocommit
    }

    /// Whether a statement has run in it. Its isolation level cannot be changed then.
    pub fn has_begun(&self) -> bool {
        0 < self.statements.get()
    }

    /// Begins a statement: gets a timestamp if necessary, and the catalog at this timestamp.
    pub async fn begin_statement(&self, services: &Services) -> Result<(), SqlError> {
        let moves = !self.has_begun() || self.isolation == Isolation::ReadCommitted;
        if moves {
            self.txn.begin_statement().await?;
        } else if self.snapshot_use.get() == SnapshotUse::Postponed && !self.txn.has_writes() {
            Box::pin(self.txn.renew_snapshot()).await?;
        }
        self.renew_catalog(services).await?;
        if !moves || self.txn.is_stale() {
            self.renew_authority(services).await?;
        }
        self.statements.set(self.statements.get() + 1);
        Ok(())
    }

    /// Begins a further statement without waiting. Returns `false` if it would have to wait, or if the catalog has
    /// another version.
    pub fn try_begin_statement(&self, catalog_version: u64) -> bool {
        let moves = self.isolation == Isolation::ReadCommitted;
        if !self.has_begun()
            || self.has_own_catalog()
            || self.snapshot_use.get() == SnapshotUse::Postponed
            || if moves {
                self.txn.try_begin_statement().is_none()
            } else {
                !self.has_newest_authority()
            }
        {
            return false;
        }
        let held = self.catalog.borrow().as_ref().map(|catalog| catalog.version());
        let known = held == Some(catalog_version) && self.txn.catalog_version() == catalog_version;
        self.statements.set(self.statements.get() + u64::from(known));
        known
    }

    /// Returns the catalog that this transaction sees.
    pub async fn catalog(&self) -> Result<Rc<Catalog>, SqlError> {
        if let Some(catalog) = self.catalog.borrow().as_ref() {
            return Ok(Rc::clone(catalog));
        }
        assert!(self.catalog_is_own.get(), "a statement without a catalog");
        let own_catalog = self.load_own_catalog().await?;
        *self.catalog.borrow_mut() = Some(Rc::clone(&own_catalog));
        Ok(own_catalog)
    }

    /// Updates the catalog after the transaction has moved to a new timestamp.
    pub async fn renew_catalog(&self, services: &Services) -> Result<(), SqlError> {
        let version = self.txn.catalog_version();
        if self.catalog.borrow().as_ref().is_some_and(|held| held.version() == version) {
            return Ok(());
        }
        let renewed = match self.catalog_is_own.get() {
            true => None, // loaded on the next access
            false => Some(self.with_authority(services.catalog.of(&self.txn).await?).await?),
        };
        if let Some(old) = self.catalog.replace(renewed) {
            self.outdated.replace(self.catalog_is_own.get().then(|| old.of_snapshot()));
        }
        Ok(())
    }

    /// Returns the catalog that this transaction sees, if it is loaded.
    pub fn held_catalog(&self) -> Option<Rc<Catalog>> {
        self.catalog.borrow().clone()
    }

    /// Whether this transaction has changed the catalog, or combines two versions. Plans for such a catalog are not
    /// cached.
    pub fn has_own_catalog(&self) -> bool {
        self.catalog_is_own.get() || self.authority.is_ahead()
    }

    /// Whether a statement has begun to change the catalog.
    pub fn has_changed_catalog(&self) -> bool {
        self.changed_catalog.get()
    }

    /// Call this before a statement changes the catalog.
    pub fn change_catalog(&self) -> Result<(), SqlError> {
        self.check_writable("a schema change")?;
        if !self.changed_catalog.replace(true) {
            self.txn.changes_catalog();
        }
        Ok(())
    }

    /// Call this after a change of the catalog. It is loaded again in this transaction, which sees its own changes.
    pub fn catalog_changed(&self) {
        self.catalog_is_own.set(true);
        self.outdate_catalog();
    }

    fn outdate_catalog(&self) {
        if let Some(catalog) = self.catalog.take() {
            self.outdated.replace(Some(catalog.of_snapshot()));
        }
    }

    /// Whether new rows of a table are written as a bulk load. This is so if the transaction has created its storage.
    pub fn is_bulk(&self, table: TableId) -> bool {
        self.new_tables.borrow().get(&table).copied().unwrap_or(false)
    }

    /// Call this before a statement changes rows of a table. A bulk load cannot replace them, so all later writes to the
    /// table are buffered.
    pub fn end_bulk_load(&self, table: TableId) {
        if let Some(is_bulk) = self.new_tables.borrow_mut().get_mut(&table) {
            *is_bulk = false;
        }
    }

    /// As [`Self::end_bulk_load`] for all tables. The rows of a bulk load have no command number, so every read finds them.
    pub fn end_bulk_loads(&self) {
        self.new_tables.borrow_mut().values_mut().for_each(|is_bulk| *is_bulk = false);
    }

    /// Whether this transaction has created the storage of a table.
    pub fn is_new(&self, table: TableId) -> bool {
        let new = self.new_tables.borrow();
        !new.is_empty() && new.contains_key(&table)
    }

    /// Whether this transaction has created the storage of any table. Its rows may be written as a bulk load.
    pub fn has_new_tables(&self) -> bool {
        !self.new_tables.borrow().is_empty()
    }

    /// Records that this transaction has created the storage of a table. No other transaction can see it yet.
    pub fn made_table(&self, table: TableId) {
        self.new_tables.borrow_mut().insert(table, true);
    }

    /// Records that the shards of a table are about to refuse its current descriptor.
    pub fn note_fence(&self, locked: &Locked<TableDescriptor>) {
        let mut fenced = self.fenced.borrow_mut();
        let first = || (locked.clone(), 0);
        fenced.entry(locked.value.oid).or_insert_with(first).1 = locked.value.version + 1;
    }

    /// Returns the constraints and the bulk keys of the transaction.
    pub fn bulk_keys(&self) -> &RefCell<BulkKeys> {
        &self.bulk_keys
    }

    /// Returns what LISTEN, UNLISTEN and NOTIFY will do at the commit.
    pub fn notifications(&self) -> &RefCell<PendingNotifications> {
        &self.notifications
    }

    /// Returns which constraints SET CONSTRAINTS has deferred.
    pub fn constraint_modes(&self) -> &RefCell<ConstraintModes> {
        &self.constraint_modes
    }

    /// Returns the checks of deferred constraints.
    pub fn deferred(&self) -> &RefCell<PendingReferences> {
        &self.deferred
    }

    /// Fails with 25006 in a read-only transaction.
    pub fn check_writable(&self, what: &str) -> Result<(), SqlError> {
        if !self.read_only.get() {
            return if self.txn.is_stale() { Err(write_without_majority(what)) } else { Ok(()) };
        }
        let message = format!("cannot execute {what} in a read-only transaction");
        Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, message))
    }

    /// As [`Self::check_writable`], for the data of a relation in a schema. Temporary data only needs a present snapshot.
    #[inline]
    pub fn check_writable_in(&self, schema: &str, what: &str) -> Result<(), SqlError> {
        let is_exempt = self.read_only.get()
            && super::temporary::is_temporary(schema)
            && !(self.reads_past.get() || self.txn.is_stale());
        if is_exempt { Ok(()) } else { self.check_writable(what) }
    }

    /// Records that this transaction has created a sequence. No other transaction can see it yet.
    pub fn made_sequence(&self, oid: u32) {
        self.new_sequences.borrow_mut().insert(oid);
    }

    /// Whether this transaction has created a sequence.
    pub fn is_new_sequence(&self, oid: u32) -> bool {
        self.new_sequences.borrow().contains(&oid)
    }

    /// Restarts an existing sequence if this transaction has changed it, and so holds its lock. Returns whether it has.
    pub(super) async fn restart_if_altered(
        &self,
        services: &Services,
        sequence: &SequenceDescriptor,
        wait: LockWait,
    ) -> Result<bool, SqlError> {
        if !self.catalog_is_own.get() {
            return Ok(false);
        }
        let committed = services.catalog.refresh(&services.source).await?;
        let is_altered =
            |old: &Rc<SequenceDescriptor>| old.sets <= sequence.sets && **old != *sequence;
        if !committed.sequence_by_oid(sequence.oid).is_some_and(is_altered) {
            return Ok(false);
        }
        let locked = rows::lock::<SequenceDescriptor>(&self.txn, sequence.key(), wait).await?;
        let Some(locked) = locked else { return Ok(false) };
        // A new name or owner alone leaves the values that nodes have reserved valid.
        let sets = locked.value.sets.wrapping_add(1);
        let new = Rc::new(SequenceDescriptor { sets, ..(*locked.value).clone() });
        rows::replace(&self.txn, &locked, &*new).await?;
        self.restart_sequence(new);
        self.catalog_changed();
        self.catalog().await.map(|_| true)
    }

    /// Records that this transaction restarts a sequence.
    pub fn restart_sequence(&self, sequence: Rc<SequenceDescriptor>) {
        self.restarted.borrow_mut().insert(sequence.oid, Restarted::new(sequence));
    }

    /// Returns the next value of a sequence that this transaction restarts, and `None` for other sequences.
    pub fn draw_restarted(&self, oid: u32) -> Option<Result<i64, SqlError>> {
        let mut restarted = self.restarted.borrow_mut();
        if restarted.is_empty() { None } else { restarted.get_mut(&oid).map(Restarted::draw) }
    }

    /// Sets the value of a sequence that this transaction restarts. Returns `false` for other sequences.
    pub fn set_restarted(&self, oid: u32, value: i64, called: bool) -> bool {
        let mut restarted = self.restarted.borrow_mut();
        restarted.get_mut(&oid).map(|sequence| sequence.set(value, called)).is_some()
    }

    /// Returns the last value of a sequence that this transaction restarts and whether it was used, and `None` for other sequences.
    pub fn restarted_state(&self, oid: u32) -> Option<(i64, bool)> {
        self.restarted.borrow().get(&oid).map(Restarted::state)
    }

    /// Records that this transaction changes the options of a sequence. `sets` is that of its new descriptor.
    pub fn altered_sequence(&self, oid: u32, sets: u32) {
        self.altered_sequences.borrow_mut().push((oid, sets));
    }

    /// Drops the values that were reserved with uncommitted options. They would outlast the next `setval` at another node.
    /// The first `kept` changes remain.
    fn drop_uncommitted_values(&self, services: &Services, kept: usize) {
        let mut altered = self.altered_sequences.borrow_mut();
        for (oid, sets) in altered.iter().skip(kept) {
            services.common.numbers.forget_since(*oid, *sets);
        }
        altered.truncate(kept);
    }

    /// Records that this transaction drops a sequence. Its commit frees the reserved values.
    pub fn dropped_sequence(&self, oid: u32) {
        self.dropped_sequences.borrow_mut().push(oid);
    }

    /// Returns the error for a duplicate key that a shard has reported.
    pub fn duplicate(&self, tag: u32, key: &Key) -> SqlError {
        let catalog = self.held_catalog().or_else(|| self.outdated.borrow().clone());
        self.bulk_keys.borrow().duplicate(tag, key, &catalog.unwrap_or_default())
    }

    /// Counts changed rows of a table for its statistics.
    #[inline]
    pub fn count_rows(&self, table: u32, event: RowEvent, rows: u64) {
        let mut tables = self.changed_rows.borrow_mut();
        match tables.iter_mut().rfind(|(oid, _)| *oid == table) {
            Some((_, counts)) => counts[event as usize] += rows,
            None => {
                let mut counts = RowCounts::default();
                counts[event as usize] = rows;
                tables.push((table, counts));
            }
        }
    }
}

impl OpenTransaction {
    /// Commits. The writes are then durable on a majority of the replicas.
    ///
    /// # Errors
    ///
    /// 40001 for a conflict, 23505 for a duplicate key, 42501 if a change of the catalog is no longer permitted, and
    /// 40003 if the outcome is unknown. 25006 if no majority is reachable before the commit has begun.
    pub async fn commit(&self, services: &Services) -> Result<(), SqlError> {
        self.routines.borrow_mut().close_cursors();
        if services.source.lacks_majority() && self.txn.has_writes() {
            Box::pin(self.abort(services)).await;
            return Err(write_without_majority("COMMIT"));
        }

        // Check the privileges for changes of the catalog again, because the role may have lost them meanwhile.
        if self.changed_catalog.get()
            && let Err(error) = Box::pin(self.confirm_authority(services)).await
        {
            Box::pin(self.abort(services)).await;
            return Err(error);
        }

        // Commit. A transaction that has not begun has nothing to write.
        let result = match self.has_begun() {
            true => self.write_and_commit(services).await,
            false => self.txn.rollback().await,
        };

        // Update the statistics after a commit, or clean up after a failure.
        if result.is_ok() {
            self.dropped_sequences
                .take()
                .into_iter()
                .for_each(|oid| services.common.numbers.forget(oid));
            for (table, counts) in self.changed_rows.borrow().iter() {
                services.common.statistics.count(*table, *counts);
            }
        } else {
            self.drop_uncommitted_values(services, 0);
        }
        if !matches!(result, Ok(()) | Err(TxnError::Unknown)) {
            self.publish_fenced(services).await;
        }
        match result {
            Err(TxnError::Duplicate { tag, key }) => Err(self.duplicate(tag, &key)),
            other => Ok(other?),
        }
    }

    /// Rolls the transaction back.
    pub async fn abort(&self, services: &Services) {
        self.routines.borrow_mut().close_cursors();
        self.drop_uncommitted_values(services, 0);
        self.roll_back().await;
    }

    async fn write_and_commit(&self, services: &Services) -> Result<(), TxnError> {
        if !self.restarted.borrow().is_empty()
            && let Err(failure) = Box::pin(self.write_restarted()).await
        {
            self.roll_back().await;
            return Err(failure);
        }
        if self.changed_catalog.get() && services.source.is_oracle_on_peer() {
            return Box::pin(self.commit_definitions(services)).await;
        }
        self.txn.commit().await.map(|_| ())
    }

    /// Writes the positions of the restarted sequences. A position is no part of a snapshot, so REPEATABLE READ replaces the newest one.
    async fn write_restarted(&self) -> Result<(), TxnError> {
        let _view = match self.isolation {
            Isolation::RepeatableRead => Some(self.txn.view_newest().await?),
            Isolation::ReadCommitted | Isolation::Serializable => None,
        };
        for sequence in self.restarted.take().into_values() {
            sequence.write(&self.txn).await?;
        }
        Ok(())
    }

    /// Commits, and caches the new catalog. The next statement then needs no request for it.
    async fn commit_definitions(&self, services: &Services) -> Result<(), TxnError> {
        let changes = crate::store::load::own_changes(&self.txn);
        let at = self.txn.commit().await?;
        if let Some(replaced) = self.txn.replaced_catalog_version(at) {
            services.catalog.adopt(replaced, at, changes).await;
        }
        Ok(())
    }

    /// Rolls the transaction back. If shards refuse descriptors because of its schema changes, it publishes the old
    /// descriptors again under higher versions. It does this in the same transaction, so that a transaction that
    /// waits for its locks reads them.
    async fn roll_back(&self) {
        if !self.fenced.borrow().is_empty() {
            self.txn.discard();
            self.txn.release_rows().await;
            // Ignore a failure. The commit then publishes the descriptors so far.
            let _ = Box::pin(self.publish_committed()).await;
            self.fenced.take();
            // Ignore a failure. The leaders of the shards publish the descriptors then.
            let _ = self.txn.commit().await;
            return;
        }
        // Ignore a failure. The shards release the locks of a lost transaction themselves.
        let _ = self.txn.rollback().await;
    }

    /// Reads the fenced descriptors after the writes were discarded, and writes them again. Those in `fenced` may contain own changes.
    async fn publish_committed(&self) -> Result<(), SqlError> {
        self.txn.renew_snapshot().await?;
        self.replace_refused().await
    }

    /// As [`Self::roll_back`], after a commit that has failed.
    async fn publish_fenced(&self, services: &Services) {
        for (locked, version) in self.fenced.take().into_values() {
            let cache = &services.catalog;
            let source = &services.source;
            // Ignore a failure. The leaders of the shards publish the descriptors then.
            let _ = publish::publish(cache, source, locked.value.id, version).await;
        }
    }
}
