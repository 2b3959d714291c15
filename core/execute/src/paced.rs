//! Passes rows one by one to an operator that may call VOLATILE routines.
//!
//! Such a routine sees what the statement has done with the earlier rows. So the operator must not compute a whole batch.

use crate::operator::{BoxOperator, Operator};
use crate::run::{Pending, PlanState};
use shardforge_value::datum::Row;

/// Returns the input of an operator. If `may_call` is set and the plan calls VOLATILE routines, its batches have one row.
pub(crate) fn paced(input: BoxOperator, may_call: bool) -> BoxOperator {
    if may_call {
        Box::new(Paced { input, rows: Default::default(), is_always: false })
    } else {
        input
    }
}

/// Returns an operator with the same rows whose batches always have one row.
pub(crate) fn one_by_one(input: BoxOperator) -> BoxOperator {
    Box::new(Paced { input, rows: Default::default(), is_always: true })
}

struct Paced {
    is_always: bool,
    input: BoxOperator,
    rows: std::vec::IntoIter<Row>,
}

impl Operator for Paced {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        if !self.is_always && !run.context.nesting.goes_row_by_row.get() {
            return self.input.next(run);
        }
        Box::pin(async move {
            if self.rows.len() == 0 {
                let Some(rows) = self.input.pull(run).await? else { return Ok(None) };
                self.rows = rows.into_iter();
            }
            Ok(Some(self.rows.next().into_iter().collect()))
        })
    }
}
