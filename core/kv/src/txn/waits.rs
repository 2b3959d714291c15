//! Waiting for locks: how long each request waits, and reports for deadlock detection across shards.
//!
//! A shard's leader finds deadlocks among its own locks. A transaction that waits in a data shard makes short
//! requests. After each of them it reports its wait to the leader of the system shard, which finds the cycles that involve
//! several shards. Such a cycle may contain transactions whose locks are all in one shard, so these report too.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::buffer::Share;
use super::error::TxnError;
use super::router::{Repeat, SendError};
use super::transaction::Transaction;
use super::types::LockWait;
use crate::knob;
use crate::replica::error::ReplicaError;
use crate::replica::request::{GetBody, LockMode, RequestBody, ShardResponse, ShardWrite, Wait};
use shardforge_base::error::{SqlError, WaitCycle, WaitEdge, WaitReport};
use shardforge_base::id::{SYSTEM_SHARD, ShardId, TableId, TxnId};
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// The error of a commit that needs the lock of another transaction.
pub(super) const LOCK_TAKEN: TxnError =
    TxnError::Serialization("another transaction holds a lock that was lost");

/// Divides writes into those whose keys one request can lock.
fn in_requests(writes: &[ShardWrite]) -> impl Iterator<Item = &[ShardWrite]> {
    let places = writes.chunk_by(|one, other| one.index_ref == other.index_ref);
    places.flat_map(|writes| writes.chunks(knob::keys_read_max()))
}

/// Divides a wait for a lock into requests.
pub(super) struct Slices {
    wait: LockWait,
    deadline: Mono,
}

impl Slices {
    /// Begins a wait.
    pub(super) fn new(wait: LockWait, now: Mono) -> Self {
        let deadline = match wait {
            LockWait::Timeout(timeout) => now + timeout,
            LockWait::Forever | LockWait::No => Mono::MAX,
        };
        Self { wait, deadline }
    }

    /// Returns how long the next request waits.
    pub(super) fn next(&self, now: Mono, slice_max: Duration) -> Wait {
        let slice_ms = Wait::slice_ms(slice_max.min(self.deadline.since(now)));
        match self.wait {
            LockWait::No => Wait::No,
            _ if self.deadline <= now + slice_max => Wait::Last { slice_ms },
            LockWait::Forever | LockWait::Timeout(_) => Wait::Slice { slice_ms },
        }
    }
}

/// Marks a transaction as waiting until the value is dropped.
pub(super) struct LockWaiting<'a>(&'a Transaction);

impl Drop for LockWaiting<'_> {
    fn drop(&mut self) {
        self.0.waits_since.set(None);
    }
}

/// Marks a transaction as waiting for a table lock until the value is dropped.
pub(super) struct TableWaiting<'a>(LockWaiting<'a>);

impl Drop for TableWaiting<'_> {
    fn drop(&mut self) {
        self.0.0.state.borrow_mut().locked_tables.awaited = None;
    }
}

/// Counts a wait among the reported ones of its cell until the value is dropped.
pub(super) struct ReportedWait<'a>(&'a Cell<u32>);

impl<'a> ReportedWait<'a> {
    pub(super) fn new(count: &'a Cell<u32>) -> Self {
        count.update(|count| count + 1);
        Self(count)
    }
}

impl Drop for ReportedWait<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

impl Transaction {
    /// Marks the transaction as waiting for a lock.
    pub(super) fn begin_wait(&self, shard: ShardId) -> LockWaiting<'_> {
        self.waits_since.set(Some((self.source.router.clock().now().wall, shard)));
        LockWaiting(self)
    }

    /// Marks the transaction as waiting for a table lock.
    pub(super) fn begin_table_wait(&self, table: TableId, mode: TableLockMode) -> TableWaiting<'_> {
        self.state.borrow_mut().locked_tables.awaited = Some((table, mode));
        TableWaiting(self.begin_wait(SYSTEM_SHARD))
    }

    /// Returns the longest time that one request waits for a lock of a shard. Each report costs three requests, so hundreds of
    /// waiters would otherwise take the node's time from the holders of their locks.
    pub(super) fn slice_max(&self, shard: ShardId, is_reported: bool) -> Duration {
        if shard == SYSTEM_SHARD {
            return knob::lock_slice();
        }
        // The first report finds most deadlocks. A request to a guessed leader has a short timeout.
        if !is_reported || self.source.router.must_guess(shard) {
            return knob::deadlock_report_every();
        }
        let factor = self.source.reported_waits.get().div_ceil(knob::deadlock_reports_max());
        knob::lock_slice().min(knob::deadlock_report_every() * factor)
    }

    /// Sets what ends the waits of the commit for locks. Only a single statement has such waits.
    pub fn interrupt_commit_by(&self, interruption: impl Future<Output = SqlError> + 'static) {
        self.interruption.set(Some(Box::pin(interruption)));
    }

    /// Runs a step of the commit that cannot commit anything, until it ends or is interrupted.
    pub(super) async fn interruptible(
        &self,
        step: impl Future<Output = Result<(), TxnError>>,
    ) -> Result<(), TxnError> {
        let Some(interruption) = self.interruption.take() else { return step.await };
        match select(pin!(step), interruption).await {
            Either::Left((result, interruption)) => {
                self.interruption.set(Some(interruption));
                result
            }
            Either::Right((error, _)) => Err(TxnError::Interrupted(error)),
        }
    }

    /// Locks the keys that a commit writes in one request.
    pub(super) async fn lock_share(&self, share: &Share, wait: LockWait) -> Result<(), TxnError> {
        self.source.keep(self.id, share.shard);
        for writes in in_requests(&share.writes) {
            let body = |wait| self.lock_request(writes, LockMode::Exclusive, wait);
            self.ask_waiting(share.shard, LockMode::Exclusive, wait, body).await?;
        }
        Ok(())
    }

    /// Call this before a commit or a spill waits for locks. It must not wait for one that it has lost: the new holder may wait for a
    /// later lock of this transaction, and would get a deadlock although both lock their rows in one order.
    ///
    /// # Errors
    ///
    /// [`LOCK_TAKEN`] if another transaction has the lock of a row that this one has locked and written.
    pub(super) async fn renew_locks(&self, share: &Share) -> Result<(), TxnError> {
        let was_locked = |write: &&ShardWrite| {
            self.state.borrow().locked.get(&write.key).is_some_and(|lock| lock.excludes_writers())
        };
        let writes = Vec::from_iter(share.writes.iter().filter(was_locked).cloned());
        let router = &self.source.router;
        let deadline = self.source.deadline();
        for writes in in_requests(&writes) {
            // An empty slice joins no queue. Unlike `Wait::No`, it has another error for the reads of a prepared transaction.
            let body =
                self.lock_request(writes, LockMode::NoKeyExclusive, Wait::Slice { slice_ms: 0 });
            match router.send(share.shard, body, Repeat::Freely, deadline).await {
                Err(SendError::Refused(ReplicaError::LockTimeout)) => return Err(LOCK_TAKEN),
                Ok(_) | Err(SendError::Refused(ReplicaError::StillWaiting)) => {}
                Err(SendError::Refused(error)) => return Err(TxnError::from_refusal(error)),
                Err(SendError::Unavailable | SendError::Lost) => break, // the commit finds that too
            }
        }
        Ok(())
    }

    fn lock_request(&self, writes: &[ShardWrite], lock: LockMode, wait: Wait) -> RequestBody {
        let txn = self.as_ref();
        let at = self.read_timestamp();
        let keys = writes.iter().map(|write| write.key.clone()).collect();
        let index_ref = writes[0].index_ref;
        let last_batch = Timestamp::MAX;
        RequestBody::Get(GetBody { txn, index_ref, keys, at, last_batch, lock, wait })
    }

    /// Reports to the system shard which transactions this one waits for in another shard.
    ///
    /// # Errors
    ///
    /// [`TxnError::Deadlock`] if the wait is part of a deadlock and this transaction must end.
    pub(super) async fn report_wait(&self, shard: ShardId) -> Result<(), TxnError> {
        let body = RequestBody::Blockers { txn: self.id };
        crate::mark!(WaitReported, shard);
        let ShardResponse::Users(blockers) = self.source.ask(shard, body).await? else {
            return Ok(());
        };
        self.link_session().await?;
        match self.name_blockers(shard, blockers).await {
            Err(TxnError::Deadlock(cycle)) => Box::pin(self.confirm_deadlock(cycle)).await,
            result => result,
        }
    }

    /// Reports that the session waits for the end of these transactions, which it has just found open. The report ends with this
    /// transaction, which must hold no locks. So only the session's advisory locks can close a cycle, and without them nothing is sent.
    ///
    /// # Errors
    ///
    /// [`TxnError::Deadlock`] if one of the transactions waits for the session, and this one must end.
    pub async fn report_awaited(&self, blockers: Vec<TxnId>) -> Result<(), TxnError> {
        if self.session.get().is_none() {
            return Ok(());
        }
        self.timestamp().await?;
        self.link_session().await?;
        match self.name_blockers(SYSTEM_SHARD, blockers).await {
            Err(TxnError::Deadlock(mut cycle)) => {
                // No shard can confirm this wait, and the caller has just seen it.
                let own_edges = cycle.0.iter_mut().filter(|edge| edge.waiter == self.id);
                own_edges.for_each(|edge| edge.report = None);
                self.confirm_deadlock(cycle).await
            }
            result => result,
        }
    }

    /// Sends the report of a wait in `shard`. An empty list withdraws it.
    pub(super) async fn name_blockers(
        &self,
        shard: ShardId,
        blockers: Vec<TxnId>,
    ) -> Result<(), TxnError> {
        let body = RequestBody::Waits { txn: self.as_ref(), blockers, shard };
        self.source.ask(SYSTEM_SHARD, body).await.map(drop)
    }

    /// Reports to the system shard whose advisory locks wait with this transaction. Call it in each slice of a wait.
    pub(super) async fn link_session(&self) -> Result<(), TxnError> {
        self.may_lock_in(SYSTEM_SHARD);
        let Some(session) = self.session.get() else { return Ok(()) };
        self.source.ask(SYSTEM_SHARD, RequestBody::Link { txn: self.id, session }).await.map(drop)
    }

    /// Asks the shards and the nodes whether the reported waits of a cycle still exist. A report outlives its wait if the blocker has lost or
    /// released its lock meanwhile. The victim then continues to wait.
    ///
    /// # Errors
    ///
    /// [`TxnError::Deadlock`] if all waits exist.
    pub(super) async fn confirm_deadlock(&self, cycle: WaitCycle) -> Result<(), TxnError> {
        for edge in &cycle.0 {
            if !self.is_still_waiting(edge).await? {
                // The system shard finds the same cycle until the report is withdrawn.
                self.source.router.clock().sleep(knob::deadlock_report_every()).await;
                return Ok(());
            }
        }
        Err(TxnError::Deadlock(cycle))
    }

    async fn is_still_waiting(&self, edge: &WaitEdge) -> Result<bool, TxnError> {
        Ok(match edge.report {
            None => true,
            Some(WaitReport::Shard(shard)) => {
                let request = RequestBody::Blockers { txn: edge.waiter };
                let response = self.source.ask(shard, request).await?;
                matches!(response, ShardResponse::Users(now) if now.contains(&edge.blocker))
            }
            // The nodes omit the transaction that asks.
            Some(WaitReport::Nodes(table, mode)) if edge.blocker == self.id => {
                self.table_modes(table).excludes(mode)
            }
            Some(WaitReport::Nodes(table, mode)) => {
                self.users_of(table, mode, false, Wait::No).await.contains(&edge.blocker)
            }
        })
    }
}
