//! Locks rows and keys in the order in which a statement uses them. See `docs/decisions/1301-one-rule-for-locks.md`.
//!
//! # Invariants
//!
//! * While a transaction waits for a key, it has no new lock of a later key of the same call.

use std::collections::BTreeMap;

use futures_util::future::{LocalBoxFuture, join, join_all};

use super::command::ReadPoint;
use super::error::TxnError;
use super::keys::RoutedKey;
use super::references::Purpose;
use super::router::Repeat;
use super::statement::live_row;
use super::successors::rerouted;
use super::transaction::{Locked, Transaction, unexpected};
use super::types::{CommandNumber, Found, Isolation, LockWait, Locking, RowLockMode};
use crate::knob;
use crate::replica::request::{
    GetBody, LockAnswer, LockBody, LockMode, LockTarget, LockToken, RequestBody, ShardResponse,
    StoredVersion, Wait,
};
use crate::storage::provisional::OWN_VERSION;
use shardforge_base::id::ShardId;
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// A lock that a statement needs.
#[derive(Clone, Debug)]
pub struct KeyLock {
    /// The table or index.
    pub index_ref: IndexRef,
    /// The key.
    pub key: Key,
    /// The hash of its sharding columns.
    pub hash: u16,
    /// The mode.
    pub mode: LockMode,
    /// What is locked.
    pub target: LockTarget,
}

impl KeyLock {
    /// Returns the lock of a key, whichever row it has.
    pub(super) fn of_key(index_ref: IndexRef, key: &Key, hash: u16, mode: LockMode) -> Self {
        Self { index_ref, key: key.clone(), hash, mode, target: LockTarget::Key }
    }
}

/// The result for one [`KeyLock`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum LockOutcome {
    /// The key is locked, or the transaction has written it. It has this newest row, which may be later than the snapshot.
    Locked(Option<Found>),
    /// No lock is needed: the snapshot has no row, or an insert meets this row.
    Unlocked(Option<Found>),
    /// The row of the snapshot was deleted.
    Deleted,
    /// The row has got this key at this timestamp. An empty key means that it has left the table.
    Moved(Key, Timestamp),
    /// The row has changed and was fixed, or it has too many later versions.
    Outdated,
}

impl LockOutcome {
    /// Returns the newest row, if the outcome has one.
    pub fn found(&self) -> Option<&Found> {
        match self {
            Self::Locked(found) | Self::Unlocked(found) => found.as_ref(),
            Self::Deleted | Self::Moved(..) | Self::Outdated => None,
        }
    }
}

/// Which rows a call locks, and how long it waits for the first one.
#[derive(Clone, Copy, Debug)]
pub struct LockScope {
    /// The command whose snapshot and own writes count.
    pub command: CommandNumber,
    /// Another timestamp for that snapshot, from [`LockOutcome::Moved`].
    pub since: Option<Timestamp>,
    /// The wait.
    pub wait: LockWait,
}

/// The positions of the locks that one request takes.
struct Group {
    shard: ShardId,
    places: Vec<usize>,
    /// See [`LockBody::after_busy`].
    after_busy: Option<u16>,
}

/// Locks to give back, each with the mode that remains.
type Surplus = BTreeMap<ShardId, Vec<(Key, LockMode, LockToken)>>;

impl Transaction {
    /// Locks the first keys, and returns an outcome for each of them and for at least one. Call it again for the others.
    ///
    /// It tries all keys at once, keeps those before the first busy one, and gives the others back. It waits only if the
    /// first key is busy. The transaction's timestamp does not change, and no read is recorded.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the first lock is not available. Before a wait, those of [`Self::check_buffered_inserts`].
    pub async fn lock_in_order(
        &self,
        locks: &[KeyLock],
        scope: LockScope,
    ) -> Result<Vec<LockOutcome>, TxnError> {
        Box::pin(rerouted(async || {
            // The earlier rows of a single statement lock their new keys before this one waits.
            if scope.wait != LockWait::No && self.has_unlocked_writes() {
                match self.lock_first_keys(locks, LockScope { wait: LockWait::No, ..scope }).await {
                    Ok(outcomes) if !outcomes.is_empty() => return Ok(outcomes),
                    Ok(_) | Err(TxnError::LockTimeout) => self.check_before_wait().await?,
                    Err(error) => return Err(error),
                }
            }
            let outcomes = self.lock_first_keys(locks, scope).await?;
            match outcomes.is_empty() && !locks.is_empty() {
                true if scope.wait == LockWait::No => Err(TxnError::LockTimeout),
                true => self.lock_first_keys(&locks[..1], scope).await,
                false => Ok(outcomes),
            }
        }))
        .await
    }

    /// As [`Self::lock_in_order`] without a wait. Returns no outcome if the first key is busy.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard does not answer.
    pub async fn lock_free_rows(
        &self,
        locks: &[KeyLock],
        command: CommandNumber,
    ) -> Result<Vec<LockOutcome>, TxnError> {
        let outcomes = match locks {
            [one] if let Some(outcome) = self.try_lock_one(one, command) => {
                outcome.map(|one| vec![one])
            }
            _ => {
                self.lock_in_order(locks, LockScope { command, since: None, wait: LockWait::No })
                    .await
            }
        };
        match outcomes {
            Err(TxnError::LockTimeout) => Ok(Vec::new()),
            outcomes => outcomes,
        }
    }

    /// Passes the busy rows at the start of `locks`, and locks up to `count` rows behind them as [`Self::lock_free_rows`] does.
    /// Returns the number of passed rows, and the outcomes of the next ones. Together they cover at least one row.
    ///
    /// Only the first rows that are in one shard can get locks, because the others may not be needed. Their shards report in the same
    /// round trip which of them are busy.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if the shard of the first row does not answer.
    pub async fn lock_after_busy(
        &self,
        locks: &[KeyLock],
        count: usize,
        command: CommandNumber,
    ) -> Result<(usize, Vec<LockOutcome>), TxnError> {
        rerouted(async || {
            let point = self.checked_point(command).await?;
            let (own_outcomes, groups) = self.group_locks(locks, command);
            let unwritten = own_outcomes.iter().take_while(|outcome| outcome.is_none()).count();
            let Some(mut first) = groups.into_iter().next().filter(|_| 0 < unwritten) else {
                let outcomes = self.lock_free_rows(&locks[..1], command).await?;
                return Ok((usize::from(outcomes.is_empty()), outcomes));
            };
            let leading = (0..unwritten).zip(&first.places).take_while(|(at, place)| at == *place);
            let leading = leading.count();
            first.places.truncate(leading);
            first.after_busy = Some(count.clamp(1, u16::MAX.into()) as u16);

            let asked = self.ask_group(locks, &first, point, LockWait::No);
            let later = self.count_busy(&locks[leading..unwritten], point, command);
            let (answers, later_count) = join(asked, later).await;
            let answers = answers?;
            let busy_count =
                answers.iter().take_while(|answer| **answer == LockAnswer::Busy).count();
            if busy_count == leading {
                return Ok((busy_count + later_count, Vec::new()));
            }
            let rest = locks.iter().zip(answers).skip(busy_count);
            let outcomes = rest.map(|(lock, answer)| self.note_answer(first.shard, lock, answer));
            Ok((busy_count, outcomes.collect::<Result<_, _>>()?))
        })
        .await
    }

    /// Returns the number of busy rows at the start of `locks`, and locks none. The rows of a shard that fails count as free.
    async fn count_busy(
        &self,
        locks: &[KeyLock],
        point: ReadPoint,
        command: CommandNumber,
    ) -> usize {
        let (_, mut groups) = self.group_locks(locks, command);
        groups.iter_mut().for_each(|group| group.after_busy = Some(0));
        let asked = groups.iter().map(|group| self.ask_group(locks, group, point, LockWait::No));
        let results = groups.iter().zip(join_all(asked).await);
        let first_free = results.filter_map(|(group, answers)| {
            group.places.get(answers.map_or(0, |answers| answers.len())).copied()
        });
        first_free.min().unwrap_or(locks.len())
    }

    /// Takes locks of [`KeyLock::of_key`] in their order, and returns the newest rows. Free ones need one round trip for all shards.
    pub(super) async fn lock_all(
        &self,
        locks: &[KeyLock],
        wait: LockWait,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        let mut rows = Vec::with_capacity(locks.len());
        while rows.len() < locks.len() {
            let end = locks.len().min(rows.len() + knob::keys_read_max());
            let scope = LockScope { command, since: None, wait };
            let outcomes = self.lock_in_order(&locks[rows.len()..end], scope).await?;
            rows.extend(outcomes.iter().map(|outcome| outcome.found().cloned()));
        }
        Ok(rows)
    }

    fn has_unlocked_writes(&self) -> bool {
        self.is_unlocked() && !self.state.borrow().buffer.is_empty()
    }

    /// The check calls [`Self::lock_in_order`] itself, so its future needs a type that does not contain that one.
    fn check_before_wait(&self) -> LocalBoxFuture<'_, Result<(), TxnError>> {
        Box::pin(self.check_buffered_inserts())
    }

    /// One attempt of `lock_in_order`. Only a single request waits, so with several the result may be empty.
    async fn lock_first_keys(
        &self,
        locks: &[KeyLock],
        scope: LockScope,
    ) -> Result<Vec<LockOutcome>, TxnError> {
        let point = self.checked_point(scope.command).await?;
        let point = ReadPoint { at: scope.since.unwrap_or(point.at), ..point };
        let (own_outcomes, groups) = self.group_locks(locks, scope.command);
        let may_wait = groups.len() == 1 && groups[0].places[0] == 0;
        let wait = if may_wait { scope.wait } else { LockWait::No };
        let asked = groups.iter().map(|group| self.ask_group(locks, group, point, wait));
        let mut answers = vec![None; locks.len()];
        let mut failure = None;
        for (group, result) in groups.iter().zip(join_all(asked).await) {
            let given = match result {
                Err(TxnError::LockTimeout) if !may_wait => Vec::new(),
                Err(error) => {
                    failure.get_or_insert(error);
                    Vec::new()
                }
                Ok(given) => given,
            };
            group
                .places
                .iter()
                .zip(given)
                .for_each(|(at, answer)| answers[*at] = Some((group.shard, answer)));
        }

        // Use the answers up to the first key without one, and give back the locks behind it.
        // After a failure all are given back, because the statement may run again and wait for an earlier key.
        let mut outcomes = Vec::with_capacity(locks.len());
        let mut surplus = Surplus::new();
        let mut is_open = failure.is_none();
        for ((lock, own_outcome), answer) in locks.iter().zip(own_outcomes).zip(answers) {
            match (own_outcome, answer) {
                (Some(own_outcome), None) if is_open && !self.needs_upgrade(lock) => {
                    outcomes.push(own_outcome)
                }
                (own_outcome, Some((shard, answer))) if is_open => {
                    is_open = !answer.is_last();
                    let outcome = self.note_answer(shard, lock, answer)?;
                    outcomes.push(own_outcome.unwrap_or(outcome));
                }
                (_, Some((shard, LockAnswer::Locked(_, token)))) => {
                    let kept = (lock.key.clone(), self.held_mode(&lock.key), token);
                    surplus.entry(shard).or_default().push(kept);
                }
                _ => is_open = false,
            }
        }
        if !surplus.is_empty() {
            Box::pin(self.give_back(surplus)).await;
        }
        failure.map_or(Ok(outcomes), Err)
    }

    /// Returns the outcomes for the keys that the transaction has written itself, and the requests for the others.
    fn group_locks(
        &self,
        locks: &[KeyLock],
        command: CommandNumber,
    ) -> (Vec<Option<LockOutcome>>, Vec<Group>) {
        let state = self.state.borrow();
        let map = self.source.router.cache().map();
        let mut groups: Vec<Group> = Vec::new();
        let own_outcomes = locks.iter().enumerate().map(|(at, lock)| {
            let own_outcome = state.buffer.as_of(&lock.key, command).map(|write| {
                let found = write.row.clone().map(|row| Found {
                    key: lock.key.clone(),
                    row,
                    version: None,
                });
                match (lock.target, &found) {
                    (LockTarget::Row { .. }, None) | (LockTarget::Vacancy, Some(_)) => {
                        LockOutcome::Unlocked(found)
                    }
                    _ => LockOutcome::Locked(found),
                }
            });
            if own_outcome.is_some() && !self.needs_upgrade(lock) {
                return own_outcome;
            }
            let shard = map.route_row(lock.index_ref, lock.hash);
            let fits = |group: &&mut Group| {
                let first = &locks[group.places[0]];
                (group.shard, first.index_ref, first.mode, first.target)
                    == (shard, lock.index_ref, lock.mode, lock.target)
            };
            match groups.iter_mut().rev().find(fits) {
                Some(group) => group.places.push(at),
                None => groups.push(Group { shard, places: vec![at], after_busy: None }),
            }
            own_outcome
        });
        (own_outcomes.collect(), groups)
    }

    /// Whether a key that the transaction has written needs a stronger lock than that write has taken.
    fn needs_upgrade(&self, lock: &KeyLock) -> bool {
        lock.target != LockTarget::Vacancy
            && lock.mode == LockMode::Exclusive
            && self.held_mode(&lock.key) == LockMode::NoKeyExclusive
    }

    /// Sends the request of a group, and returns the answers for its first keys.
    async fn ask_group(
        &self,
        locks: &[KeyLock],
        group: &Group,
        point: ReadPoint,
        wait: LockWait,
    ) -> Result<Vec<LockAnswer>, TxnError> {
        let first = &locks[group.places[0]];
        let keys = Vec::from_iter(group.places.iter().map(|at| locks[*at].key.clone()));
        let ahead = |target| self.take_read_ahead(&keys, (first.mode, Some(target)), point.at);
        let is_held = self.held_mode(&first.key) != LockMode::None;
        let response = match ahead(if is_held { LockTarget::Key } else { first.target }) {
            Some(response) => response,
            None => {
                let body = |wait| {
                    let body = self.lock_body(first, keys.clone(), point, wait);
                    RequestBody::Lock(LockBody { after_busy: group.after_busy, ..body })
                };
                self.ask_waiting(group.shard, first.mode, wait, body).await?
            }
        };
        let count_min = usize::from(group.after_busy != Some(0));
        match response {
            ShardResponse::Locks(answers) if (count_min..=keys.len()).contains(&answers.len()) => {
                Ok(answers)
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Returns the request for keys that are locked as `first` is.
    fn lock_body(&self, first: &KeyLock, keys: Vec<Key>, point: ReadPoint, wait: Wait) -> LockBody {
        let KeyLock { index_ref, mode: lock, target, .. } = *first;
        let ReadPoint { at, last_batch } = point;
        let modes = || keys.iter().map(|key| self.held_mode(key));
        let held =
            if modes().any(|mode| mode != LockMode::None) { modes().collect() } else { Vec::new() };
        let read = GetBody { txn: self.as_ref(), index_ref, keys, at, last_batch, lock, wait };
        LockBody { read, target, held, after_busy: None }
    }

    /// Records the lock of an answer, and converts it.
    fn note_answer(
        &self,
        shard: ShardId,
        lock: &KeyLock,
        answer: LockAnswer,
    ) -> Result<LockOutcome, TxnError> {
        let found = |version: Option<StoredVersion>| {
            let Some(version) = version else { return Ok(None) };
            let seen = Some(version.at);
            Ok(live_row(version)?.map(|row| Found { key: lock.key.clone(), row, version: seen }))
        };
        let state = &mut *self.state.borrow_mut();
        match answer {
            LockAnswer::Locked(version, token) => {
                let seen = version.as_ref().map(|version| version.at);
                let mut locked = Locked::new(shard, lock.index_ref, lock.mode, token, seen);
                locked.only_reads = lock.target.only_reads();
                // KEY SHARE admits updates, so the commit checks only that the key exists.
                if lock.mode == LockMode::KeyShared && locked.only_reads {
                    locked.purpose = Purpose::Referenced(state.at, lock.hash);
                    locked.index_ref.version = u32::MAX; // the check passes the fences for writers
                    state.has_references = true;
                }
                state.locked_floor = state.locked_floor.max(seen.unwrap_or_default());
                state.note_lock(lock.key.clone(), locked)?;
                found(version).map(LockOutcome::Locked)
            }
            LockAnswer::Unlocked(version) => {
                let seen = version.as_ref().map(|version| version.at);
                state.locked_floor = state.locked_floor.max(seen.unwrap_or_default());
                found(version).map(LockOutcome::Unlocked)
            }
            LockAnswer::Ended { at, successor } => {
                state.locked_floor = state.locked_floor.max(at);
                Ok(successor.map_or(LockOutcome::Deleted, |key| LockOutcome::Moved(key, at)))
            }
            LockAnswer::Outdated => Ok(LockOutcome::Outdated),
            LockAnswer::Busy => Err(TxnError::LockTimeout),
        }
    }

    /// Returns the mode in which the transaction has locked a key.
    pub fn held_mode(&self, key: &Key) -> LockMode {
        self.state.borrow().locked.get(key).map_or(LockMode::None, |lock| lock.mode)
    }

    /// Whether the transaction has this lock of a stored row, and the row had this version then.
    pub fn holds_row(&self, key: &Key, version: Option<Timestamp>, lock: RowLockMode) -> bool {
        self.state.borrow().locked.get(key).is_some_and(|held| {
            held.mode.covers(lock.mode)
                && (lock.only_reads || !held.only_reads)
                && held.seen == version
                && version.is_some_and(|version| version != OWN_VERSION)
        })
    }

    /// Gives back locks that the statement has just taken and not used. Each key comes with its earlier [`Self::held_mode`].
    pub async fn unlock(&self, keys: Vec<(Key, LockMode)>) {
        let mut surplus = Surplus::new();
        for (key, mode) in keys {
            let locked = &mut self.state.borrow_mut().locked;
            let Some(lock) = locked.get_mut(&key).filter(|lock| lock.mode != mode) else {
                continue;
            };
            lock.mode = mode;
            surplus.entry(lock.shard).or_default().push((key.clone(), mode, lock.token));
            lock.token = lock.earlier_token;
            if mode == LockMode::None {
                locked.remove(&key);
            }
        }
        self.give_back(surplus).await;
    }

    /// Keeps the locks of rows that a statement has not changed after all, as locks of a query. Rows with an earlier write are skipped.
    /// A single statement sends no request, because its commit follows.
    pub async fn leave_unchanged(&self, keys: Vec<Key>) {
        let mut shards: BTreeMap<ShardId, Vec<Key>> = BTreeMap::new();
        for key in
            keys.into_iter().filter(|key| !self.is_unlocked() && !self.has_written_locked(key))
        {
            if let Some(lock) =
                self.state.borrow_mut().locked.get_mut(&key).filter(|lock| !lock.only_reads)
            {
                lock.only_reads = true;
                shards.entry(lock.shard).or_default().push(key);
            }
        }
        let deadline = self.source.deadline();
        let sent = shards.into_iter().map(|(shard, keys)| {
            let body = RequestBody::Unchanged { txn: self.id, keys };
            self.source.router.send(shard, body, Repeat::Freely, deadline)
        });
        // Ignore a failure. Inserts then wait for the end of the transaction.
        join_all(sent).await;
    }

    async fn give_back(&self, surplus: Surplus) {
        let deadline = self.source.deadline();
        let sent = surplus.into_iter().map(|(shard, locks)| {
            crate::mark!(LocksGivenBack, shard);
            let body = RequestBody::Unlock { txn: self.id, locks };
            self.source.router.send(shard, body, Repeat::Freely, deadline)
        });
        // Ignore a failure. The locks are released at the end of the transaction.
        join_all(sent).await;
    }

    /// Returns the target for a row of the snapshot. At REPEATABLE READ only KEY SHARE accepts a later version.
    pub fn row_target(&self, lock: RowLockMode) -> LockTarget {
        let reports_exclusive = lock.mode == LockMode::KeyShared;
        let is_fixed = self.options.isolation == Isolation::RepeatableRead && !reports_exclusive;
        LockTarget::Row { only_reads: lock.only_reads, is_fixed, reports_exclusive }
    }

    /// Whether [`Self::lock_one`] takes the row that its key has now, and moves the transaction to that version. A repeated
    /// transaction at REPEATABLE READ does, because it would lose a busy row again with each new snapshot.
    fn takes_newest(&self) -> bool {
        match self.options.isolation {
            Isolation::Serializable => true,
            Isolation::RepeatableRead => 0 < self.options.replays,
            Isolation::ReadCommitted => false,
        }
    }

    /// Returns the target of [`Self::lock_one`].
    pub(super) fn first_target(&self, lock: RowLockMode) -> LockTarget {
        if self.takes_newest() { LockTarget::Key } else { self.row_target(lock) }
    }

    /// Reads and locks one row that the statement has not read before. SERIALIZABLE moves to a later timestamp if the row
    /// has changed. Does not wait if the row is cached and free.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub async fn lock_one(
        &self,
        index_ref: IndexRef,
        routed_key: RoutedKey,
        mode: RowLockMode,
        scope: LockScope,
    ) -> Result<LockOutcome, TxnError> {
        let (key, hash) = routed_key;
        let lock =
            KeyLock { index_ref, key, hash, mode: mode.mode, target: self.first_target(mode) };
        let outcome = match self.try_lock_one(&lock, scope.command) {
            Some(Ok(outcome)) => outcome,
            Some(Err(error))
                if !matches!(error, TxnError::LockTimeout) || scope.wait == LockWait::No =>
            {
                return Err(error);
            }
            Some(Err(_)) | None => {
                let mut outcomes = self.lock_in_order(std::slice::from_ref(&lock), scope).await?;
                outcomes.pop().unwrap_or(LockOutcome::Unlocked(None))
            }
        };
        let at = self.timestamp_of(scope.command);
        let seen = match &outcome {
            LockOutcome::Locked(Some(found)) if found.version.is_none() => return Ok(outcome),
            LockOutcome::Locked(Some(found)) => found.version,
            LockOutcome::Locked(None) => {
                self.state.borrow().locked.get(&lock.key).and_then(|lock| lock.seen)
            }
            _ => None, // nothing is locked
        };
        let valid_to = at.max(seen.unwrap_or_default());
        let is_hidden =
            self.state.borrow().hides(index_ref, scope.command) && seen != Some(OWN_VERSION);
        self.note_key(index_ref, (lock.key, hash), valid_to);
        if at < valid_to && self.takes_newest() {
            Box::pin(self.advance(valid_to)).await?;
            self.move_command(scope.command);
        }
        Ok(if is_hidden { LockOutcome::Unlocked(None) } else { outcome })
    }

    /// Returns the outcome if the leader is on this node, and the row is cached. A busy row may give [`TxnError::LockTimeout`].
    fn try_lock_one(
        &self,
        lock: &KeyLock,
        command: CommandNumber,
    ) -> Option<Result<LockOutcome, TxnError>> {
        let (shard, point) =
            self.target_now(lock.index_ref, Route::Hash(lock.hash), &lock.key, command)?;
        self.may_lock_in(shard);
        let body = self.lock_body(lock, vec![lock.key.clone()], point, Wait::No);
        match self.source.router.try_send(shard, RequestBody::Lock(body))? {
            Ok(ShardResponse::Locks(mut answers)) => {
                Some(self.note_answer(shard, lock, answers.pop()?))
            }
            Ok(_) => None,
            Err(error) => Some(Err(TxnError::from_refusal(error))),
        }
    }

    /// Adds a key to the read set.
    pub(super) fn note_key(&self, index_ref: IndexRef, routed_key: RoutedKey, valid_to: Timestamp) {
        let (key, hash) = routed_key;
        if !self.options.read_only {
            let shard = self.source.router.cache().map().route_row(index_ref, hash);
            self.state.borrow_mut().reads.note(shard, index_ref, Span::point(key), valid_to);
        }
    }

    /// As [`Self::read_routed`] without a lock. It also locks the first rows, up to one that is busy or has changed.
    /// [`Self::holds_row`] shows which ones.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub async fn read_and_lock(
        &self,
        index_ref: IndexRef,
        keys: &[RoutedKey],
        lock: RowLockMode,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, TxnError> {
        let mut rows = Vec::new();
        if lock.mode != LockMode::None && !self.state.borrow().hides(index_ref, command) {
            rows.reserve(keys.len());
            let target = LockTarget::Row {
                only_reads: lock.only_reads,
                is_fixed: true,
                reports_exclusive: false,
            };
            let wanted = |(key, hash): &RoutedKey| KeyLock {
                index_ref,
                key: key.clone(),
                hash: *hash,
                mode: lock.mode,
                target,
            };
            let locks = Vec::from_iter(keys.iter().map(wanted));
            let outcomes = self.lock_free_rows(&locks, command).await?;
            for (key, outcome) in keys.iter().zip(outcomes) {
                let (LockOutcome::Locked(row) | LockOutcome::Unlocked(row)) = outcome else {
                    break;
                };
                self.note_key(index_ref, key.clone(), self.timestamp_of(command));
                rows.push(row);
            }
        }
        if rows.len() < keys.len() {
            let plain = Locking { mode: LockMode::None, wait: LockWait::No };
            let rest = self.read_routed(index_ref, &keys[rows.len()..], plain, command).await?;
            if rows.is_empty() {
                return Ok(rest);
            }
            rows.extend(rest);
        }
        Ok(rows)
    }
}
