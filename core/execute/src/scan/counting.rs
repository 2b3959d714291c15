//! Counts the runs and rows of a scan, for the statistics views and for EXPLAIN ANALYZE.

use super::Scanner;
use crate::counted::RunMeter;
use crate::row_id::OldRow;
use crate::run::{Pending, PlanState};
use shardforge_planner::plan::TableScan;
use shardforge_value::datum::Row;

impl Scanner {
    pub(super) fn count_runs(&mut self, scan: &TableScan, runs: usize) {
        self.counters.add(runs, 0);
        if let Some(actual) = &scan.actual {
            self.meter = Some(Box::new(RunMeter::new(actual.rows.clone(), runs as u64)));
        }
    }

    /// Calls [`Self::next`], and then puts the meter back.
    pub(super) fn next_counted<'a>(
        &'a mut self,
        mut meter: Box<RunMeter>,
        run: &'a PlanState,
    ) -> Pending<'a, Option<Vec<OldRow>>> {
        Box::pin(async move {
            let rows = meter.count(Box::pin(self.next(run)), |_| 1, run).await;
            self.meter = Some(meter);
            rows
        })
    }

    /// Calls [`Self::next_values`], and then puts the meter back.
    pub(super) fn next_values_counted<'a>(
        &'a mut self,
        mut meter: Box<RunMeter>,
        run: &'a PlanState,
    ) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let rows = meter.count(Box::pin(self.next_values(run)), |_| 1, run).await;
            self.meter = Some(meter);
            rows
        })
    }
}
