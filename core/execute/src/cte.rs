//! Computes common table expressions when a reader needs them, and keeps their rows for other readers.

use crate::dml;
use crate::operator::{BoxOperator, Operator};
use crate::run::{Pending, PlanState, StackChecked};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::plan::PhysicalPlan;
use shardforge_value::datum::Row;

/// Creates the operator of an expression. The first reader chooses it, by whether it may stop early.
type Builder = fn(&PhysicalPlan) -> BoxOperator;

impl PlanState {
    /// Returns a reader's next batch of a common table expression, or `None` after the last one. Computes it if no reader has needed
    /// it before.
    async fn cte_batch(&self, reader: &CteOp) -> Result<Option<Vec<Row>>, SqlError> {
        let CteOp { number, at, build } = *reader;
        loop {
            // Compute further batches until the requested one is stored, or the expression has ended.
            let known = self.ctes.all.borrow().get(number).and_then(|cte| cte.batches.batch(at));
            if let Some(rows) = known {
                return rows.await.map(Some);
            }
            // Take the operator out of the shared state, because it may read other expressions while it runs.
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
            // Compute and store one batch, and measure the memory that this takes.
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
            // Put the operator back. After the last batch, release the counted memory instead.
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
    pub(crate) async fn finish_change(&self, number: usize) -> Result<(), SqlError> {
        let change = self.plan.changes.iter().find(|(cte_number, _)| *cte_number == number);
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

    /// Marks the expressions as not repeatable if the transaction has written since its `write_count` was `count`.
    fn note_writes_since(&self, count: u64) {
        self.ctes
            .have_written
            .update(|before| before || count != self.context.open.txn.write_count());
    }
}

fn no_plan() -> SqlError {
    SqlError::new(sqlstate::INTERNAL_ERROR, "a common table expression without a plan")
}

/// Reads a common table expression.
pub(crate) struct CteOp {
    number: usize,
    at: usize,
    build: Builder,
}

impl CteOp {
    pub(crate) fn new(number: usize, build: Builder) -> Self {
        Self { number, at: 0, build }
    }
}

impl Operator for CteOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let batch = run.cte_batch(self).await?;
            self.at += usize::from(batch.is_some());
            Ok(batch)
        })
    }
}
