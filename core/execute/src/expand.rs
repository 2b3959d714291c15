//! Calls set-returning functions, in FROM and in a select list.

use crate::operator::{BoxOperator, Operator};
use crate::run::{BATCH_BYTES_MAX, Pending, PlanState, RowMemory, row_bytes};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use shardforge_planner::plan::SetCall;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::functions;
use shardforge_value::functions::SetRows;

/// Returns each input row once for each row of the functions.
pub(crate) struct ExpandOp {
    input: BoxOperator,
    calls: Vec<SetCall>,
    ordinality: bool,
    /// Input rows that are not processed yet.
    rows: std::vec::IntoIter<Row>,
    /// The current input row, the remaining rows of each function, and the number of rows so far.
    current: Option<(Row, Vec<Option<SetRows>>, i64)>,
}

impl ExpandOp {
    pub(crate) fn new(input: BoxOperator, calls: Vec<SetCall>, ordinality: bool) -> Self {
        let rows = Vec::new().into_iter();
        Self { input, calls, ordinality, rows, current: None }
    }

    /// Calls the functions for a row.
    async fn begin(&self, row: &Row, run: &PlanState) -> Result<Vec<Option<SetRows>>, SqlError> {
        let mut all = Vec::with_capacity(self.calls.len());
        let mut memory = RowMemory::default();
        let mut kept_bytes = 0;
        for call in &self.calls {
            let args = run.values(&call.args, row).await?;
            // The function keeps its arguments, or the rows that it has made of them.
            memory.add(&args)?;
            let arg_bytes = row_bytes(&args);
            kept_bytes += arg_bytes;
            let Some(id) = call.function else {
                all.push(Some(Box::new(std::iter::once(Ok(args))) as SetRows));
                continue;
            };
            let def = functions::by_id(id).ok_or_else(|| {
                let message = format!("function with OID {} does not exist", id.0);
                SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
            })?;
            let waiting =
                super::waiting::implementation(def.oid).filter(|_| !def.columns.is_empty());
            all.push(Some(
                match waiting.filter(|_| !def.strict || !args.iter().any(Datum::is_null)) {
                    Some(implementation) => def
                        .rows_of(&Box::pin(implementation.call(def, args, 0, &run.context)).await?),
                    None => run.with(|context| functions::call_set(def, &args, context))?,
                },
            ));
            let count = all.iter().flatten().next_back().map_or(0, |rows| rows.size_hint().0);
            kept_bytes += count.min(arg_bytes) * (size_of::<Row>() + size_of::<Datum>());
        }
        run.context.nesting.held.note_batch(|| kept_bytes);
        Ok(all)
    }

    /// Returns the next row for the current input row, or `None` if all functions have ended.
    fn next_row(&mut self) -> Result<Option<Row>, SqlError> {
        let Some((input, calls, count)) = &mut self.current else { return Ok(None) };
        let mut row = Vec::with_capacity(input.len() + self.calls.len() + 1);
        row.extend(input.iter().cloned());
        let mut found = false;
        for (call, rows) in self.calls.iter().zip(calls) {
            let next = rows.as_mut().and_then(Iterator::next).transpose()?;
            match next {
                Some(values) => {
                    found = true;
                    let end = row.len() + call.width;
                    row.extend(values);
                    // A column beyond those of the function is true in each of its rows.
                    row.resize(end, Datum::Bool(true));
                }
                None => {
                    *rows = None;
                    row.extend(std::iter::repeat_n(Datum::Null, call.width));
                }
            }
        }
        if !found {
            self.current = None;
            return Ok(None);
        }
        *count += 1;
        row.extend(self.ordinality.then_some(Datum::Int8(*count)));
        Ok(Some(row))
    }
}

impl Operator for ExpandOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let mut out = Vec::new();
            let mut bytes = 0;
            while out.len() < run.batch_rows() && bytes < BATCH_BYTES_MAX {
                work::charge(work::ROW);
                run.context.pause_if_spent().await;
                if let Some(row) = self.next_row()? {
                    bytes += row_bytes(&row);
                    out.push(row);
                    continue;
                }
                if let Some(row) = self.rows.next() {
                    let calls = self.begin(&row, run).await?;
                    self.current = Some((row, calls, 0));
                    continue;
                }
                if !out.is_empty() {
                    break;
                }
                match self.input.pull(run).await? {
                    Some(rows) => self.rows = rows.into_iter(),
                    None => return Ok(None),
                }
            }
            Ok(Some(out))
        })
    }
}
