//! Operations of a transaction's statements: reads and locks.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;

use super::command::ReadPoint;
use super::error::{READ_CHANGED, TxnError};
use super::router::{Repeat, SendError};
use super::source::TxnSource;
use super::successors::rerouted;
use super::transaction::{CHANGED_SINCE_SNAPSHOT, Locked, Phase, Transaction, unexpected};
use super::types::{CommandNumber, Found, GetRequest, Isolation, LockWait, Locking, ReadMark};
use super::waits::{ReportedWait, Slices};
use crate::mvcc::version;
use crate::replica::error::ReplicaError;
use crate::replica::request::{
    GetBody, LockMode, RequestBody, ShardResponse, StoredVersion, TxnRef, Wait,
};
use shardforge_base::id::{SYSTEM_SHARD, ShardId, TableId};
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// The versions that a shard has returned, in the order of the requested keys.
pub(super) type Versions = Vec<Option<StoredVersion>>;

/// Keys that the transaction has not written itself, and their positions in the request.
#[derive(Default)]
pub(super) struct Others {
    pub(super) keys: Vec<Key>,
    places: Vec<usize>,
}

impl Others {
    pub(super) fn push(&mut self, key: Key, place: usize) {
        self.keys.push(key);
        self.places.push(place);
    }

    /// Writes the live rows among a shard's versions to their positions in `rows`.
    pub(super) fn place_into(
        &self,
        rows: &mut [Option<Found>],
        versions: Versions,
    ) -> Result<(), TxnError> {
        for ((at, key), version) in self.places.iter().zip(&self.keys).zip(versions) {
            let Some(version) = version else { continue };
            let seen = Some(version.at);
            if let Some(row) = live_row(version)? {
                rows[*at] = Some(Found { key: key.clone(), row, version: seen });
            }
        }
        Ok(())
    }
}

/// Returns the row of a version, or `None` for a tombstone.
pub(super) fn live_row(version: StoredVersion) -> Result<Option<Bytes>, TxnError> {
    let StoredVersion { at, value } = version;
    let value = version::decode_owned(value)
        .map_err(|error| TxnError::Corrupted(format!("a version at {at}: {error}")))?;
    Ok((!value.header.tombstone).then_some(value.row))
}

/// Converts a version that was read without waiting. The inner `None` means that there is no row. Returns `None` if
/// the version is newer than `at` or damaged; the slower path handles these cases.
fn found_at(version: Option<StoredVersion>, key: &Key, at: Timestamp) -> Option<Option<Found>> {
    let Some(version) = version else { return Some(None) };
    let seen = Some(version.at).filter(|seen| *seen <= at)?;
    let row = live_row(version).ok()?;
    Some(row.map(|row| Found { key: key.clone(), row, version: Some(seen) }))
}

impl TxnSource {
    /// Reads one row in a transaction of its own. Returns `None` if it would have to wait, or if the catalog version
    /// has changed.
    pub fn try_read(
        self: &Rc<Self>,
        catalog_version: u64,
        index_ref: IndexRef,
        route: Route,
        key: &Key,
    ) -> Option<Option<Found>> {
        let Route::Hash(hash) = route else { return None };
        let grant = self.oracle.try_grant(Timestamp::ZERO)?;
        if grant.catalog_version != catalog_version {
            return None;
        }
        let at = grant.first;
        let reader = TxnRef { id: self.fresh_id(), start: at, replays: 0 };
        let shard = self.router.cache().map().route_row(index_ref, hash);
        found_at(self.router.try_read(shard, reader, key, at)?, key, at)
    }
}

impl Transaction {
    /// Reads single keys, in the requested order. A locking read may move the transaction to a later timestamp.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard cannot serve the read, a lock is not available, or the transaction cannot move to a
    /// later timestamp.
    pub async fn get(&self, request: GetRequest) -> Result<Vec<Option<Found>>, TxnError> {
        self.get_as_of(request, CommandNumber::NEWEST).await
    }

    /// As [`Self::get`], without the writes since a command began.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub async fn get_as_of(
        &self,
        request: GetRequest,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        // Boxed, so that the futures of operators stay small.
        Box::pin(rerouted(async || self.get_from_shards(&request, command).await)).await
    }

    /// Reads one key as of a command. Does not wait if its row is cached.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub async fn get_one(
        &self,
        index_ref: IndexRef,
        route: Route,
        key: &Key,
        command: CommandNumber,
    ) -> Result<Option<Found>, TxnError> {
        if let Some(found) = self.try_get(index_ref, route, key, command) {
            return Ok(found);
        }
        let keys = vec![key.clone()];
        let request =
            GetRequest { index_ref, route, keys, lock: LockMode::None, wait: LockWait::No };
        Ok(self.get_as_of(request, command).await?.pop().flatten())
    }

    /// One attempt of `get_as_of`. Each shard of the route is asked for all keys that the buffer does not supply.
    async fn get_from_shards(
        &self,
        request: &GetRequest,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        self.timestamp().await?;
        let (mut rows, others) = self.own_rows(&request.keys, command);
        if others.keys.is_empty() {
            return Ok(rows);
        }
        let shards = self.source.router.cache().map().route(request.index_ref, request.route);
        for shard in shards {
            let index_ref = request.index_ref;
            let lock = request.lock;
            let wait = request.wait;
            if lock == LockMode::None
                && self.read_copy(shard, index_ref, &others, command, &mut rows)
            {
                continue;
            }
            let versions = self
                .read_keys(shard, index_ref, &others.keys, Locking { mode: lock, wait }, command)
                .await?;
            others.place_into(&mut rows, versions)?;
        }
        // In a table that was created after the snapshot, the command finds only the transaction's own rows.
        if self.state.borrow().hides(request.index_ref, command) {
            rows.iter_mut().for_each(|row| *row = row.take().filter(Found::is_own));
        }
        Ok(rows)
    }

    /// Writes the rows of keys in a shard to their positions in `rows`, if the cell has a valid copy. Returns whether it has.
    pub(super) fn read_copy(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        others: &Others,
        command: CommandNumber,
        rows: &mut [Option<Found>],
    ) -> bool {
        let first = &others.keys[0];
        let Some((copy, at)) = self.copy_for(index_ref, &[shard], first, command) else {
            return false;
        };
        if others.keys.iter().any(|key| key.0.first_chunk::<8>() != first.0.first_chunk()) {
            return false;
        }
        self.count_read(shard, false);
        for (place, key) in others.places.iter().zip(&others.keys) {
            rows[*place] = copy.get(key);
            if !self.options.read_only {
                self.state.borrow_mut().reads.note(shard, index_ref, Span::point(key.clone()), at);
            }
        }
        true
    }

    /// Returns a mark that separates earlier reads from later ones.
    pub fn mark_reads(&self) -> ReadMark {
        self.state.borrow_mut().reads.mark()
    }

    /// Replaces the reads of tables since a mark by reads of some locked rows. Changes of other rows are then no conflict.
    pub fn narrow_reads(
        &self,
        since: ReadMark,
        tables: &BTreeSet<TableId>,
        keys: impl Iterator<Item = Key>,
    ) {
        let state = &mut *self.state.borrow_mut();
        state.reads.remove_since(since, tables);
        for key in keys {
            if let Some(lock) = state.locked.get(&key) {
                state.reads.note(lock.shard, lock.index_ref, Span::point(key), state.at);
            }
        }
    }

    /// Locks rows and returns their newest versions in the requested order, or `None` for rows that do not exist. The
    /// transaction's timestamp does not change, so a version may be newer than it. Call [`Self::look_again`] if the
    /// statement must see one consistent snapshot. The transaction's own writes count as of the command.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a lock is not available.
    pub async fn lock(
        &self,
        request: GetRequest,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        let GetRequest { index_ref, route, keys, lock, .. } = &request;
        if let [key] = keys.as_slice()
            && let Some(found) = self.try_lock(*index_ref, *route, key, *lock, command)
        {
            return Ok(vec![found?]);
        }
        Box::pin(rerouted(async || self.lock_in_shards(&request, command).await)).await
    }

    /// One attempt of `lock`. The keys that the buffer does not supply are locked in each shard of the route.
    async fn lock_in_shards(
        &self,
        request: &GetRequest,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        self.timestamp().await?;
        let (mut rows, others) = self.own_rows(&request.keys, command);
        if others.keys.is_empty() {
            return Ok(rows);
        }
        let shards = self.source.router.cache().map().route(request.index_ref, request.route);
        for shard in shards {
            let index_ref = request.index_ref;
            let lock = request.lock;
            let wait = request.wait;
            let versions = self
                .lock_newest(shard, index_ref, &others.keys, Locking { mode: lock, wait }, command)
                .await?;
            others.place_into(&mut rows, versions)?;
        }
        Ok(rows)
    }

    /// Locks keys in a shard and returns their newest versions. The transaction's timestamp does not change.
    pub(super) async fn lock_newest(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        keys: &[Key],
        locking: Locking,
        command: CommandNumber,
    ) -> Result<Versions, TxnError> {
        let Locking { mode: lock, wait } = locking;
        let versions = self.ask_keys(shard, index_ref, keys, lock, wait, command).await?;
        let newest = versions.iter().flatten().map(|version| version.at).max();
        let mut state = self.state.borrow_mut();
        state.locked_floor = state.locked_floor.max(newest.unwrap_or_default());
        Ok(versions)
    }

    /// Moves the transaction to a later timestamp, at which the locked versions are visible. Removes the reads since
    /// the mark from the read set; the caller must repeat them. Earlier reads must still be valid.
    ///
    /// # Errors
    ///
    /// [`TxnError::Serialization`] or [`TxnError::Changed`] if an earlier read is not valid any more. At REPEATABLE
    /// READ always [`TxnError::Serialization`].
    pub async fn look_again(&self, since: ReadMark) -> Result<(), TxnError> {
        if self.options.isolation == Isolation::RepeatableRead {
            return Err(CHANGED_SINCE_SNAPSHOT);
        }
        let floor = {
            let mut state = self.state.borrow_mut();
            state.reads.forget_since(since);
            state.locked_floor
        };
        self.advance(floor).await.map(|_| ())
    }

    /// As [`Self::look_again`], but leaves the check of the earlier reads to [`Self::check_reads`] or to the commit.
    ///
    /// # Errors
    ///
    /// [`TxnError::Serialization`] unless the transaction is SERIALIZABLE.
    pub async fn look_again_unchecked(&self, since: ReadMark) -> Result<(), TxnError> {
        if self.options.isolation != Isolation::Serializable {
            return Err(CHANGED_SINCE_SNAPSHOT);
        }
        let grant = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?;
        if grant.catalog_version != self.catalog_version() {
            Box::pin(self.check_read_tables(grant)).await?;
        }
        let mut state = self.state.borrow_mut();
        state.reads.forget_since(since);
        (state.at, state.catalog_version) = (grant.first, grant.catalog_version);
        Ok(())
    }

    /// Checks that all reads of a SERIALIZABLE transaction are valid at its timestamp.
    ///
    /// # Errors
    ///
    /// [`TxnError::Serialization`] if one is not.
    pub async fn check_reads(&self) -> Result<(), TxnError> {
        match self.options.isolation != Isolation::Serializable
            || self.refresh(self.read_timestamp()).await?
        {
            true => Ok(()),
            false => Err(TxnError::Serialization(READ_CHANGED)),
        }
    }

    /// Returns the rows that the transaction has written itself, in the requested order, and the other keys.
    fn own_rows(&self, keys: &[Key], command: CommandNumber) -> (Vec<Option<Found>>, Others) {
        let mut rows: Vec<Option<Found>> = vec![None; keys.len()];
        let mut others = Others::default();
        let state = self.state.borrow();
        for (at, key) in keys.iter().enumerate() {
            match state.buffer.as_of(key, command) {
                Some(own_write) => {
                    let found = |row| Found { key: key.clone(), row, version: None };
                    rows[at] = own_write.row.clone().map(found);
                }
                None => others.push(key.clone(), at),
            }
        }
        (rows, others)
    }

    /// Returns the shard and the timestamps for a read of one key. Returns `None` if the transaction has written the
    /// key itself or has no timestamp yet.
    /// Also returns `None` if the route is no single hash, the transaction is not active, or the table is newer than the snapshot.
    pub(super) fn target_now(
        &self,
        index_ref: IndexRef,
        route: Route,
        key: &Key,
        command: CommandNumber,
    ) -> Option<(ShardId, ReadPoint)> {
        let Route::Hash(hash) = route else { return None };
        let state = self.state.borrow();
        let free = state.phase == Phase::Active
            && state.buffer.get(key).is_none()
            && !state.hides(index_ref, command);
        let point = Some(state.read_point(command))
            .filter(|point| free && point.at != Timestamp::ZERO && !state.is_early(point.at))?;
        Some((self.source.router.cache().map().route_row(index_ref, hash), point))
    }

    /// As [`Self::get`] for one key without a lock. Returns `None` if it would have to wait.
    pub fn try_get(
        &self,
        index_ref: IndexRef,
        route: Route,
        key: &Key,
        command: CommandNumber,
    ) -> Option<Option<Found>> {
        let (shard, ReadPoint { at, .. }) = self.target_now(index_ref, route, key, command)?;
        let router = &self.source.router;
        let found = found_at(router.try_read(shard, self.as_ref(), key, at)?, key, at)?;
        if !self.options.read_only {
            let mut state = self.state.borrow_mut();
            state.reads.note(shard, index_ref, Span::point(key.clone()), at);
        }
        Some(found)
    }

    /// As [`Self::get`] for one key with a lock. Returns `None` if it would have to wait, or if the newest version is
    /// above the transaction's timestamp. Call [`Self::get`] then. It also works if this call has already taken
    /// the lock.
    pub fn try_lock(
        &self,
        index_ref: IndexRef,
        route: Route,
        key: &Key,
        lock: LockMode,
        command: CommandNumber,
    ) -> Option<Result<Option<Found>, TxnError>> {
        let (shard, ReadPoint { at, last_batch }) =
            self.target_now(index_ref, route, key, command)?;
        self.may_lock_in(shard);
        let txn = self.as_ref();
        let keys = vec![key.clone()];
        let body = GetBody { txn, index_ref, keys, at, last_batch, lock, wait: Wait::No };
        let (version, token) = match self.source.router.try_send(shard, RequestBody::Get(body))? {
            Ok(ShardResponse::Versions { mut versions, mut tokens }) => {
                (versions.pop()?, tokens.pop()?)
            }
            Ok(_) => return None,
            Err(error) => return Some(Err(TxnError::from_refusal(error))),
        };
        let seen = version.as_ref().map(|version| version.at);
        {
            let mut state = self.state.borrow_mut();
            if let Err(error) =
                state.note_lock(key.clone(), Locked::new(shard, index_ref, lock, token, seen))
            {
                return Some(Err(error));
            }
            if !self.options.read_only {
                let valid_to = at.max(seen.unwrap_or_default());
                state.reads.note(shard, index_ref, Span::point(key.clone()), valid_to);
            }
        }
        found_at(version, key, at).map(Ok)
    }

    /// Reads keys in a shard and adds them to the read set. A locking read returns the newest versions. If one is
    /// above the transaction's timestamp, the transaction moves to a later timestamp.
    pub(super) async fn read_keys(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        keys: &[Key],
        locking: Locking,
        command: CommandNumber,
    ) -> Result<Versions, TxnError> {
        let Locking { mode: lock, wait } = locking;
        let at = self.checked_point(command).await?.at;
        let versions = self.ask_keys(shard, index_ref, keys, lock, wait, command).await?;
        let mut newest = Timestamp::ZERO;
        for (key, version) in keys.iter().zip(&versions) {
            let seen = version.as_ref().map_or(Timestamp::ZERO, |version| version.at);
            newest = newest.max(seen);
            if !self.options.read_only {
                let span = Span::point(key.clone());
                self.state.borrow_mut().reads.note(shard, index_ref, span, at.max(seen));
            }
        }
        if at < newest {
            self.advance_past(index_ref, newest, command).await?;
        }
        Ok(versions)
    }

    /// Reads keys in a shard and records the locks taken. The size of a response is limited, so this may take several
    /// requests.
    pub(super) async fn ask_keys(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        keys: &[Key],
        lock: LockMode,
        wait: LockWait,
        command: CommandNumber,
    ) -> Result<Versions, TxnError> {
        let mut versions = self.ask_first_keys(shard, index_ref, keys, lock, wait, command).await?;
        let mut count = versions.len();
        while versions.len() < keys.len() {
            // Ask for about twice as many keys as the last response contained.
            let rest = &keys[versions.len()..];
            let next = &rest[..rest.len().min(2 * count)];
            let more = self.ask_first_keys(shard, index_ref, next, lock, wait, command).await?;
            count = more.len();
            versions.extend(more);
        }
        Ok(versions)
    }

    /// Reads the first of these keys, at least one and as many as fit into one response.
    async fn ask_first_keys(
        &self,
        shard: ShardId,
        index_ref: IndexRef,
        keys: &[Key],
        lock: LockMode,
        wait: LockWait,
        command: CommandNumber,
    ) -> Result<Versions, TxnError> {
        let ReadPoint { at, last_batch } = self.checked_point(command).await?;
        let body = |wait| {
            let txn = self.as_ref();
            let keys = keys.to_vec();
            RequestBody::Get(GetBody { txn, index_ref, keys, at, last_batch, lock, wait })
        };
        let response = match self.take_read_ahead(keys, (lock, None), at) {
            Some(response) => response,
            None => self.ask_waiting(shard, lock, wait, body).await?,
        };
        let (versions, tokens) = match response {
            ShardResponse::Versions { versions, tokens }
                if !versions.is_empty() && versions.len() <= keys.len() =>
            {
                (versions, tokens)
            }
            other => return Err(unexpected(&other)),
        };
        let mut state = self.state.borrow_mut();
        for ((key, version), token) in keys.iter().zip(&versions).zip(tokens) {
            let seen = version.as_ref().map(|version| version.at);
            state.note_lock(key.clone(), Locked::new(shard, index_ref, lock, token, seen))?;
        }
        Ok(versions)
    }

    /// Sends a locking request again and again until the locks are granted or `wait` is over.
    /// It also sends reads without locks. `body` builds the request from the time that this one may wait.
    pub(super) async fn ask_waiting(
        &self,
        shard: ShardId,
        lock: LockMode,
        wait: LockWait,
        body: impl Fn(Wait) -> RequestBody,
    ) -> Result<ShardResponse, TxnError> {
        self.count_read(shard, true);
        if lock != LockMode::None {
            self.may_lock_in(shard);
        } else if self.is_stale {
            return Box::pin(self.ask_stale(shard, body(Wait::No))).await;
        }
        let clock = self.source.router.clock().clone();
        let slices = Slices::new(wait, clock.now().mono);
        let mut reported = None;
        let mut passes_fence = false;
        let mut has_waited = false;
        let may_wait = lock != LockMode::None && wait != LockWait::No;
        let _waiting = may_wait.then(|| self.begin_wait(shard));

        // Wait in slices. After each one, report the wait for deadlock detection across shards.
        let result = loop {
            let wait = slices.next(clock.now().mono, self.slice_max(shard, reported.is_some()));
            let deadline = self.source.deadline();
            let mut request = body(wait);
            if self.options.autocommit && lock != LockMode::None {
                self.register_brief_write(&mut request);
            }
            if passes_fence && let Some(index_ref) = request.locked_index() {
                index_ref.version = u32::MAX;
            }
            // A write after the first slice is concurrent with the statement.
            if !has_waited && self.state.borrow().early.is_some() {
                request = self.checked(request)?;
            }
            let sent = self.source.router.send(shard, request, Repeat::Freely, deadline).await;
            has_waited |= matches!(sent, Err(SendError::Refused(ReplicaError::StillWaiting)));
            match sent {
                Err(SendError::Refused(ReplicaError::Outdated)) => {
                    break self.refuse_early().and(Err(TxnError::Changed));
                }
                Err(SendError::Refused(ReplicaError::WrongSchema))
                    if !passes_fence && self.only_locks_rows(body(Wait::No)) =>
                {
                    passes_fence = true;
                }
                Ok(response) => break Ok(response),
                Err(SendError::Refused(ReplicaError::StillWaiting)) => {
                    if shard != SYSTEM_SHARD {
                        reported = Some(ReportedWait::new(&self.source.reported_waits));
                        Box::pin(self.report_wait(shard)).await?;
                    } else {
                        Box::pin(self.link_session()).await?;
                    }
                }
                Err(SendError::Refused(ReplicaError::Deadlock(cycle))) if shard == SYSTEM_SHARD => {
                    Box::pin(self.confirm_deadlock(cycle)).await?;
                }
                Err(SendError::Refused(error)) => break Err(TxnError::from_refusal(error)),
                Err(SendError::Unavailable | SendError::Lost) => {
                    let what = format!("{shard} has no leader that answers");
                    break Err(TxnError::Unavailable(what));
                }
            }
        };

        // Withdraw the report. The wait is over, so a cycle that contains it is no deadlock.
        if reported.is_some() {
            match Box::pin(self.name_blockers(shard, Vec::new())).await {
                Err(TxnError::Deadlock(_)) => {}
                withdrawn => withdrawn?,
            }
        }
        result
    }
}
