//! Chooses the order and the methods of the joins of a graph by cost.
//!
//! Up to 8 relations all trees are compared by dynamic programming. Above that, the join with the smallest result is
//! made first. Below LIMIT, a chain of look-ups that stops early competes with the best tree.
//!
//! # Source
//!
//! Selinger and others, "Access Path Selection in a Relational Database Management System" (1979).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::estimate::{
    HASHED_ROW, PASSED_ROW, SEEK, bounded_rows, estimate, join_rows, lookup_cost,
};
use super::join::Side;
use super::join_graph::{GraphRelation, JoinGraph, RelationSet};
use super::lower::Lowering;
use super::order::Wanted;
use super::parameterized::{self, ParameterizedPath, RESTART};
use super::range_join::JoinRange;
use super::selectivity::Selectivity;
use super::{conjuncts, join, order};
use crate::plan::{ColumnEstimate, Estimate, JoinType, LogicalPlan, PhysicalPlan};
use shardforge_value::expr::{CompareOp, Expr};

mod build;

const EXHAUSTIVE_MAX: usize = 8;
/// Look-ups up to this cost are preferred to a faster scan, which would conflict with every writer of the table.
const FEW_LOOKUPS: f64 = 100.0 * SEEK;
/// A semi join hashes its left side only if a right row has at most so many matches.
const LEFT_MATCHES_MAX: f64 = 16.0;
/// A nested loop computes both ends of a range for each pair. That costs so many times what its estimate counts. The
/// cost of reading ranges is divided instead, so that it also competes with the nested loop of the swapped sides.
const RANGE_TEST: f64 = 10.0;
/// A parameterized side must be cheaper by this factor, because it cannot stop if there are more left rows than expected.
const PARAMETERIZED_GAIN: f64 = 4.0;

#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
enum Strategy {
    HashRight,
    HashLeft,
    LookUp,
    Range,
    Parameterized,
}

#[derive(Debug)]
struct JoinTree {
    set: RelationSet,
    rows: f64,
    cost: f64,
    parts: Option<(Rc<JoinTree>, Rc<JoinTree>, Strategy)>,
}

/// An equality: a set of relations, another one, and the operand that reads the latter.
type JoinKey = (RelationSet, RelationSet, Expr);

/// A cache by a relation and a set of others.
type BySources<T> = RefCell<BTreeMap<(usize, RelationSet), Option<T>>>;

struct JoinPlanner<'a> {
    graph: JoinGraph<'a>,
    lowering: Lowering<'a>,
    /// The columns that the result needs.
    needed: Vec<bool>,
    sides: Vec<Option<Side>>,
    columns: Vec<ColumnEstimate>,
    /// The share of rows that pass the conditions on a set of relations, and that of each ON clause.
    shares: BTreeMap<RelationSet, f64>,
    on_shares: Vec<f64>,
    keys: Vec<JoinKey>,
    /// The cost of a look-up in a relation, by the set of relations that give its keys.
    lookups: BySources<f64>,
    paths: BySources<Rc<ParameterizedPath>>,
}

/// Plans a join, unless its tables are small and the written order is good enough.
/// `above` are the conditions on its result. With `None`, the caller lowers the join in its written order.
pub(super) fn reordered(
    lowering: Lowering<'_>,
    plan: &LogicalPlan,
    above: &[Expr],
    needed: &[bool],
) -> Option<PhysicalPlan> {
    let graph = JoinGraph::new(plan, above)?;
    let planning = lowering.planning;
    if !(planning.is_large(plan)
        || graph.has_needless_product()
        || planning.disabled.hash_join
        || planning.disabled.nested_loop)
    {
        return None;
    }
    let shared = lowering.shared;
    let before = lowering.shared.uncertain_scans.get();
    let (mut planner, leaves) = JoinPlanner::new(graph, lowering, needed);
    shared.needs_values.update(|needs| needs || before < shared.uncertain_scans.get());
    let mut best = if leaves.len() <= EXHAUSTIVE_MAX {
        planner.exhaustive(&leaves)
    } else {
        planner.greedy(leaves.clone(), None)
    }?;
    if let Some((at, side, chain)) = planner.early_chain(leaves, best.rows)
        && chain.cost < best.cost
    {
        (planner.sides[at], best) = (Some(side), chain);
    }
    let (joined, layout) = planner.build(&best)?;
    let exprs =
        planner.graph.output.iter().map(|column| placed(&Expr::Column(*column), &layout)).collect();
    Some(PhysicalPlan::Project { input: Rc::new(joined.plan), exprs })
}

/// Rewrites an expression for a row that has the columns `layout`.
fn placed(expr: &Expr, layout: &[usize]) -> Expr {
    conjuncts::renamed(expr.clone(), &|column| {
        layout.iter().take_while(|placed_column| **placed_column != column).count()
    })
}

fn is_within(part: RelationSet, whole: RelationSet) -> bool {
    part & !whole == 0
}

/// Whether a condition is checked at the join of two sets. One on a single relation follows its outer join.
fn is_due(condition: RelationSet, left: RelationSet, right: RelationSet) -> bool {
    is_within(condition, left | right)
        && !is_within(condition, left)
        && (right.is_power_of_two() || !is_within(condition, right))
}

impl<'a> JoinPlanner<'a> {
    /// Returns the planner, and a leaf for each relation. `wanted` marks the needed columns of the graph's output.
    fn new(
        graph: JoinGraph<'a>,
        lowering: Lowering<'a>,
        wanted: &[bool],
    ) -> (Self, Vec<Rc<JoinTree>>) {
        let mut needed = vec![false; graph.relations.last().map_or(0, |last| last.columns.end)];
        graph
            .output
            .iter()
            .zip(wanted)
            .for_each(|(column, is_wanted)| needed[*column] |= is_wanted);
        let (sides, columns, shares, on_shares, keys, lookups, paths) = Default::default();
        let mut planner = Self {
            graph,
            lowering,
            needed,
            sides,
            columns,
            shares,
            on_shares,
            keys,
            lookups,
            paths,
        };
        let mut leaves = Vec::new();

        // Plan and estimate each relation alone. These are the leaves of the join trees.
        for at in 0..planner.graph.relations.len() {
            let side = planner.side(at, None, Vec::new());
            let Estimate { rows, cost, columns } = estimate(&side.plan);
            planner.columns.extend(columns);
            planner.columns.resize(
                planner.graph.relations[at].columns.end,
                ColumnEstimate { table_rows: rows, ..ColumnEstimate::default() },
            );
            planner.sides.push(Some(side));
            leaves.push(Rc::new(JoinTree { set: 1 << at, rows, cost, parts: None }));
        }

        // Estimate the selectivity of each ON clause, and of the conditions on each set of relations.
        let graph = &planner.graph;
        let known = Selectivity { columns: &planner.columns, now: lowering.planning.now };
        planner.on_shares =
            graph.relations.iter().map(|relation| known.of_all(&relation.on)).collect();
        for (set, _) in &graph.conditions {
            planner.shares.entry(*set).or_insert_with(|| {
                known.of_all(
                    graph.conditions.iter().filter(|(other, _)| other == set).map(|(_, part)| part),
                )
            });
        }

        // Collect the equalities as join keys, in both directions.
        for part in graph
            .conditions
            .iter()
            .map(|(_, part)| part)
            .chain(graph.relations.iter().flat_map(|relation| &relation.on))
        {
            if let Expr::Compare { op: CompareOp::Eq, left, right } = part
                && let (a @ 1.., b @ 1..) = (graph.set_of(left), graph.set_of(right))
            {
                planner.keys.extend([(a, b, (**right).clone()), (b, a, (**left).clone())]);
            }
        }
        (planner, leaves)
    }

    /// Returns the columns that are read after the relations of a set have been joined.
    fn live_columns(&self, set: RelationSet) -> Vec<bool> {
        let mut live = self.needed.clone();
        let is_open = |part| set.is_power_of_two() || !is_within(part, set);
        let on = self
            .graph
            .relations
            .iter()
            .enumerate()
            .filter(|(at, _)| is_open(1 << at))
            .flat_map(|(_, relation)| &relation.on);
        self.graph
            .conditions
            .iter()
            .filter(|(condition_set, _)| is_open(*condition_set))
            .map(|(_, part)| part)
            .chain(on)
            .for_each(|part| conjuncts::mark(part, &mut live));
        live
    }

    /// Returns the conditions of a relation and its needed columns. The conditions `more` read its own columns.
    fn own_part(&self, at: usize, more: Vec<Expr>) -> (Vec<Expr>, Vec<bool>) {
        let GraphRelation { columns, filters, .. } = &self.graph.relations[at];
        let filters: Vec<Expr> = filters
            .iter()
            .map(|part| conjuncts::renamed(part.clone(), &|column| column - columns.start))
            .chain(more)
            .collect();
        let mut needed = self.live_columns(1 << at)[columns.clone()].to_vec();
        filters.iter().for_each(|part| conjuncts::mark(part, &mut needed));
        (filters, needed)
    }

    /// Plans a relation.
    /// `at` is its position in the graph. `more` are further conditions, over its own columns.
    fn side(&self, at: usize, order: Option<Wanted<'_>>, more: Vec<Expr>) -> Side {
        let plan = self.graph.relations[at].plan;
        let (filters, needed) = self.own_part(at, more);
        Side {
            table: join::table_of(plan, &filters, &needed),
            plan: self.lowering.wanting(order).lower((*plan).clone(), filters, needed),
        }
    }

    /// Returns the relation of a set that is the right side of a left, semi or anti join.
    fn dependent(&self, set: RelationSet) -> Option<&GraphRelation<'a>> {
        Some(&self.graph.relations[set.ilog2() as usize])
            .filter(|relation| set.is_power_of_two() && relation.kind != JoinType::Inner)
    }

    /// Returns the conditions that are checked at the join of two sets, apart from an ON clause.
    fn due(&self, left: RelationSet, right: RelationSet) -> impl Iterator<Item = &Expr> {
        let conditions = self.graph.conditions.iter();
        conditions.filter(move |(set, _)| is_due(*set, left, right)).map(|(_, part)| part)
    }

    /// Returns the range of an index that a join can read for each left row, if its right side is a table.
    fn range(&self, left: &JoinTree, right: &JoinTree) -> Option<JoinRange<'_>> {
        let at = right.set.ilog2() as usize;
        let disabled = self.lowering.planning.disabled;
        if right.parts.is_some() || disabled.nested_loop || disabled.index_scan {
            return None;
        }
        let table = &self.sides[at].as_ref()?.table.as_ref()?.table;
        JoinRange::find(&self.graph, &self.matched_by(left, right), left.set, at, table)
    }

    /// Returns the conditions that decide whether two rows of a join match.
    fn matched_by(&self, left: &JoinTree, right: &JoinTree) -> Vec<&Expr> {
        match self.dependent(right.set) {
            Some(relation) => relation.on.iter().collect(),
            None => self.due(left.set, right.set).collect(),
        }
    }

    /// Returns the plan of a single relation for one left row, unless a look-up does the same.
    fn parameterized(&self, left: &JoinTree, right: &JoinTree) -> Option<Rc<ParameterizedPath>> {
        let at = right.set.ilog2() as usize;
        let disabled = self.lowering.planning.disabled;
        if right.parts.is_some() || disabled.nested_loop || self.lookup_cost(left.set, at).is_some()
        {
            return None;
        }
        let conditions = self.matched_by(left, right);
        let sources =
            conditions.iter().fold(0, |set, condition| set | self.graph.set_of(condition));
        let plan = || {
            let (filters, needed) = self.own_part(at, Vec::new());
            parameterized::path(
                &self.graph,
                self.lowering,
                &conditions,
                left.set,
                at,
                filters,
                needed,
            )
            .map(Rc::new)
        };
        self.paths.borrow_mut().entry((at, sources)).or_insert_with(plan).clone()
    }

    /// Returns the cost and the strategy of planning the right side for each left row.
    /// `has_keys` means that an equality joins the sides. Returns `None` if no range applies and no parameterized plan is cheap.
    fn lateral(
        &self,
        left: &JoinTree,
        right: &JoinTree,
        has_keys: bool,
    ) -> Option<(f64, Strategy)> {
        if !has_keys && let Some(range) = self.range(left, right) {
            let first = self.graph.relations[right.set.ilog2() as usize].columns.start;
            return Some((
                range.cost(left.rows, self.columns[first].table_rows) / RANGE_TEST,
                Strategy::Range,
            ));
        }
        let pays = |cost: f64| cost < right.cost || self.lowering.planning.disabled.full_scan;
        let path = pays(RESTART * if has_keys { left.rows } else { 1.0 })
            .then(|| self.parameterized(left, right))?
            .filter(|path| pays(path.cost))?;
        Some((
            left.rows * path.cost * if has_keys { PARAMETERIZED_GAIN } else { RANGE_TEST.recip() },
            Strategy::Parameterized,
        ))
    }

    /// Returns the cost of finding the matches of one row of `left` in the index of a relation.
    fn lookup_cost(&self, left: RelationSet, at: usize) -> Option<f64> {
        let keys = self.keys.iter().filter(|(a, b, _)| is_within(*a, left) && *b == 1 << at);
        let sources = keys.clone().fold(0, |set, (source_set, ..)| set | source_set);
        *self.lookups.borrow_mut().entry((at, sources)).or_insert_with(|| {
            let columns = &self.graph.relations[at].columns;
            let keys: Vec<_> = keys
                .map(|(.., key)| conjuncts::renamed(key.clone(), &|at| at - columns.start))
                .collect();
            let lookup =
                join::lookup(self.lowering, self.sides[at].as_ref()?.table.as_ref(), &keys, false)?;
            Some(lookup_cost(&lookup, &self.columns[columns.clone()]))
        })
    }

    /// Returns the cheapest join of two trees, if they may be joined.
    /// With `keeps_order`, the result must have the order of `left`, so that side is not hashed.
    fn joined(
        &self,
        left: &Rc<JoinTree>,
        right: &Rc<JoinTree>,
        keeps_order: bool,
    ) -> Option<Rc<JoinTree>> {
        let at = right.set.ilog2() as usize;
        let disabled = self.lowering.planning.disabled;

        // The right side of a join that is not inner stays on the right, after the relations that it depends on.
        let (kind, after, on) =
            self.dependent(right.set).map_or((JoinType::Inner, 0, 1.0), |relation| {
                (relation.kind, relation.after, self.on_shares[at])
            });
        if self.dependent(left.set).is_some() || !is_within(after, left.set) {
            return None;
        }

        // Estimate the rows of the result.
        let share: f64 = self
            .shares
            .iter()
            .filter(|(set, _)| is_due(**set, left.set, right.set))
            .map(|(_, share)| share)
            .product();
        let rows = bounded_rows(join_rows(kind, left.rows, right.rows, on) * share);
        let keys = || {
            self.keys.iter().filter(|(a, b, _)| is_within(*a, left.set) && is_within(*b, right.set))
        };
        let has_keys = keys().next().is_some();

        // Start with a hash table of the right side. A join that is not inner may hash a smaller left side instead.
        let hashed = |build: f64, probe: f64| {
            right.cost
                + build * HASHED_ROW
                + probe * PASSED_ROW * if has_keys { 1.0 } else { build }
        };
        let mut best = (hashed(right.rows, left.rows), Strategy::HashRight);
        if kind != JoinType::Inner
            && has_keys
            && !keeps_order
            && !disabled.hash_join
            && left.rows < right.rows
            && left.rows * on <= LEFT_MATCHES_MAX
        {
            best = (hashed(left.rows, right.rows), Strategy::HashLeft);
        }

        // Compare with index lookups, and then with running the right side for each left row.
        if right.parts.is_none() && has_keys && !disabled.nested_loop && !disabled.index_scan {
            let columns = &self.graph.relations[at].columns;
            if let Some(each) = self.lookup_cost(left.set, at) {
                let cost = left.rows * each;
                if cost < FEW_LOOKUPS && 2.0 * left.rows <= self.columns[columns.start].table_rows {
                    best = (cost.min(right.cost / 2.0), Strategy::LookUp);
                } else if cost < best.0 || disabled.hash_join && disabled.merge_join {
                    best = (cost, Strategy::LookUp);
                }
            }
        }
        if let Some(lateral) = self.lateral(left, right, has_keys)
            && (lateral.0 < best.0 || disabled.full_scan)
        {
            best = lateral;
        }
        Some(Rc::new(JoinTree {
            set: left.set | right.set,
            rows,
            cost: left.cost + best.0 + 2.0 * rows * PASSED_ROW,
            parts: Some((Rc::clone(left), Rc::clone(right), best.1)),
        }))
    }

    /// Returns the cheapest tree of all relations, or `None` if no order is allowed.
    /// `best` holds the cheapest tree of each set, indexed by its bits. Each division of a set into two parts is tried.
    fn exhaustive(&self, leaves: &[Rc<JoinTree>]) -> Option<Rc<JoinTree>> {
        let mut best: Vec<Option<Rc<JoinTree>>> = vec![None];
        for set in 1..=self.graph.all() as usize {
            let subsets =
                std::iter::successors(Some(set), |part| Some((part.checked_sub(1)?) & set))
                    .skip(1)
                    .filter(|part| *part != 0);
            let trees = subsets.filter_map(|right| {
                self.joined(best[set ^ right].as_ref()?, best[right].as_ref()?, false)
            });
            let tree = if set.is_power_of_two() {
                leaves.get(set.ilog2() as usize).cloned()
            } else {
                trees.min_by(|a, b| a.cost.total_cmp(&b.cost))
            };
            best.push(tree);
        }
        best.pop()?
    }

    /// Joins the pair that adds the fewest rows and the least cost, until one tree is left. All joins extend `first`,
    /// if it is given.
    fn greedy(
        &self,
        mut trees: Vec<Rc<JoinTree>>,
        first: Option<RelationSet>,
    ) -> Option<Rc<JoinTree>> {
        while 1 < trees.len() {
            let lefts =
                trees.iter().filter(|left| first.is_none_or(|first| is_within(first, left.set)));
            let pairs = lefts.flat_map(|left| {
                trees.iter().filter(|right| left.set != right.set).map(move |right| (left, right))
            });
            let ranked = pairs.filter_map(|(left, right)| {
                let tree = self.joined(left, right, first.is_some())?;
                let is_related = self.dependent(right.set).is_some()
                    || self.shares.keys().any(|set| is_due(*set, left.set, right.set));
                Some(((!is_related, tree.rows as u128, tree.cost as u128), tree))
            });
            let (_, best) = ranked.min_by_key(|(rank, _)| *rank)?;
            trees.retain(|tree| !is_within(tree.set, best.set));
            trees.push(best);
        }
        trees.pop()
    }

    /// Plans for the first rows: one table is read in the wanted order, and the others are joined to it.
    /// `all_rows` estimates the whole join. Returns the position of that table, its new plan, and the tree.
    /// Returns `None` without a limit, or if no single table gives the order.
    fn early_chain(
        &self,
        mut leaves: Vec<Rc<JoinTree>>,
        all_rows: f64,
    ) -> Option<(usize, Side, Rc<JoinTree>)> {
        let wanted = self.lowering.order?;
        let share = (wanted.rows? / all_rows).min(1.0);
        let mut keys = order::through(
            wanted.keys,
            &self.graph.output.iter().copied().map(Expr::Column).collect::<Vec<_>>(),
        )?;
        // If the keys read no column, the chain starts with the first relation.
        let set = keys.iter().fold(0, |set, key| set | self.graph.set_of(&key.expr)).max(1);
        let at = set.ilog2() as usize;
        if !set.is_power_of_two()
            || self.dependent(set).is_some()
            || self.sides[at].as_ref()?.table.is_none()
        {
            return None;
        }
        keys.iter_mut().for_each(|key| {
            conjuncts::shift_down(&mut key.expr, self.graph.relations[at].columns.start)
        });
        let rows = bounded_rows(leaves[at].rows * share);
        let side_order =
            Wanted { is_approximate: wanted.is_approximate, ..Wanted::new(&keys, Some(rows)) };
        let side = Some(self.side(at, Some(side_order), Vec::new()))
            .filter(|side| keys.is_empty() || order::is_given(&side.plan, &keys))?;

        leaves[at] = Rc::new(JoinTree { set, rows, cost: estimate(&side.plan).cost, parts: None });
        Some((at, side, self.greedy(leaves, Some(set))?))
    }
}
