//! The column cache: decoded and compressed blocks of tables, which all sessions of a node share.
//!
//! A block has the rows of a span at a timestamp. Writes do not change the cache. Each scan asks the shards when the
//! spans were written (`txn::block`), and reads the rows or blocks again that have changed.
//!
//! # Invariants
//!
//! * The blocks of one [`TableShape`] do not overlap, and contain only committed rows.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use shardforge_base::id::TableId;
use shardforge_base::key::{HashRange, Key, Span};
use shardforge_base::timestamp::Timestamp;
use shardforge_base::work;
use shardforge_value::columnar::packed::PackedVector;

/// The rows of a span in columns.
#[derive(Clone, Debug)]
pub struct ColumnBlock {
    pub span: Span,
    pub at: Timestamp,
    pub rows: usize,
    /// The keys of the rows. Only a block that has changed once has them.
    pub keys: Option<Arc<BlockKeys>>,
    /// By ordinal. Only columns that a scan has needed are present.
    pub columns: Vec<Option<Arc<PackedVector>>>,
}

/// Keys in one piece of memory.
#[derive(Debug, Default)]
pub struct BlockKeys {
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl BlockKeys {
    pub fn push(&mut self, key: &[u8]) {
        self.bytes.extend_from_slice(key);
        self.ends.push(self.bytes.len() as u32);
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.ends.iter().scan(0, |start, end| {
            Some(&self.bytes[std::mem::replace(start, *end as usize)..*end as usize])
        })
    }
}

impl ColumnBlock {
    fn size_bytes(&self) -> usize {
        size_of::<Self>()
            + 2 * self.span.start.0.len()
            + self.keys.as_ref().map_or(0, |keys| keys.bytes.len() + 4 * keys.ends.len())
            + self
                .columns
                .iter()
                .map(|column| 8 + column.as_ref().map_or(0, |column| column.size_bytes()))
                .sum::<usize>()
    }
}

/// A table, a hash of the definitions of its columns, and the hashes of one shard or of all.
pub type TableShape = (TableId, u128, HashRange);

#[derive(Debug, Default)]
struct CachedTable {
    blocks: BTreeMap<Key, Arc<ColumnBlock>>,
    /// The number of the last scan that has needed each column, and at the end that of the last scan at all.
    used: Vec<u64>,
}

#[derive(Debug, Default)]
pub struct ColumnCache {
    tables: BTreeMap<TableShape, CachedTable>,
    pub bytes: usize,
    scans: u64,
}

impl ColumnCache {
    /// Records the columns that a scan needs, and returns its number.
    pub fn begin_scan(&mut self, parts: impl Iterator<Item = TableShape>, needed: &[bool]) -> u64 {
        self.scans += 1;
        for table in parts {
            let used = &mut self.tables.entry(table).or_default().used;
            used.resize(needed.len() + 1, 0);
            used.iter_mut()
                .zip(needed.iter().chain(&[true]))
                .filter(|(_, needed)| **needed)
                .for_each(|(used, _)| *used = self.scans);
        }
        self.scans
    }

    /// Returns the first block that begins at a key or after it.
    pub fn block_from(&self, table: TableShape, start: &Key) -> Option<Arc<ColumnBlock>> {
        self.tables
            .get(&table)?
            .blocks
            .range::<Key, _>(start..)
            .next()
            .map(|(_, block)| Arc::clone(block))
    }

    /// Adds a block in the place of those that it overlaps. A scan displaces only what was last used before it. So a
    /// table that is larger than the cache keeps its first blocks.
    pub fn insert(&mut self, table: TableShape, scan: u64, block: ColumnBlock, bytes_max: usize) {
        let Some(cached_table) = self.tables.get_mut(&table) else { return };
        while let Some((start, old)) = cached_table
            .blocks
            .range::<Key, _>((Bound::Unbounded, Bound::Excluded(&block.span.end)))
            .next_back()
            && block.span.start < old.span.end
        {
            self.bytes -= old.size_bytes();
            cached_table.blocks.remove(&start.clone());
        }
        while bytes_max < self.bytes + block.size_bytes() {
            if !self.evict_before(scan) {
                return;
            }
        }
        if let Some(cached_table) = self.tables.get_mut(&table) {
            self.bytes += block.size_bytes();
            cached_table
                .used
                .iter_mut()
                .zip(&block.columns)
                .for_each(|(used, column)| *used = u64::from(column.is_some()).max(*used));
            cached_table.blocks.insert(block.span.start.clone(), Arc::new(block));
        }
    }

    /// Removes the least recently used column, or a table that has none left.
    fn evict_before(&mut self, scan: u64) -> bool {
        let uses = self.tables.iter().flat_map(|(shape, table)| {
            table.used.iter().enumerate().map(move |(column, used)| (*used, *shape, column))
        });
        let Some((_, shape, column)) = uses.filter(|(used, ..)| (1..scan).contains(used)).min()
        else {
            return false;
        };
        match self.tables.get_mut(&shape).filter(|table| column + 1 < table.used.len()) {
            Some(table) => {
                table.used[column] = 0;
                work::charge(table.blocks.len() as u64);
                self.bytes -= table
                    .blocks
                    .values_mut()
                    .filter_map(|block| Arc::make_mut(block).columns[column].take())
                    .map(|old| old.size_bytes())
                    .sum::<usize>();
            }
            None => self.retain(|other| other != shape),
        }
        true
    }

    /// Removes the tables for which `keeps` is false.
    pub fn retain(&mut self, keeps: impl Fn(TableShape) -> bool) {
        for (_, table) in self.tables.extract_if(.., |shape, _| !keeps(*shape)) {
            self.bytes -= table.blocks.values().map(|block| block.size_bytes()).sum::<usize>();
        }
    }
}
