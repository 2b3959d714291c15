//! Nested loop join: compares every left row with every right row.

use super::pairs::{JoinInputs, Probe, Shape};
use crate::columnar::hash_join::hash_join;
use crate::columnar::job::JobSize;
use crate::operator::{BoxOperator, Operator, postponed, resumed};
use crate::run::{Pending, PlanState, bytes_of};
use shardforge_planner::plan::JoinMethod;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// Creates the operator for a join without keys. It reads the right side only if that can change the result. A large right
/// side must be able to spill, so it becomes the only bucket of a hash join.
pub(in super::super) fn nested_loop(mut join: JoinInputs) -> BoxOperator {
    postponed(async move |run: &PlanState| {
        let mut lefts = Vec::new();
        while lefts.is_empty()
            && let Some(rows) = join.left.pull(run).await?
        {
            lefts = rows;
        }
        if lefts.is_empty() && !join.shape.keeps_right() {
            return Ok(join.left);
        }
        let before = run.context.memory_bytes();
        let ctes_before = run.cte_bytes();
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(batch) = join.right.pull(run).await? {
            bytes += bytes_of(&batch);
            rows.extend(batch);
            if !(JobSize { rows: rows.len(), bytes }).is_small(run) {
                let left = resumed(lefts, join.left);
                let right = resumed(rows, join.right);
                return Ok(hash_join(JoinInputs { left, right, ..join }, JoinMethod::HashRight));
            }
        }
        run.context.release_to(before + run.cte_bytes().saturating_sub(ctes_before));
        run.context.charge(bytes)?;
        let JoinInputs { shape, left, residual: on, .. } = join;
        let lefts = lefts.into_iter();
        let seen = vec![false; rows.len()];
        Ok(Box::new(NestedLoopOp { shape, left, on, lefts, probe: None, rows, seen, checked: 0 }))
    })
}

struct NestedLoopOp {
    shape: Shape,
    left: BoxOperator,
    on: Option<Expr>,
    /// Left rows that are not joined yet.
    lefts: std::vec::IntoIter<Row>,
    probe: Option<Probe>,
    /// The rows of the right side, and which of them had a match.
    rows: Vec<Row>,
    seen: Vec<bool>,
    /// The number of right rows that were checked for a missing match, after the end of the left side.
    checked: usize,
}

impl Operator for NestedLoopOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.probe.is_none() && self.lefts.len() == 0 {
                let Some(lefts) = self.left.pull(run).await? else {
                    return Ok(self.shape.unmatched(&self.rows, &self.seen, &mut self.checked));
                };
                self.lefts = lefts.into_iter();
            }
            let mut out = Vec::new();
            let all = &self.rows;
            let on = self.on.as_ref();
            while let Some(mut probe) =
                self.probe.take().or_else(|| self.lefts.next().map(Probe::new))
            {
                let seen = Some(&mut *self.seen);
                if !self.shape.join(run, &mut probe, all, on, &mut out, seen).await? {
                    self.probe = Some(probe);
                    break;
                }
            }
            Ok(Some(out))
        })
    }
}
