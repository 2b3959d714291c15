//! Canonical text of `jsonb` values, and its hash.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::hash::Hasher;
use std::ops::Range;

use super::scan::{Fault, JsonKind, JsonScanner, charge, quote};
use crate::types::numeric::Numeric;
use shardforge_base::error::SqlError;
use shardforge_base::limit;

/// Maximum length of a canonical text in bytes. Added blanks can double a text, and `1e9999` becomes ten
/// thousand digits.
const CANONICAL_BYTES_MAX: usize = 2 * limit::ROW_BYTES_MAX;
/// Numbers of at least this length are converted to `numeric`, which checks its limits.
const PLAIN_NUMBER_BYTES: usize = 10_000;

/// Converts a JSON text to its canonical form.
///
/// # Errors
///
/// 22P02 if the text is not JSON, 54001 if it nests too deeply, 22P05 for characters that text cannot
/// contain, 22003 for numbers out of range, 54000 if the result is too large.
pub fn canonical(text: &str) -> Result<String, SqlError> {
    charge(text);
    let mut out = String::with_capacity(text.len() + text.len() / 4);
    let mut scanner = JsonScanner::new(text);
    let written = write(&mut out, &mut scanner, 0).and_then(|()| scanner.end());
    written.map(|()| out).map_err(|fault| fault.in_text(text, true))
}

fn write(out: &mut String, scanner: &mut JsonScanner<'_>, depth: usize) -> Result<(), Fault> {
    match scanner.kind()? {
        JsonKind::Array => {
            scanner.open(depth)?;
            out.push('[');
            let mut first = true;
            let start = out.len();
            while scanner.more(b']', &mut first)? {
                out.push_str(if out.len() == start { "" } else { ", " });
                write(out, scanner, depth + 1)?;
            }
            out.push(']');
        }
        JsonKind::Object => {
            scanner.open(depth)?;
            write_object(out, scanner, depth)?;
        }
        JsonKind::String => quote(out, &scanner.string()?.text().ok_or(Fault::Character)?),
        JsonKind::Number => write_number(out, scanner.number()?)?,
        JsonKind::Null | JsonKind::Bool => out.push_str(scanner.word()?),
    }
    if CANONICAL_BYTES_MAX < out.len() { Err(Fault::Size) } else { Ok(()) }
}

/// The key of a member, and the range of the member in the output.
type Member<'a> = (Cow<'a, str>, Range<usize>);

fn write_object(
    out: &mut String,
    scanner: &mut JsonScanner<'_>,
    depth: usize,
) -> Result<(), Fault> {
    out.push('{');
    let start = out.len();
    let mut members: Vec<Member<'_>> = Vec::new();
    let mut first = true;
    while scanner.more(b'}', &mut first)? {
        out.push_str(if members.is_empty() { "" } else { ", " });
        let member_start = out.len();
        let key = scanner.key()?.text().ok_or(Fault::Character)?;
        quote(out, &key);
        out.push_str(": ");
        write(out, scanner, depth + 1)?;
        members.push((key, member_start..out.len()));
    }
    if !members.is_sorted_by(|left, right| key_order(&left.0, &right.0).is_lt()) {
        reorder(out, start, members);
    }
    out.push('}');
    Ok(())
}

/// Sorts the members of an object by key. Of members with the same key, only the last is kept.
fn reorder(out: &mut String, start: usize, mut members: Vec<Member<'_>>) {
    let written = out.split_off(start);
    charge(&written);
    // The sort is stable, so the last of equal keys remains the last.
    members.sort_by(|(left, _), (right, _)| key_order(left, right));
    for (at, (key, range)) in members.iter().enumerate() {
        if members.get(at + 1).is_some_and(|(next, _)| next == key) {
            continue;
        }
        out.push_str(if out.len() == start { "" } else { ", " });
        out.push_str(&written[range.start - start..range.end - start]);
    }
}

/// Compares keys by length, then by bytes.
pub(super) fn key_order(left: &str, right: &str) -> Ordering {
    left.len().cmp(&right.len()).then_with(|| left.cmp(right))
}

/// Appends a number in the form of `numeric`.
fn write_number(out: &mut String, text: &str) -> Result<(), Fault> {
    let plain = text.len() < PLAIN_NUMBER_BYTES
        && !text.starts_with("-0")
        && !text.bytes().any(|byte| matches!(byte, b'e' | b'E'));
    if plain {
        out.push_str(text);
    } else {
        let digits = Numeric::parse(text).map_err(|_| Fault::Number)?.to_string();
        charge(&digits);
        out.push_str(&digits);
    }
    Ok(())
}

/// Hashes a canonical text. Equal values have equal hashes: as in [`super::compare`], trailing zeros of a
/// fraction are ignored.
pub fn hash<H: Hasher>(text: &str, state: &mut H) {
    significant_parts(text, |part| state.write(part));
}

/// Returns a canonical text without the trailing zeros of fractions. Equal values have the same result.
pub(crate) fn without_zeros(text: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    significant_parts(text, |part| out.extend_from_slice(part));
    out
}

fn significant_parts(text: &str, mut write: impl FnMut(&[u8])) {
    charge(text);
    let mut rest = text.as_bytes();
    let in_number = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'.');
    while let Some(first) = rest.first() {
        let len = match first {
            b'"' => string_len(rest),
            byte if in_number(byte) => rest.iter().take_while(|byte| in_number(byte)).count(),
            _ => rest.iter().take_while(|byte| **byte != b'"' && !in_number(byte)).count(),
        };
        let (mut part, tail) = rest.split_at(len);
        if in_number(first) && part.contains(&b'.') {
            let zeros = part.iter().rev().take_while(|byte| **byte == b'0').count();
            part = &part[..part.len() - zeros];
            part = part.strip_suffix(b".").unwrap_or(part);
        }
        write(part);
        rest = tail;
    }
}

/// Returns the length of the string literal at the start of a text, including its quotes.
pub(crate) fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at) {
        at += match byte {
            b'"' => return at + 1,
            b'\\' => 2,
            _ => 1, // any other character
        };
    }
    text.len()
}
