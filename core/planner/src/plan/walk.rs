//! Traversal of plans.

use std::ops::Deref;
use std::rc::Rc;

use super::SetCall;
use super::{Aggregate, LogicalPlan, PhysicalPlan, ScanMethod, Subquery, SubqueryKind, WindowCall};
use shardforge_base::budget;
use shardforge_value::expr::Expr;

macro_rules! logical_inputs {
    ($plan:expr, $iter:ident, $unbox:ident) => {
        match $plan {
            Self::Values { .. } | Self::Scan { .. } | Self::Cte { .. } | Self::Work { .. } => {
                Vec::new()
            }
            Self::Lock { input, .. }
            | Self::Expand { input, .. }
            | Self::Filter { input, .. }
            | Self::Project { input, .. }
            | Self::Aggregate { input, .. }
            | Self::Window { input, .. }
            | Self::Sort { input, .. }
            | Self::Limit { input, .. }
            | Self::Distinct { input, .. }
            | Self::Renew { input, .. } => vec![input],
            Self::Apply { input, subqueries } => {
                let plans = subqueries.$iter().map(|Subquery { plan, .. }| plan);
                [input.$unbox()].into_iter().chain(plans).collect()
            }
            Self::Join { left, right, .. }
            | Self::SetOperation { left, right, .. }
            | Self::Recursive { first: left, step: right, .. } => vec![left, right],
            Self::Append { inputs } => inputs.$iter().collect(),
        }
    };
}

macro_rules! physical_inputs {
    ($plan:expr, $iter:ident, $unshare:path) => {
        match $plan {
            Self::Values { .. }
            | Self::Scan { .. }
            | Self::ViewScan { .. }
            | Self::CteScan { .. }
            | Self::Work { .. } => Vec::new(),
            Self::Lock { input, .. }
            | Self::Expand { input, .. }
            | Self::Filter { input, .. }
            | Self::Project { input, .. }
            | Self::Aggregate { input, .. }
            | Self::Window { input, .. }
            | Self::Sort { input, .. }
            | Self::Limit { input, .. }
            | Self::Distinct { input, .. }
            | Self::Renew { input, .. }
            | Self::TopK { input, .. }
            | Self::Counted { input, .. } => vec![$unshare(input)],
            Self::Apply { input, subqueries } => {
                let plans = $unshare(subqueries).$iter().map(|Subquery { plan, .. }| plan);
                [$unshare(input)].into_iter().chain(plans).collect()
            }
            Self::NestedLoop { left, right, .. }
            | Self::HashJoin { left, right, .. }
            | Self::SetOperation { left, right, .. }
            | Self::Fallback { left, right, .. }
            | Self::Recursive { first: left, step: right, .. } => {
                vec![$unshare(left), $unshare(right)]
            }
            Self::Append { inputs } => inputs.$iter().collect(),
        }
    };
}

impl LogicalPlan {
    /// Returns the inputs and subqueries.
    pub fn inputs(&self) -> Vec<&Self> {
        budget::step();
        logical_inputs!(self, iter, as_ref)
    }

    /// Like [`Self::inputs`].
    pub fn inputs_mut(&mut self) -> Vec<&mut Self> {
        budget::step();
        logical_inputs!(self, iter_mut, as_mut)
    }

    /// Returns this node and all nodes below it.
    pub fn nodes(&self) -> impl Iterator<Item = &Self> {
        let mut open = vec![self];
        std::iter::from_fn(move || open.pop().inspect(|node| open.extend(node.inputs())))
    }

    /// Whether an expression of this node or one below it passes a test. The plan does not change.
    pub fn has_expr(&mut self, test: impl Fn(&Expr) -> bool) -> bool {
        let mut open = vec![self];
        while let Some(node) = open.pop() {
            if node.exprs_mut().into_iter().any(|expr| test(expr)) {
                return true;
            }
            open.extend(node.inputs_mut());
        }
        false
    }

    /// Whether a second run with the same parameters may be omitted, or has the same rows. The plan does not change.
    pub(crate) fn is_repeatable(&mut self) -> bool {
        let has_effect = |node: &Self| match node {
            Self::Expand { calls, .. } => calls.iter().any(SetCall::is_volatile),
            _ => matches!(node, Self::Lock { .. } | Self::Renew { .. } | Self::Work { .. }),
        };
        !self.nodes().any(has_effect) && !self.has_expr(Expr::is_volatile)
    }

    /// Returns the expressions of this node.
    pub(crate) fn exprs_mut(&mut self) -> Vec<&mut Expr> {
        match self {
            Self::Values { rows, .. } => rows.iter_mut().flatten().collect(),
            Self::Expand { calls, .. } => {
                calls.iter_mut().flat_map(|call| &mut call.args).collect()
            }
            Self::Filter { predicate, .. } => vec![predicate],
            Self::Project { exprs, .. } => exprs.iter_mut().collect(),
            Self::Apply { subqueries, .. } => {
                subqueries.iter_mut().flat_map(Subquery::operands).collect()
            }
            Self::Join { on, lateral, .. } => {
                on.iter_mut().chain(lateral.iter_mut().map(|(_, value)| value)).collect()
            }
            Self::Aggregate { keys, aggregates, .. } => keys
                .iter_mut()
                .chain(aggregates.iter_mut().flat_map(Aggregate::exprs_mut))
                .collect(),
            Self::Window { partition, order, calls, .. } => partition
                .iter_mut()
                .chain(order.iter_mut().map(|key| &mut key.expr))
                .chain(calls.iter_mut().flat_map(WindowCall::exprs_mut))
                .collect(),
            Self::Sort { keys, .. } => keys.iter_mut().map(|key| &mut key.expr).collect(),
            Self::Limit { limit, offset, ties, .. } => limit
                .iter_mut()
                .chain(offset)
                .chain(ties.iter_mut().flatten().map(|key| &mut key.expr))
                .collect(),
            Self::Distinct { on, .. } => on.iter_mut().flatten().collect(),
            Self::Scan { .. }
            | Self::Lock { .. }
            | Self::Cte { .. }
            | Self::Append { .. }
            | Self::SetOperation { .. }
            | Self::Recursive { .. }
            | Self::Work { .. }
            | Self::Renew { .. } => Vec::new(),
        }
    }
}

impl<P> Subquery<P> {
    /// Returns the expressions that are evaluated on the outer row.
    pub fn operands(&mut self) -> impl Iterator<Item = &mut Expr> {
        let left = match &mut self.kind {
            SubqueryKind::Compare { left, .. } => Some(left),
            _ => None,
        };
        self.outer.iter_mut().map(|(_, value)| value).chain(left)
    }
}

impl PhysicalPlan {
    /// Returns the inputs and subqueries.
    pub fn inputs(&self) -> Vec<&Self> {
        budget::step();
        physical_inputs!(self, iter, Rc::deref)
    }

    /// Like [`Self::inputs`].
    pub fn inputs_mut(&mut self) -> Vec<&mut Self> {
        budget::step();
        physical_inputs!(self, iter_mut, Rc::make_mut)
    }

    /// Whether the plan is expected to read column blocks. Each operator of a long chain asks this, so only its first nodes count.
    pub fn reads_blocks(&self) -> bool {
        const NODES_MAX: usize = 64;
        let mut open = vec![self];
        for _ in 0..NODES_MAX {
            let Some(node) = open.pop() else { break };
            match node {
                Self::Scan(scan) if scan.method == ScanMethod::Blocks => return true,
                Self::HashJoin { left, lookup: Some(_), .. } | Self::Fallback { left, .. } => {
                    open.push(left)
                }
                _ => open.extend(node.inputs()),
            }
        }
        false
    }
}
