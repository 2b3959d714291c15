//! Logical plan nodes.

use std::ops::Range;
use std::rc::Rc;

use super::{Aggregate, JoinType, RowLockTarget, SetCall, SortKey, Subquery, WindowCall};
use crate::catalog::descriptor::TableDescriptor;
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// The relation that a scan reads.
#[derive(Clone, Debug, PartialEq)]
pub enum ScanSource {
    /// A stored table; its columns in the order of their ordinals.
    Table(Rc<TableDescriptor>),
    /// A system view, by schema and name.
    View {
        /// `pg_catalog` or `information_schema`.
        schema: String,
        /// Its name.
        name: String,
        /// Number of columns.
        width: usize,
    },
}

/// A tree of relational operators.
#[derive(Clone, Debug, PartialEq)]
pub enum LogicalPlan {
    /// Constant rows. A SELECT without FROM has one empty row.
    Values {
        /// The rows.
        rows: Vec<Vec<Expr>>,
        /// Number of columns.
        width: usize,
    },
    /// All rows of a relation.
    Scan {
        /// The relation.
        source: ScanSource,
        /// Its name in the statement, if that is not its own.
        alias: Option<Rc<str>>,
        /// Whether a column that identifies the row follows the table's columns.
        row_ids: bool,
    },
    /// Returns its input and locks the rows of some tables.
    Lock {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The tables whose rows are locked.
        tables: Vec<RowLockTarget>,
    },
    /// Calls set-returning functions for each row. Returns the input row once for each of their rows, followed
    /// by the columns of all functions side by side. A function that has ended before the others gives nulls.
    Expand {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The functions.
        calls: Vec<SetCall>,
        /// Whether a counter follows as the last column (WITH ORDINALITY).
        ordinality: bool,
    },
    /// The rows of a common table expression, by its number in [`super::Plan::ctes`].
    Cte {
        /// Its number.
        number: usize,
        /// Number of columns.
        width: usize,
    },
    /// Rows for which a condition is true.
    Filter {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The condition.
        predicate: Expr,
    },
    /// Computes new columns from each row.
    Project {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The columns.
        exprs: Vec<Expr>,
    },
    /// Appends one column for each subquery.
    Apply {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The subqueries.
        subqueries: Vec<Subquery<LogicalPlan>>,
    },
    /// Joins two inputs.
    Join {
        /// Which rows the join returns.
        kind: JoinType,
        /// The left input.
        left: Box<LogicalPlan>,
        /// The right input.
        right: Box<LogicalPlan>,
        /// The condition over both rows. `None` means true.
        on: Option<Expr>,
        /// Values of the left row that the right side reads as parameters (LATERAL): (parameter, value).
        lateral: Vec<(usize, Expr)>,
    },
    /// Returns one row for each group: the keys, then the aggregates. Without keys all rows form one group,
    /// even if there are none.
    Aggregate {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The values that define a group.
        keys: Vec<Expr>,
        /// The aggregates.
        aggregates: Vec<Aggregate>,
        /// The grouping sets, as positions in `keys`. The other keys are null. The number of the set follows as the last
        /// column. If this is empty, there is one set with all keys, and no such column.
        sets: Vec<Vec<usize>>,
    },
    /// Computes window functions. The input is sorted by the partition and then by the order.
    Window {
        /// The input operator.
        input: Box<LogicalPlan>,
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
        input: Box<LogicalPlan>,
        /// The sort keys, most significant first.
        keys: Vec<SortKey>,
    },
    /// Returns a part of the rows.
    Limit {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The number of rows to return. Null means no limit. Reads no column.
        limit: Option<Expr>,
        /// The number of rows to skip first.
        offset: Option<Expr>,
        /// The order of the input, if the rows that are equal to the last one in it are returned as well (WITH TIES).
        ties: Option<Vec<SortKey>>,
    },
    /// Removes duplicates. With keys, returns the first row of each key.
    Distinct {
        /// The input operator.
        input: Box<LogicalPlan>,
        /// The keys of DISTINCT ON.
        on: Option<Vec<Expr>>,
    },
    /// Returns all rows of all inputs.
    Append {
        /// The input operator.
        inputs: Vec<LogicalPlan>,
    },
    /// INTERSECT or EXCEPT, comparing whole rows.
    SetOperation {
        /// INTERSECT if true, EXCEPT otherwise.
        intersect: bool,
        /// Whether duplicates are kept (ALL).
        all: bool,
        /// The left input.
        left: Box<LogicalPlan>,
        /// The right input.
        right: Box<LogicalPlan>,
    },
    /// A recursive query. Returns the rows of the first term, then those of the second term, which reads the rows that
    /// the last run returned. The second term runs until it returns no new row.
    Recursive {
        /// Its number, under which the second term reads the rows.
        number: usize,
        /// Whether duplicates are kept (UNION ALL).
        all: bool,
        /// The first term.
        first: Box<LogicalPlan>,
        /// The second term.
        step: Box<LogicalPlan>,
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
        input: Box<LogicalPlan>,
        /// The numbers of the expressions.
        ctes: Range<usize>,
    },
}

impl LogicalPlan {
    /// Returns a plan with one row and no columns.
    pub fn one_row() -> Self {
        Self::Values { rows: vec![Vec::new()], width: 0 }
    }

    /// Returns the number of columns.
    pub fn width(&self) -> usize {
        budget::step();
        match self {
            Self::Values { width, .. } | Self::Cte { width, .. } | Self::Work { width, .. } => {
                *width
            }
            Self::Scan { source, row_ids, .. } => match source {
                ScanSource::Table(table) => table.columns.len() + usize::from(*row_ids),
                ScanSource::View { width, .. } => *width,
            },
            Self::Expand { input, calls, ordinality } => {
                let calls_width: usize = calls.iter().map(|call| call.width).sum();
                input.width() + calls_width + usize::from(*ordinality)
            }
            Self::Filter { input, .. }
            | Self::Lock { input, .. }
            | Self::Sort { input, .. }
            | Self::Limit { input, .. }
            | Self::Distinct { input, .. }
            | Self::Renew { input, .. } => input.width(),
            Self::Project { exprs, .. } => exprs.len(),
            Self::Apply { input, subqueries } => input.width() + subqueries.len(),
            Self::Join { kind: JoinType::Semi | JoinType::Anti, left, .. } => left.width(),
            Self::Join { left, right, .. } => left.width() + right.width(),
            Self::Aggregate { keys, aggregates, sets, .. } => {
                keys.len() + aggregates.len() + usize::from(!sets.is_empty())
            }
            Self::Window { input, calls, .. } => input.width() + calls.len(),
            Self::Recursive { first, .. } => first.width(),
            Self::Append { inputs } => inputs.first().map_or(0, Self::width),
            Self::SetOperation { right, .. } => right.width(), // a chain is deep on the left
        }
    }

    /// Hides the rows that the plan removes from the conditions above it. The barrier has the form of `LIMIT NULL`.
    pub(crate) fn behind_barrier(self) -> Self {
        let limit = Some(Expr::constant(Datum::Null));
        Self::Limit { input: Box::new(self), limit, offset: None, ties: None }
    }

    /// Whether this is the result of [`Self::behind_barrier`].
    pub(crate) fn is_barrier(&self) -> bool {
        let Self::Limit { limit, offset: None, ties: None, .. } = self else { return false };
        matches!(limit, Some(Expr::Const(Datum::Null, _)))
    }

    /// Keeps only the first `width` columns.
    #[must_use]
    pub fn trimmed(self, width: usize) -> Self {
        if self.width() == width {
            return self;
        }
        let exprs = (0..width).map(Expr::Column).collect();
        Self::Project { input: Box::new(self), exprs }
    }
}
