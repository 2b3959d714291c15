//! Physical plan nodes.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::{Aggregate, JoinType, RowLockTarget, SetCall, SortKey, Subquery, WindowCall};

use super::{ActualRows, Lookup, Recheck, TableScan};
use crate::catalog::statistics::TableStatistics;
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// A tree of operators that the executor runs. A copy of a node shares its inputs and subqueries.
#[derive(Clone, Debug)]
pub enum PhysicalPlan {
    /// Constant rows.
    Values {
        /// The rows.
        rows: Vec<Vec<Expr>>,
        /// Number of columns.
        width: usize,
    },
    /// Scans a table.
    Scan(Rc<TableScan>),
    /// Reads a system view.
    ViewScan {
        /// Its schema.
        schema: String,
        /// Its name.
        name: String,
        /// Number of columns.
        width: usize,
        /// Only rows for which this is true are returned.
        filter: Option<Expr>,
        /// Columns, each with the values that a join can match. Other rows may be omitted. The executor sets them.
        joined: Vec<(usize, Rc<[Datum]>)>,
    },
    /// Calls set-returning functions for each row; see [`super::LogicalPlan::Expand`].
    Expand {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The functions.
        calls: Vec<SetCall>,
        /// Whether a counter follows as the last column (WITH ORDINALITY).
        ordinality: bool,
    },
    /// A common table expression, by its number in [`super::Plan::ctes`].
    CteScan {
        /// Its number.
        number: usize,
        /// The expected number of rows.
        rows: f64,
        /// Number of columns.
        width: usize,
    },
    /// Returns the rows for which a condition is true.
    Filter {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The condition.
        predicate: Expr,
    },
    /// Computes new columns from each row.
    Project {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The columns.
        exprs: Vec<Expr>,
    },
    /// Appends one column for each subquery.
    Apply {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The subqueries.
        subqueries: Rc<[Subquery<PhysicalPlan>]>,
    },
    /// Joins by comparing every pair of rows. Keeps the right side in memory, or runs it again for each left
    /// row if `lateral` is not empty.
    NestedLoop {
        /// Which rows the join returns.
        kind: JoinType,
        /// The left input.
        left: Rc<PhysicalPlan>,
        /// The right input.
        right: Rc<PhysicalPlan>,
        /// The condition over both rows.
        on: Option<Expr>,
        /// Parameters that the right side reads: (parameter, value over the left row).
        lateral: Vec<(usize, Expr)>,
        /// Whether the right side has the same rows for the same parameters, so that they can be kept.
        memoizes: bool,
    },
    /// Joins by a hash table over the keys of the right side, or by index look-ups in it if there are few
    /// left rows.
    HashJoin {
        /// Which rows the join returns.
        kind: JoinType,
        /// The left input.
        left: Rc<PhysicalPlan>,
        /// The right input.
        right: Rc<PhysicalPlan>,
        /// Keys, computed from the left row.
        left_keys: Vec<Expr>,
        /// Keys, computed from the right row, of the same types.
        right_keys: Vec<Expr>,
        /// Another condition over both rows.
        residual: Option<Expr>,
        /// Index for looking up right rows. Always `None` if the join returns right rows without a match.
        lookup: Option<Box<Lookup>>,
        /// How matching rows are found.
        method: JoinMethod,
    },
    /// Returns one row for each group: the keys, then the aggregates.
    Aggregate {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The values that define a group.
        keys: Vec<Expr>,
        /// The aggregates.
        aggregates: Vec<Aggregate>,
        /// The grouping sets; see [`super::LogicalPlan::Aggregate`].
        sets: Vec<Vec<usize>>,
    },
    /// Computes window functions. The input is sorted by the partition and then by the order.
    Window {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The values that define a partition.
        partition: Vec<Expr>,
        /// The order within a partition.
        order: Vec<SortKey>,
        /// The functions. Each appends a column.
        calls: Vec<WindowCall>,
    },
    /// Sorts the rows.
    Sort {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The sort keys, most significant first.
        keys: Vec<SortKey>,
    },
    /// Returns the first rows of a sort order, without sorting all rows.
    TopK {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The sort keys, most significant first.
        keys: Vec<SortKey>,
        /// The number of rows to return. Reads no column. Null means no limit.
        limit: Expr,
        /// The number of rows to skip first.
        offset: Option<Expr>,
    },
    /// Returns a part of the rows.
    Limit {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The number of rows to return. Null means no limit.
        limit: Option<Expr>,
        /// The number of rows to skip first.
        offset: Option<Expr>,
        /// The order of the input, if the rows that are equal to the last one in it are returned as well (WITH TIES).
        ties: Option<Vec<SortKey>>,
        /// Whether rows that are equal in the order of `ties` count as one.
        counts_groups: bool,
    },
    /// Locks rows and returns a part of them. Rows that the offset skips are locked, too.
    Lock {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The tables whose rows are locked.
        tables: Vec<RowLockTarget>,
        /// Computes a row again if one of its locked rows has changed.
        recheck: Option<Rc<Recheck>>,
        /// The number of rows to return. Null means no limit.
        limit: Option<Expr>,
        /// The number of rows to skip first.
        offset: Option<Expr>,
    },
    /// Removes duplicates. With keys, returns the first row of each key.
    Distinct {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The keys of DISTINCT ON.
        on: Option<Vec<Expr>>,
    },
    /// Returns all rows of all inputs.
    Append {
        /// The input operator.
        inputs: Vec<PhysicalPlan>,
    },
    /// INTERSECT or EXCEPT, comparing whole rows.
    SetOperation {
        /// INTERSECT if true, EXCEPT otherwise.
        intersect: bool,
        /// Whether duplicates are kept (ALL).
        all: bool,
        /// The left input.
        left: Rc<PhysicalPlan>,
        /// The right input.
        right: Rc<PhysicalPlan>,
    },
    /// Returns the rows of `left`, or those of `right` if the scans of `left` cost too much. Neither input has effects.
    Fallback {
        /// A plan that is expected to end early, with few rows.
        left: Rc<PhysicalPlan>,
        /// A plan whose cost does not depend on where the rows are.
        right: Rc<PhysicalPlan>,
        /// The limit for `left`, in the units of [`crate::optimize::read_cost`].
        cost_max: f64,
        /// The limit ends when `left` has returned so many rows.
        rows: usize,
    },
    /// A recursive query; see [`super::LogicalPlan::Recursive`].
    Recursive {
        /// Its number, under which the second term reads the rows.
        number: usize,
        /// Whether duplicates are kept (UNION ALL).
        all: bool,
        /// The first term.
        first: Rc<PhysicalPlan>,
        /// The second term.
        step: Rc<PhysicalPlan>,
    },
    /// The rows of the last run of a recursive query.
    Work {
        /// The number of the query.
        number: usize,
        /// Number of columns.
        width: usize,
    },
    /// Drops the rows of common table expressions before its input runs, because they depend on values of outer rows.
    Renew {
        /// The input operator.
        input: Rc<PhysicalPlan>,
        /// The numbers of the expressions.
        ctes: Range<usize>,
    },
    /// Counts rows for EXPLAIN ANALYZE.
    Counted {
        /// The operator.
        input: Rc<PhysicalPlan>,
        /// Its counters.
        actual: ActualRows,
    },
}

impl PhysicalPlan {
    /// Returns the number of columns.
    pub fn width(&self) -> usize {
        budget::step();
        match self {
            Self::Values { width, .. }
            | Self::ViewScan { width, .. }
            | Self::CteScan { width, .. }
            | Self::Work { width, .. } => *width,
            Self::Scan(scan) => scan.table.columns.len() + usize::from(scan.row_ids),
            Self::Expand { input, calls, ordinality } => {
                let calls_width: usize = calls.iter().map(|call| call.width).sum();
                input.width() + calls_width + usize::from(*ordinality)
            }
            Self::Filter { input, .. }
            | Self::Sort { input, .. }
            | Self::TopK { input, .. }
            | Self::Limit { input, .. }
            | Self::Lock { input, .. }
            | Self::Distinct { input, .. }
            | Self::Counted { input, .. }
            | Self::Renew { input, .. } => input.width(),
            Self::Project { exprs, .. } => exprs.len(),
            Self::Apply { input, subqueries } => input.width() + subqueries.len(),
            Self::NestedLoop { kind: JoinType::Semi | JoinType::Anti, left, .. }
            | Self::HashJoin { kind: JoinType::Semi | JoinType::Anti, left, .. } => left.width(),
            Self::NestedLoop { left, right, .. } | Self::HashJoin { left, right, .. } => {
                left.width() + right.width()
            }
            Self::Aggregate { keys, aggregates, sets, .. } => {
                keys.len() + aggregates.len() + usize::from(!sets.is_empty())
            }
            Self::Window { input, calls, .. } => input.width() + calls.len(),
            Self::Recursive { first, .. } => first.width(),
            Self::Append { inputs } => inputs.first().map_or(0, Self::width),
            Self::Fallback { left, .. } => left.width(),
            Self::SetOperation { right, .. } => right.width(), // a chain is deep on the left
        }
    }
}

/// How a join with equal keys finds matching rows.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum JoinMethod {
    /// In a hash table of the right side.
    HashRight,
    /// In a hash table of the left side. Only for semi and anti joins.
    HashLeft,
    /// Both sides are sorted by the keys. Not for right and full joins.
    Merge,
}

/// What the optimizer expects of the values of a column.
#[derive(Clone, Debug, Default)]
pub struct ColumnEstimate {
    /// The number of distinct values before any condition.
    pub distinct: Option<f64>,
    /// The rows of the table that it comes from.
    pub table_rows: f64,
    /// The statistics of that table, and the position of the column in them.
    pub origin: Option<(Arc<TableStatistics>, usize)>,
    /// The analyzed expressions whose first column it is. They are normalized, and count the columns from this one.
    pub expressions: Vec<Rc<(Expr, ColumnEstimate)>>,
}

/// What the optimizer expects of an operator.
#[derive(Clone, Debug, Default)]
pub struct Estimate {
    /// The number of rows.
    pub rows: f64,
    /// The time for all rows, with the inputs. The unit is about 10 ns.
    pub cost: f64,
    /// The first columns. Nothing is known about the others.
    pub columns: Vec<ColumnEstimate>,
}
