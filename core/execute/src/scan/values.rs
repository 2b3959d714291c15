//! A scan that returns only values. It needs no copy of the keys of its rows.

use super::{FIRST_BATCH, Scanner};
use crate::row_id::row_id;
use crate::run::{PlanState, bytes_of};
use crate::scan_steps::Step;
use shardforge_base::error::SqlError;
use shardforge_kv::replica::request::LockMode;
use shardforge_planner::optimize::read_cost;
use shardforge_value::datum::Row;

impl Scanner {
    /// Returns the next rows of a span without filtering them. Returns `None` if it would have to wait.
    fn values_now(&mut self, run: &PlanState) -> Result<Option<Vec<Row>>, SqlError> {
        // Only a plain read of a span qualifies. The general path handles all other cases.
        let Some(Step::Span(span, route)) = self.steps.front() else { return Ok(None) };
        if self.lock.mode != LockMode::None
            || self.row_ids
            || 0 < self.dropped
            || self.left == Some(0)
            || self.is_one_by_one
            || self.has_arrays
            || 0 < self.undecoded.len()
        {
            return Ok(None);
        }

        // Decode the rows directly from the cache.
        let route = *route;
        let index_ref = self.access.rows();
        let request = self.request(index_ref, span.clone(), route);
        let mut rows = Vec::with_capacity(request.rows_max.min(FIRST_BATCH));
        let mut failed = false;
        let mut take = |row: &[u8]| match self.decode(row) {
            Ok(values) => rows.push(values),
            Err(_) => failed = true,
        };
        let Some(rest) = run.context.open.txn.try_scan(&request, run.command, &mut take) else {
            return Ok(None);
        };
        if failed {
            return Ok(None); // a row may need its large values
        }

        // The scanner's state changes only now, so after a `None` the general path can repeat the step.
        self.counters.add(0, rows.len());
        run.read_cost.update(|cost| cost + read_cost(rows.len(), false));
        self.record_request(request.rows_max);
        self.steps.pop_front();
        if let Some(rest) = rest {
            self.steps.push_front(Step::Span(rest, route));
        }
        Ok(Some(rows))
    }

    /// As [`Scanner::next`], but returns only the values.
    pub(crate) async fn next_values(
        &mut self,
        run: &PlanState,
    ) -> Result<Option<Vec<Row>>, SqlError> {
        if let Some(meter) = self.meter.take() {
            return self.next_values_counted(meter, run).await;
        }
        if let Some(found) = self.values_now(run)? {
            run.context.nesting.held.note_batch(|| bytes_of(&found));
            run.context.tick(found.len() + 1).await;
            if self.filter.is_none() && self.left.is_none() {
                return Ok(Some(found));
            }
            let mut rows = Vec::with_capacity(found.len());
            for values in found {
                if self.left == Some(0) {
                    break;
                }
                if run.passes(self.filter.as_ref(), &values).await? {
                    rows.push(values);
                    self.left = self.left.map(|left| left - 1);
                    self.missed = self.missed.saturating_sub(1);
                }
            }
            return Ok(Some(rows));
        }
        let Some(rows) = self.next(run).await? else { return Ok(None) };
        let values = rows.into_iter().map(|row| {
            let id = self.row_ids.then(|| row_id(&row));
            let mut values = row.values;
            values.extend(id);
            values
        });
        Ok(Some(values.collect()))
    }
}
