//! INTERSECT and EXCEPT. The rows of both sides are grouped, with a count for each side.

use super::group::{Grouping, group_rows};
use super::pipeline::{Pipeline, column_exprs};
use crate::operator::{BoxOperator, Operator};
use crate::run::{BATCH_ROWS, Pending, PlanState};
use shardforge_planner::plan::Aggregate;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// Creates the operator for inputs of `width` columns. See [`Grouping`] for `is_parallel`.
pub(in super::super) fn set_operation(
    intersect: bool,
    all: bool,
    [left, right]: [BoxOperator; 2],
    width: usize,
    is_parallel: bool,
) -> BoxOperator {
    let tagged = |input, tags: [bool; 2]| {
        Pipeline::with_keys(input, width, tags.map(|tag| Expr::constant(Datum::Bool(tag))).into())
    };
    let both = Pipeline::concatenated([tagged(left, [true, false]), tagged(right, [false, true])]);
    let count = |at| Aggregate { filter: Some(Expr::Column(at)), ..Aggregate::count(None) };
    let keys = &column_exprs(0..width);
    let aggregates = &[count(width), count(width + 1)];
    let grouping = Grouping { keys, aggregates, sets: &[], is_parallel };
    let groups = group_rows(Box::new(both), width + 2, grouping);
    Box::new(RepeatOp { groups, intersect, all, rows: Box::new(std::iter::empty()) })
}

/// Returns each group as often as its two counts require.
struct RepeatOp {
    groups: Pipeline,
    intersect: bool,
    all: bool,
    rows: Box<dyn Iterator<Item = Row>>,
}

impl Operator for RepeatOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let rows: Vec<Row> = self.rows.by_ref().take(BATCH_ROWS).collect();
            run.context.tick(rows.len()).await;
            if rows.is_empty() {
                let Some(groups) = self.groups.next(run).await? else { return Ok(None) };
                let intersect = self.intersect;
                let most = if self.all { i64::MAX } else { 1 };
                self.rows = Box::new(groups.into_iter().flat_map(move |mut row| {
                    let [right, left] = [row.pop(), row.pop()].map(|count| {
                        count.and_then(|count| count.as_i64()).unwrap_or(0).min(most) as usize
                    });
                    std::iter::repeat_n(
                        row,
                        if intersect { left.min(right) } else { left.saturating_sub(right) },
                    )
                }));
            }
            Ok(Some(rows))
        })
    }
}
