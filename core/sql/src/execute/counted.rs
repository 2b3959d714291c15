//! Counts the runs and rows of operators for EXPLAIN ANALYZE.

use std::sync::atomic::Ordering;

use super::columnar::pipeline::Pipeline;
use super::operator::{BoxOperator, Operator};
use super::run::{Pending, PlanState};
use shardforge_planner::plan::ActualRows;
use shardforge_value::datum::Row;
use shardforge_value::vector::fragment::Stage;

/// Counts the runs and rows of an operator.
pub(super) fn counted(mut input: BoxOperator, actual: ActualRows) -> BoxOperator {
    if input.as_pipeline().is_none() {
        return Box::new(CountedOp { input, actual, has_begun: false });
    }
    Box::new(Pipeline::of(input).then(async move |input: Pipeline, _: &PlanState| {
        actual.loops.update(|loops| loops + 1);
        Ok(input.stage(Stage::Count(actual.rows)))
    }))
}

struct CountedOp {
    input: BoxOperator,
    actual: ActualRows,
    has_begun: bool,
}

impl Operator for CountedOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            self.actual.loops.update(|loops| loops + u64::from(!self.has_begun));
            self.has_begun = true;
            let rows = self.input.pull(run).await?;
            self.actual.rows.fetch_add(rows.as_ref().map_or(0, Vec::len) as u64, Ordering::Relaxed);
            Ok(rows)
        })
    }
}
