//! Decodes the escapes of `E'…'`, `U&'…'` and `U&"…"`.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::escape::{EscapeFault, unicode_escape, without_escapes};

use crate::error::{scan_error, syntax_error};

fn message(fault: EscapeFault) -> &'static str {
    match fault {
        EscapeFault::Digits => "invalid Unicode escape",
        EscapeFault::Code(_) => "invalid Unicode escape value",
        EscapeFault::Pair(_) => "invalid Unicode surrogate pair",
    }
}

/// Decodes the content of a token with `U&`, which begins at `position`.
pub(crate) fn unicode_string(text: &str, mark: char, position: u32) -> Result<String, SqlError> {
    let long = format!("{mark}+");
    without_escapes(text, mark, &[(&long, 6), (&long[..1], 4)]).map_err(|(fault, at)| {
        let hint =
            (fault == EscapeFault::Digits).then_some(r"Unicode escapes must be \XXXX or \+XXXXXX.");
        syntax_error(message(fault), position + 3 + at as u32)
            .with(|error| error.hint = hint.map(Into::into))
    })
}

/// Decodes the string with backslash escapes at the start of a text. Returns it with the length of its token.
pub(crate) fn escaped_string(text: &str, position: u32) -> Result<(String, usize), SqlError> {
    let mut out = Vec::new();
    let mut at = text.find('\'').unwrap_or(0) + 1;
    loop {
        // Returns the byte of an octal or hexadecimal escape, and the length of the escape.
        let number = |skipped: usize, most, radix| {
            let digits = text[at + skipped..].chars().take(most).map_while(|c| c.to_digit(radix));
            digits.fold((0u8, skipped), |(byte, len), digit| {
                ((u32::from(byte) * radix + digit) as u8, len + 1)
            })
        };
        let (byte, len) = match text.as_bytes()[at..] {
            [] => return Err(scan_error("unterminated quoted string", text, position)),
            [b'\'', b'\'', ..] => (b'\'', 2),
            [b'\'', ..] => break,
            [b'\\', b'u' | b'U', ..] => {
                let mut rest = &text[at..];
                let found = unicode_escape(&mut rest, &[(r"\u", 4), (r"\U", 8)]);
                at = text.len() - rest.len();
                let found = found.map_err(|(fault, len)| {
                    let position = position + text[..at].chars().count() as u32;
                    if fault != EscapeFault::Digits {
                        return scan_error(message(fault), &rest[..len], position);
                    }
                    SqlError::new(sqlstate::INVALID_ESCAPE_SEQUENCE, message(fault))
                        .hint(r"Unicode escapes must be \uXXXX or \UXXXXXXXX.")
                        .at(position)
                })?;
                out.extend(found.encode_utf8(&mut [0; 4]).bytes());
                continue;
            }
            [b'\\', b'0'..=b'7', ..] => number(1, 3, 8),
            [b'\\', b'x', digit, ..] if digit.is_ascii_hexdigit() => number(2, 2, 16),
            [b'\\', next, ..] => (
                b"bfnrt"
                    .iter()
                    .position(|letter| *letter == next)
                    .map_or(next, |at| b"\x08\x0c\n\r\t"[at]),
                2,
            ),
            [byte, ..] => (byte, 1),
        };
        out.push(byte);
        at += len;
    }

    // Escapes can produce any byte, so check that the result is valid UTF-8 without a zero byte.
    let byte = match String::from_utf8(out) {
        Ok(value) if !value.contains('\0') => return Ok((value, at + 1)),
        Ok(_) => 0,
        Err(error) => error.as_bytes()[error.utf8_error().valid_up_to()],
    };
    let message = format!("invalid byte sequence for encoding \"UTF8\": {byte:#04x}");
    Err(SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message))
}
