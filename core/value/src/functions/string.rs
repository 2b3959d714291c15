//! String functions for lengths, substrings and positions. They count characters, not bytes.

use super::{Args, Outcome, check_size, text};
use crate::datum::Datum;
use crate::expr::EvalContext;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

/// Number of bytes of a string that are processed character by character for one unit of work.
const CHARACTERS_PER_UNIT: usize = 32;

fn int(value: usize) -> Datum {
    Datum::Int4(i32::try_from(value).unwrap_or(i32::MAX))
}

pub(super) fn char_length(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let string = args.str(0)?;
    Ok(int(if string.is_ascii() { string.len() } else { string.chars().count() }))
}

pub(super) fn octet_length(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(int(args.str(0)?.len()))
}

pub(super) fn bit_length(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(int(args.str(0)?.len() * 8))
}

pub(super) fn upper(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let string = args.str(0)?;
    if string.is_ascii() {
        return text(string.to_ascii_uppercase());
    }
    // Each character is converted separately, because PostgreSQL's C library does not convert ß to SS.
    charge_characters(string);
    text(string.chars().map(|c| single(c, c.to_uppercase())).collect::<String>())
}

pub(super) fn lower(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let string = args.str(0)?;
    if string.is_ascii() {
        return text(string.to_ascii_lowercase());
    }
    charge_characters(string);
    text(string.chars().map(|c| single(c, c.to_lowercase())).collect::<String>())
}

/// Charges the work of processing a string character by character.
fn charge_characters(string: &str) {
    work::charge((string.len() / CHARACTERS_PER_UNIT) as u64);
}

fn single(c: char, mut mapped: impl Iterator<Item = char>) -> char {
    match (mapped.next(), mapped.next()) {
        (Some(one), None) => one,
        _ => c, // not a single character
    }
}

pub(super) fn initcap(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let mut inside = false;
    let string = args.str(0)?;
    charge_characters(string);
    let mapped = string.chars().map(|c| {
        let out = if inside { single(c, c.to_lowercase()) } else { single(c, c.to_uppercase()) };
        inside = c.is_alphanumeric();
        out
    });
    text(mapped.collect::<String>())
}

/// Converts the arguments of SQL's `substring` to a range of positions. `start` counts from 1, and `len` is
/// the length of the whole value.
pub(super) fn window(
    start: i64,
    count: Option<i64>,
    len: usize,
) -> Result<(usize, usize), SqlError> {
    let end = match count {
        None => i64::MAX,
        Some(count) if count < 0 => {
            let message = "negative substring length not allowed";
            return Err(SqlError::new(sqlstate::SUBSTRING_ERROR, message));
        }
        Some(count) => start.saturating_add(count),
    };
    let clamp = |at: i64| usize::try_from(at - 1).unwrap_or(0).min(len);
    let from = clamp(start.max(1));
    Ok((from, clamp(end.max(1)).max(from)))
}

/// Returns the characters from position `from` to before `to`.
fn slice(string: &str, from: usize, to: usize) -> &str {
    if string.is_ascii() {
        return &string[from..to];
    }
    let mut offsets = string.char_indices().map(|(at, _)| at).chain([string.len()]);
    let start = offsets.nth(from).unwrap_or(string.len());
    let end = if from < to { offsets.nth(to - from - 1).unwrap_or(string.len()) } else { start };
    &string[start..end]
}

fn count_chars(string: &str) -> usize {
    if string.is_ascii() { string.len() } else { string.chars().count() }
}

pub(super) fn substr(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let string = args.str(0)?;
    let count = if args.len() < 3 { None } else { Some(args.i64(2)?) };
    let (from, to) = window(args.i64(1)?, count, count_chars(string))?;
    text(slice(string, from, to))
}

pub(super) fn left(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, n) = (args.str(0)?, args.i64(1)?);
    let len = count_chars(string);
    let keep = if n < 0 { len as i64 + n } else { n };
    text(slice(string, 0, usize::try_from(keep).unwrap_or(0).min(len)))
}

pub(super) fn right(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, n) = (args.str(0)?, args.i64(1)?);
    let len = count_chars(string);
    let keep = if n < 0 { len as i64 + n } else { n };
    text(slice(string, len - usize::try_from(keep).unwrap_or(0).min(len), len))
}

pub(super) fn strpos(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, part) = (args.str(0)?, args.str(1)?);
    Ok(int(string.find(part).map_or(0, |at| count_chars(&string[..at]) + 1)))
}

pub(super) fn starts_with(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    Ok(Datum::Bool(args.str(0)?.starts_with(args.str(1)?)))
}

/// A set of characters with their positions, sorted for fast lookup.
struct Characters(Vec<(char, usize)>);

impl Characters {
    fn new(set: &str) -> Self {
        charge_characters(set);
        let mut characters: Vec<(char, usize)> = set.chars().zip(0..).collect();
        characters.sort_unstable();
        // If a character occurs several times, its first position is used.
        characters.dedup_by_key(|(c, _)| *c);
        Self(characters)
    }

    /// Returns the position of a character in the set.
    fn place(&self, c: char) -> Option<usize> {
        match self.0.as_slice() {
            [(only, place)] => (*only == c).then_some(*place),
            all => all.binary_search_by_key(&c, |(c, _)| *c).ok().map(|at| all[at].1),
        }
    }
}

/// Returns the string and the characters to remove. Without a second argument, these are blanks.
fn trimmed<'a>(args: Args<'a>) -> Result<(&'a str, Characters), SqlError> {
    let set = if args.len() < 2 { " " } else { args.str(1)? };
    Ok((args.str(0)?, Characters::new(set)))
}

/// Returns the trimmed string, and charges the work for the characters that were removed.
fn rest(string: &str, left: &str) -> Outcome {
    work::charge(((string.len() - left.len()) / CHARACTERS_PER_UNIT) as u64);
    text(left)
}

pub(super) fn btrim(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, set) = trimmed(args)?;
    rest(string, string.trim_matches(|c| set.place(c).is_some()))
}

pub(super) fn ltrim(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, set) = trimmed(args)?;
    rest(string, string.trim_start_matches(|c| set.place(c).is_some()))
}

pub(super) fn rtrim(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, set) = trimmed(args)?;
    rest(string, string.trim_end_matches(|c| set.place(c).is_some()))
}

pub(super) fn replace(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, from, to) = (args.str(0)?, args.str(1)?, args.str(2)?);
    if from.is_empty() {
        return Ok(args.datum(0).clone());
    }
    let found = string.matches(from).count();
    check_size(string.len().saturating_add(found.saturating_mul(to.len())))?;
    text(string.replace(from, to))
}

pub(super) fn translate(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, from, to) = (args.str(0)?, Characters::new(args.str(1)?), args.str(2)?);
    charge_characters(string);
    let to: Vec<char> = to.chars().collect();
    let mut out = String::with_capacity(string.len());
    for c in string.chars() {
        match from.place(c) {
            None => out.push(c),
            Some(at) => out.extend(to.get(at)),
        }
    }
    check_size(out.len())?;
    text(out)
}

pub(super) fn split_part(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, separator, field) = (args.str(0)?, args.str(1)?, args.i64(2)?);
    if field == 0 {
        let message = "field position must not be zero";
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
    }
    let nth = usize::try_from(field.unsigned_abs() - 1).unwrap_or(usize::MAX);
    if separator.is_empty() || string.is_empty() {
        return text(if nth == 0 { string } else { "" });
    }
    let part = if 0 < field {
        string.split(separator).nth(nth)
    } else {
        // Counts from the start, because occurrences of the separator may overlap.
        let count = string.split(separator).count();
        count.checked_sub(nth + 1).and_then(|nth| string.split(separator).nth(nth))
    };
    text(part.unwrap_or(""))
}

/// Returns the text that extends a string by `count` characters.
fn padding(fill: &str, count: usize) -> Result<String, SqlError> {
    let len = count_chars(fill);
    let part = slice(fill, 0, count % len);
    check_size((count / len).saturating_mul(fill.len()).saturating_add(part.len()))?;
    Ok(fill.repeat(count / len) + part)
}

fn pad(args: Args<'_>, in_front: bool) -> Outcome {
    let (string, wanted) = (args.str(0)?, usize::try_from(args.i64(1)?).unwrap_or(0));
    let fill = if args.len() < 3 { " " } else { args.str(2)? };
    let len = count_chars(string);
    if wanted <= len || fill.is_empty() {
        return text(slice(string, 0, wanted.min(len)));
    }
    let padding = padding(fill, wanted - len)?;
    check_size(padding.len() + string.len())?;
    text(if in_front { padding + string } else { string.to_owned() + &padding })
}

pub(super) fn lpad(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    pad(args, true)
}

pub(super) fn rpad(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    pad(args, false)
}

pub(super) fn repeat(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, count) = (args.str(0)?, usize::try_from(args.i64(1)?).unwrap_or(0));
    check_size(string.len().saturating_mul(count))?;
    text(string.repeat(count))
}

pub(super) fn reverse(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let string = args.str(0)?;
    charge_characters(string);
    text(string.chars().rev().collect::<String>())
}

pub(super) fn overlay(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, new, start) = (args.str(0)?, args.str(1)?, args.i64(2)?);
    let count = if args.len() < 4 { count_chars(new) as i64 } else { args.i64(3)? };
    if start <= 0 {
        let message = "negative substring length not allowed";
        return Err(SqlError::new(sqlstate::SUBSTRING_ERROR, message));
    }
    if i32::try_from(start.saturating_add(count)).is_err() {
        return Err(SqlError::new(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range"));
    }
    let len = count_chars(string);
    let at = |position: i64| usize::try_from(position - 1).unwrap_or(0).min(len);
    let (head, tail) = (at(start), at(start.saturating_add(count)));
    let parts = [slice(string, 0, head), new, slice(string, tail, len)];
    check_size(parts.iter().map(|part| part.len()).sum())?;
    text(parts.concat())
}

pub(super) fn concat2(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (left, right) = (args.str(0)?, args.str(1)?);
    check_size(left.len() + right.len())?;
    text([left, right].concat())
}
