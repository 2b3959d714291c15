//! Converts logical to physical operators and moves conditions towards the scans.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use super::factor::factored;
use super::join_order::reordered;
use super::order::{self, Wanted};
use super::{Planning, conjuncts, decorrelate, ends, join, lock};
use crate::bind::SLOT_BASE;
use crate::plan::{
    JoinType, LogicalPlan, PhysicalPlan, ScanSource, SetCall, SortKey, Subquery, SubqueryKind,
    WindowCall,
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
    /// Becomes `Plan::needs_order`.
    pub(super) needs_order: &'a Cell<bool>,
    /// The numbers of the deferred subqueries that no join has replaced.
    pub(super) deferred: &'a RefCell<BTreeSet<usize>>,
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

    /// Lowers a plan and filters its rows by `conjuncts`. Columns that are not in `needed` may be null.
    pub(super) fn lower(
        self,
        plan: LogicalPlan,
        conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        budget::steps(1 + needed.len() / 64);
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

    fn lower_level(
        self,
        plan: LogicalPlan,
        mut conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let plain = self.wanting(None);
        match plan {
            LogicalPlan::Filter { input, predicate } => {
                add_filter(fold(predicate), &input, &mut conjuncts);
                self.lower(*input, conjuncts, needed)
            }
            LogicalPlan::Scan { source, .. } => match source {
                ScanSource::Table(table) => {
                    let scan = super::scan::scan(table, conjuncts, needed, self);
                    PhysicalPlan::Scan(Rc::new(scan))
                }
                ScanSource::View { schema, name, width } => {
                    let filter = conjuncts::join(conjuncts);
                    PhysicalPlan::ViewScan { schema, name, width, filter }
                }
            },
            LogicalPlan::Project { input, exprs } => {
                self.project(*input, exprs, conjuncts, &needed)
            }
            LogicalPlan::Join { kind, left, right, on, lateral } => {
                self.join(kind, *left, *right, on, lateral, conjuncts, needed)
            }
            LogicalPlan::Apply { input, subqueries } => {
                self.apply(*input, subqueries, conjuncts, needed)
            }
            LogicalPlan::Sort { input, keys } => {
                let keys = fold_keys(keys);
                let input = plain.sort_input(*input, conjuncts, needed, &keys, false);
                if self.is_sorted(&input, &keys) {
                    return input;
                }
                PhysicalPlan::Sort { input: Rc::new(input), keys }
            }
            LogicalPlan::Distinct { input, on } => {
                let on = on.map(|keys| keys.into_iter().map(fold).collect());
                // A limit on distinct rows may need many input rows.
                let order = self.order.map(|order| Wanted { limited: false, ..order });
                let input = Rc::new(self.wanting(order).whole(*input));
                filtered(PhysicalPlan::Distinct { input, on }, conjuncts)
            }
            LogicalPlan::Limit { input, limit, offset, ties: None } => {
                let needed = conjuncts::marked(&conjuncts, needed);
                filtered(plain.limited(*input, limit, offset, needed), conjuncts)
            }
            LogicalPlan::Window { input, partition, order, calls } => {
                plain.window(*input, partition, order, calls, conjuncts, needed)
            }
            LogicalPlan::Lock { input, tables } => {
                let input = plain.lower(*input, conjuncts, lock::needed(needed, &tables));
                lock::rows(input, tables, None, None)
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
                filtered(PhysicalPlan::CteScan { number, width }, conjuncts)
            }
            LogicalPlan::Work { number, width } => {
                filtered(PhysicalPlan::Work { number, width }, conjuncts)
            }
            other => plain.push_down(other, conjuncts, needed),
        }
    }

    /// Lowers operators through which conditions cannot move.
    pub(super) fn blocking(self, plan: LogicalPlan) -> PhysicalPlan {
        match plan {
            LogicalPlan::Aggregate { input, keys, mut aggregates, sets } => {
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
                let ends = ends::rows(self, &input, &keys, &aggregates);
                let input = match ends.filter(|_| sets.is_empty()) {
                    Some(ends) => ends,
                    None => self.lower(*input, Vec::new(), needed),
                };
                PhysicalPlan::Aggregate { input: Rc::new(input), keys, aggregates, sets }
            }
            LogicalPlan::Limit { input, limit, offset, ties } => {
                let (input, ties) = (Rc::new(self.whole(*input)), ties.map(fold_keys));
                let (limit, offset) = (limit.map(fold), offset.map(fold));
                PhysicalPlan::Limit { input, limit, offset, ties }
            }
            LogicalPlan::Recursive { number, all, first, step } => {
                let (first, step) = (Rc::new(self.whole(*first)), Rc::new(self.whole(*step)));
                PhysicalPlan::Recursive { number, all, first, step }
            }
            LogicalPlan::Renew { input, ctes } => {
                PhysicalPlan::Renew { input: Rc::new(self.whole(*input)), ctes }
            }

            LogicalPlan::SetOperation { intersect, all, left, right } => {
                let (left, right) = (Rc::new(self.whole(*left)), Rc::new(self.whole(*right)));
                PhysicalPlan::SetOperation { intersect, all, left, right }
            }
            // The caller keeps the conditions above all other operators.
            other => self.whole(other),
        }
    }

    fn project(
        self,
        input: LogicalPlan,
        exprs: Vec<Expr>,
        conjuncts: Vec<Expr>,
        needed: &[bool],
    ) -> PhysicalPlan {
        let mut exprs: Vec<Expr> = exprs.into_iter().map(fold).collect();
        let (mut below, mut above) = (Vec::new(), Vec::new());
        for conjunct in conjuncts {
            match conjuncts::through(&conjunct, &exprs) {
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

    fn sort_input(
        self,
        input: LogicalPlan,
        conjuncts: Vec<Expr>,
        mut needed: Vec<bool>,
        keys: &[SortKey],
        limited: bool,
    ) -> PhysicalPlan {
        for key in keys {
            conjuncts::mark(&key.expr, &mut needed);
        }
        for conjunct in &conjuncts {
            conjuncts::mark(conjunct, &mut needed);
        }
        self.wanting(Some(Wanted { keys, limited })).lower(input, conjuncts, needed)
    }

    /// Lowers a limit. Over a sort, it keeps only the first rows. If the rows arrive in the right order, or
    /// in any, the scan stops early.
    pub(super) fn limited(
        self,
        input: LogicalPlan,
        limit: Option<Expr>,
        offset: Option<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let (limit, offset) = (limit.map(fold), offset.map(fold));
        match (input, limit) {
            (LogicalPlan::Sort { input, keys }, Some(limit)) => {
                let keys = fold_keys(keys);
                let input = self.sort_input(*input, Vec::new(), needed, &keys, true);
                if self.is_sorted(&input, &keys) {
                    return first_rows(input, Some(limit), offset);
                }
                PhysicalPlan::TopK { input: Rc::new(input), keys, limit, offset }
            }
            (LogicalPlan::Lock { input, tables }, limit) => {
                let needed = lock::needed(needed, &tables);
                let input = match *input {
                    LogicalPlan::Sort { input, keys } => {
                        // The locks may skip some of the first rows, so all rows are sorted.
                        let keys = fold_keys(keys);
                        let input =
                            self.sort_input(*input, Vec::new(), needed, &keys, limit.is_some());
                        if self.is_sorted(&input, &keys) {
                            input
                        } else {
                            PhysicalPlan::Sort { input: Rc::new(input), keys }
                        }
                    }
                    other => self.lower(other, Vec::new(), needed), // in any order
                };
                lock::rows(input, tables, limit, offset)
            }
            (input, limit) => {
                let order = limit.as_ref().map(|_| Wanted::FIRST_ROWS);
                first_rows(self.wanting(order).lower(input, Vec::new(), needed), limit, offset)
            }
        }
    }

    fn apply(
        self,
        input: LogicalPlan,
        subqueries: Vec<Subquery<LogicalPlan>>,
        mut conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let (input, subqueries) =
            match decorrelate::rewrite(self, (input, subqueries), &mut conjuncts, &needed) {
                Ok(join) => return self.lower(join, conjuncts, needed),
                Err(unchanged) => unchanged,
            };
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
        let Subquery { kind, plan, outer, number, is_deferred } = subquery;
        self.deferred.borrow_mut().extend(is_deferred.then_some(number));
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
            plan: self.wanting(is_test.then_some(Wanted::FIRST_ROWS)).lower(
                plan,
                Vec::new(),
                needed,
            ),
            outer,
            number,
            is_deferred,
        }
    }

    #[allow(clippy::too_many_arguments)]
    fn join(
        self,
        kind: JoinType,
        left: LogicalPlan,
        right: LogicalPlan,
        on: Option<Expr>,
        lateral: Vec<(usize, Expr)>,
        conjuncts: Vec<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let (left_width, right_width) = (left.width(), right.width());
        let all = left_width + right_width;
        let mut pairs = Vec::new();
        if let Some(on) = on {
            conjuncts::split(fold(on), &mut pairs);
        }
        let mut above = Vec::new();
        if kind == JoinType::Inner {
            pairs.extend(conjuncts);
        } else {
            above = conjuncts;
        }
        // Which input a condition may move to. In an outer join, a condition of ON may move only to the side
        // whose unmatched rows are dropped, and a condition of WHERE only to the other side.
        let left_takes_on = matches!(kind, JoinType::Inner | JoinType::Right | JoinType::Semi);
        let right_takes_on =
            matches!(kind, JoinType::Inner | JoinType::Left | JoinType::Semi | JoinType::Anti);
        let left_takes_where = matches!(kind, JoinType::Left | JoinType::Semi | JoinType::Anti);
        let (mut to_left, mut to_right, mut on) = (Vec::new(), Vec::new(), Vec::new());
        for mut pair in factored(pairs) {
            let constant = pair.columns().is_empty();
            if !constant && left_takes_on && conjuncts::reads_only(&pair, 0..left_width) {
                to_left.push(pair);
            } else if !constant && right_takes_on && conjuncts::reads_only(&pair, left_width..all) {
                conjuncts::shift_down(&mut pair, left_width);
                to_right.push(pair);
            } else {
                on.push(pair);
            }
        }
        let mut kept = Vec::new();
        for conjunct in above {
            if left_takes_where && conjuncts::reads_only(&conjunct, 0..left_width) {
                to_left.push(conjunct);
            } else {
                kept.push(conjunct);
            }
        }
        let mut read = needed;
        read.resize(all, false);
        for expr in on.iter().chain(&kept).chain(lateral.iter().map(|(_, value)| value)) {
            conjuncts::mark(expr, &mut read);
        }
        let mut right_read = read.split_off(left_width);
        for expr in &to_left {
            conjuncts::mark(expr, &mut read);
        }
        for expr in &to_right {
            conjuncts::mark(expr, &mut right_read);
        }
        let order = self.order.filter(|order| {
            order::keeps_left_order(kind) && order::reads_first(order.keys, left_width)
        });
        let tables = (
            join::table_of(&left, &to_left, &read),
            join::table_of(&right, &to_right, &right_read),
        );
        let left = self.wanting(order).lower(left, to_left, read);
        let right = self.wanting(None).lower(right, to_right, right_read);
        let ordered = order
            .is_some_and(|o| o.limited && !o.keys.is_empty() && order::is_given(&left, o.keys));
        let left = join::Side { plan: left, table: tables.0 };
        let right = join::Side { plan: right, table: tables.1 };
        filtered(join::join(kind, left, right, on, lateral, ordered), kept)
    }

    /// Whether a sort can be omitted. The plan then relies on the order.
    pub(super) fn is_sorted(self, plan: &PhysicalPlan, keys: &[SortKey]) -> bool {
        let is_given = order::is_given(plan, keys);
        self.needs_order.set(self.needs_order.get() || is_given);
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

/// Applies a limit and an offset, and limits the number of rows that the scan below reads.
fn first_rows(mut input: PhysicalPlan, limit: Option<Expr>, offset: Option<Expr>) -> PhysicalPlan {
    if let Some(limit) = &limit
        && !limit.is_volatile()
        && !offset.as_ref().is_some_and(Expr::is_volatile)
    {
        limit_scan(&mut input, limit, offset.as_ref());
    }
    PhysicalPlan::Limit { input: Rc::new(input), limit, offset, ties: None }
}

fn limit_scan(plan: &mut PhysicalPlan, limit: &Expr, offset: Option<&Expr>) {
    match plan {
        PhysicalPlan::Scan(scan) => {
            let scan = Rc::make_mut(scan);
            (scan.limit, scan.offset) = (Some(limit.clone()), offset.cloned());
        }
        PhysicalPlan::Project { input, .. } | PhysicalPlan::Apply { input, .. } => {
            limit_scan(Rc::make_mut(input), limit, offset);
        }
        // A left join returns at least one row for each left row.
        PhysicalPlan::NestedLoop { kind: JoinType::Left, left, .. }
        | PhysicalPlan::HashJoin { kind: JoinType::Left, left, .. } => {
            limit_scan(Rc::make_mut(left), limit, offset);
        }
        _ => {} // may return fewer rows than it reads
    }
}

fn fold_keys(keys: Vec<SortKey>) -> Vec<SortKey> {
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
