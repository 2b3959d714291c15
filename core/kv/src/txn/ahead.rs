//! One round trip for a statement that begins with one row, if its leader is on another node.
//!
//! Such a statement needs a timestamp from the system shard and then the row. If one node leads both shards, a single
//! request returns both. The statement then runs as usual and finds the response here.

use super::error::TxnError;
use super::transaction::{Transaction, unexpected};
use super::types::Isolation;
use crate::replica::request::{GetBody, LockMode, RequestBody, ShardResponse, Wait};
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::key::Key;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;

/// The response to a read that the statement has not requested yet.
pub(super) struct ReadAhead {
    key: Key,
    lock: LockMode,
    at: Timestamp,
    response: Option<Box<ShardResponse>>,
    /// Whether the statement has taken the timestamp.
    has_begun: bool,
}

impl Transaction {
    /// Gets the timestamp of the next statement together with its first row, if this saves a round trip. The next call
    /// must be [`Self::begin_statement`]. The key was computed with this version of the catalog.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the shard does not answer.
    pub async fn read_ahead(
        &self,
        (index_ref, route, key): (IndexRef, Route, Key),
        lock: LockMode,
        catalog_version: u64,
    ) -> Result<(), TxnError> {
        let Route::Hash(hash) = route else { return Ok(()) };
        let cache = self.source.router.cache();
        let shard = cache.map().route_row(index_ref, hash);
        let needs_timestamp = self.options.isolation == Isolation::ReadCommitted
            || self.read_timestamp() == Timestamp::ZERO;
        let is_own = self.state.borrow().buffer.get(&key).is_some();
        if !needs_timestamp || is_own || cache.leader(shard) != cache.leader(SYSTEM_SHARD) {
            return Ok(());
        }
        self.active()?;
        if lock != LockMode::None {
            self.may_lock_in(shard);
        }
        self.source.read_times.begin(self.id);
        let (txn, keys) = (self.as_ref(), vec![key.clone()]);
        let read = GetBody {
            txn,
            index_ref,
            keys,
            at: Timestamp::ZERO,
            last_batch: Timestamp::MAX,
            lock,
            wait: Wait::No,
        };
        let asked = self.source.router.clock().now().mono;
        let response = match self
            .source
            .ask(shard, RequestBody::BeginAndGet { read, catalog_version })
            .await
        {
            Err(TxnError::Retired) => return Ok(()), // the statement routes its read itself
            response => response?,
        };
        match response {
            ShardResponse::Begun(grant, response) => {
                let at = self.begin_at(self.source.oracle.noted(grant, asked));
                self.state.borrow_mut().ahead =
                    Some(Box::new(ReadAhead { key, lock, at, response, has_begun: false }));
                Ok(())
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Whether a statement that begins has its timestamp already.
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
        lock: LockMode,
        at: Timestamp,
    ) -> Option<ShardResponse> {
        let ahead = self.state.borrow_mut().ahead.take()?;
        let is_expected = keys == [ahead.key] && (ahead.lock, ahead.at) == (lock, at);
        ahead.response.filter(|_| is_expected).map(|response| *response)
    }
}
