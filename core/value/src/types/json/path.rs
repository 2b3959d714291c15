//! Parser for SQL/JSON paths.
//!
//! # Source
//!
//! PostgreSQL 15, "The SQL/JSON Path Language"; `jsonpath_gram.y`.

use crate::expr::{CompareOp, with_regex};
use crate::types::bounds::WorkBudget;
use crate::types::json::{escape_error, quote};
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::escape::{EscapeFault, unicode_escape};
use shardforge_base::stack;

/// Maximum nesting depth of brackets in a path. Its printed form can have a pair for each operator.
const DEPTH_MAX: usize = OPERATORS_MAX + 32;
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
    /// `like_regex`: the pattern and the flags.
    Matches(Box<PathExpr>, String, String),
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
    /// `.datetime(template)`
    Datetime(Option<String>),
}

struct Parser<'a> {
    rest: &'a str,
    depth: usize,
    operators: usize,
    /// The numbers of open filters and subscripts.
    filters: usize,
    subscripts: usize,
    budget: WorkBudget,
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
    let mut parser = Parser {
        rest: text,
        depth: 0,
        operators: 0,
        filters: 0,
        subscripts: 0,
        budget: WorkBudget::begin(),
    };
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
    !c.is_ascii_whitespace() && !"?%$.[]{}()|&!=<>@#,*:-+/\"".contains(c)
}

fn syntax(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::SYNTAX_ERROR, message)
}

fn near(what: &str, token: &str) -> SqlError {
    syntax(format!("{what} at or near \"{token}\" of jsonpath input"))
}

/// Whether a text matches a pattern with the flags of XQuery.
pub(crate) fn like_regex(text: &str, pattern: &str, flags: &str) -> Result<bool, SqlError> {
    let option = match ['q', 'x', 's', 'm'].map(|flag| flags.contains(flag)) {
        [true, ..] => 'q',
        [_, true, ..] => {
            let message = "XQuery \"x\" flag (expanded regular expressions) is not implemented";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        [.., false, false] => 'p',
        [.., false, true] => 'n',
        [.., true, false] => 's',
        [.., true, true] => 'w',
    };
    with_regex(&format!("(?{option}){pattern}"), flags.contains('i'), |search| {
        search.is_match(text)
    })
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
        stack::check()?;
        self.budget.spend(1)?;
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
            if let Some(c) = flags.chars().find(|c| !"ismxq".contains(*c)) {
                let detail =
                    format!("Unrecognized flag character \"{c}\" in LIKE_REGEX predicate.");
                return Err(syntax("invalid input syntax for type jsonpath").detail(detail));
            }
            // Put the flags in a fixed order, and try the pattern so that an invalid one fails during parsing.
            let flags: String = "ismxq".chars().filter(|c| flags.contains(*c)).collect();
            like_regex("", &pattern, &flags)?;
            self.budget.check(0)?;
            return Ok(PathExpr::Matches(Box::new(left), pattern, flags));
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
            expr = match &expr {
                PathExpr::Literal(text) if let Ok(number) = Numeric::parse(text) => {
                    PathExpr::Literal(if negative { number.negate() } else { number }.to_string())
                }
                _ => PathExpr::Sign(negative, Box::new(expr)), // no constant number
            };
        }
        Ok(expr)
    }

    /// Parses a value and the steps after it.
    fn value(&mut self) -> Result<PathExpr, SqlError> {
        let base = self.base()?;
        let mut steps = Vec::new();
        while let Some(step) = self.step()? {
            self.budget.spend(1)?;
            steps.push(step);
        }
        Ok(if steps.is_empty() { base } else { PathExpr::Steps(Box::new(base), steps) })
    }

    fn base(&mut self) -> Result<PathExpr, SqlError> {
        // `$` is the root, or begins the name of a variable.
        if self.sign("$") {
            return Ok(match self.rest.chars().next() {
                Some('"') => PathExpr::Variable(self.string()?),
                Some(c) if is_name(c) => PathExpr::Variable(self.characters(is_name)?),
                _ => PathExpr::Root,
            });
        }
        if self.sign("@") {
            return (0 < self.filters)
                .then_some(PathExpr::Current)
                .ok_or_else(|| syntax("@ is not allowed in root expressions"));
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
            return (0 < self.subscripts)
                .then_some(PathExpr::Last)
                .ok_or_else(|| syntax("LAST is allowed only in array subscripts"));
        }
        if self.word("exists") {
            self.need("(")?;
            let expr = self.any()?;
            self.need(")")?;
            return Ok(PathExpr::Exists(Box::new(expr)));
        }

        // Anything else is a literal: a keyword, a string or a number.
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
        let mut end = if self.rest.starts_with('0') { 1 } else { digits(self.rest) };
        if let Some(fraction) = self.rest[end..].strip_prefix('.')
            && 0 < end + digits(fraction)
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
        if self.rest[end..].starts_with(is_name) {
            return Err(near(
                "trailing junk after numeric literal",
                &self.rest[..self.rest.ceil_char_boundary(end + 1)],
            ));
        }
        let number = Numeric::parse(&self.rest[..end])?.to_string();
        self.budget.spend(number.len() as u64 / 8)?;
        self.rest = &self.rest[end..];
        Ok(PathExpr::Literal(number))
    }

    /// Parses a string in double quotes.
    fn string(&mut self) -> Result<String, SqlError> {
        self.need("\"")?;
        let text = self.characters(|c| c != '"')?;
        self.need("\"").map(|()| text)
    }

    /// Reads escapes and the characters of a class.
    fn characters(&mut self, class: fn(char) -> bool) -> Result<String, SqlError> {
        let mut out = String::new();
        loop {
            let mut chars = self.rest.chars();
            out.push(match chars.next().filter(|c| class(*c)) {
                None => return Ok(out),
                Some('\\') => match chars
                    .next()
                    .ok_or_else(|| near("unexpected end after backslash", "\\"))?
                {
                    'u' | 'x' => {
                        out.push(self.code()?);
                        continue;
                    }
                    c => "bfnrtv".find(c).map_or(c, |at| b"\x08\x0c\n\r\t\x0b"[at].into()),
                },
                Some(c) => c,
            });
            self.rest = chars.as_str();
        }
    }

    /// Reads `\xNN`, `\uNNNN` or `\u{N…}`.
    fn code(&mut self) -> Result<char, SqlError> {
        let text = self.rest;
        let braced = text
            .strip_prefix(r"\u{")
            .and_then(|digits| digits.bytes().take(7).position(|byte| byte == b'}'));
        let forms = [(r"\u{", braced.unwrap_or(0)), (r"\u", 4), (r"\x", 2)];
        let found = unicode_escape(&mut self.rest, &forms).map_err(|(fault, _)| {
            let token = &text[..2 + text[2..].bytes().take_while(u8::is_ascii_hexdigit).count()];
            match fault {
                EscapeFault::Digits if text.starts_with(r"\x") => {
                    near("invalid hex character sequence", token)
                }
                EscapeFault::Digits => near("invalid unicode sequence", token),
                EscapeFault::Code(_) | EscapeFault::Pair(_) => escape_error(fault, "jsonpath"),
            }
        })?;
        self.rest = &self.rest[usize::from(braced.is_some())..];
        Ok(found)
    }

    fn step(&mut self) -> Result<Option<PathStep>, SqlError> {
        // A filter: `? (condition)`.
        if self.sign("?") {
            self.need("(")?;
            self.filters += 1;
            let condition = self.any()?;
            self.filters -= 1;
            self.need(")")?;
            return Ok(Some(PathStep::Filter(condition)));
        }

        // Subscripts: `[*]`, or a list such as `[1, 3 to 5]`.
        if self.sign("[") {
            if self.sign("*") {
                self.need("]")?;
                return Ok(Some(PathStep::AnyElement));
            }
            let mut ranges = Vec::new();
            self.subscripts += 1;
            loop {
                let from = self.any()?;
                let to = if self.word("to") { Some(self.any()?) } else { None };
                ranges.push((from, to));
                if !self.sign(",") {
                    break;
                }
            }
            self.need("]")?;
            self.subscripts -= 1;
            return Ok(Some(PathStep::Elements(ranges)));
        }

        // All other steps begin with a dot: wildcards, members and methods.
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
        let name = self.characters(is_name)?;

        // A name is a method if a parenthesis follows it.
        if !self.sign("(") {
            return Ok(Some(PathStep::Member(name)));
        }
        match name.as_str() {
            "type" | "size" | "double" | "ceiling" | "floor" | "abs" | "keyvalue" => {
                self.need(")").map(|()| Some(PathStep::Method(name)))
            }
            "datetime" if self.sign(")") => Ok(Some(PathStep::Datetime(None))),
            "datetime" => {
                let template = self.string()?;
                self.need(")").map(|()| Some(PathStep::Datetime(Some(template))))
            }
            _ => Err(near("syntax error", "(")),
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
