//! Renumbers the parameters that pass values of outer rows, so that they follow the client's parameters.

use std::collections::BTreeSet;
use std::rc::Rc;

use crate::bind::SLOT_BASE;
use crate::plan::{
    Aggregate, PhysicalPlan, Recheck, SortKey, Subquery, SubqueryKind, TableScan, WindowCall,
};
use shardforge_value::expr::Expr;

/// Renumbers the parameters of a plan.
pub(super) struct Renumber {
    /// Number of the client's parameters.
    pub(super) client_count: usize,
    /// The deferred subqueries of the plan. Any other one is replaced by its column, which workers can read.
    pub(super) deferred: BTreeSet<usize>,
}

impl Renumber {
    fn slot(&self, slot: &mut usize) {
        if SLOT_BASE <= *slot {
            *slot = *slot - SLOT_BASE + self.client_count;
        }
    }

    /// Renumbers an expression.
    pub(super) fn expr(&self, expr: &mut Expr) {
        if let Expr::Deferred { number, operands, .. } = expr
            && !self.deferred.contains(number)
        {
            *expr = operands.swap_remove(0);
        }
        if let Expr::Param(slot) = expr {
            self.slot(slot);
            return;
        }
        for child in expr.children_mut() {
            self.expr(child);
        }
    }

    fn exprs<'a>(&self, exprs: impl IntoIterator<Item = &'a mut Expr>) {
        for expr in exprs {
            self.expr(expr);
        }
    }

    fn keys(&self, keys: &mut [SortKey]) {
        self.exprs(keys.iter_mut().map(|key| &mut key.expr));
    }

    fn captures(&self, captures: &mut [(usize, Expr)]) {
        for (slot, value) in captures {
            self.slot(slot);
            self.expr(value);
        }
    }

    /// Renumbers a scan.
    pub(super) fn scan(&self, scan: &mut TableScan) {
        self.exprs(scan.access.exprs_mut());
        if let Some(partitions) = &mut scan.partitions {
            self.exprs(partitions.keys.exprs_mut());
            self.exprs(partitions.order.iter_mut().map(|key| &mut key.expr));
            partitions.scans.iter_mut().for_each(|part| self.scan(Rc::make_mut(part)));
        }
        self.exprs(scan.filter.iter_mut().chain(&mut scan.limit).chain(&mut scan.offset));
    }

    /// Renumbers subqueries.
    pub(super) fn subqueries(&self, subqueries: &mut Rc<[Subquery<PhysicalPlan>]>) {
        for subquery in Rc::make_mut(subqueries) {
            if let SubqueryKind::Compare { left, .. } = &mut subquery.kind {
                self.expr(left);
            }
            self.captures(&mut subquery.outer);
            subquery.slot.iter_mut().for_each(|slot| self.slot(slot));
            self.plan(&mut subquery.plan);
        }
    }

    fn input(&self, input: &mut Rc<PhysicalPlan>) {
        self.plan(Rc::make_mut(input));
    }

    fn aggregate(&self, aggregate: &mut Aggregate) {
        self.exprs(aggregate.args.iter_mut().chain(&mut aggregate.filter));
        self.keys(&mut aggregate.order_by);
    }

    fn hash_join(&self, plan: &mut PhysicalPlan) {
        let PhysicalPlan::HashJoin { left, right, left_keys, right_keys, residual, lookup, .. } =
            plan
        else {
            return; // the caller passes only hash joins
        };
        self.input(left);
        self.input(right);
        self.exprs(left_keys.iter_mut().chain(right_keys).chain(residual));
        if let Some(lookup) = lookup {
            self.scan(&mut lookup.scan);
            self.exprs(&mut lookup.keys);
        }
    }

    fn window(&self, partition: &mut [Expr], order: &mut [SortKey], calls: &mut [WindowCall]) {
        self.exprs(partition);
        self.keys(order);
        self.exprs(calls.iter_mut().flat_map(WindowCall::exprs_mut));
    }

    /// Renumbers a recheck.
    pub(super) fn recheck(&self, recheck: &mut Recheck) {
        match recheck {
            Recheck::Source { .. } => {}
            Recheck::Filter(input, condition) => {
                self.recheck(input);
                self.expr(condition);
            }
            Recheck::Project(input, exprs) => {
                self.recheck(input);
                self.exprs(exprs);
            }
            Recheck::Apply(input, subqueries) => {
                self.recheck(input);
                self.subqueries(subqueries);
            }
            Recheck::Join { sides, on, .. } => {
                sides.iter_mut().for_each(|(side, _)| self.recheck(side));
                self.exprs(on);
            }
        }
    }

    /// Renumbers a plan. The rechecks in it have their final numbers already.
    pub(super) fn plan(&self, plan: &mut PhysicalPlan) {
        match plan {
            PhysicalPlan::Values { rows, .. } => self.exprs(rows.iter_mut().flatten()),
            PhysicalPlan::Scan(scan) => self.scan(Rc::make_mut(scan)),
            PhysicalPlan::ViewScan { filter, .. } => self.exprs(filter),
            PhysicalPlan::Expand { input, calls, .. } => {
                self.input(input);
                self.exprs(calls.iter_mut().flat_map(|call| &mut call.args));
            }
            PhysicalPlan::CteScan { .. } | PhysicalPlan::Work { .. } => {}
            PhysicalPlan::Window { input, partition, order, calls } => {
                self.input(input);
                self.window(partition, order, calls);
            }
            PhysicalPlan::Filter { input, predicate } => {
                self.input(input);
                self.expr(predicate);
            }
            PhysicalPlan::Project { input, exprs } => {
                self.input(input);
                self.exprs(exprs);
            }
            PhysicalPlan::Apply { input, subqueries } => {
                self.input(input);
                self.subqueries(subqueries);
            }
            PhysicalPlan::NestedLoop { left, right, on, lateral, .. } => {
                self.input(left);
                self.input(right);
                self.exprs(on);
                self.captures(lateral);
            }
            PhysicalPlan::HashJoin { .. } => self.hash_join(plan),
            PhysicalPlan::Aggregate { input, keys, aggregates, .. } => {
                self.input(input);
                self.exprs(keys);
                aggregates.iter_mut().for_each(|aggregate| self.aggregate(aggregate));
            }
            PhysicalPlan::Sort { input, keys } => {
                self.input(input);
                self.keys(keys);
            }
            PhysicalPlan::TopK { input, keys, limit, offset } => {
                self.input(input);
                self.keys(keys);
                self.exprs(offset.iter_mut().chain([limit]));
            }
            PhysicalPlan::Limit { input, limit, offset, ties, .. } => {
                self.input(input);
                self.exprs(limit.iter_mut().chain(offset));
                self.keys(ties.as_deref_mut().unwrap_or_default());
            }
            PhysicalPlan::Lock { input, limit, offset, .. } => {
                self.input(input);
                self.exprs(limit.iter_mut().chain(offset));
            }
            PhysicalPlan::Distinct { input, on } => {
                self.input(input);
                self.exprs(on.iter_mut().flatten());
            }
            PhysicalPlan::Append { .. }
            | PhysicalPlan::Recursive { .. }
            | PhysicalPlan::Fallback { .. }
            | PhysicalPlan::SetOperation { .. }
            | PhysicalPlan::Renew { .. }
            | PhysicalPlan::Counted { .. } => {
                plan.inputs_mut().into_iter().for_each(|input| self.plan(input))
            }
        }
    }
}
