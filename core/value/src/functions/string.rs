//! String functions for lengths, substrings and positions. They count characters, not bytes.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;

use super::arguments::Padded;
use super::registry::{Outcome, int, text};
use crate::datum::Datum;
use crate::types::bounds::check_size;
use crate::types::case::{lower_case, lower_letter, upper_case, upper_letter};

/// Number of bytes of a string that are processed character by character for one unit of work.
const CHARACTERS_PER_UNIT: usize = 32;

functions!(
    #[sql(1317 length(TEXT) -> INT4, Immutable)]
    #[sql(1257 textlen(TEXT) -> INT4, Immutable)]
    #[sql(1318 length(BPCHAR) -> INT4, Immutable)]
    #[sql(1367 character_length(BPCHAR) -> INT4, Immutable)]
    #[sql(1369 character_length(TEXT) -> INT4, Immutable)]
    #[sql(1372 char_length(BPCHAR) -> INT4, Immutable)]
    #[sql(1381 char_length(TEXT) -> INT4, Immutable)]
    fn char_length(string: &str) -> Outcome {
        Ok(int(if string.is_ascii() { string.len() } else { string.chars().count() }))
    }

    #[sql(1374 octet_length(TEXT) -> INT4, Immutable)]
    #[sql(1375 octet_length(BPCHAR) -> INT4, Immutable)]
    fn octet_length(Padded(string): Padded<'_>) -> Outcome {
        Ok(int(string.len()))
    }

    #[sql(1811 bit_length(TEXT) -> INT4, Immutable)]
    fn bit_length(string: &str) -> Outcome {
        Ok(int(string.len() * 8))
    }

    #[sql(871 upper(TEXT) -> TEXT, Immutable)]
    fn upper(string: &str) -> Outcome {
        if string.is_ascii() {
            return text(string.to_ascii_uppercase());
        }
        charge_characters(string);
        text(upper_case(string))
    }

    #[sql(870 lower(TEXT) -> TEXT, Immutable)]
    fn lower(string: &str) -> Outcome {
        if string.is_ascii() {
            return text(string.to_ascii_lowercase());
        }
        charge_characters(string);
        text(lower_case(string))
    }

    #[sql(872 initcap(TEXT) -> TEXT, Immutable)]
    fn initcap(string: &str) -> Outcome {
        let mut inside = false;
        charge_characters(string);
        let mapped = string.chars().map(|c| {
            let out = if inside { lower_letter(c) } else { upper_letter(c) };
            inside = c.is_alphanumeric();
            out
        });
        text(mapped.collect::<String>())
    }

    #[sql(877 substr(TEXT, INT4, INT4) -> TEXT, Immutable)]
    #[sql(883 substr(TEXT, INT4) -> TEXT, Immutable)]
    #[sql(936 substring(TEXT, INT4, INT4) -> TEXT, Immutable)]
    #[sql(937 substring(TEXT, INT4) -> TEXT, Immutable)]
    fn substr(string: &str, start: i64, count: Option<i64>) -> Outcome {
        let (from, to) = window(start, count, count_chars(string))?;
        text(slice(string, from, to))
    }

    #[sql(3060 left(TEXT, INT4) -> TEXT, Immutable)]
    fn left(string: &str, n: i64) -> Outcome {
        let len = count_chars(string);
        let keep = if n < 0 { len as i64 + n } else { n };
        text(slice(string, 0, usize::try_from(keep).unwrap_or(0).min(len)))
    }

    #[sql(3061 right(TEXT, INT4) -> TEXT, Immutable)]
    fn right(string: &str, n: i64) -> Outcome {
        let len = count_chars(string);
        let keep = if n < 0 { len as i64 + n } else { n };
        text(slice(string, len - usize::try_from(keep).unwrap_or(0).min(len), len))
    }

    #[sql(849 position(TEXT, TEXT) -> INT4, Immutable)]
    #[sql(868 strpos(TEXT, TEXT) -> INT4, Immutable)]
    fn strpos(string: &str, part: &str) -> Outcome {
        Ok(int(string.find(part).map_or(0, |at| count_chars(&string[..at]) + 1)))
    }

    #[sql(3696 starts_with(TEXT, TEXT) -> BOOL as "^@", Immutable)]
    fn starts_with(string: &str, prefix: &str) -> Outcome {
        Ok(Datum::Bool(string.starts_with(prefix)))
    }

    #[sql(884 btrim(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(885 btrim(TEXT) -> TEXT, Immutable)]
    fn btrim(string: &str, characters: Option<&str>) -> Outcome {
        let set = Characters::new(characters.unwrap_or(" "));
        rest(string, string.trim_matches(|c| set.place(c).is_some()))
    }

    #[sql(875 ltrim(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(881 ltrim(TEXT) -> TEXT, Immutable)]
    fn ltrim(string: &str, characters: Option<&str>) -> Outcome {
        let set = Characters::new(characters.unwrap_or(" "));
        rest(string, string.trim_start_matches(|c| set.place(c).is_some()))
    }

    #[sql(876 rtrim(TEXT, TEXT) -> TEXT, Immutable)]
    #[sql(882 rtrim(TEXT) -> TEXT, Immutable)]
    fn rtrim(string: &str, characters: Option<&str>) -> Outcome {
        let set = Characters::new(characters.unwrap_or(" "));
        rest(string, string.trim_end_matches(|c| set.place(c).is_some()))
    }

    #[sql(2087 replace(TEXT, TEXT, TEXT) -> TEXT, Immutable)]
    fn replace(string: &str, from: &str, to: &str) -> Outcome {
        if from.is_empty() {
            return text(string);
        }
        let found = string.matches(from).count();
        check_size(string.len().saturating_add(found.saturating_mul(to.len())))?;
        text(string.replace(from, to))
    }

    #[sql(878 translate(TEXT, TEXT, TEXT) -> TEXT, Immutable)]
    fn translate(string: &str, from: &str, to: &str) -> Outcome {
        let from = Characters::new(from);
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

    #[sql(2088 split_part(TEXT, TEXT, INT4) -> TEXT, Immutable)]
    fn split_part(string: &str, separator: &str, field: i64) -> Outcome {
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

    #[sql(873 lpad(TEXT, INT4, TEXT) -> TEXT, Immutable)]
    #[sql(879 lpad(TEXT, INT4) -> TEXT, Immutable)]
    fn lpad(string: &str, length: i64, fill: Option<&str>) -> Outcome {
        pad(string, length, fill, true)
    }

    #[sql(874 rpad(TEXT, INT4, TEXT) -> TEXT, Immutable)]
    #[sql(880 rpad(TEXT, INT4) -> TEXT, Immutable)]
    fn rpad(string: &str, length: i64, fill: Option<&str>) -> Outcome {
        pad(string, length, fill, false)
    }

    #[sql(1622 repeat(TEXT, INT4) -> TEXT, Immutable)]
    fn repeat(string: &str, count: i64) -> Outcome {
        let count = usize::try_from(count).unwrap_or(0);
        check_size(string.len().saturating_mul(count))?;
        text(string.repeat(count))
    }

    #[sql(3062 reverse(TEXT) -> TEXT, Immutable)]
    fn reverse(string: &str) -> Outcome {
        charge_characters(string);
        text(string.chars().rev().collect::<String>())
    }

    #[sql(1404 overlay(TEXT, TEXT, INT4, INT4) -> TEXT, Immutable)]
    #[sql(1405 overlay(TEXT, TEXT, INT4) -> TEXT, Immutable)]
    fn overlay(string: &str, new: &str, start: i64, count: Option<i64>) -> Outcome {
        let count = count.unwrap_or_else(|| count_chars(new) as i64);
        if start <= 0 {
            let message = "negative substring length not allowed";
            return Err(SqlError::new(sqlstate::SUBSTRING_ERROR, message));
        }
        if i32::try_from(start.saturating_add(count)).is_err() {
            return Err(SqlError::new(
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                "integer out of range",
            ));
        }
        let len = count_chars(string);
        let at = |position: i64| usize::try_from(position - 1).unwrap_or(0).min(len);
        let head = at(start);
        let tail = at(start.saturating_add(count));
        let parts = [slice(string, 0, head), new, slice(string, tail, len)];
        check_size(parts.iter().map(|part| part.len()).sum())?;
        text(parts.concat())
    }

    #[sql(1258 textcat(TEXT, TEXT) -> TEXT as "||", Immutable)]
    fn concat2(left: &str, right: &str) -> Outcome {
        check_size(left.len() + right.len())?;
        text([left, right].concat())
    }

    #[sql(1620 ascii(TEXT) -> INT4, Immutable)]
    fn ascii(string: &str) -> Outcome {
        let first = string.chars().next();
        Ok(Datum::Int4(first.map_or(0, |c| i32::try_from(u32::from(c)).unwrap_or(0))))
    }

    #[sql(1621 chr(INT4) -> TEXT, Immutable)]
    fn chr(code: i64) -> Outcome {
        let limit = |message: String| SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message);
        if code < 0 {
            return Err(limit("character number must be positive".to_owned()));
        }
        if code == 0 {
            return Err(limit("null character not permitted".to_owned()));
        }
        let c = u32::try_from(code).ok().and_then(char::from_u32);
        let c =
            c.ok_or_else(|| limit(format!("requested character too large for encoding: {code}")))?;
        text(c.to_string())
    }

    #[sql(2089 to_hex(INT4) -> TEXT, Immutable)]
    #[sql(2090 to_hex(INT8) -> TEXT, Immutable)]
    fn to_hex(value: &Datum) -> Outcome {
        text(match value {
            Datum::Int4(value) => format!("{value:x}"),
            _ => format!("{:x}", value.get::<i64>()?), // another integer type
        })
    }
);

/// Charges the work of processing a string character by character.
fn charge_characters(string: &str) {
    work::charge((string.len() / CHARACTERS_PER_UNIT) as u64);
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

/// Returns the trimmed string, and charges the work for the characters that were removed.
fn rest(string: &str, left: &str) -> Outcome {
    work::charge(((string.len() - left.len()) / CHARACTERS_PER_UNIT) as u64);
    text(left)
}

/// Returns the text that extends a string by `count` characters.
fn padding(fill: &str, count: usize) -> Result<String, SqlError> {
    let len = count_chars(fill);
    let part = slice(fill, 0, count % len);
    check_size((count / len).saturating_mul(fill.len()).saturating_add(part.len()))?;
    Ok(fill.repeat(count / len) + part)
}

fn pad(string: &str, length: i64, fill: Option<&str>, in_front: bool) -> Outcome {
    let wanted = usize::try_from(length).unwrap_or(0);
    let fill = fill.unwrap_or(" ");
    let len = count_chars(string);
    if wanted <= len || fill.is_empty() {
        return text(slice(string, 0, wanted.min(len)));
    }
    let padding = padding(fill, wanted - len)?;
    check_size(padding.len() + string.len())?;
    text(if in_front { padding + string } else { string.to_owned() + &padding })
}
