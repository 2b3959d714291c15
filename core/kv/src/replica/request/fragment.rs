//! A part of a query that runs on the node of a shard's leader. Only the layer of SQL decodes its plan and its output.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use shardforge_base::id::TxnId;
use shardforge_base::key::{HashRange, Key};
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;

/// Asks for one page of a fragment's output. The node keeps no state between two pages.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct FragmentBody {
    /// The reading transaction. It keeps the versions of its timestamp.
    pub txn: TxnId,
    /// The table.
    pub index_ref: IndexRef,
    /// The hashes of the rows to read. They keep their meaning in a split or a merge.
    pub hashes: HashRange,
    /// The first key to read.
    pub from: Key,
    /// The reader's timestamp.
    pub at: Timestamp,
    /// What to do with the rows.
    pub plan: Bytes,
}

/// The output of a fragment for a span of keys.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct FragmentPage {
    /// The rows. It is empty if there are none.
    pub output: Bytes,
    /// The number of rows that were read for them.
    pub scanned: usize,
    /// The first key that was not read, or `None` at the end of the table.
    pub resume: Option<Key>,
}
