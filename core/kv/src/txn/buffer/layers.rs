//! Takes the rows out of a write buffer, so that they can be spilled. Writes to the catalog remain.

use std::collections::BTreeMap;

use super::{Buffer, Buffered, Share, cost, shares_of};
use crate::replica::request::Expect;
use crate::shard::map::ShardMap;
use crate::txn::types::CommandNumber;
use shardforge_base::key::Key;

/// The position of writes among the open commands and savepoints.
#[derive(Clone, Copy, Debug)]
pub(in crate::txn) struct Layer {
    /// The number of savepoints before the writes.
    pub(in crate::txn) level: usize,
    /// The first open command or savepoint after them.
    pub(in crate::txn) end: CommandNumber,
}

impl Buffer {
    /// Returns the bytes that were written to user tables since the last spill.
    pub(in crate::txn) fn unspilled_bytes(&self) -> usize {
        self.all_bytes().saturating_sub(self.bytes_after_spill)
    }

    /// Removes the writes to user tables. Returns them in shares of about `share_bytes`, earlier layers first.
    pub(in crate::txn) fn take_layers(
        &mut self,
        map: &ShardMap,
        share_bytes: usize,
    ) -> Vec<(Layer, Share)> {
        let mut layers: BTreeMap<CommandNumber, BTreeMap<Key, Buffered>> = BTreeMap::new();
        for (key, newest) in self.writes.extract_if(.., |_, write| !write.index_ref.is_system()) {
            let mut first = None;
            for mut write in self.replaced.remove(&key).into_iter().flatten().chain([newest]) {
                let end = self.commands.boundary_after(write.command);
                // Only the first batch with a key has a requirement for the stored version.
                if *first.get_or_insert(end) != end {
                    write.expect = Expect::Any;
                }
                layers.entry(end).or_default().insert(key.clone(), write);
            }
        }
        self.undo.retain(|entry| self.writes.contains_key(&entry.key));
        self.bytes = self.writes.iter().map(|(key, write)| cost(key, write)).sum();
        self.replaced_bytes = self.replaced.values().flatten().map(Buffered::kept_bytes).sum();
        self.bytes_after_spill = self.all_bytes();
        let shares = layers.into_iter().flat_map(|(end, writes)| {
            let level = self.commands.savepoints.partition_point(|savepoint| *savepoint < end);
            shares_of(&writes, map, share_bytes)
                .into_iter()
                .map(move |share| (Layer { level, end }, share))
        });
        shares.collect()
    }
}
