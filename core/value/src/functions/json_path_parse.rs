//! Parser for SQL/JSON paths.
//!
//! # Source
//!
//! PostgreSQL 15, "The SQL/JSON Path Language"; `jsonpath_gram.y`. The methods `datetime` and `keyvalue` are not
//! supported.

use crate::expr::CompareOp;
use crate::types::json::quote;
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, sqlstate};

/// Maximum nesting depth of brackets in a path.
const DEPTH_MAX: usize = 32;
/// Maximum number of operators in a path. A chain of operators is as deep as it is long.
const OPERATORS_MAX: usize = 200;

/// A path.
#[derive(Debug)]
pub(crate) struct JsonPath {
    pub(crate) strict: bool,
    pub(crate) root: PathExpr,
}

/// An expression in a path. Conditions are expressions, too.
#[derive(Debug)]
pub(crate) enum PathExpr {
    /// `$`
    Root,
    /// `@`
    Current,
    /// `last`
    Last,
    /// `$name`
    Variable(String),
    /// A constant as JSON text.
    Literal(String),
    Steps(Box<PathExpr>, Vec<PathStep>),
    Arithmetic(char, Box<[PathExpr; 2]>),
    /// `-x` (true) or `+x`
    Sign(bool, Box<PathExpr>),
    Compare(CompareOp, Box<[PathExpr; 2]>),
    And(Box<[PathExpr; 2]>),
    Or(Box<[PathExpr; 2]>),
    Not(Box<PathExpr>),
    IsUnknown(Box<PathExpr>),
    Exists(Box<PathExpr>),
    StartsWith(Box<[PathExpr; 2]>),
    /// `like_regex`: the pattern, and whether case does not matter.
    Matches(Box<PathExpr>, String, bool),
}

/// A step from a value to others.
#[derive(Debug)]
pub(crate) enum PathStep {
    /// `.name`
    Member(String),
    /// `.*`
    AnyMember,
    /// `.**{from to last}`
    AnyLevel(usize, usize),
    /// `[*]`
    AnyElement,
    /// `[index, from to last]`
    Elements(Vec<(PathExpr, Option<PathExpr>)>),
    /// `? (condition)`
    Filter(PathExpr),
    /// `.name()`
    Method(String),
}

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
    operators: usize,
}

/// Parses a path.
///
/// # Errors
///
/// 42601 for a syntax error, 22P02 for an empty text, 54001 if the path nests too deeply.
pub(crate) fn parse(text: &str) -> Result<JsonPath, SqlError> {
    if text.trim().is_empty() {
        let message = format!("invalid input syntax for type jsonpath: \"{text}\"");
        return Err(SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message));
    }
    let mut parser = Parser { rest: text, depth: 0, operators: 0 };
    let strict = parser.word("strict");
    if !strict {
        parser.word("lax");
    }
    let root = parser.any()?;
    parser.skip();
    if parser.rest.is_empty() { Ok(JsonPath { strict, root }) } else { Err(parser.unexpected()) }
}

fn pair(left: PathExpr, right: PathExpr) -> Box<[PathExpr; 2]> {
    Box::new([left, right])
}

fn too_deep() -> SqlError {
    SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
}

fn is_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || !c.is_ascii()
}

impl Parser<'_> {
    fn skip(&mut self) {
        self.rest = self.rest.trim_start();
    }

    /// Reads a sign if it is next.
    fn sign(&mut self, sign: &str) -> bool {
        self.skip();
        let after = self.rest.strip_prefix(sign);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// Reads a keyword if it is next.
    fn word(&mut self, word: &str) -> bool {
        self.skip();
        let after = self.rest.strip_prefix(word).filter(|after| !after.starts_with(is_name));
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    /// Reads an operator if it is next, and counts it.
    fn operator(&mut self, sign: &str) -> Result<bool, SqlError> {
        if !self.sign(sign) {
            return Ok(false);
        }
        self.operators += 1;
        if self.operators <= OPERATORS_MAX { Ok(true) } else { Err(too_deep()) }
    }

    fn need(&mut self, sign: &str) -> Result<(), SqlError> {
        if self.sign(sign) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn unexpected(&mut self) -> SqlError {
        self.skip();
        let end = self.rest.find(|c: char| !is_name(c)).unwrap_or(self.rest.len());
        let first = self.rest.chars().next().map_or(0, char::len_utf8);
        let message = match &self.rest[..end.max(first)] {
            "" => "syntax error at end of jsonpath input".to_owned(),
            near => format!("syntax error at or near \"{near}\" of jsonpath input"),
        };
        SqlError::new(sqlstate::SYNTAX_ERROR, message)
    }

    /// Parses an expression or a condition.
    fn any(&mut self) -> Result<PathExpr, SqlError> {
        self.depth += 1;
        if DEPTH_MAX < self.depth {
            return Err(too_deep());
        }
        let mut expr = self.all()?;
        while self.operator("||")? {
            expr = PathExpr::Or(pair(expr, self.all()?));
        }
        self.depth -= 1;
        Ok(expr)
    }

    fn all(&mut self) -> Result<PathExpr, SqlError> {
        let mut expr = self.comparison()?;
        while self.operator("&&")? {
            expr = PathExpr::And(pair(expr, self.comparison()?));
        }
        Ok(expr)
    }

    fn comparison(&mut self) -> Result<PathExpr, SqlError> {
        let left = self.sum()?;
        let signs = [
            ("==", CompareOp::Eq),
            ("!=", CompareOp::Ne),
            ("<>", CompareOp::Ne),
            ("<=", CompareOp::Le),
            (">=", CompareOp::Ge),
            ("<", CompareOp::Lt),
            (">", CompareOp::Gt),
        ];
        for (sign, op) in signs {
            if self.sign(sign) {
                return Ok(PathExpr::Compare(op, pair(left, self.sum()?)));
            }
        }
        if self.word("starts") {
            return if self.word("with") {
                Ok(PathExpr::StartsWith(pair(left, self.value()?)))
            } else {
                Err(self.unexpected())
            };
        }
        if self.word("like_regex") {
            let pattern = self.string()?;
            let flags = if self.word("flag") { self.string()? } else { String::new() };
            return Ok(PathExpr::Matches(Box::new(left), pattern, flags.contains('i')));
        }
        if self.word("is") {
            let is_unknown = self.word("unknown");
            return if is_unknown {
                Ok(PathExpr::IsUnknown(Box::new(left)))
            } else {
                Err(self.unexpected())
            };
        }
        Ok(left)
    }

    fn sum(&mut self) -> Result<PathExpr, SqlError> {
        let mut expr = self.product()?;
        loop {
            let op = match () {
                () if self.operator("+")? => '+',
                () if self.operator("-")? => '-',
                () => return Ok(expr),
            };
            expr = PathExpr::Arithmetic(op, pair(expr, self.product()?));
        }
    }

    fn product(&mut self) -> Result<PathExpr, SqlError> {
        let mut expr = self.signed()?;
        loop {
            let op = match () {
                () if self.operator("*")? => '*',
                () if self.operator("/")? => '/',
                () if self.operator("%")? => '%',
                () => return Ok(expr),
            };
            expr = PathExpr::Arithmetic(op, pair(expr, self.signed()?));
        }
    }

    fn signed(&mut self) -> Result<PathExpr, SqlError> {
        let mut signs = Vec::new();
        loop {
            match () {
                () if self.operator("-")? => signs.push(true),
                () if self.operator("+")? => signs.push(false),
                () => break,
            }
        }
        let mut expr = self.value()?;
        while let Some(negative) = signs.pop() {
            expr = PathExpr::Sign(negative, Box::new(expr));
        }
        Ok(expr)
    }

    /// Parses a value and the steps after it.
    fn value(&mut self) -> Result<PathExpr, SqlError> {
        let base = self.base()?;
        let mut steps = Vec::new();
        while let Some(step) = self.step()? {
            steps.push(step);
        }
        Ok(if steps.is_empty() { base } else { PathExpr::Steps(Box::new(base), steps) })
    }

    fn base(&mut self) -> Result<PathExpr, SqlError> {
        if self.sign("$") {
            return Ok(match self.rest.chars().next() {
                Some('"') => PathExpr::Variable(self.string()?),
                Some(c) if is_name(c) => PathExpr::Variable(self.name()),
                _ => PathExpr::Root,
            });
        }
        if self.sign("@") {
            return Ok(PathExpr::Current);
        }
        if self.operator("!")? {
            return Ok(PathExpr::Not(Box::new(self.base()?)));
        }
        if self.sign("(") {
            let expr = self.any()?;
            self.need(")")?;
            return Ok(expr);
        }
        if self.word("last") {
            return Ok(PathExpr::Last);
        }
        if self.word("exists") {
            self.need("(")?;
            let expr = self.any()?;
            self.need(")")?;
            return Ok(PathExpr::Exists(Box::new(expr)));
        }
        for word in ["true", "false", "null"] {
            if self.word(word) {
                return Ok(PathExpr::Literal(word.to_owned()));
            }
        }
        if self.rest.starts_with('"') {
            let mut text = String::new();
            quote(&mut text, &self.string()?);
            return Ok(PathExpr::Literal(text));
        }
        self.number()
    }

    fn number(&mut self) -> Result<PathExpr, SqlError> {
        let digits = |text: &str| text.bytes().take_while(u8::is_ascii_digit).count();
        let mut end = digits(self.rest);
        if let Some(fraction) = self.rest[end..].strip_prefix('.')
            && 0 < digits(fraction)
        {
            end += 1 + digits(fraction);
        }
        if end == 0 {
            return Err(self.unexpected());
        }
        if let Some(exponent) = self.rest[end..].strip_prefix(['e', 'E']) {
            let unsigned = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
            if 0 < digits(unsigned) {
                end += 1 + exponent.len() - unsigned.len() + digits(unsigned);
            }
        }
        let number = Numeric::parse(&self.rest[..end])?;
        self.rest = &self.rest[end..];
        Ok(PathExpr::Literal(number.to_string()))
    }

    fn name(&mut self) -> String {
        let end = self.rest.find(|c| !is_name(c)).unwrap_or(self.rest.len());
        let name = self.rest[..end].to_owned();
        self.rest = &self.rest[end..];
        name
    }

    /// Parses a string in double quotes.
    fn string(&mut self) -> Result<String, SqlError> {
        self.need("\"")?;
        let mut out = String::new();
        let mut chars = self.rest.char_indices();
        while let Some((at, c)) = chars.next() {
            let escaped = match c {
                '"' => {
                    self.rest = &self.rest[at + 1..];
                    return Ok(out);
                }
                '\\' => chars.next().map(|(_, c)| c),
                _ => {
                    out.push(c);
                    continue;
                }
            };
            out.push(match escaped {
                Some('n') => '\n',
                Some('t') => '\t',
                Some('r') => '\r',
                Some('b') => '\u{8}',
                Some('f') => '\u{c}',
                Some('u' | 'x') => {
                    return Err(SqlError::unsupported("a character code in a jsonpath string"));
                }
                Some(other) => other,
                None => break,
            });
        }
        self.rest = "";
        Err(self.unexpected())
    }

    fn step(&mut self) -> Result<Option<PathStep>, SqlError> {
        if self.sign("?") {
            self.need("(")?;
            let condition = self.any()?;
            self.need(")")?;
            return Ok(Some(PathStep::Filter(condition)));
        }
        if self.sign("[") {
            if self.sign("*") {
                self.need("]")?;
                return Ok(Some(PathStep::AnyElement));
            }
            let mut ranges = Vec::new();
            loop {
                let from = self.any()?;
                let to = if self.word("to") { Some(self.any()?) } else { None };
                ranges.push((from, to));
                if !self.sign(",") {
                    break;
                }
            }
            self.need("]")?;
            return Ok(Some(PathStep::Elements(ranges)));
        }
        if !self.sign(".") {
            return Ok(None);
        }
        if self.sign("**") {
            return self.levels().map(Some);
        }
        if self.sign("*") {
            return Ok(Some(PathStep::AnyMember));
        }
        self.skip();
        if self.rest.starts_with('"') {
            return Ok(Some(PathStep::Member(self.string()?)));
        }
        if !self.rest.starts_with(is_name) {
            return Err(self.unexpected());
        }
        let name = self.name();
        if !self.sign("(") {
            return Ok(Some(PathStep::Member(name)));
        }
        match name.as_str() {
            "type" | "size" | "double" | "ceiling" | "floor" | "abs" => {
                self.need(")").map(|()| Some(PathStep::Method(name)))
            }
            _ => Err(SqlError::unsupported(format!("the jsonpath method {name}()"))),
        }
    }

    /// Parses the levels after `.**`.
    fn levels(&mut self) -> Result<PathStep, SqlError> {
        if !self.sign("{") {
            return Ok(PathStep::AnyLevel(0, usize::MAX));
        }
        let from = self.level()?;
        let to = if self.word("to") { self.level()? } else { from };
        self.need("}")?;
        Ok(PathStep::AnyLevel(from, to))
    }

    fn level(&mut self) -> Result<usize, SqlError> {
        if self.word("last") {
            return Ok(usize::MAX);
        }
        self.skip();
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let level = self.rest[..digits].parse().map_err(|_| self.unexpected())?;
        self.rest = &self.rest[digits..];
        Ok(level)
    }
}
