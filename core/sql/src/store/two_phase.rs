//! The system table of PREPARE TRANSACTION. It is not a part of the cached catalog.

use serde::{Deserialize, Serialize};

use shardforge_base::auth::principal::Principal;
use shardforge_base::codec::{CodecError, from_postcard, split_version};
use shardforge_base::format::{self, Format};
use shardforge_base::key::Key;
use shardforge_kv::txn::change_log::ChangeSummary;
use shardforge_kv::txn::detached::DetachedTxn;
use shardforge_planner::catalog::property::PropertyVisitor;
use shardforge_planner::catalog::system_table::{Described, SystemTable};

/// A transaction that waits for COMMIT PREPARED or ROLLBACK PREPARED.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct PreparedTransaction {
    /// The name that the client has given it.
    pub gid: String,
    /// The role that may finish it.
    pub owner: PreparedOwner,
    /// The name of its database.
    pub database: String,
    /// When it was prepared, in microseconds since the Unix epoch.
    pub prepared_us: i64,
    /// Where its rows and locks are.
    pub txn: DetachedTxn,
    /// What it has recorded for the change log.
    #[serde(skip)]
    pub changes: Option<ChangeSummary>,
}

/// The role that has prepared a transaction.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum PreparedOwner {
    /// Its OID.
    Role(u32),
    /// Its name, in a row of version 1.
    Named(String),
}

impl PreparedOwner {
    pub fn is(&self, role: &Principal) -> bool {
        match self {
            Self::Role(oid) => *oid == role.oid,
            Self::Named(name) => *name == role.name,
        }
    }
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

    fn properties(&mut self, all: &mut PropertyVisitor) {
        all.field("changes", 0, &mut self.changes);
    }

    fn decode_fields(row: &[u8]) -> Result<Self, CodecError> {
        match split_version(Self::FORMAT, row)? {
            (1, fields) => {
                from_postcard(fields).map(|(gid, name, database, prepared_us, txn)| Self {
                    gid,
                    owner: PreparedOwner::Named(name),
                    database,
                    prepared_us,
                    txn,
                    changes: None,
                })
            }
            (_, fields) => from_postcard(fields),
        }
    }
}
