//! The state of one transaction: timestamps, read set, write buffer and locks.
//!
//! The transaction reads at one timestamp; at READ COMMITTED, each statement has its own. The timestamp moves forward
//! only if all earlier reads are still valid at the new one.
//!
//! # Invariants
//!
//! * After its end a transaction sends only the request to release its locks.
//! * The state is never borrowed over an `.await`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::future::{FutureExt, LocalBoxFuture, join_all, maybe_done, try_join_all};

use smallvec::SmallVec;

use super::ahead::ReadAhead;
use super::journal::ChangeJournal;
use crate::knob;

use super::buffer::Buffer;
use super::early::EarlyStatement;
use super::edits::RowEdit;
use super::error::{READ_CHANGED, TxnError};
use super::merged_scan::ScanCursor;
use super::oracle::PendingGrant;
use super::reads::{LockedTables, Reads};
use super::references::Purpose;
use super::router::Repeat;
use super::savepoint::Savepoints;
use super::source::TxnSource;
use super::spill::{SpillProgress, WRITES_LOST};
use super::types::CountedReads;
use super::types::{CommandNumber, Isolation, LockWait, TxnOptions};
use crate::replica::request::CommitOutcome;
use crate::replica::request::{
    Expect, Grant, LockMode, LockToken, LockedKey, RefreshBody, RefreshSpan, RequestBody,
    ShardResponse, TxnRef,
};
use crate::storage::provisional::OWN_VERSION;
use shardforge_base::border::critical;
use shardforge_base::error::SqlError;
use shardforge_base::id::{NodeId, SYSTEM_SHARD, ShardId, TableId, TxnId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::IndexRef;
use shardforge_base::time::{Mono, Wall};
use shardforge_base::timestamp::Timestamp;

/// The error at REPEATABLE READ for a row that cannot be locked.
pub(super) const CHANGED_SINCE_SNAPSHOT: TxnError =
    TxnError::Serialization("a row changed after the snapshot of the transaction");

/// A check that a commit repeats for each of its timestamps. An error ends the commit.
pub(super) type CommitCheck = Rc<dyn Fn() -> LocalBoxFuture<'static, Result<(), TxnError>>>;

/// The phase of a transaction.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Phase {
    /// It accepts statements.
    #[default]
    Active,
    /// A commit is in progress.
    Committing,
    /// It is committed or rolled back.
    Ended,
}

/// A locked key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Locked {
    pub(super) shard: ShardId,
    pub(super) index_ref: IndexRef,
    pub(super) token: LockToken,
    /// The token that it had before its mode last became stronger.
    pub(super) earlier_token: LockToken,
    pub(super) seen: Option<Timestamp>,
    pub(super) purpose: Purpose,
    /// The timestamp up to which `seen` was the newest version when the key was locked.
    pub(super) valid_to: Timestamp,
    /// The strongest mode that was granted.
    pub(super) mode: LockMode,
    /// Whether only queries have asked for the lock.
    pub(super) only_reads: bool,
}

impl Locked {
    pub(super) fn new(
        shard: ShardId,
        index_ref: IndexRef,
        mode: LockMode,
        token: LockToken,
        seen: Option<Timestamp>,
    ) -> Self {
        let purpose = Purpose::Row;
        let valid_to = Timestamp::ZERO;
        Self {
            shard,
            index_ref,
            token,
            earlier_token: token,
            seen,
            purpose,
            valid_to,
            mode,
            only_reads: false,
        }
    }

    /// Whether the mode excludes all writers.
    pub(super) fn excludes_writers(&self) -> bool {
        !self.mode.is_compatible(LockMode::NoKeyExclusive)
    }

    /// Whether another transaction has written the row between this lock and a later one of the same key.
    pub(super) fn was_lost_before(&self, later: &Self) -> bool {
        let is_row = |lock: &Self| lock.seen.is_some_and(|seen| seen != OWN_VERSION);
        self.excludes_writers() && is_row(self) && is_row(later) && self.seen < later.seen
    }

    /// Returns the lock in the form in which its shard checks it.
    pub(super) fn to_check(self, key: &Key) -> LockedKey {
        let seen = match self.purpose {
            // No version is this one, so the transaction must still hold the lock.
            Purpose::Removed => Some(Timestamp::MAX),
            Purpose::Row | Purpose::Referenced(..) => self.seen,
        };
        LockedKey { index_ref: self.index_ref, key: key.clone(), token: self.token, seen }
    }
}

#[derive(Default)]
pub(super) struct State {
    pub(super) phase: Phase,
    /// Inserts check their keys at once, also in an autocommit statement.
    pub(super) checks_at_once: bool,
    /// Whether the buffer has writes from before `checks_at_once` was set, whose keys have no locks yet.
    pub(super) has_unchecked_writes: bool,
    /// The first timestamp that was granted. It defines the transaction's age.
    pub(super) start: Timestamp,
    /// The timestamp of the current statement; zero before the first one.
    pub(super) at: Timestamp,
    /// When the last statement has got its timestamp.
    pub(super) granted_at: Mono,
    /// The catalog version that was granted with `at`.
    pub(super) catalog_version: u64,
    /// The catalog version that was granted with `start`.
    pub(super) first_catalog_version: u64,
    pub(super) changes_catalog: bool,
    pub(super) reads: Reads,
    pub(super) locked_tables: LockedTables,
    /// Confirms the advisory locks of the session.
    pub(super) advisory_check: Option<CommitCheck>,
    /// The last commit timestamp for which they were confirmed. `None` if the commit does not depend on them.
    pub(super) advisory_confirmed: Option<Timestamp>,
    /// The timestamp of the newest locked version, which may be above `at`. The commit timestamp must be above it.
    pub(super) locked_floor: Timestamp,
    pub(super) buffer: Buffer,
    pub(super) locked: BTreeMap<Key, Locked>,
    /// Whether some of the locks protect new references.
    pub(super) has_references: bool,
    /// Shards that may hold locks or fences of this transaction.
    pub(super) lock_shards: BTreeSet<ShardId>,
    /// The shards in which the commit writes. Empty before the commit.
    pub(super) commit_shards: BTreeSet<ShardId>,
    pub(super) savepoints: Savepoints,
    pub(super) spill: SpillProgress,
    /// The recorded changes, if there are any.
    pub(super) journal: Option<Box<ChangeJournal>>,
    /// The used tables that were created after `at`. A bulk load may have given their rows earlier timestamps.
    pub(super) late_tables: BTreeSet<TableId>,
    /// The marker of a spilled transaction that the commit writes, and the shards whose successors get it.
    pub(super) markers: Option<(Key, BTreeSet<ShardId>)>,
    /// The number of writes so far, including those that were undone.
    pub(super) write_count: u64,
    /// The changed rows of the catalog, while a statement collects them.
    pub(super) edits: Option<Vec<RowEdit>>,
    /// A row that has arrived with the timestamp of the current statement.
    pub(super) ahead: Option<Box<ReadAhead>>,
    /// Set while a statement runs before its timestamp has arrived.
    pub(super) early: Option<Box<EarlyStatement>>,
    /// The timestamp that the last statement has requested and not awaited. The commit can use it.
    pub(super) late_grant: Option<PendingGrant>,
    /// Whether `start` is the timestamp of an early statement.
    pub(super) is_start_assumed: bool,
    /// Of unfinished scans over several shards, the newest one first.
    pub(super) cursors: Vec<ScanCursor>,
}

/// One transaction. Dropping it rolls it back.
pub struct Transaction {
    pub(super) source: Rc<TxnSource>,
    pub(super) id: TxnId,
    pub(super) options: TxnOptions,
    pub(super) state: RefCell<State>,
    /// The holder of the session's advisory locks.
    pub(super) session: Cell<Option<TxnId>>,
    /// Since when the transaction waits for a lock, and in which shard.
    pub(super) waits_since: Cell<Option<(Wall, ShardId)>>,
    /// How long writes wait for locks.
    pub(super) lock_wait: Cell<LockWait>,
    /// Ends the waits of the commit for locks.
    pub(super) interruption: Cell<Option<LocalBoxFuture<'static, SqlError>>>,
    /// Whether it reads at a closed timestamp, from any replica.
    pub(super) is_stale: bool,
    /// Its reads, while EXPLAIN ANALYZE counts them.
    pub counted_reads: RefCell<Option<CountedReads>>,
}

impl Transaction {
    /// Counts a read for EXPLAIN ANALYZE. `is_request` is `false` for a read from the cache.
    #[inline]
    pub(super) fn count_read(&self, shard: ShardId, is_request: bool) {
        if let Some(counts) = &mut *self.counted_reads.borrow_mut() {
            counts.entry(shard).or_default()[usize::from(is_request)] += 1;
        }
    }

    /// Returns the nodes that have served some of its reads, by the cached leaders and replicas. Empty if the cluster has one node.
    pub fn nodes_of(&self, reads: &CountedReads) -> BTreeSet<NodeId> {
        let source = &self.source;
        let node_of = |(shard, [_, requests]): (&ShardId, &[u64; 2])| match requests {
            0 => Some(source.node),
            _ => self.stale_reader(*shard).or_else(|| source.router.cache().leader(*shard)),
        };
        reads.iter().filter(|_| !source.router.is_single_node()).filter_map(node_of).collect()
    }

    pub(super) fn new(source: Rc<TxnSource>, id: TxnId, options: TxnOptions) -> Self {
        let (state, session, waits_since, lock_wait, interruption, is_stale) = Default::default();
        Self {
            source,
            id,
            options,
            state,
            session,
            waits_since,
            lock_wait,
            interruption,
            is_stale,
            counted_reads: RefCell::default(),
        }
    }

    /// Sets the holder of the session's advisory locks, for deadlock detection.
    pub fn belongs_to(&self, session: Option<TxnId>) {
        self.session.set(session);
    }

    /// Returns since when the transaction waits for a lock of a row or table, and in which shard.
    pub fn awaited_lock(&self) -> Option<(Wall, ShardId)> {
        self.waits_since.get()
    }

    /// Whether the transaction has written rows.
    pub fn has_writes(&self) -> bool {
        0 < self.write_count()
    }

    /// Returns the number of writes so far, including those that were undone.
    pub fn write_count(&self) -> u64 {
        self.state.borrow().write_count
    }

    /// Sets how long writes wait for the locks of other transactions.
    pub fn set_lock_wait(&self, wait: LockWait) {
        self.lock_wait.set(wait);
    }

    /// Returns its id.
    pub fn id(&self) -> TxnId {
        self.id
    }

    /// Returns the catalog version at its timestamp.
    pub fn catalog_version(&self) -> u64 {
        self.state.borrow().catalog_version
    }

    /// Returns the newest catalog version of the cluster, or `None` if that needs a request.
    pub fn leased_catalog_version(&self) -> Option<u64> {
        self.source.oracle.leased_catalog_version()
    }

    /// Returns the timestamp at which the current statement reads, or zero before the first statement.
    pub fn read_timestamp(&self) -> Timestamp {
        self.state.borrow().at
    }

    /// Returns the first timestamp that was granted, which defines the transaction's age, or zero before the first
    /// statement.
    pub fn start(&self) -> Timestamp {
        self.state.borrow().start
    }

    /// Returns the catalog version that was granted with [`Self::start`].
    pub fn first_catalog_version(&self) -> u64 {
        self.state.borrow().first_catalog_version
    }

    /// Begins a statement and returns the timestamp at which it reads. This is a new timestamp at READ COMMITTED and
    /// for the first statement of a transaction.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the oracle does not answer, and [`TxnError::Ended`].
    pub async fn begin_statement(&self) -> Result<Timestamp, TxnError> {
        self.active()?;
        let known = self.state.borrow().at;
        if self.options.isolation != Isolation::ReadCommitted && known != Timestamp::ZERO {
            return Ok(known);
        }
        if self.uses_read_ahead() {
            return Ok(known);
        }
        let oracle = &self.source.oracle;
        let grant = match oracle.try_grant(Timestamp::ZERO) {
            Some(grant) => grant,
            None => {
                self.source.read_times.begin(self.id);
                let grant = Box::pin(oracle.grant(Timestamp::ZERO, self.source.deadline())).await?;
                crate::invariant!(
                    self.source.read_times.read_above() < grant.first,
                    "the horizon has passed a timestamp on its way"
                );
                grant
            }
        };
        Ok(self.begin_at(grant))
    }

    /// As [`Self::begin_statement`]. Returns `None` if it would have to wait.
    pub fn try_begin_statement(&self) -> Option<Timestamp> {
        self.active().ok()?;
        let known = self.state.borrow().at;
        if self.options.isolation != Isolation::ReadCommitted && known != Timestamp::ZERO {
            return Some(known);
        }
        Some(self.begin_at(self.source.oracle.try_grant(Timestamp::ZERO)?))
    }

    /// Makes the transaction read at an earlier timestamp. It must not write, and must not be at READ COMMITTED.
    /// `choose` gets the present timestamp. Returns `false` if its result is above that one.
    ///
    /// # Errors
    ///
    /// As [`Self::begin_statement`], or that of `choose`.
    pub async fn read_as_of<E: From<TxnError>>(
        &self,
        choose: impl AsyncFnOnce(Timestamp) -> Result<Timestamp, E>,
    ) -> Result<bool, E> {
        let now = self.begin_statement().await?;
        let at = choose(now).await?.max(Timestamp::ZERO.next());
        if at <= now {
            self.source.read_times.began(self.id, at);
            self.state.borrow_mut().at = at;
        }
        Ok(at <= now)
    }

    /// Makes a granted timestamp that of the next statement, and returns it. Open commands keep their earlier timestamp.
    /// The read set is cleared without a check. Only the reads of locked tables are kept for the commit.
    pub(super) fn begin_at(&self, grant: Grant) -> Timestamp {
        let mut state = self.state.borrow_mut();
        if state.start == Timestamp::ZERO {
            state.start = grant.first;
            state.first_catalog_version = grant.catalog_version;
            self.source.read_times.began(self.id, grant.first);
            state.is_start_assumed = state.early.is_some();
            let is_granted = !self.is_stale && !state.is_start_assumed;
            if let Some(inspector) = self.source.inspector.get().filter(|_| is_granted) {
                inspector.began(self.id, grant.first);
            }
        }
        let earlier = std::mem::replace(&mut state.at, grant.first);
        if earlier != Timestamp::ZERO {
            state.buffer.commands.keep_timestamp(earlier);
        }
        state.granted_at = self.source.router.clock().now().mono;
        state.catalog_version = grant.catalog_version;
        state.ahead = None;
        state.late_grant = None;
        let State { locked_tables, reads, .. } = &mut *state;
        locked_tables.keep(reads);
        reads.clear();
        grant.first
    }

    /// Returns the current statement's timestamp. Gets one if there is none yet.
    pub(super) async fn timestamp(&self) -> Result<Timestamp, TxnError> {
        self.active()?;
        let known = self.state.borrow().at;
        if known == Timestamp::ZERO { self.begin_statement().await } else { Ok(known) }
    }

    /// Fails unless the transaction accepts statements: its commit has not begun, it has not ended, and no spill is incomplete.
    pub(super) fn active(&self) -> Result<(), TxnError> {
        let state = self.state.borrow();
        match state.phase {
            Phase::Active if state.spill.incomplete.is_some() => Err(WRITES_LOST),
            Phase::Active => Ok(()),
            Phase::Committing | Phase::Ended => Err(TxnError::Ended),
        }
    }

    pub(super) fn as_ref(&self) -> TxnRef {
        let start = self.state.borrow().start;
        TxnRef { id: self.id, start, replays: self.options.replays }
    }

    /// Marks the transaction as one that changes the catalog. It then commits at a new timestamp, and every later
    /// grant has a higher catalog version.
    pub fn changes_catalog(&self) {
        self.state.borrow_mut().changes_catalog = true;
    }

    /// Moves the transaction to a new timestamp above `floor`, after checking that all earlier reads are valid there.
    pub(super) async fn advance(&self, floor: Timestamp) -> Result<Timestamp, TxnError> {
        if !self.may_advance() {
            return Ok(self.read_timestamp());
        }
        let grant = self.source.oracle.grant(floor.next(), self.source.deadline()).await?;
        self.advance_to(grant).await
    }

    /// Whether the reads can be checked at a later timestamp. Those of a read-only snapshot are not recorded, and it remains readable.
    pub(super) fn may_advance(&self) -> bool {
        !self.options.read_only || self.options.isolation == Isolation::ReadCommitted
    }

    /// As [`Self::advance`], with a grant above the transaction's timestamp.
    pub(super) async fn advance_to(&self, grant: Grant) -> Result<Timestamp, TxnError> {
        if grant.catalog_version != self.catalog_version() {
            Box::pin(self.check_read_tables(grant)).await?;
        }
        // Locked keys are skipped: the commit compares their versions.
        let locked = |state: &State, span: &Span, valid_to: Timestamp| {
            let locked = if span.is_point() { state.locked.get(&span.start) } else { None };
            locked.is_some_and(|locked| locked.seen.is_none_or(|seen| seen <= valid_to))
        };
        if !self.refresh_but(grant.first, locked).await? {
            return Err(match self.options.isolation {
                Isolation::Serializable | Isolation::RepeatableRead => {
                    TxnError::Serialization(READ_CHANGED)
                }
                Isolation::ReadCommitted => TxnError::Changed,
            });
        }
        let mut state = self.state.borrow_mut();
        state.at = grant.first;
        state.catalog_version = grant.catalog_version;
        state.late_tables.clear();
        state.locked_tables.unused.clear();
        Ok(grant.first)
    }

    /// As [`Self::advance`], because a row of `index_ref` has a newer version than the transaction's timestamp. At
    /// REPEATABLE READ this is an error, except for rows of the catalog.
    pub(super) async fn advance_past(
        &self,
        index_ref: IndexRef,
        newer: Timestamp,
        command: CommandNumber,
    ) -> Result<(), TxnError> {
        if self.keeps_snapshot(index_ref) {
            return Err(CHANGED_SINCE_SNAPSHOT);
        }
        self.advance(newer).await.map(|_| self.move_command(command))
    }

    /// Whether newer versions of rows do not move the transaction to a later timestamp.
    pub(super) fn keeps_snapshot(&self, index_ref: IndexRef) -> bool {
        self.options.isolation == Isolation::RepeatableRead && !index_ref.is_system()
    }

    /// Checks that all reads are valid at `to`. Skips keys that the commit compares with the version seen.
    pub(super) async fn refresh(&self, to: Timestamp) -> Result<bool, TxnError> {
        self.refresh_but(to, |_, _, _| false).await
    }

    /// As `refresh`, but also skips the reads that `but` selects by their span and the timestamp up to which they are valid.
    /// Returns `false` if a row has changed. Otherwise the checked reads count as valid up to `to`.
    async fn refresh_but(
        &self,
        to: Timestamp,
        but: impl Fn(&State, &Span, Timestamp) -> bool,
    ) -> Result<bool, TxnError> {
        let stale = {
            let state = self.state.borrow();
            state.reads.stale(to, |span, valid_to| {
                covered(&state.buffer, span, valid_to) || but(&state, span, valid_to)
            })
        };
        if stale.is_empty() {
            return Ok(true);
        }
        let checks = stale.into_iter().map(async |(shard, spans)| {
            self.refresh_spans(shard, spans, to).await.map(|is_valid| (shard, is_valid))
        });
        for (shard, is_valid) in try_join_all(checks).await? {
            if !is_valid {
                return Ok(false);
            }
            let mut state = self.state.borrow_mut();
            let mut reads = std::mem::take(&mut state.reads);
            reads.refreshed(shard, to, |span, valid_to| {
                covered(&state.buffer, span, valid_to) || but(&state, span, valid_to)
            });
            state.reads = reads;
        }
        Ok(true)
    }

    /// Whether spans of a shard have no new version up to `to`. Many spans or long ones take several requests.
    pub(super) async fn refresh_spans(
        &self,
        shard: ShardId,
        spans: Vec<RefreshSpan>,
        to: Timestamp,
    ) -> Result<bool, TxnError> {
        let mut shards: SmallVec<_, 1> = SmallVec::from([(shard, spans)]);
        while let Some((shard, mut rest)) = shards.pop() {
            while !rest.is_empty() {
                let first = rest.len().saturating_sub(knob::keys_read_max());
                let body = RequestBody::Refresh(RefreshBody {
                    txn: self.id,
                    spans: rest[first..].to_vec(),
                    to,
                });
                match self.source.ask(shard, body).await {
                    Ok(ShardResponse::Refreshed(true)) => rest.truncate(first),
                    Ok(ShardResponse::Refreshed(false)) => return Ok(false),
                    Ok(ShardResponse::Unsearched(spans)) => drop(rest.splice(first.., spans)),
                    Ok(other) => return Err(unexpected(&other)),
                    Err(TxnError::Retired) => {
                        shards.extend(
                            self.descendants(shard)?
                                .into_iter()
                                .map(|(child, _)| (child, rest.clone())),
                        );
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(true)
    }

    /// Removes all reads and writes. Locks, fences and the timestamp remain, so the transaction can commit other
    /// writes instead.
    pub fn discard(&self) {
        let mut state = self.state.borrow_mut();
        state.buffer = Buffer::default();
        state.reads.clear();
        state.locked.clear();
        state.locked_tables = LockedTables::default();
        state.savepoints = Savepoints::default();
        // The shards abort the spilled writes when the transaction has ended.
        state.spill = SpillProgress::default();
        state.markers = None;
        state.journal = None;
    }

    /// Records that the transaction may hold locks or fences in a shard.
    pub(super) fn may_lock_in(&self, shard: ShardId) {
        let is_first = {
            let mut state = self.state.borrow_mut();
            state.savepoints.note_lock_request();
            state.lock_shards.insert(shard)
        };
        if is_first {
            self.source.keep(self.id, shard);
        }
    }

    /// Rolls the transaction back and releases its locks.
    ///
    /// # Errors
    ///
    /// None at present. A second call does nothing.
    pub async fn rollback(&self) -> Result<(), TxnError> {
        self.end();
        Ok(())
    }

    /// Ends the transaction. A separate task releases the locks.
    pub(super) fn end(&self) {
        critical(|| self.release());
    }

    fn release(&self) {
        let shards = {
            let mut state = self.state.borrow_mut();
            if state.phase == Phase::Ended {
                return;
            }
            state.phase = Phase::Ended;
            self.source.forget(self.id);
            self.source.uses.leave(self.id);
            self.source.read_times.end(self.id);
            self.source.inspector.get().inspect(|inspector| inspector.ended(self.id));
            std::mem::take(&mut state.lock_shards)
        };
        if !shards.is_empty() {
            self.source.release_locks(self.id, shards);
        }
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.end();
    }
}

/// Whether the commit checks that a read is still valid. This is so if the read is of one key, and the commit
/// compares the version that this read has returned. An earlier read of the key may have returned an older version.
pub(super) fn covered(buffer: &Buffer, span: &Span, valid_to: Timestamp) -> bool {
    let write = if span.is_point() { buffer.get(&span.start) } else { None };
    match write.map(|write| write.expect) {
        Some(Expect::Seen(seen)) => seen.is_none_or(|seen| seen <= valid_to),
        Some(Expect::NotLive | Expect::Any) | None => false,
    }
}

pub(super) fn unexpected(response: &ShardResponse) -> TxnError {
    // A shard that has aborted the spilled writes of a reader answers as it would to its commit.
    if let ShardResponse::Commit(CommitOutcome::Changed(_)) = response {
        return super::spill::WRITES_LOST;
    }
    TxnError::Unavailable("unexpected response from a shard".to_owned())
}

/// Releases the locks of a transaction that has ended. A shard without a leader has no locks.
pub(super) async fn clean_up(source: Rc<TxnSource>, txn: TxnId, shards: BTreeSet<ShardId>) {
    let deadline: Mono = source.deadline();
    let release = |shard| {
        // Ignore a failure. The leader releases the locks later, or loses them at the end of its term.
        source.router.send(shard, RequestBody::Release { txn }, Repeat::Freely, deadline).map(drop)
    };
    if let (1, Some(shard)) = (shards.len(), shards.first()) {
        return release(*shard).await;
    }
    // The waiters for a table or an advisory lock must find the rows free. A shard that does not answer delays them only a little.
    let of_rows = shards.iter().copied().filter(|shard| *shard != SYSTEM_SHARD);
    let mut rows = Box::pin(maybe_done(join_all(of_rows.map(release))));
    if shards.contains(&SYSTEM_SHARD) {
        let _ = source.router.clock().timeout(knob::savepoint_release_time(), &mut rows).await;
        release(SYSTEM_SHARD).await;
    }
    rows.await;
}
