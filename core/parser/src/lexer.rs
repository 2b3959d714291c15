//! Tokenizer: splits query text into tokens with character positions.
//!
//! sqlparser's tokenizer counts lines and columns, but PostgreSQL counts characters of the whole query
//! string. So every token is moved to line 1 and to the column that equals its character position. The spans
//! in sqlparser's trees and messages are then positions.

use std::ops::Range;

use sqlparser::dialect::PostgreSqlDialect;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Tokenizer, Word};

use crate::error::{error_at_end, error_near, scan_error};
use shardforge_base::error::{SqlError, sqlstate};

/// The tokens of a query string, without white space and comments.
pub(super) struct Scan<'a> {
    /// The query string.
    pub(super) text: &'a str,
    /// Its tokens. Their spans are character positions on line 1.
    pub(super) tokens: Vec<TokenWithSpan>,
    /// Byte range of each token in `text`.
    pub(super) bytes: Vec<Range<usize>>,
    /// The position after the last character.
    pub(super) end: u32,
}

/// Converts lines and columns into character and byte positions, in one pass over the text.
struct Locator<'a> {
    rest: std::str::Chars<'a>,
    text_len: usize,
    line: u64,
    column: u64,
    character: u64,
}

impl<'a> Locator<'a> {
    fn new(text: &'a str) -> Self {
        Self { rest: text.chars(), text_len: text.len(), line: 1, column: 1, character: 1 }
    }

    /// Returns the character and byte position of `target`, which must not be before the previous one.
    fn advance(&mut self, target: Location) -> (u64, usize) {
        while (self.line, self.column) < (target.line, target.column) {
            let Some(next) = self.rest.next() else { break };
            self.character += 1;
            if next == '\n' {
                self.line += 1;
                self.column = 1;
            } else {
                self.column += 1;
            }
        }
        (self.character, self.text_len - self.rest.as_str().len())
    }
}

/// Returns the length of the first operator in a sequence of operator characters. As in PostgreSQL, an
/// operator may end with `+` or `-` only if it contains a character that no standard SQL operator has. So
/// `a<-1` compares `a` with -1.
fn operator_len(text: &str) -> usize {
    let without_signs = text.trim_end_matches(['+', '-']);
    let of_its_own = without_signs.contains(['~', '!', '@', '#', '%', '^', '&', '|', '`', '?']);
    if of_its_own { text.len() } else { without_signs.len().max(1) }
}

/// Fails with 42601 if an escape has produced the zero character. No text value and no name contains it.
fn check_escapes(text: &str, start: Location) -> Result<(), SqlError> {
    if !text.contains('\0') {
        return Ok(());
    }
    let error = SqlError::new(sqlstate::SYNTAX_ERROR, "invalid Unicode escape value");
    Err(error.at(u32::try_from(start.column).unwrap_or(u32::MAX)))
}

/// Whether a word is ISNULL, which is no keyword of sqlparser.
pub(super) fn is_isnull(word: &Word) -> bool {
    word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull")
}

impl<'a> Scan<'a> {
    /// Splits `text` into tokens.
    ///
    /// # Errors
    ///
    /// 42601 for an unterminated literal, comment or name, for letters directly after a number, and for an escape
    /// of the zero character. 22021 for the zero character itself.
    pub(super) fn new(text: &'a str) -> Result<Self, SqlError> {
        if text.contains('\0') {
            let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
            return Err(SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message));
        }
        let mut raw = Vec::with_capacity(text.len() / 3);
        let outcome =
            Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location_into_buf(&mut raw);
        let mut scan = Self { text, tokens: Vec::with_capacity(raw.len()), bytes: vec![], end: 0 };
        scan.bytes.reserve(raw.len());
        let mut locator = Locator::new(text);
        let mut last_end = Location::new(1, 1);
        for TokenWithSpan { token, span } in raw {
            last_end = span.end;
            if matches!(token, Token::Whitespace(_)) {
                continue;
            }
            let (start, start_byte) = locator.advance(span.start);
            let (end, end_byte) = locator.advance(span.end);
            if let Token::CustomBinaryOperator(operator) = &token
                && operator_len(operator) < operator.len()
            {
                scan.push_parts(operator, start, start_byte)?;
                continue;
            }
            scan.push(token, Location::new(1, start), Location::new(1, end), start_byte..end_byte)?;
        }
        if let Err(error) = outcome {
            let (position, byte) = locator.advance(last_end);
            return Err(scan.tokenizer_error(&error.message, position, byte));
        }
        let (end, _) = locator.advance(Location::new(u64::MAX, u64::MAX));
        scan.end = u32::try_from(end).unwrap_or(u32::MAX);
        Ok(scan)
    }

    fn push(
        &mut self,
        mut token: Token,
        start: Location,
        end: Location,
        bytes: Range<usize>,
    ) -> Result<(), SqlError> {
        let glued = self.bytes.last().is_some_and(|last| last.end == bytes.start);
        if glued
            && matches!(token, Token::Word(_))
            && matches!(self.tokens.last(), Some(TokenWithSpan { token: Token::Number(..), .. }))
        {
            let from = self.bytes.last().map_or(0, |last| last.start);
            let position = self.tokens.last().map_or(0, |last| last.span.start.column);
            let junk = self.text.get(from..bytes.end).unwrap_or_default();
            let what = "trailing junk after numeric literal";
            return Err(scan_error(what, junk, u32::try_from(position).unwrap_or(u32::MAX)));
        }
        match &token {
            Token::UnicodeStringLiteral(text) => check_escapes(text, start)?,
            Token::Word(word) if glued && word.quote_style.is_some() && self.ends_with_prefix() => {
                return self.push_escaped_name(&word.value, end, bytes.end);
            }
            _ => {} // has no Unicode escapes
        }
        // Every word is a name after a dot.
        if let Token::Word(word) = &mut token
            && self.tokens.last().is_some_and(|last| last.token == Token::Period)
        {
            word.keyword = Keyword::NoKeyword;
        }
        self.tokens.push(TokenWithSpan { token, span: Span { start, end } });
        self.bytes.push(bytes);
        Ok(())
    }

    /// Whether the last two tokens are `U&`.
    fn ends_with_prefix(&self) -> bool {
        let count = self.tokens.len();
        self.text_of(count.saturating_sub(2)..count).eq_ignore_ascii_case("u&")
    }

    /// Replaces the tokens `U&` by the name `U&"…"`, which sqlparser does not have.
    fn push_escaped_name(
        &mut self,
        escaped: &str,
        end: Location,
        end_byte: usize,
    ) -> Result<(), SqlError> {
        let first = self.tokens.len() - 2;
        let (start, start_byte) = (self.tokens[first].span.start, self.bytes[first].start);
        let literal = format!("U&'{}'", escaped.replace('\'', "''"));
        let tokens = Tokenizer::new(&PostgreSqlDialect {}, &literal).tokenize().unwrap_or_default();
        let [Token::UnicodeStringLiteral(name)] = tokens.as_slice() else {
            let error = SqlError::new(sqlstate::SYNTAX_ERROR, "invalid Unicode escape");
            return Err(error.at(self.position(first)));
        };
        check_escapes(name, start)?;
        self.tokens.truncate(first);
        self.bytes.truncate(first);
        let token = Token::make_word(name, Some('"'));
        self.tokens.push(TokenWithSpan { token, span: Span { start, end } });
        self.bytes.push(start_byte..end_byte);
        Ok(())
    }

    /// Adds an operator and the signs after it, which sqlparser treats as one operator.
    fn push_parts(&mut self, text: &str, start: u64, start_byte: usize) -> Result<(), SqlError> {
        let mut rest = text;
        let mut len = operator_len(text);
        while !rest.is_empty() {
            let (part, behind) = rest.split_at(len);
            let tokens = Tokenizer::new(&PostgreSqlDialect {}, part).tokenize().unwrap_or_default();
            let from = text.len() - rest.len();
            let place = |offset: usize| Location::new(1, start + offset as u64);
            for token in tokens {
                // Operators are ASCII, so bytes and characters are the same.
                let bytes = start_byte + from..start_byte + from + len;
                self.push(token, place(from), place(from + len), bytes)?;
            }
            (rest, len) = (behind, 1);
        }
        Ok(())
    }

    fn tokenizer_error(&self, message: &str, position: u64, byte: usize) -> SqlError {
        let position = u32::try_from(position).unwrap_or(u32::MAX);
        let rest = self.text.get(byte..).unwrap_or_default();
        let what = if message.contains("string literal") {
            "unterminated quoted string"
        } else if message.contains("multi-line comment") {
            "unterminated /* comment"
        } else if message.contains("dollar-quoted") {
            "unterminated dollar-quoted string"
        } else if message.contains("close delimiter") {
            "unterminated quoted identifier"
        } else {
            let first = rest.chars().next().map(String::from).unwrap_or_default();
            return error_near(&first, position);
        };
        scan_error(what, rest, position)
    }

    /// Returns the text of token `index`.
    pub(super) fn raw(&self, index: usize) -> &'a str {
        self.bytes.get(index).and_then(|range| self.text.get(range.clone())).unwrap_or_default()
    }

    /// Returns the text from the first to the last of some tokens.
    pub(super) fn text_of(&self, tokens: Range<usize>) -> &'a str {
        let bytes = self.bytes.get(tokens).unwrap_or_default();
        bytes
            .first()
            .zip(bytes.last())
            .and_then(|(first, last)| self.text.get(first.start..last.end))
            .unwrap_or_default()
    }

    /// Returns the position of token `index`, or the end of the text if there is no such token.
    pub(super) fn position(&self, index: usize) -> u32 {
        self.tokens
            .get(index)
            .map_or(self.end, |token| u32::try_from(token.span.start.column).unwrap_or(u32::MAX))
    }

    /// Returns the index of the token that begins at `position`.
    pub(super) fn index_at(&self, position: u32) -> Option<usize> {
        self.tokens.binary_search_by_key(&u64::from(position), |token| token.span.start.column).ok()
    }

    /// Returns the syntax error at token `index`.
    pub(super) fn unexpected(&self, index: usize) -> SqlError {
        if index < self.tokens.len() {
            error_near(self.raw(index), self.position(index))
        } else {
            error_at_end(self.end)
        }
    }

    /// Returns the ranges of tokens between semicolons, without empty ones.
    pub(super) fn statements(&self) -> Vec<Range<usize>> {
        let mut ranges = Vec::new();
        let mut start = 0;
        for (at, token) in self.tokens.iter().enumerate() {
            if token.token == Token::SemiColon {
                ranges.push(start..at);
                start = at + 1;
            }
        }
        ranges.push(start..self.tokens.len());
        ranges.retain(|range| !range.is_empty());
        ranges
    }
}
