//! Saves round trips of statements at a node that does not lead the system shard.
//!
//! A statement that begins with one row needs a timestamp from the system shard and then the row. If one node leads both
//! shards, a single request returns both. Otherwise a lock is requested beside the timestamp, because it returns the newest
//! version. The statement then runs as usual and finds the response here.
//!
//! A statement that reads no row of its snapshot keeps the timestamp of the previous one.

use futures_util::FutureExt;

use super::error::TxnError;
use super::oracle::PendingGrant;
use super::transaction::{Transaction, unexpected};
use super::types::{Isolation, RowLockMode};
use crate::replica::request::{
    GetBody, Grant, LockAnswer, LockBody, LockMode, LockTarget, RequestBody, ShardResponse, Wait,
};
use crate::storage::provisional::OWN_VERSION;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::Key;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// The mode of a read, and the target of its lock.
type RequestedLock = (LockMode, Option<LockTarget>);

/// The timestamp of a statement that has not begun yet, and the response to its first read.
pub(super) struct ReadAhead {
    at: Timestamp,
    read: Option<(Key, RequestedLock, Box<ShardResponse>)>,
    /// Whether the statement has taken the timestamp.
    has_begun: bool,
}

/// The row with which a statement begins.
pub struct FirstRow {
    /// Its table, its route and its key.
    pub place: (IndexRef, Route, Key),
    /// The lock that the statement takes.
    pub lock: LockMode,
    /// Whether the statement reads no other row, and changes the row that it has locked.
    pub is_alone: bool,
}

/// Returns the timestamp of the row that a lock has found. Any other answer depends on the timestamp of the request.
fn locked_version(response: &ShardResponse) -> Option<Timestamp> {
    match response {
        ShardResponse::Locks(answers)
            if let [LockAnswer::Locked(Some(version), _)] = &answers[..] =>
        {
            Some(version.at)
        }
        _ => None, // no row is locked
    }
}

impl Transaction {
    /// Gets the timestamp of the next statement together with its first row, if this saves a round trip. The next call
    /// must be [`Self::begin_statement`]. The key was computed with this version of the catalog.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the shard does not answer.
    pub async fn read_ahead(&self, row: FirstRow, catalog_version: u64) -> Result<(), TxnError> {
        let FirstRow { place: (index_ref, route, key), lock, is_alone } = row;
        let Route::Hash(hash) = route else { return Ok(()) };
        let cache = self.source.router.cache();
        let shard = cache.map().route_row(index_ref, hash);
        let has_one_leader = cache.leader(shard) == cache.leader(SYSTEM_SHARD);
        let locks_beside = lock != LockMode::None && is_alone && self.follows(catalog_version);
        let has_copy = lock == LockMode::None && self.source.has_copy_of(&key);
        if !self.needs_timestamp()
            || has_copy
            || self.has_buffered(&key)
            || !(has_one_leader || locks_beside)
        {
            return Ok(());
        }
        self.active()?;
        if lock != LockMode::None {
            self.may_lock_in(shard);
        }
        self.source.read_times.begin(self.id);
        let txn = self.as_ref();
        let keys = vec![key.clone()];
        let at = Timestamp::ZERO;
        let last_batch = Timestamp::MAX;
        let read = GetBody { txn, index_ref, keys, at, last_batch, lock, wait: Wait::No };
        // A row that the transaction has locked stays locked, whatever has become of it.
        let is_held = self.held_mode(&key) != LockMode::None;
        let target =
            if is_held { LockTarget::Key } else { self.first_target(RowLockMode::to_write(lock)) };
        let target = (lock != LockMode::None).then_some(target);
        if let Some(target) = target.filter(|_| !has_one_leader) {
            let (grant, response, late_grant) =
                self.lock_beside_timestamp(shard, read, target).await?;
            self.begin_ahead(grant, response.map(|locks| (key, (lock, Some(target)), locks)));
            self.state.borrow_mut().late_grant = late_grant;
            return Ok(());
        }
        let answer = self.begin_and_get(shard, read, target, catalog_version).await;
        let (grant, response) = match answer {
            Err(TxnError::Retired) => return Ok(()), // the statement routes its read itself
            answer => answer?,
        };
        self.begin_ahead(grant, response.map(|response| (key, (lock, target), response)));
        Ok(())
    }

    /// Whether the next statement gets a new timestamp.
    pub(super) fn needs_timestamp(&self) -> bool {
        self.options.isolation == Isolation::ReadCommitted
            || self.read_timestamp() == Timestamp::ZERO
    }

    /// Gets a timestamp and reads at it, in one request. Without a response to the read, the statement must send it itself.
    async fn begin_and_get(
        &self,
        shard: ShardId,
        read: GetBody,
        target: Option<LockTarget>,
        catalog_version: u64,
    ) -> Result<(Grant, Option<Box<ShardResponse>>), TxnError> {
        let asked = self.source.oracle.asked_now();
        match self
            .source
            .ask(shard, RequestBody::BeginAndGet { read, target, catalog_version })
            .await?
        {
            ShardResponse::Begun(grant, response) => {
                Ok((self.source.oracle.noted(grant, asked), response))
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Locks a key while the timestamp is requested. Returns the response only if a later request would get the same one.
    ///
    /// The statement reads only that row. So if the lock arrives first and a lease confirms the catalog, it runs at the timestamp of
    /// the row. The result then has the pending grant.
    async fn lock_beside_timestamp(
        &self,
        shard: ShardId,
        read: GetBody,
        target: LockTarget,
    ) -> Result<(Grant, Option<Box<ShardResponse>>, Option<PendingGrant>), TxnError> {
        crate::mark!(LockedBeside, shard);
        let source = &self.source;
        let version = self.catalog_version();
        let mut pending =
            source.oracle.request_grant(Timestamp::ZERO, source.deadline()).boxed_local();
        let read = GetBody { at: self.read_timestamp(), ..read };
        let read = RequestBody::Lock(LockBody::new(read, target));
        // After an error the statement sends the read by itself, and can wait for the lock.
        let response = source.ask(shard, read).await.ok().map(Box::new);
        let written_at = response.as_deref().and_then(locked_version);
        let grant = match ((&mut pending).now_or_never(), written_at) {
            (Some(granted), _) => granted?,
            (None, Some(written_at)) if written_at != OWN_VERSION && self.follows(version) => {
                let at = written_at.max(self.read_timestamp());
                let state = &mut *self.state.borrow_mut();
                state.locked_floor = state.locked_floor.max(at);
                return Ok((Grant::derived(at, version), response, Some(pending)));
            }
            (None, _) => pending.await?,
        };
        let is_usable =
            grant.catalog_version == version && written_at.is_some_and(|at| at <= grant.first);
        Ok((grant, response.filter(|_| is_usable), None))
    }

    /// Lets the next statement keep the present timestamp, if it would get a new one. It must read no row of its snapshot,
    /// and the next call must be [`Self::begin_statement`]. Returns whether the timestamp is kept.
    pub fn keep_timestamp(&self, catalog_version: u64) -> bool {
        if !self.follows(catalog_version) || self.active().is_err() {
            return false;
        }
        crate::mark!(TimestampKept);
        let at = self.read_timestamp();
        // The commit needs a later timestamp. Otherwise a snapshot from before this statement could contain its writes.
        let locked_floor = self.state.borrow().locked_floor.max(at);
        self.state.borrow_mut().locked_floor = locked_floor;
        self.begin_ahead(Grant::derived(at, catalog_version), None);
        true
    }

    /// Whether the next statement follows another one at READ COMMITTED, and a lease shows that their catalog is the newest.
    fn follows(&self, catalog_version: u64) -> bool {
        self.options.isolation == Isolation::ReadCommitted
            && self.read_timestamp() != Timestamp::ZERO
            && self.catalog_version() == catalog_version
            && self.leased_catalog_version() == Some(catalog_version)
    }

    /// Whether the transaction's buffer has a write of a key.
    pub fn has_buffered(&self, key: &Key) -> bool {
        self.state.borrow().buffer.get(key).is_some()
    }

    /// Moves to the granted timestamp before `begin_statement` is called. Keeps the key, mode and response for `take_read_ahead`.
    pub(super) fn begin_ahead(
        &self,
        grant: Grant,
        read: Option<(Key, RequestedLock, Box<ShardResponse>)>,
    ) {
        let at = self.begin_at(grant);
        self.state.borrow_mut().ahead = Some(Box::new(ReadAhead { at, read, has_begun: false }));
    }

    /// Whether a statement that begins has its timestamp already.
    /// Returns `true` only once for each such timestamp, so that the next statement gets a new one.
    pub(super) fn uses_read_ahead(&self) -> bool {
        let ahead = &mut self.state.borrow_mut().ahead;
        ahead.as_mut().is_some_and(|ahead| !std::mem::replace(&mut ahead.has_begun, true))
    }

    /// Drops what [`Self::read_ahead`] has received. Call it at the end of the statement.
    pub fn end_read_ahead(&self) {
        self.state.borrow_mut().ahead = None;
    }

    /// Returns the response to the statement's first read, if it is the expected one.
    pub(super) fn take_read_ahead(
        &self,
        keys: &[Key],
        lock: RequestedLock,
        at: Timestamp,
    ) -> Option<ShardResponse> {
        let ahead = self.state.borrow_mut().ahead.take()?;
        let (key, mode, response) = ahead.read?;
        (keys == [key] && (mode, ahead.at) == (lock, at)).then_some(*response)
    }
}
