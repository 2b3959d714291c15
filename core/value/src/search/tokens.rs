//! Divides a text into the tokens of PostgreSQL's default parser, in the locale C.UTF-8.
//!
//! Each kind of token has a method that returns where such a token would end. The first kind that fits is taken.
//! A URL and a word with hyphens are followed by their parts.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Parsers". `scripts/conformance/text-search.py` compares random texts with a server.

use std::cell::Cell;

use icu_properties::CodePointMapData;
use icu_properties::props::GeneralCategory;
use shardforge_base::error::SqlError;

use crate::types::bounds::WorkBudget;

/// Number of characters that are read for one unit of work.
const READS_PER_UNIT: u64 = 32;

/// The kind of a token, with PostgreSQL's number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[rustfmt::skip]
pub(crate) enum TokenClass {
    AsciiWord = 1, Word, NumberWord, Email, Url, Host, Scientific, Version, NumberPart, Part, AsciiPart, Blank, Tag, Protocol,
    NumberHyphenated, AsciiHyphenated, Hyphenated, UrlPath, File, Decimal, Signed, Unsigned, Entity,
}

use TokenClass::*;

/// Returns all tokens of a text. Fails with 54001 if too many of them begin like a long token of another kind.
pub(crate) fn tokens(text: &str) -> Result<Vec<(TokenClass, &str)>, SqlError> {
    let mut scanner = Scanner { text, ..Scanner::default() };
    let budget = WorkBudget::begin();
    while let Some(first) = scanner.at(scanner.start) {
        scanner.next_token(first);
        let reads = scanner.reads.replace(scanner.reads.get() % READS_PER_UNIT);
        budget.spend(reads / READS_PER_UNIT)?;
    }
    Ok(scanner.found)
}

fn category(c: char) -> GeneralCategory {
    CodePointMapData::<GeneralCategory>::new().get(c)
}

/// Whether a character is a letter or a digit.
pub(crate) fn is_alphanumeric(c: char) -> bool {
    c.is_ascii_digit()
        || c.is_alphabetic()
        || !c.is_ascii() && category(c) == GeneralCategory::DecimalNumber
}

/// Whether a character is white space. Spaces that prevent a line break are not.
pub(crate) fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{85}' | '\u{a0}' | '\u{2007}' | '\u{202f}')
}

fn continues_word(c: char) -> bool {
    use GeneralCategory::{EnclosingMark, NonspacingMark, SpacingMark};
    is_alphanumeric(c)
        || !c.is_ascii() && matches!(category(c), EnclosingMark | NonspacingMark | SpacingMark)
}

/// Chooses the class for a word of ASCII letters, of any letters, or with digits.
fn by_letters(word: &str, [ascii, letters, with_digits]: [TokenClass; 3]) -> TokenClass {
    match word.bytes().any(|byte| byte.is_ascii_digit()) {
        true => with_digits,
        false if word.is_ascii() => ascii,
        false => letters,
    }
}

/// What precedes the next character of a file name.
#[derive(Clone, Copy)]
enum After {
    Nothing,
    Name,
    NameAndDot,
    Slash,
    SlashAndDot,
    Tilde,
    FirstDot,
    TwoDots,
}

#[derive(Default)]
struct Scanner<'a> {
    text: &'a str,
    /// Where the next token begins, in bytes.
    start: usize,
    found: Vec<(TokenClass, &'a str)>,
    /// Set within the elements `script` and `style`, whose text is blank.
    is_in_code: bool,
    /// No host or email address begins before this position.
    no_host_before: usize,
    reads: Cell<u64>,
}

impl Scanner<'_> {
    fn at(&self, at: usize) -> Option<char> {
        self.reads.set(self.reads.get() + 1);
        self.text.get(at..)?.chars().next()
    }

    /// Returns the position after one character, if it is among `signs`.
    fn sign(&self, at: usize, signs: &str) -> Option<usize> {
        self.at(at).filter(|c| signs.contains(*c)).map(|_| at + 1)
    }

    /// Returns the position after all characters that pass a test.
    fn skip(&self, mut at: usize, test: impl Fn(char) -> bool) -> usize {
        while let Some(c) = self.at(at).filter(|c| test(*c)) {
            at += c.len_utf8();
        }
        at
    }

    /// As [`Self::skip`], for at least one character.
    fn some(&self, at: usize, test: impl Fn(char) -> bool) -> Option<usize> {
        Some(self.skip(at, test)).filter(|end| at < *end)
    }

    fn digits(&self, at: usize) -> Option<usize> {
        self.some(at, |c| c.is_ascii_digit())
    }

    fn push(&mut self, class: TokenClass, end: usize) {
        self.found.push((class, &self.text[self.start..end]));
        self.start = end;
    }

    fn next_token(&mut self, first: char) {
        let next = self.start + first.len_utf8();
        let token = match first {
            '<' => self.tag(next).map(|end| (Tag, end)),
            _ if self.is_in_code => None,
            '-' | '+' => self
                .digits(next)
                .map(|end| self.number(Signed, end))
                .filter(|(class, _)| *class != Version),
            '&' => self.entity(next).map(|end| (Entity, end)),
            '~' | '/' | '.' => self.file(self.start, After::Nothing).map(|end| (File, end)),
            _ if is_alphanumeric(first) => Some(self.address().unwrap_or_else(|| self.word())),
            _ => None, // blank
        };
        let is_blank =
            |c| c != '<' && (self.is_in_code || !is_alphanumeric(c) && !"-+&/".contains(c));
        match token.unwrap_or_else(|| (Blank, self.skip(next, is_blank))) {
            _ if self.start == self.text.len() => {} // see `quoted`
            (Host, end) => self.push_host(end),
            (Hyphenated, end) => self.push_hyphenated(end),
            (class, end) => self.push(class, end),
        }
    }

    fn exponent(&self, at: usize) -> Option<usize> {
        let at = self.sign(at, "eE")?;
        self.digits(self.sign(at, "+-").unwrap_or(at))
    }

    /// Extends an integer to a decimal or scientific number, or to a version.
    fn number(&self, mut class: TokenClass, mut end: usize) -> (TokenClass, usize) {
        while let Some(later) = self.sign(end, ".").and_then(|at| self.digits(at)) {
            (class, end) =
                (if matches!(class, Signed | Unsigned) { Decimal } else { Version }, later);
        }
        self.exponent(end)
            .filter(|_| class != Version)
            .map_or((class, end), |end| (Scientific, end))
    }

    /// Reads ASCII labels with separators. Returns their end, and that of the longest host with its port.
    fn labels(&self, start: usize) -> Option<(usize, Option<usize>)> {
        if self.digits(start).and_then(|end| self.exponent(end)).is_some() {
            return None;
        }
        let label = |at| self.some(at, |c| c.is_ascii_alphanumeric());
        let mut end = label(start)?;
        let mut host = None;
        while let Some(later) = self.sign(end, ".-_").and_then(label) {
            let domain = self.text[end..later].strip_prefix('.');
            if domain.is_some_and(|name| {
                1 < name.len() && name.bytes().all(|byte| byte.is_ascii_alphabetic())
            }) {
                host = Some(self.sign(later, ":").and_then(|at| self.digits(at)).unwrap_or(later));
            }
            end = later;
        }
        Some((end, host))
    }

    fn email(&self, name_end: usize) -> Option<(TokenClass, usize)> {
        Some((Email, self.labels(self.sign(name_end, "@")?)?.1?))
    }

    fn address(&mut self) -> Option<(TokenClass, usize)> {
        if self.start < self.no_host_before {
            return None;
        }
        let (end, host) = self.labels(self.start)?;
        self.no_host_before = end;
        self.email(end).or(host.map(|end| (Host, end)))
    }

    fn push_host(&mut self, end: usize) {
        let is_in_path = |c: char| c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c);
        let Some(path) = self.sign(end, "/").and_then(|at| self.some(at, is_in_path)) else {
            return self.push(Host, end);
        };
        self.found.push((Url, &self.text[self.start..path]));
        self.push(Host, end);
        self.push(UrlPath, path);
    }

    /// Reads a token that begins with a letter or digit, and is no host.
    fn word(&self) -> (TokenClass, usize) {
        let number = self.digits(self.start).map(|end| self.number(Unsigned, end));
        if let Some(number) = number.filter(|(class, _)| *class != Unsigned) {
            return number;
        }
        let end = self.skip(self.start, continues_word);
        let class = match number == Some((Unsigned, end)) {
            true => Unsigned,
            false => by_letters(&self.text[self.start..end], [AsciiWord, Word, NumberWord]),
        };
        let file = |after| self.file(end + 1, after).map(|end| (File, end));
        let longer = match (class, self.at(end)) {
            (AsciiWord | NumberWord | Unsigned, Some('/')) => file(After::Slash),
            (AsciiWord | NumberWord, Some('.')) => file(After::NameAndDot),
            (AsciiWord | NumberWord | Word, Some('-')) => {
                let next = |end: &usize| self.part(self.sign(*end, "-")?);
                std::iter::successors(next(&end), next).last().map(|end| (Hyphenated, end))
            }
            (AsciiWord, _) if self.text[end..].starts_with("://") => Some((Protocol, end + 3)),
            (NumberWord, _) => self.email(end),
            _ => None, // the word ends here
        };
        longer.unwrap_or((class, end))
    }

    /// Reads a part of a word with hyphens. Digits alone are no part.
    fn part(&self, at: usize) -> Option<usize> {
        self.at(at).filter(|c| is_alphanumeric(*c))?;
        self.some(self.digits(at).unwrap_or(at), continues_word)
    }

    fn push_hyphenated(&mut self, end: usize) {
        let word = &self.text[self.start..end];
        self.found.push((by_letters(word, [AsciiHyphenated, Hyphenated, NumberHyphenated]), word));
        for part in word.split('-') {
            self.push(by_letters(part, [AsciiPart, Part, NumberPart]), self.start + part.len());
            // A hyphen after the last part is not the sign of a number.
            if let Some(next) =
                self.sign(self.start, "-").filter(|at| self.at(*at).is_some_and(continues_word))
            {
                self.push(Blank, next);
            }
        }
    }

    fn file(&self, mut at: usize, mut after: After) -> Option<usize> {
        use After::*;
        let mut end = None;
        loop {
            let next = self.at(at).unwrap_or(' ');
            if matches!(after, Name) || matches!(after, TwoDots) && (next == '/' || is_space(next))
            {
                end = Some(at);
            }
            after = match (after, next) {
                (Nothing, '.') => FirstDot,
                (Name, '.') => NameAndDot,
                (Slash, '.') => SlashAndDot,
                (FirstDot | SlashAndDot, '.') => TwoDots,
                (Nothing | Slash, '~') => Tilde,
                (Slash | NameAndDot, '/') => return end,
                (_, '/') => Slash,
                (FirstDot | TwoDots, _) => return end,
                (Name, '-') | (_, 'a'..='z' | 'A'..='Z' | '0'..='9' | '_') => Name,
                _ => return end, // not a part of a file name
            };
            at += 1;
        }
    }

    fn xml_name(&self, at: usize) -> Option<usize> {
        self.at(at).filter(|c| c.is_ascii_alphabetic() || ":_".contains(*c))?;
        self.some(at, |c| is_alphanumeric(c) || ":_.-".contains(c))
    }

    fn entity(&self, at: usize) -> Option<usize> {
        let end = match self.sign(at, "#") {
            Some(at) => self
                .digits(at)
                .or_else(|| self.some(self.sign(at, "xX")?, |c| c.is_ascii_hexdigit())),
            None => self.xml_name(at),
        };
        self.sign(end?, ";")
    }

    fn tag(&mut self, at: usize) -> Option<usize> {
        let end = match &self.text.as_bytes()[at..] {
            [b'!', b'-', b'-', rest @ ..] => {
                let len = memchr::memmem::find(rest, b"-->");
                *self.reads.get_mut() += len.unwrap_or(rest.len()) as u64 / 8;
                return Some(at + len? + 6);
            }
            [b'!', b'D' | b'd', ..] | [b'?', b'x', ..] => return self.attributes(at + 2),
            [b'/', b'a'..=b'z' | b'A'..=b'Z', ..] => self.xml_name(at + 1)?,
            _ => self.xml_name(at)?, // an opening tag
        };
        if self.text[end..].starts_with("/>") {
            return Some(end + 2);
        }
        self.at(end).filter(|c| *c == '>' || is_space(*c))?;
        let name = &self.text[at..end];
        if ["script", "style"]
            .iter()
            .any(|tag_name| tag_name.eq_ignore_ascii_case(name.trim_start_matches('/')))
        {
            self.is_in_code = !name.starts_with('/');
        }
        self.attributes(end)
    }

    fn attributes(&mut self, mut at: usize) -> Option<usize> {
        loop {
            at = self.skip(at, |c| {
                c.is_ascii_alphanumeric() || is_space(c) || "=-_#/:.&?%~".contains(c)
            });
            match self.at(at)? {
                quote @ ('\'' | '"') => at = self.quoted(at + 1, quote)?,
                _ => return self.sign(at, ">"), // the only other valid character
            }
        }
    }

    /// Reads the value of an attribute. As in PostgreSQL, an escape cannot directly follow another one, and a tag whose
    /// escape ends the text gives no tokens.
    fn quoted(&mut self, mut at: usize, quote: char) -> Option<usize> {
        loop {
            at = self.skip(at, |c| c != quote && c != '\\');
            if self.at(at)? == quote {
                return Some(at + 1);
            }
            at += 1 + self.at(at + 1)?.len_utf8();
            if at == self.text.len() {
                self.start = at;
            }
            at = self.sign(at, "\\").unwrap_or(at);
        }
    }
}
