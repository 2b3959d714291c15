//! Functions and operators for LIKE and regular expressions.

use std::ops::Range;

use super::{Args, Outcome, check_size, text};
use crate::datum::Datum;
use crate::expr::{EvalContext, Matches, like_matches, with_regex};
use crate::types::DataType;
use crate::types::bounds::ArrayBuilder;
use shardforge_base::error::{SqlError, sqlstate};

pub(super) fn like(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    like_matches(args.str(0)?, args.str(1)?, Some('\\')).map(Datum::Bool)
}

pub(super) fn not_like(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    like_matches(args.str(0)?, args.str(1)?, Some('\\')).map(|found| Datum::Bool(!found))
}

fn matches_folded(args: Args<'_>) -> Result<bool, SqlError> {
    like_matches(&args.str(0)?.to_lowercase(), &args.str(1)?.to_lowercase(), Some('\\'))
}

pub(super) fn ilike(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    matches_folded(args).map(Datum::Bool)
}

pub(super) fn not_ilike(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    matches_folded(args).map(|found| Datum::Bool(!found))
}

fn found(args: Args<'_>, fold: bool) -> Result<bool, SqlError> {
    with_regex(args.str(1)?, fold, |search| search.is_match(args.str(0)?))
}

pub(super) fn matches(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    found(args, false).map(Datum::Bool)
}

pub(super) fn not_matches(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    found(args, false).map(|found| Datum::Bool(!found))
}

pub(super) fn matches_fold(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    found(args, true).map(Datum::Bool)
}

pub(super) fn not_matches_fold(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    found(args, true).map(|found| Datum::Bool(!found))
}

pub(super) struct Flags {
    global: bool,
    pub(super) fold: bool,
}

fn flags(text: &str) -> Result<Flags, SqlError> {
    let mut flags = Flags { global: false, fold: false };
    for c in text.chars() {
        match c {
            'g' => flags.global = true,
            'i' => flags.fold = true,
            'c' => flags.fold = false,
            's' => {}
            _ => {
                let message = format!("invalid regular expression option: \"{c}\"");
                return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
            }
        }
    }
    Ok(flags)
}

/// Returns the options in an argument. There are none if it is missing.
pub(super) fn flags_at(args: Args<'_>, index: usize) -> Result<Flags, SqlError> {
    if args.len() <= index { flags("") } else { flags(args.str(index)?) }
}

pub(super) fn regexp_replace(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, flags) = (args.str(0)?, flags_at(args, 3)?);
    let template = template(args.str(2)?);
    let with_groups = template.iter().any(|part| matches!(part, Part::Group(1..)));
    with_regex(args.str(1)?, flags.fold, |search| {
        let mut out = String::new();
        let mut end = 0;
        let mut matches = Matches::default();
        while let Some(found) = matches.next(search, string)? {
            out.push_str(&string[end..found.start]);
            end = found.end;
            let whole = [Some(found.clone())];
            let groups = if with_groups { search.groups(string, found)? } else { &whole };
            for part in &template {
                match part {
                    Part::Text(text) => out.push_str(text),
                    Part::Group(group) => {
                        let range = groups.get(*group).cloned().flatten();
                        out.push_str(range.map_or("", |range| &string[range]));
                    }
                }
                check_size(out.len())?;
            }
            if !flags.global {
                break;
            }
        }
        out.push_str(&string[end..]);
        check_size(out.len())?;
        text(out)
    })
}

/// A part of a replacement text.
enum Part {
    Text(String),
    /// A group such as `\1`. 0 is the whole match.
    Group(usize),
}

/// Splits a replacement text at `\1`, `\&` and `\\`.
fn template(replacement: &str) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut text = String::new();
    let mut chars = replacement.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            text.push(c);
            continue;
        }
        let group = match chars.next() {
            Some('&') => 0,
            Some(digit @ '1'..='9') => digit.to_digit(10).unwrap_or(0) as usize,
            Some('\\') | None => {
                text.push('\\');
                continue;
            }
            Some(other) => {
                text.extend(['\\', other]);
                continue;
            }
        };
        parts.push(Part::Text(std::mem::take(&mut text)));
        parts.push(Part::Group(group));
    }
    parts.push(Part::Text(text));
    parts
}

/// Returns the groups of the first match, or the whole match if the pattern has no groups.
fn first_groups(args: Args<'_>, fold: bool) -> Result<Option<Vec<Datum>>, SqlError> {
    let string = args.str(0)?;
    with_regex(args.str(1)?, fold, |search| {
        let Some(found) = search.find(string, 0)? else { return Ok(None) };
        let groups = search.groups(string, found)?;
        let first = usize::from(1 < groups.len());
        Ok(Some(captured(string, groups, first)))
    })
}

/// Returns the groups of each match as an array. Without the flag `g`, there is only the first match.
pub(super) fn all_groups(args: Args<'_>) -> Result<Vec<Datum>, SqlError> {
    let (string, flags) = (args.str(0)?, flags_at(args, 2)?);
    with_regex(args.str(1)?, flags.fold, |search| {
        let mut rows = ArrayBuilder::default();
        let mut matches = Matches::default();
        while let Some(found) = matches.next(search, string)? {
            let groups = search.groups(string, found)?;
            let first = usize::from(1 < groups.len());
            rows.push(Datum::array(DataType::Text, captured(string, groups, first)))?;
            if !flags.global {
                break;
            }
        }
        Ok(rows.into_items())
    })
}

/// Returns the text of each group from `first` on. A group that did not take part in the match is null.
fn captured(string: &str, groups: &[Option<Range<usize>>], first: usize) -> Vec<Datum> {
    let text = |range: Option<Range<usize>>| {
        range.map_or(Datum::Null, |range| Datum::text(&string[range]))
    };
    groups.iter().skip(first).cloned().map(text).collect()
}

pub(super) fn regexp_match(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let groups = first_groups(args, flags_at(args, 2)?.fold)?;
    Ok(groups.map_or(Datum::Null, |groups| Datum::array(DataType::Text, groups)))
}

pub(super) fn split(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let (string, flags) = (args.str(0)?, flags_at(args, 2)?);
    with_regex(args.str(1)?, flags.fold, |search| {
        let mut items = ArrayBuilder::default();
        let mut end = 0;
        let mut matches = Matches::default();
        while let Some(found) = matches.next(search, string)? {
            // An empty match at the start or end of the string does not split it.
            if found.is_empty() && (found.start == 0 || found.end == string.len()) {
                continue;
            }
            items.push(Datum::text(&string[end..found.start]))?;
            end = found.end;
        }
        items.push(Datum::text(&string[end..]))?;
        Ok(items.into_array(DataType::Text))
    })
}

/// `substring(string from pattern)`.
pub(super) fn substring_pattern(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let groups = first_groups(args, false)?;
    Ok(groups.and_then(|groups| groups.into_iter().next()).unwrap_or(Datum::Null))
}
