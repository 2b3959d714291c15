//! Reads and locks in tables that contain provisional versions.

use std::collections::BTreeSet;

use super::marker::Marker;
use super::state::{family_of_key, table_of};
use crate::knob;
use crate::mvcc::read::{expect_filtered, expect_versions, versions_at};
use crate::replica::error::ReplicaError;
use crate::replica::replica::Replica;
use crate::replica::request::{LockMode, ShardResponse, TxnRef, Wait};
use crate::replica::reservation::ReadTarget;
use crate::storage::port::{ReadReply, ReadRequest, Version};
use crate::storage::provisional::{BatchReader, BatchState, FilteredRead, commit_timestamp};
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::timestamp::Timestamp;

/// The newest version of a key, and its transaction if that is another one and has not ended.
pub(in crate::replica) type NewestOrPending = (Option<Version>, Option<TxnId>);

impl Replica {
    /// Whether a read of a key's table at `at` must use the functions of this module.
    pub(in crate::replica) fn is_spilled(&self, key: &Key, at: Timestamp) -> bool {
        self.ports.machine.spills().affect(key, at)
    }

    /// Reads versions at `at`. No spilled transaction changes the result afterwards. The second value is `true` if one
    /// may change it at a later timestamp.
    pub(in crate::replica) async fn read_filtered(
        &self,
        term: u64,
        request: ReadRequest,
        reader: BatchReader,
        at: Timestamp,
    ) -> Result<(ReadReply, bool), ReplicaError> {
        // A refresh belongs to a commit, which may delay readers itself.
        let is_refresh = matches!(request, ReadRequest::ChangedIn { .. });
        // Each repetition follows the commit of a transaction that began before `at`.
        loop {
            let states = self.ports.machine.spills().states().clone();
            let read = Box::new(FilteredRead { request: request.clone(), reader, states });
            let (reply, skipped) =
                expect_filtered(self.pinned(term, ReadRequest::Filtered(read)).await?);
            let owners: BTreeSet<TxnId> =
                skipped.iter().filter_map(|batch| self.owner_of(*batch)).collect();
            for owner in owners {
                let marker = Marker::Commit.key(owner);
                if !is_refresh {
                    self.await_reservations(term, ReadTarget::Key(&marker), at, reader.txn).await?;
                }
                self.leader.borrow_mut().tscache.raise(&marker, at, None);
                self.wait_for_keys(term, &[marker], at).await?;
            }
            let spills = self.ports.machine.spills();
            let is_visible = |batch| matches!(spills.states().get(batch), Some(BatchState::Committed(commit)) if *commit <= at);
            // The record of a commit is removed when the threshold passes it.
            let is_removed = |batch| !spills.states().contains_key(batch);
            if !skipped.iter().any(|batch| is_visible(batch) || is_removed(batch)) {
                return Ok((reply, !skipped.is_empty()));
            }
        }
    }

    fn owner_of(&self, batch: Timestamp) -> Option<TxnId> {
        match self.ports.machine.spills().states().get(&batch)? {
            BatchState::Pending(txn) => Some(*txn),
            BatchState::Committed(_) | BatchState::Aborted => None,
        }
    }

    /// Returns the newest versions of keys of one family. A version that was committed above `at` has its commit
    /// timestamp.
    pub(in crate::replica) async fn newest_filtered(
        &self,
        term: u64,
        keys: &[Key],
        reader: BatchReader,
        at: Timestamp,
    ) -> Result<Vec<NewestOrPending>, ReplicaError> {
        let mut all = Vec::with_capacity(keys.len());
        for keys in keys.chunks(knob::keys_read_max()) {
            let request = versions_at(family_of_key(&keys[0]), keys, Timestamp::MAX);
            let states = self.ports.machine.spills().states().clone();
            let read = Box::new(FilteredRead { request, reader, states: states.clone() });
            let (reply, _) = expect_filtered(self.pinned(term, ReadRequest::Filtered(read)).await?);
            all.extend(expect_versions(reply, keys.len()).into_iter().map(|version| {
                let Some(mut version) = version else { return (None, None) };
                if let Some(BatchState::Pending(owner)) = states.get(&version.timestamp) {
                    return (Some(version), Some(*owner));
                }
                let committed = commit_timestamp(&states, version.timestamp);
                if at < committed {
                    version.timestamp = committed;
                }
                (Some(version), None)
            }));
        }
        Ok(all)
    }

    /// Returns another transaction whose durable locks exclude `txn` from one of these keys. A key that `txn` has not
    /// locked in the mode `weakest` counts as locked exclusively.
    pub(in crate::replica) fn guard_of<'a>(
        &self,
        txn: TxnId,
        keys: impl Iterator<Item = &'a Key> + Clone,
        weakest: LockMode,
    ) -> Option<TxnId> {
        let spills = self.ports.machine.spills();
        let mode_of = |key| match self.leader.borrow().locks.mode_of(txn, key) {
            mode if mode.covers(weakest) => mode,
            _ => LockMode::Exclusive,
        };
        let found = spills.unfinished().filter(|record| record.txn != txn).find(|record| {
            record.guards.iter().flatten().any(|(span, mode)| {
                keys.clone().any(|key| span.contains(&key.0) && !mode.is_compatible(mode_of(key)))
            })
        });
        found.map(|record| record.txn)
    }

    /// Returns a transaction of PREPARE TRANSACTION that uses a table.
    pub(in crate::replica) async fn prepared_user(
        &self,
        table: TableId,
    ) -> Result<ShardResponse, ReplicaError> {
        self.confirm(self.enter().await?).await?;
        Ok(ShardResponse::Users(self.applied_prepared_user(table).into_iter().collect()))
    }

    /// As [`Self::prepared_user`], in the entries that this replica has applied.
    pub(in crate::replica) fn applied_prepared_user(&self, table: TableId) -> Option<TxnId> {
        let spills = self.ports.machine.spills();
        let found = spills.unfinished().find(|record| {
            record.guards.as_ref().is_some_and(|guards| {
                record.tables.contains_key(&table)
                    || guards.iter().any(|(span, _)| table_of(&span.start) == table)
            })
        });
        let found = found.map(|record| record.txn);
        // The abort borrows the state of the machine too.
        drop(spills);
        found.inspect(|user| self.abort_if_abandoned(*user))
    }

    /// Waits until a spilled transaction ends or rolls back to a savepoint. Deadlock detection includes this wait.
    ///
    /// # Errors
    ///
    /// Those of a wait for a lock.
    pub(in crate::replica) async fn await_spill(
        &self,
        term: u64,
        waiter: TxnRef,
        owner: TxnId,
        wait: Wait,
    ) -> Result<(), ReplicaError> {
        let until = self.ports.clock.now().mono + wait.duration();
        let undos = || self.ports.machine.spills().undos(owner);
        let before = undos();
        // The commit may be acknowledged already, so even NOWAIT must wait for its outcome.
        self.wait_for_keys(term, &Marker::keys(owner), Timestamp::MAX).await?;
        let result = loop {
            if !self.is_running(owner) || undos() != before {
                break Ok(());
            }
            self.abort_if_abandoned(owner);
            let now = self.ports.clock.now().mono;
            match wait {
                Wait::Slice { .. } if until <= now => return Err(ReplicaError::StillWaiting),
                _ if until <= now => break Err(ReplicaError::LockTimeout),
                _ => self.leader.borrow_mut().locks.wait_elsewhere(waiter, &[owner], None)?,
            }
            self.ports.clock.sleep_until(until.min(now + knob::spill_poll_every())).await;
            self.still(term)?;
        };
        self.leader.borrow_mut().locks.wait_elsewhere(waiter, &[], None)?;
        result
    }
}
