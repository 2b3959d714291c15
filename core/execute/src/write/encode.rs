//! Encodes many new rows and their index entries on a worker thread.
//!
//! A worker reports no errors. Its caller writes the same rows in the usual way then, which finds the error with all
//! its details.

use std::rc::Rc;

use bytes::Bytes;

use super::TableWriter;
use crate::bulk::BulkEntry;
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::Key;
use shardforge_base::work;
use shardforge_kv::txn::types::WriteKind;
use shardforge_planner::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::codec::LARGE_BYTES;
use shardforge_value::codec::RowStamp;
use shardforge_value::codec::has_references;
use shardforge_value::datum::Datum;

/// The rows of a table and the entries of its indexes, each sorted by key. The number is the position of the index.
pub type EncodedRows = Vec<(usize, IndexId, Vec<BulkEntry>)>;

/// The entries of one index in one block of memory, with the ends of each key and value.
#[derive(Debug, Default)]
struct EntryBlock {
    bytes: Vec<u8>,
    entries: Vec<(usize, u16, usize)>,
}

impl EntryBlock {
    fn push(&mut self, key: &Key, hash: u16, row: &[u8]) {
        self.bytes.extend_from_slice(&key.0);
        self.entries.push((self.bytes.len(), hash, self.bytes.len() + row.len()));
        self.bytes.extend_from_slice(row);
    }

    fn into_sorted(self) -> Vec<BulkEntry> {
        let bytes = Bytes::from(self.bytes);
        let mut start = 0;
        let mut entries: Vec<_> = self
            .entries
            .into_iter()
            .map(|(middle, hash, end)| {
                (
                    Key(bytes.slice(std::mem::replace(&mut start, end)..middle)),
                    hash,
                    bytes.slice(middle..end),
                )
            })
            .collect();
        entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        entries
    }
}

pub struct BatchEncoder {
    pub access: TableAccess,
    rows: EntryBlock,
    indexes: Vec<(usize, EntryBlock)>,
}

impl BatchEncoder {
    /// Whether the entries of an index can be made without evaluating expressions.
    pub fn supports(index: &IndexDescriptor) -> bool {
        index.options.is_plain() && !index.options.is_hashed() && !index.options.is_checked_later()
    }

    /// Creates an encoder that makes the entries of the secondary indexes among these positions.
    pub fn new(table: &TableDescriptor, indexes: impl Iterator<Item = usize>) -> Self {
        Self {
            access: TableAccess::new(Rc::new(table.clone())),
            rows: EntryBlock::default(),
            indexes: indexes
                .filter(|at| !table.indexes[*at].primary)
                .map(|at| (at, EntryBlock::default()))
                .collect(),
        }
    }

    /// Adds a row and its entries, unless it may have large values. `bytes` is its stored form, so `row` needs only the columns of keys.
    pub fn add_row(&mut self, row: &[Datum], bytes: &[u8], rowid: (i64, i64)) -> Option<()> {
        let (key, hash) = self.access.row_key(row, || rowid).ok()?;
        if LARGE_BYTES < bytes.len() || has_references(bytes) {
            return None;
        }
        self.rows.push(&key, hash, bytes);
        self.add_entries(row, &key)
    }

    pub fn add_entries(&mut self, row: &[Datum], key: &Key) -> Option<()> {
        work::charge(work::WRITE);
        for (at, block) in &mut self.indexes {
            let entry =
                self.access.index_entry(&self.access.descriptor.indexes[*at], row, key).ok()?;
            block.push(&entry.key, entry.hash, &entry.row);
        }
        Some(())
    }

    pub fn finish(self) -> EncodedRows {
        let entries = self
            .indexes
            .into_iter()
            .map(|(at, block)| (at, self.access.descriptor.indexes[at].id, block.into_sorted()));
        [(0, IndexId(0), self.rows.into_sorted())].into_iter().chain(entries).collect()
    }
}

impl TableWriter<'_> {
    /// Encodes a row, and records its stamp.
    pub(super) fn encode(&mut self, stamp: RowStamp, row: &[Datum]) -> Result<Bytes, SqlError> {
        self.last_stamp = stamp;
        self.access.encode(stamp, row)
    }

    /// Whether NOT NULL and unique keys are all that an inserted row must be checked for.
    pub fn accepts_encoded(&self) -> bool {
        let table = &self.access.descriptor;
        (self.is_bulk || self.refusals.is_some())
            && !self.refers
            && !crate::capture::may_record(table, self.context)
            && table.indexes.iter().all(BatchEncoder::supports)
            && table.triggers.is_empty()
            && table.checks.is_empty()
            && table.partitioning.is_none()
            && table.parent.is_none()
            && table.columns.iter().all(|column| {
                !column.is_computed()
                    && column.rules == TypeRules::default()
                    && !column.ty.has_field_rules()
            })
    }

    /// Writes the result of a [`BatchEncoder`].
    pub async fn put_encoded(&mut self, rows: EncodedRows) -> Result<(), SqlError> {
        for (at, index, entries) in rows {
            self.context.tick(entries.len() / 2).await;
            let index_ref = self.access.index_ref(index);
            let is_unique = self.access.is_unique(index);
            for (key, hash, row) in entries {
                if self.is_bulk {
                    self.bulk_put(at, index, key, hash, row)?;
                } else {
                    self.push(
                        index_ref,
                        hash,
                        key,
                        if is_unique { WriteKind::Insert(row) } else { WriteKind::Put(row) },
                        None,
                        self.tags[at],
                    );
                }
            }
        }
        self.flush_if_full().await
    }
}
