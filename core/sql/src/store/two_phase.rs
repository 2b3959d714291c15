//! The system table of PREPARE TRANSACTION. It is not a part of the cached catalog.

use serde::{Deserialize, Serialize};

use shardforge_base::codec::is_default;
use shardforge_base::format::{self, Format};
use shardforge_base::key::Key;
use shardforge_kv::txn::change_log::ChangeSummary;
use shardforge_kv::txn::detached::DetachedTxn;
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};

/// A transaction that waits for COMMIT PREPARED or ROLLBACK PREPARED.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreparedTransaction {
    /// The name that the client has given it.
    pub gid: String,
    /// The OID of the role that may finish it.
    pub owner: u32,
    /// The name of its database.
    pub database: String,
    /// When it was prepared, in microseconds since the Unix epoch.
    pub prepared_us: i64,
    /// Where its rows and locks are.
    pub txn: DetachedTxn,
    /// What it has recorded for the change log.
    #[serde(default, skip_serializing_if = "is_default")]
    pub changes: Option<ChangeSummary>,
}

impl PreparedTransaction {
    /// Returns the key of the transaction with this name.
    pub fn key_of(gid: &str) -> Key {
        Self::TABLE.key_of_name(gid)
    }
}

impl Descriptor for PreparedTransaction {
    const TABLE: SystemTable = SystemTable::PreparedTransactions;
    const FORMAT: Format = format::PREPARED_TRANSACTION;
    shardforge_planner::named_codec!();

    fn key(&self) -> Key {
        Self::key_of(&self.gid)
    }
}
