//! Entry point of the optimizer.

use std::cell::RefCell;
use std::collections::BTreeSet;

use super::Planning;
use super::conjuncts;
use super::estimate::estimate;
use super::initial;
use super::inline::inline_ctes;
use super::lower::{Lowering, LoweringState, fold};
use super::renumber::Renumber;
use crate::bind::{self, BoundRoot, BoundStatement, Names};
use crate::plan::{
    ChangeSource, ConflictPlan, ConflictUpdatePlan, DeletePlan, InsertPlan, LogicalPlan, MergePlan,
    ModifySource, Plan, PlanRoot, RowOutput, ScanSource, TableScan, UpdatePlan,
};
use shardforge_base::border::PanicSite;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_parser::ast::Statement;
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// Binds and optimizes a query, INSERT, UPDATE or DELETE.
///
/// # Errors
///
/// Those of [`bind::bind`].
pub fn plan(
    statement: &Statement,
    hints: &[Option<DataType>],
    names: &dyn Names,
) -> Result<Plan, SqlError> {
    budget::bounded(|| Ok(optimize(bind::bind(statement, hints, names)?, &Planning::default())))
}

/// Converts a bound statement into a plan that the executor can run.
pub fn optimize(mut bound: BoundStatement, planning: &Planning<'_>) -> Plan {
    PanicSite::Optimizer.pass();

    // A custom plan has the values of the parameters as constants.
    if !planning.values.is_empty() {
        super::parameters::substitute(&mut bound, planning.values);
    }
    let BoundStatement {
        mut root,
        fields,
        parameters,
        slot_types,
        mut ctes,
        changes,
        detached,
        lock,
    } = bound;

    // CTEs are inlined only in a query that changes no rows.
    if let (BoundRoot::Query(query), []) = (&mut root, changes.as_slice())
        && detached.is_empty()
    {
        inline_ctes(query, &mut ctes, planning);
    }

    // Lower the CTEs first, because their scans need the estimated rows.
    let shared = &LoweringState {
        detached: detached.iter().map(|subquery| subquery.number).collect(),
        cte_count: ctes.len(),
        ..LoweringState::default()
    };
    let slots = &RefCell::new(slot_types);
    let lowering = Lowering { parameters: &parameters, slots, order: None, planning, shared };
    let note_rows = |cte: &_| shared.cte_rows.borrow_mut().push(estimate(cte).rows);
    let ctes = ctes.into_iter().map(|cte| lowering.whole(cte)).inspect(note_rows).collect();
    let lower = |root| lower_root(lowering, root);

    let root = lower(root);
    let changes = changes.into_iter().map(|(number, root)| (number, lower(root))).collect();
    let detached = (!detached.is_empty())
        .then(|| detached.into_iter().map(|subquery| lowering.subquery(subquery)).collect());

    // Decide whether executions need a custom plan for the values of their parameters.
    let parameter_slots = parameters.len() + slots.borrow().len();
    let disabled = planning.disabled;
    let needs_values = planning.values.is_empty()
        && !parameters.is_empty()
        && !disabled.custom_plan
        && (shared.needs_values.get() || disabled.generic_plan);
    let mut plan = Plan {
        root,
        fields,
        parameters,
        parameter_slots,
        ctes,
        changes,
        detached,
        lock,
        needs_order: shared.needs_order.get(),
        needs_values,
        actual: Vec::new(),
    };

    // Number the planner's own parameters after those of the client.
    if !slots.borrow().is_empty() {
        renumber(&mut plan, shared.deferred.take());
    }
    plan.ctes.extend(shared.added_ctes.take());
    plan
}

fn lower_root(lowering: Lowering<'_>, root: BoundRoot) -> PlanRoot {
    match root {
        BoundRoot::Merge(join, actions, returning) => {
            PlanRoot::Merge(MergePlan { source: lowering.joined_rows(join), actions, returning })
        }
        BoundRoot::Query(plan) => PlanRoot::Query(lowering.whole(plan)),
        BoundRoot::Insert { table, source, conflict, returning } => {
            let source = lowering.whole(source);
            let conflict = conflict.map(|conflict| on_conflict(lowering, conflict));
            PlanRoot::Insert(InsertPlan { table, source, conflict, returning })
        }
        BoundRoot::Update { source, assignments, returning } => {
            let source = change(lowering, source, &assignments, returning.as_deref());
            let assignments = folded(assignments);
            PlanRoot::Update(UpdatePlan { source, assignments, returning })
        }
        BoundRoot::Delete { source, returning } => PlanRoot::Delete(DeletePlan {
            source: change(lowering, source, &[], returning.as_deref()),
            returning,
        }),
    }
}

fn folded(assignments: Vec<(usize, Expr)>) -> Vec<(usize, Expr)> {
    assignments.into_iter().map(|(at, value)| (at, fold(value))).collect()
}

fn on_conflict(lowering: Lowering<'_>, conflict: bind::BoundConflict) -> ConflictPlan {
    let bind::BoundConflict { indexes, takes_all, update } = conflict;
    let update = update.map(|update| {
        let bind::BoundConflictUpdate { views, subqueries, assignments, filter } = update;
        let subqueries = subqueries.into_iter().map(|subquery| lowering.subquery(subquery));
        ConflictUpdatePlan {
            views,
            subqueries: subqueries.collect(),
            assignments: folded(assignments),
            filter: filter.map(fold),
        }
    });
    ConflictPlan { indexes, takes_all, update }
}

/// Plans how UPDATE or DELETE finds its rows. `assignments` and `returning` only decide which columns a scan reads.
fn change(
    lowering: Lowering<'_>,
    source: bind::BoundChange,
    assignments: &[(usize, Expr)],
    returning: Option<&RowOutput>,
) -> ChangeSource {
    match source {
        bind::BoundChange::Scan(mut source) => {
            let needed = read_columns(lowering, &mut source, assignments, returning);
            let mut source = modify(lowering, source);
            if let Some(needed) = needed {
                source.scan.needed = needed;
            }
            ChangeSource::Scan(source)
        }
        bind::BoundChange::Join(join) => ChangeSource::Join(lowering.joined_rows(join)),
    }
}

/// Returns which columns a change reads, if it may leave the large values of the others where they are.
fn read_columns(
    lowering: Lowering<'_>,
    source: &mut bind::BoundModify,
    assignments: &[(usize, Expr)],
    returning: Option<&RowOutput>,
) -> Option<Vec<bool>> {
    // The whole row is needed if its primary key changes, or if triggers, policies or the like may read any column.
    let table = &*source.table;
    let moves = table
        .primary()
        .into_iter()
        .flat_map(|key| key.ordinals(table))
        .any(|at| assignments.iter().any(|(assigned_column, _)| *assigned_column == at));
    let reads_any = !table.triggers.is_empty()
        || returning.is_some_and(|output| !output.checks.is_empty() || output.versions.is_some())
        || table.partitioning.is_some()
        || table.parent.is_some()
        || table.is_family()
        || table.columns.iter().any(|column| column.is_computed())
        || (lowering.planning.hides_rows)(table);
    if moves || reads_any || !table.columns.iter().any(|column| column.ty.may_be_large()) {
        return None;
    }

    // Read the small columns, and those with a constraint, a rule of their type or an index.
    let constrained = BTreeSet::from_iter(
        table
            .checks
            .iter()
            .flat_map(|check| &check.columns)
            .chain(table.foreign_keys.iter().flat_map(|foreign_key| &foreign_key.columns)),
    );
    let mut needed = Vec::from_iter(table.columns.iter().map(|column| {
        !column.ty.may_be_large()
            || column.rules != Default::default()
            || column.ty.has_field_rules()
            || constrained.contains(&column.id)
    }));
    table.indexes.iter().flat_map(|index| index.ordinals(table)).for_each(|at| needed[at] = true);

    // Add the columns that the expressions of the statement read.
    let operands = source
        .subqueries
        .iter_mut()
        .flat_map(|subquery| subquery.operands())
        .map(|operand| &*operand);
    assignments
        .iter()
        .map(|(_, value)| value)
        .chain(returning.iter().flat_map(|output| output.values.iter().flatten()))
        .chain(&source.filter)
        .chain(operands)
        .for_each(|expr| conjuncts::mark(expr, &mut needed));
    Some(needed)
}

/// Selects the access to the rows that a statement changes.
fn modify(lowering: Lowering<'_>, source: bind::BoundModify) -> ModifySource {
    let bind::BoundModify { table, alias, mut subqueries, filter } = source;
    let width = table.columns.len();
    let mut all = Vec::new();
    if let Some(filter) = filter {
        conjuncts::split(fold(filter), &mut all);
    }
    let rows =
        LogicalPlan::Scan { source: ScanSource::Table(table.clone()), row_ids: false, alias: None };
    initial::hoist_values(lowering, &rows, &mut subqueries, &mut all);
    let (below, above): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|conjunct| conjuncts::reads_only(conjunct, 0..width));
    let condition = conjuncts::join(below.clone());
    // The whole row and all its index entries are written again.
    let needed = vec![true; width + 1]; // the scan must find the versions, as for row ids

    let plain = super::scan::scan(table, below.clone(), needed, lowering);
    let keyed = initial::scan_by_subquery(lowering, &plain, &mut subqueries, [&below, &above]);
    let scan = TableScan { alias, row_ids: false, ..keyed.unwrap_or(plain) };
    let subqueries = subqueries.into_iter().map(|subquery| lowering.subquery(subquery)).collect();
    ModifySource { scan, condition, subqueries, filter: conjuncts::join(above) }
}

fn renumber(plan: &mut Plan, deferred: BTreeSet<usize>) {
    let renumber = Renumber { client_count: plan.parameters.len(), deferred };

    // Renumber the CTEs and the detached subqueries.
    plan.ctes.iter_mut().for_each(|cte| renumber.plan(cte));
    plan.detached.iter_mut().for_each(|all| renumber.subqueries(all));
    let assignments = |assignments: &mut Vec<(usize, Expr)>| {
        assignments.iter_mut().for_each(|(_, value)| renumber.expr(value));
    };
    let modify = |source: &mut ChangeSource| match source {
        ChangeSource::Join(source) => renumber.plan(&mut source.plan),
        ChangeSource::Scan(source) => {
            renumber.scan(&mut source.scan);
            source.condition.iter_mut().for_each(|condition| renumber.expr(condition));
            renumber.subqueries(&mut source.subqueries);
            source.filter.iter_mut().for_each(|filter| renumber.expr(filter));
        }
    };

    // Renumber the changes in WITH, and the main statement.
    for root in plan.changes.iter_mut().map(|(_, root)| root).chain([&mut plan.root]) {
        match root {
            PlanRoot::Merge(merge) => renumber.plan(&mut merge.source.plan),
            PlanRoot::Query(query) => renumber.plan(query),
            PlanRoot::Insert(insert) => {
                renumber.plan(&mut insert.source);
                if let Some(update) = insert.conflict.as_mut().and_then(|on| on.update.as_mut()) {
                    renumber.subqueries(&mut update.subqueries);
                    update.filter.iter_mut().for_each(|filter| renumber.expr(filter));
                    assignments(&mut update.assignments);
                }
            }
            PlanRoot::Update(update) => {
                modify(&mut update.source);
                assignments(&mut update.assignments);
            }
            PlanRoot::Delete(delete) => modify(&mut delete.source),
        }
    }
}
