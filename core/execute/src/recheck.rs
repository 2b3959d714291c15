//! Evaluates one row of a query or a join again, with the newest versions of its locked rows.

use crate::row_id::row_id;
use crate::row_locks::RowState;
use crate::run::{Pending, PlanState, StackChecked};
use crate::subquery::Subqueries;
use shardforge_base::error::SqlError;
use shardforge_kv::txn::error::TxnError;
use shardforge_planner::plan::{JoinType, Recheck};
use shardforge_value::datum::{Datum, Row};

/// The state of the rechecks of one operator.
#[derive(Default)]
pub(crate) struct Rechecker {
    /// The subqueries of each `Apply`, in the order of evaluation. Those that run only once keep their rows.
    subqueries: Vec<Subqueries>,
    /// The position of the next one.
    next: usize,
}

impl Rechecker {
    /// Returns the rows that replace a candidate. There are two only if a full join no longer matches.
    /// `states` has an item for each locked table.
    ///
    /// # Errors
    ///
    /// Those of the expressions, and 40001 without a plan.
    pub(crate) async fn rows(
        &mut self,
        recheck: Option<&Recheck>,
        candidate: &[Datum],
        states: &[RowState],
        run: &PlanState,
    ) -> Result<Vec<Row>, SqlError> {
        let recheck =
            recheck.ok_or(TxnError::Serialization("a row changed before it was locked"))?;
        self.next = 0;
        self.evaluate(recheck, candidate, states, run).await
    }

    fn evaluate<'a>(
        &'a mut self,
        recheck: &'a Recheck,
        candidate: &'a [Datum],
        states: &'a [RowState],
        run: &'a PlanState,
    ) -> Pending<'a, Vec<Row>> {
        Box::pin(StackChecked(Box::pin(async move {
            match recheck {
                Recheck::Source { places, table } => Ok(match table.map(|at| &states[at]) {
                    Some(RowState::Gone | RowState::Busy) => Vec::new(),
                    Some(RowState::Changed(row)) => {
                        vec![row.values.iter().cloned().chain([row_id(row)]).collect()]
                    }
                    Some(RowState::Same) | None => {
                        vec![
                            places
                                .iter()
                                .map(|place| place.map_or(Datum::Null, |at| candidate[at].clone()))
                                .collect(),
                        ]
                    }
                }),
                Recheck::Filter(input, condition) => {
                    let mut rows = self.evaluate(input, candidate, states, run).await?;
                    run.retain(condition, &mut rows).await?;
                    Ok(rows)
                }
                Recheck::Project(input, exprs) => {
                    let mut rows = self.evaluate(input, candidate, states, run).await?;
                    for row in &mut rows {
                        *row = run.values(exprs, row).await?;
                    }
                    Ok(rows)
                }
                Recheck::Apply(input, subqueries) => {
                    let mut rows = self.evaluate(input, candidate, states, run).await?;
                    if self.subqueries.len() == self.next {
                        self.subqueries.push(Subqueries::new(subqueries));
                    }
                    for row in &mut rows {
                        self.subqueries[self.next].append(row, run).await?;
                    }
                    self.next += 1;
                    Ok(rows)
                }
                Recheck::Join { kind, sides, on } => {
                    let [(left, left_width), (right, right_width)] = &**sides;
                    let left = self.evaluate(left, candidate, states, run).await?.pop();
                    let right = self.evaluate(right, candidate, states, run).await?.pop();
                    if let (Some(left), Some(right)) = (&left, &right) {
                        let pair = [&left[..], right].concat();
                        if run.passes(on.as_ref(), &pair).await? {
                            return Ok(vec![pair]);
                        }
                    }
                    let left = left.filter(|_| matches!(kind, JoinType::Left | JoinType::Full));
                    let right = right.filter(|_| matches!(kind, JoinType::Right | JoinType::Full));
                    let left = left.map(|row| [row, vec![Datum::Null; *right_width]].concat());
                    let right = right.map(|row| [vec![Datum::Null; *left_width], row].concat());
                    Ok(right.into_iter().chain(left).collect())
                }
            }
        })))
    }
}
