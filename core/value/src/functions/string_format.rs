//! String functions that quote, concatenate and format values of any type.

use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::identifier::quote_ident;

use super::registry::{Outcome, text};
use crate::datum::Datum;
use crate::expr::EvalContext;

use super::BindHook;
use crate::types::bounds::check_size;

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
            out.push_str(&shown(datum, context));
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
            out.push_str(&shown(datum, context));
            check_size(out.len())?;
        }
        text(out)
    }

    /// `format('%s %I %L %%', …)`, with positions and widths.
    #[sql(3539 format(TEXT, ANY) -> TEXT, Stable, lax, variadic)]
    #[sql(3540 format(TEXT) -> TEXT, Stable, lax)]
    fn format_fn(template: Option<&str>, values: &[Datum], context: &EvalContext<'_>) -> Outcome {
        let Some(template) = template else { return Ok(Datum::Null) };
        let fail = |message: &str| SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message);
        let mut out = String::new();
        let mut chars = template.chars().peekable();
        let mut next_arg = 1;
        while let Some(c) = chars.next() {
            if c != '%' {
                out.push(c);
                continue;
            }
            if chars.next_if_eq(&'%').is_some() {
                out.push('%');
                continue;
            }
            let mut number = take_number(&mut chars);
            let mut left_align = false;
            if let Some(position) = number
                && chars.next_if_eq(&'$').is_some()
            {
                if position == 0 {
                    return Err(fail(
                        "format specifies argument 0, but arguments are numbered from 1",
                    ));
                }
                next_arg = position;
                number = None;
            }
            while chars.next_if_eq(&'-').is_some() {
                left_align = true;
            }
            let width = number.or_else(|| take_number(&mut chars)).unwrap_or(0);
            check_size(width)?;
            let kind = chars.next().ok_or_else(|| fail("unterminated format() type specifier"))?;
            let datum =
                values.get(next_arg - 1).ok_or_else(|| fail("too few arguments for format()"))?;
            next_arg += 1;
            let shown = match kind {
                's' => shown(datum, context),
                'I' if datum.is_null() => {
                    return Err(SqlError::new(
                        SqlState::new("22004"),
                        "null values cannot be formatted as an SQL identifier",
                    ));
                }
                'I' => quote_ident(&shown(datum, context)),
                'L' if datum.is_null() => "NULL".to_owned(),
                'L' => quote_literal_text(&shown(datum, context)),
                other => {
                    let message = format!("unrecognized format() type specifier \"{other}\"");
                    return Err(fail(&message).hint("For a single \"%\" use \"%%\"."));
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
pub(super) fn shown(datum: &Datum, context: &EvalContext<'_>) -> String {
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
