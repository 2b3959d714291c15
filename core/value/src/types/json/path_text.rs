//! Prints SQL/JSON paths in PostgreSQL's form.

use shardforge_base::error::SqlError;
use shardforge_base::work;

use super::path::{PathExpr, PathStep, parse};
use crate::expr::CompareOp;
use crate::types::bounds::check_size;
use crate::types::json::{JsonKind, kind, quote};

/// The precedence of an expression without an operator.
const OPERAND: u8 = 7;

/// Returns the printed form of a path. Fails as [`parse`].
pub(crate) fn normal_path(text: &str) -> Result<String, SqlError> {
    let path = parse(text)?;
    let out =
        [if path.strict { "strict " } else { "" }, &printed(&path.root, OPERAND - 1)].concat();
    check_size(out.len()).map(|()| out)
}

fn quoted(text: &str) -> String {
    let mut out = String::new();
    quote(&mut out, text);
    out
}

/// Returns an expression, in parentheses unless its precedence is above `outer`.
fn printed(expr: &PathExpr, outer: u8) -> String {
    let binary = |level: u8, op: &str, [left, right]: &[PathExpr; 2]| {
        (level, format!("{} {op} {}", printed(left, level), printed(right, level)))
    };

    // Print the expression and determine its precedence. A higher level binds more tightly.
    let (level, text) = match expr {
        PathExpr::Or(sides) => binary(1, "||", sides),
        PathExpr::And(sides) => binary(2, "&&", sides),
        PathExpr::Compare(CompareOp::Eq, sides) => binary(3, "==", sides),
        PathExpr::Compare(CompareOp::Ne, sides) => binary(3, "!=", sides),
        PathExpr::Compare(CompareOp::Lt, sides) => binary(3, "<", sides),
        PathExpr::Compare(CompareOp::Le, sides) => binary(3, "<=", sides),
        PathExpr::Compare(CompareOp::Gt, sides) => binary(3, ">", sides),
        PathExpr::Compare(CompareOp::Ge, sides) => binary(3, ">=", sides),
        PathExpr::StartsWith(sides) => binary(3, "starts with", sides),
        PathExpr::Matches(operand, pattern, flags) => {
            let flags = if flags.is_empty() { String::new() } else { format!(" flag \"{flags}\"") };
            (3, format!("{} like_regex {}{flags}", printed(operand, 6), quoted(pattern)))
        }
        PathExpr::Arithmetic(op @ ('+' | '-'), sides) => binary(4, &op.to_string(), sides),
        PathExpr::Arithmetic(op, sides) => binary(5, &op.to_string(), sides),
        PathExpr::Sign(true, operand) => (6, format!("-{}", printed(operand, 6))),
        PathExpr::Sign(false, operand) => (6, format!("+{}", printed(operand, 6))),
        PathExpr::Not(operand) => (OPERAND, format!("!({})", printed(operand, 0))),
        PathExpr::IsUnknown(operand) => (OPERAND, format!("({}) is unknown", printed(operand, 0))),
        PathExpr::Exists(operand) => (OPERAND, format!("exists ({})", printed(operand, 0))),
        PathExpr::Literal(text) if kind(text) == JsonKind::Number => (OPERAND, text.clone()),
        // A step can follow these without parentheses.
        PathExpr::Literal(text) => return text.clone(),
        PathExpr::Root => return "$".into(),
        PathExpr::Current => return "@".into(),
        PathExpr::Last => return "last".into(),
        PathExpr::Variable(name) => return format!("${}", quoted(name)),
        PathExpr::Steps(base, steps) => {
            (OPERAND + 1, printed(base, OPERAND) + &String::from_iter(steps.iter().map(step)))
        }
    };
    work::charge_bytes(text.len());
    if level <= outer { format!("({text})") } else { text }
}

fn step(step: &PathStep) -> String {
    let level =
        |level: &usize| if *level == usize::MAX { "last".into() } else { level.to_string() };
    let range = |(from, to): &(PathExpr, Option<PathExpr>)| match to {
        Some(to) => format!("{} to {}", printed(from, 0), printed(to, 0)),
        None => printed(from, 0),
    };
    match step {
        PathStep::Member(name) => format!(".{}", quoted(name)),
        PathStep::AnyMember => ".*".into(),
        PathStep::AnyLevel(0, usize::MAX) => ".**".into(),
        PathStep::AnyLevel(from, to) if from == to => format!(".**{{{}}}", level(from)),
        PathStep::AnyLevel(from, to) => format!(".**{{{} to {}}}", level(from), level(to)),
        PathStep::AnyElement => "[*]".into(),
        PathStep::Elements(ranges) => {
            format!("[{}]", Vec::from_iter(ranges.iter().map(range)).join(","))
        }
        PathStep::Filter(condition) => format!("?({})", printed(condition, 0)),
        PathStep::Method(name) => format!(".{name}()"),
        PathStep::Datetime(template) => {
            format!(".datetime({})", template.as_deref().map(quoted).unwrap_or_default())
        }
    }
}
