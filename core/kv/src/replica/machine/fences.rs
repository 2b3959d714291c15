//! The replicated state of fences. `replica::fence` has the part of the leader.

use super::{FENCE, Fence, Machine, keyed};
use crate::storage::port::{Family, WriteBatch};
use shardforge_base::codec::to_versioned;
use shardforge_base::format;
use shardforge_base::id::{TableId, TxnId};

impl Machine {
    /// Returns the lowest accepted descriptor version of a table. It is 0 without a fence.
    pub fn fence(&self, table: TableId) -> u32 {
        self.state.borrow().fences.get(&table).map_or(0, |fence| fence.version)
    }

    /// Returns the fences that `wanted` selects by table and version, each with the transaction that placed it.
    pub fn fences(&self, wanted: impl Fn(TableId, u32) -> bool) -> Vec<(TableId, u32, TxnId)> {
        let state = self.state.borrow();
        let wanted = state.fences.iter().filter(|(table, fence)| wanted(**table, fence.version));
        wanted.map(|(table, fence)| (*table, fence.version, fence.owner)).collect()
    }

    pub(super) fn place_fence(
        &self,
        table: TableId,
        version: u32,
        txn: TxnId,
        batch: &mut WriteBatch,
    ) {
        let state = &mut *self.state.borrow_mut();
        let fence = state.fences.entry(table).or_default();
        state.spills.fenced(txn, table, fence.version, version, batch);
        // If two transactions proposed the same version, the first one has failed.
        if fence.version <= version {
            *fence = Fence { version, owner: txn };
        }
        batch.put(Family::Meta, keyed(FENCE, table.0), to_versioned(format::FENCE, fence));
    }

    pub(super) fn remove_fences(&self, tables: &[TableId], batch: &mut WriteBatch) {
        for table in tables {
            self.state.borrow_mut().fences.remove(table);
            batch.delete(Family::Meta, keyed(FENCE, table.0));
        }
    }
}
