//! Collects neighbouring joins into one graph of relations and conditions, whose order is then chosen by cost.
//!
//! All columns of the relations are numbered from left to right. The right side of a left, semi or anti join is one
//! relation. It is joined alone, to a side that has all relations that its ON clause reads.

use std::ops::Range;

use super::equivalence::derived;
use super::factor::{factored, restriction_of};
use super::lower::fold;
use super::{conjuncts, order};
use crate::plan::{JoinType, LogicalPlan};
use shardforge_value::expr::Expr;

/// Further joins stay inside a relation, where they form a graph of their own.
const JOINS_MAX: usize = 23;

/// A set of relations, one bit for each.
pub(super) type RelationSet = u32;

pub(super) struct GraphRelation<'a> {
    pub(super) plan: &'a LogicalPlan,
    pub(super) columns: Range<usize>,
    pub(super) kind: JoinType,
    /// Conditions that its own plan checks.
    pub(super) filters: Vec<Expr>,
    /// The rest of its ON clause, unless the join is an inner one, and the relations that must precede it.
    pub(super) on: Vec<Expr>,
    pub(super) after: RelationSet,
}

#[derive(Default)]
pub(super) struct JoinGraph<'a> {
    pub(super) relations: Vec<GraphRelation<'a>>,
    /// Conditions on joined rows, each with the relations that it needs.
    pub(super) conditions: Vec<(RelationSet, Expr)>,
    /// The columns of the result.
    pub(super) output: Vec<usize>,
    joins: usize,
}

/// Whether a plan is an inner, left, semi or anti join that is not lateral. Filters and plain projections may be above it.
fn is_join(mut plan: &LogicalPlan) -> bool {
    loop {
        plan = match plan {
            LogicalPlan::Join { kind, lateral, .. } => {
                return lateral.is_empty() && order::keeps_left_order(*kind);
            }
            LogicalPlan::Filter { input, predicate } if !predicate.is_volatile() => input,
            LogicalPlan::Project { input, exprs }
                if exprs.iter().all(|expr| matches!(expr, Expr::Column(_))) =>
            {
                input
            }
            _ => return false,
        };
    }
}

/// Splits a condition into its ANDed parts, over the graph's columns. `columns` has the graph's number of each input column.
fn numbered(condition: Option<&Expr>, columns: &[usize]) -> Vec<Expr> {
    let mut parts = Vec::new();
    if let Some(condition) = condition {
        conjuncts::split(
            conjuncts::renamed(fold(condition.clone()), &|at| columns[at]),
            &mut parts,
        );
    }
    factored(parts)
}

impl<'a> JoinGraph<'a> {
    /// Returns the graph of a join and the conditions above it.
    pub(super) fn new(plan: &'a LogicalPlan, above: &[Expr]) -> Option<Self> {
        if !is_join(plan) {
            return None;
        }
        let mut graph = Self::default();
        let mut conditions = Vec::new();
        graph.output = graph.add(plan, &mut conditions);
        conditions.extend(above.iter().flat_map(|part| numbered(Some(part), &graph.output)));
        // A condition on the right side of an outer join holds only after that join.
        let outer: RelationSet = (0..)
            .zip(&graph.relations)
            .map(|(at, relation)| u32::from(relation.kind != JoinType::Inner) << at)
            .sum();

        // Derive further conditions from the comparisons of inner relations, also for the other joins' ON clauses.
        let is_inner = |part: &&Expr| graph.set_of(part) & outer == 0;
        let mut known: Vec<Expr> = conditions
            .iter()
            .filter(|part| matches!(part, Expr::Compare { .. }))
            .filter(is_inner)
            .cloned()
            .collect();
        let added = derived(&known, &[]);
        known.extend(added.iter().cloned());
        conditions.extend(added);
        for relation in
            graph.relations.iter_mut().filter(|relation| relation.kind != JoinType::Inner)
        {
            relation.filters.extend(
                derived(&relation.on, &known)
                    .into_iter()
                    .filter(|part| conjuncts::reads_only(part, relation.columns.clone())),
            );
        }

        // A condition on one inner relation becomes its filter. Any other stays a condition of the joins,
        // and adds weaker filters to its inner relations where possible.
        for condition in conditions {
            let set = Some(graph.set_of(&condition))
                .filter(|set| *set != 0 && !condition.is_volatile())
                .unwrap_or(graph.all());
            let mut inner =
                graph.relations.iter_mut().enumerate().filter(|(at, relation)| {
                    set >> at & 1 == 1 && relation.kind == JoinType::Inner
                });
            if set.is_power_of_two()
                && let Some((_, only)) = inner.next()
            {
                only.filters.push(condition);
                continue;
            }
            inner.for_each(|(_, relation)| {
                relation.filters.extend(restriction_of(&condition, &relation.columns))
            });
            graph.conditions.push((set, condition));
        }
        Some(graph)
    }

    pub(super) fn all(&self) -> RelationSet {
        (1 << self.relations.len()) - 1
    }

    /// Returns the relations that an expression reads.
    pub(super) fn set_of(&self, expr: &Expr) -> RelationSet {
        expr.columns().into_iter().fold(0, |set, column| {
            set | 1 << self.relations.partition_point(|relation| relation.columns.end <= column)
        })
    }

    /// Whether the written order joins a relation before all those with which it shares a condition.
    /// After the shift by `at`, a set is 1 exactly if its condition reads this relation and no later one.
    pub(super) fn has_needless_product(&self) -> bool {
        (1..self.relations.len()).filter(|at| self.relations[*at].kind == JoinType::Inner).any(
            |at| {
                self.conditions
                    .iter()
                    .map(|(set, _)| set >> at)
                    .filter(|set| set & 1 == 1)
                    .min()
                    .is_some_and(|set| set != 1)
            },
        )
    }

    fn add_relation(&mut self, plan: &'a LogicalPlan, kind: JoinType) -> Vec<usize> {
        let start = self.relations.last().map_or(0, |last| last.columns.end);
        let columns = start..start + plan.width();
        self.relations.push(GraphRelation {
            plan,
            columns: columns.clone(),
            kind,
            filters: Vec::new(),
            on: Vec::new(),
            after: 0,
        });
        columns.collect()
    }

    /// Adds a plan and returns the numbers of its columns.
    fn add(&mut self, plan: &'a LogicalPlan, conditions: &mut Vec<Expr>) -> Vec<usize> {
        match (self.joins < JOINS_MAX && is_join(plan)).then_some(plan) {
            Some(LogicalPlan::Filter { input, predicate }) => {
                let columns = self.add(input, conditions);
                conditions.extend(numbered(Some(predicate), &columns));
                columns
            }
            Some(LogicalPlan::Project { input, exprs }) => {
                let columns = self.add(input, conditions);
                exprs.iter().flat_map(Expr::columns).map(|at| columns[at]).collect()
            }
            Some(LogicalPlan::Join { kind, left, right, on, .. }) => {
                self.joins += 1;
                let first = self.relations.len();
                let mut columns = self.add(left, conditions);
                if *kind == JoinType::Inner {
                    columns.extend(self.add(right, conditions));
                    conditions.extend(numbered(on.as_ref(), &columns));
                    return columns;
                }
                // The right side of any other join is one relation. The parts of ON that read only it become its filters.
                let at = self.relations.len();
                columns.extend(self.add_relation(right, *kind));
                let (filters, on): (_, Vec<_>) = numbered(on.as_ref(), &columns)
                    .into_iter()
                    .partition(|part| self.set_of(part) == 1 << at);
                // It must be joined after the relations that ON reads, or else after the first one of the left side.
                let read = on.iter().fold(0, |set, part| set | self.set_of(part)) & !(1 << at);
                let relation = &mut self.relations[at];
                (relation.filters, relation.on, relation.after) =
                    (filters, on, if read == 0 { 1 << first } else { read });
                columns.truncate(plan.width());
                columns
            }
            _ => self.add_relation(plan, JoinType::Inner),
        }
    }
}
