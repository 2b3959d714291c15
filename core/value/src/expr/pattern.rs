//! Pattern matching with `LIKE`.

use std::borrow::Cow;

use crate::types::bounds::WorkBudget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Number of characters that are compared one by one for one unit of work.
const CHARACTERS_PER_UNIT: usize = 32;

/// Returns the character of an `ESCAPE` clause, or `None` if it is empty.
///
/// # Errors
///
/// 22025 if there is more than one character.
pub(crate) fn escape_character(text: &str) -> Result<Option<char>, SqlError> {
    let mut chars = text.chars();
    match (chars.next(), chars.next()) {
        (first, None) => Ok(first),
        _ => Err(SqlError::new(sqlstate::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .hint("Escape string must be empty or one character.")),
    }
}

/// Returns the same pattern with the backslash as its escape character.
pub(crate) fn with_backslash(pattern: &str, escape: Option<char>) -> String {
    let mut out = String::new();
    let mut is_escaped = false;
    for c in pattern.chars() {
        let escapes = !is_escaped && Some(c) == escape;
        match c {
            _ if escapes => out.push('\\'),
            '\\' if !is_escaped => out.push_str(r"\\"),
            _ => out.push(c),
        }
        is_escaped = escapes;
    }
    out
}

/// Whether a string matches a LIKE pattern.
///
/// The parts between two `%` are searched for one after the other. Using the first occurrence of each leaves
/// the longest text for the next part.
///
/// # Errors
///
/// 22025 if the match reaches an escape character at the end of the pattern, 54001 if a part with `_` has to be
/// compared at too many positions.
pub fn like_matches(text: &str, pattern: &str, escape: Option<char>) -> Result<bool, SqlError> {
    work::charge_bytes(text.len() + pattern.len());
    if let Some(last) = escape.filter(|escape| ends_escaped(pattern, *escape)) {
        if !leaves_text(text, &pattern[..pattern.len() - last.len_utf8()], escape)? {
            return Ok(false);
        }
        let message = "LIKE pattern must not end with escape character";
        return Err(SqlError::new(sqlstate::INVALID_ESCAPE_SEQUENCE, message));
    }
    let (first, mut pattern) = next_part(pattern, escape);
    let Some(mut rest) = first.strip_from(text) else { return Ok(false) };
    let mut budget = None;
    while let Some(behind) = pattern {
        let (part, next) = next_part(behind, escape);
        if next.is_none() {
            return Ok(part.ends(rest));
        }
        let budget = budget.get_or_insert_with(WorkBudget::begin);
        let Some(found) = part.find_in(rest, budget)? else { return Ok(false) };
        (rest, pattern) = (found, next);
    }
    Ok(rest.is_empty())
}

/// Whether the last character of a pattern is an escape character that is not escaped itself.
fn ends_escaped(pattern: &str, escape: char) -> bool {
    pattern.chars().rev().take_while(|c| *c == escape).count() % 2 == 1
}

/// Whether a pattern matches the start of a text, and further text follows. As in PostgreSQL, the wildcards from
/// a `%` to the end of the pattern may consume that text.
#[cold]
fn leaves_text(text: &str, pattern: &str, escape: Option<char>) -> Result<bool, SqlError> {
    let (first, mut pattern) = next_part(pattern, escape);
    let Some(mut rest) = first.strip_from(text) else { return Ok(false) };
    let mut has_text = !rest.is_empty();
    let budget = WorkBudget::begin();
    while let Some(behind) = pattern {
        let (part, next) = next_part(behind, escape);
        let Some(found) = part.find_in(rest, &budget)? else { return Ok(false) };
        let has_literal = match &part {
            Part::Text(literal) => !literal.is_empty(),
            Part::Wild(wanted) => wanted.iter().any(Option::is_some),
        };
        if has_literal {
            has_text = !found.is_empty();
        }
        (rest, pattern) = (found, next);
    }
    Ok(has_text)
}

/// The part of a pattern between two `%`.
enum Part<'a> {
    Text(Cow<'a, str>),
    /// A part that contains `_`. `None` stands for `_`.
    Wild(Vec<Option<char>>),
}

/// Returns the first part of a pattern, and the pattern after the `%` that follows it.
fn next_part(pattern: &str, escape: Option<char>) -> (Part<'_>, Option<&str>) {
    // Find the first `%` that is not escaped, and whether the part has `_` or escapes.
    let mut len = pattern.len();
    let mut is_wild = false;
    let mut is_escaped = false;
    let mut chars = pattern.char_indices();
    while let Some((at, c)) = chars.next() {
        if Some(c) == escape {
            is_escaped = true;
            chars.next();
        } else if c == '%' {
            len = at;
            break;
        } else if c == '_' {
            is_wild = true;
        }
    }
    let part = &pattern[..len];
    let behind = pattern.get(len + 1..);
    if !is_wild && !is_escaped {
        return (Part::Text(part.into()), behind);
    }

    // Remove the escapes. `None` stands for `_`, which matches any character.
    let mut chars = part.chars();
    let one = || {
        chars.next().map(|c| match c {
            _ if Some(c) == escape => chars.next(),
            '_' => None,
            _ => Some(c), // an ordinary character
        })
    };
    let characters = std::iter::from_fn(one);
    if is_wild {
        (Part::Wild(characters.collect()), behind)
    } else {
        (Part::Text(characters.flatten().collect::<String>().into()), behind)
    }
}

impl Part<'_> {
    /// Returns the text after this part, or `None` if the text does not begin with it.
    fn strip_from<'a>(&self, text: &'a str) -> Option<&'a str> {
        match self {
            Self::Text(part) => text.strip_prefix(&**part),
            Self::Wild(wanted) => strip_wild(wanted, text).0,
        }
    }

    /// Whether a text ends with this part.
    fn ends(&self, text: &str) -> bool {
        match self {
            Self::Text(part) => text.ends_with(&**part),
            Self::Wild(wanted) => {
                let start = text.char_indices().rev().nth(wanted.len() - 1);
                start.is_some_and(|(at, _)| strip_wild(wanted, &text[at..]).0.is_some())
            }
        }
    }

    /// Returns the text after the first occurrence of this part, or `None` if there is none.
    fn find_in<'a>(&self, text: &'a str, budget: &WorkBudget) -> Result<Option<&'a str>, SqlError> {
        let wanted = match self {
            Self::Text(part) => {
                return Ok(text.find(&**part).map(|at| &text[at + part.len()..]));
            }
            Self::Wild(wanted) => wanted,
        };
        let mut compared = 0;
        for (at, _) in text.char_indices() {
            let (behind, more) = strip_wild(wanted, &text[at..]);
            if behind.is_some() {
                return Ok(behind);
            }
            compared += more;
            if CHARACTERS_PER_UNIT <= compared {
                budget.spend((compared / CHARACTERS_PER_UNIT) as u64)?;
                compared %= CHARACTERS_PER_UNIT;
            }
        }
        Ok(None)
    }
}

/// Returns the text after these characters, or `None` if it does not begin with them. Also returns how many
/// characters were compared.
fn strip_wild<'a>(wanted: &[Option<char>], text: &'a str) -> (Option<&'a str>, usize) {
    let mut chars = text.chars();
    for (at, wanted) in wanted.iter().enumerate() {
        let found = chars.next();
        if found.is_none() || wanted.is_some() && *wanted != found {
            return (None, at + 1);
        }
    }
    (Some(chars.as_str()), wanted.len())
}
