//! Filters rows and computes columns, as an operator or as a stage of a pipeline.

use crate::columnar::pipeline::Pipeline;
use crate::columnar::portable::is_portable;
use crate::operator::{BoxOperator, Operator};
use crate::paced::paced;
use crate::run::{BATCH_BYTES_MAX, Pending, PlanState, row_bytes};
use shardforge_base::budget;
use shardforge_value::columnar::fragment::Stage;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// Keeps the rows for which a condition is TRUE.
pub(crate) fn selection(mut input: BoxOperator, predicate: Expr) -> BoxOperator {
    if input.as_pipeline().is_some() {
        if is_portable(&predicate) {
            return Box::new(Pipeline::of(input).stage(Stage::Filter(predicate)));
        }
        // Workers evaluate the first conditions.
        if let Expr::And(parts) = &predicate
            && let count @ 1.. = parts.iter().take_while(|part| is_portable(part)).count()
        {
            return selection(
                Box::new(
                    parts[..count]
                        .iter()
                        .cloned()
                        .map(Stage::Filter)
                        .fold(Pipeline::of(input), Pipeline::stage),
                ),
                Expr::And(parts[count..].to_vec()),
            );
        }
    }
    Box::new(FilterOp { input: paced(input, predicate.is_volatile()), predicate })
}

/// Computes new columns.
pub(crate) fn projection(mut input: BoxOperator, exprs: Vec<Expr>) -> BoxOperator {
    if input.as_pipeline().is_some() && exprs.iter().all(is_portable) {
        return Box::new(Pipeline::of(input).stage(Stage::Project(exprs)));
    }
    let input = paced(input, exprs.iter().any(Expr::is_volatile));
    Box::new(ProjectOp { input, columns: ascending_columns(&exprs), exprs, rest: None })
}

struct FilterOp {
    input: BoxOperator,
    predicate: Expr,
}

impl Operator for FilterOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let Some(mut rows) = self.input.pull(run).await? else {
                return Ok(None);
            };
            run.context.tick(rows.len()).await;
            run.retain(&self.predicate, &mut rows).await?;
            Ok(Some(rows))
        })
    }
}

struct ProjectOp {
    input: BoxOperator,
    exprs: Vec<Expr>,
    /// The columns, if all expressions are columns in ascending order. Rows are then changed in place.
    columns: Option<Vec<usize>>,
    /// Input rows that are left after a batch of large results.
    rest: Option<Vec<Row>>,
}

impl Operator for ProjectOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let next = match self.rest.take() {
                None => self.input.pull(run).await?,
                rest => rest,
            };
            let Some(mut rows) = next else { return Ok(None) };
            run.context.tick(rows.len()).await;
            if let Some(columns) = &self.columns
                && keep_columns(&mut rows, columns)
            {
                return Ok(Some(rows));
            }
            let mut out = Vec::with_capacity(rows.len());
            let mut bytes = 0;
            while out.len() < rows.len() && bytes < BATCH_BYTES_MAX {
                let row = &rows[out.len()];
                let values = run.values(&self.exprs, row).await?;
                bytes += row_bytes(&values);
                out.push(values);
            }
            // Later operators copy each value of a row, also if several columns share it.
            budget::check_memory(bytes)?;
            self.rest = (out.len() < rows.len()).then(|| rows.split_off(out.len()));
            Ok(Some(out))
        })
    }
}

/// Returns the column numbers if all expressions are columns, in ascending order.
fn ascending_columns(exprs: &[Expr]) -> Option<Vec<usize>> {
    let column = |expr: &Expr| if let Expr::Column(at) = expr { Some(*at) } else { None };
    let columns: Vec<_> = exprs.iter().map(column).collect::<Option<_>>()?;
    columns.is_sorted_by(|a, b| a < b).then_some(columns)
}

/// Reduces rows to these columns, which are in ascending order. Returns `false` and changes nothing if a row lacks a
/// column.
fn keep_columns(rows: &mut [Row], columns: &[usize]) -> bool {
    let width = columns.last().map_or(0, |last| last + 1);
    if rows.iter().any(|row| row.len() < width) {
        return false;
    }
    for row in rows {
        for (to, from) in columns.iter().enumerate() {
            row.swap(to, *from);
        }
        row.truncate(columns.len());
    }
    true
}
