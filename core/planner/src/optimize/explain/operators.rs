//! Describes the operators of a plan.

use super::names::{filled, function_name, plan_names, scan_names};
use super::output::{ExplainLine, ExplainedParts, Explanation};
use super::show::show;
use crate::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use crate::optimize::estimate::estimate;
use crate::plan::{
    ActualRows, ChangeSource, ConflictPlan, Estimate, JoinMethod, JoinType, MergePlan,
    PhysicalPlan, Plan, PlanRoot, SetCall, SortKey, Subquery, SubqueryKind,
};
use shardforge_base::budget;
use shardforge_value::expr::Expr;

/// Describes a plan. With `costs`, each operator has its estimates.
pub fn explain(plan: &Plan, costs: bool) -> Explanation {
    explain_with(plan, ExplainedParts { costs, ..ExplainedParts::default() })
}

/// Describes a plan with the chosen parts.
pub fn explain_with(plan: &Plan, parts: ExplainedParts) -> Explanation {
    let mut out = Explanation { lines: Vec::new(), parts };

    // Describe the changes in WITH first, and then the statement itself.
    for root in plan.changes.iter().map(|(_, root)| root).chain([&plan.root]) {
        let actual = plan.actual_of(root);
        match root {
            PlanRoot::Merge(MergePlan { source, .. }) => {
                out.change("Merge", &source.table, None, actual);
                out.plan(&source.plan, 1, &plan_names(&source.plan));
            }
            PlanRoot::Query(query) => out.plan(query, 0, &plan_names(query)),
            PlanRoot::Insert(insert) => {
                out.change("Insert", &insert.table, None, actual);
                if let Some(conflict) = &insert.conflict {
                    out.conflict(conflict, &insert.table.indexes);
                }
                out.plan(&insert.source, 1, &plan_names(&insert.source));
            }
            PlanRoot::Update(update) => {
                out.change("Update", update.source.table(), alias_of(&update.source), actual);
                out.modify(&update.source);
            }
            PlanRoot::Delete(delete) => {
                out.change("Delete", delete.source.table(), alias_of(&delete.source), actual);
                out.modify(&delete.source);
            }
        }
    }

    // The plans of the WITH queries follow under their own headings.
    for (number, cte) in plan.ctes.iter().enumerate().filter(|(_, cte)| !cte.is_empty()) {
        out.heading(0, format!("CTE {}", number + 1));
        out.plan(cte, 1, &plan_names(cte));
    }
    out
}

impl Explanation {
    fn change(
        &mut self,
        operation: &str,
        table: &TableDescriptor,
        alias: Option<&str>,
        actual: Option<&ActualRows>,
    ) {
        let name = self.relation_text(table, alias);
        self.node(0, &format!("{operation} on {name}"))
            .is("ModifyTable")
            .with("Operation", operation)
            .on(table, alias)
            .actual = actual.cloned();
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
        self.plan(&PhysicalPlan::Scan(source.scan.clone().into()), 1, &[]);
        let names = scan_names(&source.scan);
        self.filter(source.filter.as_ref(), &names, 1);
        self.subqueries(&source.subqueries, 1);
    }

    fn subqueries(&mut self, subqueries: &[Subquery<PhysicalPlan>], depth: usize) {
        for (number, subquery) in subqueries.iter().enumerate() {
            let what = if subquery.outer.is_empty() || subquery.slot.is_some() {
                "InitPlan"
            } else {
                "SubPlan"
            };
            let kind = match &subquery.kind {
                SubqueryKind::Scalar => "value",
                SubqueryKind::Exists => "exists",
                SubqueryKind::Compare { all: false, .. } => "any",
                SubqueryKind::Compare { all: true, .. } => "all",
                SubqueryKind::Array(_) | SubqueryKind::Nested(_) => "array",
            };
            self.heading(depth, format!("{what} {} ({kind})", number + 1));
            self.plan(&subquery.plan, depth + 1, &plan_names(&subquery.plan));
        }
    }

    pub(super) fn filter(&mut self, filter: Option<&Expr>, names: &[String], depth: usize) {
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
                self.node(depth + 1, "Top-N Sort").is("Sort");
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
            | PhysicalPlan::Fallback { .. }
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
            self.node(depth, &format!("Function Scan on {}", names.join(", ")));
            return;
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
            self.node(depth, "Aggregate");
            return;
        }
        self.node(depth, "HashAggregate").is("Aggregate").with("Strategy", "Hashed");
        let names = plan_names(input);
        let keys: Vec<_> = keys.iter().map(|key| show(key, &names)).collect();
        self.detail(depth, &format!("Group Key: {}", keys.join(", ")));
    }

    /// Prints operators with two inputs.
    fn pair(&mut self, plan: &PhysicalPlan, depth: usize) {
        match plan {
            PhysicalPlan::NestedLoop { kind, left, right, on, .. } => {
                self.node(depth, &format!("Nested Loop{}", join_word(*kind)))
                    .is("Nested Loop")
                    .with("Join Type", &format!("{kind:?}"));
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
                // The text format shows the actual join method. The other formats use the node type of PostgreSQL.
                let (way, label) = match lookup {
                    Some(_) => ("Lookup", "Join Cond"),
                    None if *method == JoinMethod::Merge => ("Merge", "Merge Cond"),
                    None if *method == JoinMethod::HashLeft => ("Hash Left", "Hash Cond"),
                    None => ("Hash", "Hash Cond"),
                };
                let name = match way {
                    "Lookup" => "Nested Loop",
                    "Merge" => "Merge Join",
                    _ => "Hash Join",
                };
                self.node(depth, &format!("{way}{} Join", join_word(*kind)))
                    .is(name)
                    .with("Join Type", &format!("{kind:?}"));
                let l = plan_names(left);
                let r = plan_names(right);
                let keys: Vec<String> = left_keys
                    .iter()
                    .zip(right_keys)
                    .map(|(a, b)| format!("({} = {})", show(a, &l), show(b, &r)))
                    .collect();
                self.detail(depth, &format!("{label}: {}", keys.join(" AND ")));
                self.condition("Join Filter", residual.as_ref(), left, right, depth);
                // A lookup join also shows the plan of its right side as an alternative, unless it always looks up.
                match lookup {
                    Some(lookup) => {
                        self.plan(left, depth + 1, &l);
                        self.lookup(lookup, left_keys, &l, depth + 1);
                        if !lookup.always {
                            self.alternative(right, depth + 1);
                        }
                    }
                    None => self.both(left, right, depth),
                }
            }
            PhysicalPlan::SetOperation { intersect, left, right, .. } => {
                let word = if *intersect { "SetOp Intersect" } else { "SetOp Except" };
                self.node(depth, word);
                self.both(left, right, depth);
            }
            PhysicalPlan::Fallback { left, right, .. } => {
                self.node(depth, "Fallback");
                self.both(left, right, depth);
            }
            PhysicalPlan::Recursive { first, step, .. } => {
                self.node(depth, "Recursive Union");
                self.both(first, step, depth);
            }
            _ => {} // the caller passes no other operators
        }
    }

    /// Describes the side that a join reads instead of too many lookups.
    fn alternative(&mut self, right: &PhysicalPlan, depth: usize) {
        let line = self.lines.len();
        self.over("Hash (instead, for many rows)", right, depth);
        if let Some((_, ExplainLine::Node(input))) = self.lines.get(line + 1) {
            self.count(line, input.actual.clone().as_ref());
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

    /// Describes an operator with its estimates and counters. A projection replaces those of its input.
    pub(super) fn plan(&mut self, plan: &PhysicalPlan, depth: usize, names: &[String]) {
        let line = self.lines.len();
        self.operator(plan, depth, names);
        let Some((_, ExplainLine::Node(node))) = self.lines.get_mut(line) else { return };
        if self.parts.verbose {
            let all = plan_names(plan).into_iter().zip(filled(plan));
            node.output = all.filter_map(|(name, is_filled)| is_filled.then_some(name)).collect();
            budget::build(node.output.iter().map(String::len).sum());
        }
        if let PhysicalPlan::Counted { input, actual } = plan {
            node.actual = Some(actual.clone());
            // These operators have a second line, below that of their limit.
            if let PhysicalPlan::TopK { .. }
            | PhysicalPlan::Lock { limit: Some(_), .. }
            | PhysicalPlan::Lock { offset: Some(_), .. } = **input
            {
                self.count(line + 1, Some(actual));
            }
        } else if self.parts.costs {
            let Estimate { rows, cost, columns } = estimate(plan);
            let width = |at: usize| {
                columns
                    .get(at)
                    .and_then(|column| column.origin.as_ref())
                    .map_or(8.0, |(table, at)| table.columns[*at].width)
            };
            node.estimate =
                Some([cost / 100.0, rows, (0..plan.width()).fold(0.0, |sum, at| sum + width(at))]);
        }
    }
}

fn alias_of(source: &ChangeSource) -> Option<&str> {
    match source {
        ChangeSource::Scan(change_scan) => change_scan.scan.alias.as_deref(),
        ChangeSource::Join(_) => None,
    }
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
