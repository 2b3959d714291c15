//! The plan that evaluates one row again, after a row that it was made from has changed.
//!
//! # Source
//!
//! PostgreSQL's `EvalPlanQual`. It runs the whole plan with one row for each table. Here only the operators above the
//! locked tables run.

use std::rc::Rc;

use super::{JoinType, PhysicalPlan, Subquery};
use shardforge_value::expr::Expr;

/// An operator with at most one row from each input. The *candidate* is the row that the query has computed from the snapshot.
#[derive(Clone, Debug)]
pub enum Recheck {
    /// The row of a locked table, or that of an input without locks.
    Source {
        /// The position of each column in the candidate. The others are not read.
        places: Vec<Option<usize>>,
        /// The position of the table among the locked ones. If its row has changed, the newest version replaces the columns.
        table: Option<usize>,
    },
    /// The row, if a condition is true.
    Filter(Box<Recheck>, Expr),
    /// New columns.
    Project(Box<Recheck>, Vec<Expr>),
    /// The row, followed by the values of subqueries. They read the snapshot.
    Apply(Box<Recheck>, Rc<[Subquery<PhysicalPlan>]>),
    /// The pair of both rows, or what an outer join returns without it.
    Join {
        /// Which rows the join returns.
        kind: JoinType,
        /// The left and the right input, each with its number of columns.
        sides: Box<[(Recheck, usize); 2]>,
        /// The condition over both rows.
        on: Option<Expr>,
    },
}
