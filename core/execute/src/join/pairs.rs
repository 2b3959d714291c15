//! The inputs of a join, and the pairing of one left row with its candidates.

use crate::operator::BoxOperator;
use crate::run::{BATCH_ROWS, PlanState};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::JoinType;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// What each algorithm gets. NULL keys never match.
pub(in super::super) struct JoinInputs {
    pub(in super::super) shape: Shape,
    pub(in super::super) left: BoxOperator,
    pub(in super::super) right: BoxOperator,
    pub(in super::super) left_keys: Vec<Expr>,
    pub(in super::super) right_keys: Vec<Expr>,
    /// A further condition on a left row followed by a right row.
    pub(in super::super) residual: Option<Expr>,
}

/// The join type and the widths of both sides.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct Shape {
    pub(in super::super) kind: JoinType,
    pub(in super::super) left_width: usize,
    pub(in super::super) right_width: usize,
}

impl Shape {
    fn keeps_left(self) -> bool {
        matches!(self.kind, JoinType::Left | JoinType::Full)
    }

    pub(super) fn keeps_right(self) -> bool {
        matches!(self.kind, JoinType::Right | JoinType::Full)
    }

    /// Joins a left row with its candidates until there are no more, or until `out` contains a full batch. Returns
    /// whether the left row is completed. `seen` marks the right rows that had a match.
    pub(super) async fn join(
        self,
        run: &PlanState,
        probe: &mut Probe,
        candidates: &[Row],
        on: Option<&Expr>,
        out: &mut Vec<Row>,
        mut seen: Option<&mut [bool]>,
    ) -> Result<bool, SqlError> {
        let mut pair: Row = Vec::with_capacity(self.left_width + self.right_width);
        while let Some(right) = candidates.get(probe.next) {
            if BATCH_ROWS <= out.len() {
                return Ok(false);
            }
            probe.next += 1;
            run.context.tick(1).await;
            pair.clear();
            pair.extend(probe.left.iter().chain(right).cloned());
            if !run.passes(on, &pair).await? {
                continue;
            }
            probe.matched = true;
            if let Some(seen) = seen.as_deref_mut().and_then(|seen| seen.get_mut(probe.next - 1)) {
                *seen = true;
            }
            match self.kind {
                JoinType::Semi | JoinType::Anti => break,
                JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full => {
                    out.push(pair.split_off(0));
                }
            }
        }
        out.extend(self.completed(std::mem::take(&mut probe.left), probe.matched));
        Ok(true)
    }

    /// Returns what a left row adds to the result after its pairs.
    pub(super) fn completed(self, mut left: Row, has_match: bool) -> Option<Row> {
        match self.kind {
            JoinType::Semi => has_match.then_some(left),
            JoinType::Anti => (!has_match).then_some(left),
            _ if self.keeps_left() && !has_match => {
                left.resize(self.left_width + self.right_width, Datum::Null);
                Some(left)
            }
            _ => None, // rows without a match are dropped
        }
    }

    /// Returns the next batch of right rows without a match, starting at `at`. Returns `None` after the last batch.
    pub(super) fn unmatched(self, rows: &[Row], seen: &[bool], at: &mut usize) -> Option<Vec<Row>> {
        if !self.keeps_right() || rows.len() <= *at {
            return None;
        }
        let part = *at..rows.len().min(*at + BATCH_ROWS);
        *at = part.end;
        let unmatched = rows[part.clone()].iter().zip(&seen[part]).filter(|(_, seen)| !**seen);
        let padded = unmatched.map(|(right, _)| {
            let nulls = std::iter::repeat_n(Datum::Null, self.left_width);
            nulls.chain(right.iter().cloned()).collect()
        });
        Some(padded.collect())
    }
}

/// A left row that is being joined.
pub(super) struct Probe {
    left: Row,
    /// The number of the next candidate.
    next: usize,
    matched: bool,
}

impl Probe {
    pub(super) fn new(left: Row) -> Self {
        Self { left, next: 0, matched: false }
    }
}
