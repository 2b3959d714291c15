//! Commits at a leader: all writes of a transaction in this shard, in one log entry.
//!
//! A commit takes these steps, in this order:
//!
//! * wait for locks of other transactions, then take the latches of all keys,
//! * read the newest versions of the keys,
//! * find out whether an earlier attempt of this commit has succeeded,
//! * check the versions that the transaction has seen, and find the lowest allowed timestamp,
//! * if that is the requested one, propose the log entry.
//!
//! If the transaction has several parts, the entry only prepares one of them: its versions are intents until the
//! outcome is known (module `recover`). A leader that does not prepare it makes sure that no later leader does at this
//! timestamp.
//!
//! No other task runs between the check of the timestamp cache and the proposal.

use super::command::{Part, VersionWrite};
use super::error::ReplicaError;
use super::latch::LatchGuard;
use super::proposer::Tail;
use super::read::newest_of;
use super::replica::Replica;
use super::request::{
    CommitBody, CommitOutcome, Expect, IngestBody, LockMode, ResolveBody, ShardResponse,
    ShardWrite, Wait,
};
use super::row_cache::NewestVersion;
use super::spill::Marker;
use crate::knob;
use crate::mvcc::load;
use crate::mvcc::read::{expect_versions, family_of, versions_at};
use crate::mvcc::version::{self, RowSuccession, VersionHeader};
use crate::step::event::Event;
use crate::storage::port::Family;
use crate::storage::provisional::{BatchReader, OWN_VERSION};
use shardforge_base::id::{IndexId, SYSTEM_SHARD, TxnId};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;

/// Returns the version of a write. A key without versions has no row that the write could replace.
fn version_write(write: &ShardWrite, has_versions: bool) -> VersionWrite {
    let ShardWrite { index_ref, hash, ref key, ref row, ref succession, .. } = *write;
    let header = VersionHeader { tombstone: row.is_none(), schema: index_ref.version, hash };
    let succession = if has_versions { succession } else { &RowSuccession::Same };
    let value = version::encode_after(succession, header, row.as_deref().unwrap_or_default());
    VersionWrite { index: index_ref.index != IndexId(0), key: key.clone(), value }
}

/// Checks the number of a request's writes, and the lengths of their keys and rows.
pub(super) fn check_sizes(body: &CommitBody) -> Result<(), ReplicaError> {
    if body.writes.is_empty() || limit::TXN_WRITES_MAX < body.writes.len() {
        return Err(ReplicaError::Refused("a commit without writes, or with too many".to_owned()));
    }
    let fits = |write: &ShardWrite| {
        load::fits(&write.key.0, write.row.as_ref().map_or(0, bytes::Bytes::len))
    };
    match body.writes.iter().all(fits) {
        true => Ok(()),
        false => Err(ReplicaError::Limit("bytes of a key or a row".to_owned())),
    }
}

/// Returns the versions of writes. `newest` begins with the newest version of each of their keys, unless it is not required.
pub(super) fn written(writes: &[ShardWrite], newest: &[NewestVersion]) -> Vec<VersionWrite> {
    let version = |(write, newest): (&ShardWrite, &NewestVersion)| {
        version_write(write, newest.at.is_some() || write.expect == Expect::Any)
    };
    writes.iter().zip(newest).map(version).collect()
}

/// Whether a commit's write has no requirement for the state of its key.
fn has_no_requirement(body: &CommitBody, at: usize) -> bool {
    body.writes.get(at).is_some_and(|write| write.expect == Expect::Any)
}

/// Returns the written keys of a commit, followed by those that were only locked.
fn places_and_keys(body: &CommitBody) -> Vec<(IndexRef, &Key)> {
    let written = body.writes.iter().map(|write| (write.index_ref, &write.key));
    written.chain(body.locked.iter().map(|locked| (locked.index_ref, &locked.key))).collect()
}

/// An intent on one of the keys that a commit writes.
enum Met {
    /// There is none.
    Nothing,
    /// This transaction is already prepared at this timestamp.
    Itself,
    /// Another transaction has one at this later timestamp.
    Later(Timestamp),
    /// There is one to wait for.
    Earlier(Event),
}

impl Replica {
    pub(super) async fn commit(&self, body: &CommitBody) -> Result<ShardResponse, ReplicaError> {
        check_sizes(body)?;

        // The commit of a spilled transaction writes a marker. All its marker keys are latched too.
        let spilled = Marker::of(&body.writes[0].key).map(|(txn, _)| txn);
        let markers = spilled.map_or_else(Vec::new, |txn| Marker::keys(txn).to_vec());
        let keys = || markers.iter().chain(body.writes.iter().map(|write| &write.key));
        loop {
            let term = self.enter().await?;
            for write in &body.writes {
                self.check_fence(write.index_ref)?;
            }
            // Wait for conflicting locks, then latch the keys. After a wait for a latch or an intent, start again.
            self.wait_for_locks(term, body).await?;
            let latch = match self.latches.try_acquire(keys().cloned().collect()) {
                Ok(latch) => latch,
                Err(event) => {
                    event.wait().await;
                    continue;
                }
            };
            match self.check_intents(body, keys()) {
                Met::Nothing => {}
                Met::Itself => return Ok(ShardResponse::Commit(CommitOutcome::Done(body.at))),
                Met::Later(at) => {
                    return self.refuse(term, body, CommitOutcome::Pushed(at.next())).await;
                }
                Met::Earlier(settled) => {
                    crate::mark!(IntentMet, self.shard(), body.txn.id.node);
                    drop(latch);
                    settled.wait().await;
                    continue;
                }
            }
            // Read the newest versions. A repeated request gets the outcome of the attempt that has succeeded.
            let (newest, pending) = self.newest_versions(term, body, false).await?;
            if let Some(at) = self.committed_before(term, body, newest[0]).await? {
                crate::mark!(CommitRepeated, self.shard(), body.txn.id.node);
                return Ok(ShardResponse::Commit(CommitOutcome::Done(at)));
            }
            self.still(term)?;
            // If another spilled transaction has written one of the keys, wait for it without the latch.
            if let Some(owner) = pending {
                drop(latch);
                Box::pin(self.await_spill(term, body.txn, owner, body.wait)).await?;
                continue;
            }
            if let Some(recalled) = self.recall_for(body, spilled) {
                drop(latch);
                recalled.wait().await;
                continue;
            }
            // Validate the commit and propose it. The latch excludes other writers meanwhile.
            if let Some(txn) = spilled {
                crate::mark!(MarkerChecked, self.shard(), txn.node);
                self.leader.borrow_mut().tscache.reservations.release(txn);
                self.push_past_copies(txn);
                if let Some(outcome) = self.check_marker(txn, body.txn.id, body.at)? {
                    return self.refuse(term, body, outcome).await;
                }
            }
            if let Some(outcome) = self.check_conflicts(body, &newest)? {
                return self.refuse(term, body, outcome).await;
            }
            return self.propose_commit(term, body, &newest, latch).await;
        }
    }

    async fn propose_commit(
        &self,
        term: u64,
        body: &CommitBody,
        newest: &[NewestVersion],
        latch: LatchGuard,
    ) -> Result<ShardResponse, ReplicaError> {
        self.leader.borrow_mut().commits.add(body.writes.iter().map(|write| write.hash));
        self.protect_locked(body);
        latch.decide(body.at);
        self.note_catalog_change(body);
        let txn = body.txn.id;
        let at = body.at;
        let client = body.client;
        let writes = written(&body.writes, newest);
        if body.participants.is_empty() {
            self.leader.borrow_mut().tscache.reservations.release(txn);
            let part = Part::Commit { txn, at, writes, client };
            crate::mark!(CommitProposed, self.shard(), txn.node);
            self.propose(term, part, Tail::new(latch, txn)).await?;
            crate::mark!(CommitApplied, self.shard(), txn.node);
        } else {
            if body.is_repeated {
                // Another part may be pushed again.
                self.reserve_writes(body, at.next());
            }
            let participants = body.participants.clone();
            let part = Part::Prepare { txn, at, piece: body.piece, writes, participants };
            crate::mark!(PrepareProposed, self.shard(), txn.node);
            self.propose(term, part, Tail::preparing(latch)).await?;
            crate::mark!(PrepareApplied, self.shard(), txn.node);
        }
        Ok(ShardResponse::Commit(CommitOutcome::Done(at)))
    }

    /// Returns whether the written keys have intents. A commit in one shard waits for them. A transaction that may have
    /// intents in other shards waits only for earlier ones, so that transactions never wait for each other in a circle.
    fn check_intents<'a>(&self, body: &CommitBody, keys: impl Iterator<Item = &'a Key>) -> Met {
        let met = self.ports.machine.with_intents(|intents| intents.on(keys, Timestamp::MAX));
        let is_several = !body.participants.is_empty();
        match met {
            None => Met::Nothing,
            Some((at, _)) if is_several && at == body.at => Met::Itself,
            Some((at, _)) if is_several && body.at < at => Met::Later(at),
            Some((_, settled)) => Met::Earlier(settled),
        }
    }

    /// Returns the outcome of a commit that is not proposed.
    async fn refuse(
        &self,
        term: u64,
        body: &CommitBody,
        mut outcome: CommitOutcome,
    ) -> Result<ShardResponse, ReplicaError> {
        crate::mark!(CommitRefused, self.shard(), body.txn.id.node);
        if !body.participants.is_empty() {
            // No copy of the request can prepare the transaction at this timestamp any more.
            let after = body.at.next();
            self.leader.borrow_mut().tscache.raise(&body.writes[0].key, after, None);
            if let CommitOutcome::Pushed(floor) = &mut outcome {
                *floor = after.next().max(*floor);
            }
        }
        if let CommitOutcome::Pushed(floor) = outcome {
            self.reserve_writes(body, floor);
        }
        // A deposed leader must not refuse a commit, because its data may be old.
        self.confirm(term).await?;
        Ok(ShardResponse::Commit(outcome))
    }

    /// If other transactions hold locks on the written keys, waits and takes the locks itself. They are released with
    /// the commit or by the coordinator.
    pub(super) async fn wait_for_locks(
        &self,
        term: u64,
        body: &CommitBody,
    ) -> Result<(), ReplicaError> {
        let held = {
            let leader = self.leader.borrow();
            let held = |w: &&ShardWrite| leader.locks.is_held_by_other(&w.key, body.txn.id);
            !leader.locks.is_empty() && body.writes.iter().any(|w| held(&w))
        };
        if held {
            let keys: Vec<Key> = {
                let leader = self.leader.borrow();
                let mode_of = |write: &ShardWrite| leader.locks.mode_of(body.txn.id, &write.key);
                let is_locked = |w: &&ShardWrite| mode_of(w).covers(LockMode::NoKeyExclusive);
                let others = body.writes.iter().filter(|write| !is_locked(write));
                others.map(|write| write.key.clone()).collect()
            };
            if keys.is_empty() {
                return Ok(());
            }
            // The holder of a lock may be one of the readers that wait.
            self.leader.borrow_mut().tscache.reservations.release(body.txn.id);
            // The request must not leave the locks of the keys before the busy one.
            if body.wait == Wait::No {
                return Err(ReplicaError::LockTimeout);
            }
            self.lock_keys(term, body.txn, &keys, LockMode::Exclusive, body.wait).await?;
        }
        Ok(())
    }

    /// Returns the newest versions of the written keys, followed by those of the keys that were only locked. The second
    /// value is a spilled transaction for which the writes must wait. `is_batch` is set if they are spilled themselves.
    pub(super) async fn newest_versions(
        &self,
        term: u64,
        body: &CommitBody,
        is_batch: bool,
    ) -> Result<(Vec<NewestVersion>, Option<TxnId>), ReplicaError> {
        let written = body.writes.iter().map(|write| &write.key);
        let mut keys = written.clone().chain(body.locked.iter().map(|locked| &locked.key));
        let (newest, pending) =
            match is_batch || keys.any(|key| self.is_spilled(key, body.txn.start)) {
                true => Box::pin(self.newest_or_pending(term, body)).await?,
                false => (self.newest_committed(term, body).await?, None),
            };
        Ok((
            newest,
            pending.or_else(|| self.guard_of(body.txn.id, written, LockMode::NoKeyExclusive)),
        ))
    }

    /// As [`Self::newest_versions`], for tables with provisional versions.
    async fn newest_or_pending(
        &self,
        term: u64,
        body: &CommitBody,
    ) -> Result<(Vec<NewestVersion>, Option<TxnId>), ReplicaError> {
        let all = places_and_keys(body);
        let mut found = vec![NewestVersion::default(); all.len()];
        let mut pending = None;
        for family in [Family::Data, Family::Index] {
            // A row without a requirement has a generated key, or replaces a version of the same transaction.
            let is_needed = |at: &usize| {
                family_of(all[*at].0.index) == family
                    && (family == Family::Index || *at == 0 || !has_no_requirement(body, *at))
            };
            let needed: Vec<usize> = (0..all.len()).filter(is_needed).collect();
            let keys: Vec<Key> = needed.iter().map(|at| all[*at].1.clone()).collect();
            let versions = self
                .newest_filtered(term, &keys, BatchReader::of(body.txn.id), Timestamp::ZERO)
                .await?;
            for (at, (version, owner)) in needed.into_iter().zip(versions) {
                found[at] = newest_of(version.as_ref());
                pending = pending.or(owner.filter(|_| at < body.writes.len()));
            }
        }
        Ok((found, pending))
    }

    /// As [`Self::newest_versions`], for tables without provisional versions. Uses the row cache.
    async fn newest_committed(
        &self,
        term: u64,
        body: &CommitBody,
    ) -> Result<Vec<NewestVersion>, ReplicaError> {
        let all = places_and_keys(body);
        let mut found = vec![NewestVersion::default(); all.len()];
        for family in [Family::Data, Family::Index] {
            let mut missing = Vec::new();
            let mut keys = Vec::new();
            let stamp = {
                let cache = self.ports.machine.newest().borrow();
                for (at, (index_ref, key)) in all.iter().enumerate() {
                    if family_of(index_ref.index) != family {
                        continue;
                    }
                    match cache.get(key) {
                        Some(known) => found[at] = known,
                        // No version is needed for a write without requirement. The first write is an exception,
                        // because `committed_before` searches its key for earlier attempts.
                        None if 0 < at && has_no_requirement(body, at) => {}
                        None => {
                            missing.push(at);
                            keys.push((*key).clone());
                        }
                    }
                }
                cache.stamp()
            };
            if missing.is_empty() {
                continue;
            }
            let mut versions = Vec::with_capacity(keys.len());
            for keys in keys.chunks(knob::keys_read_max()) {
                let request = versions_at(family, keys, Timestamp::MAX);
                let reply = self.read_store(request).await?;
                self.still(term)?;
                versions.extend(expect_versions(reply, keys.len()));
            }
            let mut cache = self.ports.machine.newest().borrow_mut();
            for ((at, key), version) in missing.into_iter().zip(&keys).zip(&versions) {
                found[at] = newest_of(version.as_ref());
                // A key that was only locked has no latch, so a batch may have been applied meanwhile.
                if !self.is_spilled(key, body.txn.start) {
                    cache.found(stamp, key, version.as_ref());
                }
            }
        }
        Ok(found)
    }

    /// Returns the commit timestamp if this or an earlier attempt of the commit has succeeded already.
    async fn committed_before(
        &self,
        term: u64,
        body: &CommitBody,
        first: NewestVersion,
    ) -> Result<Option<Timestamp>, ReplicaError> {
        let all = body.tried.iter().copied().chain([body.at]);
        let oldest = all.clone().min().unwrap_or(body.at);
        // An attempt would have left its version, or a later one. Both may have been removed if the row was deleted.
        let is_removed = || oldest <= self.ports.machine.threshold();
        match first.at {
            Some(newest) if newest < oldest => return Ok(None),
            None if !is_removed() => return Ok(None),
            Some(_) | None => {}
        }
        let first = &body.writes[0];
        let found = self.committed_at(term, first.index_ref, &first.key, all).await?;
        if found.is_none() && is_removed() { Err(ReplicaError::Unknown) } else { Ok(found) }
    }

    /// Returns the first of the `tried` timestamps at which the key has a version.
    async fn committed_at(
        &self,
        term: u64,
        index_ref: IndexRef,
        key: &Key,
        tried: impl Iterator<Item = Timestamp>,
    ) -> Result<Option<Timestamp>, ReplicaError> {
        for at in tried {
            let request = versions_at(family_of(index_ref.index), std::slice::from_ref(key), at);
            let reply = self.pinned(term, request).await?;
            let version = expect_versions(reply, 1).pop().flatten();
            if version.is_some_and(|version| version.timestamp == at) {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Checks that the keys have the state that the transaction has seen. Returns the outcome to report if one has not.
    pub(super) fn check_expectations(
        &self,
        body: &CommitBody,
        newest: &[NewestVersion],
    ) -> Result<Option<CommitOutcome>, ReplicaError> {
        let leader = self.leader.borrow();
        if body.txn.start <= leader.closed && leader.closed != Timestamp::ZERO {
            return Err(ReplicaError::TooOld);
        }
        let txn = body.txn.id;
        for (number, (write, newest)) in (0u32..).zip(body.writes.iter().zip(newest)) {
            // A fence may have been placed since the first check.
            self.check_fence(write.index_ref)?;
            match write.expect {
                Expect::NotLive if newest.live => {
                    return Ok(Some(CommitOutcome::Duplicate(number)));
                }
                Expect::Seen(seen) if !self.is_seen(*newest, seen) => {
                    return Ok(Some(CommitOutcome::Changed(number)));
                }
                Expect::NotLive | Expect::Seen(_) | Expect::Any => {}
            }
        }
        for (locked, newest) in body.locked.iter().zip(&newest[body.writes.len()..]) {
            let lost = newest.at != Some(OWN_VERSION)
                && !leader.locks.holds(txn, &locked.key, locked.token);
            let taken = || {
                leader.locks.is_held_by_other(&locked.key, txn)
                    || self.latched([&locked.key], Timestamp::MAX).is_some()
                    || self.guard_of(txn, [&locked.key].into_iter(), LockMode::Exclusive).is_some()
            };
            let same = || self.is_seen(*newest, locked.seen);
            if lost && (taken() || !same()) {
                crate::mark!(LostLockFound, self.shard(), txn.node);
                let number = u32::try_from(body.writes.len()).unwrap_or(u32::MAX);
                return Ok(Some(CommitOutcome::Changed(number)));
            }
        }
        Ok(None)
    }

    /// Checks whether the commit can be proposed at its timestamp. Returns the outcome to report if it cannot.
    fn check_conflicts(
        &self,
        body: &CommitBody,
        newest: &[NewestVersion],
    ) -> Result<Option<CommitOutcome>, ReplicaError> {
        if let Some(outcome) = self.check_expectations(body, newest)? {
            return Ok(Some(outcome));
        }
        let leader = self.leader.borrow();
        let txn = body.txn.id;
        let at = body.at;
        let mut floor = at.max(leader.commit_floor());
        for (write, newest) in body.writes.iter().zip(newest) {
            let read = leader.tscache.newest_read(&write.key, txn);
            if at <= read {
                floor = floor.max(read.next());
            }
            if let Some(newest) = newest.at.filter(|newest| at <= *newest) {
                floor = floor.max(newest.next());
            }
        }
        if body.catalog {
            // All timestamps granted with the old catalog version must be below the change.
            match &leader.oracle {
                Some(oracle) if oracle.last() == at => {}
                Some(oracle) => floor = floor.max(oracle.last().next()),
                None => {
                    return Err(ReplicaError::Refused(
                        "only the system shard can change the catalog".to_owned(),
                    ));
                }
            }
        }
        Ok((at < floor).then_some(CommitOutcome::Pushed(floor)))
    }

    /// Makes later commits that write the locked keys take timestamps above this commit's.
    fn protect_locked(&self, body: &CommitBody) {
        let mut leader = self.leader.borrow_mut();
        for locked in &body.locked {
            leader.tscache.raise(&locked.key, body.at, Some(body.txn.id));
        }
    }

    fn note_catalog_change(&self, body: &CommitBody) {
        if !body.catalog {
            return;
        }
        let mut leader = self.leader.borrow_mut();
        crate::invariant!(
            leader.catalog_leases.are_over_but(body.txn.id.node, self.ports.clock.now().mono),
            "the catalog changes during a lease"
        );
        leader.catalog_changes += 1;
        crate::mark!(CatalogProposed, self.shard(), body.txn.id.node);
        leader.catalog_writes.add(body);
        if let Some(oracle) = &mut leader.oracle {
            oracle.release(body.txn.id);
        }
        if let Some(event) = leader.hold_over.take() {
            event.set();
        }
    }

    pub(super) async fn resolve(&self, body: &ResolveBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        self.confirm(term).await?;
        let last = body.tried.iter().max().copied().unwrap_or_default();
        // From now on no transaction, including this one, can write the key at one of these timestamps.
        self.leader.borrow_mut().tscache.raise(&body.key, last.next(), None);
        crate::mark!(OutcomeAsked, self.shard(), body.txn.node);
        while let Some(event) = self.latches.decided([&body.key].into_iter(), last) {
            crate::mark!(OutcomeAwaited, self.shard(), body.txn.node);
            event.wait().await;
            self.still(term)?;
        }
        let tried = body.tried.iter().copied();
        let at = self.committed_at(term, body.index_ref, &body.key, tried).await?;
        if at.is_none() && !body.prepared {
            // The version of a successful attempt may have been removed.
            body.tried.iter().try_for_each(|tried| self.check_age(*tried))?;
        }
        Ok(ShardResponse::Resolved(at))
    }

    pub(super) async fn ingest(&self, body: &IngestBody) -> Result<ShardResponse, ReplicaError> {
        if self.shard() == SYSTEM_SHARD {
            return Err(ReplicaError::Refused(
                "system tables do not support bulk loads".to_owned(),
            ));
        }
        if let Err(error) = load::check(&body.rows, body.at) {
            return Err(ReplicaError::Refused(format!("invalid rows in a bulk load: {error}")));
        }
        self.throttle(body.rows.len()).await;
        let term = self.enter().await?;
        // Versions at or below the threshold could make a deleted row visible, because its tombstone may be removed.
        if body.at <= self.leader.borrow().closed {
            return Err(ReplicaError::TooOld);
        }
        let IngestBody { txn, at, index, remember, ref rows } = *body;
        let part = Part::Ingest { txn, at, index, remember, rows: rows.clone() };
        crate::mark!(FillProposed, self.shard(), txn.node);
        self.propose(term, part, Tail::default()).await?;
        Ok(ShardResponse::Done)
    }
}
