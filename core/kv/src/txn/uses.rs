//! Table uses: which transactions of this node use which tables, and which tables a schema change has closed.
//!
//! Recording a use needs no message. A schema change asks each node to close the table. New uses then wait, and the
//! node answers when the earlier ones have ended.
//!
//! This module only makes transactions wait for each other. If a node does not answer, the schema change continues,
//! and the fence at the shards refuses writes under the old descriptor.
//!
//! # Source
//!
//! PostgreSQL's fast-path relation locks (`src/backend/storage/lmgr/README`, "Fast Path Locking"). Here a node takes
//! the role of a backend.

use std::cell::RefCell;
use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::knob;
use crate::replica::request::TableUse;
use crate::step::StepHandle;
use crate::step::event::Event;
use shardforge_base::border::PanicSite;
use shardforge_base::id::{TableId, TxnId};
use shardforge_base::map::FixedMap;
use shardforge_base::time::Mono;

/// A table that is closed by a schema change.
#[derive(Clone, Copy, Debug)]
struct Closed {
    by: TxnId,
    /// The weakest use that is excluded.
    from: TableUse,
    /// Its key in [`TableUses::closing_order`].
    number: u64,
}

/// In the order of the ids. A statement can use thousands of partitions.
type Tables = SmallVec<[(TableId, TableUse); 4]>;

/// The uses and the closed tables of one node.
#[derive(Default)]
pub(super) struct TableUses {
    /// The uses by the transaction's number, which is unique in this process.
    uses: RefCell<FixedMap<u64, (TxnId, Tables)>>,
    closed: RefCell<BTreeMap<TableId, Closed>>,
    /// The closed tables, from the oldest to the newest.
    closing_order: RefCell<BTreeMap<u64, TableId>>,
    /// Set and replaced when a use ends while a table is closed.
    ended: RefCell<Event>,
}

impl TableUses {
    pub(super) fn is_empty(&self) -> bool {
        self.uses.borrow().is_empty()
    }

    /// Records that a transaction uses a table. Returns `false` and records nothing if another transaction has closed
    /// the table for this use. A transaction for which the schema change already waits may go on using the table.
    pub(super) fn enter(&self, txn: TxnId, table: TableId, what: TableUse) -> bool {
        PanicSite::TableLock.pass();
        let closed = {
            let closed = self.closed.borrow();
            if closed.is_empty() { None } else { closed.get(&table).copied() }
        };
        let mut uses = self.uses.borrow_mut();
        let known = uses.get(&txn.number).and_then(|(_, tables)| found(tables, table));
        if known.is_some_and(|known| what <= known) {
            return true;
        }
        if let Some(closed) = closed
            && closed.by != txn
            && closed.from <= what
            && known.is_none_or(|known| known < closed.from)
        {
            return false;
        }
        let (_, tables) = uses.entry(txn.number).or_insert_with(|| (txn, Tables::new()));
        match tables.binary_search_by_key(&table, |(id, _)| *id) {
            Ok(at) => tables[at].1 = what,
            Err(at) => tables.insert(at, (table, what)),
        }
        true
    }

    /// Returns the tables that a transaction uses, and those that it has closed. The last value is `true` for the
    /// closed ones.
    pub(super) fn of(&self, txn: TxnId) -> Vec<(TableId, TableUse, bool)> {
        let uses = self.uses.borrow();
        let closed = self.closed.borrow();
        let used = uses.get(&txn.number).into_iter().flat_map(|(_, tables)| tables);
        let closed = closed.iter().filter(|(_, closed)| closed.by == txn);
        let used = used.map(|(table, what)| (*table, *what, false));
        used.chain(closed.map(|(table, closed)| (*table, closed.from, true))).collect()
    }

    /// Returns the tables that a transaction uses.
    pub(super) fn entered(&self, txn: TxnId) -> Vec<(TableId, TableUse)> {
        self.uses.borrow().get(&txn.number).map(|(_, tables)| tables.to_vec()).unwrap_or_default()
    }

    /// Whether another transaction than `txn` has closed a table for this use.
    pub(super) fn is_closed(&self, txn: TxnId, table: TableId, what: TableUse) -> bool {
        let closed = self.closed.borrow();
        !closed.is_empty()
            && closed.get(&table).is_some_and(|closed| closed.by != txn && closed.from <= what)
    }

    /// Whether any table is closed, and no schema change waits for this transaction.
    pub(super) fn may_exclude(&self, txn: TxnId) -> bool {
        !self.closed.borrow().is_empty() && !self.uses.borrow().contains_key(&txn.number)
    }

    /// Removes the uses of a transaction that has ended.
    pub(super) fn leave(&self, txn: TxnId) {
        let known = self.uses.borrow_mut().remove(&txn.number).is_some();
        if known && !self.closed.borrow().is_empty() {
            self.ended.take().set();
        }
    }

    /// Reduces the uses of a transaction to earlier ones.
    pub(super) fn restore(&self, txn: TxnId, earlier: &[(TableId, TableUse)]) {
        if let Some((_, tables)) = self.uses.borrow_mut().get_mut(&txn.number) {
            *tables = earlier.into();
            tables.sort_unstable_by_key(|(id, _)| *id);
        }
        if !self.closed.borrow().is_empty() {
            self.ended.take().set();
        }
    }

    /// Closes a table to new uses of `from` or stronger, except by the transaction `by`. Waits until the earlier uses
    /// have ended, or until `until`. Returns the transactions that still use the table.
    pub(super) async fn close(
        &self,
        clock: &StepHandle,
        table: TableId,
        from: TableUse,
        by: TxnId,
        until: Mono,
    ) -> Vec<TxnId> {
        self.add_closed(table, by, from);
        loop {
            let users = self.users(table, from, by);
            if users.is_empty() {
                return users;
            }
            let ended = self.ended.borrow().wait();
            if clock.timeout_at(until, ended).await.is_err() {
                return users;
            }
        }
    }

    /// Opens a table after the end of the schema change.
    pub(super) fn open(&self, table: TableId) {
        if let Some(closure) = self.closed.borrow_mut().remove(&table) {
            self.closing_order.borrow_mut().remove(&closure.number);
        }
    }

    /// A table stays closed until its next use, which a dropped one never has. So the oldest one is evicted.
    fn add_closed(&self, table: TableId, by: TxnId, from: TableUse) {
        self.open(table);
        let mut closed = self.closed.borrow_mut();
        let mut order = self.closing_order.borrow_mut();
        if knob::closed_tables_max() <= closed.len()
            && let Some((_, oldest)) = order.pop_first()
        {
            closed.remove(&oldest);
        }
        let number = order.last_key_value().map_or(0, |(last, _)| last + 1);
        order.insert(number, table);
        closed.insert(table, Closed { by, from, number });
    }

    /// Returns the transactions other than `by` whose use of a table is `from` or stronger, in ascending order.
    fn users(&self, table: TableId, from: TableUse, by: TxnId) -> Vec<TxnId> {
        let uses = self.uses.borrow();
        let stands = |tables: &Tables| found(tables, table).is_some_and(|what| from <= what);
        let users = uses.values().filter(|(txn, tables)| *txn != by && stands(tables));
        let mut users: Vec<TxnId> = users.map(|(txn, _)| *txn).collect();
        users.sort_unstable();
        users
    }
}

fn found(tables: &Tables, table: TableId) -> Option<TableUse> {
    tables.binary_search_by_key(&table, |(id, _)| *id).ok().map(|at| tables[at].1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn txn(number: u64) -> TxnId {
        TxnId { number, ..TxnId::default() }
    }

    fn closed(from: TableUse) -> TableUses {
        let uses = TableUses::default();
        assert!(uses.enter(txn(1), TableId(7), TableUse::Read));
        assert!(uses.enter(txn(2), TableId(7), TableUse::Write));
        uses.add_closed(TableId(7), txn(9), from);
        uses
    }

    #[test]
    fn a_closed_table_accepts_only_transactions_already_waited_for() {
        let uses = closed(TableUse::Read);
        assert_eq!(uses.users(TableId(7), TableUse::Read, txn(9)), [txn(1), txn(2)]);
        assert!(uses.enter(txn(1), TableId(7), TableUse::Write), "it is waited for");
        assert!(!uses.enter(txn(3), TableId(7), TableUse::Read));
        assert!(uses.enter(txn(3), TableId(8), TableUse::Write), "another table");
        assert!(uses.enter(txn(9), TableId(7), TableUse::Write), "its own");
    }

    #[test]
    fn an_index_build_does_not_block_readers() {
        let uses = closed(TableUse::Write);
        assert_eq!(uses.users(TableId(7), TableUse::Write, txn(9)), [txn(2)]);
        assert!(uses.enter(txn(3), TableId(7), TableUse::Read));
        assert!(!uses.enter(txn(1), TableId(7), TableUse::Write), "a reader that wants to write");
        assert!(uses.enter(txn(2), TableId(7), TableUse::Write));
        uses.open(TableId(7));
        assert!(uses.enter(txn(1), TableId(7), TableUse::Write));
        uses.leave(txn(2));
        assert_eq!(uses.users(TableId(7), TableUse::Write, txn(9)), [txn(1)]);
    }
}
