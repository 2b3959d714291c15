//! Recursive queries.
//!
//! The first term runs once. Then the second term runs again and again. Each run reads the rows of the run before,
//! until there are none. Rows are returned as soon as they are computed, so a LIMIT can end a recursion without an end.
//!
//! # Source
//!
//! PostgreSQL 15, "Recursive Queries"; `nodeRecursiveunion.c`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use crate::build::build;
use crate::operator::{BoxOperator, Operator};
use crate::run::{BATCH_ROWS, Pending, PlanState, bytes_of, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::PhysicalPlan;
use shardforge_value::datum::Row;

/// Returns the rows of a recursive query.
pub(crate) struct RecursiveOp {
    number: usize,
    /// The second term.
    step: PhysicalPlan,
    /// The term that is running. `None` at the end.
    current: Option<BoxOperator>,
    /// The rows so far. `None` for UNION ALL, which keeps duplicates.
    seen: Option<BTreeSet<Row>>,
    /// The rows of the current run.
    rows: Vec<Row>,
    /// Memory of the operators of the current run, in bytes.
    own_bytes: usize,
}

impl RecursiveOp {
    pub(crate) fn new(number: usize, all: bool, first: BoxOperator, step: &PhysicalPlan) -> Self {
        Self {
            number,
            step: step.clone(),
            current: Some(first),
            seen: (!all).then(BTreeSet::new),
            rows: Vec::new(),
            own_bytes: 0,
        }
    }

    /// Removes the rows that were returned before.
    async fn keep_new(&mut self, rows: Vec<Row>, run: &PlanState) -> Result<Vec<Row>, SqlError> {
        let Some(seen) = &mut self.seen else { return Ok(rows) };
        let mut new = Vec::new();
        for row in rows {
            run.context.tick(1).await;
            if seen.insert(row.clone()) {
                run.context.charge(row_bytes(&row))?;
                new.push(row);
            }
        }
        Ok(new)
    }
}

impl Operator for RecursiveOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            loop {
                let Some(current) = &mut self.current else { return Ok(None) };
                let before = (run.context.memory_bytes(), run.cte_bytes());
                let batch = current.pull(run).await?;
                let grown = run.context.memory_bytes().saturating_sub(before.0);
                // Common table expressions keep their rows for the next run.
                self.own_bytes += grown.saturating_sub(run.cte_bytes().saturating_sub(before.1));
                if let Some(rows) = batch {
                    run.context.tick(rows.len()).await;
                    let rows = self.keep_new(rows, run).await?;
                    if rows.is_empty() {
                        continue;
                    }
                    run.context.charge(bytes_of(&rows))?;
                    self.rows.extend(rows.iter().cloned());
                    return Ok(Some(rows));
                }
                run.context.tick(1).await;
                run.context.release(std::mem::take(&mut self.own_bytes));
                let rows = std::mem::take(&mut self.rows);
                self.current = (!rows.is_empty()).then(|| build(&self.step));
                run.set_work(self.number, rows);
            }
        })
    }
}

/// Returns the rows of the last run of a recursive query, or those of a change in WITH.
pub(crate) struct WorkOp {
    number: usize,
    rows: Option<Rc<Vec<Row>>>,
    at: usize,
}

impl WorkOp {
    pub(crate) fn new(number: usize) -> Self {
        Self { number, rows: None, at: 0 }
    }
}

impl Operator for WorkOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.rows.is_none() && !run.plan.changes.is_empty() {
                Box::pin(run.finish_change(self.number)).await?;
            }
            let rows = self.rows.get_or_insert_with(|| run.work(self.number));
            let batch = &rows[self.at.min(rows.len())..rows.len().min(self.at + BATCH_ROWS)];
            self.at += batch.len();
            Ok((!batch.is_empty()).then(|| batch.to_vec()))
        })
    }
}

/// Drops the rows of common table expressions before its input runs. They depend on values that have changed.
pub(crate) struct RenewOp {
    input: BoxOperator,
    ctes: Option<Range<usize>>,
}

impl RenewOp {
    pub(crate) fn new(input: BoxOperator, ctes: Range<usize>) -> Self {
        Self { input, ctes: Some(ctes) }
    }
}

impl Operator for RenewOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        if let Some(ctes) = self.ctes.take() {
            run.drop_ctes(ctes);
        }
        self.input.next(run)
    }
}
