//! Reads many short spans of an index at once, as a join or an IN list has them.

use futures_util::future::try_join_all;

use super::Scanner;
use crate::run::PlanState;
use crate::scan_steps::Step;
use shardforge_base::error::SqlError;
use shardforge_base::id::IndexId;
use shardforge_base::key::Span;
use shardforge_base::routing::Route;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::types::{Found, ScanRequest};
use shardforge_planner::optimize::read_cost;

/// The spans of the first round and of the largest one.
pub(super) const SPANS_FIRST: usize = 4;
const SPANS_MAX: usize = 32;
/// A span with more rows is read alone.
const SPAN_ROWS_MAX: usize = 64;

fn parts(step: &Step) -> Option<(IndexId, &Span, Route)> {
    match step {
        Step::Span(span, route) => Some((IndexId(0), span, *route)),
        Step::EntrySpan(index, span, route) => Some((*index, span, *route)),
        _ => None,
    }
}

impl Scanner {
    /// Whether the span that was just taken can be read together with the next ones.
    #[inline]
    pub(super) fn has_more_spans(&mut self) -> bool {
        if self.steps.front().and_then(parts).is_none()
            || self.lock.mode != LockMode::None
            || self.left.is_some()
            || 0 < self.dropped
        {
            return false;
        }
        self.spans_max = (self.spans_max + 1).min(SPANS_MAX);
        2 < self.spans_max
    }

    /// Returns the rows of some spans in their order. It ends within the first long span.
    pub(super) async fn read_spans(
        &mut self,
        first: Step,
        run: &PlanState,
    ) -> Result<Vec<Found>, SqlError> {
        let (index, ..) = parts(&first).expect("the caller has a span");
        self.steps.push_front(first);
        let reads =
            self.steps.iter().map_while(parts).take(self.spans_max).map(|(_, span, route)| {
                let request = self.request(self.access.index_ref(index), span.clone(), route);
                run.context
                    .open
                    .txn
                    .scan_as_of(ScanRequest { rows_max: SPAN_ROWS_MAX, ..request }, run.command)
            });
        let batches = try_join_all(reads).await?;
        let mut rows = Vec::new();
        run.read_cost.update(|cost| cost + (batches.len() - 1) as f64 * read_cost(0, false));
        run.context.tick(batches.len()).await;
        self.spans_max *= 2;
        for batch in batches {
            rows.extend(batch.rows);
            if let (Some(rest), Step::Span(span, _) | Step::EntrySpan(_, span, _)) =
                (batch.resume, &mut self.steps[0])
            {
                (*span, self.spans_max) = (rest, 0);
                break;
            }
            self.steps.pop_front();
        }
        if index == IndexId(0) { Ok(rows) } else { self.rows_of(index, rows, run).await }
    }
}
