//! Parser for XPath 1.0.

use std::collections::BTreeMap;
use std::rc::Rc;

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::stack;
use xmlparser::XmlCharExt;

use crate::types::bounds::WorkBudget;

/// Maximum nesting depth of brackets and signs.
const DEPTH_MAX: usize = 64;
/// Units of work for an operand or a step. They also limit the memory of an expression.
const PART_UNITS: u64 = 10;
/// The binary operators, from the lowest level to the highest.
#[rustfmt::skip]
const LEVELS: [&[&str]; 7] =
    [&["or"], &["and"], &["=", "!="], &["<=", "<", ">=", ">"], &["+", "-"], &["*", "div", "mod"], &["|"]];
#[rustfmt::skip]
const AXES: [&str; 13] = [
    "ancestor", "ancestor-or-self", "attribute", "child", "descendant", "descendant-or-self", "following",
    "following-sibling", "namespace", "parent", "preceding", "preceding-sibling", "self",
];
const NODE_TYPES: [&str; 4] = ["node", "text", "comment", "processing-instruction"];

/// The URI for each prefix.
pub(crate) type XmlPrefixes<'a> = BTreeMap<&'a str, Rc<str>>;

/// An expression.
pub(crate) enum XPath {
    Root,
    Current,
    Number(f64),
    Literal(String),
    /// A function, or `-` for a sign.
    Call(String, Vec<XPath>),
    /// Operators of one level with their right operands.
    Chain(Box<XPath>, Vec<(&'static str, XPath)>),
    /// Nodes, predicates for the whole set, and steps.
    Path(Box<XPath>, Vec<XPath>, Vec<XPathStep>),
}

/// A step. A test that is `None` accepts all nodes.
#[derive(Default)]
pub(crate) struct XPathStep {
    pub(super) axis: &'static str,
    /// One of the node types. It is empty for the test of a name.
    pub(super) node_type: &'static str,
    pub(super) uri: Option<Rc<str>>,
    pub(super) name: Option<String>,
    pub(super) predicates: Vec<XPath>,
}

/// Returns the error for a wrong expression. Its code is that of PostgreSQL 18. Version 15 reports an internal error.
pub(super) fn invalid_path(detail: &str) -> SqlError {
    SqlError::new(SqlState::new("10608"), "invalid XPath expression").detail(detail)
}

impl XPath {
    /// Parses an expression.
    pub(crate) fn parse(
        text: &str,
        prefixes: &XmlPrefixes<'_>,
        budget: WorkBudget,
    ) -> Result<Self, SqlError> {
        if text.is_empty() {
            return Err(SqlError::new(sqlstate::DATA_EXCEPTION, "empty XPath expression"));
        }
        budget.spend(text.len() as u64 / 16)?;
        let mut parser = Parser { rest: text.trim_ascii_start(), depth: 0, prefixes, budget };
        let path = parser.level(0)?;
        if parser.rest.is_empty() { Ok(path) } else { Err(invalid_path("Invalid expression")) }
    }
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    /// The text from the next token on.
    rest: &'a str,
    depth: usize,
    prefixes: &'a XmlPrefixes<'a>,
    budget: WorkBudget,
}

fn any_node(axis: &'static str) -> XPathStep {
    XPathStep { axis, node_type: "node", ..XPathStep::default() }
}

impl<'a> Parser<'a> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).map(|rest| self.rest = rest.trim_ascii_start()).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<(), SqlError> {
        if self.eat(token) { Ok(()) } else { Err(invalid_path("Invalid expression")) }
    }

    fn take(&mut self, class: fn(char) -> bool) -> &'a str {
        let (token, rest) =
            self.rest.split_at(self.rest.find(|c| !class(c)).unwrap_or(self.rest.len()));
        self.rest = rest.trim_ascii_start();
        token
    }

    fn name(&mut self) -> Option<&'a str> {
        let is_next = self.rest.starts_with(|c: char| c != ':' && c.is_xml_name_start());
        is_next.then(|| self.take(|c| c != ':' && c.is_xml_name()))
    }

    /// Reads one of some names and a token, if both are next.
    fn name_before(&mut self, names: &[&'static str], token: &str) -> Option<&'static str> {
        let mut ahead = *self;
        let name = ahead.name().filter(|_| ahead.eat(token))?;
        names.iter().copied().find(|candidate| *candidate == name).inspect(|_| *self = ahead)
    }

    fn literal(&mut self) -> Option<String> {
        let (text, rest) = self.rest.strip_prefix(['"', '\''])?.split_once(&self.rest[..1])?;
        self.rest = rest.trim_ascii_start();
        Some(text.to_owned())
    }

    /// Parses an inner expression and the token after it.
    fn inner(&mut self, level: usize, end: &str) -> Result<XPath, SqlError> {
        stack::check()?;
        if self.depth == DEPTH_MAX {
            return Err(SqlError::new(
                sqlstate::STATEMENT_TOO_COMPLEX,
                "stack depth limit exceeded",
            ));
        }
        self.depth += 1;
        let path = self.level(level)?;
        self.depth -= 1;
        self.expect(end).map(|()| path)
    }

    fn level(&mut self, level: usize) -> Result<XPath, SqlError> {
        let Some(operators) = LEVELS.get(level) else { return self.path() };
        if level + 1 == LEVELS.len() && self.eat("-") {
            return Ok(XPath::Call("-".into(), vec![self.inner(level, "")?]));
        }
        let first = self.level(level + 1)?;
        let mut others = Vec::new();
        while let Some(op) = operators.iter().find(|op| self.eat(op)) {
            others.push((*op, self.level(level + 1)?));
        }
        Ok(if others.is_empty() { first } else { XPath::Chain(Box::new(first), others) })
    }

    fn path(&mut self) -> Result<XPath, SqlError> {
        self.budget.spend(PART_UNITS)?;
        let (start, predicates, mut steps) = match self.primary()? {
            Some(value) if !self.rest.starts_with(['/', '[']) => return Ok(value),
            Some(value) => (value, self.predicates()?, Vec::new()),
            None if self.rest.starts_with('/') => (XPath::Root, Vec::new(), Vec::new()),
            None => (XPath::Current, Vec::new(), vec![self.step()?]),
        };
        while self.eat("/") {
            let has_step =
                self.rest.starts_with(|c: char| c.is_xml_name_start() || "/.@*".contains(c));
            if matches!(start, XPath::Root) && steps.is_empty() && !has_step {
                break;
            }
            steps.extend(self.eat("/").then(|| any_node("descendant-or-self")));
            steps.push(self.step()?);
        }
        Ok(XPath::Path(Box::new(start), predicates, steps))
    }

    /// Parses an operand that is no path, if one is next.
    fn primary(&mut self) -> Result<Option<XPath>, SqlError> {
        let mut number = *self;
        let mut call = *self;
        let mut args = Vec::new();
        if let Ok(value) = number.take(|c| c.is_ascii_digit() || c == '.').parse() {
            *self = number;
            return Ok(Some(XPath::Number(value)));
        } else if self.eat("(") {
            return self.inner(0, ")").map(Some);
        }
        let name = call.name().filter(|name| !NODE_TYPES.contains(name) && call.eat("("));
        let Some(name) = name else { return Ok(self.literal().map(XPath::Literal)) };
        *self = call;
        while !self.eat(")") {
            self.expect(if args.is_empty() { "" } else { "," })?;
            args.push(self.inner(0, "")?);
        }
        Ok(Some(XPath::Call(name.to_owned(), args)))
    }

    fn predicates(&mut self) -> Result<Vec<XPath>, SqlError> {
        std::iter::from_fn(|| self.eat("[").then(|| self.inner(0, "]"))).collect()
    }

    fn step(&mut self) -> Result<XPathStep, SqlError> {
        self.budget.spend(PART_UNITS)?;
        if self.eat(".") {
            return Ok(any_node(if self.eat(".") { "parent" } else { "self" }));
        }
        let axis = if self.eat("@") { Some("attribute") } else { self.name_before(&AXES, "::") };
        let mut step = XPathStep { axis: axis.unwrap_or("child"), ..XPathStep::default() };
        if let Some(node_type) = self.name_before(&NODE_TYPES, "(") {
            step.node_type = node_type;
            step.name = if node_type == "processing-instruction" { self.literal() } else { None };
            self.expect(")")?;
        } else {
            let mut name = self.name();
            step.uri = name.map(|_| "".into());
            if let Some(prefix) = name.filter(|_| self.eat(":")) {
                let uri = self.prefixes.get(prefix).cloned();
                step.uri = Some(uri.ok_or_else(|| invalid_path("Undefined namespace prefix"))?);
                name = self.name();
            }
            self.expect(if name.is_none() { "*" } else { "" })?;
            step.name = name.map(str::to_owned);
        }
        Ok(XPathStep { predicates: self.predicates()?, ..step })
    }
}
