//! Plans the right side of a join for one left row, whose values are parameters.
//!
//! So a few left rows reach the indexes below a join, a union or a grouping, and inverted indexes.
//!
//! # Source
//!
//! PostgreSQL 15, `optimizer/README`, "Parameterized Paths".

use super::conjuncts;
use super::estimate::{SEEK, estimate};
use super::join_graph::{JoinGraph, RelationSet};
use super::lower::Lowering;
use super::restriction::column_of;
use crate::plan::{LogicalPlan, PhysicalPlan, ScanSource};
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;

/// The cost of starting a plan again.
pub(super) const RESTART: f64 = 2.0 * SEEK;

pub(super) struct ParameterizedPath {
    pub(super) plan: PhysicalPlan,
    /// Each parameter with its value over the columns of the graph.
    pub(super) lateral: Vec<(usize, Expr)>,
    /// The cost for one left row.
    pub(super) cost: f64,
}

/// Returns the type of a column that comes from a table without a change.
fn stored_type(mut plan: &LogicalPlan, mut column: usize) -> Option<&DataType> {
    loop {
        (plan, column) = match plan {
            LogicalPlan::Scan { source: ScanSource::Table(table), .. } => {
                return Some(&table.columns.get(column)?.ty);
            }
            LogicalPlan::Project { input, exprs }
            | LogicalPlan::Aggregate { input, keys: exprs, .. } => {
                (&**input, column_of(exprs.get(column)?)?)
            }
            LogicalPlan::Join { left, right, .. } => {
                column.checked_sub(left.width()).map_or((&**left, column), |at| (right, at))
            }
            LogicalPlan::Append { inputs } => (inputs.first()?, column),
            LogicalPlan::Filter { input, .. }
            | LogicalPlan::Distinct { input, .. }
            | LogicalPlan::Sort { input, .. }
            | LogicalPlan::Window { input, .. }
            | LogicalPlan::Apply { input, .. } => (&**input, column),
            _ => return None,
        };
    }
}

/// Returns a new parameter for a value that is compared with a column of some type, and the value for it.
pub(super) fn compared_parameter(
    value: &Expr,
    ty: &DataType,
    lowering: Lowering<'_>,
) -> (usize, Expr) {
    // Operands of a comparison have the same type, except that integers may have any width. The cast
    // converts by the width of the value, whichever it names.
    if !matches!(ty, DataType::Int2 | DataType::Int4 | DataType::Int8) {
        return (lowering.new_slot(ty.without_modifier()), value.clone());
    }
    let expr = Box::new(value.clone());
    let from = DataType::Int2;
    let to = DataType::Int8;
    (lowering.new_slot(DataType::Int8), Expr::Cast { expr, from, to, explicit: true })
}

/// Plans the relation `at` with the conditions that join it to the relations `left`. The join still checks them.
/// `filters` and `needed` are over the relation's own columns. Returns `None` if no condition gives a parameter.
pub(super) fn path(
    graph: &JoinGraph<'_>,
    lowering: Lowering<'_>,
    conditions: &[&Expr],
    left: RelationSet,
    at: usize,
    mut filters: Vec<Expr>,
    needed: Vec<bool>,
) -> Option<ParameterizedPath> {
    let relation = &graph.relations[at];
    let mut lateral = Vec::new();
    let over_relation =
        |expr: &Expr| conjuncts::renamed(expr.clone(), &|column| column - relation.columns.start);

    // Find the conditions between the relation and a value of the left row. Each becomes a filter with a parameter.
    for condition in conditions.iter().filter(|condition| !condition.is_volatile()) {
        let operands = condition.children();
        let is_value = |side: &usize| {
            graph.set_of(operands[1 - side]) == 1 << at
                && graph.set_of(operands[*side]) & !left == 0
        };
        let Some(side) = (0..2).filter(|_| operands.len() == 2).find(is_value) else { continue };
        let key = over_relation(operands[1 - side]);
        let value = operands[side];
        // Only equalities and the operators that can search an index get a parameter.
        let parameter = match condition {
            Expr::Compare { op: CompareOp::Eq, .. } => column_of(&key)
                .and_then(|column| stored_type(relation.plan, column))
                .map(|ty| compared_parameter(value, ty, lowering)),
            _ => matches!(
                condition.operator(),
                Some("@>" | "<@" | "&&" | "@@" | "?" | "?|" | "?&" | "%")
            )
            .then(|| (lowering.new_slot(DataType::Unknown), value.clone())),
        };
        let Some((slot, value)) = parameter else { continue };
        let mut filter = (*condition).clone();
        for (place, operand) in filter.children_mut().into_iter().enumerate() {
            *operand = if place == side { Expr::Param(slot) } else { key.clone() };
        }
        filters.push(filter);
        lateral.push((slot, value));
    }
    if lateral.is_empty() {
        return None;
    }

    // Plan the relation with these filters. The path runs again for each left row, so it must be repeatable.
    let plan = lowering.wanting(None).trial(relation.plan, filters, needed)?;
    relation.plan.clone().is_repeatable().then(|| ParameterizedPath {
        cost: RESTART + estimate(&plan).cost,
        plan,
        lateral,
    })
}
