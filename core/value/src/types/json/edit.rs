//! Access to a JSON text by path, and modified copies of it. Each function reads the text once.

use super::scan::{Fault, JsonKind, JsonLiteral, JsonScanner, charge, quote};
use crate::types::bounds::{WorkBudget, check_size};
use shardforge_base::error::{SqlError, SqlState, sqlstate};

/// Bytes of an array whose elements are counted for one unit of work.
const COUNTED_BYTES_PER_UNIT: usize = 16;

/// Returns the text of the value at a path, or `None` if there is none. In an array, a step of the path is an
/// index, in an object a key.
pub fn follow<'a>(text: &'a str, path: &[&str]) -> Option<&'a str> {
    charge(text);
    // The text was checked when the value was created, so there are no errors here.
    descend(&mut JsonScanner::new(text), path).ok().flatten()
}

/// Checks the work for the negative indexes of a path. Each of them reads its array in advance to count the
/// elements.
///
/// # Errors
///
/// 54001 if the path has too many negative indexes for a text of this length.
pub fn check_path<'a>(text: &str, steps: impl Iterator<Item = &'a str>) -> Result<(), SqlError> {
    let negative = steps.filter(|step| step.parse::<i64>().is_ok_and(|index| index < 0)).count();
    let units = negative.saturating_mul(text.len()) / COUNTED_BYTES_PER_UNIT;
    WorkBudget::begin_reading(text.len()).check(units as u64)
}

fn descend<'a>(scanner: &mut JsonScanner<'a>, path: &[&str]) -> Result<Option<&'a str>, Fault> {
    let Some((step, rest)) = path.split_first() else { return scanner.value().map(Some) };
    let mut found = None;
    let mut first = true;
    match scanner.kind()? {
        JsonKind::Array => {
            let wanted = step.parse().ok().and_then(|index| position(scanner, index));
            scanner.open(0)?;
            let mut at = 0;
            while scanner.more(b']', &mut first)? {
                if Some(at) == wanted {
                    found = descend(scanner, rest)?;
                } else {
                    scanner.value()?;
                }
                at += 1;
            }
        }
        JsonKind::Object => {
            scanner.open(0)?;
            while scanner.more(b'}', &mut first)? {
                // Of members with the same key, the last is valid, as in PostgreSQL's `json`.
                if scanner.key()?.is(step) {
                    found = descend(scanner, rest)?;
                } else {
                    scanner.value()?;
                }
            }
        }
        _ => drop(scanner.value()?), // a scalar contains no values
    }
    Ok(found)
}

/// Converts an index into the next array to a position. A negative index counts from the end. Returns `None`
/// if it is before the first element.
fn position(scanner: &JsonScanner<'_>, index: i64) -> Option<usize> {
    if 0 <= index {
        return usize::try_from(index).ok();
    }
    let mut ahead = scanner.clone();
    let text = ahead.value().ok()?;
    let len = super::parts(text)?.count() as i64;
    usize::try_from(index + len).ok()
}

/// The change at the end of a path.
#[derive(Clone, Copy, Debug)]
pub enum Change<'a> {
    /// Removes the value.
    Delete,
    /// Sets the value.
    Set {
        /// The text of the new value.
        value: &'a str,
        /// Whether to add the value if there is none. New members are added at the end of an object.
        create: bool,
    },
}

impl Change<'_> {
    /// Returns a copy of a JSON text with this change at the end of a path.
    ///
    /// # Errors
    ///
    /// 22P02 if a step into an array is not a number, 22004 if a step is null, 54000 if the result is too
    /// large, 54001 as for [`check_path`].
    pub fn apply(&self, text: &str, path: &[Option<&str>]) -> Result<String, SqlError> {
        let creates = matches!(self, Self::Set { create: true, .. });
        if !creates && matches!(text, "[]" | "{}") {
            return Ok(text.to_owned());
        }
        check_path(text, path.iter().flatten().copied())?;
        charge(text);
        let mut out = String::with_capacity(text.len());
        self.write(&mut out, &mut JsonScanner::new(text), path, 0)?;
        check_size(out.len())?;
        Ok(out)
    }

    fn write(
        &self,
        out: &mut String,
        scanner: &mut JsonScanner<'_>,
        path: &[Option<&str>],
        level: usize,
    ) -> Result<(), SqlError> {
        let fail = |fault: Fault| fault.error("jsonb");

        // Copy the value unchanged if the path has ended or the value is a scalar.
        let (kind, Some(step)) = (scanner.kind().map_err(fail)?, path.get(level)) else {
            out.push_str(scanner.value().map_err(fail)?);
            return Ok(());
        };
        let close = match kind {
            JsonKind::Array => b']',
            JsonKind::Object => b'}',
            JsonKind::Null | JsonKind::Bool | JsonKind::Number | JsonKind::String => {
                out.push_str(scanner.value().map_err(fail)?);
                return Ok(());
            }
        };

        // Determine which entry this step of the path selects, and the value to add if that entry is missing.
        let step = step.ok_or_else(|| {
            let message = format!("path element at position {} is null", level + 1);
            SqlError::new(SqlState::new("22004"), message)
        })?;
        let wanted = if kind == JsonKind::Array { index(scanner, step, level)? } else { None };
        let is_last = level + 1 == path.len();
        let new = match self {
            Self::Set { value, create: true } if is_last => Some(*value),
            _ => None, // adds no value
        };
        let mut entries = Entries::begin(out, kind);
        // If the index is before the first element, the value is added at the start.
        let mut found = kind == JsonKind::Array && wanted.is_none();
        if let Some(value) = new.filter(|_| found) {
            entries.begin_entry(out, None);
            out.push_str(value);
        }

        // Copy the entries. The selected one is deleted, replaced, or edited with the rest of the path.
        scanner.open(0).map_err(fail)?;
        let mut first = true;
        let mut at = 0;
        while scanner.more(close, &mut first).map_err(fail)? {
            let key =
                if kind == JsonKind::Object { Some(scanner.key().map_err(fail)?) } else { None };
            let here = key.map_or(Some(at) == wanted, |key| key.is(step));
            found |= here;
            at += 1;
            if here && is_last && matches!(self, Self::Delete) {
                scanner.value().map_err(fail)?;
                continue;
            }
            entries.begin_entry(out, key);
            match self {
                Self::Set { value, .. } if here && is_last => {
                    scanner.value().map_err(fail)?;
                    out.push_str(value);
                }
                _ if here => self.write(out, scanner, path, level + 1)?,
                _ => out.push_str(scanner.value().map_err(fail)?), // not on the path
            }
        }

        // If no entry was selected, add the new value at the end.
        if let Some(value) = new.filter(|_| !found) {
            entries.begin_entry(out, None);
            if kind == JsonKind::Object {
                quote(out, step);
                out.push_str(": ");
            }
            out.push_str(value);
        }
        out.push(char::from(close));
        Ok(())
    }
}

/// Parses a step of the path as an index into the next array, and returns its position.
fn index(scanner: &JsonScanner<'_>, step: &str, level: usize) -> Result<Option<usize>, SqlError> {
    let index = step.parse().map_err(|_| {
        let level = level + 1;
        let message = format!("path element at position {level} is not an integer: \"{step}\"");
        SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, message)
    })?;
    Ok(position(scanner, index))
}

/// Writes the entries of an array or object.
pub struct Entries {
    first: bool,
}

impl Entries {
    /// Starts an object if `kind` is [`JsonKind::Object`], otherwise an array.
    pub fn begin(out: &mut String, kind: JsonKind) -> Self {
        out.push(if kind == JsonKind::Object { '{' } else { '[' });
        Self { first: true }
    }

    /// Starts an entry. The caller then appends the value.
    pub fn begin_entry(&mut self, out: &mut String, key: Option<JsonLiteral<'_>>) {
        out.push_str(if std::mem::take(&mut self.first) { "" } else { ", " });
        if let Some(key) = key {
            write_key(out, key);
        }
    }
}

fn write_key(out: &mut String, key: JsonLiteral<'_>) {
    out.push('"');
    out.push_str(key.inner);
    out.push_str("\": ");
}

/// Returns a copy of a JSON text without the object members that are null.
///
/// # Errors
///
/// Never fails for a canonical text.
pub fn without_nulls(text: &str) -> Result<String, SqlError> {
    charge(text);
    let mut out = String::with_capacity(text.len());
    strip(&mut out, &mut JsonScanner::new(text)).map_err(|fault| fault.error("jsonb"))?;
    Ok(out)
}

fn strip(out: &mut String, scanner: &mut JsonScanner<'_>) -> Result<(), Fault> {
    let kind = scanner.kind()?;
    let close = match kind {
        JsonKind::Array => b']',
        JsonKind::Object => b'}',
        JsonKind::Null | JsonKind::Bool | JsonKind::Number | JsonKind::String => {
            out.push_str(scanner.value()?);
            return Ok(());
        }
    };
    let mut entries = Entries::begin(out, kind);
    scanner.open(0)?;
    let mut first = true;
    while scanner.more(close, &mut first)? {
        let key = if kind == JsonKind::Object { Some(scanner.key()?) } else { None };
        if key.is_some() && scanner.kind()? == JsonKind::Null {
            scanner.value()?;
            continue;
        }
        entries.begin_entry(out, key);
        strip(out, scanner)?;
    }
    out.push(char::from(close));
    Ok(())
}

/// Returns a JSON text with one entry on each line.
///
/// # Errors
///
/// 54000 if the result is too large. Deep nesting leads to long indentation.
pub fn pretty(text: &str) -> Result<String, SqlError> {
    charge(text);
    let mut out = String::with_capacity(text.len() * 2);
    write_lines(&mut out, &mut JsonScanner::new(text), 0)?;
    Ok(out)
}

fn write_lines(
    out: &mut String,
    scanner: &mut JsonScanner<'_>,
    indent: usize,
) -> Result<(), SqlError> {
    let fail = |fault: Fault| fault.error("jsonb");
    let (open, close) = match scanner.kind().map_err(fail)? {
        JsonKind::Array => ('[', b']'),
        JsonKind::Object => ('{', b'}'),
        JsonKind::Null | JsonKind::Bool | JsonKind::Number | JsonKind::String => {
            out.push_str(scanner.value().map_err(fail)?);
            return Ok(());
        }
    };
    let line = |out: &mut String, indent: usize| {
        out.push('\n');
        out.extend(std::iter::repeat_n("    ", indent));
    };
    out.push(open);
    scanner.open(0).map_err(fail)?;
    let mut first = true;
    let start = out.len();
    while scanner.more(close, &mut first).map_err(fail)? {
        out.push_str(if out.len() == start { "" } else { "," });
        line(out, indent + 1);
        if close == b'}' {
            write_key(out, scanner.key().map_err(fail)?);
        }
        write_lines(out, scanner, indent + 1)?;
        check_size(out.len())?;
    }
    line(out, indent);
    out.push(char::from(close));
    Ok(())
}
