//! Coordinator of COMMIT for transactions whose writes fit into one request to one shard, which becomes one log entry.
//!
//! The first attempt uses the transaction's read timestamp. If the leader returns `Pushed`, the coordinator gets a
//! later timestamp, refreshes the transaction's reads to it and tries again.
//!
//! If a response is lost, the coordinator asks the shard whether any attempt has succeeded. This question also
//! prevents that an earlier attempt succeeds afterwards. Without an answer before the deadline the result is
//! [`TxnError::Unknown`], because the commit may have happened. Each answer renews the deadline.
//!
//! The module `distributed` commits larger transactions and those that have written in several shards.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;

use super::buffer::Share;
use super::error::{READ_CHANGED, TxnError};
use super::oracle::PendingGrant;
use super::references::Purpose;
use super::router::{Repeat, SendError};
use crate::knob;

use super::successors::rerouted;
use super::transaction::{Locked, Phase, State, Transaction, unexpected};
use super::types::Isolation;
use super::window::{WindowKind, WriteWindow};
use crate::replica::error::ReplicaError;
use crate::replica::request::{
    CommitBody, CommitOutcome, Grant, LockedKey, RefreshSpan, RequestBody, ResolveBody,
    ShardResponse, TimestampBody, Wait,
};
use crate::storage::provisional::OWN_VERSION;
use shardforge_base::border::{Critical, PanicSite};
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::{Key, Span};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;

/// After a push, commits request a spare timestamp for the time of so many round trips to the oracle.
const SPARE_GRANT_ROUND_TRIPS: u32 = 50;

/// A commit in progress.
struct Attempt {
    share: Share,
    locked: Vec<LockedKey>,
    catalog: bool,
    at: Timestamp,
    tried: Vec<Timestamp>,
    deadline: Mono,
    /// The time from the previous attempt to this one.
    previous: Option<Duration>,
}

/// The result of one commit request.
enum Tried {
    Outcome(CommitOutcome),
    Lost,
}

impl Transaction {
    /// Commits and returns the commit timestamp. The writes are then durable on a majority of the replicas. Without
    /// writes and locks, this usually sends no request.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unknown`] if the commit may have happened. After any other error it has not.
    pub async fn commit(&self) -> Result<Timestamp, TxnError> {
        self.active()?;
        let result = match self.end_read_only() {
            true => Ok(self.read_timestamp()),
            false => Box::pin(Critical::new(self.commit_in_shards())).await,
        };
        if let Ok(at) = result {
            self.source.oracle.note_granted(at);
        }
        if let Some(inspector) = self.source.inspector.get() {
            self.report_to(&**inspector, &result);
        }
        result
    }

    /// Runs a commit that may need requests to shards, and ends the transaction with any result.
    async fn commit_in_shards(&self) -> Result<Timestamp, TxnError> {
        PanicSite::Commit.pass();

        // A spilled transaction completes its batches first.
        if !self.state.borrow().spill.shards.is_empty() {
            self.release_savepoint(0);
            Box::pin(self.interruptible(self.finish_spill())).await.inspect_err(|_| self.end())?;
        }

        // A transaction without writes stays active, and needs no commit entry.
        {
            let state = &mut *self.state.borrow_mut();
            if !state.buffer.is_empty() || state.markers.is_some() {
                state.phase = Phase::Committing;
            }
        }
        if self.state.borrow().phase == Phase::Active {
            return self.commit_reads().await;
        }

        // Send the writes. If they meet a lock, only a transaction that wrote without locks waits and tries again.
        let mut result = rerouted(async || self.commit_shares().await).await;
        match result {
            Err(TxnError::LockTimeout) if !self.is_unlocked() => {
                result = Err(super::waits::LOCK_TAKEN)
            }
            // A duplicate is not certain yet if its row has a writer, or if an earlier key is locked.
            Err(TxnError::Duplicate { .. })
                if !self.is_unlocked() || self.state.borrow().buffer.len() < 2 => {}
            Err(TxnError::LockTimeout | TxnError::Duplicate { .. }) => {
                result = Box::pin(self.lock_and_commit()).await;
            }
            _ => {} // no lock changes it
        }
        let result = match result {
            Err(error @ TxnError::Duplicate { .. }) => Err(self.confirm_duplicate(error).await),

            other => other,
        };
        {
            let state = &mut *self.state.borrow_mut();
            if result.is_ok() {
                // The commit has released the locks in its own shards.
                state.lock_shards.retain(|shard| !state.commit_shards.contains(shard));
            }
            state.phase = Phase::Active;
        }
        self.end();
        result
    }

    /// Commits a single statement whose first attempt has met a lock or a duplicate. It waits for the locks as a statement does.
    async fn lock_and_commit(&self) -> Result<Timestamp, TxnError> {
        self.state.borrow_mut().phase = Phase::Active;
        self.interruptible(self.check_buffered_inserts()).await?;
        self.state.borrow_mut().phase = Phase::Committing;
        let lock = async || {
            let shares = self.state.borrow().buffer.shares(&self.source.router.cache().map());
            for share in &shares {
                self.lock_share(share, self.lock_wait.get()).await?;
            }
            Ok(())
        };
        self.interruptible(rerouted(lock)).await?;
        rerouted(async || self.commit_shares().await).await
    }

    /// Commits in the shards of the present map. After [`TxnError::Retired`] no attempt has succeeded, and none will.
    async fn commit_shares(&self) -> Result<Timestamp, TxnError> {
        let bytes = self.state.borrow().buffer.unspilled_bytes();
        let _permit = match WriteWindow::is_large(bytes) {
            true => Box::pin(self.source.permit(WindowKind::Commits, bytes)).await?,
            false => None,
        };
        let has_markers = self.state.borrow().markers.is_some();
        let markers = if has_markers { Box::pin(self.marker_shares()).await? } else { Vec::new() };
        let mut shares = {
            let state = &mut *self.state.borrow_mut();
            let mut shares = state.buffer.shares(&self.source.router.cache().map());
            shares.extend(markers);
            if state.journal.is_some() {
                self.add_commit_record(state, &mut shares);
            }
            // The intents of an earlier attempt may still be there, so this one needs another timestamp.
            if !state.commit_shards.is_empty() || self.has_old_timestamp(state) {
                state.locked_floor = state.locked_floor.max(state.at);
                state.late_grant = None;
            }
            state.commit_shards = shares.iter().map(|share| share.shard).collect();
            state.lock_shards.extend(&state.commit_shards);
            shares
        };
        match (shares.pop(), shares.is_empty()) {
            (Some(share), true) => self.commit_in(share).await,
            (last, _) => self.commit_in_parts(shares.into_iter().chain(last).collect()).await,
        }
    }

    /// Whether the commit takes a new timestamp, so that the snapshots since its last statement do not contain it. It does
    /// if that adds little to its time. SERIALIZABLE would have to check its reads again. See `docs/decisions/1302`.
    fn has_old_timestamp(&self, state: &State) -> bool {
        let age = self.source.router.clock().now().mono.since(state.granted_at);
        self.options.isolation != Isolation::Serializable
            && 2 * self.source.oracle.round_trip() <= age
            && !(self.options.autocommit && age.is_zero())
    }

    /// Ends the transaction if it needs no request to a shard: it has no writes and no locks, and all its reads are
    /// valid at its timestamp. Returns whether it has ended.
    fn end_read_only(&self) -> bool {
        let has_ended = {
            let state = self.state.borrow();
            state.buffer.is_empty()
                && state.lock_shards.is_empty()
                && (self.options.isolation != Isolation::Serializable
                    || state.reads.all_hold_until(state.at))
        };
        if has_ended {
            self.end();
        }
        has_ended
    }

    /// Commits a transaction without writes. Reads that are not yet valid at its timestamp are checked first; these
    /// are reads of locked keys, which [`Self::advance`] skips.
    async fn commit_reads(&self) -> Result<Timestamp, TxnError> {
        let at = self.read_timestamp();
        let held = self.holds_until(at).await;
        self.end();
        if held? { Ok(at) } else { Err(TxnError::Serialization("a row that was locked changed")) }
    }

    /// Commits a transaction whose writes are all in one share, which is one request to one shard. Returns the commit timestamp.
    /// If the shard pushes an attempt, or an unanswered one has not succeeded, it tries again at a later timestamp.
    async fn commit_in(&self, share: Share) -> Result<Timestamp, TxnError> {
        let mut attempt = self.attempt(share);
        let locked = self.state.borrow().locked_floor;
        if attempt.catalog || attempt.at <= locked {
            // A commit at or below a version that it has locked would be pushed.
            attempt.at = self.commit_timestamp(locked.next(), attempt.catalog).await?;
        } else if !self.holds_until(attempt.at).await? {
            return Err(TxnError::Serialization(READ_CHANGED));
        }
        for _ in 0..knob::commit_tries_max() {
            let began = self.source.router.clock().now().mono;
            attempt.deadline = began + self.source.config.commit_patience;
            self.stamp_record(&mut attempt.share, attempt.at);
            let spare = self.request_spare_grant(&attempt, began);
            let outcome = match self.try_commit(&attempt).await {
                Ok(Tried::Outcome(outcome)) => outcome,
                Ok(Tried::Lost) => {
                    crate::mark!(CommitUnanswered, attempt.share.shard);
                    attempt.tried.push(attempt.at);
                    if let Some(at) = self.resolve_attempts(&attempt).await? {
                        crate::mark!(CommitFound, attempt.share.shard);
                        return Ok(at);
                    }
                    CommitOutcome::Pushed(attempt.at.next().next())
                }
                Err(error) => return self.report_failure(attempt, error).await,
            };
            match outcome {
                CommitOutcome::Done(at) => return Ok(at),
                // A repeated copy of the request cannot succeed at the old timestamp, because the reason for the push
                // persists.
                CommitOutcome::Pushed(floor) => {
                    crate::mark!(CommitPushed, attempt.share.shard);
                    attempt.at = Box::pin(self.after_push(floor, &attempt, spare)).await?;
                    attempt.previous = Some(self.source.router.clock().now().mono.since(began));
                }
                CommitOutcome::Changed(_) => {
                    let error = TxnError::Serialization("a row changed before the commit");
                    return self.report_failure(attempt, error).await;
                }
                CommitOutcome::Duplicate(number) => {
                    let error = duplicate(&attempt.share, number);
                    return self.report_failure(attempt, error).await;
                }
            }
        }
        Err(pushed_too_often())
    }

    /// Requests the timestamp for a second attempt beside the first one, if a reader has lately pushed a commit of this cell.
    fn request_spare_grant(&self, attempt: &Attempt, now: Mono) -> Option<PendingGrant> {
        let is_useful = now < self.source.expects_pushes_until.get()
            && attempt.previous.is_none()
            && !attempt.catalog
            && self.state.borrow().journal.is_none()
            && self.source.is_oracle_on_peer();
        let oracle = &self.source.oracle;
        is_useful.then(|| oracle.request_grant(Timestamp::ZERO, attempt.deadline).boxed_local())
    }

    /// Returns the timestamp for the attempt after a push to `floor`.
    async fn after_push(
        &self,
        floor: Timestamp,
        attempt: &Attempt,
        spare: Option<PendingGrant>,
    ) -> Result<Timestamp, TxnError> {
        let now = self.source.router.clock().now().mono;
        self.source
            .expects_pushes_until
            .set(now + SPARE_GRANT_ROUND_TRIPS * self.source.oracle.round_trip());
        if let Some(spare) = spare
            && let Ok(grant) = spare.await
            && floor <= grant.first
        {
            return self.check_commit_grant(grant).await;
        }
        self.commit_timestamp(floor, attempt.catalog).await
    }

    fn attempt(&self, share: Share) -> Attempt {
        let locked = self.only_locked(&share);
        let deadline = self.commit_deadline();
        let state = self.state.borrow();
        let catalog = state.changes_catalog && share.shard == SYSTEM_SHARD;
        Attempt {
            share,
            locked,
            catalog,
            at: state.at,
            tried: Vec::new(),
            deadline,
            previous: None,
        }
    }

    /// Returns the deadline for the next step of a commit.
    pub(super) fn commit_deadline(&self) -> Mono {
        self.source.router.clock().now().mono + self.source.config.commit_patience
    }

    /// Returns the locked keys in the shard of a share that the commit must check. Most written keys need no such check.
    pub(super) fn only_locked(&self, share: &Share) -> Vec<LockedKey> {
        let state = self.state.borrow();
        let shard = share.shard;
        let sends_all = state.sends_locks_to(shard);
        let is_related = |other| self.source.router.cache().map().are_related(other, shard);
        // At SERIALIZABLE, `holds_until` refreshes the reads instead.
        let check_locks = sends_all && self.options.isolation != Isolation::Serializable;
        let locked = state.locked.iter().filter(|(key, locked)| {
            let is_needed = match locked.purpose {
                Purpose::Row => check_locks && state.buffer.get(key).is_none(),
                Purpose::Referenced(..) => sends_all && state.buffer.get(key).is_none(),
                // Both children of a split have the lock. Other locks of a retired shard are checked before the commit.
                Purpose::Removed => return is_related(locked.shard),
            };
            is_needed && locked.shard == shard
        });
        let checked = Vec::from_iter(locked.map(|(key, locked)| locked.to_check(key)));
        crate::invariant!(
            self.covers_removed_keys(share, &checked),
            "a commit does not check the lock of a removed key"
        );
        checked
    }

    /// Whether the sorted list has each removed key of a share that was locked in a shard with its hash.
    fn covers_removed_keys(&self, share: &Share, checked: &[LockedKey]) -> bool {
        let state = self.state.borrow();
        let map = self.source.router.cache().map();
        share.writes.iter().all(|write| {
            let lock = state.locked.get(&write.key).filter(|lock| lock.purpose == Purpose::Removed);
            let hashes = lock.and_then(|lock| map.hashes(lock.shard));
            hashes.is_none_or(|shard_hashes| !shard_hashes.contains(write.hash))
                || checked.binary_search_by(|checked_key| checked_key.key.cmp(&write.key)).is_ok()
        })
    }

    /// Whether the transaction may have written keys without their locks.
    pub fn is_unlocked(&self) -> bool {
        let state = self.state.borrow();
        state.has_unchecked_writes || self.checks_at_commit(&state)
    }

    /// Call this before an attempt to commit at `at` is sent.
    pub(super) fn assert_confirmed(&self, at: Timestamp) {
        crate::invariant!(
            self.state.borrow().advisory_confirmed.is_none_or(|confirmed| at <= confirmed),
            "the advisory locks are not confirmed for the timestamp of a commit"
        );
    }

    /// Sends one attempt, and repeats it while it waits for locks. `Tried::Lost` means that the attempt may have succeeded.
    async fn try_commit(&self, attempt: &Attempt) -> Result<Tried, TxnError> {
        self.assert_confirmed(attempt.at);
        let mut may_wait = self.state.borrow().locked.is_empty() && !self.is_unlocked();
        let slice_ms = Wait::slice_ms(knob::lock_slice());
        loop {
            let body = RequestBody::Commit(CommitBody {
                txn: self.as_ref(),
                at: attempt.at,
                tried: attempt.tried.clone(),
                writes: attempt.share.writes.clone(),
                locked: attempt.locked.clone(),
                catalog: attempt.catalog,
                wait: if may_wait { Wait::Slice { slice_ms } } else { Wait::No },
                client: None,
                participants: Vec::new(),
                piece: 0,
                reserve_ms: reserve_ms(attempt.catalog, attempt.previous),
                is_repeated: attempt.previous.is_some(),
            });
            let router = &self.source.router;
            let shard = attempt.share.shard;
            let sent = router.send(shard, body, Repeat::AfterRefusal, attempt.deadline).await;
            return match sent {
                Ok(ShardResponse::Commit(outcome)) => Ok(Tried::Outcome(outcome)),
                Ok(other) => Err(unexpected(&other)),
                Err(SendError::Lost) => Ok(Tried::Lost),
                // The first request of a transaction with locks does not wait. Renew those locks before waiting for others.
                Err(SendError::Refused(ReplicaError::LockTimeout)) if !may_wait => {
                    Box::pin(self.renew_locks(&attempt.share)).await?;
                    if self.is_unlocked() {
                        return Err(TxnError::LockTimeout);
                    }
                    may_wait = true;
                    continue;
                }
                Err(SendError::Refused(ReplicaError::StillWaiting))
                    if router.clock().now().mono < attempt.deadline =>
                {
                    continue;
                }
                Err(SendError::Refused(error)) => Err(TxnError::from_refusal(error)),
                Err(SendError::Unavailable) => {
                    Err(TxnError::Unavailable(format!("{shard} has no leader")))
                }
            };
        }
    }

    /// Returns `error` after making sure that the commit has not happened. The network may have repeated a request,
    /// so an earlier copy may have succeeded, or a later one could still succeed.
    async fn report_failure(
        &self,
        mut attempt: Attempt,
        error: TxnError,
    ) -> Result<Timestamp, TxnError> {
        let is_certain = attempt.tried.is_empty() && self.source.router.is_single_node();
        if is_certain {
            return Err(error);
        }
        attempt.tried.push(attempt.at);
        match self.resolve_attempts(&attempt).await? {
            Some(at) => Ok(at),
            None => Err(error),
        }
    }

    /// Returns the commit timestamp if one of the attempts has succeeded. `None` means that none has succeeded and
    /// none ever will.
    async fn resolve_attempts(&self, attempt: &Attempt) -> Result<Option<Timestamp>, TxnError> {
        let first = &attempt.share.writes[0];
        let body = RequestBody::Resolve(ResolveBody {
            txn: self.id,
            index_ref: first.index_ref,
            key: first.key.clone(),
            tried: attempt.tried.clone(),
            prepared: false,
        });
        let router = &self.source.router;
        let deadline =
            attempt.deadline.max(router.clock().now().mono + knob::commit_resolve_time_min());
        match router.send(attempt.share.shard, body, Repeat::Freely, deadline).await {
            Ok(ShardResponse::Resolved(at)) => Ok(at),
            Ok(_) | Err(_) => Err(TxnError::Unknown),
        }
    }

    /// Returns a new commit timestamp of at least `floor` at which all reads are valid.
    /// `catalog` is set if the commit changes the catalog. The oracle then delays other grants, so that no reader pushes the commit.
    pub(super) async fn commit_timestamp(
        &self,
        floor: Timestamp,
        catalog: bool,
    ) -> Result<Timestamp, TxnError> {
        // A commit with records for the change log needs a timestamp for each of their positions. Others need one.
        let count = self.begin_recorded_attempt().await;
        let hold = catalog.then_some(self.id);
        self.delay_readers().await?;
        let oracle = &self.source.oracle;
        let deadline = self.commit_deadline();
        if !catalog && count <= 1 {
            let grant = match self.late_grant(floor).await {
                Some(grant) => grant,
                None => oracle.grant(floor, deadline).await?,
            };
            return self.check_commit_grant(grant).await;
        }
        let body = TimestampBody { count, at_least: floor, hold, lease_for: None };
        let lock = self.definitions_check().filter(|_| catalog);
        let (grant, locked) = Box::pin(oracle.grant_last(body, lock, deadline)).await?;
        if catalog && !Box::pin(self.definitions_hold(&grant, locked.as_deref())).await? {
            return Err(TxnError::Serialization(super::table::CATALOG_CHANGED));
        }
        self.check_commit_grant(grant).await
    }

    /// Awaits the grant of the last statement, and returns it if it reaches `floor`. A spill and the change log need one that
    /// follows their own steps.
    async fn late_grant(&self, floor: Timestamp) -> Option<Grant> {
        let pending = {
            let state = &mut *self.state.borrow_mut();
            let is_plain = state.journal.is_none() && state.spill.shards.is_empty();
            state.late_grant.take().filter(|_| is_plain)?
        };
        pending.await.ok().filter(|grant| floor <= grant.first)
    }

    /// Returns the timestamp of a grant if all reads are valid at it.
    async fn check_commit_grant(&self, grant: Grant) -> Result<Timestamp, TxnError> {
        if grant.catalog_version != self.catalog_version()
            && self.options.isolation == Isolation::Serializable
        {
            Box::pin(self.check_read_tables(grant)).await?;
        }
        if !self.holds_until(grant.first).await? {
            return Err(TxnError::Serialization(READ_CHANGED));
        }
        Ok(grant.first)
    }

    /// Whether the isolation level and the locks allow a commit at `at`, which must have been granted before the call.
    pub(super) async fn holds_until(&self, at: Timestamp) -> Result<bool, TxnError> {
        self.check_brief_writes()?;
        let advisory_check = self.state.borrow().advisory_check.clone();
        if let Some(check) = advisory_check {
            check().await?;
            self.state.borrow_mut().advisory_confirmed = Some(at);
        }
        if !self.referenced_keys_hold(at).await? {
            return Ok(false);
        }
        if self.options.isolation != Isolation::Serializable {
            let has_tables = 0 < self.state.borrow().locked_tables.count();
            if has_tables && !Box::pin(self.locked_tables_hold(at)).await? {
                return Ok(false);
            }
            return self.locked_rows_hold(at).await;
        }
        self.refresh(at).await
    }

    /// Whether no row has changed that the transaction has locked and not written. Asks only the shards that do not
    /// get the locks with the writes.
    async fn locked_rows_hold(&self, to: Timestamp) -> Result<bool, TxnError> {
        let is_elsewhere = |state: &State, key: &Key, locked: &Locked| {
            locked.purpose == Purpose::Row
                && !state.commit_shards.is_empty()
                && !state.sends_locks_to(locked.shard)
                && state.buffer.get(key).is_none()
        };
        self.locks_hold(to, is_elsewhere).await
    }

    /// Returns the error for a duplicate key, or for a conflict if a locked row has changed. The transaction has then lost
    /// a lock, and the key may be that of a newer version of the same row.
    pub(super) async fn confirm_duplicate(&self, duplicate: TxnError) -> TxnError {
        Box::pin(self.confirm_row_locks()).await.err().unwrap_or(duplicate)
    }

    /// Call this before a client gets the error of a statement. Its cause may be a write that a lost lock has not excluded.
    ///
    /// With savepoints any number of statements can fail. A transaction with many locks then leaves the check to its commit.
    ///
    /// # Errors
    ///
    /// [`TxnError::Serialization`] if a locked row or definition has changed; [`TxnError::Unavailable`] if its shard does not answer.
    pub async fn confirm_failure(&self) -> Result<(), TxnError> {
        const LOCKS_MAX: usize = 64;
        let is_checked = {
            let state = self.state.borrow();
            state.phase == Phase::Active
                && (state.savepoints.is_empty() || state.locked.len() <= LOCKS_MAX)
        };
        if is_checked {
            self.confirm_definitions().await?;
            self.confirm_row_locks().await
        } else {
            Ok(())
        }
    }

    /// Fails if a row of a user table has changed although this transaction has locked it against writers. That lock was lost.
    async fn confirm_row_locks(&self) -> Result<(), TxnError> {
        let is_row = |_: &State, _: &Key, locked: &Locked| {
            locked.excludes_writers()
                && !matches!(locked.purpose, Purpose::Referenced(..))
                && !locked.index_ref.is_system()
        };
        match self.locks_hold_now(is_row).await? {
            true => Ok(()),
            false => Err(TxnError::Serialization("a row that was locked changed")),
        }
    }

    /// Checks that no other transaction has changed a row of the catalog that this one has locked. Otherwise this one
    /// has lost its locks and cannot commit, and others may have written to the tables that it changes.
    ///
    /// # Errors
    ///
    /// [`TxnError::Serialization`] if a row has changed; [`TxnError::Unavailable`] if the system shard does not answer.
    pub async fn confirm_catalog_locks(&self) -> Result<(), TxnError> {
        match self.locks_hold_now(|_, _, locked| locked.index_ref.is_system()).await? {
            true => Ok(()),
            false => Err(TxnError::Serialization("a locked object was changed")),
        }
    }

    async fn locks_hold_now(
        &self,
        is_selected: impl Fn(&State, &Key, &Locked) -> bool,
    ) -> Result<bool, TxnError> {
        if self.state.borrow().locked.is_empty() {
            return Ok(true);
        }
        let now = self.source.oracle.grant(Timestamp::ZERO, self.source.deadline()).await?;
        self.locks_hold(now.first, is_selected).await
    }

    /// Whether the selected locked keys have no new version up to `to`.
    async fn locks_hold(
        &self,
        to: Timestamp,
        is_selected: impl Fn(&State, &Key, &Locked) -> bool,
    ) -> Result<bool, TxnError> {
        let mut others: BTreeMap<ShardId, Vec<RefreshSpan>> = BTreeMap::new();
        {
            let state = self.state.borrow();
            for (key, locked) in &state.locked {
                if is_selected(&state, key, locked) && locked.seen != Some(OWN_VERSION) {
                    let span = Span::point(key.clone());
                    let from = locked.valid_to;
                    others.entry(locked.shard).or_default().push(RefreshSpan {
                        index_ref: locked.index_ref,
                        span,
                        from,
                    });
                }
            }
        }
        let mut requests = others
            .iter()
            .flat_map(|(shard, spans)| {
                spans.chunks(knob::commit_locks_max()).map(|spans| (*shard, spans))
            })
            .peekable();
        while requests.peek().is_some() {
            let (wave, count) = next_wave(&mut requests, |(_, spans)| spans.len());
            let checks = wave
                .into_iter()
                .map(|(shard, spans)| self.refresh_spans(shard, spans.to_vec(), to));
            if try_join_all(checks).await?.contains(&false) {
                return Ok(false);
            }
            self.count_checked_keys(count).await?;
        }
        Ok(true)
    }

    /// Call this between the requests of a long check. Other tasks run, and readers of spilled rows stay delayed.
    pub(super) async fn count_checked_keys(&self, count: usize) -> Result<(), TxnError> {
        work::charge(work::WRITE * count as u64);
        if count < knob::commit_locks_max() {
            return Ok(()); // the last request
        }
        let clock = self.source.router.clock();
        if work::is_slice_spent() {
            clock.pause().await;
            clock.resume_foreground();
        }
        self.delay_readers().await
    }
}

impl State {
    /// Whether the commit sends its locks in a shard with its writes, so that the shard checks both at once.
    pub(super) fn sends_locks_to(&self, shard: ShardId) -> bool {
        self.locked.len() <= knob::commit_locks_max() && self.commit_shards.contains(&shard)
    }
}

/// Takes the next requests of a check, until they have as many keys as one request may have. Returns that number too.
pub(super) fn next_wave<T>(
    requests: &mut impl Iterator<Item = T>,
    keys_of: impl Fn(&T) -> usize,
) -> (Vec<T>, usize) {
    let mut wave = Vec::new();
    let mut count = 0;
    while count < knob::commit_locks_max()
        && let Some(request) = requests.next()
    {
        count += keys_of(&request);
        wave.push(request);
    }
    (wave, count)
}

/// Returns how long readers wait if an attempt is pushed. `previous` is the duration of the attempt before it.
pub(super) fn reserve_ms(changes_catalog: bool, previous: Option<Duration>) -> u32 {
    if changes_catalog {
        return 0; // it holds the oracle, so no reader has a newer timestamp
    }
    let shortest = knob::reservation_time_min();
    let duration = previous.map_or(shortest, |previous| shortest.max(4 * previous));
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

pub(super) fn pushed_too_often() -> TxnError {
    TxnError::Serialization("the commit was pushed to a later timestamp too often")
}

/// Returns the error for a shard's report that the key of a write exists.
pub(super) fn duplicate(share: &Share, number: u32) -> TxnError {
    let number = usize::try_from(number).unwrap_or(usize::MAX);
    match (share.writes.get(number), share.tags.get(number)) {
        (Some(write), Some(tag)) => TxnError::Duplicate { tag: *tag, key: write.key.clone() },
        _ => TxnError::Unavailable(
            "a shard reported a duplicate key for an unknown write".to_owned(),
        ),
    }
}
