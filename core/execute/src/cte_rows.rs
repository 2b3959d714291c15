//! The stored rows of common table expressions, recursive queries and deferred subqueries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

use crate::columnar::spill::RowStore;
use crate::operator::BoxOperator;
use crate::run::{Pending, PlanState, bytes_of};
use shardforge_value::datum::{Datum, Row};

/// The state of one common table expression.
#[derive(Default)]
pub(crate) struct CteRows {
    pub(crate) batches: RowStore,
    /// Computes the next batch. `None` before the first and after the last.
    pub(crate) operator: Option<BoxOperator>,
    pub(crate) ended: bool,
    /// The memory that the operator has charged.
    pub(crate) bytes: usize,
}

/// A subquery that runs when an expression needs its value. Its results count as memory of [`Ctes`], because they
/// outlive the operator that has its plan.
pub(crate) trait DeferredSubquery {
    /// Returns its value for the operands of an `Expr::Deferred`.
    fn value<'a>(&'a self, operands: Row, run: &'a PlanState) -> Pending<'a, Datum>;

    /// Drops its results, and returns their size in bytes.
    fn drop_results(&self) -> usize;
}

/// The common table expressions of a plan.
#[derive(Default)]
pub(crate) struct Ctes {
    pub(crate) all: RefCell<Vec<CteRows>>,
    /// Rows that recursive queries read, by the number of the query.
    pub(crate) work: RefCell<BTreeMap<usize, Rc<Vec<Row>>>>,
    /// The deferred subqueries whose operator has begun, by their numbers.
    pub(crate) subqueries: RefCell<BTreeMap<usize, Rc<dyn DeferredSubquery>>>,
    /// Memory of all expressions in bytes.
    pub(crate) bytes: Cell<usize>,
    pub(crate) have_written: Cell<bool>,
}

impl fmt::Debug for Ctes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ctes({} bytes)", self.bytes.get())
    }
}

impl Ctes {
    pub(crate) fn new(count: usize) -> Self {
        let all = std::iter::repeat_with(CteRows::default).take(count).collect();
        Self { all: RefCell::new(all), ..Self::default() }
    }

    /// Returns the memory of the rows in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Whether the computation of an expression has changed rows. It must not be repeated then.
    pub(crate) fn have_written(&self) -> bool {
        self.have_written.get()
    }

    /// Drops all rows. The charged memory does not change.
    pub(crate) fn clear(&self) {
        self.all.borrow_mut().iter_mut().for_each(|cte| *cte = CteRows::default());
        self.work.borrow_mut().clear();
        for subquery in self.subqueries.borrow().values() {
            subquery.drop_results();
        }
        self.bytes.set(0);
    }
}

impl PlanState {
    /// Returns the memory of the rows of common table expressions, in bytes.
    pub(crate) fn cte_bytes(&self) -> usize {
        self.ctes.bytes()
    }

    /// Drops the rows of common table expressions, so that they are computed again.
    pub(crate) fn drop_ctes(&self, numbers: Range<usize>) {
        let mut all = self.ctes.all.borrow_mut();
        for cte in all.get_mut(numbers).unwrap_or_default() {
            self.release_stored(std::mem::take(cte).bytes);
        }
    }

    /// Releases memory that is part of [`Self::cte_bytes`].
    pub(crate) fn release_stored(&self, bytes: usize) {
        self.ctes.bytes.set(self.ctes.bytes().saturating_sub(bytes));
        self.context.release(bytes);
    }

    /// Returns the rows that a recursive query reads.
    pub(crate) fn work(&self, number: usize) -> Rc<Vec<Row>> {
        self.ctes.work.borrow().get(&number).cloned().unwrap_or_default()
    }

    /// Replaces the rows that a recursive query reads. Their memory is charged already.
    pub(crate) fn set_work(&self, number: usize, rows: Vec<Row>) {
        if let Some(old) = self.ctes.work.borrow_mut().insert(number, Rc::new(rows)) {
            self.context.release(bytes_of(&old));
        }
    }
}
