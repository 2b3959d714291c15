//! Merge join of two inputs that are sorted by their keys. It holds only the right rows of one key.

use std::collections::VecDeque;

use super::pairs::{JoinInputs, Probe, Shape};
use crate::operator::{BoxOperator, Operator, release};
use crate::run::{BATCH_ROWS, Pending, PlanState, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

struct SortedInput {
    input: Option<BoxOperator>,
    keys: Vec<Expr>,
    /// Keys and rows that were read ahead.
    rows: VecDeque<(Row, Row)>,
}

impl SortedInput {
    /// Returns the next key and row if the key passes a test.
    async fn next_if(
        &mut self,
        test: impl Fn(&Row) -> bool,
        run: &PlanState,
    ) -> Result<Option<(Row, Row)>, SqlError> {
        while self.rows.is_empty()
            && let Some(input) = &mut self.input
        {
            let Some(rows) = input.pull(run).await? else {
                self.input = None;
                break;
            };
            for row in rows {
                self.rows.push_back((run.values(&self.keys, &row).await?, row));
            }
        }
        run.context.tick(1).await;
        Ok(self.rows.pop_front_if(|(key, _)| test(key)))
    }
}

pub(in super::super) struct MergeJoinOp {
    shape: Shape,
    left: SortedInput,
    right: SortedInput,
    residual: Option<Expr>,
    /// The last left key, and the right rows that have it.
    key: Row,
    matches: Vec<Row>,
    probe: Option<Probe>,
}

impl MergeJoinOp {
    pub(in super::super) fn new(join: JoinInputs) -> Self {
        let sorted = |input, keys| SortedInput { input, keys, rows: VecDeque::new() };
        Self {
            shape: join.shape,
            left: sorted(Some(join.left), join.left_keys),
            right: sorted(Some(join.right), join.right_keys),
            residual: join.residual,
            key: Vec::new(),
            matches: Vec::new(),
            probe: None,
        }
    }

    async fn next_probe(&mut self, run: &PlanState) -> Result<Option<Probe>, SqlError> {
        let Some((key, row)) = self.left.next_if(|_| true, run).await? else { return Ok(None) };
        if key != self.key {
            release(&std::mem::take(&mut self.matches), run);
            while !key.iter().any(Datum::is_null)
                && let Some((other, row)) = self.right.next_if(|other| *other <= key, run).await?
            {
                if other == key {
                    run.context.charge(row_bytes(&row))?;
                    self.matches.push(row);
                }
            }
            self.key = key;
        }
        Ok(Some(Probe::new(row)))
    }
}

impl Operator for MergeJoinOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let mut out = Vec::new();
            while out.len() < BATCH_ROWS {
                if self.probe.is_none() {
                    self.probe = self.next_probe(run).await?;
                }
                let Some(probe) = &mut self.probe else { break };
                if self
                    .shape
                    .join(run, probe, &self.matches, self.residual.as_ref(), &mut out, None)
                    .await?
                {
                    self.probe = None;
                }
            }
            Ok((!out.is_empty()).then_some(out))
        })
    }
}
