//! Conversion between arrays and text: `{1,2,NULL,"a b"}`.

use super::{Array, DataType, ParseContext};
use super::{Datum, RenderOptions, parse_text};
use crate::codec::sink::TextSink;
use crate::types::bounds::InputSize;
use crate::types::dimensions::{
    DIMENSIONS_MAX, REVERSED_BOUNDS, bounded_array, too_many_dimensions, wrong_subscript,
};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use std::iter::Peekable;
use std::str::Chars;

/// Maximum number of elements in an array literal.
const ELEMENTS_MAX: usize = 1 << 20;

pub(super) fn write(
    out: &mut TextSink,
    ty: &DataType,
    array: &Array,
    options: &RenderOptions<'_>,
) -> Result<(), SqlError> {
    let vector = matches!(ty, DataType::Int2Vector | DataType::OidVector);
    let element = match ty {
        DataType::Array(element) => element,
        _ => &array.element, // `int2vector`, `oidvector` and results of polymorphic functions
    };
    let delimiter = if vector { ' ' } else { element.delimiter() };
    if !array.lows.is_empty() {
        out.push_str(&(array.ends_text() + "="))?;
    }
    if !vector {
        out.push('{')?;
    }
    work::charge_bytes(size_of_val(array.items.as_slice()));
    for (at, item) in array.items.iter().enumerate() {
        if 0 < at {
            out.push(delimiter)?;
        }
        (0..array.boundaries(at)).try_for_each(|_| out.push('{'))?;
        let text = item.to_text_within(element, options, out.left_bytes())?;
        if item.is_null() {
            out.push_str("NULL")?;
        } else if needs_quotes(&text) || text.contains(delimiter) {
            out.push_quoted(&text, '\\')?;
        } else {
            out.push_str(&text)?;
        }
        (0..array.boundaries(at + 1)).try_for_each(|_| out.push('}'))?;
    }
    if vector { Ok(()) } else { out.push('}') }
}

fn needs_quotes(text: &str) -> bool {
    text.is_empty()
        || text.eq_ignore_ascii_case("null")
        || text.contains(|c: char| {
            matches!(c, '{' | '}' | '"' | '\\')
                || matches!(c, ' ' | '\t' | '\n' | '\r' | '\x0b' | '\x0c')
        })
}

fn malformed(text: &str, detail: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_TEXT_REPRESENTATION,
        format!("malformed array literal: \"{text}\""),
    )
    .detail(detail)
}

/// The text of one element, and whether it was quoted.
struct Element {
    text: String,
    quoted: bool,
}

pub(super) fn parse(
    element: &DataType,
    text: &str,
    context: &ParseContext<'_>,
) -> Result<Datum, SqlError> {
    let mut trimmed = text.trim();
    let (lows, declared) = take_bounds(&mut trimmed, text)?;
    let Some(inside) = trimmed.strip_prefix('{') else {
        let detail = "Array value must start with \"{\" or dimension information.";
        return Err(malformed(text, detail));
    };
    let mut chars = inside.chars().peekable();
    let mut elements = Vec::new();
    let shape = nested(&mut chars, &mut elements, text, element.delimiter(), 1)?;
    if !declared.is_empty() && declared != shape {
        return Err(malformed(text, "Specified array dimensions do not match array contents."));
    }
    if chars.any(|c| !c.is_ascii_whitespace()) {
        return Err(malformed(text, "Junk after closing right brace."));
    }
    let mut size = InputSize::default();
    work::charge(work::ROW * elements.len() as u64);
    let items: Result<Vec<Datum>, SqlError> = elements
        .into_iter()
        .map(|item| {
            if !item.quoted && item.text.eq_ignore_ascii_case("null") {
                return Ok(Datum::Null);
            }
            size.counted(parse_text(element, &item.text, context)?)
        })
        .collect();
    bounded_array(element.clone(), items?, &shape, &lows)
}

/// Removes `[low:high]…=`, and returns the lower bound and the length of each dimension.
fn take_bounds(rest: &mut &str, whole: &str) -> Result<(Vec<i32>, Vec<usize>), SqlError> {
    let mut lows = Vec::new();
    let mut shape = Vec::new();
    while let Some(after) = rest.strip_prefix('[') {
        if lows.len() == DIMENSIONS_MAX {
            return Err(too_many_dimensions());
        }
        // Read `[low:high]` or `[high]`. The lower bound is 1 by default.
        let is_end = |c: char| !c.is_ascii_digit() && !"+-:".contains(c);
        let (inner, after) = after.split_at(after.find(is_end).unwrap_or(after.len()));
        let (low, high) = inner.split_once(':').unwrap_or(("1", inner));
        let (Ok(low), Ok(high)) = (low.parse::<i32>(), high.parse::<i32>()) else {
            return Err(malformed(
                whole,
                "\"[\" must introduce explicitly-specified array dimensions.",
            ));
        };
        *rest = after
            .strip_prefix(']')
            .ok_or_else(|| malformed(whole, "Missing \"]\" after array dimensions."))?
            .trim_start();
        if high < low {
            return Err(wrong_subscript(REVERSED_BOUNDS));
        }
        lows.push(low);
        shape.push(high.abs_diff(low) as usize + 1);
    }

    // An equals sign separates the bounds from the elements.
    if !lows.is_empty() {
        *rest = rest
            .strip_prefix('=')
            .ok_or_else(|| malformed(whole, "Missing \"=\" after array dimensions."))?
            .trim_start();
    }
    Ok((lows, shape))
}

/// Splits the text after the opening brace into elements.
fn split(
    chars: &mut Peekable<Chars<'_>>,
    items: &mut Vec<Element>,
    whole: &str,
    delimiter: char,
) -> Result<usize, SqlError> {
    let before = items.len();
    let unexpected_end = || malformed(whole, "Unexpected end of input.");
    loop {
        // Skip white space. A closing brace before the first element ends an empty list.
        while chars.next_if(|c| c.is_ascii_whitespace()).is_some() {}
        match chars.peek() {
            Some('}') if items.len() == before => {
                chars.next();
                break;
            }

            Some(_) => {}
            None => return Err(unexpected_end()),
        }
        // Read one element up to a delimiter or the closing brace. `kept_len` excludes trailing white space.
        let mut item = Element { text: String::new(), quoted: false };
        let mut kept_len = 0;
        let closed = loop {
            let c = chars.next().ok_or_else(unexpected_end)?;
            match c {
                _ if c == delimiter => break false,
                '}' => break true,
                '"' if !item.quoted && item.text.is_empty() => {
                    item.quoted = true;
                    read_quoted(chars, &mut item.text).ok_or_else(unexpected_end)?;
                    kept_len = item.text.len();
                }
                '\\' if !item.quoted => {
                    item.text.push(chars.next().ok_or_else(unexpected_end)?);
                    kept_len = item.text.len();
                }
                c if c.is_ascii_whitespace() => {
                    if !item.quoted {
                        item.text.push(c);
                    }
                }
                '"' | '{' => {
                    let detail = format!("Unexpected \"{c}\" character.");
                    return Err(malformed(whole, &detail));
                }
                _ if item.quoted => {
                    return Err(malformed(whole, "Unexpected array element."));
                }
                c => {
                    item.text.push(c);
                    kept_len = item.text.len();
                }
            }
        };
        item.text.truncate(kept_len);
        // An empty element needs quotes.
        if item.text.is_empty() && !item.quoted {
            let found = if closed { '}' } else { delimiter };
            return Err(malformed(whole, &format!("Unexpected \"{found}\" character.")));
        }
        items.push(item);
        if ELEMENTS_MAX < items.len() {
            let message = "array size exceeds the maximum allowed";
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
        }
        if closed {
            break;
        }
    }
    Ok(items.len() - before)
}

fn read_quoted(chars: &mut impl Iterator<Item = char>, out: &mut String) -> Option<()> {
    loop {
        match chars.next()? {
            '"' => return Some(()),
            '\\' => out.push(chars.next()?),
            c => out.push(c),
        }
    }
}

/// Reads an array after its opening brace, and returns its shape.
fn nested(
    chars: &mut Peekable<Chars<'_>>,
    items: &mut Vec<Element>,
    whole: &str,
    delimiter: char,
    depth: usize,
) -> Result<Vec<usize>, SqlError> {
    if DIMENSIONS_MAX < depth {
        return Err(too_many_dimensions());
    }
    let is_visible = |c: &char| !c.is_ascii_whitespace();
    if chars.clone().find(is_visible) != Some('{') {
        return Ok(vec![split(chars, items, whole, delimiter)?]);
    }
    let mut shape: Vec<usize> = vec![0];
    while chars.find(is_visible) == Some('{') {
        let inner = nested(chars, items, whole, delimiter, depth + 1)?;
        if inner == [0] && shape[1..] == [0] {
            return Err(malformed(whole, "Unexpected \"}\" character."));
        }
        if shape[0] == 0 {
            shape.extend(inner);
        } else if shape[1..] != inner {
            return Err(malformed(
                whole,
                "Multidimensional arrays must have sub-arrays with matching dimensions.",
            ));
        }
        shape[0] += 1;
        match chars.find(is_visible) {
            Some(c) if c == delimiter => {}
            Some('}') => return Ok(shape),
            Some(_) => break,
            None => return Err(malformed(whole, "Unexpected end of input.")),
        }
    }
    Err(malformed(whole, "Unexpected array element."))
}
