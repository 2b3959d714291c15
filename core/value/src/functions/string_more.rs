//! String functions for character codes, quoting, concatenation and formatting.

use super::{Args, Outcome, check_size, text};
use crate::datum::Datum;
use crate::expr::EvalContext;
use crate::types::DataType;
use crate::types::numeric::Numeric;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::identifier::quote_ident;

pub(super) fn ascii(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let first = args.str(0)?.chars().next();
    Ok(Datum::Int4(first.map_or(0, |c| i32::try_from(u32::from(c)).unwrap_or(0))))
}

pub(super) fn chr(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    let code = args.i64(0)?;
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

pub(super) fn to_hex(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    text(match args.datum(0) {
        Datum::Int4(value) => format!("{value:x}"),
        _ => format!("{:x}", args.i64(0)?), // another integer type
    })
}

pub(super) fn quote_literal_text(string: &str) -> String {
    let quoted = string.replace('\'', "''");
    if string.contains('\\') {
        format!("E'{}'", quoted.replace('\\', "\\\\"))
    } else {
        format!("'{quoted}'")
    }
}

pub(super) fn quote_ident_fn(args: Args<'_>, _: &EvalContext<'_>) -> Outcome {
    bounded(quote_ident(args.str(0)?))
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

pub(super) fn quote_literal(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    bounded(quote_literal_text(&shown(args.datum(0), context)))
}

pub(super) fn quote_nullable(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    if args.datum(0).is_null() { text("NULL") } else { quote_literal(args, context) }
}

pub(super) fn concat(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let mut out = String::new();
    for datum in args.0 {
        out.push_str(&shown(datum, context));
        check_size(out.len())?;
    }
    text(out)
}

pub(super) fn concat_ws(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let Some(separator) = args.datum(0).as_str() else { return Ok(Datum::Null) };
    let mut out = String::new();
    for (at, datum) in args.0[1..].iter().filter(|datum| !datum.is_null()).enumerate() {
        if 0 < at {
            out.push_str(separator);
        }
        out.push_str(&shown(datum, context));
        check_size(out.len())?;
    }
    text(out)
}

/// `anything || text` and `text || anything`.
pub(super) fn concat_any(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    concat(args, context)
}

/// `format('%s %I %L %%', …)`, with positions and widths.
pub(super) fn format_fn(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let Some(template) = args.datum(0).as_str() else { return Ok(Datum::Null) };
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
                return Err(fail("format specifies argument 0, but arguments are numbered from 1"));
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
        let datum = args.0.get(next_arg).ok_or_else(|| fail("too few arguments for format()"))?;
        next_arg += 1;
        let shown = match kind {
            's' => shown(datum, context),
            'I' if datum.is_null() => {
                return Err(SqlError::new(
                    shardforge_base::error::SqlState::new("22004"),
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

fn take_number(chars: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Option<usize> {
    let mut value: Option<usize> = None;
    while let Some(digit) = chars.peek().and_then(|c| c.to_digit(10)) {
        chars.next();
        value = Some(value.unwrap_or(0).saturating_mul(10).saturating_add(digit as usize));
    }
    value
}

/// `pg_size_pretty`: a number of bytes in a readable unit.
pub(super) fn size_pretty(args: Args<'_>, context: &EvalContext<'_>) -> Outcome {
    let number = |value: i128| Numeric::from_scaled(value, 0);
    let shown = |size: Numeric, unit: &str| {
        text(format!(
            "{} {unit}",
            Datum::Numeric(size).to_text(&DataType::NUMERIC, &context.render_options())
        ))
    };
    let bytes = match args.datum(0) {
        Datum::Numeric(bytes) => bytes.clone(),
        _ => number(args.i64(0)?.into()), // `bigint`
    };
    if bytes.abs() < number(10 * 1024) {
        return shown(bytes, "bytes");
    }
    // The size in halves of the unit, so that it can be rounded.
    let (mut halves, mut unit) = (bytes.div_trunc(&number(512))?, "kB");
    for larger in ["MB", "GB", "TB", "PB"] {
        if halves.abs() < number(20 * 1024 - 1) {
            break;
        }
        (halves, unit) = (halves.div_trunc(&number(1024))?, larger);
    }
    let away = number(if halves.is_negative() { -1 } else { 1 });
    shown(halves.add(&away)?.div_trunc(&number(2))?, unit)
}
