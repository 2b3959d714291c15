//! Evaluates XPath. Each visited node and each built string counts towards the work budget of the call.

use std::collections::BTreeSet;

use shardforge_base::error::SqlError;
use shardforge_base::{stack, work};

use super::path::{XPath, XPathStep, invalid_path};
use super::tree::{XmlKind, XmlTree};
use crate::types::bounds::WorkBudget;

/// The value of an expression. Nodes are in document order.
pub(crate) enum XPathValue {
    Nodes(Vec<usize>),
    Truth(bool),
    Number(f64),
    Text(String),
}

use XPathValue::{Nodes, Number, Text, Truth};

/// The evaluation of an expression for one node.
#[derive(Clone, Copy)]
pub(crate) struct XPathRun<'a> {
    pub(super) tree: &'a XmlTree,
    pub(crate) budget: WorkBudget,
    pub(super) node: usize,
    /// `position()` and `last()`.
    pub(super) place: (usize, usize),
}

impl XPathValue {
    pub(super) fn truth(&self) -> bool {
        match self {
            Nodes(nodes) => !nodes.is_empty(),
            Truth(value) => *value,
            Number(value) => 0.0 < value.abs(),
            Text(text) => !text.is_empty(),
        }
    }

    pub(super) fn nodes(&self) -> Result<&[usize], SqlError> {
        if let Nodes(nodes) = self { Ok(nodes) } else { Err(invalid_path("Invalid type")) }
    }
}

/// Returns a number with at most 15 digits, as PostgreSQL's library for XML does.
fn number_text(value: f64) -> String {
    let rounded: f64 = format!("{value:.14e}").parse().unwrap_or(value);
    let is_plain = value == f64::from(value as i32) || (1e-5..=1e9).contains(&value.abs());
    match format!("{rounded:e}").split_once('e').filter(|_| !is_plain) {
        Some((digits, power)) => format!("{digits}e{:+03}", power.parse::<i32>().unwrap_or(0)),
        None => (rounded + 0.0).to_string().replace("inf", "Infinity"),
    }
}

impl<'a> XPathRun<'a> {
    pub(crate) fn new(tree: &'a XmlTree, node: usize) -> Self {
        Self { tree, budget: WorkBudget::begin(), node, place: (1, 1) }
    }

    /// Converts a value as `string()` does.
    pub(crate) fn string(&self, value: &XPathValue) -> String {
        match value {
            Nodes(nodes) => nodes.first().map(|at| self.tree.string(*at)).unwrap_or_default(),
            Truth(value) => value.to_string(),
            Number(value) => number_text(*value),
            Text(text) => text.clone(),
        }
    }

    /// Converts a value as `number()` does.
    pub(super) fn number(&self, value: &XPathValue) -> f64 {
        match value {
            Truth(value) => f64::from(*value),
            Number(value) => *value,
            Nodes(_) => self.number(&Text(self.string(value))),
            Text(text) if text.contains(['i', 'I']) || text.trim_ascii().starts_with('+') => {
                f64::NAN
            }
            Text(text) => text.trim_ascii().parse().unwrap_or(f64::NAN),
        }
    }

    /// Returns the value of an expression.
    pub(crate) fn value(&self, path: &XPath) -> Result<XPathValue, SqlError> {
        stack::check()?;
        let value = match path {
            XPath::Root => Nodes(vec![0]),
            XPath::Current => Nodes(vec![self.node]),
            XPath::Number(value) => Number(*value),
            XPath::Literal(text) => Text(text.clone()),
            XPath::Call(name, args) => {
                self.call(name, args.iter().map(|arg| self.value(arg)).collect::<Result<_, _>>()?)?
            }
            XPath::Chain(first, others) => {
                others.iter().try_fold(self.value(first)?, |left, operation| {
                    self.binary(left, operation.0, &operation.1)
                })?
            }
            XPath::Path(start, predicates, steps) => {
                let nodes = self.filtered(self.value(start)?.nodes()?.to_vec(), predicates)?;
                Nodes(steps.iter().try_fold(nodes, |nodes, step| self.step(&nodes, step))?)
            }
        };
        self.spend(&value).map(|()| value)
    }

    fn spend(&self, value: &XPathValue) -> Result<(), SqlError> {
        self.budget.spend(if let Text(text) = value { 1 + text.len() as u64 / 32 } else { 1 })
    }

    fn binary(&self, left: XPathValue, op: &str, right: &XPath) -> Result<XPathValue, SqlError> {
        self.budget.spend(1)?;
        if op == if left.truth() { "or" } else { "and" } {
            return Ok(Truth(left.truth()));
        }
        let right = self.value(right)?;
        Ok(match op {
            "or" | "and" => Truth(right.truth()),
            "|" => {
                let all = [left.nodes()?, right.nodes()?].concat();
                self.budget.spend(all.len() as u64 / 2)?;
                Nodes(BTreeSet::from_iter(all).into_iter().collect())
            }
            "+" => Number(self.number(&left) + self.number(&right)),
            "-" => Number(self.number(&left) - self.number(&right)),
            "*" => Number(self.number(&left) * self.number(&right)),
            "div" => Number(self.number(&left) / self.number(&right)),
            "mod" => Number(self.number(&left) % self.number(&right)),
            _ => Truth(self.compare(&left, op, &right)?),
        })
    }

    /// A comparison with nodes is true if it is true for one of them.
    fn compare(&self, left: &XPathValue, op: &str, right: &XPathValue) -> Result<bool, SqlError> {
        self.spend(left).and(self.spend(right))?;
        let is_equality = matches!(op, "=" | "!=");
        let by_truth = Some(left.truth().cmp(&right.truth()));
        let order = match (left, right) {
            (Nodes(_), Truth(_)) | (Truth(_), Nodes(_)) => by_truth,
            (Nodes(nodes), _) | (_, Nodes(nodes)) => {
                for node_text in nodes.iter().map(|at| Text(self.tree.string(*at))) {
                    let sides = if matches!(left, Nodes(_)) {
                        (&node_text, right)
                    } else {
                        (left, &node_text)
                    };
                    if self.compare(sides.0, op, sides.1)? {
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            (Truth(_), _) | (_, Truth(_)) if is_equality => by_truth,
            (Text(left), Text(right)) if is_equality => Some(left.cmp(right)),
            _ => self.number(left).partial_cmp(&self.number(right)),
        };
        let sign = order.map(|order| ['<', '=', '>'][(order as i8 + 1) as usize]);
        Ok(if op == "!=" { sign != Some('=') } else { sign.is_some_and(|sign| op.contains(sign)) })
    }

    fn step(&self, from: &[usize], step: &XPathStep) -> Result<Vec<usize>, SqlError> {
        let mut all = BTreeSet::new();
        self.budget.spend(1)?;
        for at in from {
            let mut nodes = self.tree.axis(*at, step.axis);
            nodes.retain(|node| self.budget.check(0).is_ok() && self.passes(*node, step));
            self.budget.spend(1 + nodes.len() as u64 / 2)?;
            all.extend(self.filtered(nodes, &step.predicates)?);
        }
        Ok(all.into_iter().collect())
    }

    fn passes(&self, at: usize, step: &XPathStep) -> bool {
        let node = &self.tree.0[at];
        let has_type = match step.node_type {
            "" => node.kind == XmlKind::Element || matches!(step.axis, "attribute" | "namespace"),
            "text" => node.is_text(),
            "comment" => node.kind == XmlKind::Comment,
            other => other == "node" || node.kind == XmlKind::Instruction,
        };
        let uri = &self.tree.0[node.namespace].value;
        work::charge_bytes(uri.len());
        has_type
            && step.name.as_ref().is_none_or(|name| name == node.local_name())
            && step.uri.as_ref().is_none_or(|wanted_uri| **wanted_uri == **uri)
    }

    fn filtered(
        &self,
        mut nodes: Vec<usize>,
        predicates: &[XPath],
    ) -> Result<Vec<usize>, SqlError> {
        for predicate in predicates {
            self.budget.spend(1)?;
            let last = nodes.len();
            for (position, node) in (1..).zip(std::mem::take(&mut nodes)) {
                let run = Self { node, place: (position, last), ..*self };
                let is_kept = match run.value(predicate)? {
                    Number(wanted) => wanted == position as f64,
                    other => other.truth(),
                };
                nodes.extend(is_kept.then_some(node));
            }
        }
        Ok(nodes)
    }
}
