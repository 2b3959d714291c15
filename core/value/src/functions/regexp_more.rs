//! The functions for regular expressions that Oracle has, too, and SIMILAR TO.

use std::ops::Range;

use super::regexp::flags_at;
use super::{Args, Outcome, check_size, text};
use crate::datum::Datum;
use crate::expr::{EvalContext, Matches, Search, with_regex};
use shardforge_base::error::{SqlError, sqlstate};

/// Returns an argument that is greater than zero, or 1 if it is missing.
fn count_at(args: Args<'_>, at: usize, name: &str) -> Result<usize, SqlError> {
    if args.len() <= at {
        return Ok(1);
    }
    let value = args.i64(at)?;
    usize::try_from(value).ok().filter(|value| 0 < *value).ok_or_else(|| {
        let message = format!("invalid value for parameter \"{name}\": {value}");
        SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message)
    })
}

/// Returns the byte position of a character. Characters are numbered from 1.
fn byte_of(string: &str, character: usize) -> usize {
    string.char_indices().nth(character - 1).map_or(string.len(), |(at, _)| at)
}

/// Calls `visit` for the matches from a character on, until it returns false.
fn visit(
    args: Args<'_>,
    flags: usize,
    mut visit: impl FnMut(&mut Search<'_>, Range<usize>) -> Result<bool, SqlError>,
) -> Result<(), SqlError> {
    let string = args.str(0)?;
    let flags = flags_at(args, flags)?;
    let start = byte_of(string, count_at(args, 2, "start")?);
    with_regex(args.str(1)?, flags.fold, |search| {
        let mut matches = Matches::starting_at(start);
        while let Some(found) = matches.next(search, string)? {
            if !visit(search, found)? {
                break;
            }
        }
        Ok(())
    })
}

/// `regexp_like(string, pattern, flags)`
pub(super) fn like(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let flags = flags_at(args, 2)?;
    let found = with_regex(args.str(1)?, flags.fold, |search| search.is_match(args.str(0)?))?;
    Ok(Datum::Bool(found))
}

/// `regexp_count(string, pattern, start, flags)`
pub(super) fn count(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut count = 0;
    visit(args, 3, |_, _| {
        count += 1;
        Ok(true)
    })?;
    Ok(Datum::Int4(count))
}

/// Returns the range of match `n`, or of one of its groups.
fn nth(args: Args<'_>, flags: usize, group: usize) -> Result<Option<Range<usize>>, SqlError> {
    let mut left = count_at(args, 3, "n")?;
    let group =
        if args.len() <= group { 0 } else { usize::try_from(args.i64(group)?).unwrap_or(0) };
    let mut result = None;
    visit(args, flags, |search, found| {
        left -= 1;
        if left == 0 {
            result = search.groups(args.str(0)?, found)?.get(group).cloned().flatten();
        }
        Ok(left != 0)
    })?;
    Ok(result)
}

/// `regexp_substr(string, pattern, start, n, flags, group)`
pub(super) fn substr(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    match nth(args, 4, 5)? {
        Some(range) => text(&args.str(0)?[range]),
        None => Ok(Datum::Null),
    }
}

/// `regexp_instr(string, pattern, start, n, end, flags, group)`
pub(super) fn instr(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let after = 4 < args.len() && args.i64(4)? == 1;
    let Some(range) = nth(args, 5, 6)? else { return Ok(Datum::Int4(0)) };
    let at = if after { range.end } else { range.start };
    let characters = args.str(0)?[..at].chars().count();
    Ok(Datum::Int4(i32::try_from(characters + 1).unwrap_or(i32::MAX)))
}

/// `similar_to_escape(pattern, escape)`: converts a pattern of SIMILAR TO to a regular expression.
pub(super) fn similar_to_escape(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let escape = if args.len() < 2 { "\\" } else { args.str(1)? };
    let mut characters = escape.chars();
    let escape = characters.next();
    if characters.next().is_some() {
        return Err(SqlError::new(sqlstate::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .hint("Escape string must be empty or one character."));
    }
    let mut out = String::from("^(?:");
    let (mut is_escaped, mut in_class) = (false, false);
    for c in args.str(0)?.chars() {
        match c {
            _ if is_escaped => {
                out.extend(['\\', c]);
                is_escaped = false;
            }
            _ if Some(c) == escape => is_escaped = true,
            _ if in_class => {
                out.extend((c == '\\').then_some('\\'));
                out.push(c);
                in_class = c != ']';
            }
            '[' => {
                out.push('[');
                in_class = true;
            }
            '%' => out.push_str(".*"),
            '_' => out.push('.'),
            '(' => out.push_str("(?:"),
            '\\' | '.' | '^' | '$' => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    out.push_str(")$");
    check_size(out.len())?;
    text(out)
}
