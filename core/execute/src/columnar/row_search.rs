//! Searches a table for a row that passes a condition, for a statement without a plan. Workers evaluate the condition on columns.

use std::rc::Rc;

use super::pipeline::{BatchSource, Pipeline};
use super::scan::{BlockScan, CACHED_BLOCKS_MAX};
use crate::run::{Pending, PlanState};
use shardforge_base::error::SqlError;
use shardforge_base::key::HashRange;
use shardforge_kv::txn::types::CommandNumber;
use shardforge_planner::plan::{PhysicalPlan, Plan, PlanRoot};
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::progress::ProgressReport;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::columnar::batch::ColumnBatch;
use shardforge_value::columnar::fragment::Stage;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// A scan that reports its rows. It uses no cache, because the descriptor may not be committed.
struct ReportedScan {
    scan: BlockScan,
    report: ProgressReport,
}

impl BatchSource for ReportedScan {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            let reader = run.context.reader(CommandNumber::NEWEST);
            let batches = self.scan.next_blocks(CACHED_BLOCKS_MAX, reader).await?;
            self.report.add_rows(batches.iter().flatten().map(|batch| batch.len).sum());
            Ok(batches)
        })
    }
}

/// Returns the first row in key order for which a [portable](super::portable::is_portable) condition is true. It sees all
/// writes of the transaction. Only the columns that the condition reads have their values.
///
/// # Errors
///
/// Those of a read and of the condition.
pub async fn first_row(
    access: Rc<TableAccess>,
    condition: Expr,
    report: ProgressReport,
    context: &Rc<ExecContext>,
) -> Result<Option<Row>, SqlError> {
    let ordinals = condition.columns();
    let needed = (0..access.decoder.width()).map(|at| ordinals.contains(&at)).collect();
    let scan = BlockScan::new(access, needed, vec![HashRange::ALL]);
    let mut pipeline = Pipeline::new(ReportedScan { scan, report }).stage(Stage::Filter(condition));
    let run = PlanState::new(&Rc::new(empty_plan()), context);
    let batches = pipeline.batches(&run).await?;
    Ok(batches.iter().flatten().flat_map(ColumnBatch::rows).next())
}

/// Returns a plan without parameters and subqueries, which is all that a pipeline needs of it.
fn empty_plan() -> Plan {
    Plan {
        root: PlanRoot::Query(PhysicalPlan::Values { rows: Vec::new(), width: 0 }),
        fields: Vec::new(),
        parameters: Vec::new(),
        parameter_slots: 0,
        ctes: Vec::new(),
        changes: Vec::new(),
        detached: None,
        lock: None,
        needs_order: false,
        needs_values: false,
        actual: Vec::new(),
    }
}
