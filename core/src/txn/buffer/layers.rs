//! Takes the rows out of a write buffer, so that they can be spilled. Writes to the catalog remain.

use std::collections::BTreeMap;

use super::{Buffer, Buffered, Share, cost, shares_of};
use crate::base::key::Key;
use crate::replica::request::Expect;

impl Buffer {
    /// Returns the bytes that were written to user tables since the last spill.
    pub(in crate::txn) fn unspilled_bytes(&self) -> usize {
        (self.bytes + self.undo.bytes).saturating_sub(self.bytes_after_spill)
    }

    /// Removes the writes to user tables. Returns those before the first savepoint, then those after each savepoint, in
    /// shares of about `share_bytes`.
    pub(in crate::txn) fn take_layers(&mut self, share_bytes: usize) -> Vec<Vec<Share>> {
        let mut rows: BTreeMap<Key, Buffered> =
            self.writes.extract_if(.., |_, write| !write.place.is_system()).collect();
        self.bytes = self.writes.iter().map(|(key, write)| cost(key, write)).sum();
        let mut layers = Vec::new();
        for entries in self.undo.take(|key| rows.contains_key(key)).into_iter().rev() {
            let mut layer = BTreeMap::new();
            for (key, old) in entries.into_iter().rev() {
                let Some(newer) = rows.remove(&key) else { continue };
                let expect = if old.is_some() { Expect::Any } else { newer.expect };
                // Only the first write of a key has a requirement for the stored version.
                layer.entry(key.clone()).or_insert(newer).expect = expect;
                rows.extend(old.map(|old| (key, *old)));
            }
            layers.push(shares_of(&layer, share_bytes));
        }
        layers.push(shares_of(&rows, share_bytes));
        layers.reverse();
        self.bytes_after_spill = self.bytes + self.undo.bytes;
        layers
    }
}
