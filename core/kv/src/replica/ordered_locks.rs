//! Locks keys at a leader in the order of a request. See `docs/decisions/1301-one-rule-for-locks.md`.
//!
//! # Invariants
//!
//! * A request waits only for its first key. It ends before any other key that is busy.
//! * A key without [`LockAnswer::Locked`] keeps the mode that the transaction had before the request.

use super::error::ReplicaError;
use super::lock::Acquired;
use super::read::stored;
use super::replica::Replica;
use super::request::{
    GetBody, LockAnswer, LockBody, LockMode, LockTarget, LockToken, ShardResponse, Wait,
};
use super::reservation::ReadTarget;
use super::spill::NewestOrPending;
use crate::knob;
use crate::mvcc::read::family_of;
use crate::mvcc::version::is_tombstone;
use crate::storage::port::Version;
use crate::storage::provisional::BatchReader;
use shardforge_base::id::TxnId;
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

/// The state of a key after the lock table was asked, and before its newest version is read.
enum Claim {
    /// The lock was free.
    Free(LockToken),
    /// The request has waited for the lock. If it is for a row, the snapshot has that row.
    Awaited(LockToken),
    /// The key is busy, but needs no lock.
    Answered(LockAnswer),
}

fn is_live(version: Option<&Version>) -> bool {
    version.is_some_and(|version| !is_tombstone(&version.value))
}

impl Replica {
    /// Returns an answer for each of the first keys, and for at least one.
    pub(super) async fn lock_in_order(
        &self,
        term: u64,
        body: &LockBody,
    ) -> Result<Vec<LockAnswer>, ReplicaError> {
        let GetBody { txn, ref keys, at, wait, .. } = body.read;
        self.check_fence(body.read.index_ref)?;
        if let (LockTarget::Vacancy, Some(key)) = (body.target, keys.first()) {
            self.find_last_key(term, family_of(body.read.index_ref.index), key).await?;
        }
        self.await_reserved_keys(term, &body.read).await?;
        // Each repetition follows the end of a spilled transaction.
        loop {
            let claims = self.claim_keys(term, body).await?;
            let keys = &keys[..claims.len()];
            self.confirm(term).await?;
            self.leader.borrow_mut().tscache.raise_keys(keys.iter(), at, txn.id);
            self.wait_for_keys(term, keys, Timestamp::MAX).await?;
            let (answers, blocker) = self.answer_claims(term, body, claims).await?;
            self.check_age(at)?;

            // Give back the locks that are not needed, and those behind the last answer.
            let is_kept = |at: usize| matches!(answers.get(at), Some(LockAnswer::Locked(..)));
            let surplus = (0..keys.len()).filter(|at| !is_kept(*at));
            let (surplus, modes): (Vec<_>, Vec<_>) =
                surplus.map(|at| (keys[at].clone(), body.held_mode(at))).unzip();
            if !surplus.is_empty() {
                self.leader.borrow_mut().locks.restore(txn.id, &surplus, &modes);
            }
            match blocker.filter(|_| answers.is_empty()) {
                Some(owner) => Box::pin(self.await_spill(term, txn, owner, wait)).await?,
                None => return Ok(answers),
            }
        }
    }

    /// Answers [`LockAnswer::Busy`] for the busy keys at the start, and locks up to `count` keys behind them without a wait.
    pub(super) async fn lock_after_busy(
        &self,
        term: u64,
        body: &LockBody,
        count: u16,
    ) -> Result<Vec<LockAnswer>, ReplicaError> {
        let mut answers = Vec::new();
        for first in 0..body.read.keys.len() {
            if let Some(locked) = self.lock_unless_busy(term, body, first, count).await? {
                answers.extend(locked);
                break;
            }
            answers.push(LockAnswer::Busy);
        }
        Ok(answers)
    }

    /// Locks up to `count` keys from a position without a wait. Returns `None` if the first of them is busy.
    async fn lock_unless_busy(
        &self,
        term: u64,
        body: &LockBody,
        first: usize,
        count: u16,
    ) -> Result<Option<Vec<LockAnswer>>, ReplicaError> {
        if 0 < count {
            return match self.lock_in_order(term, &body.part(first, count.into())).await {
                Err(ReplicaError::LockTimeout) => Ok(None),
                answers => answers.map(Some),
            };
        }
        // The holder of an intent may have been acknowledged. Only a request for the lock waits for its release.
        let key = &body.read.keys[first];
        let is_held = || {
            !self.leader.borrow().locks.admits(body.read.txn.id, key, body.read.lock)
                && self.intent(|all| all.on([key].into_iter(), Timestamp::MAX)).is_none()
        };
        let is_busy = is_held() && self.answer_for_busy(term, body, key, false).await?.is_none();
        Ok((!is_busy).then(Vec::new))
    }

    /// As [`Self::lock_in_order`] for one cached row that has not changed, and is free or needs no wait. Returns `None` in all other cases.
    pub(super) fn try_lock_in_order(
        &self,
        term: u64,
        body: &LockBody,
    ) -> Option<Result<ShardResponse, ReplicaError>> {
        let ([key], None) = (body.read.keys.as_slice(), body.after_busy) else { return None };
        let version = self.cached_for(&body.read, key)?;
        let is_plain = match body.target {
            LockTarget::Key => true,
            LockTarget::Vacancy => !is_live(version.as_ref()),
            LockTarget::Row { .. } => {
                is_live(version.as_ref().filter(|version| version.timestamp <= body.read.at))
            }
        };
        if !is_plain || self.check_fence(body.read.index_ref).is_err() {
            return None;
        }
        // The lock table reports a deadlock only once, so an error must not be dropped.
        let response = match self.try_claim(body, 0) {
            Ok(Some(token)) if token.term == term => {
                Ok(ShardResponse::Locks(vec![LockAnswer::Locked(version.map(stored), token)]))
            }
            Ok(None)
                if body.read.wait == Wait::No && matches!(body.target, LockTarget::Row { .. }) =>
            {
                Err(ReplicaError::LockTimeout)
            }
            Ok(_) => return None,
            Err(error) => return Some(Err(error)),
        };
        self.leader.borrow_mut().tscache.raise(key, body.read.at, Some(body.read.txn.id));
        Some(response)
    }

    /// Takes the lock of the key at a position, if it is free.
    fn try_claim(&self, body: &LockBody, at: usize) -> Result<Option<LockToken>, ReplicaError> {
        let GetBody { txn, ref keys, lock, .. } = body.read;
        let locks = &mut self.leader.borrow_mut().locks;
        // An insert does not write a key whose row its own query has locked.
        let only_reads = match body.held_mode(at).covers(LockMode::NoKeyExclusive) {
            true => {
                (body.target.only_reads() || body.target == LockTarget::Vacancy)
                    && locks.writer_of(&keys[at]) != Some(txn.id)
            }
            false => body.target.only_reads(),
        };
        match locks.acquire(txn, &keys[at], lock, false, self.ports.clock.now().mono) {
            Ok(Acquired::Granted(token)) => {
                if only_reads {
                    locks.mark_reader(txn.id, &keys[at]);
                }
                Ok(Some(token))
            }
            Ok(Acquired::Queued(_)) | Err(ReplicaError::LockTimeout) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Takes the locks of the first keys.
    async fn claim_keys(&self, term: u64, body: &LockBody) -> Result<Vec<Claim>, ReplicaError> {
        let mut claims = Vec::with_capacity(body.read.keys.len());
        let GetBody { txn, ref keys, wait, .. } = body.read;
        // An insert waits for one writer of its key, and not for other holders or for the waiters.
        let is_written =
            |key| self.leader.borrow().locks.writer_of(key).is_some_and(|writer| writer != txn.id);
        let has_waited = body.target == LockTarget::Vacancy
            && wait != Wait::No
            && keys.first().is_some_and(is_written);
        if has_waited {
            // The writer must commit after the snapshot.
            self.leader.borrow_mut().tscache.raise(&keys[0], body.read.at, Some(txn.id));
            Box::pin(self.lock_key(term, txn, &keys[0], LockMode::AfterWriters, wait)).await?;
        }
        for (at, key) in keys.iter().enumerate() {
            if let Some(token) = self.try_claim(body, at)? {
                claims.push(Claim::Free(token));
                continue;
            }
            if let Some(answer) =
                Box::pin(self.answer_for_busy(term, body, key, has_waited && at == 0)).await?
            {
                // An earlier slice of this wait may have joined the queue.
                self.leader.borrow_mut().locks.stop_waiting(body.read.txn.id);
                claims.push(Claim::Answered(answer));
            } else if claims.is_empty() {
                claims.push(Claim::Awaited(Box::pin(self.await_first(term, body)).await?));
            } else {
                break;
            }
        }
        Ok(claims)
    }

    /// Waits for the lock of the first key, as long as the request allows.
    async fn await_first(&self, term: u64, body: &LockBody) -> Result<LockToken, ReplicaError> {
        let GetBody { txn, ref keys, lock, wait, .. } = body.read;
        if wait == Wait::No {
            // A commit in several shards is acknowledged before its locks are released. They must not refuse its client.
            while let Some(settled) = self.intent(|all| all.on(keys[..1].iter(), Timestamp::MAX)) {
                settled.wait().await;
                self.still(term)?;
            }
        }
        let token = self.lock_key(term, txn, &keys[0], lock, wait).await?;
        if body.target.only_reads() && !body.held_mode(0).covers(LockMode::NoKeyExclusive) {
            self.leader.borrow_mut().locks.mark_reader(txn.id, &keys[0]);
        }
        Ok(token)
    }

    /// Returns the answer for a key that another transaction has locked, unless it depends on that transaction.
    /// With `has_waited`, that transaction has locked the key after the request arrived.
    async fn answer_for_busy(
        &self,
        term: u64,
        body: &LockBody,
        key: &Key,
        has_waited: bool,
    ) -> Result<Option<LockAnswer>, ReplicaError> {
        let read = &body.read;
        let keys = std::slice::from_ref(key);
        let writer = || self.leader.borrow().locks.writer_of(key);
        let is_written = || !has_waited && writer().is_some_and(|writer| writer != read.txn.id);
        if body.target == LockTarget::Key || body.target == LockTarget::Vacancy && is_written() {
            return Ok(None);
        }
        // This read makes the holder commit after the snapshot.
        if body.target != LockTarget::Vacancy
            && !is_live(self.read_key(term, read, key, read.at).await?.as_ref())
        {
            return Ok(Some(LockAnswer::Unlocked(None)));
        }
        let Some((Some(newest), None)) = self.newest_or_owners(term, read, keys).await?.pop()
        else {
            return Ok(None);
        };
        if body.target != LockTarget::Vacancy && newest.timestamp <= read.at {
            return Ok(None);
        }

        // The newest version may be an intent. A read at its timestamp waits for the outcome.
        let settled = self.read_key(term, read, key, newest.timestamp.max(read.at)).await?;
        if settled.is_none_or(|settled| settled.value != newest.value) {
            return Ok(None);
        }
        if body.target == LockTarget::Vacancy {
            let is_taken = is_live(Some(&newest)) && !is_written();
            return Ok(is_taken.then(|| LockAnswer::Unlocked(Some(stored(newest)))));
        }
        self.answer_for_changed(term, body, key, &newest).await
    }

    /// Returns the answer for a row of the snapshot whose key has a later version, unless the row is to be locked.
    async fn answer_for_changed(
        &self,
        term: u64,
        body: &LockBody,
        key: &Key,
        newest: &Version,
    ) -> Result<Option<LockAnswer>, ReplicaError> {
        let is_fixed = matches!(body.target, LockTarget::Row { is_fixed: true, .. });
        let end = self.end_of_row(term, body, key, newest).await?;
        Ok(end.or(is_fixed.then_some(LockAnswer::Outdated)))
    }

    /// Reads the newest versions of the claimed keys, and returns the answers. They end before a key that a spilled
    /// transaction has written, which is the second value. They also end after a row that has moved.
    async fn answer_claims(
        &self,
        term: u64,
        body: &LockBody,
        claims: Vec<Claim>,
    ) -> Result<(Vec<LockAnswer>, Option<TxnId>), ReplicaError> {
        let read = &body.read;
        let versions = self.newest_or_owners(term, read, &read.keys[..claims.len()]).await?;
        let mut answers = Vec::with_capacity(claims.len());
        let mut bytes = 0;
        for ((claim, (newest, owner)), key) in claims.into_iter().zip(versions).zip(&read.keys) {
            let is_row = matches!(body.target, LockTarget::Row { .. });
            let later = newest.as_ref().filter(|newest| is_row && read.at < newest.timestamp);
            let is_unsure = is_row && (owner.is_some() || later.is_some());
            bytes += newest.as_ref().map_or(0, |newest| newest.value.len());
            if knob::scan_bytes_max() < bytes && !answers.is_empty() {
                break;
            }
            let answer = match claim {
                Claim::Answered(answer) => answer,
                Claim::Free(_)
                    if is_unsure
                        && !is_live(
                            Box::pin(self.read_key(term, read, key, read.at)).await?.as_ref(),
                        ) =>
                {
                    LockAnswer::Unlocked(None)
                }
                _ if owner.is_some() => return Ok((answers, owner)),
                _ if let Some(later) = later
                    && let Some(answer) =
                        Box::pin(self.answer_for_changed(term, body, key, later)).await? =>
                {
                    answer
                }
                Claim::Free(token) | Claim::Awaited(token) => {
                    match (body.target, is_live(newest.as_ref())) {
                        (LockTarget::Row { .. }, false) => LockAnswer::Unlocked(None),
                        (LockTarget::Vacancy, true) => LockAnswer::Unlocked(newest.map(stored)),
                        _ => LockAnswer::Locked(newest.map(stored), token),
                    }
                }
            };
            let is_last = answer.is_last();
            answers.push(answer);
            if is_last {
                break;
            }
        }
        Ok((answers, None))
    }

    /// Returns the newest version of each key, and the spilled or prepared transaction for which its lock must wait.
    async fn newest_or_owners(
        &self,
        term: u64,
        body: &GetBody,
        keys: &[Key],
    ) -> Result<Vec<NewestOrPending>, ReplicaError> {
        // Between two reads of the store a batch may be applied, so only a single read can omit the states.
        let mut all = if self.are_spilled(keys, body.at) || knob::keys_read_max() < keys.len() {
            let reader = BatchReader { txn: body.txn.id, last_batch: body.last_batch };
            Box::pin(self.newest_filtered(term, keys, reader, body.at)).await?
        } else {
            let family = family_of(body.index_ref.index);
            let versions = self.newest_of_keys(term, family, keys, Timestamp::MAX).await?;
            versions.into_iter().map(|version| (version, None)).collect()
        };
        for (key, (_, owner)) in keys.iter().zip(&mut all) {
            *owner = owner
                .or_else(|| self.guard_of(body.txn.id, [key].into_iter(), LockMode::KeyShared));
        }
        Ok(all)
    }

    /// Reads one key at a timestamp, as a request without a lock does.
    async fn read_key(
        &self,
        term: u64,
        body: &GetBody,
        key: &Key,
        at: Timestamp,
    ) -> Result<Option<Version>, ReplicaError> {
        let reader = BatchReader { txn: body.txn.id, last_batch: body.last_batch };
        let keys = std::slice::from_ref(key);
        let found = self.read_keys(term, body.index_ref, keys, at, reader).await?.pop().flatten();
        Ok(found.map(|found| Version { timestamp: found.at, value: found.value }))
    }

    /// Lets a request for KEY SHARE wait for pushed writers. Stronger locks exclude them, so the lock table orders both.
    pub(super) async fn await_reserved_keys(
        &self,
        term: u64,
        body: &GetBody,
    ) -> Result<(), ReplicaError> {
        let target = ReadTarget::Keys(&body.keys);
        if body.lock == LockMode::KeyShared && self.is_reserved(target, body.at, body.txn.id) {
            Box::pin(self.await_reservations(term, target, body.at, body.txn.id)).await?;
        }
        Ok(())
    }
}
