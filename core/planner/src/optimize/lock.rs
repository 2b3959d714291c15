//! Plans the row locks of a query, and the recheck of a row that has changed before it was locked.

use std::rc::Rc;

use super::conjuncts;
use super::lower::{Lowering, fold};
use super::renumber::Renumber;
use crate::bind::BoundJoin;
use crate::plan::{
    JoinSource, LogicalPlan, PhysicalPlan, Recheck, RowLockTarget, Subquery, SubqueryKind,
};
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;

/// What a recheck needs of a column of an operator.
#[derive(Clone, Copy, Default)]
struct ColumnUse {
    /// Whether an expression above reads it.
    is_read: bool,
    /// Its position in the row from which the candidate takes its values.
    place: Option<usize>,
    /// The position of the locked table whose row id it is.
    table: Option<usize>,
}

/// Builds a [`Recheck`].
struct RecheckPlanner<'a> {
    lowering: Lowering<'a>,
    /// Whether only one table is locked. Its row has changed then, so the candidate need not have its values.
    is_single: bool,
    /// For a query, its number of columns, and the places whose values follow them in the candidate.
    appended: Option<(usize, Vec<usize>)>,
}

impl Lowering<'_> {
    /// Lowers the locks of a query, with its LIMIT and OFFSET. The conditions apply before a row is locked.
    pub(super) fn locked(
        self,
        mut input: LogicalPlan,
        mut tables: Vec<RowLockTarget>,
        conjuncts: Vec<Expr>,
        [limit, offset]: [Option<Expr>; 2],
        mut needed: Vec<bool>,
    ) -> PhysicalPlan {
        // As in PostgreSQL, the rows of partitions are locked after those of the other tables of a join.
        tables.sort_by_key(|target| target.table.has_parts());
        let width = needed.len();
        tables.iter().for_each(|table| needed[table.column] = true);
        let appended = Some((width, Vec::new()));
        let mut planner = RecheckPlanner { lowering: self, is_single: tables.len() == 1, appended };
        let read = conjuncts::marked(&conjuncts, needed.clone());
        let recheck = planner.finished(|planner| {
            let recheck = planner.select_list(&mut input, &tables, &read)?;
            Some(conjuncts.iter().cloned().fold(recheck, filtered))
        });

        needed.resize(input.width(), true);
        let has_appended = width < needed.len();
        let input = Rc::new(self.lower(input, conjuncts, needed));
        let locked = PhysicalPlan::Lock { input, tables, recheck, limit, offset };
        match has_appended {
            true => PhysicalPlan::Project {
                input: Rc::new(locked),
                exprs: (0..width).map(Expr::Column).collect(),
            },
            false => locked,
        }
    }

    /// Lowers the join that finds the rows of UPDATE, DELETE or MERGE.
    pub(super) fn joined_rows(self, join: BoundJoin) -> JoinSource {
        let BoundJoin { table, mut plan, first } = join;
        let id = first + table.columns.len();
        let column =
            |at| ColumnUse { is_read: true, place: Some(at), table: (at == id).then_some(0) };
        let columns = (0..plan.width()).map(column).collect();
        let mut planner = RecheckPlanner { lowering: self, is_single: true, appended: None };
        let recheck = planner.finished(|planner| planner.operator(&mut plan, columns));
        JoinSource { table, plan: self.whole(plan), first, recheck }
    }
}

impl RecheckPlanner<'_> {
    /// Returns the result of `build` with the final numbers of its parameters. Its subqueries are copies of those of the
    /// statement, and may be deferred although these are not.
    fn finished(
        &mut self,
        build: impl FnOnce(&mut Self) -> Option<Recheck>,
    ) -> Option<Rc<Recheck>> {
        let shared = self.lowering.shared;
        let others = shared.deferred.replace(shared.detached.clone());
        let recheck = build(self);
        let deferred = shared.deferred.replace(others);
        let mut recheck = recheck?;
        Renumber { client_count: self.lowering.parameters.len(), deferred }.recheck(&mut recheck);
        Some(Rc::new(recheck))
    }

    /// Plans the recheck of a sorted select list, and appends the values to it that the recheck needs.
    fn select_list(
        &mut self,
        plan: &mut LogicalPlan,
        tables: &[RowLockTarget],
        read: &[bool],
    ) -> Option<Recheck> {
        let (input, exprs) = match plan {
            LogicalPlan::Sort { input, .. } => return self.select_list(input, tables, read),
            LogicalPlan::Project { input, exprs } => (input, exprs),
            _ => return None, // the binder puts nothing else below a lock
        };
        let mut columns = vec![ColumnUse::default(); exprs.len()];
        columns.iter_mut().zip(read).for_each(|(column, is_read)| column.is_read = *is_read);
        tables.iter().enumerate().for_each(|(at, table)| columns[table.column].table = Some(at));
        let (mut below, computed) = below_projection(input.width(), exprs, &columns);
        below.iter_mut().enumerate().for_each(|(at, column)| column.place = Some(at));
        let recheck = Recheck::Project(Box::new(self.operator(input, below)?), computed);
        exprs
            .extend(self.appended.iter().flat_map(|(_, places)| places).copied().map(Expr::Column));
        Some(recheck)
    }

    /// Plans the recheck of an operator. Returns `None` if the candidate lacks a value that it needs.
    fn operator(&mut self, plan: &mut LogicalPlan, mut columns: Vec<ColumnUse>) -> Option<Recheck> {
        budget::steps(1 + columns.len() / 64);
        let table = columns.iter().find_map(|column| column.table);
        let is_barrier = plan.is_barrier();
        match plan {
            _ if table.is_none() => self.source(&columns, None),
            LogicalPlan::Scan { .. } => self.source(&columns, table),
            LogicalPlan::Limit { input, .. } if is_barrier => self.operator(input, columns),
            LogicalPlan::Sort { input, .. } => self.operator(input, columns),
            // The row of a cursor stays its row.
            LogicalPlan::Filter { input, predicate }
                if calls(predicate, FunctionId::CURRENT_OF) =>
            {
                self.operator(input, columns)
            }
            LogicalPlan::Filter { input, predicate } => {
                mark(predicate, &mut columns);
                Some(filtered(self.operator(input, columns)?, predicate.clone()))
            }
            LogicalPlan::Project { input, exprs } => {
                let (below, computed) = below_projection(input.width(), exprs, &columns);
                Some(Recheck::Project(Box::new(self.operator(input, below)?), computed))
            }
            LogicalPlan::Apply { input, subqueries } => {
                subqueries
                    .iter_mut()
                    .flat_map(Subquery::operands)
                    .for_each(|operand| mark(operand, &mut columns));
                columns.truncate(input.width());
                let input = Box::new(self.operator(input, columns)?);
                Some(Recheck::Apply(
                    input,
                    subqueries.iter_mut().map(|subquery| self.subquery(subquery)).collect(),
                ))
            }
            LogicalPlan::Join { kind, left, right, on, .. } => {
                on.iter().for_each(|on| mark(on, &mut columns));
                let widths = [left.width(), right.width()];
                let others = columns.split_off(widths[0]);
                let sides = [
                    (self.operator(left, columns)?, widths[0]),
                    (self.operator(right, others)?, widths[1]),
                ];
                Some(Recheck::Join {
                    kind: *kind,
                    sides: Box::new(sides),
                    on: on.clone().map(without_addresses),
                })
            }
            _ => None, // no other operator passes on the id of a locked row
        }
    }

    /// Plans an input whose values come from the candidate.
    fn source(&mut self, columns: &[ColumnUse], table: Option<usize>) -> Option<Recheck> {
        let is_replaced = table.is_some() && self.is_single;
        let mut places = vec![None; columns.len()];
        for (place, column) in
            places.iter_mut().zip(columns).filter(|(_, column)| column.is_read && !is_replaced)
        {
            *place = Some(match &mut self.appended {
                Some((width, appended)) => {
                    appended.push(column.place?);
                    *width + appended.len() - 1
                }
                None => column.place?,
            });
        }
        Some(Recheck::Source { places, table })
    }

    /// Lowers a copy of a subquery. One with effects that runs only once becomes a common table expression of both.
    fn subquery(&self, subquery: &mut Subquery<LogicalPlan>) -> Subquery<PhysicalPlan> {
        let lowering = self.lowering.wanting(None);
        let plan = &mut subquery.plan;
        let reads_work = plan.nodes().any(|node| matches!(node, LogicalPlan::Work { .. }));
        if subquery.outer.is_empty() && !reads_work && !plan.is_repeatable() {
            let shared = lowering.shared;
            let width = plan.width();
            let mut lowered = lowering.whole(std::mem::replace(plan, LogicalPlan::one_row()));
            let deferred = shared.deferred.borrow().clone();
            Renumber { client_count: lowering.parameters.len(), deferred }.plan(&mut lowered);
            let mut added = shared.added_ctes.borrow_mut();
            *plan = LogicalPlan::Cte { number: shared.cte_count + added.len(), width };
            added.push(lowered);
        }
        let mut copy = subquery.clone();
        if let SubqueryKind::Compare { left, .. } = &mut copy.kind {
            *left = without_addresses(left.clone());
        }
        lowering.subquery(copy)
    }
}

/// Returns the uses of the input columns of a projection, and its expressions. Those that are not read become NULL.
fn below_projection(
    width: usize,
    exprs: &[Expr],
    columns: &[ColumnUse],
) -> (Vec<ColumnUse>, Vec<Expr>) {
    let mut below = vec![ColumnUse::default(); width];
    let computed = exprs.iter().zip(columns).map(|(expr, column)| {
        if let Expr::Column(at) = expr {
            let input = &mut below[*at];
            (input.place, input.table) =
                (input.place.or(column.place), input.table.or(column.table));
        }
        if !column.is_read {
            return Expr::constant(Datum::Null);
        }
        mark(expr, &mut below);
        fold(expr.clone())
    });
    let computed = computed.collect();
    (below, computed)
}

fn mark(expr: &Expr, columns: &mut [ColumnUse]) {
    expr.columns().into_iter().for_each(|at| columns[at].is_read = true);
}

fn filtered(input: Recheck, condition: Expr) -> Recheck {
    Recheck::Filter(Box::new(input), without_addresses(condition))
}

fn calls(expr: &Expr, wanted: FunctionId) -> bool {
    conjuncts::contains(
        expr,
        |part| matches!(part, Expr::Call { function, .. } if *function == wanted),
    )
}

/// Replaces `ctid` by NULL in a condition. As in PostgreSQL, the new version of a row has none of the known addresses.
fn without_addresses(condition: Expr) -> Expr {
    let mut condition = fold(condition);
    let mut open = vec![&mut condition];
    while let Some(part) = open.pop() {
        match part {
            Expr::Call { function: FunctionId::ROW_ADDRESS, ty, .. } => {
                *part = Expr::Const(Datum::Null, ty.clone())
            }
            _ => open.extend(part.children_mut()),
        }
    }
    condition
}
