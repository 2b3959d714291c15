//! Converts the basic and extended regular expressions of POSIX to PostgreSQL's advanced ones.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Basic Regular Expressions" and "Limits and Compatibility".

use super::regex_pattern::{BAD_ESCAPE, invalid};
use shardforge_base::error::SqlError;

/// Returns an advanced expression without options. With `is_expanded`, white space and comments are omitted.
pub(super) fn advanced(
    pattern: &str,
    is_basic: bool,
    is_expanded: bool,
) -> Result<String, SqlError> {
    let skipped = |text| if is_expanded { without_space(text) } else { text };
    let mut rest = skipped(pattern);
    let mut out = String::new();
    let mut last = String::from("(");
    let mut depth = 0_usize;
    while !rest.is_empty() {
        // Read one character, with its backslash if it has one.
        let is_escaped = rest.starts_with('\\');
        let mut chars = rest[usize::from(is_escaped)..].chars();
        let c = chars.next().ok_or_else(|| invalid(BAD_ESCAPE))?;
        rest = chars.as_str();
        // In a basic expression, the signs of groups and bounds need a backslash.
        let is_special = is_escaped == (is_basic && "(){<>123456789".contains(c));
        let plain = || format!(r"\U{:08x}", u32::from(c));
        // Translate it. A literal character becomes a Unicode escape, which has no special meaning.
        last = match (c, is_basic) {
            _ if !is_special => plain(),
            ('[', _) => brackets(&mut rest),
            ('(', _) => {
                depth += 1;
                c.into()
            }
            (')', _) if is_basic || 0 < depth => {
                depth = depth.saturating_sub(1);
                c.into()
            }
            ('{', _) if is_basic || rest.starts_with(|next: char| next.is_ascii_digit()) => {
                let counts;
                (counts, rest) = rest
                    .split_once(if is_basic { r"\}" } else { "}" })
                    .ok_or_else(|| invalid("braces {} not balanced"))?;
                if !counts.bytes().all(|byte| byte.is_ascii_digit() || byte == b',') {
                    return Err(invalid("invalid repetition count(s)"));
                }
                format!("{{0{counts}}}")
            }
            // A question mark would begin an option, or make a quantifier lazy.
            ('?', false) => "{0,1}".into(),
            ('<', true) => r"\m".into(),
            ('>', true) => r"\M".into(),
            ('1'..='9', true) => format!(r"\{c}"),
            // In a basic expression, `*` is literal at the start, `^` is special only there, and `$` only at the end.
            ('*', true) if last == "(" || last == "^" => plain(),
            ('^', true) if last != "(" => plain(),
            ('$', true) if !skipped(rest).is_empty() && !skipped(rest).starts_with(r"\)") => {
                plain()
            }
            ('.' | '*' | '^' | '$', _) | ('+' | '|', false) => c.into(),
            _ => plain(),
        };
        out.push_str(&last);
        rest = skipped(rest);
    }
    Ok(out)
}

fn without_space(mut text: &str) -> &str {
    while let Some(comment) = text.trim_start().strip_prefix('#') {
        text = comment.split_once('\n').unwrap_or_default().1;
    }
    text.trim_start()
}

/// Converts a bracket expression after its first character. A backslash in it is an ordinary member.
fn brackets(rest: &mut &str) -> String {
    let text = *rest;
    let first = usize::from(rest.starts_with('^'));
    let mut at = 0;
    let mut out = String::from("[");
    while let Some(c) = text[at..].chars().next() {
        let end = match text.as_bytes()[at..] {
            [b'[', mark @ (b':' | b'.' | b'='), ..] => text[at + 2..]
                .find(&format!("{}]", char::from(mark)))
                .map_or(text.len(), |len| at + len + 4),
            _ => at + c.len_utf8(),
        };
        out.push_str(if c == '\\' { r"\\" } else { &text[at..end] });
        if first < std::mem::replace(&mut at, end) && c == ']' {
            break;
        }
    }
    *rest = &text[at..];
    out
}
