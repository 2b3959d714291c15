//! Functions and operators for LIKE, SIMILAR TO and regular expressions.

use std::ops::{Range, RangeBounds};

use shardforge_base::error::{SqlError, SqlState};

use super::arguments::{Arguments, FromArguments, Padded};
use super::array::unnest;
use super::registry::{Outcome, SetOutcome, int, invalid, text};
use super::series::column;
use crate::datum::Datum;
use crate::expr::{Matches, Search, escape_character, like_matches, with_backslash, with_regex};
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, WorkBudget, check_size};
use crate::types::case::lower_case;

/// Number of parts of a replacement that one unit of work expands.
const PARTS_PER_UNIT: usize = 8;

functions!(
    #[sql(850 textlike(TEXT, TEXT) -> BOOL as "~~", Immutable)]
    #[sql(858 namelike(NAME, TEXT) -> BOOL as "~~", Immutable)]
    #[sql(1631 bpcharlike(BPCHAR, TEXT) -> BOOL as "~~", Immutable)]
    fn like(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        like_matches(&string, pattern, Some('\\')).map(Datum::Bool)
    }

    #[sql(851 textnlike(TEXT, TEXT) -> BOOL as "!~~", Immutable)]
    #[sql(859 namenlike(NAME, TEXT) -> BOOL as "!~~", Immutable)]
    #[sql(1632 bpcharnlike(BPCHAR, TEXT) -> BOOL as "!~~", Immutable)]
    fn not_like(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        like_matches(&string, pattern, Some('\\')).map(|found| Datum::Bool(!found))
    }

    #[sql(1633 texticlike(TEXT, TEXT) -> BOOL as "~~*", Immutable)]
    #[sql(1635 nameiclike(NAME, TEXT) -> BOOL as "~~*", Immutable)]
    #[sql(1660 bpchariclike(BPCHAR, TEXT) -> BOOL as "~~*", Immutable)]
    fn ilike(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        matches_folded(&string, pattern).map(Datum::Bool)
    }

    #[sql(1634 texticnlike(TEXT, TEXT) -> BOOL as "!~~*", Immutable)]
    #[sql(1636 nameicnlike(NAME, TEXT) -> BOOL as "!~~*", Immutable)]
    #[sql(1661 bpcharicnlike(BPCHAR, TEXT) -> BOOL as "!~~*", Immutable)]
    fn not_ilike(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        matches_folded(&string, pattern).map(|found| Datum::Bool(!found))
    }

    #[sql(79 nameregexeq(NAME, TEXT) -> BOOL as "~", Immutable)]
    #[sql(1254 textregexeq(TEXT, TEXT) -> BOOL as "~", Immutable)]
    #[sql(1658 bpcharregexeq(BPCHAR, TEXT) -> BOOL as "~", Immutable)]
    fn matches(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        found(&string, pattern, false).map(Datum::Bool)
    }

    #[sql(1252 nameregexne(NAME, TEXT) -> BOOL as "!~", Immutable)]
    #[sql(1256 textregexne(TEXT, TEXT) -> BOOL as "!~", Immutable)]
    #[sql(1659 bpcharregexne(BPCHAR, TEXT) -> BOOL as "!~", Immutable)]
    fn not_matches(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        found(&string, pattern, false).map(|found| Datum::Bool(!found))
    }

    #[sql(1238 texticregexeq(TEXT, TEXT) -> BOOL as "~*", Immutable)]
    #[sql(1240 nameicregexeq(NAME, TEXT) -> BOOL as "~*", Immutable)]
    #[sql(1656 bpcharicregexeq(BPCHAR, TEXT) -> BOOL as "~*", Immutable)]
    fn matches_fold(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        found(&string, pattern, true).map(Datum::Bool)
    }

    #[sql(1239 texticregexne(TEXT, TEXT) -> BOOL as "!~*", Immutable)]
    #[sql(1241 nameicregexne(NAME, TEXT) -> BOOL as "!~*", Immutable)]
    #[sql(1657 bpcharicregexne(BPCHAR, TEXT) -> BOOL as "!~*", Immutable)]
    fn not_matches_fold(Padded(string): Padded<'_>, pattern: &str) -> Outcome {
        found(&string, pattern, true).map(|found| Datum::Bool(!found))
    }

    #[sql(2284 regexp_replace(TEXT, TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(2285 regexp_replace(TEXT, TEXT, TEXT, TEXT) -> TEXT, Immutable)]
    fn regexp_replace(string: &str, pattern: &str, replacement: &str, flags: Flags) -> Outcome {
        replace_from(string, pattern, replacement, None, None, flags)
    }

    #[sql(6251 regexp_replace(TEXT, TEXT, TEXT, INT4, INT4, TEXT) -> TEXT, Immutable)]
    #[sql(6252 regexp_replace(TEXT, TEXT, TEXT, INT4, INT4) -> TEXT, Immutable)]
    #[sql(6253 regexp_replace(TEXT, TEXT, TEXT, INT4) -> TEXT, Immutable)]
    fn replace_from(
        string: &str,
        pattern: &str,
        replacement: &str,
        start: Option<i64>,
        n: Option<i64>,
        flags: Flags,
    ) -> Outcome {
        let start = byte_of(string, bounded(start, "start", 1..)?);
        // The number 0 stands for all matches.
        let mut left = bounded(n.or(Some((!flags.global).into())), "n", 0..)?;
        let template = template(replacement);
        let with_groups = template.iter().any(|part| matches!(part, Part::Group(1..)));
        let budget = WorkBudget::begin();
        flags.search(pattern, |search| {
            let Some(start) = start else { return Ok(Datum::text(string)) };
            let mut out = String::new();
            let mut end = 0;
            let mut matches = Matches::starting_at(start);
            while let Some(found) = matches.next(search, string)? {
                // Skip the matches before the nth one.
                if 1 < left {
                    left -= 1;
                    continue;
                }
                // Copy the text before the match, then expand the replacement.
                out.push_str(&string[end..found.start]);
                end = found.end;
                let whole = [Some(found.clone())];
                let groups = if with_groups { search.groups(string, found)? } else { &whole };
                // Empty parts add no bytes to the result.
                budget.spend((template.len() / PARTS_PER_UNIT) as u64)?;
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
                if left == 1 {
                    break;
                }
            }
            out.push_str(&string[end..]);
            check_size(out.len())?;
            text(out)
        })
    }

    /// Returns the groups of each match as an array. Without the flag `g`, there is only the first match.
    #[sql(2763 regexp_matches(TEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(2764 regexp_matches(TEXT, TEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    fn regexp_matches(string: &str, pattern: &str, flags: Flags) -> SetOutcome {
        flags.search(pattern, |search| {
            let mut rows = ArrayBuilder::default();
            let mut matches = Matches::default();
            while let Some(found) = matches.next(search, string)? {
                let groups = search.groups(string, found)?;
                // Group 0 is the whole match. It is returned only if the pattern has no other group.
                let first = usize::from(1 < groups.len());
                rows.push(Datum::array(DataType::Text, captured(string, groups, first)))?;
                if !flags.global {
                    break;
                }
            }
            column(rows.into_items().into_iter())
        })
    }

    #[sql(3396 regexp_match(TEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(3397 regexp_match(TEXT, TEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    fn regexp_match(string: &str, pattern: &str, flags: Flags) -> Outcome {
        let groups = first_groups(string, pattern, &flags)?;
        Ok(groups.map_or(Datum::Null, |groups| Datum::array(DataType::Text, groups)))
    }

    #[sql(2767 regexp_split_to_array(TEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    #[sql(2768 regexp_split_to_array(TEXT, TEXT, TEXT) -> TEXT_ARRAY, Immutable)]
    fn split(string: &str, pattern: &str, flags: Flags) -> Outcome {
        flags.search(pattern, |search| {
            let mut items = ArrayBuilder::default();
            let mut end = 0;
            let mut matches = Matches::default();
            while let Some(found) = matches.next(search, string)? {
                // An empty match at the start of a part or at the end of the string does not split it.
                if found.is_empty() && (found.start == end || found.end == string.len()) {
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
    #[sql(2073 substring(TEXT, TEXT) -> TEXT, Immutable)]
    fn substring_pattern(string: &str, pattern: &str) -> Outcome {
        let groups = first_groups(string, pattern, &Flags::default())?;
        Ok(groups.and_then(|groups| groups.into_iter().next()).unwrap_or(Datum::Null))
    }

    #[sql(2765 regexp_split_to_table(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(2766 regexp_split_to_table(TEXT, TEXT, TEXT) -> TEXT, Immutable)]
    fn regexp_split(string: &str, pattern: &str, flags: Flags) -> SetOutcome {
        unnest(&split(string, pattern, flags)?)
    }

    #[sql(6263 regexp_like(TEXT, TEXT) -> BOOL, Immutable)]
    #[sql(6264 regexp_like(TEXT, TEXT, TEXT) -> BOOL, Immutable)]
    fn regexp_like(string: &str, pattern: &str, flags: Flags) -> Outcome {
        let found = flags.search(pattern, |search| search.is_match(string))?;
        Ok(Datum::Bool(found))
    }

    #[sql(6254 regexp_count(TEXT, TEXT) -> INT4, Immutable)]
    #[sql(6255 regexp_count(TEXT, TEXT, INT4) -> INT4, Immutable)]
    #[sql(6256 regexp_count(TEXT, TEXT, INT4, TEXT) -> INT4, Immutable)]
    fn count(string: &str, pattern: &str, start: Option<i64>, flags: Flags) -> Outcome {
        let mut count = 0;
        visit(string, pattern, start, flags, |_, _| {
            count += 1;
            Ok(true)
        })?;
        Ok(Datum::Int4(count))
    }

    #[sql(6265 regexp_substr(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(6266 regexp_substr(TEXT, TEXT, INT4) -> TEXT, Immutable)]
    #[sql(6267 regexp_substr(TEXT, TEXT, INT4, INT4) -> TEXT, Immutable)]
    #[sql(6268 regexp_substr(TEXT, TEXT, INT4, INT4, TEXT) -> TEXT, Immutable)]
    #[sql(6269 regexp_substr(TEXT, TEXT, INT4, INT4, TEXT, INT4) -> TEXT, Immutable)]
    fn substr(
        string: &str,
        pattern: &str,
        start: Option<i64>,
        n: Option<i64>,
        flags: Flags,
        group: Option<i64>,
    ) -> Outcome {
        match nth(string, pattern, start, n, flags, group)? {
            Some(range) => text(&string[range]),
            None => Ok(Datum::Null),
        }
    }

    #[sql(6257 regexp_instr(TEXT, TEXT) -> INT4, Immutable)]
    #[sql(6258 regexp_instr(TEXT, TEXT, INT4) -> INT4, Immutable)]
    #[sql(6259 regexp_instr(TEXT, TEXT, INT4, INT4) -> INT4, Immutable)]
    #[sql(6260 regexp_instr(TEXT, TEXT, INT4, INT4, INT4) -> INT4, Immutable)]
    #[sql(6261 regexp_instr(TEXT, TEXT, INT4, INT4, INT4, TEXT) -> INT4, Immutable)]
    #[sql(6262 regexp_instr(TEXT, TEXT, INT4, INT4, INT4, TEXT, INT4) -> INT4, Immutable)]
    fn instr(
        string: &str,
        pattern: &str,
        start: Option<i64>,
        n: Option<i64>,
        end: Option<i64>,
        flags: Flags,
        group: Option<i64>,
    ) -> Outcome {
        bounded(end, "endoption", 0..2)?;
        let Some(range) = nth(string, pattern, start, n, flags, group)? else {
            return Ok(Datum::Int4(0));
        };
        let at = if end == Some(1) { range.end } else { range.start };
        let characters = string[..at].chars().count();
        Ok(int(characters + 1))
    }

    /// `like_escape(pattern, escape)`: returns the same pattern of LIKE with the backslash as its escape character.
    #[sql(1637 like_escape(TEXT, TEXT) -> TEXT, Immutable)]
    fn like_escape(pattern: &str, escape: &str) -> Outcome {
        let out = with_backslash(pattern, escape_character(escape)?);
        check_size(out.len())?;
        text(out)
    }

    /// `similar_to_escape(pattern, escape)`: converts a pattern of SIMILAR TO to a regular expression.
    #[sql(1986 similar_to_escape(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(1987 similar_to_escape(TEXT) -> TEXT, Immutable)]
    fn similar_to_escape(pattern: &str, escape: Option<&str>) -> Outcome {
        let escape = escape_character(escape.unwrap_or("\\"))?;

        // The pattern must match the whole string.
        let mut out = String::from("^(?:");

        // An escaped double quote begins or ends the group that `substring` returns.
        let mut separators = ["){1,1}?(", "){1,1}(?:"].into_iter();
        let mut is_escaped = false;
        let mut in_class = false;
        for c in pattern.chars() {
            match c {
                '"' if is_escaped && !in_class => {
                    let message = "SQL regular expression may not contain more than two escape-double-quote separators";
                    out.push_str(
                        separators
                            .next()
                            .ok_or_else(|| SqlError::new(SqlState::new("2200C"), message))?,
                    );
                    is_escaped = false;
                }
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

    /// `substring(string SIMILAR pattern ESCAPE escape)`.
    #[sql(2074 substring(TEXT, TEXT, TEXT) -> TEXT, Immutable)]
    fn substring_similar(string: &str, pattern: &str, escape: &str) -> Outcome {
        substring_pattern(string, similar_to_escape(pattern, Some(escape))?.get()?)
    }
);

fn matches_folded(string: &str, pattern: &str) -> Result<bool, SqlError> {
    like_matches(&lower_case(string), &lower_case(pattern), Some('\\'))
}

/// Whether a regular expression matches a part of the string. With `fold`, it ignores case.
fn found(string: &str, pattern: &str, fold: bool) -> Result<bool, SqlError> {
    with_regex(pattern, fold, |search| search.is_match(string))
}

#[derive(Default)]
struct Flags {
    global: bool,
    /// The letters other than `g`. A pattern can contain them, too.
    options: String,
}

impl Flags {
    /// Calls `search` with the compiled pattern. Options other than a single `i` are put before the pattern, as in `(?in)`.
    fn search<T>(
        &self,
        pattern: &str,
        search: impl FnOnce(&mut Search<'_>) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        match self.options.as_str() {
            options @ ("" | "i") => with_regex(pattern, options == "i", search),
            options => with_regex(&format!("(?{options}){pattern}"), false, search),
        }
    }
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
fn first_groups(
    string: &str,
    pattern: &str,
    flags: &Flags,
) -> Result<Option<Vec<Datum>>, SqlError> {
    flags.search(pattern, |search| {
        let Some(found) = search.find(string, 0)? else { return Ok(None) };
        let groups = search.groups(string, found)?;
        let first = usize::from(1 < groups.len());
        Ok(Some(captured(string, groups, first)))
    })
}

/// Returns the text of each group from `first` on. A group that did not take part in the match is null.
fn captured(string: &str, groups: &[Option<Range<usize>>], first: usize) -> Vec<Datum> {
    let text = |range: Option<Range<usize>>| {
        range.map_or(Datum::Null, |range| Datum::text(&string[range]))
    };
    groups.iter().skip(first).cloned().map(text).collect()
}

impl FromArguments<'_> for Flags {
    fn take(arguments: &mut Arguments<'_>) -> Result<Self, SqlError> {
        let letters = arguments.take::<Option<&str>>()?.unwrap_or_default();
        let name = arguments.function.name;
        if let Some(c) = letters.chars().find(|c| !"bcegimnpqstwx".contains(*c)) {
            let error = invalid(&format!("invalid regular expression option: \"{c}\""));
            let hint = "If you meant to use regexp_replace() with a start parameter, cast the fourth argument to integer explicitly.";
            return Err(if c.is_ascii_digit() && name == "regexp_replace" {
                error.hint(hint)
            } else {
                error
            });
        }
        let global = letters.contains('g');
        if global && !matches!(name, "regexp_replace" | "regexp_matches") {
            let error = invalid(&format!("{name}() does not support the \"global\" option"));
            return Err(if name == "regexp_match" {
                error.hint("Use the regexp_matches function instead.")
            } else {
                error
            });
        }
        // In PostgreSQL the flag `e` selects the basic syntax, unlike the option `(?e)`.
        Ok(Self { global, options: letters.replace('g', "").replace('e', "b") })
    }
}

/// Returns an argument that must be in a range, or 1 if it is missing.
fn bounded(
    value: Option<i64>,
    name: &str,
    range: impl RangeBounds<usize>,
) -> Result<usize, SqlError> {
    let value = value.unwrap_or(1);
    usize::try_from(value)
        .ok()
        .filter(|value| range.contains(value))
        .ok_or_else(|| invalid(&format!("invalid value for parameter \"{name}\": {value}")))
}

/// Returns the byte position of a character. Characters are numbered from 1, and the end has the next number.
/// Returns `None` for a higher number.
fn byte_of(string: &str, character: usize) -> Option<usize> {
    string.char_indices().map(|(at, _)| at).chain([string.len()]).nth(character - 1)
}

/// Calls `visit` for the matches from a character on, until it returns false.
fn visit(
    string: &str,
    pattern: &str,
    start: Option<i64>,
    flags: Flags,
    mut visit: impl FnMut(&mut Search<'_>, Range<usize>) -> Result<bool, SqlError>,
) -> Result<(), SqlError> {
    let start = byte_of(string, bounded(start, "start", 1..)?);

    flags.search(pattern, |search| {
        let Some(start) = start else { return Ok(()) };
        let mut matches = Matches::starting_at(start);
        while let Some(found) = matches.next(search, string)? {
            if !visit(search, found)? {
                break;
            }
        }
        Ok(())
    })
}

/// Returns the range of match `n`, or of one of its groups.
fn nth(
    string: &str,
    pattern: &str,
    start: Option<i64>,
    n: Option<i64>,
    flags: Flags,
    group: Option<i64>,
) -> Result<Option<Range<usize>>, SqlError> {
    let mut left = bounded(n, "n", 1..)?;
    let group = bounded(group.or(Some(0)), "subexpr", 0..)?;
    let mut result = None;
    visit(string, pattern, start, flags, |search, found| {
        left -= 1;
        if left == 0 {
            let groups = search.groups(string, found)?;
            // In a pattern without parentheses, group 1 is the whole match.
            let at = if group == 1 && groups.len() == 1 { 0 } else { group };
            result = groups.get(at).cloned().flatten();
        }
        Ok(left != 0)
    })?;
    Ok(result)
}
