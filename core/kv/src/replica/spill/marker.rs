//! Markers: keys whose commit changes the phase of a spilled transaction.
//!
//! # Format
//!
//! ```text
//! 0 u64 ‖ node u32be ‖ incarnation u64be ‖ number u64be ‖ kind u8  →  tombstone
//! ```

use shardforge_base::id::{Incarnation, IndexId, NodeId, TableId, TxnId};
use shardforge_base::key::Key;
use shardforge_base::routing::IndexRef;

/// The place of the markers in each data shard. No table has it.
pub const MARKERS: IndexRef = IndexRef { table: TableId(0), version: 0, index: IndexId(0) };

/// The effect of a committed marker.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Marker {
    /// The pending batches are committed at the marker's timestamp.
    Commit = 0,
    /// The transaction no longer ends with its coordinator. For PREPARE TRANSACTION.
    Detach = 1,
    /// The pending batches are aborted. For ROLLBACK PREPARED.
    Abort = 2,
}

impl Marker {
    const ALL: [Self; 3] = [Self::Commit, Self::Detach, Self::Abort];

    /// Returns the key of this marker for a transaction.
    pub fn key(self, txn: TxnId) -> Key {
        let node = txn.node.0.to_be_bytes();
        let incarnation = txn.incarnation.0.to_be_bytes();
        [&[0; 8][..], &node, &incarnation, &txn.number.to_be_bytes(), &[self as u8]].concat().into()
    }

    /// Returns the keys of all markers of a transaction. Each change of its record holds their latches.
    pub(in crate::replica) fn keys(txn: TxnId) -> [Key; 3] {
        Self::ALL.map(|marker| marker.key(txn))
    }

    /// Decodes a key. Returns `None` if it is not a marker.
    pub fn of(key: &Key) -> Option<(TxnId, Self)> {
        let (node, rest) = key.0.strip_prefix(&[0; 8])?.split_first_chunk()?;
        let (incarnation, rest) = rest.split_first_chunk()?;
        let (number, [kind]) = rest.split_first_chunk()? else { return None };
        let txn = TxnId {
            node: NodeId(u32::from_be_bytes(*node)),
            incarnation: Incarnation(u64::from_be_bytes(*incarnation)),
            number: u64::from_be_bytes(*number),
        };
        Some((txn, *Self::ALL.get(usize::from(*kind))?))
    }
}
