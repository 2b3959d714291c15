//! The names that the columns of an operator have in conditions.

use super::show::show;
use crate::plan::{PhysicalPlan, SetCall, TableScan};
use shardforge_base::budget;
use shardforge_value::functions;

pub(super) fn function_name(call: &SetCall) -> &'static str {
    call.function.and_then(functions::by_id).map_or("function", |def| def.name)
}

pub(super) fn scan_names(scan: &TableScan) -> Vec<String> {
    scan.table.columns.iter().map(|column| column.name.clone()).collect()
}

/// Returns for each column of a plan whether it has values. A scan reads only the needed ones.
pub(super) fn filled(plan: &PhysicalPlan) -> Vec<bool> {
    budget::steps(1 + plan.width());
    let mut all = match plan {
        PhysicalPlan::Scan(scan) => scan.needed.clone(),
        PhysicalPlan::NestedLoop { left, right, .. }
        | PhysicalPlan::HashJoin { left, right, .. } => [filled(left), filled(right)].concat(),
        PhysicalPlan::Filter { input, .. }
        | PhysicalPlan::Sort { input, .. }
        | PhysicalPlan::TopK { input, .. }
        | PhysicalPlan::Limit { input, .. }
        | PhysicalPlan::Lock { input, .. }
        | PhysicalPlan::Counted { input, .. }
        | PhysicalPlan::Window { input, .. }
        | PhysicalPlan::Apply { input, .. } => filled(input),
        _ => Vec::new(), // computes all its columns
    };
    all.resize(plan.width(), true);
    all
}

/// A computed column with a longer text appears as its number.
const NAME_BYTES_MAX: usize = 1_024;

/// Returns the names that a plan's columns have in conditions.
pub(super) fn plan_names(plan: &PhysicalPlan) -> Vec<String> {
    budget::step();
    let mut names = full_names(plan);
    budget::steps(names.len());
    // A name contains those of the input's columns, so its length could double at each level.
    for (at, name) in names.iter_mut().enumerate().filter(|(_, name)| NAME_BYTES_MAX < name.len()) {
        *name = format!("#{at}");
    }
    names
}

fn full_names(plan: &PhysicalPlan) -> Vec<String> {
    match plan {
        PhysicalPlan::Scan(scan) => {
            let table = scan.alias.as_deref().unwrap_or(&scan.table.name);
            let mut names = scan_names(scan);
            names.extend(scan.row_ids.then(|| "ctid".to_owned()));
            names.into_iter().map(|column| format!("{table}.{column}")).collect()
        }
        PhysicalPlan::Filter { input, .. }
        | PhysicalPlan::Sort { input, .. }
        | PhysicalPlan::TopK { input, .. }
        | PhysicalPlan::Limit { input, .. }
        | PhysicalPlan::Lock { input, .. }
        | PhysicalPlan::Distinct { input, .. }
        | PhysicalPlan::Renew { input, .. }
        | PhysicalPlan::Counted { input, .. }
        | PhysicalPlan::Recursive { first: input, .. }
        | PhysicalPlan::Apply { input, .. } => plan_names(input),
        PhysicalPlan::Window { input, calls, .. } => {
            let mut names = plan_names(input);
            names.extend(calls.iter().map(|_| "window function".to_owned()));
            names
        }
        PhysicalPlan::Project { input, exprs } => {
            let inner = plan_names(input);
            exprs.iter().map(|expr| show(expr, &inner)).collect()
        }
        PhysicalPlan::NestedLoop { left, right, .. }
        | PhysicalPlan::HashJoin { left, right, .. } => {
            let mut names = plan_names(left);
            names.extend((names.len()..left.width()).map(|at| format!("#{at}")));
            names.extend(plan_names(right));
            names.truncate(plan.width());
            names
        }
        PhysicalPlan::Aggregate { input, keys, aggregates, .. } => {
            let inner = plan_names(input);
            let keys = keys.iter().map(|key| show(key, &inner));
            let aggregates = aggregates.iter().map(|aggregate| {
                let args: Vec<_> = aggregate.args.iter().map(|arg| show(arg, &inner)).collect();
                let args = if args.is_empty() { "*".to_owned() } else { args.join(", ") };
                format!("{}({args})", aggregate.name)
            });
            keys.chain(aggregates).collect()
        }
        PhysicalPlan::Append { inputs } => inputs.first().map(plan_names).unwrap_or_default(),
        PhysicalPlan::SetOperation { left, .. } | PhysicalPlan::Fallback { left, .. } => {
            plan_names(left)
        }
        PhysicalPlan::Expand { input, calls, .. } => {
            let mut names = plan_names(input);
            names.extend(calls.iter().map(|call| function_name(call).to_owned()));
            names
        }
        PhysicalPlan::Values { .. }
        | PhysicalPlan::Work { .. }
        | PhysicalPlan::ViewScan { .. }
        | PhysicalPlan::CteScan { .. } => Vec::new(),
    }
}
