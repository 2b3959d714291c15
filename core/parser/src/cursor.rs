//! Token cursor: parses the statements that do not need sqlparser.

use std::ops::Range;

use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::adapter;
use crate::ast::{Expr, Name, ObjectName, SourceExpr, StorageOption, TypeName};
use crate::error::unsupported;
use crate::lexer::Scan;
use shardforge_base::error::SqlError;

/// Reads the tokens of one statement from left to right.
pub(super) struct Cursor<'a> {
    pub(super) scan: &'a Scan<'a>,
    pub(super) index: usize,
    pub(super) end: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(scan: &'a Scan<'a>, tokens: Range<usize>) -> Self {
        Self { scan, index: tokens.start, end: tokens.end }
    }

    /// Returns the tokens that have not been read.
    pub(super) fn rest(&self) -> &'a [TokenWithSpan] {
        self.scan.tokens.get(self.index..self.end).unwrap_or_default()
    }

    fn peek_at(&self, ahead: usize) -> Option<&'a Token> {
        self.rest().get(ahead).map(|token| &token.token)
    }

    /// Returns the next token.
    pub(super) fn peek(&self) -> Option<&'a Token> {
        self.peek_at(0)
    }

    /// Returns the next token in lower case if it is an unquoted word.
    pub(super) fn peek_word(&self) -> Option<String> {
        self.peek_word_at(0)
    }

    /// Does the same for the token after the next `ahead` ones.
    pub(super) fn peek_word_at(&self, ahead: usize) -> Option<String> {
        match self.peek_at(ahead)? {
            Token::Word(word) if word.quote_style.is_none() => {
                Some(word.value.to_ascii_lowercase())
            }
            _ => None,
        }
    }

    /// Whether the next token is `(`.
    pub(super) fn peek_is_open(&self) -> bool {
        self.peek() == Some(&Token::LParen)
    }

    /// Whether all tokens have been read.
    pub(super) fn at_end(&self) -> bool {
        self.end <= self.index
    }

    /// Returns the position of the next token.
    pub(super) fn position(&self) -> u32 {
        self.scan.position(self.index)
    }

    /// Returns a syntax error at the next token.
    pub(super) fn unexpected(&self) -> SqlError {
        self.scan.unexpected(self.index)
    }

    /// Returns the error "`what` is not supported" at the next token.
    pub(super) fn unsupported(&self, what: &str) -> SqlError {
        unsupported(what, self.position())
    }

    /// Whether the next token is the unquoted word `word`, which is given in lower case.
    pub(super) fn at_word(&self, word: &str) -> bool {
        matches!(self.peek(), Some(Token::Word(w))
            if w.quote_style.is_none() && w.value.eq_ignore_ascii_case(word))
    }

    /// Reads `word` if it is next. Returns whether it was.
    pub(super) fn eat(&mut self, word: &str) -> bool {
        let there = self.at_word(word);
        self.index += usize::from(there);
        there
    }

    /// Reads all of `words` if they are next, otherwise nothing. Returns whether they were.
    pub(super) fn eat_all(&mut self, words: &[&str]) -> bool {
        let there = words
            .iter()
            .enumerate()
            .all(|(ahead, word)| self.peek_word_at(ahead).is_some_and(|next| next == *word));
        self.index += if there { words.len() } else { 0 };
        there
    }

    /// Reads `word`. Returns an error if it is not next.
    pub(super) fn expect(&mut self, word: &str) -> Result<(), SqlError> {
        if self.eat(word) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Reads a token if it is next. Returns whether it was.
    pub(super) fn eat_token(&mut self, token: &Token) -> bool {
        let there = self.peek() == Some(token);
        self.index += usize::from(there);
        there
    }

    /// Reads a token. Returns an error if it is not next.
    pub(super) fn expect_token(&mut self, token: &Token) -> Result<(), SqlError> {
        if self.eat_token(token) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Returns an error unless all tokens have been read.
    pub(super) fn expect_end(&self) -> Result<(), SqlError> {
        if self.at_end() { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Reads an identifier. Every unquoted word that is not in `RESERVED` is accepted, because the statements
    /// parsed here have few places where a name and a keyword are both possible.
    pub(super) fn name(&mut self) -> Result<Name, SqlError> {
        let position = self.position();
        match self.peek() {
            Some(Token::Word(word)) => {
                let quoted = word.quote_style.is_some();
                let name = Name::new(&word.value, quoted, position);
                if (!quoted && RESERVED.contains(&name.text.as_str())) || name.text.is_empty() {
                    return Err(self.unexpected());
                }
                self.index += 1;
                Ok(name)
            }
            _ => Err(self.unexpected()),
        }
    }

    /// Reads `a`, `a.b` or `a.b.c`.
    pub(super) fn object_name(&mut self) -> Result<ObjectName, SqlError> {
        let mut parts = vec![self.name()?];
        while self.eat_token(&Token::Period) {
            // Reserved words are allowed after a dot.
            let Some(word) = self.peek_word() else {
                parts.push(self.name()?);
                continue;
            };
            parts.push(Name::new(&word, false, self.position()));
            self.index += 1;
        }
        if 3 < parts.len() {
            return Err(adapter::too_many_dots(&parts));
        }
        Ok(ObjectName { parts })
    }

    /// Reads items separated by commas.
    pub(super) fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        let mut items = vec![item(self)?];
        while self.eat_token(&Token::Comma) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Reads items in parentheses, separated by commas.
    pub(super) fn parens<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        self.expect_token(&Token::LParen)?;
        let items = self.list(item)?;
        self.expect_token(&Token::RParen)?;
        Ok(items)
    }

    /// Reads a string literal in any notation.
    pub(super) fn string(&mut self) -> Result<String, SqlError> {
        let text = match self.peek() {
            Some(Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text)) => {
                text.clone()
            }
            Some(Token::DollarQuotedString(text)) => text.value.clone(),
            _ => return Err(self.unexpected()),
        };
        self.index += 1;
        Ok(text)
    }

    /// Reads an integer with an optional sign.
    pub(super) fn integer(&mut self) -> Result<i64, SqlError> {
        let start = self.index;
        let negative = self.eat_token(&Token::Minus) || {
            self.eat_token(&Token::Plus);
            false
        };
        let value = match self.peek() {
            Some(Token::Number(digits, false)) => {
                let sign = if negative { "-" } else { "" };
                format!("{sign}{digits}").parse::<i64>().ok()
            }
            _ => None,
        };
        let Some(value) = value else {
            let error = self.unexpected();
            self.index = start;
            return Err(error);
        };
        self.index += 1;
        Ok(value)
    }

    /// Reads `CASCADE` or `RESTRICT` if it is next. Returns whether it was CASCADE.
    pub(super) fn cascade(&mut self) -> bool {
        self.eat("cascade") || {
            self.eat("restrict");
            false
        }
    }

    /// Reads `IF EXISTS` if it is next.
    pub(super) fn if_exists(&mut self) -> bool {
        self.eat_all(&["if", "exists"])
    }

    /// Reads `IF NOT EXISTS` if it is next.
    pub(super) fn if_not_exists(&mut self) -> bool {
        self.eat_all(&["if", "not", "exists"])
    }

    /// Reads `(name [= value], …)`.
    pub(super) fn storage_options(&mut self) -> Result<Vec<StorageOption>, SqlError> {
        self.parens(|cursor| {
            let name = cursor.object_name()?;
            let name = Name { text: name.to_string(), position: name.position() };
            let value =
                if cursor.eat_token(&Token::Eq) { Some(cursor.option_value()?) } else { None };
            Ok(StorageOption { name, value })
        })
    }

    /// Reads a word, a string or a number and returns it as text.
    pub(super) fn option_value(&mut self) -> Result<String, SqlError> {
        match self.peek() {
            Some(Token::Word(word)) => {
                let text = word.value.clone();
                self.index += 1;
                Ok(text)
            }
            Some(Token::Number(..) | Token::Minus | Token::Plus) => {
                let sign = if self.eat_token(&Token::Minus) { "-" } else { "" };
                self.eat_token(&Token::Plus);
                match self.peek() {
                    Some(Token::Number(digits, _)) => {
                        self.index += 1;
                        Ok(format!("{sign}{digits}"))
                    }
                    _ => Err(self.unexpected()),
                }
            }
            _ => self.string(),
        }
    }

    /// Reads an expression with sqlparser.
    pub(super) fn expr(&mut self) -> Result<Expr, SqlError> {
        adapter::expression(self)
    }

    /// Reads an expression that the catalog stores.
    pub(super) fn source_expr(&mut self) -> Result<SourceExpr, SqlError> {
        self.with_source(Self::expr)
    }

    fn with_source(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<Expr, SqlError>,
    ) -> Result<SourceExpr, SqlError> {
        let (first, position) = (self.index, self.position());
        let expr = read(self)?;
        Ok(SourceExpr { expr, text: self.scan.text_of(first..self.index).to_owned(), position })
    }

    /// Skips `COLLATE name` if it names the order of bytes, which is the only supported one.
    pub(super) fn collation(&mut self) -> Result<(), SqlError> {
        if !self.eat("collate") {
            return Ok(());
        }
        let name = self.object_name()?;
        match name.name().text.as_str() {
            "default" | "C" | "POSIX" | "C.UTF-8" | "ucs_basic" => Ok(()),
            other => Err(unsupported(&format!("collation \"{other}\""), name.position())),
        }
    }

    /// Parses a list in parentheses that may be empty.
    pub(super) fn parens_or_empty<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        if self.peek_is_open() && self.peek_at(1) == Some(&Token::RParen) {
            self.index += 2;
            return Ok(Vec::new());
        }
        self.parens(item)
    }

    /// Reads the expression after DEFAULT.
    pub(super) fn default_expr(&mut self) -> Result<SourceExpr, SqlError> {
        self.with_source(adapter::default_expression)
    }

    /// Reads a type name.
    pub(super) fn type_name(&mut self) -> Result<TypeName, SqlError> {
        crate::grammar::type_name::parse(self)
    }
}

/// Words that cannot be a name without quotes (PostgreSQL, appendix C), as far as they matter to the
/// statements parsed here. Sorted.
const RESERVED: &[&str] = &[
    "all",
    "analyse",
    "analyze",
    "and",
    "any",
    "array",
    "as",
    "asc",
    "asymmetric",
    "both",
    "case",
    "cast",
    "check",
    "collate",
    "column",
    "constraint",
    "create",
    "current_catalog",
    "current_date",
    "current_role",
    "current_time",
    "current_timestamp",
    "current_user",
    "default",
    "deferrable",
    "desc",
    "distinct",
    "do",
    "else",
    "end",
    "except",
    "false",
    "fetch",
    "for",
    "foreign",
    "from",
    "grant",
    "group",
    "having",
    "in",
    "initially",
    "intersect",
    "into",
    "lateral",
    "leading",
    "limit",
    "localtime",
    "localtimestamp",
    "not",
    "null",
    "offset",
    "on",
    "only",
    "or",
    "order",
    "placing",
    "primary",
    "references",
    "returning",
    "select",
    "session_user",
    "some",
    "symmetric",
    "table",
    "then",
    "to",
    "trailing",
    "true",
    "union",
    "unique",
    "user",
    "using",
    "variadic",
    "when",
    "where",
    "window",
    "with",
];

/// Whether a word cannot be a name without quotes.
pub(super) fn is_reserved(word: &str) -> bool {
    RESERVED.binary_search(&word).is_ok()
}
