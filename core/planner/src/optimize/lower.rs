//! Converts logical to physical operators and moves conditions towards the scans.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use super::estimate::UNKNOWN_ROWS;
use super::join_order::reordered;
use super::order::{self, Wanted};
use super::postpone::postponed;
use super::{Planning, conjuncts, decorrelate, ends, initial, outer_join};
use crate::bind::SLOT_BASE;
use crate::plan::{
    LogicalPlan, PhysicalPlan, ScanSource, SetCall, SortKey, Subquery, SubqueryKind, WindowCall,
};
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{EvalContext, Expr, const_fold};
use shardforge_value::types::DataType;
use shardforge_value::types::datetime::Zone;

/// Properties of the statement that lowering needs.
#[derive(Clone, Copy)]
pub(super) struct Lowering<'a> {
    /// Types of the client's parameters.
    pub(super) parameters: &'a [DataType],
    /// Types of the parameters that pass values of outer rows to subqueries.
    pub(super) slots: &'a RefCell<Vec<DataType>>,
    /// The order in which the next operator's rows are needed.
    pub(super) order: Option<Wanted<'a>>,
    pub(super) planning: &'a Planning<'a>,
    pub(super) shared: &'a LoweringState,
}

/// What the lowering of one part of a statement leaves for the others.
#[derive(Default)]
pub(super) struct LoweringState {
    /// They become the fields of `Plan` with these names.
    pub(super) needs_order: Cell<bool>,
    pub(super) needs_values: Cell<bool>,
    /// The number of scans that have many rows for some values of the parameters, and maybe few for others.
    pub(super) uncertain_scans: Cell<usize>,
    /// The numbers of the deferred subqueries that no join has replaced.
    pub(super) deferred: RefCell<BTreeSet<usize>>,
    /// The parameters that pass the addresses of rows from a subquery to a scan.
    pub(super) address_slots: RefCell<BTreeSet<usize>>,
    /// The expected rows of the common table expressions that are lowered.
    pub(super) cte_rows: RefCell<Vec<f64>>,
    /// The numbers of the subqueries that belong to no operator.
    pub(super) detached: BTreeSet<usize>,
    /// The number of the statement's common table expressions.
    pub(super) cte_count: usize,
    /// Further ones, for the subqueries whose rows a recheck shares.
    pub(super) added_ctes: RefCell<Vec<PhysicalPlan>>,
    /// The number of copies that are being lowered, each within the other.
    pub(super) trials: Cell<usize>,
}

impl<'a> Lowering<'a> {
    /// Returns the type of a parameter, or `None` if it is unknown.
    pub(super) fn parameter_type(self, index: usize) -> Option<DataType> {
        match index.checked_sub(SLOT_BASE) {
            Some(slot) => self.slots.borrow().get(slot).cloned(),
            None => self.parameters.get(index).cloned(),
        }
    }

    /// Returns the number of a new parameter.
    pub(super) fn new_slot(self, ty: DataType) -> usize {
        self.slots.borrow_mut().push(ty);
        SLOT_BASE + self.slots.borrow().len() - 1
    }

    /// Lowers a plan whose columns are all needed.
    pub(super) fn whole(self, plan: LogicalPlan) -> PhysicalPlan {
        let needed = vec![true; plan.width()];
        self.lower(plan, Vec::new(), needed)
    }

    /// Lowers a copy of a plan, to compare it with another way. Returns `None` within two such copies, and for a large plan,
    /// because the work would be exponential.
    pub(super) fn trial(
        self,
        plan: &LogicalPlan,
        conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> Option<PhysicalPlan> {
        let trials = &self.shared.trials;
        let nodes_max = [64, 12];
        if plan.nodes().nth(*nodes_max.get(trials.get())?).is_some() {
            return None;
        }
        trials.update(|count| count + 1);
        let lowered = self.lower(plan.clone(), conjuncts, needed);
        trials.update(|count| count - 1);
        Some(lowered)
    }

    /// Lowers a plan and filters its rows by `conjuncts`. Columns that are not in `needed` may be null.
    pub(super) fn lower(
        self,
        mut plan: LogicalPlan,
        conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        budget::steps(1 + needed.len() / 64);
        if let LogicalPlan::Join { .. } = plan {
            outer_join::simplify(&mut plan, &conjuncts, &needed);
        }
        if matches!(plan, LogicalPlan::Join { .. } | LogicalPlan::Apply { .. })
            && let Some(exprs) = postponed(&mut plan, &conjuncts)
        {
            return self.project(plan, exprs, conjuncts, &needed);
        }
        let is_join = matches!(plan, LogicalPlan::Join { .. });
        is_join
            .then(|| reordered(self, &plan, &conjuncts, &needed))
            .flatten()
            .unwrap_or_else(|| self.lower_level(plan, conjuncts, needed))
    }

    /// Returns the same properties with another requested order. The order applies to one plan only. An
    /// operator passes it to its input if it keeps the input's order.
    pub(super) fn wanting<'b>(self, order: Option<Wanted<'b>>) -> Lowering<'b>
    where
        'a: 'b,
    {
        Lowering { order, ..self }
    }

    /// As `lower`, but a join at the top of the plan keeps its written order.
    fn lower_level(
        self,
        plan: LogicalPlan,
        mut conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        // Operators that cannot use the wanted order are lowered without it.
        let plain = self.wanting(None);
        match plan {
            LogicalPlan::Filter { input, predicate } => {
                add_filter(fold(predicate), &input, &mut conjuncts);
                self.lower(*input, conjuncts, needed)
            }
            LogicalPlan::Scan { source, alias, .. } => self.scan(source, alias, conjuncts, needed),
            LogicalPlan::Project { input, exprs } => {
                self.project(*input, exprs, conjuncts, &needed)
            }
            LogicalPlan::Join { kind, left, right, on, lateral } => {
                self.join(kind, [*left, *right], on, lateral, conjuncts, needed)
            }
            LogicalPlan::Apply { input, subqueries } => {
                self.apply(*input, subqueries, conjuncts, needed)
            }
            LogicalPlan::Sort { input, keys } => {
                let keys = fold_keys(keys);
                // A limit on the wanted rows applies to the input only if the wanted keys are a prefix of the sort keys.
                let rows = self
                    .order
                    .filter(|order| keys.starts_with(order.keys))
                    .and_then(|order| order.rows);
                let input = self.sort_input(*input, conjuncts, needed, Wanted::new(&keys, rows));
                if self.is_sorted(&input, &keys) {
                    return input;
                }
                PhysicalPlan::Sort { input: Rc::new(input), keys }
            }
            LogicalPlan::Distinct { input, on } => self.distinct(*input, on, conjuncts),
            LogicalPlan::Limit { input, .. } if plan.is_barrier() => {
                plain.barrier(*input, conjuncts, needed)
            }
            LogicalPlan::Limit { input, limit, offset, ties: None } => {
                // Conditions stay above a limit, because below it they would change which rows it counts.
                let needed = conjuncts::marked(&conjuncts, needed);
                filtered(plain.limited(*input, limit, offset, needed), conjuncts)
            }
            LogicalPlan::Window { input, partition, order, calls } => {
                plain.window(*input, partition, order, calls, conjuncts, needed)
            }
            LogicalPlan::Lock { input, tables } => {
                plain.locked(*input, tables, conjuncts, [None, None], needed)
            }
            LogicalPlan::Values { rows, width } => {
                let fold_row = |row: Vec<Expr>| row.into_iter().map(fold).collect();
                let rows = rows.into_iter().map(fold_row).collect();
                filtered(PhysicalPlan::Values { rows, width }, conjuncts)
            }
            LogicalPlan::Expand { input, calls, ordinality } => {
                self.expand(*input, calls, ordinality, conjuncts, needed)
            }
            LogicalPlan::Cte { number, width } => {
                let rows =
                    self.shared.cte_rows.borrow().get(number).copied().unwrap_or(UNKNOWN_ROWS);
                filtered(PhysicalPlan::CteScan { number, width, rows }, conjuncts)
            }
            LogicalPlan::Work { number, width } => {
                filtered(PhysicalPlan::Work { number, width }, conjuncts)
            }
            LogicalPlan::Aggregate { .. }
                if self.order.is_some_and(|order| order.groups.is_some()) =>
            {
                self.push_down(plan, conjuncts, needed)
            }
            other => plain.push_down(other, conjuncts, needed),
        }
    }

    /// Plans the scan of a table or a system view. An element of `needed` after the table's columns asks for row ids.
    fn scan(
        self,
        source: ScanSource,
        alias: Option<Rc<str>>,
        conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        match source {
            ScanSource::Table(table) if table.columns.len() < needed.len() => {
                self.scan_with_ids(table, alias, conjuncts, needed)
            }
            ScanSource::Table(table) => {
                let mut scan = super::scan::scan(table, conjuncts, needed, self);
                scan.alias = alias;
                PhysicalPlan::Scan(Rc::new(scan))
            }
            ScanSource::View { schema, name, width } => {
                let filter = conjuncts::join(conjuncts);
                PhysicalPlan::ViewScan { schema, name, width, filter, joined: Vec::new() }
            }
        }
    }

    /// Lowers operators through which conditions cannot move.
    pub(super) fn blocking(self, plan: LogicalPlan) -> PhysicalPlan {
        match plan {
            LogicalPlan::Aggregate { input, keys, mut aggregates, sets } => {
                // Fold the keys and the arguments, and mark the input columns that the aggregation reads.
                let mut needed = vec![false; input.width()];
                let keys: Vec<Expr> = keys.into_iter().map(fold).collect();
                for aggregate in &mut aggregates {
                    aggregate.args = aggregate.args.drain(..).map(fold).collect();
                    let orders = aggregate.order_by.iter().map(|key| &key.expr);
                    for expr in aggregate.args.iter().chain(&aggregate.filter).chain(orders) {
                        conjuncts::mark(expr, &mut needed);
                    }
                }
                for key in &keys {
                    conjuncts::mark(key, &mut needed);
                }
                // Prefer an input that reads only the ends of an index, or only the first groups.
                let ends = ends::rows(self.wanting(None), &input, &keys, &aggregates);
                let first = ends
                    .or_else(|| self.first_groups(&input, &keys, &needed))
                    .filter(|_| sets.is_empty());
                let input =
                    first.unwrap_or_else(|| self.wanting(None).lower(*input, Vec::new(), needed));
                PhysicalPlan::Aggregate { input: Rc::new(input), keys, aggregates, sets }
            }
            LogicalPlan::Limit { input, limit, offset, ties } => {
                let input = Rc::new(self.whole(*input));
                let ties = ties.map(fold_keys);
                let limit = limit.map(fold);
                let offset = offset.map(fold);
                PhysicalPlan::Limit { input, limit, offset, ties, counts_groups: false }
            }
            LogicalPlan::Recursive { number, all, first, step } => {
                let first = Rc::new(self.whole(*first));
                let step = Rc::new(self.whole(*step));
                PhysicalPlan::Recursive { number, all, first, step }
            }
            LogicalPlan::Renew { input, ctes } => {
                PhysicalPlan::Renew { input: Rc::new(self.whole(*input)), ctes }
            }

            // The caller keeps the conditions above all other operators.
            other => self.whole(other),
        }
    }

    /// Lowers a projection, and moves conditions and the wanted order below it. An unread value becomes NULL unless it is volatile.
    fn project(
        self,
        input: LogicalPlan,
        exprs: Vec<Expr>,
        conjuncts: Vec<Expr>,
        needed: &[bool],
    ) -> PhysicalPlan {
        let mut exprs: Vec<Expr> = exprs.into_iter().map(fold).collect();
        let mut below = Vec::new();
        let mut above = Vec::new();
        // A computed value may fail for a row that another condition removes.
        for conjunct in conjuncts {
            let computed =
                || conjuncts::through_computed(&conjunct, &exprs).filter(conjuncts::is_harmless);
            match conjuncts::through(&conjunct, &exprs).or_else(computed) {
                Some(moved) => below.push(moved),
                None => above.push(conjunct),
            }
        }
        let mut inner = vec![false; input.width()];
        let mut read = needed.to_vec();
        for conjunct in &above {
            conjuncts::mark(conjunct, &mut read);
        }
        for (expr, read) in exprs.iter_mut().zip(&read) {
            if *read || expr.is_volatile() {
                conjuncts::mark(expr, &mut inner);
            } else {
                *expr = Expr::constant(Datum::Null);
            }
        }
        for conjunct in &below {
            conjuncts::mark(conjunct, &mut inner);
        }
        let keys = self.order.and_then(|order| order::through(order.keys, &exprs));
        let order = self.order.zip(keys.as_deref()).map(|(order, keys)| Wanted { keys, ..order });
        let input = self.wanting(order).lower(input, below, inner);
        filtered(projected(input, exprs), above)
    }

    /// Lowers the input of a sort, with the order as a hint. The result need not be sorted.
    pub(super) fn sort_input(
        self,
        input: LogicalPlan,
        conjuncts: Vec<Expr>,
        mut needed: Vec<bool>,
        wanted: Wanted<'_>,
    ) -> PhysicalPlan {
        wanted
            .keys
            .iter()
            .map(|key| &key.expr)
            .chain(&conjuncts)
            .for_each(|expr| conjuncts::mark(expr, &mut needed));
        self.wanting(Some(wanted)).lower(input, conjuncts, needed)
    }

    /// Lowers the operator that appends the value of each subquery to each input row.
    /// Subqueries become joins where possible, unless one supplies `ctid` values. Those that give a key run before the scan.
    fn apply(
        self,
        input: LogicalPlan,
        mut subqueries: Vec<Subquery<LogicalPlan>>,
        mut conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let (input, mut subqueries) =
            if self.hoist_addresses(&input, &mut subqueries, &mut conjuncts) {
                (input, subqueries)
            } else {
                match decorrelate::rewrite(self, input, subqueries, &mut conjuncts, &needed) {
                    Ok(join) => return self.lower(join, conjuncts, needed),
                    Err(unchanged) => unchanged,
                }
            };
        initial::hoist_values(self, &input, &mut subqueries, &mut conjuncts);
        let width = input.width();
        let (below, above): (Vec<Expr>, Vec<Expr>) =
            conjuncts.into_iter().partition(|c| conjuncts::reads_only(c, 0..width));
        let mut inner = needed[..width].to_vec();
        for conjunct in below.iter().chain(&above) {
            conjuncts::mark(conjunct, &mut inner);
        }
        let plain = self.wanting(None);
        let mut subqueries: Vec<_> =
            subqueries.into_iter().map(|subquery| plain.subquery(subquery)).collect();
        for operand in subqueries.iter_mut().flat_map(Subquery::operands) {
            conjuncts::mark(operand, &mut inner);
        }
        let order = self.order.filter(|order| order::reads_first(order.keys, width));
        let input = Rc::new(self.wanting(order).lower(input, below, inner));
        filtered(PhysicalPlan::Apply { input, subqueries: subqueries.into() }, above)
    }

    fn window(
        self,
        input: LogicalPlan,
        partition: Vec<Expr>,
        order: Vec<SortKey>,
        mut calls: Vec<WindowCall>,
        conjuncts: Vec<Expr>,
        mut needed: Vec<bool>,
    ) -> PhysicalPlan {
        // A condition on the partition alone removes whole partitions.
        let is_key = |column: &usize| partition.contains(&Expr::Column(*column));
        let moves = |c: &Expr| !c.is_volatile() && !c.columns().is_empty();
        let (below, above): (Vec<Expr>, Vec<Expr>) =
            conjuncts.into_iter().partition(|c| moves(c) && c.columns().iter().all(is_key));
        for expr in calls.iter_mut().flat_map(WindowCall::exprs_mut) {
            *expr = fold(expr.clone());
            conjuncts::mark(expr, &mut needed);
        }
        let keys = partition.iter().chain(order.iter().map(|key| &key.expr));
        keys.chain(&below).chain(&above).for_each(|expr| conjuncts::mark(expr, &mut needed));
        needed.truncate(input.width());
        let input = Rc::new(self.lower(input, below, needed));
        filtered(PhysicalPlan::Window { input, partition, order, calls }, above)
    }

    /// Lowers calls of set-returning functions. With `ordinality` the rows are numbered, and no condition moves below the calls.
    fn expand(
        self,
        input: LogicalPlan,
        mut calls: Vec<SetCall>,
        ordinality: bool,
        conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let width = input.width();
        // A condition on the input row alone is the same for all rows that follow from it.
        let moves = |c: &Expr| !c.columns().is_empty() && conjuncts::reads_only(c, 0..width);
        let (below, above): (Vec<Expr>, Vec<Expr>) =
            conjuncts.into_iter().partition(|c| !ordinality && !c.is_volatile() && moves(c));
        let mut inner = needed;
        inner.truncate(width);
        for call in &mut calls {
            call.args = call.args.drain(..).map(fold).collect();
        }
        for expr in below.iter().chain(&above).chain(calls.iter().flat_map(|call| &call.args)) {
            conjuncts::mark(expr, &mut inner);
        }
        let order = self.order.filter(|order| order::reads_first(order.keys, width));
        let input = Rc::new(self.wanting(order).lower(input, below, inner));
        filtered(PhysicalPlan::Expand { input, calls, ordinality }, above)
    }

    /// Lowers a subquery in an expression.
    pub(super) fn subquery(self, subquery: Subquery<LogicalPlan>) -> Subquery<PhysicalPlan> {
        let Subquery { kind, mut plan, outer, number, is_deferred, ty, slot, .. } = subquery;
        let memoizes = !outer.is_empty() && self.memoizes(&mut plan);
        self.shared.deferred.borrow_mut().extend(is_deferred.then_some(number));
        let kind = match kind {
            SubqueryKind::Compare { left, op, all, by_fields } => {
                SubqueryKind::Compare { left: fold(left), op, all, by_fields }
            }
            other => other, // contains no expression
        };
        let is_test = matches!(kind, SubqueryKind::Exists);
        let needed = vec![!is_test; plan.width()];
        Subquery {
            kind,
            plan: self.wanting(is_test.then_some(Wanted::new(&[], Some(1.0)))).lower(
                plan,
                Vec::new(),
                needed,
            ),
            outer,
            number,
            is_deferred,
            ty,
            slot,
            memoizes,
        }
    }

    /// Whether the rows of a plan that runs for each outer row are kept for its parameters.
    pub(super) fn memoizes(self, plan: &mut LogicalPlan) -> bool {
        !self.planning.disabled.memoize && plan.nodes().nth(64).is_none() && plan.is_repeatable()
    }

    /// Whether a sort can be omitted. The plan then relies on the order.
    pub(super) fn is_sorted(self, plan: &PhysicalPlan, keys: &[SortKey]) -> bool {
        let is_given = order::is_given(plan, keys);
        self.shared.needs_order.set(self.shared.needs_order.get() || is_given);
        is_given
    }
}

/// Computes columns from a plan's columns. If these are just the first ones, the plan computes only them.
fn projected(input: PhysicalPlan, exprs: Vec<Expr>) -> PhysicalPlan {
    let are_first = exprs.iter().enumerate().all(|(at, expr)| *expr == Expr::Column(at));
    match input {
        PhysicalPlan::Project { input, exprs: mut inner } if are_first => {
            inner.truncate(exprs.len());
            PhysicalPlan::Project { input, exprs: inner }
        }
        input => PhysicalPlan::Project { input: Rc::new(input), exprs },
    }
}

/// Returns the rows for which all conjuncts are true.
pub(super) fn filtered(input: PhysicalPlan, conjuncts: Vec<Expr>) -> PhysicalPlan {
    match conjuncts::join(conjuncts) {
        Some(predicate) => PhysicalPlan::Filter { input: Rc::new(input), predicate },
        None => input,
    }
}

pub(super) fn fold_keys(keys: Vec<SortKey>) -> Vec<SortKey> {
    keys.into_iter().map(|key| SortKey { expr: fold(key.expr), ..key }).collect()
}

/// Evaluates the parts of an expression that depend on no row, parameter or session.
pub(super) fn fold(expr: Expr) -> Expr {
    let zone = Zone::default();
    const_fold(expr, &EvalContext::new(&zone))
}

/// The filter of a scan comes first, because it may be the condition of policies (`bind::security`).
fn add_filter(predicate: Expr, input: &LogicalPlan, conjuncts: &mut Vec<Expr>) {
    let outer = if matches!(input, LogicalPlan::Scan { .. }) { conjuncts.len() } else { 0 };
    conjuncts::split(predicate, conjuncts);
    conjuncts.rotate_left(outer);
}
