//! Prints the expressions that the catalog stores as text: column defaults. The parser can read the text again.
//!
//! Relations and user-defined types are named by their numbers, so the text remains valid if they are renamed, and it
//! does not depend on the search path. [`shown`] returns the text of `pg_get_expr`, which contains their names.

use crate::base::error::{SqlError, sqlstate};
use crate::row::functions::quote_ident;
use crate::row::types::DataType;
use crate::sql::bind::names::{Names, Relation};
use crate::sql::catalog::lookup::NUMBERED;
use crate::sql::parse::ast::{Expr, ExprKind, FunctionCall, Literal};

/// Maximum length of a default in bytes.
const DEFAULT_BYTES_MAX: usize = 16 << 10;

/// Returns the text of the default for a column of this type.
pub(crate) fn default_text(
    expr: &Expr,
    ty: &DataType,
    names: &dyn Names,
) -> Result<String, SqlError> {
    let mut out = String::new();
    let name = match ty {
        DataType::Char(_) => "bpchar".to_owned(), // `character` without a length means `character(1)`
        ty => stored_type(&ty.without_modifier()),
    };
    match &expr.kind {
        // PostgreSQL gives a literal without a type the column's type, and prints it.
        ExprKind::Literal(Literal::String(text)) => {
            out.push_str(&format!("{}::{}", quoted(text), name));
        }
        ExprKind::Literal(Literal::Null) => out.push_str(&format!("NULL::{name}")),
        _ => put(&mut out, expr, names)?, // printed as written
    }
    if DEFAULT_BYTES_MAX < out.len() {
        let message = "the default expression is too long";
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).at(expr.position));
    }
    Ok(out)
}

fn put(out: &mut String, expr: &Expr, names: &dyn Names) -> Result<(), SqlError> {
    match &expr.kind {
        ExprKind::Literal(literal) => put_literal(out, literal),
        ExprKind::Unary { op, operand } => match &operand.kind {
            ExprKind::Literal(Literal::Number(number)) if op == "-" => {
                out.push_str(&format!("'-{number}'::{}", number_type(number)));
            }
            _ => {
                out.push_str(&format!("({op} "));
                put(out, operand, names)?;
                out.push(')');
            }
        },
        ExprKind::Binary { op, left, right } => {
            out.push('(');
            put(out, left, names)?;
            out.push_str(&format!(" {op} "));
            put(out, right, names)?;
            out.push(')');
        }
        ExprKind::Cast { operand, ty } => {
            let ty = super::types::resolve(ty, names)?;
            match &operand.kind {
                ExprKind::Literal(Literal::String(text)) if ty == DataType::Regclass => {
                    return put_relation(out, text, names);
                }
                ExprKind::Literal(Literal::String(text)) => out.push_str(&quoted(text)),
                _ => {
                    out.push('(');
                    put(out, operand, names)?;
                    out.push(')');
                }
            }
            out.push_str(&format!("::{}", stored_type(&ty)));
        }
        ExprKind::Function(call) => put_call(out, call, names)?,
        ExprKind::Column(parts) => {
            let message = "cannot use column reference in DEFAULT expression";
            let position = parts.first().map_or(expr.position, |part| part.position);
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).at(position));
        }
        _ => {
            return Err(SqlError::unsupported("this kind of default expression").at(expr.position));
        }
    }
    Ok(())
}

fn put_literal(out: &mut String, literal: &Literal) {
    match literal {
        Literal::Null => out.push_str("NULL"),
        Literal::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Literal::Number(number) => out.push_str(number),
        Literal::String(text) => out.push_str(&quoted(text)),
    }
}

fn number_type(number: &str) -> &'static str {
    if number.parse::<i32>().is_ok() {
        "integer"
    } else if number.parse::<i64>().is_ok() {
        "bigint"
    } else {
        "numeric"
    }
}

fn put_call(out: &mut String, call: &FunctionCall, names: &dyn Names) -> Result<(), SqlError> {
    let name = call.name.to_string();
    if call.bare {
        out.push_str(&name.to_uppercase());
        return Ok(());
    }
    if call.distinct || call.star || !call.order_by.is_empty() || call.filter.is_some() {
        let message = "aggregate functions are not allowed in DEFAULT expressions";
        return Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(call.name.position()));
    }
    out.push_str(&name);
    out.push('(');
    for (at, arg) in call.args.iter().enumerate() {
        if 0 < at {
            out.push_str(", ");
        }
        match (&arg.kind, name.as_str()) {
            (ExprKind::Literal(Literal::String(text)), "nextval" | "currval" | "setval")
                if at == 0 =>
            {
                put_relation(out, text, names)?;
            }
            _ => put(out, arg, names)?, // printed as written
        }
    }
    out.push(')');
    Ok(())
}

/// Appends the number of a relation, as a constant of type `regclass`.
fn put_relation(out: &mut String, text: &str, names: &dyn Names) -> Result<(), SqlError> {
    let parts = split_name(text);
    let found = match parts.as_slice() {
        [name] => names.relation(None, name),
        [schema, name] => names.relation(Some(schema), name),
        _ => None, // not a name, or a number
    };
    let oid = match found {
        Some(Relation::Table(table)) => table.oid,
        Some(Relation::View { oid, .. } | Relation::Sequence(oid) | Relation::Other(_, oid)) => oid,
        Some(Relation::UserView(view)) => view.oid,
        None => match text.parse() {
            Ok(oid) => oid,
            Err(_) => {
                let message = format!("relation \"{text}\" does not exist");
                return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message));
            }
        },
    };
    out.push_str(&format!("'{oid}'::regclass"));
    Ok(())
}

/// Returns the name of a type for a stored expression.
pub(super) fn stored_type(ty: &DataType) -> String {
    match ty {
        DataType::Array(element) => format!("{}[]", stored_type(element)),
        _ => ty.user_oid().map_or_else(|| ty.name(), |oid| format!("\"{NUMBERED}{oid}\"")),
    }
}

/// Returns the default with which a column takes the next value of a sequence.
pub(crate) fn next_value(sequence: u32) -> String {
    format!("nextval('{sequence}'::regclass)")
}

/// Whether a stored expression contains a relation as a constant.
pub(crate) fn names_relation(text: &str, oid: u32) -> bool {
    text.contains(&format!("'{oid}'::regclass"))
}

/// Returns a stored expression with the names of relations and types instead of their numbers. `name` returns the name of
/// the object with a number, for `regclass` and `regtype`.
pub(crate) fn shown(text: &str, name: impl Fn(&DataType, u32) -> Option<String>) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find([NUMBERED, '\'']) {
        let (before, from) = rest.split_at(at);
        let digits = from[1..].chars().take_while(char::is_ascii_digit).count();
        let (number, after) = from[1..].split_at(digits);
        let oid = number.parse().ok();
        if from.starts_with(NUMBERED) {
            let found = oid.and_then(|oid| name(&DataType::Regtype, oid));
            // The number is between quotes.
            out.push_str(before.strip_suffix('"').unwrap_or(before));
            out.push_str(&found.unwrap_or_else(|| number.to_owned()));
            rest = after.strip_prefix('"').unwrap_or(after);
        } else if let Some(oid) = oid
            && after.starts_with("'::regclass")
            && let Some(found) = name(&DataType::Regclass, oid)
        {
            out.push_str(before);
            out.push_str(&quoted(&found));
            rest = &after[1..];
        } else {
            let end = from[1..].find('\'').map_or(from.len(), |end| end + 2);
            out.push_str(before);
            out.push_str(&from[..end]);
            rest = &from[end..];
        }
    }
    out.push_str(rest);
    out
}

/// Splits a name at its dots. Parts without quotes are converted to lower case.
pub(crate) fn split_name(text: &str) -> Vec<String> {
    let mut parts = Vec::new();
    let (mut part, mut quoted) = (String::new(), false);
    let mut chars = text.trim().chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                part.push('"');
            }
            '"' => quoted = !quoted,
            '.' if !quoted => parts.push(std::mem::take(&mut part)),
            c if quoted => part.push(c),
            c => part.extend(c.to_lowercase()),
        }
    }
    parts.push(part);
    parts
}

/// Returns a string literal.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Returns an identifier, with quotes if it needs them.
pub(crate) fn identifier(name: &str) -> String {
    quote_ident(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_stored_expressions_become_names() {
        let name = |ty: &DataType, oid| match (ty, oid) {
            (DataType::Regclass, 16_390) => Some("app.s".to_owned()),
            (DataType::Regtype, 16_391) => Some("mood".to_owned()),
            _ => None,
        };
        for (stored, expected) in [
            ("nextval('16390'::regclass)", "nextval('app.s'::regclass)"),
            ("'ok'::\"\x0016391\"", "'ok'::mood"),
            ("'{ok}'::\"\x0016391\"[]", "'{ok}'::mood[]"),
            ("('it''s '::text || '16390'::text)", "('it''s '::text || '16390'::text)"),
            ("'1'::regclass", "'1'::regclass"),
        ] {
            assert_eq!(shown(stored, name), expected);
        }
    }
}
