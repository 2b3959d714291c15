//! EXPLAIN and EXPLAIN ANALYZE.

use std::rc::Rc;

use super::cursor::{Cursor, Fetched};
use super::planned::Planned;
use crate::context::execution::ExecContext;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::Explain;
use shardforge_planner::optimize;
use shardforge_planner::plan::{ActualRows, PhysicalPlan};

/// Returns the lines that describe a plan. With ANALYZE the plan is executed first.
pub(crate) async fn explain(
    wanted: &Explain,
    mut planned: Rc<Planned>,
    context: &Rc<ExecContext>,
) -> Result<Vec<String>, SqlError> {
    if wanted.json {
        return Err(SqlError::unsupported("EXPLAIN (FORMAT JSON)"));
    }
    context.authorize_plan(&planned.needs, planned.catalog_version)?;
    let mut time = None;
    if wanted.analyze {
        if let Some(plan) = Rc::get_mut(&mut planned).and_then(|own| Rc::get_mut(&mut own.plan)) {
            plan.root.query_mut().into_iter().chain(&mut plan.ctes).for_each(add_counters);
        }
        let began = context.services.clock.now().mono;
        let mut cursor = Cursor::start(&planned, context).await?;
        while let Fetched::Rows(_) = cursor.next(u64::MAX).await? {}
        let millis = context.services.clock.now().mono.since(began).as_secs_f64() * 1e3;
        time = (wanted.timing && wanted.summary.unwrap_or(true)).then_some(millis);
    }
    let mut lines = budget::bounded(|| Ok(optimize::explain(&planned.plan, wanted.costs)))?;
    let written = context.temporary_bytes.get();

    lines.extend((0 < written).then(|| format!("Temporary Files: {} kB", written.div_ceil(1_024))));
    lines.extend(time.map(|millis| format!("Execution Time: {millis:.3} ms")));
    Ok(lines)
}

fn add_counters(plan: &mut PhysicalPlan) {
    if matches!(plan, PhysicalPlan::Values { width: 0, .. }) {
        return;
    }
    plan.inputs_mut().into_iter().for_each(add_counters);
    let input = Rc::new(std::mem::replace(plan, PhysicalPlan::Append { inputs: Vec::new() }));
    *plan = PhysicalPlan::Counted { input, actual: ActualRows::default() };
}
