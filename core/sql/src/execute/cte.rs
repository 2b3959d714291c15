//! The rows of common table expressions. They are computed when a reader needs them, and kept for other readers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

use super::columnar::spill::RowStore;
use super::dml;
use super::operators::{BoxOperator, Operator, build};
use super::run::{Pending, Run, StackChecked, bytes_of};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_value::datum::Row;

/// The state of one common table expression.
#[derive(Default)]
struct CteRows {
    batches: RowStore,
    /// Computes the next batch. `None` before the first and after the last.
    operator: Option<BoxOperator>,
    ended: bool,
    /// The memory that the operator has charged.
    bytes: usize,
}

/// The common table expressions of a plan.
#[derive(Default)]
pub(super) struct Ctes {
    all: RefCell<Vec<CteRows>>,
    /// Rows that recursive queries read, by the number of the query.
    work: RefCell<BTreeMap<usize, Rc<Vec<Row>>>>,
    /// Memory of all expressions in bytes.
    bytes: Cell<usize>,
    have_written: Cell<bool>,
}

impl fmt::Debug for Ctes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Ctes({} bytes)", self.bytes.get())
    }
}

impl Ctes {
    pub(super) fn new(count: usize) -> Self {
        let all = std::iter::repeat_with(CteRows::default).take(count).collect();
        Self { all: RefCell::new(all), ..Self::default() }
    }

    /// Returns the memory of the rows in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Whether the computation of an expression has changed rows. It must not be repeated then.
    pub(super) fn have_written(&self) -> bool {
        self.have_written.get()
    }

    /// Drops all rows. The charged memory does not change.
    pub(super) fn clear(&self) {
        self.all.borrow_mut().iter_mut().for_each(|cte| *cte = CteRows::default());
        self.work.borrow_mut().clear();
        self.bytes.set(0);
    }
}

impl Run {
    /// Returns a batch of a common table expression, or `None` after the last one. Computes it if no reader has needed
    /// it before.
    async fn cte_batch(&self, number: usize, at: usize) -> Result<Option<Vec<Row>>, SqlError> {
        loop {
            let known = self.ctes.all.borrow().get(number).and_then(|cte| cte.batches.batch(at));
            if let Some(rows) = known {
                return rows.await.map(Some);
            }
            let operator = {
                let mut all = self.ctes.all.borrow_mut();
                let Some(cte) = all.get_mut(number) else { return Err(no_plan()) };

                if cte.ended {
                    return Ok(None);
                }
                cte.operator.take()
            };
            let mut operator = match operator {
                Some(operator) => operator,
                None => build(self.plan.ctes.get(number).ok_or_else(no_plan)?),
            };
            let before = (self.context.memory_bytes(), self.ctes.bytes());
            let writes = self.context.open.txn.write_count();
            let batch = operator.next(self).await?;
            self.note_writes_since(writes);
            let has_more = batch.is_some();
            let mut store = std::mem::take(&mut self.ctes.all.borrow_mut()[number].batches);
            store.push(batch.unwrap_or_default(), self).await?;
            // The expressions that this one reads have counted their memory themselves.
            let grown = self.context.memory_bytes().saturating_sub(before.0);
            let grown = grown.saturating_sub(self.ctes.bytes().saturating_sub(before.1));
            self.ctes.bytes.set(self.ctes.bytes() + grown);
            let mut all = self.ctes.all.borrow_mut();
            let cte = &mut all[number];
            cte.bytes += grown;
            cte.batches = store;
            if has_more {
                cte.operator = Some(operator);
            } else {
                cte.ended = true;
                let freed = std::mem::take(&mut cte.bytes);
                self.ctes.bytes.set(self.ctes.bytes().saturating_sub(freed));
                self.context.release(freed);
            }
        }
    }

    /// Runs the change in WITH with this number, if there is one and it has not run yet.
    pub(super) async fn finish_change(&self, number: usize) -> Result<(), SqlError> {
        let change = self.plan.changes.iter().find(|(own, _)| *own == number);
        let Some((_, root)) = change.filter(|_| !self.ctes.work.borrow().contains_key(&number))
        else {
            return Ok(());
        };
        self.context.send_writes().await?;
        let writes = self.context.open.txn.write_count();
        let (_, changed) = StackChecked(Box::pin(dml::change(root, None, self))).await?;
        self.set_work(number, changed.rows);
        self.note_writes_since(writes);
        Ok(())
    }

    fn note_writes_since(&self, count: u64) {
        self.ctes
            .have_written
            .update(|before| before || count != self.context.open.txn.write_count());
    }

    /// Returns the memory of the rows of common table expressions, in bytes.
    pub(super) fn cte_bytes(&self) -> usize {
        self.ctes.bytes()
    }

    /// Drops the rows of common table expressions, so that they are computed again.
    pub(super) fn drop_ctes(&self, numbers: Range<usize>) {
        let mut all = self.ctes.all.borrow_mut();
        for cte in all.get_mut(numbers).unwrap_or_default() {
            let bytes = std::mem::take(cte).bytes;
            self.ctes.bytes.set(self.ctes.bytes().saturating_sub(bytes));
            self.context.release(bytes);
        }
    }

    /// Returns the rows that a recursive query reads.
    pub(super) fn work(&self, number: usize) -> Rc<Vec<Row>> {
        self.ctes.work.borrow().get(&number).cloned().unwrap_or_default()
    }

    /// Replaces the rows that a recursive query reads. Their memory is charged already.
    pub(super) fn set_work(&self, number: usize, rows: Vec<Row>) {
        if let Some(old) = self.ctes.work.borrow_mut().insert(number, Rc::new(rows)) {
            self.context.release(bytes_of(&old));
        }
    }
}

fn no_plan() -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, "a common table expression without a plan")
}

/// Reads a common table expression.
pub(super) struct CteOp {
    number: usize,
    at: usize,
}

impl CteOp {
    pub(super) fn new(number: usize) -> Self {
        Self { number, at: 0 }
    }
}

impl Operator for CteOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let batch = run.cte_batch(self.number, self.at).await?;
            self.at += usize::from(batch.is_some());
            Ok(batch)
        })
    }
}
