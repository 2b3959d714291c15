//! Operators without an input: VALUES, and the scans of tables.

use std::collections::VecDeque;
use std::rc::Rc;

use super::operator::Operator;
use super::run::{BATCH_BYTES_MAX, BATCH_ROWS, Pending, PlanState, row_bytes};
use super::scan::{Scanner, reader_of};
use shardforge_planner::plan::TableScan;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

pub(super) struct ValuesOp {
    pub(super) rows: VecDeque<Vec<Expr>>,
}

impl Operator for ValuesOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.rows.is_empty() {
                return Ok(None);
            }
            let count = self.rows.len().min(run.batch_rows());
            let (mut rows, mut bytes) = (Vec::with_capacity(count), 0);
            while let Some(exprs) = self.rows.pop_front() {
                let row = run.values(&exprs, &[]).await?;
                bytes += if self.rows.is_empty() { 0 } else { row_bytes(&row) };
                rows.push(row);
                if rows.len() == count || BATCH_BYTES_MAX <= bytes {
                    break;
                }
            }
            Ok(Some(rows))
        })
    }
}

pub(super) struct ScanOp {
    pub(super) scan: Rc<TableScan>,
    pub(super) scanner: Option<Scanner>,
}

impl Operator for ScanOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let scanner = match &mut self.scanner {
                Some(scanner) => scanner,
                None => {
                    let access = reader_of(&self.scan);
                    self.scanner.insert(Scanner::new(&self.scan, &access, run).await?)
                }
            };
            let rows = scanner.next_values(run).await?;
            if rows.is_none() && BATCH_ROWS < scanner.decoded.get() {
                let statistics = &run.context.services.statistics;
                statistics.observe(self.scan.table.oid, scanner.decoded.get() as f64);
            }
            Ok(rows)
        })
    }
}
