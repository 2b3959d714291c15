//! String functions that quote, concatenate and format values of any type.

use shardforge_base::error::{SqlError, SqlState};
use shardforge_base::identifier::quote_ident;

use super::registry::{Outcome, invalid, text};
use crate::datum::Datum;
use crate::expr::{EvalContext, cast};

use super::BindHook;
use crate::types::DataType;
use crate::types::bounds::{ArrayBuilder, WorkBudget, check_size};

/// Number of bytes of a width that one unit of work parses.
const WIDTH_BYTES_PER_UNIT: u64 = 32;

functions!(
    #[sql(1282 quote_ident(TEXT) -> TEXT, Immutable)]
    fn quote_ident_fn(string: &str) -> Outcome {
        bounded(quote_ident(string))
    }

    #[sql(1283 quote_literal(TEXT) -> TEXT, Immutable)]
    #[sql(1285 quote_literal(ANYELEMENT) -> TEXT, Stable, bind(BindHook::CastToText))]
    fn quote_literal(string: &str) -> Outcome {
        bounded(quote_literal_text(string))
    }

    #[sql(1289 quote_nullable(TEXT) -> TEXT, Immutable, lax)]
    #[sql(1290 quote_nullable(ANYELEMENT) -> TEXT, Stable, lax, bind(BindHook::CastToText))]
    fn quote_nullable(string: Option<&str>) -> Outcome {
        string.map_or_else(|| text("NULL"), quote_literal)
    }

    #[sql(2003 textanycat(TEXT, ANYNONARRAY) -> TEXT as "||", Stable, bind(BindHook::CastToText))]
    #[sql(2004 anytextcat(ANYNONARRAY, TEXT) -> TEXT as "||", Stable, bind(BindHook::CastToText))]
    fn concat_as_text(left: &str, right: &str) -> Outcome {
        check_size(left.len() + right.len())?;
        text([left, right].concat())
    }

    #[sql(3058 concat(ANY) -> TEXT, Stable, lax, variadic)]
    fn concat(values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let mut out = String::new();
        for datum in values {
            out.push_str(&shown(datum, context)?);
            check_size(out.len())?;
        }
        text(out)
    }

    #[sql(3059 concat_ws(TEXT, ANY) -> TEXT, Stable, lax, variadic)]
    fn concat_ws(separator: Option<&str>, values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let Some(separator) = separator else { return Ok(Datum::Null) };
        let mut out = String::new();
        for (at, datum) in values.iter().filter(|datum| !datum.is_null()).enumerate() {
            if 0 < at {
                out.push_str(separator);
            }
            out.push_str(&shown(datum, context)?);
            check_size(out.len())?;
        }
        text(out)
    }

    /// `format('%s %I %L %%', …)`, with positions and widths.
    #[sql(3539 format(TEXT, ANY) -> TEXT, Stable, lax, variadic)]
    #[sql(3540 format(TEXT) -> TEXT, Stable, lax)]
    fn format_fn(template: Option<&str>, values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let Some(template) = template else { return Ok(Datum::Null) };
        let mut out = String::new();
        let mut chars = template.chars().peekable();
        let mut next_arg = 1;
        let budget = WorkBudget::begin();
        while let Some(c) = chars.next() {
            if c != '%' {
                out.push(c);
                continue;
            }
            if chars.next_if_eq(&'%').is_some() {
                out.push('%');
                continue;
            }
            // A specifier has the form `%[position$][-][width]type`.
            let position = take_position(&mut chars)?;
            let mut left_align = false;
            while chars.next_if_eq(&'-').is_some() {
                left_align = true;
            }
            // Without a position, an argument is the one after the last used argument.
            let mut argument = |position: Option<usize>| {
                let at = position.unwrap_or(next_arg);
                next_arg = at.saturating_add(1);
                values.get(at - 1).ok_or_else(|| invalid("too few arguments for format()"))
            };
            // With `*`, the width is an argument. A negative width aligns to the left.
            let width = if chars.next_if_eq(&'*').is_some() {
                let given = argument(take_position(&mut chars)?)?;
                // Each specifier may name the same long text.
                budget.spend(given.size_bytes() as u64 / WIDTH_BYTES_PER_UNIT)?;
                let width = cast(given, &given.natural_type(), &DataType::Int4, true, context)?
                    .as_i64()
                    .unwrap_or(0);
                left_align |= width < 0;
                width.unsigned_abs() as usize
            } else {
                take_number(&mut chars).unwrap_or(0)
            };
            check_size(width)?;
            let fail = |message: &str| invalid(message).hint("For a single \"%\" use \"%%\".");
            let kind = chars.next().ok_or_else(|| fail("unterminated format() type specifier"))?;
            // Format the value, and pad it to the width.
            let datum = argument(position)?;
            let shown = match kind {
                's' => shown(datum, context)?,
                'I' if datum.is_null() => {
                    return Err(SqlError::new(
                        SqlState::new("22004"),
                        "null values cannot be formatted as an SQL identifier",
                    ));
                }
                'I' => quote_ident(&shown(datum, context)?),
                'L' if datum.is_null() => "NULL".to_owned(),
                'L' => quote_literal_text(&shown(datum, context)?),
                other => {
                    let message = format!("unrecognized format() type specifier \"{other}\"");
                    return Err(fail(&message));
                }
            };
            let blanks = " ".repeat(width.saturating_sub(shown.chars().count()));
            if left_align {
                out = out + &shown + &blanks;
            } else {
                out = out + &blanks + &shown;
            }
            check_size(out.len())?;
        }
        text(out)
    }

    #[sql(1268 parse_ident(TEXT, BOOL) -> TEXT_ARRAY, Immutable, names(&["str", "strict"]), defaults(&["true"]))]
    fn parse_ident(string: &str, is_strict: bool) -> Outcome {
        let fail = || invalid(&format!("string is not a valid identifier: \"{string}\""));
        let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
        let mut parts = ArrayBuilder::default();
        let mut rest = string.trim_ascii();
        loop {
            // Measure a quoted identifier. A doubled quote continues it.
            let mut len = 0;
            while let Some(quoted) = rest[len..].strip_prefix('"') {
                len += 2 + quoted
                    .find('"')
                    .ok_or_else(|| fail().detail("String has unclosed double quotes."))?;
            }
            // An unquoted identifier is folded to lower case.
            let part = match len {
                0 if rest.starts_with(is_letter) => {
                    len = rest
                        .find(|c| !is_letter(c) && !matches!(c, '$' | '0'..='9'))
                        .unwrap_or(rest.len());
                    rest[..len].to_ascii_lowercase()
                }
                0 if rest.starts_with('.') => {
                    return Err(fail().detail("No valid identifier before \".\"."));
                }
                0 if rest == string.trim_ascii() => return Err(fail()),
                0 => return Err(fail().detail("No valid identifier after \".\".")),
                2 => return Err(fail().detail("Quoted identifier must not be empty.")),
                _ => rest[1..len - 1].replace("\"\"", "\""),
            };
            parts.push(Datum::text(&part))?;
            // A dot begins the next part. Other trailing text is an error only in strict mode.
            match rest[len..].trim_ascii().strip_prefix('.') {
                Some(next) => rest = next.trim_ascii(),
                None if is_strict && len < rest.len() => return Err(fail()),
                None => return Ok(parts.into_array(DataType::Text)),
            }
        }
    }
);

fn quote_literal_text(string: &str) -> String {
    let quoted = string.replace('\'', "''");
    if string.contains('\\') {
        format!("E'{}'", quoted.replace('\\', "\\\\"))
    } else {
        format!("'{quoted}'")
    }
}

/// Returns a string, or an error if quoting has made it too long.
fn bounded(string: String) -> Outcome {
    check_size(string.len())?;
    text(string)
}

/// Returns the text of a value by its own type.
pub(super) fn shown(datum: &Datum, context: &EvalContext<'_>) -> Result<String, SqlError> {
    datum.to_text(&datum.natural_type(), &context.render_options())
}

fn take_number(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Option<usize> {
    let mut value: Option<usize> = None;
    while let Some(digit) = chars.peek().and_then(|c| c.to_digit(10)) {
        chars.next();
        value = Some(value.unwrap_or(0).saturating_mul(10).saturating_add(digit as usize));
    }
    value
}

/// Reads the `n$` of `format` if it is next.
fn take_position(
    chars: &mut std::iter::Peekable<std::str::Chars<'_>>,
) -> Result<Option<usize>, SqlError> {
    let mut ahead = chars.clone();
    match take_number(&mut ahead).filter(|_| ahead.next() == Some('$')) {
        Some(0) => Err(invalid("format specifies argument 0, but arguments are numbered from 1")),
        position => Ok(position.inspect(|_| *chars = ahead)),
    }
}
