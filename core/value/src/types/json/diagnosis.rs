//! Finds the DETAIL and the CONTEXT for a JSON text that the scanner has refused. Valid texts do not pay for them.

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::escape::{EscapeFault, unicode_escape};

/// CONTEXT shows less than this number of bytes.
const SHOWN_BYTES: usize = 50;

/// Returns the first error of a text. With `decodes`, its escapes must stand for characters of text values.
/// The scanner has checked the depth of the text up to that error.
pub(super) fn diagnosis(text: &str, decodes: bool) -> Option<SqlError> {
    let mut reader = Reader { rest: text, token: "", decodes };
    let read = reader.advance().and_then(|()| reader.value());
    let error = read.and_then(|()| reader.expect("", "end of input")).err()?;
    let before = &text[..text.len() - reader.rest.len()];
    let line = before.rsplit('\n').next()?;
    let start = line.ceil_char_boundary(line.len().saturating_sub(SHOWN_BYTES - 1));
    let (prefix, shown) = if start <= 3 { ("", line) } else { ("...", &line[start..]) };
    let suffix = if reader.rest.starts_with(|c| c != '\n' && c != '\r') { "..." } else { "" };
    Some(error.context(&format!(
        "JSON data, line {}: {prefix}{shown}{suffix}",
        before.split('\n').count()
    )))
}

/// Returns the error for a Unicode escape in a value of a type.
pub(crate) fn escape_error(fault: EscapeFault, type_name: &str) -> SqlError {
    let detail = match fault {
        EscapeFault::Digits => r#""\u" must be followed by four hexadecimal digits."#,
        EscapeFault::Pair(true) => "Unicode high surrogate must not follow a high surrogate.",
        EscapeFault::Pair(false) => "Unicode low surrogate must follow a high surrogate.",
        EscapeFault::Code(code) => {
            return SqlError::new(
                sqlstate::UNTRANSLATABLE_CHARACTER,
                "unsupported Unicode escape sequence",
            )
            .detail(format!(r"\u{code:04x} cannot be converted to text."));
        }
    };
    SqlError::new(
        sqlstate::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {type_name}"),
    )
    .detail(detail)
}

fn fail(detail: String) -> Result<(), SqlError> {
    Err(SqlError::new(sqlstate::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type json")
        .detail(detail))
}

struct Reader<'a> {
    /// The text after `token`, which is empty at the end.
    rest: &'a str,
    token: &'a str,
    decodes: bool,
}

impl Reader<'_> {
    fn value(&mut self) -> Result<(), SqlError> {
        let close = match self.token {
            "[" => "]",
            "{" => "}",
            "" | "]" | "}" | "," | ":" => return self.expect("[", "JSON value"),
            _ => return self.advance(), // a scalar
        };
        self.advance()?;
        let mut has_entry = self.token != close;
        let mut key = "string or \"}\"";
        while has_entry {
            if close == "}" {
                self.expect("\"", std::mem::replace(&mut key, "string"))?;
                self.expect(":", "\":\"")?;
            }
            self.value()?;
            has_entry = self.token == ",";
            if has_entry {
                self.advance()?;
            }
        }
        self.expect(close, if close == "]" { r#""," or "]""# } else { r#""," or "}""# })
    }

    /// Reads a token with this first character.
    fn expect(&mut self, first: &str, what: &str) -> Result<(), SqlError> {
        match self.token {
            token if token.get(..1).unwrap_or(token) == first => self.advance(),
            "" => fail("The input string ended unexpectedly.".into()),
            token => fail(format!("Expected {what}, but found \"{token}\".")),
        }
    }

    fn eat(&mut self, signs: &str) -> bool {
        self.rest.strip_prefix(|c| signs.contains(c)).map(|rest| self.rest = rest).is_some()
    }

    fn eat_all(&mut self, class: fn(char) -> bool) -> bool {
        let rest = self.rest.trim_start_matches(class);
        rest.len() < std::mem::replace(&mut self.rest, rest).len()
    }

    fn take(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|c| self.rest = &self.rest[c.len_utf8()..])
    }

    fn advance(&mut self) -> Result<(), SqlError> {
        self.eat_all(|c| " \t\n\r".contains(c));
        let start = self.rest;
        let digit = |c: char| c.is_ascii_digit();
        let letter = |c: char| c.is_ascii_alphanumeric() || c == '_' || !c.is_ascii();
        let is_valid = if self.eat("\"") {
            self.string()?
        } else if self.eat("-") || self.rest.starts_with(digit) {
            let mut is_valid = self.eat("0") || self.eat_all(digit);
            is_valid &= !self.eat(".") || self.eat_all(digit);
            if self.eat("eE") {
                self.eat("+-");
                is_valid &= self.eat_all(digit);
            }
            !self.eat_all(letter) && is_valid
        } else {
            !self.eat_all(letter) && self.take().is_none_or(|c| "[]{},:".contains(c))
        };
        self.token = &start[..start.len() - self.rest.len()];
        if is_valid || matches!(self.token, "true" | "false" | "null") {
            return Ok(());
        }
        fail(format!("Token \"{}\" is invalid.", self.token))
    }

    /// Reads the rest of a string. Returns whether it has an end.
    fn string(&mut self) -> Result<bool, SqlError> {
        loop {
            self.eat_all(|c| ' ' <= c && c != '"' && c != '\\');
            let mut escape = self.rest;
            if let [byte @ ..b' ', ..] = escape.as_bytes() {
                fail(format!("Character with value {byte:#04x} must be escaped."))?;
            }
            if !self.eat("\\") {
                return Ok(self.eat("\""));
            }
            match self.take() {
                Some('u') if !(0..4).all(|_| self.take().is_none_or(|c| c.is_ascii_hexdigit())) => {
                    return Err(escape_error(EscapeFault::Digits, "json"));
                }
                Some('u') if self.decodes => {
                    let found = unicode_escape(&mut escape, &[(r"\u", 4)]);
                    self.rest = &escape[found.err().map_or(0, |(_, len)| len)..];
                    found.map_err(|(fault, _)| escape_error(fault, "json"))?;
                }
                Some(c) if !"\"\\/bfnrtu".contains(c) => {
                    fail(format!("Escape sequence \"\\{c}\" is invalid."))?
                }
                Some(_) | None => {}
            }
        }
    }
}
