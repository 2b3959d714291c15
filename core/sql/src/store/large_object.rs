//! Stores large objects in two tables of the data shards. See `docs/decisions/0950-large-objects.md`.
//!
//! A key has the database, the OID and, for a page, its number. Missing bytes below the size of an object are zero.
//!
//! # Invariants
//!
//! * A transaction that writes a page also writes the row of its object. So pages need no locks.
//! * No page has bytes beyond the size of its object.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::rows::corrupted;
use shardforge_base::auth::privilege::AclItem;
use shardforge_base::codec::{from_versioned, to_versioned};
use shardforge_base::format::LARGE_OBJECT;
use shardforge_base::id::{IndexId, TableId};
use shardforge_base::key::{Key, Span};
use shardforge_base::limit;
use shardforge_base::map::stable_hash;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{CommandNumber, Found, RowWrite, ScanRequest, WriteKind};

/// The OID of `pg_largeobject`.
pub const CLASS: u32 = 2613;
pub const PAGES: IndexRef = IndexRef { table: TableId(CLASS), version: 1, index: IndexId(0) };
pub const OBJECTS: IndexRef = IndexRef { table: TableId(2995), ..PAGES };
/// Both tables. They have no descriptors.
pub const LARGE_OBJECT_TABLES: [IndexRef; 2] = [PAGES, OBJECTS];

/// The size of a page, as in PostgreSQL.
pub const PAGE_BYTES: u64 = 2_048;
/// The maximum size of an object.
pub const OBJECT_BYTES_MAX: u64 = i32::MAX as u64 * PAGE_BYTES;

/// The row of a large object.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct LargeObject {
    /// The role that owns it.
    pub owner: u32,
    /// Its privileges. `None` stands for the default.
    pub list: Option<Vec<AclItem>>,
    /// Its size in bytes.
    pub size: u64,
    /// Whether the catalog may have a comment on it.
    pub has_comment: bool,
}

impl LargeObject {
    pub fn decode(found: &Found) -> Result<Self, TxnError> {
        from_versioned(LARGE_OBJECT, &found.row).map_err(corrupted)
    }

    pub fn encode(&self) -> Bytes {
        to_versioned(LARGE_OBJECT, self)
    }
}

/// Identifies a large object in the cluster.
#[derive(Clone, Copy, Debug)]
pub struct LargeObjectId {
    pub database: u32,
    pub oid: u32,
}

fn key_of(table: IndexRef, numbers: &[u32]) -> Key {
    let all = [table.table.0, table.index.0].into_iter().chain(numbers.iter().copied());
    Vec::from_iter(all.flat_map(u32::to_be_bytes)).into()
}

impl LargeObjectId {
    /// Returns the object of a key, and the number of the page or 0.
    pub fn of_key(key: &Key) -> (Self, u32) {
        let number =
            |at: usize| key.0.as_chunks::<4>().0.get(at).copied().map_or(0, u32::from_be_bytes);
        (Self { database: number(2), oid: number(3) }, number(4))
    }

    pub fn hash(self) -> u16 {
        stable_hash(&self.oid.to_be_bytes()) as u16
    }

    pub fn key(self) -> Key {
        key_of(OBJECTS, &[self.database, self.oid])
    }

    /// Returns the key of the page that contains a position.
    pub fn page_key(self, position: u64) -> Key {
        key_of(PAGES, &[self.database, self.oid, (position / PAGE_BYTES) as u32])
    }

    /// Returns the row of the object, or `None` if it does not exist.
    pub async fn find(
        self,
        txn: &Transaction,
        command: CommandNumber,
    ) -> Result<Option<LargeObject>, TxnError> {
        let route = Route::Hash(self.hash());
        let found = txn.get_one(OBJECTS, route, &self.key(), command).await?;
        found.as_ref().map(LargeObject::decode).transpose()
    }

    /// Returns a write of the object's row or of one of its pages.
    pub fn write(
        self,
        index_ref: IndexRef,
        key: Key,
        kind: WriteKind,
        seen: Option<Timestamp>,
    ) -> RowWrite {
        RowWrite { index_ref, hash: self.hash(), key, kind, seen, tag: 0 }
    }

    /// Returns a scan of the pages with bytes from `start` up to `end`.
    pub fn pages(self, start: u64, end: u64) -> LargeObjectScan {
        let span = Span {
            start: self.page_key(start),
            end: self.page_key(end.next_multiple_of(PAGE_BYTES)),
        };
        LargeObjectScan {
            table: PAGES,
            route: Route::Hash(self.hash()),
            rest: (start < end).then_some(span),
        }
    }
}

/// A scan of one of the tables.
pub struct LargeObjectScan {
    table: IndexRef,
    route: Route,
    rest: Option<Span>,
}

impl LargeObjectScan {
    /// Creates a scan of the keys that begin with some numbers.
    pub fn new(table: IndexRef, numbers: &[u32]) -> Self {
        let route = match *numbers {
            [database, oid] => Route::Hash(LargeObjectId { database, oid }.hash()),
            _ => Route::All,
        };
        Self { table, route, rest: Some(Span::prefix(key_of(table, numbers))) }
    }

    /// Returns the next rows, or `None` at the end. A batch may be empty.
    pub async fn next(
        &mut self,
        txn: &Transaction,
        command: CommandNumber,
    ) -> Result<Option<Vec<Found>>, TxnError> {
        let Some(span) = self.rest.take() else { return Ok(None) };
        let rows_max = limit::KEYS_READ_MAX;
        let request = ScanRequest {
            index_ref: self.table,
            route: self.route,
            span,
            reverse: false,
            rows_max,
        };
        let batch = txn.scan_as_of(request, command).await?;
        self.rest = batch.resume;
        Ok(Some(batch.rows))
    }
}
