//! Operators without an input: VALUES, and the scans of tables.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::operator::Operator;
use crate::run::{BATCH_BYTES_MAX, BATCH_ROWS, Pending, PlanState, row_bytes};
use crate::scan::{Scanner, reader_of};
use shardforge_kv::txn::types::RowLockMode;
use shardforge_pg_catalog::large_objects;
use shardforge_planner::plan::TableScan;
use shardforge_sql::store::large_object::LargeObjectScan;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

pub(crate) struct ValuesOp {
    pub(crate) rows: VecDeque<Vec<Expr>>,
}

impl Operator for ValuesOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.rows.is_empty() {
                return Ok(None);
            }
            let count = self.rows.len().min(run.batch_rows());
            let mut rows = Vec::with_capacity(count);
            let mut bytes = 0;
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

pub(crate) struct ScanOp {
    pub(crate) scan: Rc<TableScan>,
    pub(crate) scanner: Option<Scanner>,
    /// As in [`Scanner::locking`].
    pub(crate) lock: RowLockMode,
}

impl Operator for ScanOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let scanner = match &mut self.scanner {
                Some(scanner) => scanner,
                None => {
                    let access = reader_of(&self.scan);
                    self.scanner
                        .insert(Scanner::new(&self.scan, &access, run).await?.locking(self.lock))
                }
            };
            let rows = scanner.next_values(run).await?;
            if rows.is_none() && BATCH_ROWS < scanner.decoded.get() {
                // This requests an analysis of the table if the scan has found far more rows than expected.
                let statistics = &run.context.services.common.statistics;
                statistics.observe(self.scan.table.oid, scanner.decoded.get() as f64);
            }
            Ok(rows)
        })
    }
}

/// Reads `pg_largeobject` or `pg_largeobject_metadata`.
pub(crate) struct LargeObjectOp {
    pub(crate) scan: LargeObjectScan,
    pub(crate) filter: Option<Expr>,
}

impl Operator for LargeObjectOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let Some(batch) = self.scan.next(&run.context.open.txn, run.command).await? else {
                return Ok(None);
            };
            run.context.tick(batch.len()).await;
            let rows = batch.iter().map(|found| large_objects::row(found, &run.context));
            let mut rows = rows.collect::<Result<Vec<_>, _>>()?;
            if let Some(filter) = &self.filter {
                run.retain(filter, &mut rows).await?;
            }
            Ok(Some(rows))
        })
    }
}
