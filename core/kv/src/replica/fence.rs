//! Fences: the lowest version of a table's descriptor that a shard accepts from writers.
//!
//! A schema change places a fence above the present descriptor version before it reads the table. It then commits a
//! descriptor with at least the fence's version. A fence stays as long as its table. If the change fails, the old descriptor is
//! published again under the fence's version. The schema change does this itself. If its node is dead, the node that
//! leads the shard does it ([`Replica::abandoned_fences`]).
//!
//! # Invariants
//!
//! * The version of a fence only rises, so a writer that was refused once is never accepted with the same descriptor.

use std::collections::BTreeMap;

use super::command::Part;
use super::error::ReplicaError;
use super::proposer::Tail;
use super::replica::Replica;
use super::request::{FenceBody, ShardResponse, TableLockBody, Wait};
use crate::knob;
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::routing::IndexRef;
use shardforge_base::time::Mono;

/// The leader's volatile state of its fences. A new leader starts with an empty one.
#[derive(Debug, Default)]
pub(super) struct Fences {
    /// Descriptor versions that are known to be published.
    published: BTreeMap<TableId, u32>,
    /// For fences without a published descriptor: the transaction that placed the fence, and when its coordinator
    /// last reported it as running. The time is `None` if the transaction has ended.
    owners: BTreeMap<TableId, (TxnId, Option<Mono>)>,
}

impl Fences {
    /// Records that the coordinator of these transactions reports them as running.
    pub(super) fn keep(&mut self, txns: &[TxnId], now: Mono) {
        for (owner, last_report) in self.owners.values_mut() {
            if last_report.is_some() && txns.contains(owner) {
                *last_report = Some(now);
            }
        }
    }

    /// Marks a transaction as ended.
    pub(super) fn release(&mut self, txn: TxnId) {
        for (owner, last_report) in self.owners.values_mut() {
            if *owner == txn {
                *last_report = None;
            }
        }
    }
}

impl Replica {
    /// Serves a request for a table lock.
    pub(super) async fn serve_table_lock(
        &self,
        body: &TableLockBody,
    ) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        let may_wait = body.wait != Wait::No;
        let now = self.ports.clock.now().mono;
        let acquired = self.leader.borrow_mut().locks.acquire_table(body, may_wait, now)?;
        let Some(acquired) = acquired else { return Ok(ShardResponse::Done) };
        let token = self.await_lock(term, body.txn, acquired, body.wait).await?;
        self.confirm(term).await?;
        Ok(ShardResponse::TableLocked(token, self.leader.borrow().locks.closed_from(body.table)))
    }

    /// Places a fence. The answer names a transaction of PREPARE TRANSACTION that uses the table, if there is one.
    pub(super) async fn place_fence(
        &self,
        body: &FenceBody,
    ) -> Result<ShardResponse, ReplicaError> {
        let term = self.enter().await?;
        let FenceBody { table, version, txn } = *body;
        crate::mark!(FenceProposed, self.shard(), txn.node);
        let now = self.ports.clock.now().mono;
        self.leader.borrow_mut().fences.owners.insert(table, (txn, Some(now)));
        // Commits evaluated from now on see this version. Those evaluated earlier precede the fence in the log.
        self.propose(term, Part::PlaceFence { table, version, txn }, Tail::default()).await?;
        let user = self.applied_prepared_user(table);
        Ok(user.map_or(ShardResponse::Done, |user| ShardResponse::Users(vec![user])))
    }

    /// Removes the fences of tables that do not exist any more. The threshold must be above the end of every transaction
    /// that has used them.
    ///
    /// # Errors
    ///
    /// [`ReplicaError`] if this replica does not lead the shard.
    pub async fn remove_fences(&self, tables: &[TableId]) -> Result<(), ReplicaError> {
        for some in tables.chunks(knob::fences_at_once()) {
            let term = self.enter().await?;
            self.propose(term, Part::RemoveFences(some.to_vec()), Tail::default()).await?;
            let fences = &mut self.leader.borrow_mut().fences;
            for table in some {
                fences.published.remove(table);
                fences.owners.remove(table);
            }
        }
        Ok(())
    }

    /// Checks that a request's descriptor version is not below the table's fence, applied or only proposed.
    ///
    /// # Errors
    ///
    /// [`ReplicaError::WrongSchema`] if it is older.
    pub(super) fn check_fence(&self, index_ref: IndexRef) -> Result<(), ReplicaError> {
        let proposed = self.proposer.borrow().fence(index_ref.table);
        let fence = proposed.max(self.ports.machine.fence(index_ref.table));
        if index_ref.version < fence { Err(ReplicaError::WrongSchema) } else { Ok(()) }
    }

    /// Returns fences that may block all writers of their tables for ever: the transaction that placed the fence has
    /// ended or its node is dead, and no descriptor of the fence's version is known to be published. Returns none
    /// unless this replica is the serving leader.
    pub fn abandoned_fences(&self) -> Vec<(TableId, u32)> {
        if !self.is_serving() {
            return Vec::new();
        }
        let now = self.ports.clock.now().mono;
        let Fences { published, owners, .. } = &mut self.leader.borrow_mut().fences;
        let is_open = |table, version| published.get(&table).is_none_or(|known| *known < version);
        let mut fences = self.ports.machine.fences(is_open);
        fences.retain(|(table, _, owner)| {
            let owner = *owner;
            let known = owners.entry(*table).or_insert((owner, Some(now)));
            if known.0 != owner {
                *known = (owner, Some(now));
            }
            // A live coordinator reports its transactions every second, to a new leader too.
            self.is_over(owner)
                || known.1.is_none_or(|last_report| knob::lock_keep() <= now.since(last_report))
        });
        fences.into_iter().map(|(table, version, _)| (table, version)).collect()
    }

    /// Whether the incarnation of the node in which a transaction began has ended.
    pub(super) fn is_over(&self, txn: TxnId) -> bool {
        self.over.borrow().get(&txn.node).is_some_and(|last_ended| txn.incarnation <= *last_ended)
    }

    /// Records that a descriptor of this version is published for the table. Its fence no longer blocks writers.
    pub fn fence_published(&self, table: TableId, version: u32) {
        let fences = &mut self.leader.borrow_mut().fences;
        fences.published.insert(table, version);
        fences.owners.remove(&table);
    }
}
