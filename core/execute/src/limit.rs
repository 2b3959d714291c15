//! LIMIT, OFFSET and WITH TIES.

use crate::merge_sort::order;
use crate::operator::{BoxOperator, Operator};
use crate::run::{Pending, PlanState};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::plan::SortKey;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

pub(crate) struct LimitOp {
    pub(crate) input: BoxOperator,
    pub(crate) limit: Option<Expr>,
    pub(crate) offset: Option<Expr>,
    /// Rows to skip and rows to return. `None` before the first batch.
    pub(crate) left: Option<(usize, usize)>,
    /// The order of the input, for WITH TIES.
    pub(crate) ties: Option<Vec<SortKey>>,
    /// The sort keys of the last row that was returned, for WITH TIES.
    pub(crate) last: Option<Row>,
}

impl LimitOp {
    /// Returns the rows after the limit that are equal to the last one in the order.
    async fn tied(&mut self, run: &PlanState) -> Result<Option<Vec<Row>>, SqlError> {
        let (Some(ties), Some(last)) = (&self.ties, &self.last) else { return Ok(None) };
        let Some(mut rows) = self.input.pull(run).await? else { return Ok(None) };
        let count = equal_rows(ties, last, &rows, run).await?;
        if count < rows.len() {
            rows.truncate(count);
            self.last = None;
        }
        Ok(Some(rows))
    }
}

/// Returns how many of the first rows have these sort keys.
async fn equal_rows(
    ties: &[SortKey],
    last: &Row,
    rows: &[Row],
    run: &PlanState,
) -> Result<usize, SqlError> {
    let exprs: Vec<Expr> = ties.iter().map(|key| key.expr.clone()).collect();
    for (at, row) in rows.iter().enumerate() {
        run.context.tick(1).await;
        if order(ties, last, &run.values(&exprs, row).await?).is_ne() {
            return Ok(at);
        }
    }
    Ok(rows.len())
}

impl Operator for LimitOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let (mut skip, mut give) = match self.left {
                Some(left) => left,
                None => limits(self.limit.as_ref(), self.offset.as_ref(), run).await?,
            };
            self.left = Some((skip, give));
            if give == 0 {
                return self.tied(run).await;
            }
            let Some(mut rows) = self.input.pull(run).await? else {
                return Ok(None);
            };
            let skipped = skip.min(rows.len());
            rows.drain(..skipped);
            skip -= skipped;
            let mut returned = give.min(rows.len());
            give -= returned;
            self.left = Some((skip, give));
            if let (0, Some(ties), Some(last)) = (give, &self.ties, returned.checked_sub(1)) {
                let exprs: Vec<Expr> = ties.iter().map(|key| key.expr.clone()).collect();
                let last = run.values(&exprs, &rows[last]).await?;
                returned += equal_rows(ties, &last, &rows[returned..], run).await?;
                self.last = (returned == rows.len()).then_some(last);
            }
            rows.truncate(returned);
            Ok(Some(rows))
        })
    }
}

/// Skips some rows and returns some.
pub(crate) fn sliced(input: BoxOperator, counts: (usize, usize)) -> BoxOperator {
    Box::new(LimitOp {
        input,
        limit: None,
        offset: None,
        left: Some(counts),
        ties: None,
        last: None,
    })
}

/// Returns the number of rows to skip, and the number of rows to return after that.
pub(crate) async fn limits(
    limit: Option<&Expr>,
    offset: Option<&Expr>,
    run: &PlanState,
) -> Result<(usize, usize), SqlError> {
    let give = match limit {
        Some(limit) => count_of(&run.value(limit).await?, "LIMIT")?,
        None => None,
    };
    let skip = match offset {
        Some(offset) => count_of(&run.value(offset).await?, "OFFSET")?,
        None => None,
    };
    Ok((skip.unwrap_or(0), give.unwrap_or(usize::MAX)))
}

/// Converts the value of LIMIT or OFFSET. NULL means no limit.
pub(crate) fn count_of(value: &Datum, what: &str) -> Result<Option<usize>, SqlError> {
    match value.as_i64() {
        None => Ok(None),
        Some(count) => match usize::try_from(count) {
            Ok(count) => Ok(Some(count)),
            Err(_) => {
                let state = match what {
                    "LIMIT" => sqlstate::INVALID_ROW_COUNT_IN_LIMIT,
                    _ => sqlstate::INVALID_ROW_COUNT_IN_OFFSET,
                };
                Err(SqlError::new(state, format!("{what} must not be negative")))
            }
        },
    }
}

/// Returns the rows of a sorted input that have one of its first `count` keys.
pub(crate) fn first_groups(input: BoxOperator, keys: &[SortKey], count: Expr) -> BoxOperator {
    Box::new(FirstGroupsOp {
        input,
        keys: keys.iter().map(|key| key.expr.clone()).collect(),
        count,
        begun: 0,
        last: Row::new(),
    })
}

struct FirstGroupsOp {
    input: BoxOperator,
    keys: Vec<Expr>,
    count: Expr,
    /// The number of groups so far, and the keys of the last one.
    begun: usize,
    last: Row,
}

impl Operator for FirstGroupsOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let (_, count) = limits(Some(&self.count), None, run).await?;
            if count < self.begun {
                return Ok(None);
            }
            let Some(mut rows) = self.input.pull(run).await? else { return Ok(None) };
            for at in 0..rows.len() {
                let keys = run.values(&self.keys, &rows[at]).await?;
                self.begun += usize::from(keys != self.last);
                self.last = keys;
                if count < self.begun {
                    rows.truncate(at);
                    break;
                }
            }
            Ok(Some(rows))
        })
    }
}
