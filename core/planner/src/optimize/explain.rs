//! Output of EXPLAIN.

use super::estimate::estimate;
use super::show::show;
use crate::catalog::descriptor::IndexDescriptor;
use crate::plan::{
    Access, ChangeSource, ConflictPlan, Estimate, JoinMethod, JoinType, Lookup, MergePlan,
    PhysicalPlan, Plan, PlanRoot, ScanMethod, SetCall, SortKey, Subquery, SubqueryKind, TableScan,
};
use shardforge_base::budget;
use shardforge_value::expr::Expr;
use shardforge_value::functions;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

/// Returns the lines that describe a plan, in PostgreSQL's layout. There are no estimates, because there are
/// no statistics yet.
pub fn explain(plan: &Plan, costs: bool) -> Vec<String> {
    let mut out = Out { lines: Vec::new(), costs, annotated: BTreeSet::new() };
    for root in plan.changes.iter().map(|(_, root)| root).chain([&plan.root]) {
        match root {
            PlanRoot::Merge(MergePlan { source, .. }) => {
                out.node(0, &format!("Merge on {}", source.table.name));
                out.plan(&source.plan, 1, &plan_names(&source.plan));
            }
            PlanRoot::Query(query) => out.plan(query, 0, &plan_names(query)),
            PlanRoot::Insert(insert) => {
                out.node(0, &format!("Insert on {}", insert.table.name));
                if let Some(conflict) = &insert.conflict {
                    out.conflict(conflict, &insert.table.indexes);
                }
                out.plan(&insert.source, 1, &plan_names(&insert.source));
            }
            PlanRoot::Update(update) => {
                out.node(0, &format!("Update on {}", update.source.table().name));
                out.modify(&update.source);
            }
            PlanRoot::Delete(delete) => {
                out.node(0, &format!("Delete on {}", delete.source.table().name));
                out.modify(&delete.source);
            }
        }
    }
    for (number, cte) in plan
        .ctes
        .iter()
        .enumerate()
        .filter(|(_, cte)| !matches!(cte, PhysicalPlan::Values { rows, .. } if rows.is_empty()))
    {
        out.detail(0, &format!("CTE {}", number + 1));
        out.plan(cte, 1, &plan_names(cte));
    }
    // The names of internal functions begin with a zero byte.
    out.lines.iter().map(|line| line.replace('\0', "")).collect()
}

struct Out {
    lines: Vec<String>,
    /// Whether estimates are shown.
    costs: bool,
    /// The lines that have their estimates.
    annotated: BTreeSet<usize>,
}

impl Out {
    fn node(&mut self, depth: usize, text: &str) {
        let line = match depth {
            0 => text.to_owned(),
            _ => format!("{}->  {text}", " ".repeat(depth * 6 - 4)),
        };
        self.lines.push(line);
    }

    fn detail(&mut self, depth: usize, text: &str) {
        self.lines.push(format!("{}{text}", " ".repeat(depth * 6 + 2)));
    }

    fn conflict(&mut self, conflict: &ConflictPlan, indexes: &[IndexDescriptor]) {
        let what = if conflict.update.is_some() { "UPDATE" } else { "NOTHING" };
        self.detail(0, &format!("Conflict Resolution: {what}"));
        let names = conflict.indexes.iter().filter_map(|at| indexes.get(*at));
        let names: Vec<_> = names.map(|index| index.name.as_str()).collect();
        if !names.is_empty() {
            self.detail(0, &format!("Conflict Arbiter Indexes: {}", names.join(", ")));
        }
    }

    fn modify(&mut self, source: &ChangeSource) {
        let source = match source {
            ChangeSource::Scan(source) => source,
            ChangeSource::Join(source) => {
                return self.plan(&source.plan, 1, &plan_names(&source.plan));
            }
        };
        self.scan(&source.scan, 1);
        let names = scan_names(&source.scan);
        self.filter(source.filter.as_ref(), &names, 1);
        self.subqueries(&source.subqueries, 1);
    }

    fn subqueries(&mut self, subqueries: &[Subquery<PhysicalPlan>], depth: usize) {
        for (number, subquery) in subqueries.iter().enumerate() {
            let what = if subquery.outer.is_empty() { "InitPlan" } else { "SubPlan" };
            let kind = match &subquery.kind {
                SubqueryKind::Scalar => "value",
                SubqueryKind::Exists => "exists",
                SubqueryKind::Compare { all: false, .. } => "any",
                SubqueryKind::Compare { all: true, .. } => "all",
                SubqueryKind::Array(_) => "array",
            };
            self.detail(depth, &format!("{what} {} ({kind})", number + 1));
            self.plan(&subquery.plan, depth + 1, &plan_names(&subquery.plan));
        }
    }

    fn scan(&mut self, scan: &TableScan, depth: usize) {
        let names = scan_names(scan);
        let way = match scan.method {
            ScanMethod::Rows => "",
            ScanMethod::IndexOnly => "Only ",
            ScanMethod::Blocks => "Parallel ",
        };
        let table = &scan.table.name;
        let index = |at: usize| scan.table.indexes.get(at);
        match &scan.access {
            Access::Full => self.node(depth, &format!("{way}Seq Scan on {table}")),
            Access::Points { index: at, keys } | Access::Prefixes { index: at, prefixes: keys } => {
                let name = index(*at).map_or("?", |index| &index.name);
                self.node(depth, &format!("Index {way}Scan using {name} on {table}"));
                let mut columns = key_names(scan, *at);
                columns.truncate(keys.first().map_or(0, Vec::len));
                let columns = columns.join(", ");
                let keys: Vec<String> = keys
                    .iter()
                    .map(|key| {
                        let parts: Vec<_> = key.iter().map(|part| show(part, &names)).collect();
                        parts.join(", ")
                    })
                    .collect();
                let text = match keys.as_slice() {
                    [key] => format!("Index Cond: (({columns}) = ({key}))"),
                    keys => format!("Index Cond: (({columns}) = ANY ({}))", keys.join("; ")),
                };
                self.detail(depth, &text);
            }
            Access::AnyOf { index: at, prefix, array } => {
                let name = index(*at).map_or("?", |index| &index.name);
                self.node(depth, &format!("Index {way}Scan using {name} on {table}"));
                let columns = key_names(scan, *at);
                let mut parts = equalities(prefix, &columns, &names);
                let next = columns.get(prefix.len()).map_or("?", String::as_str);
                parts.push(format!("({next} = ANY ({}))", show(array, &names)));
                self.detail(depth, &format!("Index Cond: {}", parts.join(" AND ")));
            }
            Access::Range { index: at, prefix, low, high, not_null } => {
                let name = index(*at).map_or("?", |index| &index.name);
                let backward = if scan.reverse { " Backward" } else { "" };
                self.node(depth, &format!("Index {way}Scan{backward} using {name} on {table}"));
                let columns = key_names(scan, *at);
                let mut parts = equalities(prefix, &columns, &names);
                let next = columns.get(prefix.len()).map_or("?", String::as_str);
                if let Some(low) = low {
                    let op = if low.inclusive { ">=" } else { ">" };
                    parts.push(format!("({next} {op} {})", show(&low.value, &names)));
                }
                if let Some(high) = high {
                    let op = if high.inclusive { "<=" } else { "<" };
                    parts.push(format!("({next} {op} {})", show(&high.value, &names)));
                }
                if *not_null && low.is_none() && high.is_none() {
                    parts.push(format!("({next} IS NOT NULL)"));
                }
                if !parts.is_empty() {
                    self.detail(depth, &format!("Index Cond: {}", parts.join(" AND ")));
                }
            }
        }
        self.filter(scan.filter.as_ref(), &names, depth);
    }

    fn filter(&mut self, filter: Option<&Expr>, names: &[String], depth: usize) {
        if let Some(filter) = filter {
            self.detail(depth, &format!("Filter: {}", show(filter, names)));
        }
    }

    fn operator(&mut self, plan: &PhysicalPlan, depth: usize, names: &[String]) {
        match plan {
            PhysicalPlan::Values { rows, width } if *width == 0 && rows.len() == 1 => {
                self.node(depth, "Result");
            }
            PhysicalPlan::Values { rows, .. } => {
                self.node(depth, &format!("Values Scan ({} rows)", rows.len()));
            }
            PhysicalPlan::Scan(scan) => self.scan(scan, depth),
            PhysicalPlan::ViewScan { schema, name, filter, .. } => {
                self.node(depth, &format!("View Scan on {schema}.{name}"));
                self.filter(filter.as_ref(), names, depth);
            }
            PhysicalPlan::Expand { input, calls, .. } => self.expand(input, calls, depth),
            PhysicalPlan::CteScan { number, .. } => {
                self.node(depth, &format!("CTE Scan on CTE {}", number + 1));
            }
            // As in PostgreSQL, a projection has no line of its own.
            PhysicalPlan::Project { input, .. } => self.plan(input, depth, &plan_names(input)),
            PhysicalPlan::Filter { input, predicate } => {
                self.node(depth, "Filter");
                self.detail(depth, &format!("Cond: {}", show(predicate, &plan_names(input))));
                self.plan(input, depth + 1, &plan_names(input));
            }
            PhysicalPlan::Apply { input, subqueries } => {
                self.node(depth, "Apply");
                self.subqueries(subqueries, depth);
                self.plan(input, depth + 1, &plan_names(input));
            }
            PhysicalPlan::Aggregate { input, keys, .. } => {
                self.group(keys, input, depth);
                self.plan(input, depth + 1, &plan_names(input));
            }
            PhysicalPlan::Sort { input, keys } => {
                self.node(depth, "Sort");
                self.sort_key(keys, input, depth);
                self.plan(input, depth + 1, &plan_names(input));
            }
            PhysicalPlan::TopK { input, keys, .. } => {
                self.node(depth, "Limit");
                self.node(depth + 1, "Top-N Sort");
                self.sort_key(keys, input, depth + 1);
                self.plan(input, depth + 2, &plan_names(input));
            }
            PhysicalPlan::Limit { input, .. } => self.over("Limit", input, depth),
            PhysicalPlan::Lock { input, limit, offset, .. } => {
                self.lock(input, limit.is_some() || offset.is_some(), depth);
            }
            PhysicalPlan::Distinct { input, .. } => self.over("Unique", input, depth),
            PhysicalPlan::Window { input, .. } => self.over("WindowAgg", input, depth),
            PhysicalPlan::Renew { input, .. } | PhysicalPlan::Counted { input, .. } => {
                self.plan(input, depth, names)
            }
            PhysicalPlan::Work { number, .. } => {
                self.node(depth, &format!("WorkTable Scan on CTE {}", number + 1));
            }
            PhysicalPlan::Append { inputs } => {
                self.node(depth, "Append");
                for input in inputs {
                    self.plan(input, depth + 1, &plan_names(input));
                }
            }
            PhysicalPlan::NestedLoop { .. }
            | PhysicalPlan::HashJoin { .. }
            | PhysicalPlan::Recursive { .. }
            | PhysicalPlan::SetOperation { .. } => self.pair(plan, depth),
        }
    }

    /// Prints an operator without details and its input.
    fn over(&mut self, word: &str, input: &PhysicalPlan, depth: usize) {
        self.node(depth, word);
        self.plan(input, depth + 1, &plan_names(input));
    }

    fn expand(&mut self, input: &PhysicalPlan, calls: &[SetCall], depth: usize) {
        if matches!(input, PhysicalPlan::Values { width: 0, .. }) {
            let names: Vec<_> = calls.iter().map(function_name).collect();
            return self.node(depth, &format!("Function Scan on {}", names.join(", ")));
        }
        self.node(depth, "ProjectSet");
        self.plan(input, depth + 1, &plan_names(input));
    }

    fn lock(&mut self, input: &PhysicalPlan, is_limited: bool, depth: usize) {
        if is_limited {
            self.node(depth, "Limit");
        }
        let depth = depth + usize::from(is_limited);
        self.node(depth, "LockRows");
        self.plan(input, depth + 1, &plan_names(input));
    }

    fn sort_key(&mut self, keys: &[SortKey], input: &PhysicalPlan, depth: usize) {
        let keys = sort_text(keys, &plan_names(input));
        self.detail(depth, &format!("Sort Key: {keys}"));
    }

    fn group(&mut self, keys: &[Expr], input: &PhysicalPlan, depth: usize) {
        if keys.is_empty() {
            return self.node(depth, "Aggregate");
        }
        self.node(depth, "HashAggregate");
        let names = plan_names(input);
        let keys: Vec<_> = keys.iter().map(|key| show(key, &names)).collect();
        self.detail(depth, &format!("Group Key: {}", keys.join(", ")));
    }

    /// Prints operators with two inputs.
    fn pair(&mut self, plan: &PhysicalPlan, depth: usize) {
        match plan {
            PhysicalPlan::NestedLoop { kind, left, right, on, .. } => {
                self.node(depth, &format!("Nested Loop{}", join_word(*kind)));
                self.condition("Join Filter", on.as_ref(), left, right, depth);
                self.both(left, right, depth);
            }
            PhysicalPlan::HashJoin {
                kind,
                left,
                right,
                left_keys,
                right_keys,
                residual,
                lookup,
                method,
            } => {
                let (way, label) = match lookup {
                    Some(_) => ("Lookup", "Join Cond"),
                    None if *method == JoinMethod::Merge => ("Merge", "Merge Cond"),
                    None if *method == JoinMethod::HashLeft => ("Hash Left", "Hash Cond"),
                    None => ("Hash", "Hash Cond"),
                };
                self.node(depth, &format!("{way}{} Join", join_word(*kind)));
                let (l, r) = (plan_names(left), plan_names(right));
                let keys: Vec<String> = left_keys
                    .iter()
                    .zip(right_keys)
                    .map(|(a, b)| format!("({} = {})", show(a, &l), show(b, &r)))
                    .collect();
                self.detail(depth, &format!("{label}: {}", keys.join(" AND ")));
                self.condition("Join Filter", residual.as_ref(), left, right, depth);
                match lookup {
                    Some(lookup) => {
                        self.plan(left, depth + 1, &l);
                        self.lookup(lookup, left_keys, &l, right, depth + 1);
                    }
                    None => self.both(left, right, depth),
                }
            }
            PhysicalPlan::SetOperation { intersect, left, right, .. } => {
                let word = if *intersect { "SetOp Intersect" } else { "SetOp Except" };
                self.node(depth, word);
                self.both(left, right, depth);
            }
            PhysicalPlan::Recursive { first, step, .. } => {
                self.node(depth, "Recursive Union");
                self.both(first, step, depth);
            }
            _ => {} // the caller passes no other operators
        }
    }

    /// Prints the right side of a join that uses an index: the look-up, and the plan for many left rows if the
    /// join has one.
    fn lookup(
        &mut self,
        lookup: &Lookup,
        left_keys: &[Expr],
        left_names: &[String],
        right: &PhysicalPlan,
        depth: usize,
    ) {
        let scan = &lookup.scan;
        let name = scan.table.indexes.get(lookup.index).map_or("?", |index| &index.name);
        self.node(depth, &format!("Index Scan using {name} on {}", scan.table.name));
        let values: Vec<Expr> =
            lookup.keys.iter().filter_map(|at| left_keys.get(*at)).cloned().collect();
        let parts = equalities(&values, &key_names(scan, lookup.index), left_names);
        self.detail(depth, &format!("Index Cond: {}", parts.join(" AND ")));
        self.filter(scan.filter.as_ref(), &scan_names(scan), depth);
        if !lookup.always {
            self.node(depth, "Hash (instead, for many rows)");
            self.plan(right, depth + 1, &plan_names(right));
        }
    }

    fn both(&mut self, left: &PhysicalPlan, right: &PhysicalPlan, depth: usize) {
        self.plan(left, depth + 1, &plan_names(left));
        self.plan(right, depth + 1, &plan_names(right));
    }

    fn condition(
        &mut self,
        label: &str,
        condition: Option<&Expr>,
        left: &PhysicalPlan,
        right: &PhysicalPlan,
        depth: usize,
    ) {
        let Some(condition) = condition else { return };
        let mut names = plan_names(left);
        names.extend(plan_names(right));
        self.detail(depth, &format!("{label}: {}", show(condition, &names)));
    }

    /// Prints an operator with its estimates and counters.
    fn plan(&mut self, plan: &PhysicalPlan, depth: usize, names: &[String]) {
        let line = self.lines.len();
        let is_first = self.annotated.insert(line);
        self.operator(plan, depth, names);
        if is_first && self.costs {
            let Estimate { rows, cost, columns } = estimate(plan);
            let width = |at: usize| {
                columns
                    .get(at)
                    .and_then(|column| column.origin.as_ref())
                    .map_or(8.0, |(table, at)| table.columns[*at].width)
            };
            let width = (0..plan.width()).fold(0.0, |sum, at| sum + width(at));
            self.lines[line] +=
                &format!("  (cost=0.00..{:.2} rows={rows:.0} width={width:.0})", cost / 100.0);
        }
        if is_first && let PhysicalPlan::Counted { actual, .. } = plan {
            let loops = actual.loops.get();
            self.lines[line] += &match actual.rows.load(Ordering::Relaxed).checked_div(loops) {
                Some(rows) => format!(" (actual rows={rows} loops={loops})"),
                None => " (never executed)".to_owned(),
            };
        }
    }
}

/// Returns `(column = value)` for each value of a key prefix.
fn equalities(prefix: &[Expr], columns: &[String], names: &[String]) -> Vec<String> {
    let equal = |(value, column): (&Expr, &String)| format!("({column} = {})", show(value, names));
    prefix.iter().zip(columns).map(equal).collect()
}

fn function_name(call: &SetCall) -> &'static str {
    call.function.and_then(functions::by_id).map_or("function", |def| def.name)
}

fn join_word(kind: JoinType) -> &'static str {
    match kind {
        JoinType::Inner => "",
        JoinType::Left => " Left",
        JoinType::Right => " Right",
        JoinType::Full => " Full",
        JoinType::Semi => " Semi",
        JoinType::Anti => " Anti",
    }
}

fn sort_text(keys: &[SortKey], names: &[String]) -> String {
    let keys: Vec<String> = keys
        .iter()
        .map(|key| {
            let mut text = show(&key.expr, names);
            if key.descending {
                text.push_str(" DESC");
            }
            if key.nulls_first != key.descending {
                text.push_str(if key.nulls_first { " NULLS FIRST" } else { " NULLS LAST" });
            }
            text
        })
        .collect();
    keys.join(", ")
}

fn scan_names(scan: &TableScan) -> Vec<String> {
    scan.table.columns.iter().map(|column| column.name.clone()).collect()
}

fn key_names(scan: &TableScan, index: usize) -> Vec<String> {
    let Some(index) = scan.table.indexes.get(index) else { return Vec::new() };
    index.columns.iter().map(|key| index.key_name(&scan.table, key.column)).collect()
}

/// A computed column with a longer text appears as its number.
const NAME_BYTES_MAX: usize = 1_024;

/// Returns the names that a plan's columns have in conditions.
fn plan_names(plan: &PhysicalPlan) -> Vec<String> {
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
            let table = &scan.table.name;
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
        PhysicalPlan::SetOperation { left, .. } => plan_names(left),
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
