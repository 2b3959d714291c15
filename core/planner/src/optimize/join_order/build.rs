//! Converts the chosen tree of joins into a plan.

use std::rc::Rc;

use super::{JoinPlanner, JoinTree, Strategy, placed};
use crate::optimize::estimate::{HASHED_ROW, KEYED_ROW};
use crate::optimize::join::Side;
use crate::optimize::lower::filtered;
use crate::optimize::{conjuncts, join};
use crate::plan::{JoinMethod, JoinType, Lookup, PhysicalPlan, SortKey, TableScan};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// Sorted inputs with so many rows are merged, because their hash table would spill more than once.
const MERGED_ROWS: f64 = 5e7;

impl JoinPlanner<'_> {
    /// Returns the plan of a tree and its columns. Those that nothing reads any more are NULL.
    /// The plans of the leaves are moved out of `sides`. Returns `None` if one is missing, or if `build_join` does.
    pub(super) fn build(&mut self, tree: &JoinTree) -> Option<(Side, Vec<usize>)> {
        let at = tree.set.ilog2() as usize;
        let (side, layout) = match &tree.parts {
            Some((left, right, strategy)) => self.build_join(left, right, *strategy)?,
            None => (self.sides[at].take()?, self.graph.relations[at].columns.clone().collect()),
        };
        if tree.rows < self.lowering.planning.large_rows {
            return Some((side, layout));
        }
        let live = self.live_columns(tree.set);
        let exprs = layout
            .iter()
            .enumerate()
            .map(
                |(at, column)| {
                    if live[*column] { Expr::Column(at) } else { Expr::constant(Datum::Null) }
                },
            )
            .collect();
        Some((
            Side { plan: PhysicalPlan::Project { input: Rc::new(side.plan), exprs }, ..side },
            layout,
        ))
    }

    /// Returns the plan that joins two trees, and the graph's number of each of its columns. The result is no table for look-ups.
    /// Returns `None` if the range, path or leaf plan that the join needs is missing. The written order is then used.
    fn build_join(
        &mut self,
        left: &JoinTree,
        right: &JoinTree,
        strategy: Strategy,
    ) -> Option<(Side, Vec<usize>)> {
        // If the right side runs for each left row, replace its plan by one that takes parameters.
        let mut lateral = Vec::new();
        if strategy == Strategy::Range {
            let at = right.set.ilog2() as usize;
            let start = self.graph.relations[at].columns.start;
            let bounds;
            (lateral, bounds) =
                self.range(left, right)?.parameters(start, self.lowering).into_iter().unzip();
            self.sides[at] = Some(self.side(at, None, bounds));
        } else if strategy == Strategy::Parameterized {
            let path = self.parameterized(left, right)?;
            lateral.clone_from(&path.lateral);
            self.sides[right.set.ilog2() as usize] =
                Some(Side { plan: path.plan.clone(), table: None });
        }
        let mut first = self.build(left)?;
        let mut second = self.build(right)?;
        lateral.iter_mut().for_each(|(_, value)| *value = placed(value, &first.1));

        // The due conditions are the ON clause of an inner join. For any other join they filter its result.
        let due: Vec<Expr> = self.due(left.set, right.set).cloned().collect();
        let (mut kind, on, above) = match self.dependent(right.set) {
            Some(relation) => (relation.kind, relation.on.clone(), due),
            None => (JoinType::Inner, due, Vec::new()),
        };

        // A left join that hashes its left side runs as a right join with swapped sides.
        if (kind, strategy) == (JoinType::Left, Strategy::HashLeft) {
            (kind, first, second) = (JoinType::Right, second, first);
        }

        // Build the operator. `layout` lists the graph's columns in the order of the joined row.
        let mut layout = [first.1, second.1].concat();
        let disabled = self.lowering.planning.disabled;
        let on = on.iter().map(|part| placed(part, &layout)).collect();
        let mut plan = if disabled.hash_join && disabled.merge_join && strategy != Strategy::LookUp
        {
            PhysicalPlan::NestedLoop {
                kind,
                left: Rc::new(first.0.plan),
                right: Rc::new(second.0.plan),
                on: conjuncts::join(on),
                lateral,
                memoizes: false,
            }
        } else {
            // Without tables, and with `ordered` set, `join` neither swaps the sides nor adds a look-up.
            // `set_method` then applies the strategy. For a look-up it needs the full scan of the right table.
            let [left, right] =
                [first.0.plan, second.0.plan].map(|plan| Side { plan, table: None });
            join::join(self.lowering, kind, [left, right], on, lateral, true)
        };
        self.set_method(&mut plan, strategy, right, second.0.table.as_ref());
        layout.truncate(plan.width());
        Some((
            Side {
                plan: filtered(plan, above.iter().map(|part| placed(part, &layout)).collect()),
                table: None,
            },
            layout,
        ))
    }

    /// Makes a hash join use a strategy. The table is that of its right side.
    fn set_method(
        &self,
        plan: &mut PhysicalPlan,
        strategy: Strategy,
        right: &JoinTree,
        table: Option<&TableScan>,
    ) {
        let PhysicalPlan::HashJoin { kind, right_keys, lookup, method, .. } = plan else { return };
        let disabled = self.lowering.planning.disabled;
        match strategy {
            Strategy::LookUp => {
                let rows_max = (4.0 * (right.cost + right.rows * HASHED_ROW) / KEYED_ROW) as usize;
                *lookup = join::lookup(self.lowering, table, right_keys, disabled.hash_join).map(
                    |lookup| Box::new(Lookup { rows_max: lookup.rows_max.max(rows_max), ..lookup }),
                );
            }
            Strategy::HashLeft if *kind != JoinType::Right => *method = JoinMethod::HashLeft,
            Strategy::HashRight
                if !disabled.merge_join && (disabled.hash_join || MERGED_ROWS <= right.rows) =>
            {
                self.merge(plan)
            }
            Strategy::HashLeft
            | Strategy::HashRight
            | Strategy::Range
            | Strategy::Parameterized => {}
        }
    }

    /// Makes a hash join a merge join if its inputs are sorted. Sorts them if hash joins are turned off.
    fn merge(&self, plan: &mut PhysicalPlan) {
        let PhysicalPlan::HashJoin { left, right, left_keys, right_keys, method, .. } = plan else {
            return;
        };
        for (input, keys) in [(left, left_keys), (right, right_keys)] {
            let keys: Vec<_> = keys
                .iter()
                .map(|key| SortKey { expr: key.clone(), descending: false, nulls_first: false })
                .collect();
            if !self.lowering.is_sorted(input, &keys) {
                if !self.lowering.planning.disabled.hash_join {
                    return;
                }
                *input = Rc::new(PhysicalPlan::Sort { input: Rc::clone(input), keys });
            }
        }
        *method = JoinMethod::Merge;
    }
}
