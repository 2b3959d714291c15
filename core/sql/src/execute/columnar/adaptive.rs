//! Chooses between a row operator and a pipeline by the rows that arrive, not by an estimate.
//!
//! So a short statement does not wait for a worker, and a large input without statistics still spills.

use std::collections::VecDeque;

use crate::execute::operator::{BoxOperator, Operator};
use crate::execute::run::{Pending, Run, bytes_of};
use shardforge_base::error::SqlError;
use shardforge_value::datum::Row;

/// Rows above this size count as many, in bytes.
pub(in super::super) const FEW_ROWS_BYTES: usize = 1 << 20;

/// Rows that were read from an operator, followed by its other rows.
struct Resumed {
    first: VecDeque<Vec<Row>>,
    rest: Option<BoxOperator>,
}

impl Operator for Resumed {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            match (self.first.pop_front(), &mut self.rest) {
                (None, Some(rest)) => rest.pull(run).await,
                (first, _) => Ok(first),
            }
        })
    }
}

/// Puts rows back in front of an operator.
pub(in super::super) fn resumed(first: Vec<Row>, rest: BoxOperator) -> BoxOperator {
    Box::new(Resumed { first: [first].into(), rest: Some(rest) })
}

/// Returns an operator with the same rows, and whether they are many.
pub(in super::super) async fn measured(
    mut input: BoxOperator,
    run: &Run,
) -> Result<(BoxOperator, bool), SqlError> {
    if input.as_pipeline().is_some() {
        return Ok((input, true));
    }
    let (mut first, mut count, mut bytes) = (VecDeque::new(), 0, 0);
    while count < run.context.services.analytic().large_rows && bytes < FEW_ROWS_BYTES {
        let Some(rows) = input.pull(run).await? else {
            return Ok((Box::new(Resumed { first, rest: None }), false));
        };
        (count, bytes) = (count + rows.len(), bytes + bytes_of(&rows));
        first.extend((!rows.is_empty()).then_some(rows));
    }
    Ok((Box::new(Resumed { first, rest: Some(input) }), true))
}
