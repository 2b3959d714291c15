//! Parses and evaluates the expressions of `\set` and `\if`.
//!
//! # Source
//!
//! PostgreSQL's manual, "pgbench", the tables of operators and functions.

use std::collections::BTreeMap;

use shardforge_core::base::rng::Rng;

use super::functions::{self, Value};

/// Most tokens of an expression. It also limits the depth of all recursions.
const TOKENS_MAX: usize = 500;
/// The infix operators, from the lowest precedence to the highest. NOT binds between `and` and `is`.
const LEVELS: [&[&str]; 7] = [
    &["or"],
    &["and"],
    &["is", "isnull", "notnull"],
    &["=", "<>", "!=", "<", "<=", ">", ">="],
    &["|", "#", "&", "<<", ">>"],
    &["+", "-"],
    &["*", "/", "%"],
];

/// The variables of a client, as the texts that replace them in statements.
pub(super) type Variables = BTreeMap<String, String>;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Expression {
    Constant(Value),
    Variable(String),
    /// A function or an operator. `case` has a condition and two results.
    Call(String, Vec<Expression>),
}

pub(super) fn is_name_part(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

impl Expression {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut tokens = tokens(text)?;
        tokens.reverse();
        let mut parser = Parser(tokens);
        let parsed = parser.infix(0)?;
        if parser.0.is_empty() { Ok(parsed) } else { Err(parser.unexpected("an operator")) }
    }

    pub(super) fn evaluate(&self, values: &Variables, rng: &mut Rng) -> Result<Value, String> {
        let (name, arguments) = match self {
            Self::Constant(value) => return Ok(*value),
            Self::Variable(name) => {
                let text = values.get(name).ok_or_else(|| undefined(name))?;
                return Value::parse(text)
                    .ok_or_else(|| format!(":{name} is \"{text}\", which is not a number"));
            }
            Self::Call(name, arguments) => (name.as_str(), arguments),
        };
        let mut value = |at: usize| arguments[at].evaluate(values, rng);
        match name {
            "case" => {
                let at = if value(0)?.is_true() { 1 } else { 2 };
                value(at)
            }
            "and" | "or" => match value(0)? {
                Value::Null => Ok(Value::Null),
                left if left.is_true() == (name == "or") => Ok(Value::Bool(name == "or")),
                _ => value(1).map(|right| match right {
                    Value::Null => right,
                    _ => Value::Bool(right.is_true()),
                }),
            },
            _ => {
                let all = (0..arguments.len()).map(value).collect::<Result<Vec<_>, _>>()?;
                functions::call(name, &all, rng)
            }
        }
    }
}

/// Returns the sentence for a variable without a value.
pub(super) fn undefined(name: &str) -> String {
    format!("the variable :{name} has no value; set it with \\set, \\gset or -D {name}=VALUE")
}

fn tokens(text: &str) -> Result<Vec<String>, String> {
    let mut tokens = Vec::new();
    let mut rest = text.trim();
    while let Some(first) = rest.chars().next().filter(|_| !rest.starts_with("--")) {
        let is_number = first.is_ascii_digit() || first == '.';
        let continues = |&(at, c): &(usize, char)| {
            let is_exponent = "+-".contains(c) && rest[..at].ends_with(['e', 'E']);
            at == 0 || is_name_part(c) || is_number && (c == '.' || is_exponent)
        };
        let length = if is_number || first == ':' || is_name_part(first) {
            rest.char_indices().find(|pair| !continues(pair)).map_or(rest.len(), |(at, _)| at)
        } else if ["<>", "!=", "<=", ">=", "<<", ">>"].iter().any(|pair| rest.starts_with(pair)) {
            2
        } else {
            first.len_utf8()
        };
        let token = &rest[..length];
        tokens.push(if first == ':' { token.to_owned() } else { token.to_lowercase() });
        rest = rest[length..].trim_start();
        if TOKENS_MAX < tokens.len() {
            return Err(format!("the expression has more than {TOKENS_MAX} parts; divide it"));
        }
    }
    Ok(tokens)
}

fn call<const N: usize>(name: &str, arguments: [Expression; N]) -> Expression {
    Expression::Call(name.to_owned(), arguments.into())
}

/// The remaining tokens, last first.
struct Parser(Vec<String>);

impl Parser {
    fn take(&mut self, token: &str) -> bool {
        self.0.pop_if(|next| next == token).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.take(token) { Ok(()) } else { Err(self.unexpected(&format!("\"{token}\""))) }
    }

    fn unexpected(&self, expected: &str) -> String {
        match self.0.last() {
            Some(token) => format!("expected {expected} before \"{token}\""),
            None => format!("expected {expected} at the end of the line"),
        }
    }

    /// Parses an expression whose operators have at least the precedence `level`, a position in `LEVELS`.
    fn infix(&mut self, level: usize) -> Result<Expression, String> {
        let Some(operators) = LEVELS.get(level) else { return self.operand() };
        let mut left = self.infix(level + 1)?;
        while let Some(name) = self.0.pop_if(|next| operators.contains(&next.as_str())) {
            left = if operators.contains(&"is") {
                let is_negated = name == "notnull" || name == "is" && self.take("not");
                let right =
                    if name == "is" { self.operand()? } else { Expression::Constant(Value::Null) };
                let test = call("is", [left, right]);
                if is_negated { call("not", [test]) } else { test }
            } else {
                call(&name, [left, self.infix(level + 1)?])
            };
        }
        Ok(left)
    }

    /// Parses a value with its prefix operators. `~x` becomes `-1 # x` (XOR), and `-x` becomes `0 - x`.
    fn operand(&mut self) -> Result<Expression, String> {
        let token = self.0.pop().ok_or_else(|| self.unexpected("a value"))?;
        let number = |value| Expression::Constant(Value::Int(value));
        match token.as_str() {
            "not" => Ok(call("not", [self.infix(2)?])),
            "~" => Ok(call("#", [number(-1), self.infix(5)?])),
            "-" if self.take("9223372036854775808") => Ok(number(i64::MIN)),
            "-" | "+" => Ok(call(&token, [number(0), self.operand()?])),
            "(" => self.infix(0).and_then(|inner| self.expect(")").map(|()| inner)),
            "case" => self.expect("when").and_then(|()| self.case()),
            name if 1 < name.len() && name.starts_with(':') => {
                Ok(Expression::Variable(name[1..].to_owned()))
            }
            name if self.take("(") => self.function(name),
            text => Value::parse(text).map(Expression::Constant).ok_or_else(|| {
                format!("\"{text}\" is not a value; a variable begins with a colon")
            }),
        }
    }

    /// Parses the rest of a CASE after WHEN. Each further WHEN becomes a nested `case` in the place of ELSE.
    fn case(&mut self) -> Result<Expression, String> {
        let condition = self.infix(0)?;
        self.expect("then")?;
        let result = self.infix(0)?;
        if self.take("when") {
            return Ok(call("case", [condition, result, self.case()?]));
        }
        let other =
            if self.take("else") { self.infix(0)? } else { Expression::Constant(Value::Null) };
        self.expect("end")?;
        Ok(call("case", [condition, result, other]))
    }

    /// Parses the arguments after the opening parenthesis. A missing seed of a hash or of `permute` becomes `:default_seed`.
    fn function(&mut self, name: &str) -> Result<Expression, String> {
        let mut arguments = Vec::new();
        if !self.take(")") {
            arguments.push(self.infix(0)?);
            while self.take(",") {
                arguments.push(self.infix(0)?);
            }
            self.expect(")")?;
        }
        if functions::check(name, arguments.len())? {
            arguments.push(Expression::Variable("default_seed".to_owned()));
        }
        Ok(Expression::Call(name.to_owned(), arguments))
    }
}
