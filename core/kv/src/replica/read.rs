//! Reads, locks and refreshes at a leader.
//!
//! A read takes these steps, in this order:
//!
//! * wait for reservations, and prove the leadership,
//! * raise the timestamp cache,
//! * wait for latched commits with timestamps at or below the read's,
//! * read from the store, which fixes its state at once,
//! * prove the leadership again, because it may have ended in the meantime,
//! * check that no versions were removed which the read needs.

use super::error::ReplicaError;
use super::intent::Intents;
use super::lock::Acquired;
use super::place::PLACE_BYTES;
use super::range_cache::RowRef;
use super::replica::Replica;
use super::request::{
    GetBody, KeyRead, LockAnswer, LockBody, LockMode, LockTarget, LockToken, ScanBody,
    ShardResponse, SpanRead, StoredVersion, TxnRef, Wait,
};
use super::reservation::ReadTarget;
use super::row_cache::NewestVersion;
use crate::knob;
use crate::mvcc::read::{expect_rows, expect_versions, family_of, scan_at, versions_at};
use crate::mvcc::version::is_tombstone;
use crate::step::event::Event;
use crate::storage::port::{Family, ReadReply, ReadRequest, Version};
use crate::storage::provisional::BatchReader;
use bytes::Bytes;
use shardforge_base::border::PanicSite;
use shardforge_base::key::{Key, Span};
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;
use smallvec::SmallVec;

/// The result of a scan: live rows, and the rest of the span.
struct Piece {
    rows: Vec<(Key, StoredVersion)>,
    resume: Option<Span>,
}

/// The versions that a scan has found, possibly with tombstones, and the rest of the span.
pub(super) type ScannedVersions = (Vec<(Bytes, Version)>, Option<Span>);

pub(super) fn stored(version: Version) -> StoredVersion {
    StoredVersion { at: version.timestamp, value: version.value }
}

impl Replica {
    pub(super) async fn get(&self, body: &GetBody) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        if body.lock == LockMode::None {
            let reader = BatchReader { txn: body.txn.id, last_batch: body.last_batch };
            let versions =
                self.read_keys(term, body.index_ref, &body.keys, body.at, reader).await?;
            return Ok(ShardResponse::Versions { versions, tokens: Vec::new() });
        }
        self.check_fence(body.index_ref)?;
        let (versions, tokens) = self.lock_and_read(term, body, false).await?;
        Ok(ShardResponse::Versions { versions, tokens })
    }

    /// Reads a key at a leader on the same node and raises the timestamp cache. The inner `None` means that the key
    /// has no version. Returns `None` if it would have to wait or the version is not cached; use [`Self::serve`]
    /// then.
    pub fn try_read(&self, read: &KeyRead<'_>) -> Option<Option<StoredVersion>> {
        PanicSite::Replica.pass();
        self.certain_term(read.shard)?;
        self.check_age(read.at).ok()?;
        if self.config.row_cache_bytes == 0
            || self.latched([read.key], read.at).is_some()
            || self.is_reserved(ReadTarget::Key(read.key), read.at, read.reader.id)
            || self.is_spilled(read.key, read.at)
            || self.has_lost_writes(read.reader)
        {
            return None;
        }
        let version = self.ports.machine.newest().borrow().version(read.key, read.at)?;
        self.leader.borrow_mut().tscache.raise(read.key, read.at, Some(read.reader.id));
        Some(version.map(stored))
    }

    /// Scans a span at a leader on the same node, passes the rows to `visit` and raises the timestamp cache. The
    /// inner value is the rest of the span. Returns `None` if it would have to wait or the rows are not cached; use
    /// [`Self::serve`] then.
    pub fn try_scan(
        &self,
        read: &SpanRead<'_>,
        visit: &mut dyn FnMut(RowRef<'_>),
    ) -> Option<Option<Span>> {
        self.certain_term(read.shard)?;
        self.check_age(read.at).ok()?;
        let writer = self.latched_in(read.span, read.at);
        if writer.is_some()
            || self.is_reserved(ReadTarget::Span(read.span), read.at, read.reader.id)
            || self.is_spilled(&read.span.start, read.at)
            || self.has_lost_writes(read.reader)
        {
            return None;
        }
        let newest = self.ports.machine.newest().borrow();
        let piece = newest.ranges().scan(read.span, read.at, read.reverse, read.rows_max)?;
        let covered = read.span.scanned(piece.resume.as_ref(), read.reverse);
        self.leader.borrow_mut().tscache.raise_span(&covered, read.at, Some(read.reader.id));
        piece.rows().for_each(visit);
        Some(piece.resume)
    }

    /// Like [`Self::get`] for one key, for a leader with a valid lease. Returns `None` if it would have to wait.
    pub(super) fn try_get(
        &self,
        term: u64,
        body: &GetBody,
    ) -> Option<Result<ShardResponse, ReplicaError>> {
        let [key] = body.keys.as_slice() else { return None };
        let version = self.cached_for(body, key)?;
        let locking = body.lock != LockMode::None;
        let mut tokens = Vec::new();
        let mut leader = self.leader.borrow_mut();

        // Take the lock only if it is free now.
        if locking {
            self.check_fence(body.index_ref).ok()?;
            let now = self.ports.clock.now().mono;
            match leader.locks.acquire(body.txn, key, body.lock, false, now) {
                Ok(Acquired::Granted(token)) if token.term == term => tokens.push(token),
                Ok(_) | Err(ReplicaError::LockTimeout) => return None,
                // The lock table reports a deadlock only once, so the error must not be dropped.
                Err(error) => return Some(Err(error)),
            }
        }

        // Record the read, so that no other transaction commits the key below it.
        leader.tscache.raise(key, body.at, Some(body.txn.id));
        Some(Ok(ShardResponse::Versions { versions: vec![version.map(stored)], tokens }))
    }

    /// Returns the version of a request's key from the row cache. Returns `None` if it is not there, or if another write
    /// could make the request wait or fail.
    #[inline]
    pub(super) fn cached_for(&self, body: &GetBody, key: &Key) -> Option<Option<Version>> {
        self.check_age(body.at).ok()?;
        let locking = body.lock != LockMode::None;
        let at = if locking { Timestamp::MAX } else { body.at };
        if self.config.row_cache_bytes == 0
            || self.latched([key], at).is_some()
            || self.is_reserved(ReadTarget::Key(key), body.at, body.txn.id)
            || self.is_spilled(key, body.at)
            || self.has_lost_writes(body.txn)
            || (locking
                && self.guard_of(body.txn.id, [key].into_iter(), LockMode::Exclusive).is_some())
        {
            return None;
        }
        self.ports.machine.newest().borrow_mut().version_or_absence(key, at)
    }

    /// Searches the store for the last key of a key's table or index, unless that has been done.
    pub(super) async fn find_last_key(
        &self,
        term: u64,
        family: Family,
        key: &Key,
    ) -> Result<(), ReplicaError> {
        let cache = self.ports.machine.newest();
        let stamp = cache.borrow().ranges().stamp();
        let Some(place) = key.0.get(..PLACE_BYTES) else { return Ok(()) };
        if cache.borrow_mut().ranges_mut().last_keys.begin_search(place, stamp) {
            let all = Span::prefix(place.to_vec().into());
            let request = scan_at(family, all, Timestamp::MAX, true, 1);
            let (rows, rest, _) = expect_rows(Box::pin(self.pinned(term, request)).await?);
            let found =
                rows.first().map(|(last, _)| &last[..]).or(rest.as_ref().map(|rest| &*rest.end.0));
            cache.borrow_mut().ranges_mut().last_keys.end_search(place, stamp, found);
        }
        Ok(())
    }

    /// Returns the newest versions at or below `at`, and protects them in the timestamp cache.
    pub(super) async fn read_keys(
        &self,
        term: u64,
        index_ref: IndexRef,
        keys: &[Key],
        at: Timestamp,
        reader: BatchReader,
    ) -> Result<Vec<Option<StoredVersion>>, ReplicaError> {
        self.admit_read(term, ReadTarget::Keys(keys), at, reader.txn).await?;
        {
            let mut leader = self.leader.borrow_mut();
            for key in keys {
                leader.tscache.raise(key, at, Some(reader.txn));
            }
        }
        self.wait_for_keys(term, keys, at).await?;
        let family = family_of(index_ref.index);
        let mut versions = Vec::with_capacity(keys.len());
        for some in keys.chunks(knob::keys_read_max()) {
            versions.extend(
                self.versions_below(
                    term,
                    family,
                    some,
                    reader,
                    at,
                    keys.len() <= knob::cache_keys_max(),
                )
                .await?,
            );
        }
        self.check_age(at)?;
        Ok(versions.into_iter().map(|version| version.map(stored)).collect())
    }

    /// Returns the newest versions at or below `at` of as many keys as one read of the store takes. It reads only those that
    /// the cache lacks, and adds them with `fills_cache`.
    async fn versions_below(
        &self,
        term: u64,
        family: Family,
        keys: &[Key],
        reader: BatchReader,
        at: Timestamp,
        fills_cache: bool,
    ) -> Result<Vec<Option<Version>>, ReplicaError> {
        let is_spilled = self.are_spilled(keys, at);
        let cache = self.ports.machine.newest();
        let cached = |key| {
            (!is_spilled && 0 < self.config.row_cache_bytes)
                .then(|| cache.borrow().version(key, at))?
        };
        let known: Vec<_> = keys.iter().map(cached).collect();
        work::charge(keys.len() as u64);
        let missing: Vec<Key> = keys
            .iter()
            .zip(&known)
            .filter(|(_, known)| known.is_none())
            .map(|(key, _)| key.clone())
            .collect();
        let mut read = Vec::new();
        if let Some(first) = missing.first() {
            if fills_cache && !is_spilled {
                read = self.newest_of_keys(term, family, &missing, at).await?;
            }
            if read.is_empty() || read.iter().flatten().any(|version| at < version.timestamp) {
                read = expect_versions(
                    self.read_at(term, versions_at(family, &missing, at), first, reader, at)
                        .await?,
                    missing.len(),
                );
            }
        }
        let mut read = read.into_iter();
        Ok(known.into_iter().map(|known| known.or_else(|| read.next()).flatten()).collect())
    }

    /// Returns the newest versions of keys, from the cache or from the store. Cached versions are used only if none
    /// is above `at`.
    pub(super) async fn newest_of_keys(
        &self,
        term: u64,
        family: Family,
        keys: &[Key],
        at: Timestamp,
    ) -> Result<Vec<Option<Version>>, ReplicaError> {
        let (known, stamp) = {
            let mut newest = self.ports.machine.newest().borrow_mut();
            let cached = 0 < self.config.row_cache_bytes;
            let known = if cached { newest.versions(keys, at) } else { None };
            (known, newest.stamp())
        };
        if let Some(known) = known {
            return Ok(known);
        }
        let mut versions = Vec::with_capacity(keys.len());
        for keys in keys.chunks(knob::keys_read_max()) {
            let reply = self.pinned(term, versions_at(family, keys, Timestamp::MAX)).await?;
            versions.extend(expect_versions(reply, keys.len()));
        }
        let mut newest = self.ports.machine.newest().borrow_mut();
        for (key, version) in keys.iter().zip(&versions) {
            newest.found(stamp, key, version.as_ref());
        }
        Ok(versions)
    }

    /// Locks keys and returns their newest versions. Protects them up to the reader's timestamp in the timestamp cache.
    /// With `are_claims`, the locks are claims of new index entries.
    pub(super) async fn lock_and_read(
        &self,
        term: u64,
        body: &GetBody,
        are_claims: bool,
    ) -> Result<(Vec<Option<StoredVersion>>, Vec<LockToken>), ReplicaError> {
        let GetBody { txn, index_ref, ref keys, at, last_batch, lock, wait } = *body;
        if wait == Wait::No {
            // A commit in several shards is acknowledged before its locks are released. They must not refuse its client.
            self.wait_for_keys(term, keys, Timestamp::MAX).await?;
        } else {
            self.await_reserved_keys(term, body).await?;
        }
        loop {
            let mode_of = |key| self.leader.borrow().locks.mode_of(txn.id, key);
            let mut before: SmallVec<LockMode, 8> = keys.iter().map(mode_of).collect();
            if are_claims {
                self.leader.borrow_mut().locks.claim(txn.id, keys);
            }
            let mut tokens = self.lock_keys(term, txn, keys, lock, wait).await?;
            self.confirm(term).await?;
            self.leader.borrow_mut().tscache.raise_keys(keys.iter(), at, txn.id);
            self.wait_for_keys(term, keys, Timestamp::MAX).await?;
            let mut blocker = None;
            let mut is_written = false;
            match lock {
                LockMode::AfterWriters => tokens.clear(),
                _ => blocker = self.guard_of(txn.id, keys.iter(), LockMode::KeyShared), // all locks
            }
            // Between two reads of the store a batch may be applied, so only a single read can omit the states.
            let versions = if self.are_spilled(keys, at) || knob::keys_read_max() < keys.len() {
                let reader = BatchReader { txn: txn.id, last_batch };
                let newest = Box::pin(self.newest_filtered(term, keys, reader, at)).await?;
                for ((_, owner), before) in newest.iter().zip(&mut before) {
                    blocker = blocker.or(*owner);
                    is_written |= owner.is_some();
                    // A stronger lock on a pending version was granted to an earlier copy of this request.
                    if owner.is_some() && *before != LockMode::KeyShared {
                        *before = LockMode::None;
                    }
                }
                newest.into_iter().map(|(version, _)| version).collect()
            } else {
                self.newest_of_keys(term, family_of(index_ref.index), keys, Timestamp::MAX).await?
            };
            self.check_age(at)?;
            let Some(owner) = blocker else {
                return Ok((
                    versions.into_iter().map(|version| version.map(stored)).collect(),
                    tokens,
                ));
            };
            // The spilled transaction may need these locks before it ends.
            self.leader.borrow_mut().locks.restore(txn.id, keys, &before);
            // A spilled write stands for the lock of its writer, so a request that joins no queue fails alike.
            if is_written && wait == (Wait::Slice { slice_ms: 0 }) {
                return Err(ReplicaError::LockTimeout);
            }
            Box::pin(self.await_spill(term, txn, owner, wait)).await?;
        }
    }

    pub(super) fn are_spilled(&self, keys: &[Key], at: Timestamp) -> bool {
        keys.first().is_some_and(|key| self.is_spilled(key, at))
    }

    /// Reads versions of a key's table from the store, as a reader at `at` finds them.
    pub(super) async fn read_at(
        &self,
        term: u64,
        request: ReadRequest,
        key: &Key,
        reader: BatchReader,
        at: Timestamp,
    ) -> Result<ReadReply, ReplicaError> {
        match self.is_spilled(key, at) {
            true => Ok(Box::pin(self.read_filtered(term, request, reader, at)).await?.0),
            false => self.pinned(term, request).await,
        }
    }

    pub(super) async fn wait_for_keys(
        &self,
        term: u64,
        keys: &[Key],
        at: Timestamp,
    ) -> Result<(), ReplicaError> {
        while let Some(event) = self.latched(keys, at) {
            event.wait().await;
            self.still(term)?;
        }
        Ok(())
    }

    /// Returns the end of a latched commit or an intent of one of these keys that a read at `at` has to wait for.
    pub(super) fn latched<'a>(
        &self,
        keys: impl IntoIterator<Item = &'a Key> + Clone,
        at: Timestamp,
    ) -> Option<Event> {
        let latch = self.latches.decided(keys.clone().into_iter(), at);
        latch.or_else(|| self.intent(|intents| intents.on(keys.into_iter(), at)))
    }

    pub(super) fn intent(
        &self,
        find: impl FnOnce(&Intents) -> Option<(Timestamp, Event)>,
    ) -> Option<Event> {
        let found = self.ports.machine.with_intents(|intents| find(intents));
        found.map(|(_, settled)| settled)
    }

    pub(super) async fn wait_for_span(
        &self,
        term: u64,
        span: &Span,
        at: Timestamp,
    ) -> Result<(), ReplicaError> {
        while let Some(event) = self.latched_in(span, at) {
            event.wait().await;
            self.still(term)?;
        }
        Ok(())
    }

    /// Like [`Self::latched`], for all keys of a span.
    fn latched_in(&self, span: &Span, at: Timestamp) -> Option<Event> {
        let latch = self.latches.decided_in(span, at);
        latch.or_else(|| self.intent(|intents| intents.within(span, at)))
    }

    /// Reads from the store, which fixes its state at the time of the call. Proves the leadership again afterwards.
    pub(super) async fn pinned(
        &self,
        term: u64,
        request: ReadRequest,
    ) -> Result<ReadReply, ReplicaError> {
        let reply = self.read_store(request).await?;
        self.confirm(term).await?;
        Ok(reply)
    }

    /// Fails with `Outdated` if a key of an early read has a later write that may have been acknowledged.
    pub(super) async fn check_newest(&self, body: &GetBody) -> Result<(), ReplicaError> {
        let GetBody { index_ref, ref keys, at, .. } = *body;
        let term = self.enter().await?;
        self.confirm(term).await?;
        self.wait_for_keys(term, keys, at).await?;
        if self.latched(keys, Timestamp::MAX).is_some() || self.are_spilled(keys, at) {
            return Err(ReplicaError::Outdated);
        }
        let family = family_of(index_ref.index);
        let newest = self.newest_of_keys(term, family, keys, Timestamp::MAX).await?;
        match newest.iter().flatten().any(|version| at < version.timestamp) {
            true => Err(ReplicaError::Outdated),
            false => Ok(()),
        }
    }

    /// Scans a span. An early scan fails as [`Self::check_newest`] does, and then locks no row.
    pub(super) async fn scan(
        &self,
        body: &ScanBody,
        is_early: bool,
    ) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        if body.span.is_empty() {
            return Ok(ShardResponse::Rows { rows: vec![], tokens: vec![], resume: None });
        }
        if body.lock != LockMode::None {
            self.check_fence(body.index_ref)?;
        }
        let Piece { rows, resume } = self.scan_piece(term, body, is_early).await?;
        if body.lock == LockMode::None || rows.is_empty() {
            return Ok(ShardResponse::Rows { rows, tokens: Vec::new(), resume });
        }
        let tokens = Box::pin(self.lock_scanned(term, body, &rows)).await?;
        Ok(ShardResponse::Rows { rows, tokens, resume })
    }

    /// Locks the first rows of a scan without waiting. Returns the tokens up to the first row that is busy or has changed.
    async fn lock_scanned(
        &self,
        term: u64,
        body: &ScanBody,
        rows: &[(Key, StoredVersion)],
    ) -> Result<Vec<LockToken>, ReplicaError> {
        let ScanBody { txn, index_ref, at, last_batch, lock, only_reads, .. } = *body;
        let keys = Vec::from_iter(rows.iter().map(|(key, _)| key.clone()));
        let held = keys.iter().map(|key| self.leader.borrow().locks.mode_of(txn.id, key)).collect();
        let read = GetBody { txn, index_ref, keys, at, last_batch, lock, wait: Wait::No };
        let target = LockTarget::Row { only_reads, is_fixed: true, reports_exclusive: false };
        let body = LockBody { read, target, held, after_busy: None };
        let answers = match self.lock_in_order(term, &body).await {
            Err(ReplicaError::LockTimeout) => Vec::new(),
            answers => answers?,
        };
        Ok(answers.iter().map_while(LockAnswer::token).collect())
    }

    /// Returns the live rows of the first part of a span. Only this part stays in the timestamp cache.
    async fn scan_piece(
        &self,
        term: u64,
        body: &ScanBody,
        is_early: bool,
    ) -> Result<Piece, ReplicaError> {
        self.admit_read(term, ReadTarget::Span(&body.span), body.at, body.txn.id).await?;
        let reader = Some(body.txn.id);
        let mark = self.leader.borrow_mut().tscache.raise_span(&body.span, body.at, reader);
        self.wait_for_span(term, &body.span, body.at).await?;
        let rows_max = usize::try_from(body.rows_max).unwrap_or(usize::MAX);
        let cached = self.scan_memory(&body.span, body.at, body.reverse, rows_max);
        if is_early {
            // The cache has only newest rows. The end of a scan of the store is not known yet.
            let resume = cached.as_ref().ok().and_then(|(_, resume)| resume.as_ref());
            let span = body.span.scanned(resume, body.reverse);
            if self.latched_in(&span, Timestamp::MAX).is_some()
                || self.is_spilled(&body.span.start, body.at)
            {
                return Err(ReplicaError::Outdated);
            }
        }
        let (rows, resume) = match cached {
            Ok(scanned) => scanned,
            Err(span) => match self.scan_store(term, body, span, rows_max).await? {
                (_, false) if is_early => return Err(ReplicaError::Outdated),
                (scanned, _) => scanned,
            },
        };
        self.check_age(body.at)?;
        if resume.is_some() {
            let covered = body.span.scanned(resume.as_ref(), body.reverse);
            self.leader.borrow_mut().tscache.shrink(mark, covered);
        }
        let live = rows.into_iter().filter(|(_, version)| !is_tombstone(&version.value));
        let rows = live.map(|(key, version)| (Key(key), stored(version))).collect();
        Ok(Piece { rows, resume })
    }

    /// Answers a scan from the cache. Otherwise returns its span without the deleted keys that it is known to meet first.
    pub(super) fn scan_memory(
        &self,
        span: &Span,
        at: Timestamp,
        reverse: bool,
        rows_max: usize,
    ) -> Result<ScannedVersions, Span> {
        if self.is_spilled(&span.start, at) {
            return Err(span.clone());
        }
        let newest = self.ports.machine.newest().borrow();
        let span = newest.ranges().dead.trimmed(span.clone(), at, reverse);
        if span.is_empty() {
            return Ok((Vec::new(), None));
        }
        let piece = newest.ranges().scan(&span, at, reverse, rows_max).ok_or(span)?;
        Ok((piece.to_rows(), piece.resume))
    }

    /// Scans the store, and caches the result if it consists of the newest versions. The second value shows that.
    pub(super) async fn scan_store(
        &self,
        term: u64,
        body: &ScanBody,
        span: Span,
        rows_max: usize,
    ) -> Result<(ScannedVersions, bool), ReplicaError> {
        let stamp = self.ports.machine.newest().borrow().ranges().stamp();
        let family = family_of(body.index_ref.index);
        let request = scan_at(family, span.clone(), body.at, body.reverse, rows_max);
        let reader = BatchReader { txn: body.txn.id, last_batch: body.last_batch };
        let reply = self.read_at(term, request, &body.span.start, reader, body.at).await?;
        let (rows, resume, newest) = expect_rows(reply);
        if newest {
            let covered = span.scanned(resume.as_ref(), body.reverse);
            self.ports.machine.newest().borrow_mut().ranges_mut().found(stamp, &covered, &rows);
        }
        Ok(((rows, resume), newest))
    }

    /// Locks keys in key order, which avoids most deadlocks between statements that lock the same rows.
    pub(super) async fn lock_keys(
        &self,
        term: u64,
        txn: TxnRef,
        keys: &[Key],
        mode: LockMode,
        mut wait: Wait,
    ) -> Result<Vec<LockToken>, ReplicaError> {
        let mut order: Vec<usize> = (0..keys.len()).collect();
        order.sort_by_key(|at| &keys[*at]);
        let mut tokens = vec![LockToken::default(); keys.len()];
        let end = self.ports.clock.now().mono + wait.duration();
        for at in order {
            // All keys share one slice, so the answer comes before the caller's timeout.
            if let Wait::Slice { slice_ms: left @ 1.. } = &mut wait {
                *left = (end.since(self.ports.clock.now().mono).as_millis() as u32).max(1);
            }
            tokens[at] = self.lock_key(term, txn, &keys[at], mode, wait).await?;
        }
        Ok(tokens)
    }

    pub(super) async fn lock_key(
        &self,
        term: u64,
        txn: TxnRef,
        key: &Key,
        mode: LockMode,
        wait: Wait,
    ) -> Result<LockToken, ReplicaError> {
        let may_wait = !matches!(wait, Wait::No | Wait::Slice { slice_ms: 0 });
        let now = self.ports.clock.now().mono;
        let acquired = self.leader.borrow_mut().locks.acquire(txn, key, mode, may_wait, now)?;
        match acquired {
            Acquired::Granted(token) => Ok(token),
            queued => self.await_lock(term, txn, queued, wait).await,
        }
    }

    /// Returns the token of a lock when it is granted.
    pub(super) async fn await_lock(
        &self,
        term: u64,
        txn: TxnRef,
        acquired: Acquired,
        wait: Wait,
    ) -> Result<LockToken, ReplicaError> {
        let answer = match acquired {
            Acquired::Granted(token) => return Ok(token),
            Acquired::Queued(answer) => answer,
        };

        // Wait in the queue of the lock. After a timeout, release the locks of blockers that are no longer reported.
        let until = self.ports.clock.now().mono + wait.duration();
        let waited = self.ports.clock.timeout_at(until, answer).await.ok();
        if waited.is_none() {
            self.still(term)?;
            let now = self.ports.clock.now().mono;
            self.leader.borrow_mut().locks.expire_blockers(txn.id, now);
        }
        match waited {
            Some(Ok(result)) => {
                let token = result?;
                self.still(term)?;
                Ok(token)
            }
            Some(Err(_)) => Err(self.not_leader()),
            // After a slice, the transaction keeps its place in the queue for its next request.
            None if matches!(wait, Wait::Slice { .. }) => Err(ReplicaError::StillWaiting),
            None => {
                self.leader.borrow_mut().locks.stop_waiting(txn.id);
                Err(ReplicaError::LockTimeout)
            }
        }
    }
}

/// Returns timestamp and kind of a version that the store has returned.
pub(super) fn newest_of(version: Option<&Version>) -> NewestVersion {
    match version {
        Some(v) => NewestVersion { at: Some(v.timestamp), live: !is_tombstone(&v.value) },
        None => NewestVersion::default(),
    }
}
