//! Replaces the literals of a statement by parameters. The result is its key in the plan cache.
//!
//! `SELECT a FROM t WHERE id = 42` becomes `SELECT a FROM t WHERE id = $1` and the literal 42. Clients that
//! do not prepare their statements often send texts that differ only in their literals. All of these use one
//! cached plan, so they cost one pass over the bytes, without tokens and without an allocation once the
//! buffers are large enough.
//!
//! * With parameters of the literals' types, the statement means the same as the text. A column number of ORDER BY or
//!   GROUP BY stays in the key. Other literals there and in DISTINCT ON are refused, because equal expressions must stay
//!   equal. So are casts, COLLATE, escapes, comments and several statements.
//! * Where the grammar requires a literal (`date '…'`), the result does not parse or bind. The caller then
//!   uses the original text, so that a possible error has the right position.
//! * Statements with the same key have literals of the same kinds.

use crate::pieces::quoted_len;

/// Maximum length of a text. Longer texts usually differ in more than their literals, and parsing is a small
/// part of their cost.
const BYTES_MAX: usize = 4_096;
/// Maximum number of literals. A statement with more is a bulk load.
const LITERALS_MAX: usize = 64;

/// The type of a literal without regard to its context.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TextLiteralKind {
    /// An integer that fits into 32 bits.
    Int4,
    /// An integer that fits into 64 bits, but not into 32.
    Int8,
    /// Any other number.
    Numeric,
    /// A string, whose type depends on its context.
    String,
}

/// A literal that was replaced by a parameter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TextLiteral {
    /// Its type.
    pub kind: TextLiteralKind,
    /// Its value, if it is an integer.
    pub integer: i64,
    /// Position of its first byte in the statement. For a string, the byte after the opening quote.
    pub start: u32,
    /// Position after its last byte. For a string, that of the closing quote.
    pub end: u32,
    /// Whether it is a string that contains doubled quotes.
    pub doubled: bool,
}

impl TextLiteral {
    /// Returns the literal's value as text. `statement` is the original text.
    pub fn text<'a>(&self, statement: &'a str) -> std::borrow::Cow<'a, str> {
        let raw = statement.get(self.start as usize..self.end as usize).unwrap_or_default();
        if self.doubled { raw.replace("''", "'").into() } else { raw.into() }
    }
}

/// Buffers for [`normalize`]. They can be used for many statements.
#[derive(Clone, Debug, Default)]
pub struct NormalizedText {
    key: String,
    statement_len: usize,
    literals: Vec<TextLiteral>,
}

impl NormalizedText {
    /// Returns the key: the statement with parameters, a zero byte, and one letter for the kind of each
    /// literal.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the statement with `$1`, `$2`, … instead of its literals.
    pub fn statement(&self) -> &str {
        self.key.get(..self.statement_len).unwrap_or_default()
    }

    /// Returns the literals, beginning with that of `$1`.
    pub fn literals(&self) -> &[TextLiteral] {
        &self.literals
    }
}

/// Replaces the literals of `text` by parameters. Returns false if that could change its meaning; the
/// contents of `out` are meaningless then.
#[must_use]
pub fn normalize(text: &str, out: &mut NormalizedText) -> bool {
    out.key.clear();
    out.literals.clear();
    out.statement_len = 0;
    if BYTES_MAX < text.len() || !(is_row_statement(text) || is_block_word(text)) {
        return false;
    }
    let scan = Scanner {
        text,
        bytes: text.as_bytes(),
        at: 0,
        copied: 0,
        depth: 0,
        ordinals: None,
        word: &[],
        out,
    };
    scan.run()
}

/// Whether a text begins with SELECT, UPDATE, INSERT or DELETE.
fn is_row_statement(text: &str) -> bool {
    let bytes = text.as_bytes();
    ["select", "update", "insert", "delete"].iter().any(|verb| {
        bytes.get(..verb.len()).is_some_and(|head| head.eq_ignore_ascii_case(verb.as_bytes()))
    })
}

/// Whether a text is a single word that begins or ends a transaction block. These are nearly half of the
/// statements of a client that uses transactions.
fn is_block_word(text: &str) -> bool {
    ["begin", "commit", "rollback", "end"].iter().any(|word| text.eq_ignore_ascii_case(word))
}

struct Scanner<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    /// Everything before this byte has been copied to the key.
    copied: usize,
    /// The number of open parentheses.
    depth: u16,
    /// The depth of the outermost ORDER BY, GROUP BY or DISTINCT ON whose parentheses are still open.
    ordinals: Option<u16>,
    /// The last word.
    word: &'a [u8],
    out: &'a mut NormalizedText,
}

impl Scanner<'_> {
    fn peek(&self, ahead: usize) -> u8 {
        self.bytes.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn run(mut self) -> bool {
        while let Some(byte) = self.bytes.get(self.at) {
            let fine = match byte {
                b'a'..=b'z' | b'A'..=b'Z' | b'_' | 0x80.. => self.word(),
                b'0'..=b'9' => self.number(),
                b'.' if self.peek(1).is_ascii_digit() => self.number(),
                b'\'' => self.string(),
                b'"' => self.skip_quoted(b'"'),
                b';' => self.end(),
                // `$` begins a parameter or a dollar-quoted string, `\` an escape. A zero byte separates the
                // parts of the key.
                b'$' | b'\\' | 0 => false,
                b'-' if self.peek(1) == b'-' => false,
                b'/' if self.peek(1) == b'*' => false,
                b':' if self.peek(1) == b':' => false,
                b'(' => {
                    self.depth += 1;
                    self.at += 1;
                    true
                }
                b')' => {
                    self.depth = self.depth.saturating_sub(1);
                    self.ordinals.take_if(|depth| self.depth < *depth);
                    self.at += 1;
                    true
                }
                _ => {
                    self.at += 1;
                    true
                }
            };
            if !fine {
                return false;
            }
        }
        self.finish();
        true
    }

    fn finish(&mut self) {
        self.out.key.push_str(self.text.get(self.copied..).unwrap_or_default());
        self.out.statement_len = self.out.key.len();
        self.out.key.push('\0');
        for literal in &self.out.literals {
            self.out.key.push(match literal.kind {
                TextLiteralKind::Int4 => 'i',
                TextLiteralKind::Int8 => 'b',
                TextLiteralKind::Numeric => 'n',
                TextLiteralKind::String => 's',
            });
        }
    }

    fn word(&mut self) -> bool {
        let start = self.at;
        while matches!(self.peek(0), b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | b'$' | 0x80..)
        {
            self.at += 1;
        }
        // A string with a prefix: `E'…'`, `B'…'`, `X'…'`, `N'…'` or `U&'…'`.
        if self.peek(0) == b'\'' || (self.peek(0) == b'&' && self.peek(1) == b'\'') {
            return false;
        }
        let word = &self.bytes[start..self.at];
        if word.eq_ignore_ascii_case(b"by") {
            self.ordinals.get_or_insert(self.depth);
        } else if word.eq_ignore_ascii_case(b"on") && self.word.eq_ignore_ascii_case(b"distinct") {
            self.ordinals.get_or_insert(self.depth + 1);
        } else if word.eq_ignore_ascii_case(b"having")
            && !self.bytes[..start].trim_ascii_end().ends_with(b".")
        {
            self.ordinals.take_if(|depth| self.depth == *depth);
        }
        self.word = word;
        !word.eq_ignore_ascii_case(b"collate")
    }

    fn number(&mut self) -> bool {
        let start = self.at;

        // Read the integer part, then the fraction and the exponent.
        let mut integer = 0u64;
        let mut fits = true;
        while self.peek(0).is_ascii_digit() {
            let digit = u64::from(self.peek(0) - b'0');
            match integer.checked_mul(10).and_then(|tens| tens.checked_add(digit)) {
                Some(value) => integer = value,
                None => fits = false,
            }
            self.at += 1;
        }
        let whole = self.at;
        if self.peek(0) == b'.' {
            self.at += 1;
            while self.peek(0).is_ascii_digit() {
                self.at += 1;
            }
        }
        if matches!(self.peek(0), b'e' | b'E') {
            let sign = usize::from(matches!(self.peek(1), b'+' | b'-'));
            if !self.peek(1 + sign).is_ascii_digit() {
                return false;
            }
            self.at += 1 + sign;
            while self.peek(0).is_ascii_digit() {
                self.at += 1;
            }
        }
        // Letters after a number are an error. The parser reports its position.
        if matches!(self.peek(0), b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'.' | 0x80..) {
            return false;
        }
        // The type of these two numbers depends on the sign before them.
        if fits && (integer == 1 << 31 || integer == 1 << 63) {
            return false;
        }

        // An integer gets the smallest type that holds it. All other numbers are numeric.
        let value = if fits && whole == self.at { i64::try_from(integer).ok() } else { None };
        let kind = match value {
            Some(value) if i32::try_from(value).is_ok() => TextLiteralKind::Int4,
            Some(_) => TextLiteralKind::Int8,
            None => TextLiteralKind::Numeric,
        };
        self.take(start, self.at, (start, self.at), kind, value.unwrap_or(0), false)
    }

    fn string(&mut self) -> bool {
        let open = self.at;
        if !self.skip_quoted(b'\'') {
            return false;
        }
        if matches!(self.peek(0), b'a'..=b'z' | b'A'..=b'Z' | b'_' | 0x80..) {
            return false;
        }
        let inner = (open + 1, self.at - 1);
        let doubled = memchr::memchr(b'\'', &self.bytes[inner.0..inner.1]).is_some();
        self.take(open, self.at, inner, TextLiteralKind::String, 0, doubled)
    }

    /// Replaces the bytes from `start` to `end` by the next parameter.
    fn take(
        &mut self,
        start: usize,
        end: usize,
        inner: (usize, usize),
        kind: TextLiteralKind,
        integer: i64,
        doubled: bool,
    ) -> bool {
        if let Some(depth) = self.ordinals {
            let before = self.bytes[..start].trim_ascii_end();
            let after = self.bytes[end..].trim_ascii_start();
            let follows = |word: &str| {
                before.ends_with(self.word) && self.word.eq_ignore_ascii_case(word.as_bytes())
            };
            if !follows("limit") && !follows("offset") {
                let is_whole = after
                    .first()
                    .is_none_or(|next| next.is_ascii_alphabetic() || b",);".contains(next));
                return depth == self.depth
                    && is_whole
                    && (follows("by") || before.ends_with(b","));
            }
        }
        let number = self.out.literals.len() + 1;
        if LITERALS_MAX < number {
            return false;
        }
        self.out.key.push_str(self.text.get(self.copied..start).unwrap_or_default());
        self.out.key.push('$');
        if 10 <= number {
            self.out.key.push(char::from(b'0' + (number / 10) as u8));
        }
        self.out.key.push(char::from(b'0' + (number % 10) as u8));
        self.copied = end;
        let start = inner.0 as u32;
        let end = inner.1 as u32;
        self.out.literals.push(TextLiteral { kind, integer, start, end, doubled });
        true
    }

    /// Moves from an opening quote to after the closing one. Returns false if that is missing.
    fn skip_quoted(&mut self, quote: u8) -> bool {
        let Some(len) = quoted_len(&self.bytes[self.at + 1..], quote, false) else { return false };
        self.at += 1 + len;
        true
    }

    /// Processes a semicolon. Only white space may follow. Neither becomes part of the key.
    fn end(&mut self) -> bool {
        let rest = &self.bytes[self.at + 1..];
        if !rest.iter().all(u8::is_ascii_whitespace) {
            return false;
        }
        self.bytes = &self.bytes[..self.at];
        self.text = &self.text[..self.at];
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(text: &str) -> Option<(String, Vec<String>)> {
        let mut out = NormalizedText::default();
        normalize(text, &mut out).then(|| {
            let literals = out.literals().iter().map(|l| l.text(text).into_owned()).collect();
            (out.key().to_owned(), literals)
        })
    }

    #[test]
    fn literals_of_a_pgbench_statement_become_parameters() {
        let (key, literals) =
            run("UPDATE pgbench_accounts SET abalance = abalance + -4711 WHERE aid = 4294967296;")
                .unwrap();
        assert_eq!(key, "UPDATE pgbench_accounts SET abalance = abalance + -$1 WHERE aid = $2\0ib");
        assert_eq!(literals, ["4711", "4294967296"]);
    }

    #[test]
    fn kinds_follow_postgresql() {
        let (key, literals) =
            run("select 2147483647, 2147483649, 9223372036854775809, 1.5, .5, 1e3, 'it''s', ''")
                .unwrap();
        assert!(key.ends_with("\0ibnnnnss"), "{key}");
        assert_eq!(literals[6..], ["it's", ""]);
    }

    #[test]
    fn digits_in_names_are_not_literals() {
        let (key, _) = run("SELECT c1, \"x'1\" FROM sbtest1 WHERE id=7 LIMIT 10").unwrap();
        assert_eq!(key, "SELECT c1, \"x'1\" FROM sbtest1 WHERE id=$1 LIMIT $2\0ii");
    }

    #[test]
    fn ambiguous_literals_are_refused() {
        for text in [
            "select '1'::int",
            "select E'a\\n'",
            "select U&'d'",
            "select 1 -- 2",
            "select 1 /* 2 */",
            "select 1; select 2",
            "select $1",
            "select $$a$$",
            "select 1a",
            "select distinct on (1) a from t",
            "select f(1) order by f(1)",
            "select c = 'a ' collate x from t",
            "select -2147483648",
            "select -9223372036854775808",
            "select 'open",
            "begin read only",
            "set x = 1",
        ] {
            assert_eq!(run(text), None, "{text}");
        }
    }

    #[test]
    fn column_numbers_stay_in_the_key() {
        for text in [
            "select a from t order by 1",
            "select a, count(*) from t group by 1, 2",
            "select a from t order by a, 2 desc",
            "select a, b from t order by abs(a), 2",
            "select distinct on (abs(a), 2) a, b from t",
            "select a, b from t group by rollup (a), 2",
            "select a from t order by (select b from u limit all), 1",
            "select a from t order by t.limit, 1",
        ] {
            assert_eq!(run(text), Some((format!("{text}\0"), Vec::new())));
        }
    }

    #[test]
    fn numbers_in_limit_are_replaced_after_order_by() {
        let (key, _) = run("select a from t order by a limit 5 offset 3").unwrap();
        assert_eq!(key, "select a from t order by a limit $1 offset $2\0ii");
    }

    #[test]
    fn statements_with_too_many_literals_are_refused() {
        let values =
            |count: usize| format!("insert into t values ({})", vec!["1"; count].join(","));
        assert!(run(&values(LITERALS_MAX)).is_some());
        assert!(run(&values(LITERALS_MAX + 1)).is_none());
    }
}
