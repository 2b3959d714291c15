//! INTERSECT and EXCEPT.

use super::columnar::adaptive::measured;
use super::columnar::group::{Grouping, group_rows};
use super::columnar::pipeline::{Pipeline, column_exprs};
use super::operator::{BoxOperator, Operator, collect, postponed};
use super::row_table::RowTable;
use super::run::{BATCH_ROWS, Pending, Run, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::Aggregate;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// INTERSECT and EXCEPT, with or without ALL.
pub(super) struct SetOperationOp {
    intersect: bool,
    all: bool,
    left: BoxOperator,
    right: Option<BoxOperator>,
    /// How often each row occurs on the right side.
    counts: RowTable<usize>,
    given: RowTable<()>,
}

impl SetOperationOp {
    pub(super) fn new(intersect: bool, all: bool, left: BoxOperator, right: BoxOperator) -> Self {
        let (counts, given) = (RowTable::default(), RowTable::default());
        Self { intersect, all, left, right: Some(right), counts, given }
    }

    fn keeps(&mut self, row: &Row, run: &Run) -> Result<bool, SqlError> {
        if !self.all {
            let wanted = self.counts.get(row).is_some() == self.intersect;
            let gives = wanted && self.given.get(row).is_none();
            if gives {
                run.context.charge(row_bytes(row))?;
                self.given.insert_new(row.clone(), ());
            }
            return Ok(gives);
        }
        Ok(match self.counts.get_mut(row) {
            Some(count) if 0 < *count => {
                *count -= 1;
                self.intersect
            }
            _ => !self.intersect, // there is no further match on the right side
        })
    }
}

impl Operator for SetOperationOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if let Some(mut right) = self.right.take() {
                for row in collect(&mut right, run).await? {
                    run.context.tick(1).await;
                    match self.counts.get_mut(&row) {
                        Some(count) => *count += 1,
                        None => self.counts.insert_new(row, 1),
                    }
                }
            }
            let Some(rows) = self.left.pull(run).await? else {
                return Ok(None);
            };
            let mut out = Vec::new();
            for row in rows {
                run.context.tick(1).await;
                if self.keeps(&row, run)? {
                    out.push(row);
                }
            }
            Ok(Some(out))
        })
    }
}

/// Creates the operator for INTERSECT or EXCEPT. Many rows are grouped, with a count for each side.
pub(super) fn set_operation(
    (intersect, all): (bool, bool),
    [left, right]: [BoxOperator; 2],
    width: usize,
) -> BoxOperator {
    postponed(async move |run: &Run| {
        let (right, left) = (measured(right, run).await?, measured(left, run).await?);
        if !left.1 && !right.1 {
            return Ok(
                Box::new(SetOperationOp::new(intersect, all, left.0, right.0)) as BoxOperator
            );
        }
        let tagged = |input, tags: [bool; 2]| {
            Pipeline::of(input).project(
                [column_exprs(0..width), tags.map(|tag| Expr::constant(Datum::Bool(tag))).to_vec()]
                    .concat(),
            )
        };
        let count = |at| Aggregate { filter: Some(Expr::Column(at)), ..Aggregate::count(None) };
        let both =
            Pipeline::concatenated([tagged(left.0, [true, false]), tagged(right.0, [false, true])]);
        let (keys, aggregates) = (&column_exprs(0..width), &[count(width), count(width + 1)]);
        let groups = group_rows(
            Box::new(both),
            width + 2,
            Grouping { keys, aggregates, sets: &[], is_parallel: true },
        );
        Ok(Box::new(RepeatOp { groups, intersect, all, rows: Box::new(std::iter::empty()) }))
    })
}

/// Returns each group as often as its two counts require.
struct RepeatOp {
    groups: Pipeline,
    intersect: bool,
    all: bool,
    rows: Box<dyn Iterator<Item = Row>>,
}

impl Operator for RepeatOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let rows: Vec<Row> = self.rows.by_ref().take(BATCH_ROWS).collect();
            run.context.tick(rows.len()).await;
            if rows.is_empty() {
                let Some(groups) = self.groups.next(run).await? else { return Ok(None) };
                let (intersect, most) = (self.intersect, if self.all { i64::MAX } else { 1 });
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
