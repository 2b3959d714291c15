//! Storage format of a table: the keys and encodings of its rows and index entries.
//!
//! ```text
//! row          table id · 0 · primary key columns (or the generated row id)  ->  the row
//! index entry  table id · index id · columns [· key columns of the row]      ->  key columns of the row
//!              a covering index adds to the key: the included values · their length u16
//! large value  table id · index id of the column · key columns of the row    ->  the value
//! ```
//!
//! The entry of a unique index contains the row's key columns only if one of its columns is NULL. So two rows with
//! the same values have the same entry key, and the second one is a duplicate.
//!
//! The hash of a row is that of its shard key. The hash of an entry is that of its first column, unless the index contains
//! a column that the parameter `shard_key` names. A table with a serial key derives both in [its own way](shardforge_planner::catalog::serial_routing).

use std::borrow::Cow;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use super::included;
use shardforge_base::codec::{CodecError, Reader};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::id::IndexId;
use shardforge_base::key::{HashRange, Key, Span};
use shardforge_base::limit;
use shardforge_base::routing::{IndexRef, Route};
use shardforge_kv::txn::error::TxnError;
use shardforge_kv::txn::keys::RoutedKey;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_kv::txn::types::{CommandNumber, Found, GetRequest, LockWait, Locking};
use shardforge_planner::catalog::counters::ScanCounters;
use shardforge_planner::catalog::descriptor::{ColumnDescriptor, IndexDescriptor, TableDescriptor};
use shardforge_planner::catalog::statistics::StatisticsCache;
use shardforge_value::codec::{
    KeyReader, RowDecoder, RowEncoder, RowStamp, decode_field, decode_key_column,
    encode_key_column, encode_key_prefix, hash16,
};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use shardforge_value::types::enums::UNKNOWN_LABEL;

/// Length of the stamp and the version that precede the key in the id of a row that was read, in bytes.
pub const VERSION_BYTES: usize = 12;

/// Length of table id and index id in bytes.
pub const PREFIX_BYTES: usize = 8;
/// Size to which the scratch buffer is reduced after a large row, in bytes.
const SCRATCH_BYTES_MAX: usize = 64 << 10;

/// A table's descriptor with its encoder and decoder.
#[derive(Debug)]
pub struct TableAccess {
    pub descriptor: Rc<TableDescriptor>,
    /// [`TableDescriptor::named_shard_key`]
    named_shard_key: Option<u16>,
    encoder: RowEncoder,
    pub decoder: RowDecoder,
    /// The bound expressions of its descriptor. The executor sets them on the first use.
    pub rules: OnceCell<RowRules>,
    /// Buffer for encoding a row. The result is copied, so that it uses only the memory it needs.
    scratch: RefCell<Vec<u8>>,
    /// The counters of full scans, followed by those of each index.
    scans: OnceCell<Box<[Arc<ScanCounters>]>>,
}

/// The bound expressions of a table.
#[derive(Debug, Default)]
pub struct RowRules {
    /// Ordinals and values of computed columns.
    pub computed: Vec<(usize, Expr)>,
    /// The conditions of the CHECK constraints, in the order of the descriptor.
    pub checks: Vec<Expr>,
    /// Their positions, in the order of evaluation.
    pub check_order: smallvec::SmallVec<usize, 2>,
    /// The columns with a domain or a precision, and the expressions that apply it.
    pub restricted: Vec<(usize, Expr)>,
}

/// An index entry.
#[derive(Debug)]
pub struct IndexEntry {
    pub key: Key,
    pub hash: u16,
    pub row: Bytes,
}

impl TableAccess {
    pub fn new(descriptor: Rc<TableDescriptor>) -> Self {
        let types: Vec<_> = descriptor.columns.iter().map(|column| column.ty.clone()).collect();
        let defaults = defaults(&descriptor);
        let (encoder, decoder) = if descriptor.dropped.is_empty() {
            let encoder = RowEncoder::new(types.clone());
            (encoder, RowDecoder::new(types, defaults))
        } else {
            let slots = descriptor.columns.iter().map(|column| usize::from(column.id)).collect();
            let stored = usize::from(descriptor.next_column());
            let encoder = RowEncoder::new(types).with_slots(slots, stored);
            (encoder, RowDecoder::with_dropped(stored_types(&descriptor), defaults))
        };
        let (rules, scratch, scans) = Default::default();
        let named_shard_key = descriptor.named_shard_key();
        Self { descriptor, named_shard_key, encoder, decoder, rules, scratch, scans }
    }

    /// Returns the counters of the index at a position, or those of full scans. Only the first call looks them up.
    #[inline]
    pub fn scans(&self, all: &StatisticsCache, index: Option<usize>) -> &Arc<ScanCounters> {
        let find = || {
            let indexes = self.descriptor.indexes.iter().map(|index| index.oid);
            [self.descriptor.oid].into_iter().chain(indexes).map(|oid| all.scans(oid)).collect()
        };
        &self.scans.get_or_init(find)[index.map_or(0, |at| at + 1)]
    }

    /// Returns the place of an index for requests to a shard. Index 0 contains the rows.
    pub fn index_ref(&self, index: IndexId) -> IndexRef {
        IndexRef { table: self.descriptor.id, version: self.descriptor.version, index }
    }

    /// Returns the place of the table's rows for requests to a shard.
    pub fn rows(&self) -> IndexRef {
        self.index_ref(IndexId(0))
    }

    /// Returns the span of all keys of an index.
    pub fn span(&self, index: IndexId) -> Span {
        Span::prefix(self.prefix(index).into())
    }

    /// Returns the prefix of all keys of an index.
    pub fn prefix(&self, index: IndexId) -> Vec<u8> {
        let mut key = Vec::with_capacity(32);
        encode_key_prefix(&mut key, self.descriptor.id.0, index.0);
        key
    }

    /// Returns the key of a row and the hash of its sharding columns. Calls `rowid` if the table has no primary key.
    pub fn row_key(
        &self,
        row: &[Datum],
        rowid: impl FnOnce() -> (i64, i64),
    ) -> Result<(Key, u16), SqlError> {
        let mut key = self.prefix(IndexId(0));
        let hash = match self.descriptor.primary() {
            Some(primary) => {
                for column in &primary.columns {
                    encode_key_column(
                        &mut key,
                        &row[usize::from(column.column)],
                        column.descending,
                    );
                }
                self.shard_hash(row)
            }
            None => {
                let (high, low) = rowid();
                // The row id ends with the hash of a shard key, so that the key alone leads to the row.
                let hash = self.named_shard_key.map(|_| self.shard_hash(row));
                let low = hash.map_or(low, |hash| low << u16::BITS | i64::from(hash));
                let parts = [Datum::Int8(high), Datum::Int8(low)];
                for part in &parts {
                    encode_key_column(&mut key, part, false);
                }
                hash.unwrap_or_else(|| hash16(&parts))
            }
        };
        Ok((checked(key, "row")?, hash))
    }

    /// Returns the routing hash of an existing row: of its sharding columns, or of its generated row id.
    pub fn hash_of(&self, row: &[Datum], key: &Key) -> Result<u16, SqlError> {
        if !self.descriptor.hidden_rowid {
            return Ok(self.shard_hash(row));
        }
        let mut reader = KeyReader::new(&key.0[PREFIX_BYTES..]);
        let high = decode_key_column(&mut reader, &DataType::Int8, false).map_err(corrupted)?;
        let low = decode_key_column(&mut reader, &DataType::Int8, false).map_err(corrupted)?;
        Ok(match (self.named_shard_key, &low) {
            (Some(_), Datum::Int8(low)) => *low as u16,
            _ => hash16(&[high, low]),
        })
    }

    fn shard_hash(&self, row: &[Datum]) -> u16 {
        match self.descriptor.shard_key.as_slice() {
            [one] => self.key_hash(std::slice::from_ref(&row[usize::from(*one)])),
            many => {
                let columns: Vec<_> = many.iter().map(|at| row[usize::from(*at)].clone()).collect();
                hash16(&columns)
            }
        }
    }

    /// Returns the hash of a row with these values in its sharding columns.
    #[inline]
    fn key_hash(&self, values: &[Datum]) -> u16 {
        match (self.descriptor.serial_routing, values) {
            (Some(routing), [key]) => routing.row_hash(key),
            _ => hash16(values),
        }
    }

    /// Returns the hash of the entries of a secondary index with this value at its [`Self::routing_position`].
    #[inline]
    fn hash_in(&self, index: &IndexDescriptor, value: &Datum) -> u16 {
        let value = &*keyed(index, value);
        match self.descriptor.serial_routing {
            Some(routing) if index.options.is_ordinary() => routing.entry_hash(value),
            _ => hash16(std::slice::from_ref(value)),
        }
    }

    /// Returns the key and the route of the row with these primary key values, which are in the order of the key.
    pub fn point(&self, values: &[Datum]) -> (Key, Route) {
        let mut key = self.prefix(IndexId(0));
        let Some(primary) = self.descriptor.primary() else {
            return (key.into(), Route::All);
        };
        for (column, value) in primary.columns.iter().zip(values) {
            encode_key_column(&mut key, value, column.descending);
        }
        let of = |ordinal: &u16| {
            let at = primary.columns.iter().position(|column| column.column == *ordinal);
            at.and_then(|at| values.get(at)).cloned()
        };
        let sharding: Option<SmallVec<_, 2>> = self.descriptor.shard_key.iter().map(of).collect();
        let route = sharding.map_or(Route::All, |columns| Route::Hash(self.key_hash(&columns)));
        (key.into(), route)
    }

    /// Returns the route of the row with this key, which contains all sharding columns.
    fn route_of(&self, key: &Key) -> Result<Route, SqlError> {
        match self.descriptor.primary() {
            Some(primary) => Ok(self.point(&self.key_values(primary, key).map_err(corrupted)?).1),
            None => Ok(Route::Hash(self.hash_of(&[], key)?)),
        }
    }

    /// Whether the row with this key has one of some hashes. A damaged key has all.
    pub fn has_hash(&self, key: &Key, hashes: HashRange) -> bool {
        hashes == HashRange::ALL
            || !matches!(self.route_of(key), Ok(Route::Hash(hash)) if !hashes.contains(hash))
    }

    /// Locks rows by their keys. See [`Transaction::lock`].
    pub async fn lock(
        &self,
        txn: &Rc<Transaction>,
        keys: Vec<Key>,
        locking: Locking,
        command: CommandNumber,
    ) -> Result<Vec<Option<Found>>, SqlError> {
        let Locking { mode: lock, wait } = locking;
        let failed = |failure| lock_failure(failure, wait, &self.descriptor.name);
        let index_ref = self.rows();
        if let [key] = keys.as_slice() {
            let route = self.route_of(key)?;
            return txn
                .lock(GetRequest { index_ref, route, keys, lock, wait }, command)
                .await
                .map_err(failed);
        }
        let routed = self.routed(keys)?;
        Box::pin(txn.get_routed_as_of(index_ref, &routed, locking, command)).await.map_err(failed)
    }

    /// Whether one of the needed columns can contain an array. Columns beyond `needed` count as needed.
    pub fn has_arrays(&self, needed: &[bool]) -> bool {
        self.descriptor.columns.iter().enumerate().any(|(at, column)| {
            matches!(column.ty, DataType::Array(_) | DataType::Row(_))
                && needed.get(at).is_none_or(|needed| *needed)
        })
    }

    /// Returns the hash of the sharding columns in the key of a row.
    pub fn hash_of_key(&self, key: &Key) -> Result<u16, SqlError> {
        hash_of_route(self.route_of(key)?)
    }

    /// Adds to each key of a row the hash of its sharding columns.
    pub fn routed(&self, keys: Vec<Key>) -> Result<Vec<RoutedKey>, SqlError> {
        let routed = |key: Key| self.hash_of_key(&key).map(|hash| (key, hash));
        keys.into_iter().map(routed).collect()
    }

    /// Returns the key of a unique index for these values, which are in the order of its columns. Returns `None` if one of
    /// them is NULL, because such a key equals no other.
    pub fn unique_key(&self, index: &IndexDescriptor, values: &[Datum]) -> Option<RoutedKey> {
        let is_comparable = index.options.nulls_equal || !values.iter().any(Datum::is_null);
        is_comparable.then(|| self.complete_key(index, values))
    }

    /// Returns the key and the hash for the values of all columns of a unique index.
    ///
    /// # Panics
    ///
    /// If a value of the primary key is missing.
    pub fn complete_key(&self, index: &IndexDescriptor, values: &[Datum]) -> RoutedKey {
        if !index.primary {
            let routing = self.routing_position(index).map(|at| &values[at]);
            let hash = routing.map_or_else(|| hash16(&[]), |value| self.hash_in(index, value));
            return (self.index_prefix(index, values).into(), hash);
        }
        match self.point(values) {
            (key, Route::Hash(hash)) => (key, hash),
            _ => unreachable!("the primary key contains the sharding columns"),
        }
    }

    /// Returns the key of the row to which an entry of a unique index refers.
    pub fn row_of_unique(&self, index: &IndexDescriptor, found: &Found) -> Key {
        if index.primary { found.key.clone() } else { self.row_key_of_entry(&found.row) }
    }

    /// Returns the prefix of all index keys whose first columns have these values.
    pub fn index_prefix(&self, index: &IndexDescriptor, values: &[Datum]) -> Vec<u8> {
        let mut key = self.prefix(index.id);
        for (column, value) in index.columns.iter().zip(values) {
            encode_key_column(&mut key, &keyed(index, value), column.descending);
        }
        key
    }

    /// Returns the position of the key of a secondary index that selects the shard of an entry. `None` if all entries have one hash.
    #[inline]
    fn routing_position(&self, index: &IndexDescriptor) -> Option<usize> {
        let named = self.named_shard_key.filter(|_| index.options.is_ordinary());
        let position =
            named.and_then(|named| index.columns.iter().position(|key| key.column == named));
        (!index.options.is_one_group()).then_some(position.unwrap_or(0))
    }

    /// Returns the hash of a stored entry of a secondary index.
    pub fn hash_of_entry(&self, index: &IndexDescriptor, key: &Key) -> Result<u16, CodecError> {
        Ok(match self.routing_position(index) {
            None => hash16(&[]),
            Some(0) => self.hash_in(index, &self.first_key_value(index, key)?),
            Some(at) => self.hash_in(index, &self.key_values(index, key)?[at]),
        })
    }

    /// Returns the route to the index entries whose keys begin with these values.
    pub fn index_route(&self, index: &IndexDescriptor, values: &[Datum]) -> Route {
        if index.primary {
            return self.point(values).1;
        }
        let routing = self.routing_position(index).and_then(|at| values.get(at));
        routing.map_or(Route::All, |value| Route::Hash(self.hash_in(index, value)))
    }

    /// Returns the entry of a row in a secondary index.
    pub fn index_entry(
        &self,
        index: &IndexDescriptor,
        row: &[Datum],
        row_key: &Key,
    ) -> Result<IndexEntry, SqlError> {
        self.entry_of(
            index,
            index.columns.iter().map(|key| &row[usize::from(key.column)]),
            row,
            row_key,
        )
    }

    /// Returns the entry of an index for the values of its keys.
    pub fn entry_of<'v>(
        &self,
        index: &IndexDescriptor,
        mut values: impl Iterator<Item = &'v Datum> + Clone,
        row: &[Datum],
        row_key: &Key,
    ) -> Result<IndexEntry, SqlError> {
        let mut key = self.prefix(index.id);
        let mut has_null = false;
        for (column, value) in index.columns.iter().zip(values.clone()) {
            has_null |= value.is_null() && !index.options.nulls_equal;
            encode_key_column(&mut key, &keyed(index, value), column.descending);
        }
        let suffix = row_key.0.slice(PREFIX_BYTES..);
        if !index.unique || has_null {
            key.extend_from_slice(&suffix);
        }
        if index.options.is_covering {
            included::append(&mut key, &self.descriptor, index, row);
        }
        let routing = self.routing_position(index).and_then(|at| values.nth(at));
        let hash = routing.map_or_else(|| hash16(&[]), |value| self.hash_in(index, value));
        Ok(IndexEntry { key: checked(key, "index row")?, hash, row: suffix })
    }

    /// Returns the key of the row to which an index entry refers.
    pub fn row_key_of_entry(&self, entry: &[u8]) -> Key {
        let mut key = self.prefix(IndexId(0));
        key.extend_from_slice(entry);
        key.into()
    }

    /// Returns the key of a row's large value in the column with an ordinal.
    pub fn large_key(&self, at: usize, row: &Key) -> (IndexRef, Key) {
        let index = self.descriptor.columns[at].large_index();
        (self.index_ref(index), [&self.prefix(index), &row.0[PREFIX_BYTES..]].concat().into())
    }

    /// Encodes a row.
    pub fn encode(&self, stamp: RowStamp, row: &[Datum]) -> Result<Bytes, SqlError> {
        let mut scratch = self.scratch.borrow_mut();
        scratch.clear();
        scratch.shrink_to(SCRATCH_BYTES_MAX);
        self.encoder.encode_into(stamp, row, &mut scratch)?;
        Ok(Bytes::copy_from_slice(&scratch))
    }

    /// Returns the ordinals of all columns that occur in keys, in ascending order.
    pub fn key_columns(&self) -> Vec<usize> {
        let indexed =
            self.descriptor.indexes.iter().flat_map(|index| index.ordinals(&self.descriptor));
        let columns: BTreeSet<_> =
            indexed.chain(self.descriptor.shard_key.iter().map(|at| usize::from(*at))).collect();
        columns.into_iter().collect()
    }

    /// Decodes a row.
    pub fn decode(&self, bytes: &[u8]) -> Result<Vec<Datum>, SqlError> {
        let mut row = Vec::with_capacity(self.decoder.width());
        self.decoder.decode(bytes, &mut row).map_err(corrupted)?;
        Ok(row)
    }

    /// Decodes a row that will be written again. Large values that were not restored stay references.
    pub fn decode_lazily(&self, bytes: &[u8]) -> Result<Vec<Datum>, SqlError> {
        if !shardforge_value::codec::has_references(bytes) {
            return self.decode(bytes);
        }
        let mut row = Vec::with_capacity(self.decoder.width());
        self.decoder.decode_lazily(bytes, &mut row).map_err(corrupted)?;
        Ok(row)
    }

    /// Decodes the columns in `wanted`, which is ascending. The others are NULL.
    pub fn decode_some(&self, bytes: &[u8], wanted: &[usize]) -> Result<Vec<Datum>, SqlError> {
        let mut row = Vec::with_capacity(self.decoder.width());
        self.decoder.decode_sparse(bytes, wanted, &mut row).map_err(corrupted)?;
        Ok(row)
    }

    /// Decodes the columns whose flag is set. The others are NULL.
    pub fn decode_needed(&self, bytes: &[u8], needed: &[bool]) -> Result<Vec<Datum>, SqlError> {
        let wanted = needed.iter().enumerate().filter_map(|(at, wanted)| wanted.then_some(at));
        let wanted: smallvec::SmallVec<usize, 8> = wanted.collect();
        self.decode_some(bytes, &wanted)
    }

    /// Decodes the column values in an index key.
    pub fn key_values(&self, index: &IndexDescriptor, key: &Key) -> Result<Vec<Datum>, CodecError> {
        let columns = key.0.get(PREFIX_BYTES..).ok_or(CodecError::Malformed("short key"))?;
        let mut reader = KeyReader::new(columns);
        let mut values = Vec::with_capacity(index.columns.len());
        for column in &index.columns {
            let ty = index.key_type(&self.descriptor, column.column);
            values.push(decode_key_column(&mut reader, ty, column.descending)?);
        }
        Ok(values)
    }

    /// Decodes the first column of an index key.
    pub fn first_key_value(&self, index: &IndexDescriptor, key: &Key) -> Result<Datum, CodecError> {
        let first = index.columns[0];
        let columns = key.0.get(PREFIX_BYTES..).unwrap_or_default();
        decode_key_column(
            &mut KeyReader::new(columns),
            index.key_type(&self.descriptor, first.column),
            first.descending,
        )
    }

    /// Returns a row with the values that an entry of a plain index contains. The others are NULL.
    pub fn decode_entry(&self, index: usize, entry: &Found) -> Result<Vec<Datum>, SqlError> {
        let table = &self.descriptor;
        let row_key = self.row_key_of_entry(&entry.row);
        let mut row = vec![Datum::Null; table.columns.len()];
        for (index, key) in [(&table.indexes[index], &entry.key)]
            .into_iter()
            .chain(table.primary().zip(Some(&row_key)))
        {
            index
                .columns
                .iter()
                .zip(self.key_values(index, key).map_err(corrupted)?)
                .for_each(|(key, value)| row[usize::from(key.column)] = value);
        }
        if table.indexes[index].options.is_covering {
            included::read(&entry.key.0, table, &table.indexes[index], &mut row)
                .map_err(corrupted)?;
        }
        Ok(row)
    }
}

/// Returns a value in the form that the entries of an index contain.
#[inline]
fn keyed<'v>(index: &IndexDescriptor, value: &'v Datum) -> Cow<'v, Datum> {
    if index.options.omits_weights {
        Cow::Owned(value.without_weights())
    } else if index.options.is_hashed() {
        shardforge_value::codec::shortened_key(value)
    } else {
        Cow::Borrowed(value)
    }
}

/// Returns the values of columns that are missing in a stored row. Empty if they are all NULL.
fn defaults(table: &TableDescriptor) -> Vec<Datum> {
    if table.columns.iter().all(|column| column.missing.is_none()) {
        return Vec::new();
    }
    let missing = |column: &ColumnDescriptor| match &column.missing {
        // The bytes were encoded from a value of this type.
        Some(bytes) => decode_field(&mut Reader::new(bytes), &column.ty).unwrap_or(Datum::Null),
        None => Datum::Null,
    };
    table.columns.iter().map(missing).collect()
}

/// Returns the types of all columns that a table has had, and whether the column exists.
fn stored_types(table: &TableDescriptor) -> impl Iterator<Item = (DataType, bool)> {
    let mut live = table.columns.iter().map(|column| (column.id, &column.ty)).peekable();
    let mut dropped = table.dropped.iter().map(|column| (column.id, &column.ty)).peekable();
    std::iter::from_fn(move || {
        let exists = match (live.peek(), dropped.peek()) {
            (Some((live, _)), Some((dropped, _))) => live < dropped,
            (live, _) => live.is_some(),
        };
        let (_, ty) = if exists { live.next() } else { dropped.next() }?;
        Some((ty.clone(), exists))
    })
}

/// Converts the failure of a locking read. With NOWAIT, the message names the table.
pub fn lock_failure(failure: TxnError, wait: LockWait, table: &str) -> SqlError {
    match (failure, wait) {
        (TxnError::LockTimeout, LockWait::No) => {
            let message = format!("could not obtain lock on row in relation \"{table}\"");
            SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message)
        }
        (failure, _) => failure.into(),
    }
}

/// Returns the hash for a complete key, which contains all sharding columns.
fn hash_of_route(route: Route) -> Result<u16, SqlError> {
    match route {
        Route::Hash(hash) => Ok(hash),
        Route::Either(_) | Route::All => {
            let message = "a key without its sharding columns";
            Err(SqlError::new(sqlstate::INTERNAL_ERROR, message))
        }
    }
}

pub(super) fn checked(key: Vec<u8>, what: &str) -> Result<Key, SqlError> {
    if limit::KEY_BYTES_MAX < key.len() {
        let message = format!("{what} size {} exceeds maximum {}", key.len(), limit::KEY_BYTES_MAX);
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(key.into())
}

pub fn corrupted(error: CodecError) -> SqlError {
    if error == UNKNOWN_LABEL {
        // The row is newer than the definition of its type. The statement is run again with the new one.
        return TxnError::WrongSchema.into();
    }
    SqlError::new(sqlstate::DATA_CORRUPTED, format!("stored row: {error}"))
}

impl TableAccess {
    /// Whether two rows can have the same key in an index. Other keys contain the key of their row.
    pub fn is_unique(&self, id: IndexId) -> bool {
        self.descriptor.indexes.iter().any(|index| index.id == id && index.unique)
    }
}
