//! The system table of PREPARE TRANSACTION. It is not a part of the cached catalog.

use serde::{Deserialize, Serialize};

use super::store::{Described, SystemTable};
use crate::base::format::{self, Format};
use crate::base::key::Key;
use crate::txn::detached::DetachedTxn;

/// A transaction that waits for COMMIT PREPARED or ROLLBACK PREPARED.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct PreparedTransaction {
    /// The name that the client has given it.
    pub gid: String,
    /// The name of its user.
    pub owner: String,
    /// The name of its database.
    pub database: String,
    /// When it was prepared, in microseconds since the Unix epoch.
    pub prepared_us: i64,
    /// Where its rows and locks are.
    pub txn: DetachedTxn,
}

impl PreparedTransaction {
    /// Returns the key of the transaction with this name.
    pub fn key_of(gid: &str) -> Key {
        Self::TABLE.key_of_name(gid)
    }
}

impl Described for PreparedTransaction {
    const TABLE: SystemTable = SystemTable::PreparedTransactions;
    const FORMAT: Format = format::PREPARED_TRANSACTION;
    fn key(&self) -> Key {
        Self::key_of(&self.gid)
    }
}
