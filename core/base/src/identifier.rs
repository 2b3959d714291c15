//! Quotes names for SQL text.

use crate::keyword::{KeywordCategory, SqlKeyword};

/// Returns a name as an SQL identifier, with quotes if it needs them.
pub fn quote_ident(name: &str) -> String {
    let mut bytes = name.bytes();
    let plain = bytes.next().is_some_and(|b| b.is_ascii_lowercase() || b == b'_')
        && bytes.all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
        && SqlKeyword::of(name).is_none_or(|word| word.category == KeywordCategory::Unreserved);
    if plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// Returns a string constant whose meaning does not depend on `standard_conforming_strings`.
pub fn escape_literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
