//! The values that determine which shard owns a row: its table, and the hash of its sharding columns.

use serde::{Deserialize, Serialize};

use crate::id::{IndexId, TableId};

/// Tables with lower identifiers are system tables.
pub const SYSTEM_TABLES_END: u32 = 100;

/// The table or index of a request, and the descriptor version that the caller used.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct IndexRef {
    /// The table. Tables below [`SYSTEM_TABLES_END`] are in the system shard.
    pub table: TableId,
    /// The version of the table's descriptor. A shard refuses writers with a version below its fence.
    pub version: u32,
    /// The index. 0 is the table's own rows.
    pub index: IndexId,
}

impl IndexRef {
    /// Whether the table is in the system shard.
    pub const fn is_system(self) -> bool {
        self.table.0 < SYSTEM_TABLES_END
    }
}

/// Which shards may hold the rows of a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Route {
    /// The shard of this hash: all requested rows have it in common.
    Hash(u16),
    /// The shards of two hashes: each requested row has one of them.
    Either([u16; 2]),
    /// All data shards.
    All,
}
