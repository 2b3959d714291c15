//! Table locks in PostgreSQL's eight modes, and the locks of other objects of the catalog.
//!
//! A weak mode is recorded only at the node, unless the table is closed there (`uses`). All other locks are granted by the system
//! shard (`replica::lock`). A mode that conflicts with weak ones takes three steps. First the transaction joins the table's queue.
//! Then it asks every node to close the table, and waits for the holders there. At last it gets the lock. A schema change then
//! places a fence at the table's shards. The fence refuses writes of transactions that still use the old descriptor.
//!
//! # Invariants
//!
//! * A table lock can be lost: with the leader of the system shard, or at a node that restarts or does not answer. So the commit
//!   checks what the holder has read in the table, at every isolation level. After a fence it need not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{join, try_join, try_join_all};

use super::error::TxnError;
use super::reads::{DefinitionLock, LockedTable, LockedTables, Reads};
use super::router::{Repeat, SendError};
use super::source::TxnSource;
use super::transaction::{State, Transaction, covered, unexpected};
use super::types::{Isolation, LockWait};
use super::waits::Slices;
use crate::knob;
use crate::replica::error::ReplicaError;
use crate::replica::request::{
    CloseBody, FenceBody, GetBody, Grant, LockMode, LockToken, RefreshSpan, RequestBody,
    ShardResponse, TableLockBody, Wait,
};
use shardforge_base::border::critical;
use shardforge_base::id::{IndexId, SYSTEM_SHARD, ShardId, TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::table_lock::{TableLockMode, TableLockModes};
use shardforge_base::timestamp::Timestamp;

/// The locks of objects are locks of keys in the system shard. No table has these keys.
const TABLE_LOCKS: IndexRef = IndexRef { table: TableId(0), version: u32::MAX, index: IndexId(0) };

/// No object has this OID. All schema changes share its lock.
const NO_OBJECT: u32 = 0;

pub(super) const CATALOG_CHANGED: &str = "the catalog changed after locks were lost";

/// Returns the key that is locked for an object of the catalog.
fn object_lock_key(oid: u32) -> Key {
    [&[0; 7][..], &[1], &oid.to_be_bytes()].concat().into()
}

impl TxnSource {
    /// Whether a transaction may hold or await a lock that conflicts with a weak mode.
    pub fn has_closed(&self, table: TableId, mode: TableLockMode) -> bool {
        self.uses.is_closed(TxnId::default(), table, mode)
    }
}

impl Transaction {
    /// Locks a table in a weak mode until the transaction ends. Returns `false` if the table is closed; call
    /// [`Self::await_table`] then.
    pub fn use_table(&self, table: TableId, mode: TableLockMode) -> bool {
        critical(|| self.source.uses.enter(self.id, table, mode))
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

    /// Returns the tables that the transaction has locked, in ascending order.
    pub fn table_uses(&self) -> Vec<(TableId, TableLockModes)> {
        self.source.uses.entered(self.id)
    }

    /// Returns the modes in which the transaction has locked a table.
    pub fn table_modes(&self, table: TableId) -> TableLockModes {
        self.source.uses.held(self.id, table)
    }

    /// Whether a request is for a table that the transaction has locked with ROW SHARE, and not for writes. Such a request may pass a
    /// fence, because the schema changes that run beside that mode keep all rows in their places.
    pub(super) fn only_locks_rows(&self, mut body: RequestBody) -> bool {
        // A cursor keeps its descriptor, although a later statement may have written to the table.
        let is_of_query = matches!(&body, RequestBody::Lock(lock) if lock.target.only_reads())
            || matches!(&body, RequestBody::Scan(scan) if scan.only_reads);
        let Some(index_ref) = body.locked_index() else { return false };
        let held = self.table_modes(index_ref.table);
        held.contains(TableLockMode::RowShare)
            && (is_of_query || held.iter().last() == Some(TableLockMode::RowShare))
    }

    /// Locks the table of a single statement that has not registered it, because the statement may now wait for a row. If the table is
    /// closed, the commit finds that.
    pub(super) fn register_brief_write(&self, body: &mut RequestBody) {
        if let Some(index_ref) = body
            .locked_index()
            .filter(|index_ref| !index_ref.is_system() && index_ref.table != TABLE_LOCKS.table)
            && self.table_modes(index_ref.table) == TableLockModes::default()
        {
            self.use_table(index_ref.table, TableLockMode::RowExclusive);
        }
    }

    /// Returns the table lock that the transaction waits for.
    pub fn awaited_table(&self) -> Option<(TableId, TableLockMode)> {
        self.state.borrow().locked_tables.awaited
    }

    /// Ends all locks of tables at this node but the `earlier` ones, which the transaction had at a savepoint.
    pub fn restore_table_uses(&self, earlier: &[(TableId, TableLockModes)]) {
        self.source.uses.restore(self.id, earlier);
    }

    /// Whether [`Self::use_table`] would return `false`.
    pub fn is_closed(&self, table: TableId, mode: TableLockMode) -> bool {
        self.source.uses.is_closed(self.id, table, mode)
    }

    /// Locks a table in a weak mode at the system shard, and moves the transaction to a new timestamp. A table remains closed until
    /// its next use, so the change may have ended before the snapshot. The snapshot is kept then.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first, or if earlier reads are not valid at the new timestamp.
    pub async fn await_table(
        &self,
        table: TableId,
        mode: TableLockMode,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        let has_waited = match self.take_table_lock(table, mode, LockWait::No).await {
            Err(TxnError::LockTimeout) => {
                self.take_table_lock(table, mode, wait).await.map(|()| true)?
            }
            other => other.map(|()| false)?,
        };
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

    /// Gives the transaction a new snapshot. Call it only if no rows of the old one were read.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the oracle does not answer.
    pub async fn renew_snapshot(&self) -> Result<(), TxnError> {
        self.begin_at(self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?);
        Ok(())
    }

    /// As [`Self::renew_timestamp`], but only if the catalog has changed.
    ///
    /// # Errors
    ///
    /// As [`Self::renew_timestamp`].
    pub async fn follow_catalog(&self) -> Result<(), TxnError> {
        let newest = self.source.oracle.catalog_version(self.source.deadline()).await?;
        if newest == self.catalog_version() {
            self.state.borrow_mut().locked_tables.unused.clear();
            Ok(())
        } else {
            self.renew_timestamp().await
        }
    }

    /// Locks tables in the given order until the transaction ends, in a mode that excludes writers. Then moves the transaction
    /// to a new timestamp.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first, or if earlier reads are not valid at the new timestamp.
    pub async fn lock_tables(
        &self,
        all: &[TableId],
        mode: TableLockMode,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        self.lock_tables_beside(all, mode, wait, async { Ok(()) }).await
    }

    /// As [`Self::lock_tables`]. `beside` runs after the last lock, and shares the round trips of the remaining steps.
    ///
    /// # Errors
    ///
    /// Those of [`Self::lock_tables`] and of `beside`.
    pub async fn lock_tables_beside<T, E: From<TxnError>>(
        &self,
        all: &[TableId],
        mode: TableLockMode,
        wait: LockWait,
        beside: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let Some((last, earlier)) = all.split_last() else { return beside.await };
        for table in self.lock_free_tables(earlier, mode).await? {
            self.take_table_lock(*table, mode, wait).await?;
            self.await_prepared(*table, wait).await?;
        }
        self.take_table_lock(*last, mode, wait).await?;
        let later_grant = async {
            self.await_prepared(*last, wait).await?;
            let floor = self.read_timestamp().next();
            Ok(self.source.oracle.grant(floor, self.source.deadline()).await?)
        };
        let (grant, result) = try_join(later_grant, beside).await?;
        if self.read_timestamp() < grant.first && self.may_advance() {
            self.advance_to(grant).await?;
        }
        let tables = &mut self.state.borrow_mut().locked_tables.tables;
        let mut new = BTreeSet::from_iter(all);
        for known in &*tables {
            new.remove(&known.table);
        }
        tables.extend(new.into_iter().map(|&table| LockedTable { table, is_fenced: false }));
        Ok(result)
    }

    /// Locks a table, a view or a sequence at the system shard until the transaction ends. The timestamp stays.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first, or in a deadlock.
    pub async fn take_table_lock(
        &self,
        table: TableId,
        mode: TableLockMode,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        self.timestamp().await?;
        self.may_lock_in(SYSTEM_SHARD);
        let source = &self.source;
        let now = || source.router.clock().now().mono;
        let slices = Slices::new(wait, now());
        let _waiting = self.begin_table_wait(table, mode);
        let held = self.table_modes(table);
        let mut users = None;
        let mut is_over = false;
        loop {
            let wait = if is_over { Wait::No } else { slices.next(now(), knob::lock_slice()) };
            if wait != Wait::No {
                self.link_session().await?;
            }
            let body = TableLockBody {
                txn: self.as_ref(),
                table,
                mode,
                held,
                users: users.clone(),
                is_tentative: false,
                wait,
            };
            let body = RequestBody::LockTable(Box::new(body));
            let closings = source.uses.closings();
            match source.router.send(SYSTEM_SHARD, body, Repeat::Freely, source.deadline()).await {
                Ok(ShardResponse::TableLocked(token, from)) => {
                    self.note_table_lock(table, mode, token);
                    critical(|| source.uses.open(table, from, closings));
                    return Ok(());
                }
                // The first round closes all nodes and waits at none, so that a deadlock is found at once.
                Ok(ShardResponse::Done) => {
                    let slice = slices.next(now(), knob::deadlock_report_every());
                    let patience = if users.is_some() { slice } else { Wait::No };
                    users = Some(self.users_of(table, mode, true, patience).await);
                    is_over = matches!(slices.next(now(), Duration::ZERO), Wait::Last { .. });
                }
                Ok(other) => return Err(unexpected(&other)),
                Err(SendError::Refused(ReplicaError::StillWaiting)) => {}
                Err(SendError::Refused(ReplicaError::Deadlock(cycle))) => {
                    self.confirm_deadlock(cycle).await?;
                }
                Err(SendError::Refused(error)) => return Err(TxnError::from_refusal(error)),
                Err(SendError::Unavailable | SendError::Lost) => {
                    let what = format!("{SYSTEM_SHARD} has no leader that answers");
                    return Err(TxnError::Unavailable(what));
                }
            }
        }
    }

    /// Records a table lock that the system shard has granted.
    pub(super) fn note_table_lock(&self, table: TableId, mode: TableLockMode, token: LockToken) {
        let state = &mut *self.state.borrow_mut();
        state.savepoints.note_token(SYSTEM_SHARD, token);
        if self.table_modes(table) == TableLockModes::default() {
            state.locked_tables.unused.push(table);
        }
        critical(|| self.source.uses.add(self.id, table, mode));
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
        self.lock_objects(&[oid], lock, wait).await
    }

    /// As [`Self::lock_object`], for different OIDs. A request locks its ones in ascending order.
    ///
    /// # Errors
    ///
    /// As [`Self::lock_object`].
    pub async fn lock_objects(
        &self,
        oids: &[u32],
        lock: LockMode,
        wait: LockWait,
    ) -> Result<(), TxnError> {
        for some in oids.chunks(knob::tables_at_once()) {
            let keys = Vec::from_iter(some.iter().copied().map(object_lock_key));
            self.lock_at(self.timestamp().await?, &keys, lock, wait).await?;
        }
        Ok(())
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
            self.note_definitions(token, from, spans);
        }
        Ok(())
    }

    /// As [`Self::begin_definitions`], beside the request for the timestamp of the statement. The next call must be
    /// [`Self::begin_statement`]. It does nothing if that statement needs no timestamp.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the oracle does not answer.
    pub async fn begin_definitions_ahead(
        &self,
        spans: fn() -> Vec<(IndexRef, Span)>,
    ) -> Result<(), TxnError> {
        let source = &self.source;
        if !self.needs_timestamp()
            || self.options.read_only
            || self.state.borrow().locked_tables.definitions.is_some()
        {
            return Ok(());
        }
        self.active()?;
        source.read_times.begin(self.id);
        let keys = [object_lock_key(NO_OBJECT)];
        let lock =
            self.lock_at(source.oracle.newest().first, &keys, LockMode::Shared, LockWait::No);
        let (grant, token) =
            join(source.oracle.grant(Timestamp::ZERO, source.deadline()), lock).await;
        self.begin_ahead(grant?, None);
        // After a failure the statement asks again, and can wait.
        if let Ok(token) = token {
            self.note_definitions(token, self.read_timestamp(), spans);
        }
        Ok(())
    }

    fn note_definitions(
        &self,
        token: LockToken,
        from: Timestamp,
        spans: fn() -> Vec<(IndexRef, Span)>,
    ) {
        let lock = DefinitionLock { required: None, held: None, token, from, spans };
        self.state.borrow_mut().locked_tables.definitions = Some(Box::new(lock));
    }

    /// Lets the schema changes so far commit only if the catalog still has this version.
    pub fn require_catalog(&self, version: u64) {
        if let Some(first) = &mut self.state.borrow_mut().locked_tables.definitions {
            first.required = Some(version);
        }
    }

    /// Returns the request that shows whether the schema changes have kept their locks, if there are any.
    pub(super) fn definitions_check(&self) -> Option<GetBody> {
        self.state.borrow().locked_tables.definitions.as_ref()?;
        let key = object_lock_key(NO_OBJECT);
        Some(self.key_locks(self.read_timestamp(), vec![key], LockMode::Shared, Wait::No))
    }

    /// Returns the catalog version that a commit at `at` has replaced, if the transaction has committed a schema change there.
    pub fn replaced_catalog_version(&self, at: Timestamp) -> Option<u64> {
        let held = self.state.borrow().locked_tables.definitions.as_ref()?.held?;
        (held.0 == at).then_some(held.1)
    }

    /// Whether the schema changes have kept their locks until a grant, or no other one has run up to it. `checked` is the
    /// response to [`Self::definitions_check`] from after the grant.
    pub(super) async fn definitions_hold(
        &self,
        grant: &Grant,
        checked: Option<&ShardResponse>,
    ) -> Result<bool, TxnError> {
        let first = match &mut self.state.borrow_mut().locked_tables.definitions {
            Some(first) => {
                first.held = Some((grant.first, grant.catalog_version));
                **first
            }
            None => return Ok(true),
        };
        if first.required.is_some_and(|required| required != grant.catalog_version) {
            return Ok(false);
        }
        if matches!(checked, Some(ShardResponse::Versions { tokens, .. }) if tokens[..] == [first.token])
        {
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
        self.lock_at(self.read_timestamp(), &[key], mode, wait).await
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
            && uses.may_exclude()
            && self
                .state
                .borrow()
                .buffer
                .tables()
                .any(|table| self.is_closed(table, TableLockMode::RowExclusive));
        if is_late { Err(TxnError::WrongSchema) } else { Ok(()) }
    }

    /// Waits for the transactions of PREPARE TRANSACTION that use a table. No node reports them as users.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first.
    pub async fn await_prepared(&self, table: TableId, wait: LockWait) -> Result<(), TxnError> {
        let clock = self.source.router.clock();
        let slices = Slices::new(wait, clock.now().mono);
        for (shard, _) in self.prepared_uses(&[table]).await? {
            while self.has_prepared_user(shard, table).await? {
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

    /// Returns the shards in which a transaction of PREPARE TRANSACTION uses one of these tables, each with that table.
    pub(super) async fn prepared_uses(
        &self,
        tables: &[TableId],
    ) -> Result<Vec<(ShardId, TableId)>, TxnError> {
        let mut places = Vec::new();
        for &table in tables {
            let index_ref = IndexRef { table, ..IndexRef::default() };
            let shards = self.source.router.cache().map().route(index_ref, Route::All);
            places.extend(shards.into_iter().map(|shard| (shard, table)));
        }
        let mut used = Vec::new();
        for some in places.chunks(knob::fences_at_once()) {
            let questions = some.iter().map(|&(shard, table)| self.has_prepared_user(shard, table));
            let answers = some.iter().zip(try_join_all(questions).await?);
            used.extend(answers.filter(|(_, is_used)| *is_used).map(|(place, _)| *place));
        }
        Ok(used)
    }

    async fn has_prepared_user(&self, shard: ShardId, table: TableId) -> Result<bool, TxnError> {
        let users = self.source.ask(shard, RequestBody::PreparedUser(table)).await?;
        Ok(users != ShardResponse::Users(Vec::new()))
    }

    /// Locks the end of a database's change log. It only orders readers and commits, so it continues without the lock after a failure.
    pub(super) async fn lock_change_log(&self, database: u32, mode: LockMode, wait: Duration) {
        let key = [&[0; 7][..], &[2], &database.to_be_bytes()].concat().into();
        let _ = self.lock_at(self.read_timestamp(), &[key], mode, LockWait::Timeout(wait)).await;
    }

    /// Whether it may hold a lock of a table or of another object of the catalog.
    pub fn may_lock_objects(&self) -> bool {
        self.state.borrow().lock_shards.contains(&SYSTEM_SHARD)
    }

    /// Locks keys of `TABLE_LOCKS` in the system shard, by a locking read at `at`. Returns the token of the newest lock.
    async fn lock_at(
        &self,
        at: Timestamp,
        keys: &[Key],
        lock: LockMode,
        wait: LockWait,
    ) -> Result<LockToken, TxnError> {
        let body = |wait| RequestBody::Get(self.key_locks(at, keys.to_vec(), lock, wait));
        match self.ask_waiting(SYSTEM_SHARD, lock, wait, body).await? {
            ShardResponse::Versions { tokens, .. } if tokens.len() == keys.len() => {
                let token = tokens.into_iter().max().unwrap_or_default();
                self.state.borrow_mut().savepoints.note_token(SYSTEM_SHARD, token);
                Ok(token)
            }
            other => Err(unexpected(&other)),
        }
    }

    fn key_locks(&self, at: Timestamp, keys: Vec<Key>, lock: LockMode, wait: Wait) -> GetBody {
        let txn = self.as_ref();
        let last_batch = Timestamp::MAX;
        GetBody { txn, index_ref: TABLE_LOCKS, keys, at, last_batch, lock, wait }
    }

    /// Waits for the end of the transactions that have locked a table now. Takes no lock, so no transaction waits for this one.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the wait is over first, or in a deadlock.
    pub async fn await_users(&self, table: TableId, wait: LockWait) -> Result<(), TxnError> {
        let mode = TableLockMode::AccessExclusive;
        self.timestamp().await?;
        let clock = self.source.router.clock();
        let slices = Slices::new(wait, clock.now().mono);
        let _waiting = self.begin_table_wait(table, mode);
        let mut older = self.users_of(table, mode, false, Wait::No).await;
        while !older.is_empty() {
            self.link_session().await?;
            self.name_blockers(SYSTEM_SHARD, older.clone()).await?;
            let slice = slices.next(clock.now().mono, knob::deadlock_report_every() / 4);
            clock.sleep(slice.duration()).await;
            let users = BTreeSet::from_iter(self.users_of(table, mode, false, Wait::No).await);
            older.retain(|txn| users.contains(txn));
            if older.is_empty() || !matches!(slice, Wait::Slice { .. }) {
                self.name_blockers(SYSTEM_SHARD, Vec::new()).await?;
                break;
            }
        }
        if older.is_empty() { Ok(()) } else { Err(TxnError::LockTimeout) }
    }

    /// Returns the holders of a table on all nodes that conflict with a mode. Each node waits for its own ones.
    pub(super) async fn users_of(
        &self,
        table: TableId,
        mode: TableLockMode,
        is_closing: bool,
        wait: Wait,
    ) -> Vec<TxnId> {
        let slice_ms = Wait::slice_ms(wait.duration());
        let close = CloseBody { table, mode, is_closing, txn: self.id, slice_ms };
        let mut all = Vec::new();
        for response in self.source.router.ask_nodes(RequestBody::CloseTable(close)).await {
            if let ShardResponse::Users(users) = response {
                all.extend(users);
            }
        }
        all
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
        let mut has_prepared = false;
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
                let answers = try_join_all(std::mem::take(&mut requests)).await?;
                has_prepared |= answers.iter().any(|answer| *answer != ShardResponse::Done);
            }
        }
        // A node that the table's lock has not reached may have prepared a transaction since.
        for index_ref in all.iter().filter(|_| has_prepared) {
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
