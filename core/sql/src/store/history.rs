//! Exports the row versions since a backup, and selects those of a point in time. See `docs/decisions/1120-continuous-backups.md`.
//!
//! # Invariants
//!
//! * The changes up to a timestamp have all versions of each table and index that has got its descriptor among them. A load writes
//!   its rows below its commit, and also below timestamps that were exported already.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::large_object::LARGE_OBJECT_TABLES;
use super::restore::exported_places;
use super::rows;
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::id::{IndexId, SYSTEM_SHARD, TableId};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;
use shardforge_kv::mvcc::version::{self, STAMP_BYTES};
use shardforge_kv::replica::request::HistoryBody;
use shardforge_kv::storage::port::Family;
use shardforge_kv::storage::versioned::{physical_key, split_physical};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::export::BlockWriter;
use shardforge_kv::txn::source::TxnSource;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_planner::catalog::descriptor::{
    ColumnDescriptor, DatabaseDescriptor, TableDescriptor,
};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::system_table::{Descriptor, SystemTable};

/// The ids of a table and an index, with which their keys begin.
type Place = [u8; 8];

fn place(table: TableId, index: IndexId) -> Place {
    (u64::from(table.0) << 32 | u64::from(index.0)).to_be_bytes()
}

/// Decodes a version of a descriptor. Returns `None` for a tombstone.
fn described<D: Descriptor>(value: &[u8]) -> Result<Option<D>, CodecError> {
    let (header, row) = version::split(value)?;
    (!header.tombstone).then(|| D::decode(row)).transpose()
}

fn places_of(table: &TableDescriptor) -> impl Iterator<Item = Place> {
    table
        .stored_indexes()
        .chain(table.columns.iter().map(ColumnDescriptor::large_index))
        .map(|index| place(table.id, index))
}

/// Returns the places of the descriptors that were written in an interval, and whether each is new.
async fn changed_places(
    txn: &Transaction,
    interval: &HistoryBody,
) -> Result<BTreeMap<Place, bool>, TxnError> {
    let mut places = BTreeMap::new();
    let mut changed = BTreeSet::new();
    for includes_older in [false, true] {
        let mut body =
            HistoryBody { span: SystemTable::Tables.span(), includes_older, ..interval.clone() };
        while !(body.span.is_empty() || includes_older && changed.is_empty()) {
            for (Key(stored), found) in txn.history(SYSTEM_SHARD, &mut body).await? {
                let key = stored.slice(..stored.len() - STAMP_BYTES);
                if !includes_older {
                    changed.insert(key);
                } else if interval.after < found.at || !changed.remove(&key) {
                    continue;
                }
                let table = described(&found.value).map_err(rows::corrupted)?;
                places
                    .extend(table.iter().flat_map(places_of).map(|place| (place, !includes_older)));
            }
        }
    }
    Ok(places)
}

fn family_of(key: &[u8]) -> Family {
    if key.get(4..8).is_none_or(|index| index == [0; 4]) { Family::Data } else { Family::Index }
}

/// Returns the reads for one shard, in the order of their families and keys.
fn reads(interval: &HistoryBody, places: &BTreeMap<Place, bool>) -> Vec<HistoryBody> {
    let mut all = Vec::new();
    for family in [Family::Data, Family::Index] {
        let mut rest = interval.span.clone();
        let mut add = |span, includes_older| {
            all.push(HistoryBody { family, span, includes_older, ..*interval })
        };
        for (new, _) in
            places.iter().filter(|place_entry| *place_entry.1 && family_of(place_entry.0) == family)
        {
            let place_span = Span::prefix(new.to_vec().into());
            add(
                Span {
                    start: std::mem::replace(&mut rest.start, place_span.end.clone()),
                    end: place_span.start.clone(),
                },
                false,
            );
            add(place_span, true);
        }
        add(rest, false);
    }
    all
}

/// Returns the block of changes that follows the key `last`. They are those after a timestamp, up to that of the transaction.
pub async fn export(
    source: &TxnSource,
    txn: &Transaction,
    catalog: &Catalog,
    after: Timestamp,
    last: &[u8],
) -> Result<BlockWriter, TxnError> {
    let interval = HistoryBody {
        family: Family::Data,
        span: HistoryBody::all_tables(),
        after,
        up_to: txn.read_timestamp(),
        includes_older: false,
    };

    // Find the tables and indexes to export. Those marked with `true` also need their older versions.
    let mut places = BTreeMap::from_iter(
        exported_places(catalog)
            .iter()
            .map(|index_ref| (place(index_ref.table, index_ref.index), false)),
    );
    places.extend(changed_places(txn, &interval).await?);

    // The key `last` begins with its shard. The export continues in that shard and family.
    let (first, last) = last.split_first_chunk::<4>().unwrap_or((&[0; 4], &[]));
    let mut block = BlockWriter::default();
    let reached = (*first, family_of(last));

    // Read the history of each shard in order, until the block is full.
    let shards = source.router().cache().map().first_shards();
    for shard in shards {
        let head = shard.0.to_be_bytes();
        // Skip what earlier blocks contain.
        for mut body in
            reads(&interval, &places).into_iter().filter(|body| reached <= (head, body.family))
        {
            if reached == (head, body.family) {
                body.span.start = body.span.start.max(Key::from(last.to_vec()).successor());
            }
            while !body.span.is_empty() {
                let rows = txn.history(shard, &mut body).await?;
                for (key, found) in rows.iter().filter(|row| {
                    row.0.0.first_chunk().is_some_and(|prefix: &Place| places.contains_key(prefix))
                }) {
                    block.push(
                        [&head, &key.0],
                        &[&found.at.0.to_be_bytes()[..], &found.value].concat(),
                    );
                }
                if block.is_full() {
                    return Ok(block);
                }
            }
        }
    }
    Ok(block)
}

/// A row of a backup. Of those with one key, the greatest is the newest.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct DatedRow {
    /// The shard of `init` and the key.
    pub key: Bytes,
    /// The timestamp from which on it is visible.
    pub committed: Timestamp,
    /// Orders the versions of one transaction.
    stored: Timestamp,
    /// The version. It is empty for a deleted row.
    pub value: Bytes,
}

impl DatedRow {
    /// Decodes a row of the state at a timestamp, or without one a row of a block of changes.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if it is too short.
    pub fn decode(key: Bytes, value: Bytes, state: Option<Timestamp>) -> Result<Self, CodecError> {
        if let Some(committed) = state {
            return Ok(Self { key, committed, stored: Timestamp::MAX, value });
        }
        let committed = Timestamp(Reader::new(&value).u64()?);
        let (row_key, stored) =
            split_physical(&key).ok_or(CodecError::Malformed("key has no timestamp"))?;
        let value = Some(value.slice(STAMP_BYTES..))
            .filter(|stored_value| !version::is_tombstone(stored_value))
            .unwrap_or_default();
        Ok(Self { key: key.slice_ref(row_key), committed, stored, value })
    }

    /// Returns its key and its value in a block of changes.
    pub fn encode(&self) -> [Vec<u8>; 2] {
        [
            physical_key(&self.key, self.stored),
            [&self.committed.0.to_be_bytes()[..], &self.value].concat(),
        ]
    }

    /// Sorts rows by their keys, and keeps the newest of each.
    pub fn keep_newest(rows: &mut Vec<Self>) {
        rows.sort_unstable_by(|one, other| one.key.cmp(&other.key).then_with(|| other.cmp(one)));
        rows.dedup_by(|one, other| one.key == other.key);
    }
}

/// Selects the rows of a state that belong to its catalog. Changes also have those of dropped tables and of future ones.
#[derive(Debug, Default)]
pub struct LiveRows {
    /// The only database whose tables are wanted, and its OID.
    database: Option<(String, u32)>,
    table: Option<String>,
    places: BTreeSet<Place>,
}

impl LiveRows {
    /// Selects the catalog and the tables of one database. With a name, it omits the other tables that are no partitions.
    pub fn within(database: &str, table: Option<&str>) -> Self {
        Self {
            database: Some((database.to_owned(), 0)),
            table: table.map(str::to_owned),
            places: BTreeSet::new(),
        }
    }

    /// Whether a row is selected. Pass the newest row of each key, in key order.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if a descriptor cannot be decoded.
    pub fn admit(&mut self, row: &DatedRow) -> Result<bool, CodecError> {
        let mut key = Reader::new(&row.key);
        let shard = key.u32()?;
        let table = TableId(key.u32()?);
        let index = IndexId(key.u32()?);
        if row.value.is_empty() {
            return Ok(false);
        } else if shard != SYSTEM_SHARD.0 {
            return Ok(self.places.contains(&place(table, index))
                || self.table.is_none()
                    && LARGE_OBJECT_TABLES.iter().any(|index_ref| index_ref.table == table));
        } else if table.0 == SystemTable::Tables as u32 {
            let found = described::<TableDescriptor>(&row.value)?
                .filter(|descriptor| {
                    self.database.as_ref().is_none_or(|wanted| wanted.1 == descriptor.database)
                })
                .filter(|descriptor| {
                    descriptor.parent.is_some()
                        || descriptor.partitioning.is_some()
                        || self.table.as_ref().is_none_or(|name| *name == descriptor.name)
                });
            self.places.extend(found.iter().flat_map(places_of));
        } else if table.0 == SystemTable::Databases as u32
            && let Some((name, oid)) = &mut self.database
        {
            *oid = described::<DatabaseDescriptor>(&row.value)?
                .filter(|database| database.name == *name)
                .map_or(*oid, |database| database.oid);
        }
        Ok(true)
    }
}
