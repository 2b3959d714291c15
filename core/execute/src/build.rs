//! Creates the operators of a plan.

use std::rc::Rc;

use crate::columnar::distinct::distinct_rows;
use crate::columnar::distribute::block_scan;
use crate::columnar::group::{Grouping, group_rows};
use crate::columnar::hash_join::hash_join;
use crate::columnar::pipeline::{Pipeline, column_exprs};
use crate::columnar::set::set_operation;
use crate::columnar::sort::sort_rows;
use crate::counted::counted;
use crate::cte::CteOp;
use crate::expand::ExpandOp;
use crate::join::lateral::LateralOp;
use crate::join::lookup::LookupJoinOp;
use crate::join::merge::MergeJoinOp;
use crate::join::nested_loop::nested_loop;
use crate::join::pairs::{JoinInputs, Shape};
use crate::limit::{LimitOp, first_groups, limits, sliced};
use crate::lock::{LockOp, RowCount};
use crate::operator::resumed;
use crate::operator::{BoxOperator, appended, first_rows, postponed};
use crate::paced::one_by_one;
use crate::project::{projection, selection};
use crate::recursive::{RecursiveOp, RenewOp, WorkOp};
use crate::run::{PlanState, bytes_of};
use crate::source::{ScanOp, ValuesOp};
use crate::subquery::ApplyOp;
use crate::system_view::{KeyPassing, view_scan};
use crate::window::WindowOp;
use shardforge_base::error::SqlError;
use shardforge_kv::txn::types::RowLockMode;
use shardforge_planner::plan::TableScan;
use shardforge_planner::plan::{JoinMethod, JoinType, PhysicalPlan, ScanMethod, SetCall, SortKey};
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// Creates the operator for a plan.
pub(crate) fn build(plan: &PhysicalPlan) -> BoxOperator {
    match plan {
        PhysicalPlan::Values { rows, .. } => Box::new(ValuesOp { rows: rows.clone().into() }),
        PhysicalPlan::Scan(scan) if scan.method == ScanMethod::Blocks => blocks(scan),
        PhysicalPlan::Counted { input, actual } => counted(build(input), actual.clone()),
        PhysicalPlan::Scan(scan) => {
            Box::new(ScanOp { scan: Rc::clone(scan), scanner: None, lock: RowLockMode::NONE })
        }
        PhysicalPlan::ViewScan { .. } => view_scan(plan.clone()),
        PhysicalPlan::Expand { input, calls, ordinality } => {
            Box::new(ExpandOp::new(build(input), calls.clone(), *ordinality))
        }
        PhysicalPlan::CteScan { number, .. } => Box::new(CteOp::new(*number, build)),
        PhysicalPlan::Filter { input, predicate } => selection(build(input), predicate.clone()),
        PhysicalPlan::Project { input, exprs } => projection(build(input), exprs.clone()),
        PhysicalPlan::Apply { input, subqueries } => {
            Box::new(ApplyOp::new(build(input), subqueries))
        }
        PhysicalPlan::NestedLoop { .. } => join_without_keys(plan, false),
        PhysicalPlan::HashJoin { .. } => join_by_keys(plan, None),
        PhysicalPlan::Aggregate { input, keys, aggregates, sets } => {
            let grouping = Grouping { keys, aggregates, sets, is_parallel: input.reads_blocks() };
            Box::new(group_rows(build(input), input.width(), grouping))
        }
        PhysicalPlan::Window { input, partition, order, calls } => {
            Box::new(WindowOp::new(build(input), input.width(), partition.clone(), order, calls))
        }
        PhysicalPlan::Recursive { number, all, first, step } => {
            Box::new(RecursiveOp::new(*number, *all, build(first), step))
        }
        PhysicalPlan::Work { number, .. } => Box::new(WorkOp::new(*number)),
        PhysicalPlan::Renew { input, ctes } => Box::new(RenewOp::new(build(input), ctes.clone())),
        PhysicalPlan::Sort { input, keys } => sorting(input, keys),
        PhysicalPlan::TopK { input, keys, limit, offset } => {
            top_rows(input, keys.clone(), limit.clone(), offset.clone())
        }
        PhysicalPlan::Limit {
            input,
            limit: Some(count),
            ties: Some(keys),
            counts_groups: true,
            ..
        } => first_groups(build(input), keys, count.clone()),
        PhysicalPlan::Limit { input, limit, offset, ties, .. } => {
            let limit = limit.clone();
            let offset = offset.clone();
            let ties = ties.clone();
            let input = if limit.is_some() { build_lazy(input) } else { build(input) };
            Box::new(LimitOp { input, limit, offset, left: None, ties, last: None })
        }
        PhysicalPlan::Lock { .. } => Box::new(LockOp::new(plan, None)),
        PhysicalPlan::Distinct { input, on } => {
            Box::new(distinct_rows(build(input), input.width(), on.clone()))
        }
        PhysicalPlan::Append { inputs } if plan.reads_blocks() => {
            Box::new(Pipeline::concatenated(inputs.iter().map(build).map(Pipeline::of)))
        }
        PhysicalPlan::Append { inputs } => appended(inputs.iter().map(build)),
        PhysicalPlan::Fallback { left, right, cost_max, rows } => {
            fallback(build(left), Rc::clone(right), *cost_max, *rows)
        }
        PhysicalPlan::SetOperation { .. } => set_operations(plan.clone()),
    }
}

/// Reads a table in column blocks. Each partition of a table has its own method.
fn blocks(scan: &Rc<TableScan>) -> BoxOperator {
    if let Some(actual) = &scan.actual {
        let plain = Rc::new(TableScan { actual: None, ..TableScan::clone(scan) });
        return counted(blocks(&plain), actual.rows.clone());
    }
    let (table, Some(planned)) = (Rc::clone(&scan.table), scan.partitions.clone()) else {
        return block_scan(scan);
    };
    Box::new(Pipeline::default().then(async move |_, run: &PlanState| {
        let scans = super::scan::partitions::selected(&table, &planned, run).await?;
        Ok(Pipeline::concatenated(scans.into_iter().map(|part| {
            let values = table.columns_over(&part.table);
            let scan = PhysicalPlan::Scan(part);
            Pipeline::of(build(&match values {
                Some(exprs) => PhysicalPlan::Project { input: Rc::new(scan), exprs },
                None => scan,
            }))
        })))
    }))
}

/// Runs a chain of set operations in a loop, so that its length takes no stack.
fn set_operations(last: PhysicalPlan) -> BoxOperator {
    postponed(async move |run: &PlanState| {
        let mut chain = Vec::new();
        let mut first = &last;
        loop {
            let left = match first {
                PhysicalPlan::SetOperation { left, .. } => left,
                PhysicalPlan::Append { inputs }
                    if matches!(inputs[..], [PhysicalPlan::SetOperation { .. }, ..]) =>
                {
                    &inputs[0]
                }
                _ => break,
            };
            chain.push(std::mem::replace(&mut first, left));
        }
        let mut rows = build(first);
        for plan in chain.into_iter().rev() {
            let PhysicalPlan::SetOperation { intersect, all, right, .. } = plan else {
                rows = appended(
                    [rows].into_iter().chain(plan.inputs().into_iter().skip(1).map(build)),
                );
                continue;
            };
            rows = set_operation(
                *intersect,
                *all,
                [rows, build(right)],
                right.width(),
                plan.reads_blocks(),
            );
            // The operator has read and dropped its inputs when it returns a batch.
            rows = resumed(rows.pull(run).await?.unwrap_or_default(), rows);
        }
        Ok(rows)
    })
}

/// Collects the inputs of a join operator. Each pair has the left side first. Without `operators`, both sides are built from their plans.
/// `residual` is the part of the join condition that the keys do not cover.
fn join_inputs(
    kind: JoinType,
    [left, right]: [&PhysicalPlan; 2],
    operators: Option<[BoxOperator; 2]>,
    keys: [&[Expr]; 2],
    residual: Option<Expr>,
) -> JoinInputs {
    let shape = Shape { kind, left_width: left.width(), right_width: right.width() };
    let [left_keys, right_keys] = keys.map(<[Expr]>::to_vec);
    let [left, right] = operators.unwrap_or_else(|| [build(left), build(right)]);
    JoinInputs { shape, left, right, left_keys, right_keys, residual }
}

/// Creates the operator for a `HashJoin` node: a merge join, a lookup join or a hash join.
/// `started` are the operators of both sides, if they exist already.
fn join_by_keys(plan: &PhysicalPlan, started: Option<[BoxOperator; 2]>) -> BoxOperator {
    let PhysicalPlan::HashJoin {
        kind,
        left,
        right,
        left_keys,
        right_keys,
        residual,
        lookup,
        method,
    } = plan
    else {
        unreachable!("only a join has keys")
    };
    // One side is read first, so that a system view in the other side computes only the rows with its keys.
    if started.is_none()
        && lookup.is_none()
        && let Some(passing) = KeyPassing::find(*kind, [left, right], [left_keys, right_keys])
    {
        let plan = plan.clone();
        let left = Rc::clone(left);
        let right = Rc::clone(right);
        return postponed(async move |run: &PlanState| {
            Ok(join_by_keys(&plan, Some(passing.start([&left, &right], run).await?)))
        });
    }
    let join =
        join_inputs(*kind, [left, right], started, [left_keys, right_keys], residual.clone());
    match lookup.as_deref() {
        _ if *method == JoinMethod::Merge => Box::new(MergeJoinOp::new(join)),
        Some(lookup) => Box::new(LookupJoinOp::new(join, lookup)),
        None => hash_join(join, *method),
    }
}

/// Creates the operator for a `NestedLoop` node. With `may_stop`, only its first rows may be read.
fn join_without_keys(plan: &PhysicalPlan, may_stop: bool) -> BoxOperator {
    let PhysicalPlan::NestedLoop { kind, left, right, on, lateral, memoizes } = plan else {
        unreachable!("only a nested loop has no keys")
    };
    let outer = if may_stop { build_lazy(left) } else { build(left) };
    if !lateral.is_empty() {
        let shape = Shape { kind: *kind, left_width: left.width(), right_width: right.width() };
        let join = LateralOp::new(
            shape,
            outer,
            PhysicalPlan::clone(right),
            on.clone(),
            lateral,
            *memoizes,
        );
        // The planner reuses the rows of the right side only if it has no effects.
        return Box::new(if may_stop && !memoizes { join.row_by_row() } else { join });
    }
    let operators = Some([outer, build(right)]);
    let mut join = join_inputs(*kind, [left, right], operators, [&[], &[]], on.clone());
    // The rows of column blocks stay on the workers.
    if join.left.as_pipeline().is_some() && left.reads_blocks() {
        return hash_join(join, JoinMethod::HashRight);
    }
    nested_loop(join)
}

/// Creates the operator for ORDER BY.
fn sorting(input: &PhysicalPlan, keys: &[SortKey]) -> BoxOperator {
    let width = input.width();
    let is_key = |at| keys.iter().any(|key| key.expr == Expr::Column(at));
    let input = match input {
        // Several workers can group at the same time, but they do not keep the order of the rows.
        PhysicalPlan::Distinct { input, on: None }
            if input.reads_blocks() && (0..width).all(is_key) =>
        {
            let keys = &column_exprs(0..width);
            let grouping = Grouping { keys, is_parallel: true, ..Grouping::default() };
            Box::new(group_rows(build(input), width, grouping))
        }
        _ => build(input), // nothing to combine with the sort
    };
    Box::new(sort_rows(input, width, keys, usize::MAX))
}

/// Returns all rows of `first`, or those of `second` once the scans of `first` have cost more than `cost_max`.
/// The cost is ignored once `first` has returned `enough` rows. `second` is also used if the rows of `first` are too large for one batch.
fn fallback(
    mut first: BoxOperator,
    second: Rc<PhysicalPlan>,
    cost_max: f64,
    enough: usize,
) -> BoxOperator {
    postponed(async move |run: &PlanState| {
        let mut kept = Vec::new();
        let mut bytes = 0;
        let end = run.read_cost.get() + cost_max;
        while let Some(rows) = first.pull(run).await? {
            bytes += bytes_of(&rows);
            if end < run.read_cost.get() && kept.len() + rows.len() < enough
                || super::run::BATCH_BYTES_MAX < bytes
            {
                return Ok(build(&second));
            }
            kept.extend(rows);
        }
        Ok(Box::new(Some(kept)) as BoxOperator)
    })
}

/// Creates the operator for ORDER BY with LIMIT.
fn top_rows(
    input: &PhysicalPlan,
    keys: Vec<SortKey>,
    limit: Expr,
    offset: Option<Expr>,
) -> BoxOperator {
    let width = input.width();
    let input = build(input);
    postponed(async move |run: &PlanState| {
        let (skip, give) = limits(Some(&limit), offset.as_ref(), run).await?;
        let sorted = sort_rows(input, width, &keys, skip.saturating_add(give));
        Ok(sliced(Box::new(sorted), (skip, give)))
    })
}

/// Creates the operator for a plan of which only the first rows may be read, as by LIMIT and EXISTS.
///
/// An operator computes a whole batch at once. That would call volatile functions and run subqueries for rows that are
/// never read. So such an operator gets its input in batches of one row.
pub(crate) fn build_lazy(plan: &PhysicalPlan) -> BoxOperator {
    // An operator without effects may still read a common table expression that has some.
    let single = |input: &PhysicalPlan| match has_effects(plan) {
        true => one_by_one(build_lazy(input)),
        false => build_lazy(input),
    };
    match plan {
        PhysicalPlan::Project { input, exprs } => projection(single(input), exprs.clone()),
        PhysicalPlan::Filter { input, predicate } => selection(single(input), predicate.clone()),
        PhysicalPlan::Apply { input, subqueries } => {
            Box::new(ApplyOp::new(single(input), subqueries))
        }
        PhysicalPlan::Expand { input, calls, ordinality } => {
            Box::new(ExpandOp::new(single(input), calls.clone(), *ordinality))
        }
        PhysicalPlan::Scan(scan) if let Some(filter) = volatile_filter(scan) => {
            let rows =
                PhysicalPlan::Scan(Rc::new(TableScan { filter: None, ..TableScan::clone(scan) }));
            selection(single(&rows), filter.clone())
        }
        PhysicalPlan::Counted { input, actual } => counted(build_lazy(input), actual.clone()),
        PhysicalPlan::Append { inputs } if has_effects(plan) || !plan.reads_blocks() => {
            appended(inputs.iter().map(build_lazy))
        }
        // MATERIALIZED and OFFSET alone have this form.
        PhysicalPlan::Limit { input, limit: None, offset, ties: None, .. } => {
            let input = build_lazy(input);
            let offset = offset.clone();
            Box::new(LimitOp { input, limit: None, offset, left: None, ties: None, last: None })
        }
        PhysicalPlan::CteScan { number, .. } => Box::new(CteOp::new(*number, build_lazy)),
        PhysicalPlan::Renew { input, ctes } => {
            Box::new(RenewOp::new(build_lazy(input), ctes.clone()))
        }
        PhysicalPlan::Window { input, partition, order, calls } => Box::new(WindowOp::new(
            build_lazy(input),
            input.width(),
            partition.clone(),
            order,
            calls,
        )),
        PhysicalPlan::NestedLoop { .. } => join_without_keys(plan, true),
        // The other joins may read a whole input first, as PostgreSQL's do.
        PhysicalPlan::HashJoin { left, right, lookup: Some(_), .. } => {
            join_by_keys(plan, Some([build_lazy(left), build(right)]))
        }
        PhysicalPlan::Lock { .. } => Box::new(LockOp::new(plan, Some(RowCount::default()))),
        _ => build(plan), // has no effects
    }
}

/// As [`build_lazy`], for a cursor. A lock at the top of the plan takes as many rows at once as `demand` allows.
pub(crate) fn build_for_cursor(plan: &PhysicalPlan, demand: &RowCount) -> BoxOperator {
    match plan {
        PhysicalPlan::Lock { .. } => Box::new(LockOp::new(plan, Some(Rc::clone(demand)))),
        PhysicalPlan::Project { input, exprs }
            if has_effects(input) && !exprs.iter().any(Expr::is_volatile) =>
        {
            projection(build_for_cursor(input, demand), exprs.clone())
        }
        _ => build_lazy(plan), // has no lock at its top
    }
}

/// Whether one of the operators at the top of a plan that work row by row is volatile, locks rows, or runs a subquery for each row.
fn has_effects(mut plan: &PhysicalPlan) -> bool {
    loop {
        let (input, found) = match plan {
            PhysicalPlan::Project { input, exprs } => (input, exprs.iter().any(Expr::is_volatile)),
            PhysicalPlan::Filter { input, predicate } => (input, predicate.is_volatile()),
            PhysicalPlan::Apply { input, subqueries } => {
                (input, subqueries.iter().any(|subquery| !subquery.outer.is_empty()))
            }
            PhysicalPlan::Expand { input, calls, .. } => {
                (input, calls.iter().any(SetCall::is_volatile))
            }
            PhysicalPlan::Scan(scan) => return volatile_filter(scan).is_some(),
            PhysicalPlan::Counted { input, .. } => (input, false),
            PhysicalPlan::Append { inputs } => return inputs.iter().any(has_effects),
            PhysicalPlan::Lock { .. } => return true,
            _ => return false, // reads its input ahead in any case, or has none
        };
        if found {
            return true;
        }
        plan = input;
    }
}

/// Returns the filter of a scan if it is volatile, and if an operator above the scan can apply it in its place.
fn volatile_filter(scan: &TableScan) -> Option<&Expr> {
    let is_plain = scan.limit.is_none() && scan.actual.is_none() && !scan.table.has_parts();
    scan.filter.as_ref().filter(|filter| is_plain && filter.is_volatile())
}

/// Runs a plan inside another one and returns its first `count` rows. Only the memory of these rows stays charged to
/// the statement. The memory of the plan's operators is released, because the plan may run once for each row of the
/// outer one.
pub(crate) async fn rows_of(
    plan: &PhysicalPlan,
    count: usize,
    run: &PlanState,
) -> Result<Vec<Row>, SqlError> {
    let before = run.context.memory_bytes();
    let ctes_before = run.cte_bytes();
    let mut operator = if count == usize::MAX { build(plan) } else { build_lazy(plan) };
    let rows = first_rows(&mut operator, count, run).await?;
    let ctes = run.cte_bytes().saturating_sub(ctes_before);
    run.context.release_to(before + ctes + bytes_of(&rows));
    Ok(rows)
}
