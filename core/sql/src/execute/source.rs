//! Operators without an input: VALUES, and the scans of tables and system views.

use std::collections::VecDeque;
use std::rc::Rc;

use super::operator::Operator;
use super::run::{BATCH_BYTES_MAX, BATCH_ROWS, Pending, PlanState, row_bytes};
use super::scan::{Scanner, reader_of};
use shardforge_planner::plan::TableScan;
use shardforge_value::datum::Row;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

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

pub(super) struct ViewOp {
    pub(super) view: (String, String),
    pub(super) filter: Option<Expr>,
    pub(super) done: bool,
}

impl Operator for ViewOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if std::mem::replace(&mut self.done, true) {
                return Ok(None);
            }
            let (schema, name) = &self.view;
            let wanted = wanted_oids(schema, name, self.filter.as_ref(), run).await;
            let mut rows = crate::pg_catalog::rows(schema, name, &wanted, &run.context).await?;
            if let Some(filter) = &self.filter {
                run.retain(filter, &mut rows).await?;
            }
            Ok(Some(rows))
        })
    }
}

/// Returns the oids that a filter requires in columns of a system view: (column, oid).
async fn wanted_oids(
    schema: &str,
    name: &str,
    filter: Option<&Expr>,
    run: &PlanState,
) -> Vec<(&'static str, u32)> {
    let mut wanted = Vec::new();
    let (Some(view), Some(filter)) = (crate::pg_catalog::view(schema, name), filter) else {
        return wanted;
    };
    let parts = match filter {
        Expr::And(parts) => parts.as_slice(),
        other => std::slice::from_ref(other),
    };
    for part in parts {
        let Expr::Compare { op: CompareOp::Eq, left, right } = part else { continue };
        let (column, value) = match (&**left, &**right) {
            (Expr::Column(column), value) | (value, Expr::Column(column)) => (*column, value),
            _ => continue, // no column alone
        };
        let Some((column, DataType::Oid)) = view.columns.get(column) else { continue };
        if !value.columns().is_empty() || value.is_volatile() {
            continue;
        }
        // If the value cannot be computed, the filter reports the error.
        let value = run.value(value).await.ok().and_then(|value| value.as_i64());
        wanted.extend(value.and_then(|oid| u32::try_from(oid).ok()).map(|oid| (*column, oid)));
    }
    wanted
}
