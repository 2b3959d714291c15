//! Line breaks, indentation and lists.

use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::Name;

/// The indentation of a query within another one.
pub(super) const STEP: usize = 8;

/// From this indentation on, a step is a quarter as wide and begins at the left margin again.
const INDENT_MAX: usize = 40;

/// Stands for a line break until the text is complete. No string and no name contains it.
pub(super) const BREAK: char = '\0';

pub(super) type Printed = Result<String, SqlError>;

pub(super) fn unprintable() -> SqlError {
    SqlError::unsupported("this kind of query in the catalog")
}

/// Returns a text at the beginning of a new line.
pub(super) fn line(indent: usize, text: &str) -> String {
    let width = indent.checked_sub(INDENT_MAX).map_or(indent, |rest| rest / 4 % INDENT_MAX);
    format!("{BREAK}{}{text}", " ".repeat(width))
}

/// Returns a complete text with its line breaks. No line ends with a space.
pub(super) fn in_lines(text: &str) -> String {
    Vec::from_iter(text.split(BREAK).map(|line| line.trim_end_matches(' '))).join("\n")
}

/// Removes the line breaks and the indentation of a printed expression.
pub(super) fn in_one_line(text: &str) -> String {
    let mut out = String::new();
    let mut quote = None;
    for c in in_lines(text).trim_start().chars() {
        match (quote, c) {
            (None, ' ' | '\n') => {
                out.extend((!out.ends_with([' ', '(', '['])).then_some(' '));
                continue;
            }
            (None, ')') => out.truncate(out.trim_end().len()),
            (None, '\'' | '"') => quote = Some(c),
            _ => quote = quote.filter(|open_quote| *open_quote != c),
        }
        out.push(c);
    }
    out
}

/// Prints items with commas between them.
pub(super) fn listed<T>(items: &[T], print: &mut dyn FnMut(&T) -> Printed) -> Printed {
    Ok(items.iter().map(print).collect::<Result<Vec<_>, _>>()?.join(", "))
}

pub(super) fn names(all: &[Name]) -> String {
    Vec::from_iter(all.iter().map(|name| quote_ident(&name.text))).join(", ")
}

/// Returns a text in parentheses if they are needed.
pub(super) fn enclosed(text: String, is_needed: bool) -> String {
    if is_needed { format!("({text})") } else { text }
}

/// Returns a text if a condition holds, and otherwise an empty one.
pub(super) fn when(condition: bool, text: &str) -> &str {
    if condition { text } else { "" }
}

/// Returns a text after its keywords. An empty text stays empty.
pub(super) fn after(words: &str, text: &str) -> String {
    format!("{}{text}", when(!text.is_empty(), words))
}
