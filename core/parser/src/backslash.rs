//! Backslashes in strings without `E`: `standard_conforming_strings = off`, and the continuation of a string with `E`.
//!
//! The lexer has no mode for that setting. A text is converted before it is parsed, so stored definitions do not depend on it.

use std::borrow::Cow;
use std::ops::Range;

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;

use crate::pieces::{PieceKind, first_piece};

/// Maximum number of warnings for one text.
const WARNINGS_MAX: usize = 100;

/// The letters before a string.
#[derive(Clone, Copy, PartialEq)]
enum Prefix {
    None,
    National,
    Escaped,
    Unicode,
    Bits,
}

/// Returns the prefix, the first byte of the whole string, and the bytes of each quoted part that does not directly follow `E`.
/// With `has_escapes`, a backslash protects a quote in a string without a prefix.
fn quoted_parts(
    text: &str,
    has_escapes: bool,
) -> impl Iterator<Item = (Prefix, usize, Range<usize>)> {
    let mut at = 0;
    let mut open = None;
    let mut before = ["", ""];
    work::charge_bytes(text.len());
    std::iter::from_fn(move || {
        while let [first, ..] = &text.as_bytes()[at..] {
            let start = at;
            if *first == b'\'' {
                let (prefix, whole) = *open.get_or_insert(match std::mem::take(&mut before) {
                    [_, "n" | "N"] => (Prefix::National, start),
                    [_, "b" | "B" | "x" | "X"] => (Prefix::Bits, start),
                    ["u" | "U", "&"] => (Prefix::Unicode, start - 2),
                    _ => (Prefix::None, start),
                });
                let is_plain = matches!(prefix, Prefix::None | Prefix::National);
                at +=
                    first_piece(&text[at..], prefix == Prefix::Escaped || is_plain && has_escapes)?
                        .text
                        .len();
                return Some((prefix, whole, start..at));
            }
            let piece = first_piece(&text[at..], false)?;
            at += piece.text.len();
            before = [before[1], piece.text];
            if piece.kind != PieceKind::Space {
                open = (piece.kind == PieceKind::Escaped).then_some((Prefix::Escaped, start));
            }
        }
        None
    })
}

/// A text that was written for `standard_conforming_strings = off`.
pub struct ConformingText {
    /// The text with `E` before each string that needs it.
    pub text: String,
    /// Those of `escape_string_warning`.
    pub warnings: Vec<SqlError>,
    /// The error 0A000 if the text has a string with `U&`.
    pub refusal: Option<SqlError>,
}

/// Converts a text whose strings all have backslash escapes.
pub fn conforming(text: &str) -> ConformingText {
    let mut out = ConformingText { text: String::new(), warnings: Vec::new(), refusal: None };
    let mut copied = None;
    let mut characters = 0;
    for (prefix, whole, part) in quoted_parts(text, true) {
        if prefix == Prefix::Unicode && out.refusal.is_none() {
            let message = "unsafe use of string constant with Unicode escapes";
            let detail = "String constants with Unicode escapes cannot be used when standard_conforming_strings is off.";
            let error = SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).detail(detail);
            out.refusal = Some(error.at(text[..whole].chars().count() as u32 + 1));
        }
        let (Prefix::None | Prefix::National, Some((_, escaped)), false) =
            (prefix, text[part].split_once('\\'), copied == Some(whole))
        else {
            continue;
        };
        let before = &text[copied.replace(whole).unwrap_or(0)..whole];
        let letters = match prefix {
            Prefix::National => "char E",
            _ if before.ends_with([' ', '(', ',', '=']) => "E",
            _ => " E",
        };
        out.text.extend([before, letters]);
        if out.warnings.len() < WARNINGS_MAX {
            characters += before.chars().count() as u32;
            out.warnings.push(warning(escaped).at(characters + 1));
        }
    }
    out.text.push_str(&text[copied.unwrap_or(0)..]);
    out
}

/// Returns the warning for the text after a backslash.
fn warning(escaped: &str) -> SqlError {
    let (what, hint) = match escaped.as_bytes() {
        [b'\'', ..] => {
            (r"\'", "Use '' to write quotes in strings, or use the escape string syntax (E'...').")
        }
        [b'\\', ..] => (r"\\", r"Use the escape string syntax for backslashes, e.g., E'\\'."),
        _ => ("escape", r"Use the escape string syntax for escapes, e.g., E'\r\n'."),
    };
    SqlError::new(SqlState::new("22P06"), format!("nonstandard use of {what} in a string literal"))
        .hint(hint)
}

/// Returns a text that has the same meaning with `standard_conforming_strings = off`.
pub fn nonconforming(text: &str) -> String {
    replaced(text, &[Prefix::None, Prefix::National], |part| part.replace('\\', r"\\"))
}

/// Returns a text of the same length in which the tokenizer finds the ends of continuations. The lexer reads their values.
pub(crate) fn masked(text: &str) -> Cow<'_, str> {
    if memchr::memchr(b'\\', text.as_bytes()).is_none() || !text.contains(r"\'") {
        return text.into();
    }
    replaced(text, &[Prefix::Escaped], |part| part.replace(r"\\", "__").replace(r"\'", "__")).into()
}

fn replaced(text: &str, prefixes: &[Prefix], replace: fn(&str) -> String) -> String {
    let mut out = String::with_capacity(text.len());
    let mut copied = 0;
    for (_, _, part) in
        quoted_parts(text, false).filter(|quoted_part| prefixes.contains(&quoted_part.0))
    {
        out.push_str(&text[std::mem::replace(&mut copied, part.end)..part.start]);
        out.push_str(&replace(&text[part]));
    }
    out + &text[copied..]
}
