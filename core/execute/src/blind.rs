//! Finds the statements that read no row of their snapshot. At READ COMMITTED they need no new timestamp.

use crate::planned::Planned;
use crate::point::is_plain;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::plan::{PhysicalPlan, PlanRoot};
use shardforge_value::expr::Expr;
use shardforge_value::functions::{self, Volatility};

/// The functions that are not immutable, and whose results depend on no snapshot.
const BLIND_FUNCTIONS: [&str; 5] =
    ["now", "clock_timestamp", "nextval", "gen_random_uuid", "random"];

/// Whether a built-in function may change something or wait. The numbers of `nextval` do not count.
pub(crate) fn has_effect(name: &str) -> bool {
    let mut overloads = functions::candidates(name).iter();
    !BLIND_FUNCTIONS.contains(&name)
        && overloads.any(|function| function.volatility == Volatility::Volatile)
}

/// Whether a statement inserts given values, and only locks their keys. A lock returns the newest version of its key.
pub fn is_blind_insert(planned: &Planned) -> bool {
    let PlanRoot::Insert(insert) = &planned.plan.root else { return false };
    let PhysicalPlan::Values { rows, .. } = &insert.source else { return false };
    // The rules of a table are bound when the plan first runs.
    let Some(rules) = planned.access.as_ref().and_then(|access| access.rules.get()) else {
        return false;
    };
    let returning = insert.returning.iter().flat_map(|output| output.values.iter().flatten());
    let conditions =
        insert.returning.iter().flat_map(|output| &output.checks).map(|check| &check.1);
    let computed = rules.computed.iter().chain(&rules.restricted).map(|assignment| &assignment.1);
    let mut expressions = rows
        .iter()
        .flatten()
        .chain(returning)
        .chain(conditions)
        .chain(computed)
        .chain(&rules.checks);
    planned.is_brief
        && planned.plan.ctes.is_empty()
        && insert.conflict.is_none()
        && !planned.needs.has_policies
        && is_independent(&insert.table)
        && expressions.all(is_blind)
}

/// Whether a new row of a table is checked against no other row, except for equal keys.
fn is_independent(table: &TableDescriptor) -> bool {
    table.foreign_keys.is_empty()
        && table.parent.is_none()
        && !table.has_parts()
        && table.indexes.iter().all(|index| index.options.is_ordinary())
}

/// Whether the value of an expression certainly does not depend on the snapshot.
fn is_blind(expr: &Expr) -> bool {
    let mut is_blind = true;
    expr.walk(&mut |part| {
        is_blind &= match part {
            Expr::Call { function, .. } => {
                !function.is_routine()
                    && functions::by_id(*function).is_some_and(|definition| {
                        definition.volatility == Volatility::Immutable
                            || BLIND_FUNCTIONS.contains(&definition.name)
                    })
            }
            Expr::Cast { from, to, .. } => !from.names_objects() && is_plain(to),
            Expr::Const(..) | Expr::Column(_) | Expr::Param(_) | Expr::Compare { .. } => true,
            Expr::And(_) | Expr::Or(_) | Expr::Not(_) | Expr::Coalesce(_) | Expr::InList { .. } => {
                true
            }
            _ => false, // it may read rows
        };
    });
    is_blind
}
