//! Scanner for JSON text (RFC 8259). It does not build values.

use std::borrow::Cow;

use crate::datum::Text;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_base::work;

/// Maximum nesting depth of arrays and objects.
const DEPTH_MAX: usize = 128;
/// Number of bytes of JSON that are read for one unit of work.
const BYTES_PER_UNIT: usize = 32;

/// Why a text is not a valid value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    Syntax,
    Depth,
    /// `\u0000` or a single surrogate. JSON allows them, but PostgreSQL's text cannot contain them.
    Character,
    Number,
    Size,
}

impl Fault {
    /// Returns the error for the input of a value, with its place in the text.
    pub(super) fn in_text(self, text: &str, decodes: bool) -> SqlError {
        let found = matches!(self, Self::Syntax | Self::Character)
            .then(|| super::diagnosis::diagnosis(text, decodes));
        found.flatten().unwrap_or_else(|| self.error("json"))
    }

    pub(super) fn error(self, type_name: &str) -> SqlError {
        match self {
            Self::Syntax => SqlError::new(
                sqlstate::INVALID_TEXT_REPRESENTATION,
                format!("invalid input syntax for type {type_name}"),
            ),
            Self::Depth => {
                SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
            }
            Self::Character => {
                SqlError::new(SqlState::new("22P05"), "unsupported Unicode escape sequence")
            }
            Self::Number => SqlError::new(
                sqlstate::NUMERIC_VALUE_OUT_OF_RANGE,
                "value overflows numeric format",
            ),
            Self::Size => {
                SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "a JSON value is too large")
            }
        }
    }
}

/// Charges the work for reading a text.
pub(super) fn charge(text: &str) {
    work::charge((text.len() / BYTES_PER_UNIT) as u64);
}

/// Checks only the syntax of a text, as for the type `json`.
///
/// # Errors
///
/// 22P02 if the text is not JSON, 54001 if it nests too deeply.
pub fn check(text: &str) -> Result<(), SqlError> {
    charge(text);
    let mut scanner = JsonScanner::new(text);
    scanner.skip(0).and_then(|()| scanner.end()).map_err(|fault| fault.in_text(text, false))
}

/// The kind of a JSON value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum JsonKind {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool,
    /// A number.
    Number,
    /// A string.
    String,
    /// An array.
    Array,
    /// An object.
    Object,
}

impl JsonKind {
    /// Returns the name of the kind, as `jsonb_typeof` does.
    pub fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool => "boolean",
            Self::Number => "number",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }
}

/// Returns the kind of the value in a valid text.
pub fn kind(text: &str) -> JsonKind {
    let mut scanner = JsonScanner::new(text);
    scanner.kind().unwrap_or(JsonKind::Null)
}

/// A string literal without its quotes.
#[derive(Clone, Copy, Debug)]
pub struct JsonLiteral<'a> {
    /// The text between the quotes, including escapes.
    pub inner: &'a str,
    escaped: bool,
}

impl<'a> JsonLiteral<'a> {
    /// Returns the string without escapes. Returns `None` if it contains a character that text cannot
    /// contain.
    pub fn text(&self) -> Option<Cow<'a, str>> {
        if self.escaped { unescape(self.inner).map(Cow::Owned) } else { Some(self.inner.into()) }
    }

    /// Whether the string equals `text`.
    pub fn is(&self, text: &str) -> bool {
        if self.escaped {
            unescape(self.inner).is_some_and(|unescaped| unescaped == text)
        } else {
            self.inner == text
        }
    }
}

/// Returns the string in a valid text, or `None` if the value is not a string.
///
/// # Errors
///
/// 22P05 if the string contains characters that text cannot contain.
pub fn scalar_text(text: &str) -> Result<Option<Cow<'_, str>>, SqlError> {
    let mut scanner = JsonScanner::new(text);
    if scanner.kind() != Ok(JsonKind::String) {
        return Ok(None);
    }
    let characters = scanner.string().map(|literal| literal.text());
    characters.ok().flatten().map(Some).ok_or_else(|| Fault::Character.in_text(text, true))
}

/// Iterates over the elements of an array or the members of an object, and returns their text. Members also
/// have a key.
pub struct Parts<'a> {
    scanner: JsonScanner<'a>,
    close: u8,
    first: bool,
}

/// Returns the elements or members in a valid text, or `None` if the value is a scalar.
pub fn parts(text: &str) -> Option<Parts<'_>> {
    charge(text);
    let mut scanner = JsonScanner::new(text);
    let close = match scanner.kind().ok()? {
        JsonKind::Array => b']',
        JsonKind::Object => b'}',
        JsonKind::Null | JsonKind::Bool | JsonKind::Number | JsonKind::String => return None,
    };
    scanner.at += 1;
    Some(Parts { scanner, close, first: true })
}

impl<'a> Iterator for Parts<'a> {
    type Item = (Option<JsonLiteral<'a>>, &'a str);

    fn next(&mut self) -> Option<Self::Item> {
        // The text was checked when the value was created, so there are no errors here.
        if !self.scanner.more(self.close, &mut self.first).ok()? {
            return None;
        }
        let key = if self.close == b'}' { Some(self.scanner.key().ok()?) } else { None };
        Some((key, self.scanner.value().ok()?))
    }
}

/// As [`Parts`], but holds the text itself. Returns the key of each member and the text of its value.
pub struct OwnedParts {
    text: Text,
    at: usize,
    close: u8,
    first: bool,
}

impl OwnedParts {
    /// Returns the elements or members of a valid array or object. A scalar has none.
    pub fn new(text: Text) -> Self {
        let mut scanner = JsonScanner::new(&text);
        let close = if scanner.kind() == Ok(JsonKind::Object) { b'}' } else { b']' };
        let at = if kind(&text) == JsonKind::Array || close == b'}' {
            scanner.at + 1
        } else {
            text.len()
        };
        Self { text, at, close, first: true }
    }
}

impl Iterator for OwnedParts {
    type Item = Result<(Option<String>, String), SqlError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut scanner = JsonScanner { text: &self.text, at: self.at };
        // The text was checked when the value was created, so there are no errors in its syntax.
        if !scanner.more(self.close, &mut self.first).ok()? {
            self.at = self.text.len();
            return None;
        }
        let key = if self.close == b'}' { Some(scanner.key().ok()?) } else { None };
        let value = scanner.value().ok()?.to_owned();
        let key = match key.map(|key| key.text()) {
            None => None,
            Some(Some(key)) => Some(key.into_owned()),
            Some(None) => return Some(Err(Fault::Character.error("json"))),
        };
        charge(&value);
        self.at = scanner.at;
        Some(Ok((key, value)))
    }
}

/// A position in a JSON text.
#[derive(Clone)]
pub(super) struct JsonScanner<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> JsonScanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn blanks(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    /// Returns an error if anything but white space follows.
    pub(super) fn end(&mut self) -> Result<(), Fault> {
        self.blanks();
        if self.at == self.text.len() { Ok(()) } else { Err(Fault::Syntax) }
    }

    /// Returns the kind of the next value.
    pub(super) fn kind(&mut self) -> Result<JsonKind, Fault> {
        self.blanks();
        Ok(match self.peek() {
            Some(b'{') => JsonKind::Object,
            Some(b'[') => JsonKind::Array,
            Some(b'"') => JsonKind::String,
            Some(b't' | b'f') => JsonKind::Bool,
            Some(b'n') => JsonKind::Null,
            Some(b'-' | b'0'..=b'9') => JsonKind::Number,
            _ => return Err(Fault::Syntax), // no value begins with it
        })
    }

    /// Enters the next array or object. `depth` is the number of arrays and objects around it.
    pub(super) fn open(&mut self, depth: usize) -> Result<(), Fault> {
        self.at += 1;
        if DEPTH_MAX <= depth { Err(Fault::Depth) } else { Ok(()) }
    }

    /// Whether another entry follows. If not, the closing bracket has been read.
    pub(super) fn more(&mut self, close: u8, first: &mut bool) -> Result<bool, Fault> {
        self.blanks();
        if self.eat(close) {
            return Ok(false);
        }
        if !std::mem::take(first) && !self.eat(b',') {
            return Err(Fault::Syntax);
        }
        Ok(true)
    }

    /// Reads the key of a member and the colon after it.
    pub(super) fn key(&mut self) -> Result<JsonLiteral<'a>, Fault> {
        self.blanks();
        let key = self.string()?;
        self.blanks();
        if self.eat(b':') { Ok(key) } else { Err(Fault::Syntax) }
    }

    /// Reads `null`, `true` or `false`.
    pub(super) fn word(&mut self) -> Result<&'a str, Fault> {
        let rest = &self.text[self.at..];
        let word = ["null", "true", "false"].into_iter().find(|word| rest.starts_with(word));
        let word = word.ok_or(Fault::Syntax)?;
        self.at += word.len();
        Ok(&rest[..word.len()])
    }

    pub(super) fn string(&mut self) -> Result<JsonLiteral<'a>, Fault> {
        if !self.eat(b'"') {
            return Err(Fault::Syntax);
        }
        let start = self.at;
        let mut escaped = false;
        loop {
            let rest = &self.text.as_bytes()[self.at..];
            let special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..b' ');
            self.at += rest.iter().position(special).ok_or(Fault::Syntax)?;
            match self.peek() {
                Some(b'"') => break,
                Some(b'\\') => {
                    escaped = true;
                    self.escape()?;
                }
                _ => return Err(Fault::Syntax), // a control character
            }
        }
        self.at += 1;
        Ok(JsonLiteral { inner: &self.text[start..self.at - 1], escaped })
    }

    fn escape(&mut self) -> Result<(), Fault> {
        let len = match self.text.as_bytes().get(self.at + 1) {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => 2,
            Some(b'u') => {
                let digits = self.text.as_bytes().get(self.at + 2..self.at + 6);
                let digits = digits.ok_or(Fault::Syntax)?;
                if !digits.iter().all(u8::is_ascii_hexdigit) {
                    return Err(Fault::Syntax);
                }
                6
            }
            _ => return Err(Fault::Syntax), // an unknown escape
        };
        self.at += len;
        Ok(())
    }

    fn digits(&mut self) -> Result<(), Fault> {
        let start = self.at;
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.at += 1;
        }
        if start < self.at { Ok(()) } else { Err(Fault::Syntax) }
    }

    pub(super) fn number(&mut self) -> Result<&'a str, Fault> {
        let start = self.at;
        self.eat(b'-');
        if !self.eat(b'0') {
            self.digits()?;
        }
        if self.eat(b'.') {
            self.digits()?;
        }
        if self.eat(b'e') || self.eat(b'E') {
            let _ = self.eat(b'+') || self.eat(b'-');
            self.digits()?;
        }
        Ok(&self.text[start..self.at])
    }

    /// Reads the next value and returns its text.
    pub(super) fn value(&mut self) -> Result<&'a str, Fault> {
        self.blanks();
        let start = self.at;
        self.skip(0)?;
        Ok(&self.text[start..self.at])
    }

    fn skip(&mut self, depth: usize) -> Result<(), Fault> {
        match self.kind()? {
            JsonKind::Array => {
                self.open(depth)?;
                let mut first = true;
                while self.more(b']', &mut first)? {
                    self.skip(depth + 1)?;
                }
            }
            JsonKind::Object => {
                self.open(depth)?;
                let mut first = true;
                while self.more(b'}', &mut first)? {
                    self.key()?;
                    self.skip(depth + 1)?;
                }
            }
            JsonKind::String => drop(self.string()?),
            JsonKind::Number => drop(self.number()?),
            JsonKind::Null | JsonKind::Bool => drop(self.word()?),
        }
        Ok(())
    }
}

/// Replaces the escapes in a valid literal. Returns `None` if it contains a character that text cannot
/// contain.
fn unescape(inner: &str) -> Option<String> {
    let mut out = String::with_capacity(inner.len());
    let mut rest = inner;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let escape = rest.as_bytes()[at + 1];
        rest = &rest[at + 2..];
        out.push(match escape {
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let (code, after) = code_point(rest)?;
                rest = after;
                char::from_u32(code).filter(|c| *c != '\0')?
            }
            _ => char::from(escape), // a quote, a backslash or a slash
        });
    }
    out.push_str(rest);
    Some(out)
}

/// Returns the code point after `\u`, and the text that follows. Reads a second escape if the first is a
/// surrogate.
fn code_point(text: &str) -> Option<(u32, &str)> {
    let (first, rest) = text.split_at_checked(4)?;
    let first = u32::from_str_radix(first, 16).ok()?;
    if !(0xd800..0xdc00).contains(&first) {
        return Some((first, rest));
    }
    let (second, rest) = rest.strip_prefix("\\u")?.split_at_checked(4)?;
    let second = u32::from_str_radix(second, 16).ok()?;
    let low = second.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
    Some((0x1_0000 + ((first - 0xd800) << 10) + low, rest))
}

/// Appends a string as a JSON literal with quotes.
pub fn quote(out: &mut String, text: &str) {
    out.push('"');
    let mut rest = text;
    let special = |byte: &u8| matches!(byte, b'"' | b'\\' | 0..b' ');
    while let Some(at) = rest.as_bytes().iter().position(special) {
        out.push_str(&rest[..at]);
        let byte = rest.as_bytes()[at];
        rest = &rest[at + 1..];
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            0x8 => out.push_str("\\b"),
            0xc => out.push_str("\\f"),
            b'\n' => out.push_str("\\n"),
            b'\r' => out.push_str("\\r"),
            b'\t' => out.push_str("\\t"),
            other => out.push_str(&format!("\\u{other:04x}")),
        }
    }
    out.push_str(rest);
    out.push('"');
}
