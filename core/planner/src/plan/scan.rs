//! Scans of stored tables, and the ways in which they find their rows.

use std::cell::OnceCell;
use std::rc::Rc;

use super::PartitionScans;
use super::{ActualScan, Estimate};
use crate::catalog::descriptor::TableDescriptor;
use shardforge_value::expr::Expr;

/// One end of a range of keys.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RangeBound {
    /// The value, of the column's type. Reads no column. Null makes the range empty.
    pub value: Expr,
    /// Whether the range includes the value itself.
    pub inclusive: bool,
    /// Values of the following key columns, which narrow the range among the keys with `value`. They end at a null.
    pub tail: Vec<Expr>,
}

/// How a scan finds the rows of a table. The values read no column, so they are computed before the scan
/// begins.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Access {
    /// Reads all rows.
    Full,
    /// Reads the rows with these keys. Each is a complete key of a unique index. A key that contains a null
    /// finds nothing, and a key that occurs twice finds its row once.
    Points {
        /// Position in the table's `indexes`.
        index: usize,
        /// The keys. Their values have the columns' types.
        keys: Vec<Vec<Expr>>,
    },
    /// Reads rows whose index key begins with one of these prefixes. A prefix that contains a null finds
    /// nothing, and a prefix that occurs twice finds its rows once.
    Prefixes {
        /// Position in the table's `indexes`.
        index: usize,
        /// Values of the first key columns, of the columns' types. All prefixes have the same length.
        prefixes: Vec<Vec<Expr>>,
    },
    /// Reads rows whose index key begins with `prefix` and whose next key column equals an element of an
    /// array.
    AnyOf {
        /// Position in the table's `indexes`.
        index: usize,
        /// Values of the first key columns, of the columns' types.
        prefix: Vec<Expr>,
        /// The array. Its elements have the column's type, or both are integers.
        array: Expr,
        /// Values of the following key columns, of the columns' types.
        suffix: Vec<Expr>,
    },
    /// Reads rows whose index key begins with `prefix` and whose next key column is between the bounds.
    Range(Box<KeyRange>),
    /// Collects the keys of rows from several ranges of indexes, and reads these rows in the order of their keys. It may
    /// find too many, so the filter of the scan has all conditions.
    Search {
        /// Which keys are collected.
        keys: Box<KeySearch>,
        /// If they cannot be narrowed to so many, the scan reads all rows.
        keys_max: usize,
    },
    /// Reads all rows, in about the order of their distance from a value. The filter of the scan has all conditions.
    Nearest {
        /// Position of a vector index in the table's `indexes`.
        index: usize,
        /// The value, of the key's type.
        value: Box<Expr>,
        /// The distance. It reads the columns of a row.
        distance: Box<Expr>,
    },
}

/// The keys of an index that begin with a prefix, and whose next column is between two bounds.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct KeyRange {
    /// Position in the table's `indexes`.
    pub index: usize,
    /// Whether the first key column may have any value, and `prefix` begins at the second one (skip scan).
    pub skips: bool,
    /// Values of the first key columns. A null finds nothing, unless it is in `nulls`.
    pub prefix: Vec<Expr>,
    /// One bit for each value of `prefix` that stands for IS NULL.
    pub nulls: u32,
    /// Lower bound of the next key column.
    pub low: Option<RangeBound>,
    /// Upper bound of the next key column.
    pub high: Option<RangeBound>,
    /// Whether to skip nulls in the next key column. A bound skips them, too.
    pub not_null: bool,
}

/// A set of rows that indexes find.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum KeySearch {
    /// The rows of an access through one index.
    Index(Access),
    /// The rows for which `key operator value` may be true, by an inverted index.
    Terms {
        /// Position in the table's `indexes`.
        index: usize,
        /// The position of the key in the index.
        key: usize,
        /// An operator that the kind of its terms supports.
        operator: &'static str,
        /// It reads no column.
        value: Expr,
    },
    /// The rows with a `ctid`, or with one of an array. It is never a part of another search.
    Addresses(Expr),
    /// The union.
    Any(Vec<KeySearch>),
    /// The intersection.
    All(Vec<KeySearch>),
}

impl KeySearch {
    fn exprs_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Self::Index(access) => access.exprs_mut(),
            Self::Terms { value, .. } | Self::Addresses(value) => vec![value],
            Self::Any(parts) | Self::All(parts) => {
                parts.iter_mut().flat_map(Self::exprs_mut).collect()
            }
        }
    }
}

impl Access {
    /// Returns the position of the only index that it reads.
    pub fn index(&self) -> Option<usize> {
        match self {
            Self::Full | Self::Search { .. } => None,
            Self::Points { index, .. }
            | Self::Prefixes { index, .. }
            | Self::Nearest { index, .. }
            | Self::AnyOf { index, .. } => Some(*index),
            Self::Range(range) => Some(range.index),
        }
    }

    /// Returns all its values.
    pub fn exprs_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Self::Full => Vec::new(),
            Self::Points { keys, .. } | Self::Prefixes { prefixes: keys, .. } => {
                keys.iter_mut().flatten().collect()
            }
            Self::AnyOf { prefix, array, suffix, .. } => {
                prefix.iter_mut().chain([array]).chain(suffix).collect()
            }
            Self::Range(range) => {
                let bounds = range.low.iter_mut().chain(&mut range.high);
                let values =
                    bounds.flat_map(|bound| bound.tail.iter_mut().chain([&mut bound.value]));
                range.prefix.iter_mut().chain(values).collect()
            }
            Self::Search { keys, .. } => keys.exprs_mut(),
            Self::Nearest { value, distance, .. } => vec![&mut **value, &mut **distance],
        }
    }
}

/// A scan of a stored table.
#[derive(Clone, Debug)]
pub struct TableScan {
    /// The table. Its columns are in the order of their ordinals.
    pub table: Rc<TableDescriptor>,
    /// Its name in the statement, if that is not its own.
    pub alias: Option<Rc<str>>,
    /// How its rows are found.
    pub access: Access,
    /// Only rows for which this is true are returned. Omits conditions that `access` fully checks.
    pub filter: Option<Expr>,
    /// Which columns are read. The others may be null.
    pub needed: Vec<bool>,
    /// Whether to scan backwards.
    pub reverse: bool,
    /// How many rows that pass the filter are needed. Reads no column. Null means no limit.
    pub limit: Option<Expr>,
    /// How many more rows an OFFSET skips. The scan reads them in addition to `limit`.
    pub offset: Option<Expr>,
    /// Whether the scan itself drops the rows of `offset`. It has no filter then, so it needs only their keys.
    pub drops_offset: bool,
    /// How many rows it probably has to read before a LIMIT above it is reached.
    pub first_rows: Option<usize>,
    /// Whether a column that identifies the row follows the table's columns: its version and key as `bytea`.
    pub row_ids: bool,
    /// The executor's codec for the table's rows and keys, cached by the first scan.
    pub reader: OnceCell<Rc<dyn std::any::Any>>,
    /// How the rows are read.
    pub method: ScanMethod,
    /// What the optimizer expects.
    pub estimate: Rc<Estimate>,
    /// For a partitioned table, the scans that do the work. Its own `access` is `Full`, and its own `filter` is not evaluated.
    pub partitions: Option<Box<PartitionScans>>,
    /// The counters for EXPLAIN ANALYZE.
    pub actual: Option<Rc<ActualScan>>,
}

impl TableScan {
    /// Returns a scan of all rows, of which it reads the `needed` columns.
    pub fn full(table: Rc<TableDescriptor>, needed: Vec<bool>) -> Self {
        Self {
            table,
            alias: None,
            access: Access::Full,
            filter: None,
            needed,
            reverse: false,
            limit: None,
            offset: None,
            drops_offset: false,
            first_rows: None,
            row_ids: false,
            reader: OnceCell::new(),
            method: ScanMethod::Rows,
            estimate: Rc::default(),
            partitions: None,
            actual: None,
        }
    }

    /// Returns the scan of the partition with the highest cost, or the scan itself.
    pub(crate) fn costliest(&self) -> &Self {
        let parts = self.partitions.iter().flat_map(|partitions| &partitions.scans);
        parts
            .max_by(|a, b| a.estimate.cost.total_cmp(&b.estimate.cost))
            .map_or(self, |partition_scan| partition_scan.costliest())
    }
}

/// How a scan reads its rows.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum ScanMethod {
    /// Row by row.
    Rows,
    /// From the keys of a secondary index alone.
    IndexOnly,
    /// In column blocks, on worker threads. The scan reads the whole table forwards.
    Blocks,
}

/// How a join reads only the matching rows of its right side, through an index.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// The scan of the right side. Its access is `Full`, and its filter contains all conditions on the right
    /// rows alone.
    pub scan: TableScan,
    /// Position in the table's `indexes`.
    pub index: usize,
    /// The values of the first columns of the index. `Expr::Column` is a key of the join, and all others read no column.
    pub keys: Vec<Expr>,
    /// Whether to use the index for any number of left rows. If false, the join reads the whole right side
    /// once there are many.
    pub always: bool,
    /// The number of keys and rows after which the join reads the whole right side instead.
    pub rows_max: usize,
}
