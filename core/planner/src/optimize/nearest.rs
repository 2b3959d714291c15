//! Plans `ORDER BY distance LIMIT n` with a vector index.
//!
//! The scan returns all rows, in about the order of the distance. LIMIT takes the first ones that pass all conditions and joins,
//! and a sort orders them. So the number of rows and their order are right whatever the index finds.

use std::rc::Rc;

use shardforge_value::expr::Expr;

use super::access::{AccessPath, IndexConditions, over_keys};
use super::lower::Lowering;
use super::order::Wanted;
use super::restriction::{column_of, is_row_independent};
use super::scan::ScanPlanner;
use super::{conjuncts, decorrelate, fallback, initial, limit, parameters};
use crate::plan::{Access, LogicalPlan, PhysicalPlan, ScanSource, SortKey, SubqueryKind};

impl Lowering<'_> {
    /// Returns the plan for the first rows of an order, if a vector index gives its first key.
    pub(super) fn nearest(
        self,
        input: &LogicalPlan,
        wanted: Wanted<'_>,
        limit: &Expr,
        offset: Option<&Expr>,
        needed: &[bool],
    ) -> Option<PhysicalPlan> {
        let has_index = |node: &LogicalPlan| match node {
            LogicalPlan::Scan { source: ScanSource::Table(table), .. } => {
                table.indexes.iter().any(|index| index.options.is_approximate())
            }
            _ => false,
        };
        let first = wanted.keys.get(..1)?;
        if !input.nodes().any(has_index) || input.nodes().nth(64).is_some() {
            return None;
        }
        let mut input = input.clone();
        let mut needed = needed.to_vec();
        let keys = wanted.keys.to_vec();
        keys.iter().for_each(|key| conjuncts::mark(&key.expr, &mut needed));
        self.hoist_operand(&mut input, &first[0]);
        let roughly = Wanted { keys: first, is_approximate: true, ..wanted };
        let rows = self.wanting(Some(roughly)).trial(&input, Vec::new(), needed)?;
        let access = &fallback::first_scan(&rows)?.0.costliest().access;
        if !matches!(access, Access::Nearest { .. }) || !self.is_sorted(&rows, first) {
            return None;
        }
        // With further keys, rows at the same distance as the last one must reach the sort too. That needs a constant limit.
        if keys.len() == 1 {
            let input = Rc::new(limit::first_rows(rows, Some(limit.clone()), offset.cloned()));
            return Some(PhysicalPlan::Sort { input, keys });
        }
        if offset.into_iter().chain([limit]).any(parameters::reads_client) {
            self.shared.needs_values.set(true);
        }
        let input =
            Rc::new(limit::with_ties(rows, first, limit::total(Some(limit), offset)?, false));
        Some(PhysicalPlan::TopK { input, keys, limit: limit.clone(), offset: offset.cloned() })
    }

    /// Replaces the subquery in a key such as `v <-> (SELECT …)` by a parameter. It then runs before the scan.
    fn hoist_operand(self, plan: &mut LogicalPlan, key: &SortKey) {
        if let LogicalPlan::Project { input, exprs } = plan
            && let LogicalPlan::Apply { input, subqueries } = &mut **input
            && let Some(Expr::Call { args, .. }) =
                column_of(&key.expr).and_then(|at| exprs.get_mut(at))
        {
            for (column, subquery) in (input.width()..).zip(subqueries) {
                if let Some(operand) =
                    args.iter_mut().find(|argument| decorrelate::is_value(argument, column))
                    && subquery.kind == SubqueryKind::Scalar
                    && initial::is_row_independent(subquery)
                    && !subquery.plan.has_expr(Expr::is_volatile)
                {
                    let slot = self.new_slot(subquery.ty.clone());
                    (subquery.slot, subquery.is_deferred, *operand) =
                        (Some(slot), false, Expr::Param(slot));
                }
            }
        }
    }
}

/// Returns the path through a vector index that has about the wanted order.
pub(super) fn path(planner: &ScanPlanner<'_>) -> Option<AccessPath> {
    let ScanPlanner { table, conjuncts, lowering, .. } = *planner;
    let wanted = lowering.order.filter(|order| order.is_approximate && order.rows.is_some())?;
    let [SortKey { expr, descending: false, nulls_first: false }] = wanted.keys else {
        return None;
    };
    let Expr::Call { function, args, .. } = expr else { return None };
    let (operand, value) = match &args[..] {
        [key, value] | [value, key] if is_row_independent(value) => (key, value),
        _ => return None,
    };
    // The time of a search would reveal how many hidden rows are near a point. The scan may test a row twice.
    if lowering.planning.disabled.index_scan
        || (lowering.planning.hides_rows)(table)
        || conjuncts.iter().any(Expr::is_volatile)
    {
        return None;
    }
    let usable = table.indexes.iter().enumerate().filter(|(at, index)| {
        index.options.vector_class().is_some_and(|class| class.function == function.0)
            && column_of(&over_keys(index, operand)) == Some(index.columns[0].column.into())
            && IndexConditions::new(table, *at, conjuncts, lowering).is_some()
    });
    let (index, _) = usable.min_by_key(|(_, index)| index.options.predicate.is_none())?;
    let access =
        Access::Nearest { index, value: Box::new(value.clone()), distance: Box::new(expr.clone()) };
    Some(AccessPath { access, ..AccessPath::FULL })
}
