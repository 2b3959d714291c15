//! Nested loop join whose right side runs once for each left row, with values of that row as parameters.

use super::pairs::Shape;
use crate::build::{build, build_lazy};
use crate::memo::Memo;
use crate::operator::{BoxOperator, Operator};
use crate::run::{Pending, PlanState, bytes_of};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::{JoinType, PhysicalPlan};
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// The right rows of one left row are kept up to this size.
const KEPT_BYTES_MAX: usize = 16 << 10;

/// A left row, and its right rows that were not read yet.
struct OpenRow {
    left: Row,
    params: Row,
    right: BoxOperator,
    has_match: bool,
    /// The right rows so far, if they are few and will be kept.
    kept: Option<Vec<Row>>,
    /// Memory that the operators of `right` have charged, in bytes.
    bytes: usize,
}

/// An inner, left, semi or anti join. It holds one batch of right rows at a time.
pub(in super::super) struct LateralOp {
    shape: Shape,
    left: BoxOperator,
    right: PhysicalPlan,
    on: Option<Expr>,
    /// The parameters of the right side, and their values.
    slots: Vec<usize>,
    values: Vec<Expr>,
    lefts: std::vec::IntoIter<Row>,
    open: Option<OpenRow>,
    memo: Option<Memo>,
    /// Whether the right side runs only as far as the joined rows are read.
    is_lazy: bool,
}

impl LateralOp {
    pub(in super::super) fn new(
        shape: Shape,
        left: BoxOperator,
        right: PhysicalPlan,
        on: Option<Expr>,
        lateral: &[(usize, Expr)],
        memoizes: bool,
    ) -> Self {
        let (slots, values) = lateral.iter().cloned().unzip();
        Self {
            shape,
            left,
            right,
            on,
            slots,
            values,
            lefts: Vec::new().into_iter(),
            open: None,
            memo: memoizes.then(Memo::default),
            is_lazy: false,
        }
    }

    /// Returns each joined row before it computes the next one. So the right side locks no row that is never read.
    pub(in super::super) fn row_by_row(self) -> Self {
        Self { is_lazy: true, ..self }
    }

    /// Joins a left row with its next batch of right rows. Returns whether further ones can change the result.
    async fn advance(
        &mut self,
        open: &mut OpenRow,
        out: &mut Vec<Row>,
        run: &PlanState,
    ) -> Result<bool, SqlError> {
        for (slot, value) in self.slots.iter().zip(&open.params) {
            run.set_param(*slot, value.clone());
        }
        // Common table expressions keep their rows for the next run.
        let charged = || run.context.memory_bytes().saturating_sub(run.cte_bytes());
        let before = charged();
        let rows = open.right.pull(run).await?;
        open.bytes = (open.bytes + charged()).saturating_sub(before);
        let Some(rows) = rows else {
            if let Some((memo, rows)) = self.memo.as_mut().zip(open.kept.take()) {
                memo.put(open.params.clone(), rows, run);
            }
            return Ok(false);
        };
        open.kept.take_if(|kept| KEPT_BYTES_MAX < bytes_of(kept) + bytes_of(&rows));
        open.kept.iter_mut().for_each(|kept| kept.extend(rows.iter().cloned()));
        for right in rows {
            run.context.tick(1).await;
            let pair: Row = open.left.iter().cloned().chain(right).collect();
            if run.passes(self.on.as_ref(), &pair).await? {
                open.has_match = true;
                if matches!(self.shape.kind, JoinType::Semi | JoinType::Anti) {
                    return Ok(false);
                }
                out.push(pair);
            }
        }
        Ok(true)
    }
}

impl Operator for LateralOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.open.is_none() && self.lefts.len() == 0 {
                let Some(lefts) = self.left.pull(run).await? else { return Ok(None) };
                self.lefts = lefts.into_iter();
            }
            let mut out = Vec::new();
            let build = if self.is_lazy { build_lazy } else { build };
            while out.len() < if self.is_lazy { 1 } else { run.batch_rows() } {
                run.context.tick(1).await;
                let mut open = match self.open.take() {
                    Some(open) => open,
                    None => {
                        let Some(left) = self.lefts.next() else { break };
                        let params = run.values(&self.values, &left).await?;
                        let (right, kept): (BoxOperator, _) =
                            match self.memo.as_mut().map(|memo| memo.get(&params)) {
                                Some(Some(rows)) => (Box::new(Some(rows.clone())), None),
                                memo => (build(&self.right), memo.map(|_| Vec::new())),
                            };
                        OpenRow { left, params, right, kept, has_match: false, bytes: 0 }
                    }
                };
                if self.advance(&mut open, &mut out, run).await? {
                    self.open = Some(open);
                    continue;
                }
                run.context.release(open.bytes);
                out.extend(self.shape.completed(open.left, open.has_match));
            }
            Ok(Some(out))
        })
    }
}
