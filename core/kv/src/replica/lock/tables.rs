//! The queues of table locks, in the system shard.
//!
//! Each mode of a table has its own key, which all of its holders share. So a savepoint, a handover and the end of a transaction
//! treat these locks as they treat those of rows. This module decides on the conflicts between the eight keys of a table.
//!
//! Most holders of weak modes are known only to their nodes (`txn::uses`). A request that conflicts with weak modes therefore
//! joins the queue first, and is granted only after its transaction has reported that the nodes have no such holder. A *tentative*
//! request reverses that order.
//!
//! # Source
//!
//! PostgreSQL's `src/backend/storage/lmgr/README`: a holder goes before the waiters that wait for it, and a cycle that depends on
//! the order of a queue is resolved by another order.

use std::collections::BTreeMap;

use super::{Acquired, LockTable, Waiter};
use crate::replica::error::ReplicaError;
use crate::replica::request::{LockMode, TableLockBody};
use crate::step::channel::oneshot;
use shardforge_base::error::WaitReport;
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_base::map::FixedMap;
use shardforge_base::table_lock::{TableLockMode, TableLockModes};
use shardforge_base::time::Mono;

/// No table has keys that begin with it.
const PREFIX: [u8; 8] = [0; 8];

/// A place in the queue of a table.
#[derive(Debug)]
pub(super) struct TableWaiter {
    txn: TxnId,
    mode: TableLockMode,
    /// The holders that the nodes have reported, in ascending order. `None` before the first report.
    users: Option<Vec<TxnId>>,
}

/// What one search for a cycle has listed. Without it, the edges of a queue would grow with the square of its length.
#[derive(Default)]
pub(super) struct ListedWaits {
    /// The position of each waiter in the queues that the search has reached.
    places: FixedMap<TxnId, usize>,
    /// For each table and mode, the last position whose blockers are listed.
    last: BTreeMap<(TableId, TableLockMode), usize>,
}

fn key_of(table: TableId, mode: TableLockMode) -> Key {
    [&PREFIX[..], &table.0.to_be_bytes(), &[mode as u8]].concat().into()
}

/// Returns the table if a key is that of a table lock.
#[inline]
pub(super) fn table_of(key: &Key) -> Option<TableId> {
    let [id @ .., _]: [u8; 5] = key.0.strip_prefix(&PREFIX)?.try_into().ok()?;
    Some(TableId(u32::from_be_bytes(id)))
}

impl LockTable {
    /// Grants a table lock, or adds the transaction to the table's queue. A request may be repeated.
    /// Returns `None` if the transaction is in the queue, and must ask the nodes for the holders of weak modes.
    ///
    /// # Errors
    ///
    /// As [`Self::acquire`].
    pub fn acquire_table(
        &mut self,
        body: &TableLockBody,
        may_wait: bool,
        now: Mono,
    ) -> Result<Option<Acquired>, ReplicaError> {
        let TableLockBody { txn, table, mode, .. } = *body;
        let key = key_of(table, mode);
        self.admit(txn.id, &key, now)?;
        if let Some(holder) = self.locks.get(&key).and_then(|entry| entry.holder(txn.id)) {
            return Ok(Some(Acquired::Granted(holder.token)));
        }

        // Join the queue, or renew the place in it. A report counts only if the nodes were closed while the place existed.
        let (sender, answer) = oneshot::channel();
        let queue = self.table_queues.entry(table).or_default();
        let waiters = &mut self.locks.entry(key.clone()).or_default().waiters;
        let mut has_new_waits = true;
        let needs_report;
        if let Some(waiter) = waiters.iter_mut().find(|waiter| waiter.txn.id == txn.id)
            && let Some(place) = queue.iter_mut().find(|place| place.txn == txn.id)
        {
            waiter.sender = sender;
            has_new_waits = false;
            if let Some(users) = &body.users {
                let mut users = users.clone();
                users.sort_unstable();
                let known = place.users.as_deref();
                has_new_waits = known.is_none_or(|known| {
                    users.iter().any(|user| known.binary_search(user).is_err())
                });
                place.users = Some(users);
            }
            needs_report = !place.is_ready();
        } else if limit::LOCK_WAITERS_MAX <= queue.len() {
            self.remove_if_unused(&key);
            return Err(ReplicaError::Limit("waiters of one lock".to_owned()));
        } else {
            needs_report = mode.closes_from().is_some() && !body.is_tentative;
            for place in queue.iter_mut().filter(|place| !body.held.excludes(place.mode)) {
                place.forget_user(txn.id);
            }
            let at = queue.iter().position(|place| body.held.excludes(place.mode));
            let place = TableWaiter { txn: txn.id, mode, users: (!needs_report).then(Vec::new) };
            queue.insert(at.unwrap_or(queue.len()), place);
            waiters.push_back(Waiter { txn, mode: LockMode::Shared, sender });
            self.waiting.insert(txn.id, key);
            self.elsewhere.remove(&txn.id);
            // A waiter that never reports is never granted, so it must expire as a silent holder does.
            self.held.entry(txn.id).or_default().at = self.now;
        }
        self.grant_table_waiters(table);
        if !may_wait && !self.table_blockers(table, txn.id).is_empty() {
            self.stop_waiting(txn.id);
            return Err(ReplicaError::LockTimeout);
        }
        if has_new_waits {
            self.break_cycles(txn.id);
        }
        let is_waiting = self.waiting.contains_key(&txn.id);
        Ok((!needs_report || !is_waiting).then_some(Acquired::Queued(answer)))
    }

    /// Returns the first weak mode that conflicts with a holder or a waiter of a table.
    pub fn closed_from(&self, table: TableId) -> Option<TableLockMode> {
        let used = TableLockMode::ALL
            .into_iter()
            .filter(|mode| self.locks.contains_key(&key_of(table, *mode)));
        used.filter_map(TableLockMode::closes_from).min()
    }

    /// Returns the transactions other than `txn` whose locks in this shard conflict with a mode.
    fn table_holders(
        &self,
        table: TableId,
        mode: TableLockMode,
        txn: TxnId,
    ) -> impl Iterator<Item = TxnId> {
        let entries =
            mode.conflicts().iter().filter_map(move |held| self.locks.get(&key_of(table, held)));
        let holders = entries.flat_map(|entry| &entry.holders).map(|holder| holder.txn);
        holders.filter(move |holder| *holder != txn)
    }

    /// Returns the earlier waiters and the holders that a transaction waits for in the queue of a table.
    pub(super) fn table_blockers(&self, table: TableId, txn: TxnId) -> Vec<TxnId> {
        let Some((queue, at)) = self.place_of(table, txn) else { return Vec::new() };
        let TableWaiter { mode, users, .. } = &queue[at];
        let earlier = queue[..at].iter().filter(|place| mode.conflicts().contains(place.mode));
        let holders = self.table_holders(table, *mode, txn).chain(users.iter().flatten().copied());
        earlier.map(|place| place.txn).chain(holders).collect()
    }

    /// As [`Self::blockers_of`], but may omit transactions that an earlier call with `listed` has returned.
    pub(super) fn new_blockers(&self, txn: TxnId, listed: &mut ListedWaits) -> Vec<TxnId> {
        let table = self.waiting.get(&txn).and_then(table_of);
        let Some((table, queue)) =
            table.and_then(|table| Some((table, self.table_queues.get(&table)?)))
        else {
            return self.blockers_of(txn);
        };
        if !listed.places.contains_key(&txn) {
            listed.places.extend(queue.iter().enumerate().map(|(at, place)| (place.txn, at)));
        }
        let Some(&at) = listed.places.get(&txn) else { return Vec::new() };
        let TableWaiter { mode, users, .. } = &queue[at];
        let Some(last) = listed.last.get_mut(&(table, *mode)) else {
            listed.last.insert((table, *mode), at);
            return self.table_blockers(table, txn);
        };
        let has_same_users = *users == queue[*last].users;
        let new_users = users.as_deref().filter(|_| !has_same_users).unwrap_or_default();
        let earlier =
            queue[at.min(*last)..at].iter().filter(|place| mode.conflicts().contains(place.mode));
        *last = at.max(*last);
        earlier.map(|place| place.txn).chain(new_users.iter().copied()).collect()
    }

    /// Returns the report of the nodes, if it names `blocker` as a holder of the table for which `waiter` waits.
    pub(super) fn reported_use(&self, waiter: TxnId, blocker: TxnId) -> Option<WaitReport> {
        let table = self.waiting.get(&waiter).and_then(table_of)?;
        let (queue, at) = self.place_of(table, waiter)?;
        let TableWaiter { mode, users, .. } = &queue[at];
        users.as_ref()?.contains(&blocker).then_some(WaitReport::Nodes(table, *mode))
    }

    fn place_of(&self, table: TableId, txn: TxnId) -> Option<(&[TableWaiter], usize)> {
        let queue = self.table_queues.get(&table)?;
        Some((queue, queue.iter().position(|place| place.txn == txn)?))
    }

    /// Removes the places of transactions that no longer wait, and grants the locks that nothing before them excludes.
    pub(super) fn grant_table_waiters(&mut self, table: TableId) {
        let Some(mut queue) = self.table_queues.remove(&table) else { return };
        let mut earlier = TableLockModes::default();
        queue.retain(|place| {
            let TableWaiter { txn, mode, .. } = *place;
            if !self.waiting.contains_key(&txn) {
                return false;
            }
            if !place.is_ready()
                || earlier.excludes(mode)
                || self.table_holders(table, mode, txn).next().is_some()
            {
                earlier = earlier.with(mode);
                return true;
            }
            if let Some((key, waiter)) = self.leave_queue(txn) {
                let _ = waiter.sender.send(Ok(self.grant(txn, &key, LockMode::Shared)));
            }
            false
        });
        if !queue.is_empty() {
            self.table_queues.insert(table, queue);
        }
    }

    /// Tries to end a cycle of waits by moving one of its transactions forward in the queue of a table. Returns whether it has.
    pub(super) fn reorder(&mut self, cycle: &[TxnId]) -> bool {
        for (step, &txn) in cycle.iter().enumerate().rev() {
            let blocker = cycle[(step + 1) % cycle.len()];
            let Some(table) = self.waiting.get(&txn).and_then(table_of) else { continue };
            let place = |txn| self.place_of(table, txn).map(|(_, at)| at);
            let Some((to, from)) = place(blocker).zip(place(txn)).filter(|(to, from)| to < from)
            else {
                continue;
            };
            // All new waits are for the moved transaction. So the move has added no cycle if none contains it.
            for to in [to, 0] {
                self.table_queues.entry(table).or_default()[to..=from].rotate_right(1);
                if self.find_cycle(txn).is_none() {
                    self.grant_table_waiters(table);
                    return true;
                }
                self.table_queues.entry(table).or_default()[to..=from].rotate_left(1);
            }
        }
        false
    }

    /// Describes a broken invariant of the locks of a table.
    pub(super) fn table_problem(&self, table: TableId) -> Option<&'static str> {
        TableLockMode::ALL.into_iter().find_map(|mode| {
            let entry = self.locks.get(&key_of(table, mode))?;
            let is_excluded = |txn| self.table_holders(table, mode, txn).next().is_some();
            if entry.holders.iter().any(|holder| is_excluded(holder.txn)) {
                return Some("holders that exclude each other");
            }
            let lacks_place = |waiter: &Waiter| self.place_of(table, waiter.txn.id).is_none();
            entry.waiters.iter().any(lacks_place).then_some("a waiter without a place")
        })
    }
}

impl TableWaiter {
    fn is_ready(&self) -> bool {
        self.users.as_ref().is_some_and(Vec::is_empty)
    }

    /// Removes a reported holder that has returned to a savepoint since. Only a new report can show that none is left.
    fn forget_user(&mut self, txn: TxnId) {
        if let Some(users) = &mut self.users
            && let Ok(at) = users.binary_search(&txn)
        {
            users.remove(at);
            self.users.take_if(|users| users.is_empty());
        }
    }
}
