//! The lines of EXPLAIN, and their formats.

use std::sync::atomic::Ordering;

use super::document::{Members, PlanMember, document};
use crate::catalog::descriptor::TableDescriptor;
use crate::plan::ActualRows;
use shardforge_base::budget;
use shardforge_parser::ast::ExplainFormat;

/// The description of a plan.
#[derive(Debug)]
pub struct Explanation {
    /// Each line with the depth of its operator.
    pub(super) lines: Vec<(usize, ExplainLine)>,
    pub(super) parts: ExplainedParts,
}

/// The optional parts of a description.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExplainedParts {
    /// The estimates.
    pub costs: bool,
    /// The schemas of tables and the columns of operators.
    pub verbose: bool,
    /// The measured times, shards and round trips.
    pub timing: bool,
    /// The measured reads from this node's cache and from shards.
    pub buffers: bool,
}

#[derive(Debug)]
pub(super) enum ExplainLine {
    Node(ExplainNode),
    /// A property of the last node at its depth, as `Name: value`.
    Detail(String),
    /// The name of the subquery that follows.
    Heading(String),
}

#[derive(Debug, Default)]
pub(super) struct ExplainNode {
    title: String,
    /// The parts of the title, for JSON. The first is the type of the node.
    properties: Vec<(&'static str, String)>,
    /// The columns that it returns.
    pub(super) output: Vec<String>,
    parts: ExplainedParts,
    /// Cost, rows and width.
    pub(super) estimate: Option<[f64; 3]>,
    pub(super) actual: Option<ActualRows>,
}

fn string(text: &str) -> PlanMember {
    PlanMember::Text(text.to_owned())
}

impl ExplainNode {
    /// Sets the type, which is otherwise the start of the title.
    pub(super) fn is(&mut self, kind: &str) -> &mut Self {
        kind.clone_into(&mut self.properties[0].1);
        self
    }

    pub(super) fn with(&mut self, name: &'static str, value: &str) -> &mut Self {
        self.properties.push((name, value.to_owned()));
        self
    }

    /// Adds the names of its table.
    pub(super) fn on(&mut self, table: &TableDescriptor, alias: Option<&str>) -> &mut Self {
        self.with("Relation Name", &table.name);
        if self.parts.verbose {
            self.with("Schema", &table.schema);
        }
        self.with("Alias", alias.unwrap_or(&table.name))
    }

    /// Returns the number of its reads from this node's cache and from shards, if they are wanted.
    fn buffers(&self) -> Option<[u64; 2]> {
        let costs = self.actual.as_ref()?.costs.as_ref()?.borrow();
        self.parts.buffers.then_some([costs.cache_reads, costs.round_trips])
    }

    /// Returns its numbers in groups. Each has its name in JSON, the text before it in a line, and its value.
    fn numbers(&self) -> Vec<Vec<(&'static str, &'static str, String)>> {
        let mut groups = Vec::from_iter(self.estimate.map(|[cost, rows, width]| {
            vec![
                ("Startup Cost", "  (cost=", "0.00".to_owned()),
                ("Total Cost", "..", format!("{cost:.2}")),
                ("Plan Rows", " rows=", format!("{rows:.0}")),
                ("Plan Width", " width=", format!("{width:.0}")),
            ]
        }));
        let Some(ActualRows { rows, loops, costs }) = &self.actual else { return groups };
        let runs = loops.get().max(1);
        let costs = costs.as_ref().filter(|_| self.parts.timing).map(|costs| costs.borrow());
        let mut actual = Vec::new();
        if let Some(costs) = &costs {
            let [startup, total] = [costs.startup, costs.total]
                .map(|time| format!("{:.3}", time.as_secs_f64() * 1e3 / runs as f64));
            actual.extend([
                ("Actual Startup Time", " (actual time=", startup),
                ("Actual Total Time", "..", total),
            ]);
        }
        actual.push((
            "Actual Rows",
            if costs.is_some() { " rows=" } else { " (actual rows=" },
            (rows.load(Ordering::Relaxed) / runs).to_string(),
        ));
        actual.push(("Actual Loops", " loops=", loops.get().to_string()));
        groups.push(actual);
        groups
    }

    /// Returns the number of shards and of round trips, if it has read any.
    fn requests(&self) -> Option<(usize, u64)> {
        let costs = self.actual.as_ref()?.costs.as_ref()?.borrow();
        (self.parts.timing && !costs.shards.is_empty())
            .then(|| (costs.shards.len(), costs.round_trips))
    }

    /// Returns the names of the nodes that have served its reads, if the cluster has several.
    fn nodes(&self) -> Option<Vec<String>> {
        let costs = self.actual.as_ref()?.costs.as_ref()?.borrow();
        (self.parts.timing && !costs.nodes.is_empty())
            .then(|| costs.nodes.iter().map(ToString::to_string).collect())
    }

    fn text(&self) -> String {
        let mut groups = self.numbers();
        let is_unused = self.actual.as_ref().is_some_and(|actual| actual.loops.get() == 0);
        groups.truncate(groups.len() - usize::from(is_unused));
        let line = groups.iter().fold(self.title.clone(), |line, group| {
            group.iter().fold(line, |line, (_, before, value)| line + before + value) + ")"
        });
        line + if is_unused { " (never executed)" } else { "" }
    }

    fn members(&self) -> Members {
        let mut all: Vec<_> =
            self.properties.iter().map(|(name, value)| (*name, string(value))).collect();
        all.insert(
            1,
            ("Parallel Aware", PlanMember::Plain(self.title.starts_with("Parallel").to_string())),
        );
        all.extend(
            self.numbers()
                .concat()
                .into_iter()
                .map(|(name, _, value)| (name, PlanMember::Plain(value))),
        );
        all.extend(self.requests().into_iter().flat_map(|(shards, trips)| {
            [
                ("Shards", PlanMember::Plain(shards.to_string())),
                ("Round Trips", PlanMember::Plain(trips.to_string())),
            ]
        }));
        all.extend(self.nodes().map(|nodes| ("Nodes", PlanMember::Keys(nodes))));
        all.extend(
            (!self.output.is_empty()).then(|| ("Output", PlanMember::Keys(self.output.clone()))),
        );
        let counts =
            self.buffers().into_iter().flatten().map(|count| PlanMember::Plain(count.to_string()));
        all.extend(["Shared Hit Blocks", "Shared Read Blocks"].into_iter().zip(counts));
        all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

impl Explanation {
    pub(super) fn node(&mut self, depth: usize, title: &str) -> &mut ExplainNode {
        let end =
            [" on ", " ("].iter().filter_map(|end| title.find(end)).min().unwrap_or(title.len());
        let node = ExplainNode {
            title: title.to_owned(),
            properties: vec![("Node Type", title[..end].to_owned())],
            parts: self.parts,
            ..ExplainNode::default()
        };
        self.lines.push((depth, ExplainLine::Node(node)));
        let Some((_, ExplainLine::Node(node))) = self.lines.last_mut() else {
            unreachable!("it was just added")
        };
        node
    }

    /// Returns a table as the title of a node names it.
    pub(super) fn relation_text(&self, table: &TableDescriptor, alias: Option<&str>) -> String {
        let schema = if self.parts.verbose { format!("{}.", table.schema) } else { String::new() };
        format!(
            "{schema}{}{}",
            table.name,
            alias.map(|alias| format!(" {alias}")).unwrap_or_default()
        )
    }

    /// Sets the counters of the node in a line.
    pub(super) fn count(&mut self, line: usize, actual: Option<&ActualRows>) {
        if let Some((_, ExplainLine::Node(node))) = self.lines.get_mut(line) {
            node.actual = actual.cloned();
        }
    }

    pub(super) fn detail(&mut self, depth: usize, text: &str) {
        self.lines.push((depth, ExplainLine::Detail(text.to_owned())));
    }

    pub(super) fn heading(&mut self, depth: usize, text: String) {
        self.lines.push((depth, ExplainLine::Heading(text)));
    }

    /// Returns the lines in PostgreSQL's layout.
    pub fn text(&self) -> Vec<String> {
        let mut out = Vec::new();
        for (depth, line) in &self.lines {
            budget::build(6 * depth);
            let pad = " ".repeat(6 * depth + 2);
            match line {
                ExplainLine::Node(node) => {
                    out.push(if *depth == 0 {
                        node.text()
                    } else {
                        format!("{}->  {}", &pad[6..], node.text())
                    });
                    if !node.output.is_empty() {
                        out.push(format!("{pad}Output: {}", node.output.join(", ")));
                    }
                    if let Some([hit, read]) = node.buffers().filter(|buffers| *buffers != [0, 0]) {
                        out.push(format!("{pad}Buffers: shared hit={hit} read={read}"));
                    }
                    out.extend(node.requests().map(|(shards, trips)| {
                        let nodes =
                            node.nodes().map(|nodes| format!("  Nodes: {}", nodes.join(", ")));
                        format!(
                            "{pad}Shards: {shards}  Round Trips: {trips}{}",
                            nodes.unwrap_or_default()
                        )
                    }));
                }
                ExplainLine::Detail(text) | ExplainLine::Heading(text) => out.push(pad + text),
            }
        }
        out.iter().map(|line| line.replace('\0', "")).collect()
    }

    /// Returns the document of a format other than text. `totals` are further numbers beside the plan.
    pub fn document(
        &self,
        format: ExplainFormat,
        settings: Option<&[(&str, String)]>,
        totals: Vec<(String, String)>,
    ) -> String {
        // The changes in WITH come first, and belong below the statement.
        let last = self.lines.iter().rposition(|line| matches!(line, (0, ExplainLine::Node(_))));
        let (mut changes, mut statement) = self.lines.split_at(last.unwrap_or(0));
        let changes = std::iter::from_fn(|| node_members(&mut changes, Vec::new())).collect();
        let plan = PlanMember::Object(node_members(&mut statement, changes).unwrap_or_default());
        let totals = totals.into_iter().map(|(name, value)| (name, PlanMember::Plain(value)));
        let settings = settings.map(|all| {
            let all = all.iter().map(|(name, value)| ((*name).to_owned(), string(value)));
            ("Settings".to_owned(), PlanMember::Object(all.collect()))
        });
        document(
            [("Plan".to_owned(), plan)].into_iter().chain(settings).chain(totals).collect(),
            format,
        )
    }
}

/// Takes the first node and all that belongs to it from the lines. `plans` are its first children.
fn node_members(lines: &mut &[(usize, ExplainLine)], mut plans: Vec<Members>) -> Option<Members> {
    budget::step();
    let (depth, ExplainLine::Node(node)) = lines.split_off_first()? else { return None };
    let mut members = node.members();
    let mut heading = None;
    let mut sides = ["Outer", "Inner"].into_iter();

    // Read the lines up to the next node that is not deeper. Deeper nodes are children, and details are members.
    while let Some((line_depth, line)) = lines.first().filter(|(line_depth, _)| depth <= line_depth)
    {
        match line {
            ExplainLine::Node(_) if line_depth == depth => break,
            ExplainLine::Node(_) => {
                let mut child = node_members(lines, Vec::new())?;
                let relation = match heading.take() {
                    Some(name) => {
                        child.insert(1, ("Subplan Name".to_owned(), string(name)));
                        if name.starts_with("SubPlan") { "SubPlan" } else { "InitPlan" }
                    }
                    None => sides
                        .next()
                        .filter(|_| {
                            !matches!(
                                &*node.title,
                                "Append" | "Merge Append" | "BitmapOr" | "BitmapAnd"
                            )
                        })
                        .unwrap_or("Member"),
                };
                child.insert(1, ("Parent Relationship".to_owned(), string(relation)));
                plans.push(child);
                continue;
            }
            ExplainLine::Heading(name) => heading = Some(name.as_str()),
            ExplainLine::Detail(text) => {
                members.extend(text.split_once(": ").map(|(name, value)| {
                    (
                        name.to_owned(),
                        if name.ends_with(" Key") {
                            PlanMember::Keys(vec![value.to_owned()])
                        } else {
                            string(value)
                        },
                    )
                }))
            }
        }
        *lines = &lines[1..];
    }
    members.extend((!plans.is_empty()).then(|| {
        ("Plans".to_owned(), PlanMember::Plans(plans.into_iter().map(PlanMember::Object).collect()))
    }));
    Some(members)
}
