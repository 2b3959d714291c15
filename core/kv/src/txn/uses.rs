//! The table locks that the transactions of a node hold.
//!
//! A transaction takes a weak mode without a message: it only records the lock here. A transaction that wants a conflicting mode
//! asks each node to close the table. New weak locks are then requested from the system shard, and the node answers when the
//! earlier ones have ended.
//!
//! This module only makes transactions wait for each other. If a node does not answer, the schema change continues,
//! and the fence at the shards refuses writes under the old descriptor.
//!
//! # Source
//!
//! PostgreSQL's fast-path relation locks (`src/backend/storage/lmgr/README`, "Fast Path Locking"). Here a node takes
//! the role of a backend.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::knob;
use crate::step::StepHandle;
use crate::step::event::Event;
use shardforge_base::border::PanicSite;
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::map::FixedMap;
use shardforge_base::table_lock::{TableLockMode, TableLockModes};
use shardforge_base::time::Mono;

/// A table whose weak locks only the system shard may grant.
#[derive(Clone, Copy, Debug)]
struct Closed {
    /// The first weak mode to which this applies.
    from: TableLockMode,
    /// Its key in [`TableUses::closing_order`]. Each closing has a higher one.
    number: u64,
}

/// In the order of the ids. A statement can use thousands of partitions.
type Tables = SmallVec<(TableId, TableLockModes), 4>;

/// The uses and the closed tables of one node.
#[derive(Default)]
pub(super) struct TableUses {
    /// The uses by the transaction's number, which is unique in this process.
    uses: RefCell<FixedMap<u64, (TxnId, Tables)>>,
    closed: RefCell<BTreeMap<TableId, Closed>>,
    /// The closed tables, from the oldest to the newest.
    closing_order: RefCell<BTreeMap<u64, TableId>>,
    closings: Cell<u64>,
    /// Set and replaced when a use ends while a table is closed.
    ended: RefCell<Event>,
}

impl TableUses {
    pub(super) fn is_empty(&self) -> bool {
        self.uses.borrow().is_empty()
    }

    /// Records a weak lock. Returns `false` and records nothing if the system shard must grant it.
    pub(super) fn enter(&self, txn: TxnId, table: TableId, mode: TableLockMode) -> bool {
        PanicSite::TableLock.pass();
        let is_open = !self.is_closed(txn, table, mode);
        if is_open {
            self.add(txn, table, mode);
        }
        is_open
    }

    /// Records a granted lock.
    #[inline]
    pub(super) fn add(&self, txn: TxnId, table: TableId, mode: TableLockMode) {
        let mut uses = self.uses.borrow_mut();
        let (_, tables) = uses.entry(txn.number).or_insert_with(|| (txn, Tables::new()));
        match tables.binary_search_by_key(&table, |(id, _)| *id) {
            Ok(at) => tables[at].1 = tables[at].1.with(mode),
            Err(at) => tables.insert(at, (table, TableLockModes::default().with(mode))),
        }
    }

    /// Returns the tables that a transaction has locked.
    pub(super) fn entered(&self, txn: TxnId) -> Vec<(TableId, TableLockModes)> {
        self.uses.borrow().get(&txn.number).map(|(_, tables)| tables.to_vec()).unwrap_or_default()
    }

    /// Returns the modes in which a transaction has locked a table.
    pub(super) fn held(&self, txn: TxnId, table: TableId) -> TableLockModes {
        self.uses
            .borrow()
            .get(&txn.number)
            .map(|(_, tables)| found(tables, table))
            .unwrap_or_default()
    }

    /// Whether a transaction must request a weak mode from the system shard.
    #[inline]
    pub(super) fn is_closed(&self, txn: TxnId, table: TableId, mode: TableLockMode) -> bool {
        let closed = self.closed.borrow();
        !closed.is_empty()
            && closed.get(&table).is_some_and(|closed| closed.from <= mode)
            && !self.held(txn, table).covers(mode)
    }

    /// Whether any table is closed.
    pub(super) fn may_exclude(&self) -> bool {
        !self.closed.borrow().is_empty()
    }

    /// Removes the uses of a transaction that has ended.
    pub(super) fn leave(&self, txn: TxnId) {
        let known = self.uses.borrow_mut().remove(&txn.number).is_some();
        if known && !self.closed.borrow().is_empty() {
            self.ended.take().set();
        }
    }

    /// Reduces the uses of a transaction to earlier ones.
    pub(super) fn restore(&self, txn: TxnId, earlier: &[(TableId, TableLockModes)]) {
        if let Some((_, tables)) = self.uses.borrow_mut().get_mut(&txn.number) {
            *tables = earlier.into();
            tables.sort_unstable_by_key(|(id, _)| *id);
        }
        if !self.closed.borrow().is_empty() {
            self.ended.take().set();
        }
    }

    /// Closes a table to the weak modes that conflict with `mode`.
    pub(super) fn close(&self, table: TableId, mode: TableLockMode) {
        if let Some(from) = mode.closes_from() {
            self.add_closed(table, from);
        }
    }

    /// Waits until the locks of transactions other than `by` that conflict with `mode` have ended, or until `until`. Returns the
    /// remaining holders. Only a closed table may be awaited.
    pub(super) async fn await_users(
        &self,
        clock: &StepHandle,
        table: TableId,
        mode: TableLockMode,
        by: TxnId,
        until: Mono,
    ) -> Vec<TxnId> {
        loop {
            let users = self.users(table, mode, by);
            if users.is_empty() {
                return users;
            }
            let ended = self.ended.borrow().wait();
            if clock.timeout_at(until, ended).await.is_err() {
                return users;
            }
        }
    }

    /// Returns the number of the last closing.
    pub(super) fn closings(&self) -> u64 {
        self.closings.get()
    }

    /// Opens a table for the modes below `from`, or for all. Does nothing if it was closed again after the closing `last`.
    pub(super) fn open(&self, table: TableId, from: Option<TableLockMode>, last: u64) {
        let mut all = self.closed.borrow_mut();
        let Some(closed) = all.get_mut(&table).filter(|closed| closed.number <= last) else {
            return;
        };
        if let Some(from) = from {
            closed.from = closed.from.max(from);
        } else {
            self.closing_order.borrow_mut().remove(&closed.number);
            all.remove(&table);
        }
    }

    /// A table stays closed until its next use, which a dropped one never has. So the oldest one is evicted.
    fn add_closed(&self, table: TableId, mut from: TableLockMode) {
        let mut closed = self.closed.borrow_mut();
        let mut order = self.closing_order.borrow_mut();
        if let Some(earlier) = closed.remove(&table) {
            order.remove(&earlier.number);
            from = from.min(earlier.from);
        }
        if knob::closed_tables_max() <= closed.len()
            && let Some((_, oldest)) = order.pop_first()
        {
            closed.remove(&oldest);
        }
        self.closings.update(|count| count + 1);
        let number = self.closings.get();
        order.insert(number, table);
        closed.insert(table, Closed { from, number });
    }

    /// Returns the transactions other than `by` whose locks of a table conflict with `mode`, in ascending order.
    fn users(&self, table: TableId, mode: TableLockMode, by: TxnId) -> Vec<TxnId> {
        let uses = self.uses.borrow();
        let users =
            uses.values().filter(|(txn, tables)| *txn != by && found(tables, table).excludes(mode));
        let mut users: Vec<TxnId> = users.map(|(txn, _)| *txn).collect();
        users.sort_unstable();
        users
    }
}

fn found(tables: &Tables, table: TableId) -> TableLockModes {
    tables.binary_search_by_key(&table, |(id, _)| *id).map(|at| tables[at].1).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use TableLockMode::{AccessExclusive, AccessShare, RowExclusive, Share};

    fn txn(number: u64) -> TxnId {
        TxnId { number, ..TxnId::default() }
    }

    fn closed(from: TableLockMode) -> TableUses {
        let uses = TableUses::default();
        assert!(uses.enter(txn(1), TableId(7), AccessShare));
        assert!(uses.enter(txn(2), TableId(7), RowExclusive));
        uses.add_closed(TableId(7), from);
        uses
    }

    #[test]
    fn a_closed_table_accepts_only_modes_that_a_transaction_covers() {
        let uses = closed(AccessShare);
        assert_eq!(uses.users(TableId(7), AccessExclusive, txn(9)), [txn(1), txn(2)]);
        assert!(uses.enter(txn(2), TableId(7), AccessShare));
        assert!(!uses.enter(txn(1), TableId(7), RowExclusive));
        assert!(!uses.enter(txn(3), TableId(7), AccessShare));
        assert!(uses.enter(txn(3), TableId(8), RowExclusive), "another table");
    }

    #[test]
    fn an_index_build_does_not_block_readers() {
        let uses = closed(RowExclusive);
        assert_eq!(uses.users(TableId(7), Share, txn(9)), [txn(2)]);
        assert!(uses.enter(txn(3), TableId(7), AccessShare));
        assert!(!uses.enter(txn(1), TableId(7), RowExclusive), "a reader that wants to write");
        uses.open(TableId(7), None, uses.closings());
        assert!(uses.enter(txn(1), TableId(7), RowExclusive));
        uses.leave(txn(2));
        assert_eq!(uses.users(TableId(7), Share, txn(9)), [txn(1)]);
    }

    #[test]
    fn an_answer_from_before_a_closing_does_not_open_the_table() {
        let uses = closed(RowExclusive);
        let last = uses.closings();
        uses.add_closed(TableId(7), RowExclusive);
        uses.open(TableId(7), None, last);
        assert!(!uses.enter(txn(3), TableId(7), RowExclusive));
    }
}
