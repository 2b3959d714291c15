//! ORDER BY, with or without LIMIT.

use std::cmp::Ordering;

use super::build::build;
use super::columnar::adaptive::by_size;
use super::columnar::pipeline::{Pipeline, column_exprs};
use super::limit::{limits, sliced};
use super::merge_sort::{order, order_by, sorted};
use super::operator::{BoxOperator, Operator, collect, postponed};
use super::project::columns_of;
use super::run::{BATCH_ROWS, Pending, Run, bytes_of, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_planner::plan::{PhysicalPlan, SortKey};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// Whether rows with equal sort keys are equal in all columns.
pub(super) fn orders_all(keys: &[SortKey], width: usize) -> bool {
    let columns = columns_of(keys.iter().map(|key| &key.expr));
    columns.is_some_and(|columns| (0..width).all(|column| columns.contains(&column)))
}

/// Returns a number that sorts like the value: if the numbers of two values differ, the values have the same order.
/// This avoids most comparisons of the values themselves.
fn head(key: &SortKey, value: &Datum) -> u64 {
    let head = match value {
        Datum::Null => return if key.nulls_first { 0 } else { u64::MAX },
        Datum::Text(text) => {
            let mut bytes = [0; 8];
            let len = text.len().min(bytes.len());
            bytes[..len].copy_from_slice(&text.as_bytes()[..len]);
            u64::from_be_bytes(bytes)
        }
        Datum::Int2(_) | Datum::Int4(_) | Datum::Int8(_) => {
            value.as_i64().unwrap_or_default() as u64 ^ (1 << 63)
        }
        _ => 1 << 63, // the values must be compared
    };
    if key.descending { !head } else { head }
}

/// A row, preceded by the [`head`] of its first sort key.
type Headed = (u64, Row);

/// Compares rows whose sort keys are columns.
fn plain_order(keys: &[SortKey], columns: &[usize], left: &Headed, right: &Headed) -> Ordering {
    fn value(row: &Row, column: usize) -> &Datum {
        row.get(column).unwrap_or(&Datum::Null)
    }
    left.0.cmp(&right.0).then_with(|| {
        let mut orders = keys
            .iter()
            .zip(columns)
            .map(|(key, column)| order_by(key, value(&left.1, *column), value(&right.1, *column)));
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    })
}

/// Sorts rows whose sort keys are columns, without copying the keys.
async fn sort_plain(keys: &[SortKey], columns: &[usize], rows: Vec<Row>, run: &Run) -> Vec<Headed> {
    let first = keys.first().zip(columns.first());
    let headed = |row: Row| {
        let value = |column: usize| row.get(column).unwrap_or(&Datum::Null);
        (first.map_or(0, |(key, at)| head(key, value(*at))), row)
    };
    let order = |left: &Headed, right: &Headed| plain_order(keys, columns, left, right);
    sorted(rows.into_iter().map(headed), order, async || run.context.pause_if_spent().await).await
}

/// Returns rows together with their sort keys.
async fn keyed(keys: &[SortKey], rows: Vec<Row>, run: &Run) -> Result<Vec<(Row, Row)>, SqlError> {
    let exprs: Vec<_> = keys.iter().map(|key| key.expr.clone()).collect();
    let mut out = Vec::with_capacity(rows.len());
    for row in rows {
        out.push((run.values(&exprs, &row).await?, row));
    }
    Ok(out)
}

/// Sorts all rows.
pub(super) struct SortOp {
    input: BoxOperator,
    keys: Vec<SortKey>,
    /// The column numbers, if all sort keys are columns.
    columns: Option<Vec<usize>>,
    unique: bool,
    sorted: Option<Box<dyn Iterator<Item = Row>>>,
}

impl SortOp {
    pub(super) fn new(input: BoxOperator, keys: Vec<SortKey>) -> Self {
        let columns = columns_of(keys.iter().map(|key| &key.expr));
        Self { input, keys, columns, unique: false, sorted: None }
    }

    /// Returns equal rows only once. Requires sort keys for which [`orders_all`] is true.
    pub(super) fn unique(self) -> Self {
        Self { unique: true, ..self }
    }

    async fn sort(&mut self, run: &Run) -> Result<Box<dyn Iterator<Item = Row>>, SqlError> {
        match &self.columns {
            Some(columns) if self.unique => {
                let held = collect(&mut self.input, run).await?;
                Ok(Box::new(self.made_unique(columns, held, run).await.into_iter()))
            }
            Some(columns) => {
                let rows = collect(&mut self.input, run).await?;
                let rows = sort_plain(&self.keys, columns, rows, run).await;
                Ok(Box::new(rows.into_iter().map(|(_, row)| row)))
            }
            None => {
                let rows = collect(&mut self.input, run).await?;
                let rows = keyed(&self.keys, rows, run).await?;
                let rows = sort_keyed(&self.keys, rows, run).await;
                Ok(Box::new(rows.into_iter().map(|(_, row)| row)))
            }
        }
    }

    /// Sorts rows and keeps only the first of equal ones.
    async fn made_unique(&self, columns: &[usize], rows: Vec<Row>, run: &Run) -> Vec<Row> {
        let mut unique: Vec<Headed> = Vec::new();
        for row in sort_plain(&self.keys, columns, rows, run).await {
            run.context.tick(1).await;
            let same = |last: &Headed| plain_order(&self.keys, columns, last, &row).is_eq();
            if unique.last().is_some_and(same) {
                run.context.release(row_bytes(&row.1));
            } else {
                unique.push(row);
            }
        }
        unique.into_iter().map(|(_, row)| row).collect()
    }
}

/// Sorts rows by the keys that precede them.
pub(super) async fn sort_keyed(
    keys: &[SortKey],
    rows: Vec<(Row, Row)>,
    run: &Run,
) -> Vec<(Row, Row)> {
    let order = |left: &(Row, Row), right: &(Row, Row)| order(keys, &left.0, &right.0);
    sorted(rows.into_iter(), order, async || run.context.pause_if_spent().await).await
}

impl Operator for SortOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.sorted.is_none() {
                self.sorted = Some(self.sort(run).await?);
            }
            let Some(sorted) = &mut self.sorted else {
                return Ok(None);
            };
            let batch: Vec<_> = sorted.take(BATCH_ROWS).collect();
            run.context.release(bytes_of(&batch));
            Ok((!batch.is_empty()).then_some(batch))
        })
    }
}

/// Creates the operator for ORDER BY.
pub(super) fn sorting(input: &PhysicalPlan, keys: Vec<SortKey>) -> BoxOperator {
    let (width, (input, is_unique)) = (
        input.width(),
        match input {
            PhysicalPlan::Distinct { input, on: None } if orders_all(&keys, input.width()) => {
                (&**input, true)
            }
            _ => (input, false),
        },
    );
    by_size(build(input), move |input, is_large| match (is_large, is_unique) {
        (true, true) => Box::new(Pipeline::of(input).group(column_exprs(0..width), &[]).sort(
            width,
            &keys,
            usize::MAX,
        )),
        (true, false) => Box::new(Pipeline::of(input).sort(width, &keys, usize::MAX)),
        (false, true) => Box::new(SortOp::new(input, keys).unique()),
        (false, false) => Box::new(SortOp::new(input, keys)),
    })
}

/// Creates the operator for ORDER BY with LIMIT.
pub(super) fn top_rows(
    input: &PhysicalPlan,
    keys: Vec<SortKey>,
    limit: Expr,
    offset: Option<Expr>,
) -> BoxOperator {
    let (width, input) = (input.width(), build(input));
    postponed(async move |run: &Run| {
        let (skip, give) = limits(Some(&limit), offset.as_ref(), run).await?;
        let sorted = by_size(input, move |input, is_large| {
            if is_large {
                Box::new(Pipeline::of(input).sort(width, &keys, skip.saturating_add(give)))
            } else {
                Box::new(SortOp::new(input, keys))
            }
        });
        Ok(sliced(sorted, (skip, give)))
    })
}
