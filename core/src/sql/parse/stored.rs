//! Expressions that the catalog stores as text: the conditions of CHECK constraints and computed columns.

use super::ast::{Expr, ObjectName, TypeName};
use super::cursor::Cursor;
use super::limits;
use super::scan::Scan;
use crate::base::error::SqlError;
use crate::row::functions::quote_ident;

/// Parses an expression. Its positions refer to `text`.
///
/// # Errors
///
/// Those of [`super::parse`].
pub fn parse_expression(text: &str) -> Result<Expr, SqlError> {
    limits::parse_tokens(text, expression)
}

fn expression(scan: &Scan<'_>) -> Result<Expr, SqlError> {
    limits::check_depth(&scan.tokens)?;
    let mut cursor = Cursor::new(scan, 0..scan.tokens.len());
    let expr = cursor.expr()?;
    cursor.expect_end()?;
    Ok(expr)
}

/// Returns the text of an expression without the names of tables, so that it does not change if the table is renamed.
/// Columns with the first name of `renamed` get the second one.
///
/// # Errors
///
/// Those of [`super::parse`].
pub fn with_plain_columns(text: &str, renamed: Option<(&str, &str)>) -> Result<String, SqlError> {
    let expr = parse_expression(text)?;
    let scan = Scan::new(text)?;
    let mut replaced = Vec::new();
    for names in expr.column_references() {
        let (Some(first), Some(last)) = (names.first(), names.last()) else { continue };
        let place = |position| scan.index_at(position).and_then(|at| scan.bytes.get(at));
        let (Some(from), Some(to)) = (place(first.position), place(last.position)) else {
            continue;
        };
        let name = match renamed {
            Some((old, new)) if last.text == old => new,
            _ => last.text.as_str(), // keeps its name
        };
        replaced.push((from.start..to.end, quote_ident(name)));
    }
    replaced.sort_by_key(|(range, _)| range.start);
    let mut out = String::with_capacity(text.len());
    let mut end = 0;
    for (range, name) in replaced {
        out.push_str(text.get(end..range.start).unwrap_or_default());
        out.push_str(&name);
        end = range.end;
    }
    out.push_str(text.get(end..).unwrap_or_default());
    Ok(out)
}

/// What a name in an expression or query refers to.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum NameUse {
    Function,
    Type,
    Other,
}

/// Replaces names in an expression or query. `replace` returns the new text of a name, or `None` to keep it.
pub(crate) fn replace_names(
    text: &str,
    replace: impl Fn(NameUse, &ObjectName) -> Option<String>,
) -> Result<String, SqlError> {
    let scan = Scan::new(text)?;
    let mut cursor = Cursor::new(&scan, 0..scan.tokens.len());
    // For each open parenthesis, whether it follows CAST.
    let (mut out, mut end, mut casts) = (String::new(), 0, Vec::new());
    while !cursor.at_end() {
        let first = cursor.index;
        let follows = |word: &str| scan.raw(first.wrapping_sub(1)).eq_ignore_ascii_case(word);
        let Ok(name) = cursor.object_name() else {
            match scan.raw(first) {
                "(" => casts.push(follows("cast")),
                ")" => drop(casts.pop()),
                _ => {}
            }
            cursor.index = first + 1;
            continue;
        };
        let what = if follows("::") || follows("as") && casts.last() == Some(&true) {
            NameUse::Type
        } else if cursor.peek_is_open() && !follows("as") {
            NameUse::Function
        } else {
            NameUse::Other
        };
        if let Some(new) = replace(what, &name) {
            out.extend([&text[end..scan.bytes[first].start], &new]);
            end = scan.bytes[cursor.index - 1].end;
        }
    }
    Ok(out + &text[end..])
}

/// Parses the name of a type.
pub(crate) fn parse_type_name(text: &str) -> Result<TypeName, SqlError> {
    limits::check_bytes(text)?;
    super::type_name::parse_text(text, 0).map_err(|error| SqlError { position: None, ..error })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_lose_their_table_and_get_new_names() {
        let text = r#"t.a > 1 and "B" < lower(public.t.c) or 'a' = d"#;
        let plain = with_plain_columns(text, None).unwrap();
        assert_eq!(plain, r#"a > 1 and "B" < lower(c) or 'a' = d"#);
        let renamed = with_plain_columns(&plain, Some(("a", "Order"))).unwrap();
        assert_eq!(renamed, r#""Order" > 1 and "B" < lower(c) or 'a' = d"#);
    }
}
