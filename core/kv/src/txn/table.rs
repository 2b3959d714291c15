//! Table locks: a schema change gets exclusive use of a table.
//!
//! It takes three steps. First the schema change locks the table in the system shard, where other schema changes of
//! the table wait. Then it asks every node to close the table, and waits for the transactions that use it. At last it
//! places a fence at the table's shards. The fence refuses writes of transactions that still use the old descriptor.
//!
//! # Invariants
//!
//! * A table lock can be lost: with the leader of the system shard, or at a node that restarts or does not answer. So the commit
//!   checks what the holder has read in the table, at every isolation level. After a fence it need not.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;

use super::error::TxnError;
use super::reads::{DefinitionLock, LockedTable, LockedTables, Reads};
use super::source::TxnSource;
use super::transaction::{State, Transaction, covered, unexpected};
use super::types::{Isolation, LockWait};
use super::waits::Slices;
use crate::knob;
use crate::replica::request::{
    CloseBody, FenceBody, GetBody, Grant, LockMode, LockToken, RefreshSpan, RequestBody,
    ShardResponse, TableUse, Wait,
};
use shardforge_base::border::critical;
use shardforge_base::id::{IndexId, SYSTEM_SHARD, TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// Table locks are locks of keys in the system shard. No table has these keys.
const TABLE_LOCKS: IndexRef = IndexRef { table: TableId(0), version: u32::MAX, index: IndexId(0) };

/// No object has this OID. All schema changes share its lock.
const NO_OBJECT: u32 = 0;

pub(super) const CATALOG_CHANGED: &str = "the catalog changed after locks were lost";

fn table_lock_key(table: TableId) -> Key {
    [&[0; 8][..], &table.0.to_be_bytes()].concat().into()
}

/// Returns the key that is locked for an object of the catalog.
fn object_lock_key(oid: u32) -> Key {
    [&[0; 7][..], &[1], &oid.to_be_bytes()].concat().into()
}

impl TxnSource {
    /// Whether a transaction has closed a table for this use.
    pub fn has_closed(&self, table: TableId, what: TableUse) -> bool {
        self.uses.is_closed(TxnId::default(), table, what)
    }
}

impl Transaction {
    /// Records that the transaction uses a table until it ends. Returns `false` if a schema change has closed the
    /// table; call [`Self::await_table`] then.
    pub fn use_table(&self, table: TableId, what: TableUse) -> bool {
        critical(|| self.source.uses.enter(self.id, table, what))
    }

    /// Records that a table was created after the snapshot, so that commands find only the transaction's own rows in it.
    /// Returns `false` if the transaction must move to a later timestamp instead, because its commit may be later.
    pub fn use_late_table(&self, table: TableId) -> bool {
        let keeps_snapshot = match self.options.isolation {
            Isolation::RepeatableRead => true,
            Isolation::Serializable => self.options.read_only,
            Isolation::ReadCommitted => false,
        };
        self.state.borrow_mut().late_tables.extend(keeps_snapshot.then_some(table));
        keeps_snapshot
    }

    /// Returns the tables that the transaction uses, and those that it has closed to others. The last value is `true`
    /// for the closed ones.
    pub fn used_tables(&self) -> Vec<(TableId, TableUse, bool)> {
        self.source.uses.of(self.id)
    }

    /// As [`Self::used_tables`], without the search for closed ones.
    pub fn table_uses(&self) -> Vec<(TableId, TableUse)> {
        self.source.uses.entered(self.id)
    }

    /// Ends all uses of tables but the `earlier` ones, which the transaction had at a savepoint.
    pub fn restore_table_uses(&self, earlier: &[(TableId, TableUse)]) {
        self.source.uses.restore(self.id, earlier);
    }

    /// Whether another transaction has closed a table for this use.
    pub fn is_closed(&self, table: TableId, what: TableUse) -> bool {
        self.source.uses.is_closed(self.id, table, what)
    }

    /// Waits for the end of a schema change, and returns whether it was still running. The timestamp stays.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first.
    pub async fn await_opening(&self, table: TableId, wait: LockWait) -> Result<bool, TxnError> {
        let has_waited =
            match self.queue_for(table_lock_key(table), LockMode::Shared, LockWait::No).await {
                Err(TxnError::LockTimeout) => self
                    .queue_for(table_lock_key(table), LockMode::Shared, wait)
                    .await
                    .map(|()| true)?,
                other => other.map(|()| false)?,
            };
        critical(|| self.source.uses.open(table));
        Ok(has_waited)
    }

    /// Waits for the end of a schema change and moves the transaction to a new timestamp. A table remains closed until
    /// its next use, so the change may have ended before the snapshot. The snapshot is kept then.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first, or if earlier reads are not valid at the new timestamp.
    pub async fn await_table(&self, table: TableId, wait: LockWait) -> Result<(), TxnError> {
        let has_waited = self.await_opening(table, wait).await?;
        if self.state.borrow().late_tables.contains(&table) {
            return Ok(());
        }
        if !has_waited && self.options.isolation != Isolation::ReadCommitted {
            return self.follow_catalog().await;
        }
        self.advance(self.read_timestamp()).await.map(|_| ())
    }

    /// Moves the transaction to a new timestamp, so that it reads what others have committed while it waited for a lock.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if earlier reads are not valid at the new timestamp.
    pub async fn renew_timestamp(&self) -> Result<(), TxnError> {
        self.advance(self.read_timestamp()).await.map(|_| ())
    }

    /// As [`Self::renew_timestamp`], but only if the catalog has changed.
    ///
    /// # Errors
    ///
    /// As [`Self::renew_timestamp`].
    pub async fn follow_catalog(&self) -> Result<(), TxnError> {
        let now = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?;
        if now.catalog_version == self.catalog_version() {
            Ok(())
        } else {
            self.renew_timestamp().await
        }
    }

    /// Locks a table until the transaction ends, against other schema changes and against transactions whose use is
    /// `from` or stronger. Moves the transaction to a new timestamp.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first, or if earlier reads are not valid at the new timestamp.
    pub async fn lock_table(
        &self,
        table: TableId,
        from: TableUse,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        self.lock_tables(&[table], from, wait).await
    }

    /// As [`Self::lock_table`], in the given order. It checks the earlier reads only once.
    ///
    /// # Errors
    ///
    /// As [`Self::lock_table`].
    pub async fn lock_tables(
        &self,
        all: &[TableId],
        from: TableUse,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        for table in all {
            self.exclude_users(*table, from, wait).await?;
        }
        self.advance(self.read_timestamp()).await?;
        let tables = &mut self.state.borrow_mut().locked_tables.tables;
        let mut new = BTreeSet::from_iter(all);
        for known in &*tables {
            new.remove(&known.table);
        }
        tables.extend(new.into_iter().map(|&table| LockedTable { table, is_fenced: false }));
        Ok(())
    }

    /// As [`Self::lock_table`], for a transaction that does not read the table afterwards. Its timestamp stays.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first.
    pub async fn exclude_users(
        &self,
        table: TableId,
        from: TableUse,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        let clock = self.source.router.clock();
        let until = match wait {
            LockWait::Timeout(patience) => clock.now().mono + patience,
            LockWait::Forever => Mono::MAX,
            LockWait::No => clock.now().mono,
        };
        self.queue_for(table_lock_key(table), LockMode::Exclusive, wait).await?;
        // A node keeps one lock of a table, so it gets the strongest one that the transaction holds.
        let from = self.state.borrow_mut().locked_tables.exclude(table, from);
        self.await_users(table, from, until).await?;
        self.await_prepared(table, wait).await
    }

    /// Locks an OID until the transaction ends. From the weakest to the strongest, the modes name, read, change and drop its object.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first.
    pub async fn lock_object(
        &self,
        oid: u32,
        lock: LockMode,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        self.queue_for(object_lock_key(oid), lock, wait).await
    }

    /// Call this before the locks of a schema change or of LOCK TABLE. If one of them is lost, the commit of a schema change checks that
    /// no other transaction has written to `spans` of the system shard.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the system shard does not answer.
    pub async fn begin_definitions(
        &self,
        spans: fn() -> Vec<(IndexRef, Span)>,
    ) -> Result<(), TxnError> {
        if self.state.borrow().locked_tables.definitions.is_none() {
            let from = self.timestamp().await?;
            let token = self.common_lock(LockMode::Shared, self.lock_wait.get()).await?;
            self.state.borrow_mut().locked_tables.definitions =
                Some(Box::new(DefinitionLock { required: None, token, from, spans }));
        }
        Ok(())
    }

    /// Lets the schema changes so far commit only if the catalog still has this version.
    pub fn require_catalog(&self, version: u64) {
        if let Some(first) = &mut self.state.borrow_mut().locked_tables.definitions {
            first.required = Some(version);
        }
    }

    /// Whether the schema changes have kept their locks until a grant, or no other one has run up to it.
    pub(super) async fn definitions_hold(&self, grant: &Grant) -> Result<bool, TxnError> {
        let first = self.state.borrow().locked_tables.definitions.as_deref().copied();
        let Some(first) = first else { return Ok(true) };
        if first.required.is_some_and(|required| required != grant.catalog_version) {
            return Ok(false);
        }
        if self.try_common_lock(LockMode::Shared).await? == Some(first.token) {
            return Ok(true);
        }
        // Another schema change may have taken the lost locks, and relies on them.
        let holds = self.try_common_lock(LockMode::Exclusive).await?.is_some()
            && self.is_catalog_unchanged(first, grant.first).await?;
        // The next attempt then needs no search, so it fits into the oracle's hold.
        if holds && let Some(first) = &mut self.state.borrow_mut().locked_tables.definitions {
            first.from = first.from.max(grant.first);
        }
        Ok(holds)
    }

    /// Fails if the transaction has lost the locks of its tables, and has read definitions that others have changed since.
    pub(super) async fn confirm_definitions(&self) -> Result<(), TxnError> {
        let first = self.state.borrow().locked_tables.definitions.as_deref().copied();
        if let Some(first) = first
            && self.try_common_lock(LockMode::Shared).await? != Some(first.token)
            && !self.is_catalog_unchanged(first, self.read_timestamp()).await?
        {
            return Err(TxnError::Serialization(CATALOG_CHANGED));
        }
        Ok(())
    }

    /// Whether no other transaction has written to the catalog between the first lock of the schema changes and `to`.
    async fn is_catalog_unchanged(
        &self,
        DefinitionLock { from, spans, .. }: DefinitionLock,
        to: Timestamp,
    ) -> Result<bool, TxnError> {
        let spans =
            spans().into_iter().map(|(index_ref, span)| RefreshSpan { index_ref, span, from });
        Ok(to <= from || self.refresh_spans(SYSTEM_SHARD, spans.collect(), to).await?)
    }

    /// Takes the lock that all schema changes share, without waiting. Returns `None` if another transaction has a conflicting mode.
    async fn try_common_lock(&self, mode: LockMode) -> Result<Option<LockToken>, TxnError> {
        match self.common_lock(mode, LockWait::No).await {
            Err(TxnError::LockTimeout) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Returns the same token for as long as the system shard keeps the locks of this transaction.
    async fn common_lock(&self, mode: LockMode, wait: LockWait) -> Result<LockToken, TxnError> {
        let key = object_lock_key(NO_OBJECT);
        self.lock_at(self.read_timestamp(), key, mode, wait).await
    }

    /// Whether the reads of the locked tables are valid at `to`.
    pub(super) async fn locked_tables_hold(&self, to: Timestamp) -> Result<bool, TxnError> {
        let stale = {
            let State {
                locked_tables: LockedTables { tables, reads: earlier, .. },
                reads,
                buffer,
                ..
            } = &*self.state.borrow();
            let mut all = Reads::default();
            earlier.copy_to(&mut all, |_| true);
            reads.copy_to(&mut all, |table| {
                tables.contains(&LockedTable { table, is_fenced: false })
            });
            all.stale(to, |span, valid_to| covered(buffer, span, valid_to))
        };
        let checks = stale.into_iter().map(|(shard, spans)| self.refresh_spans(shard, spans, to));
        Ok(try_join_all(checks).await?.into_iter().all(|is_valid| is_valid))
    }

    /// Fails if a single statement has written to a table that was locked since. The holder has not waited for the statement,
    /// and may have read the table already. Call it after the commit has got its timestamp.
    pub(super) fn check_brief_writes(&self) -> Result<(), TxnError> {
        let uses = &self.source.uses;
        let is_late = self.options.autocommit
            && uses.may_exclude(self.id)
            && self
                .state
                .borrow()
                .buffer
                .tables()
                .any(|table| self.is_closed(table, TableUse::Write));
        if is_late { Err(TxnError::WrongSchema) } else { Ok(()) }
    }

    /// Waits for the transactions of PREPARE TRANSACTION that use a table. No node reports them as users.
    async fn await_prepared(&self, table: TableId, wait: LockWait) -> Result<(), TxnError> {
        let clock = self.source.router.clock();
        let slices = Slices::new(wait, clock.now().mono);
        let shards = self
            .source
            .router
            .cache()
            .map()
            .route(IndexRef { table, ..IndexRef::default() }, Route::All);
        for shard in shards {
            while self.source.ask(shard, RequestBody::PreparedUser(table)).await?
                != ShardResponse::Users(Vec::new())
            {
                let _waiting = self.begin_wait(shard);
                let wait = slices.next(clock.now().mono, knob::deadlock_report_every());
                clock.sleep(wait.duration()).await;
                if !matches!(wait, Wait::Slice { .. }) {
                    return Err(TxnError::LockTimeout);
                }
            }
        }
        Ok(())
    }

    /// Locks the end of a database's change log. It only orders readers and commits, so it continues without the lock after a failure.
    pub(super) async fn lock_change_log(
        &self,
        database: u32,
        mode: LockMode,
        wait: std::time::Duration,
    ) {
        let key = [&[0; 7][..], &[2], &database.to_be_bytes()].concat().into();
        let _ = self.lock_at(self.read_timestamp(), key, mode, LockWait::Timeout(wait)).await;
    }

    /// Whether it may hold a lock of a table or of another object of the catalog.
    pub fn may_lock_objects(&self) -> bool {
        self.state.borrow().lock_shards.contains(&SYSTEM_SHARD)
    }

    async fn queue_for(&self, key: Key, lock: LockMode, wait: LockWait) -> Result<(), TxnError> {
        self.lock_at(self.timestamp().await?, key, lock, wait).await.map(drop)
    }

    /// Locks a key of `TABLE_LOCKS` in the system shard, by a locking read at `at`. Returns the token that identifies the lock.
    async fn lock_at(
        &self,
        at: Timestamp,
        key: Key,
        lock: LockMode,
        wait: LockWait,
    ) -> Result<LockToken, TxnError> {
        let txn = self.as_ref();
        let keys = vec![key];
        let body = |wait| {
            let index_ref = TABLE_LOCKS;
            let keys = keys.clone();
            RequestBody::Get(GetBody {
                txn,
                index_ref,
                keys,
                at,
                last_batch: Timestamp::MAX,
                lock,
                wait,
            })
        };
        match self.ask_waiting(SYSTEM_SHARD, lock, wait, body).await? {
            ShardResponse::Versions { tokens, .. } if tokens.len() == 1 => {
                self.state.borrow_mut().savepoints.note_token(SYSTEM_SHARD, tokens[0]);
                Ok(tokens[0])
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Closes a table on all nodes and waits for the transactions that use it.
    /// `from` is the weakest use that is excluded. Fails with `LockTimeout` if users remain at `until`.
    async fn await_users(
        &self,
        table: TableId,
        from: TableUse,
        until: Mono,
    ) -> Result<(), TxnError> {
        let router = &self.source.router;
        let left = || until.since(router.clock().now().mono);
        let txn = self.id;
        let mut named = false;
        let close = || {
            let slice_ms = Wait::slice_ms(knob::lock_slice().min(left()));
            RequestBody::CloseTable(CloseBody { table, from, txn, slice_ms })
        };
        let judge = async |response: ShardResponse| {
            let ShardResponse::Users(users) = response else { return Ok::<_, TxnError>(true) };
            if users.is_empty() {
                return Ok(true);
            }
            if left().is_zero() {
                return Err(TxnError::LockTimeout);
            }
            named = true;
            self.name_blockers(users).await.map(|()| false)
        };
        router.ask_nodes(close, judge).await?;
        // An empty list withdraws the report of the wait.
        if named { self.name_blockers(Vec::new()).await } else { Ok(()) }
    }

    /// Reports to the system shard which transactions this one waits for. Its deadlock detection needs this, because
    /// they may wait there for a lock of this transaction.
    pub(super) async fn name_blockers(&self, blockers: Vec<TxnId>) -> Result<(), TxnError> {
        let body = RequestBody::Waits { txn: self.as_ref(), blockers };
        self.source.ask(SYSTEM_SHARD, body).await.map(|_| ())
    }

    /// Makes the shards of a table refuse writers with descriptor versions up to `index_ref.version`, permanently. Moves
    /// the transaction to a timestamp above all commits with these versions.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard does not answer, or if earlier reads are not valid at the new timestamp.
    pub async fn fence_table(&self, index_ref: IndexRef) -> Result<(), TxnError> {
        self.fence_tables(&[index_ref]).await
    }

    /// As [`Self::fence_table`]. It checks the earlier reads only once.
    ///
    /// # Errors
    ///
    /// As [`Self::fence_table`].
    pub async fn fence_tables(&self, all: &[IndexRef]) -> Result<(), TxnError> {
        let at = self.timestamp().await?;
        let mut versions = BTreeMap::new();
        let mut requests = Vec::new();
        for (number, index_ref) in all.iter().enumerate() {
            let fence = FenceBody {
                table: index_ref.table,
                version: index_ref.version.saturating_add(1),
                txn: self.id,
            };
            versions.insert(fence.table, fence.version);
            let shards = self.source.router.cache().map().route(*index_ref, Route::All);
            for shard in shards {
                self.may_lock_in(shard);
                requests.push(self.source.ask(shard, RequestBody::PlaceFence(fence)));
            }
            if knob::fences_at_once() <= requests.len() || number + 1 == all.len() {
                try_join_all(std::mem::take(&mut requests)).await?;
            }
        }
        // A node that the table's lock has not reached may have prepared a transaction since.
        for index_ref in all {
            self.await_prepared(index_ref.table, self.lock_wait.get()).await?;
        }
        self.state.borrow_mut().pass_fences(&versions);
        crate::mark!(FencesPlaced);
        self.advance(at).await?;
        let tables = &mut self.state.borrow_mut().locked_tables.tables;
        tables
            .iter_mut()
            .for_each(|locked| locked.is_fenced |= versions.contains_key(&locked.table));
        Ok(())
    }
}

impl State {
    /// Lets the earlier writes and locks of the transaction pass its own fences. The commit sends both to their shards again.
    fn pass_fences(&mut self, versions: &BTreeMap<TableId, u32>) {
        for index_ref in
            self.buffer.index_refs().chain(self.locked.values_mut().map(|lock| &mut lock.index_ref))
        {
            index_ref.version =
                index_ref.version.max(versions.get(&index_ref.table).copied().unwrap_or(0));
        }
    }
}
