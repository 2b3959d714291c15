//! A second plan for LIMIT.
//!
//! A scan in the wanted order ends early if the rows that pass its conditions are spread evenly. Statistics do not show
//! whether they are. So the scan may cost as much as a sort of all matching rows would, and then that sort runs instead.

use std::rc::Rc;

use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

use super::estimate::estimate;
use super::limit;
use super::lower::Lowering;
use crate::plan::{LogicalPlan, PhysicalPlan, SortKey, TableScan};

/// The rows of the first plan are kept until its end, so only a limit up to this one gets a second plan.
const KEPT_ROWS_MAX: i64 = 10_000;
const NODES_MAX: usize = 24;

/// Whether a plan only joins and filters tables, so that it can run twice.
/// `count` is LIMIT plus OFFSET. The plan must also be small and contain a filter. It is not changed.
pub(super) fn applies(plan: &mut LogicalPlan, count: i64) -> bool {
    let is_plain = |node: &LogicalPlan| match node {
        LogicalPlan::Join { lateral, .. } => lateral.is_empty(),
        _ => matches!(
            node,
            LogicalPlan::Scan { .. } | LogicalPlan::Filter { .. } | LogicalPlan::Project { .. }
        ),
    };
    count <= KEPT_ROWS_MAX
        && plan.nodes().nth(NODES_MAX).is_none()
        && plan.nodes().all(is_plain)
        && plan.nodes().any(|node| matches!(node, LogicalPlan::Filter { .. }))
        && plan.is_repeatable()
}

/// Returns the first scan of a plan, and whether an operator or a condition may remove its rows.
pub(super) fn first_scan(mut plan: &PhysicalPlan) -> Option<(&TableScan, bool)> {
    let mut removes = false;
    loop {
        match plan {
            PhysicalPlan::Scan(scan) => return Some((scan, removes || scan.filter.is_some())),
            PhysicalPlan::Project { .. } | PhysicalPlan::Limit { .. } => {}
            _ => removes = true,
        }
        plan = plan.inputs().first()?;
    }
}

impl Lowering<'_> {
    /// Adds the second plan to `early`, whose rows contain the first `count` of `input`, if its scan may run long.
    pub(super) fn with_fallback(
        self,
        early: PhysicalPlan,
        input: &LogicalPlan,
        keys: &[SortKey],
        count: i64,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        // Plan the input as a whole. That only helps if `early` may discard rows, and begins with another scan.
        let second = || {
            let (scan, _) = first_scan(&early)
                .filter(|(scan, removes)| *removes && scan.first_rows.is_some())?;
            let whole = self.wanting(None).trial(input, Vec::new(), needed)?;
            let (whole_scan, _) = first_scan(&whole)?;
            (whole_scan.table.id != scan.table.id
                || whole_scan.access != scan.access
                || whole_scan.method != scan.method)
                .then_some(whole)
        };
        let Some(whole) = second() else { return early };
        // The last batch of the scan can double its cost.
        let cost_max = (estimate(&whole).cost / 2.0).max(2.0 * estimate(&early).cost);

        // Limit both plans to `count` rows. The early one must already have the required order.
        let left = match early {
            PhysicalPlan::Limit { .. } => early,
            _ if keys.is_empty() || self.is_sorted(&early, keys) => {
                limit::first_rows(early, Some(Expr::constant(Datum::Int8(count))), None)
            }
            _ => return early,
        };
        let limit = Expr::constant(Datum::Int8(count));
        let right = match keys {
            [] => limit::first_rows(whole, Some(limit), None),
            _ => PhysicalPlan::TopK {
                input: Rc::new(whole),
                keys: keys.to_vec(),
                limit,
                offset: None,
            },
        };
        PhysicalPlan::Fallback {
            left: Rc::new(left),
            right: Rc::new(right),
            cost_max,
            rows: count as usize,
        }
    }
}
