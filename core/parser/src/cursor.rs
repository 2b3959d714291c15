//! The cursor: the view of sqlparser's `Parser` on which the grammar is written.

use shardforge_base::border::PanicSite;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::keyword::{KeywordCategory, SqlKeyword};
use shardforge_base::{budget, limit};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use crate::ast::{Expr, Name, ObjectName, SourceExpr, StorageOption};
use crate::depth::RECURSION_MAX;
use crate::dialect::Postgres;
use crate::error::{too_many_dots, unsupported};
use crate::lexer::{Scan, string_of, tokenize};

/// The tokens that a cursor can read, by their indexes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Visible {
    /// The end of the statement.
    pub(crate) end: usize,
    /// The start and the end of tokens in the statement that belong to PL/pgSQL: `INTO variables`.
    pub(crate) gap: (usize, usize),
}

impl Visible {
    /// All tokens before `end`.
    pub(crate) fn before(end: usize) -> Self {
        Self { end, gap: (0, 0) }
    }

    /// Returns the index of the token that is `ahead` tokens after `index`.
    fn after(self, index: usize, ahead: usize) -> usize {
        let (start, end) = self.gap;
        index + ahead + if index < start && start <= index + ahead { end - start } else { 0 }
    }
}

impl Postgres {
    fn index(&self, parser: &Parser<'_>, ahead: usize) -> Option<usize> {
        let visible = self.visible.get();
        Some(visible.after(parser.index(), ahead)).filter(|index| *index < visible.end)
    }

    /// Returns the token after the next `ahead` ones.
    pub(crate) fn token<'p>(&self, parser: &'p Parser<'_>, ahead: usize) -> Option<&'p Token> {
        self.index(parser, ahead).map(|index| &parser.token_at(index).token)
    }

    /// Returns the keyword after the next `ahead` tokens.
    pub(crate) fn keyword(&self, parser: &Parser<'_>, ahead: usize) -> Option<SqlKeyword> {
        self.scan.places.get(self.index(parser, ahead)?)?.keyword
    }
}

/// Parses a whole text within the budget of its statement.
pub(crate) fn parse_text<T>(
    text: &str,
    parse: impl FnOnce(&mut Cursor) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    PanicSite::Parser.pass();
    if limit::STATEMENT_BYTES_MAX < text.len() {
        let message = format!("statement is longer than {} bytes", limit::STATEMENT_BYTES_MAX);
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    budget::bounded(|| {
        budget::cover_text(text.len());
        read_text(text, parse)
    })
}

/// Splits a text into tokens, and calls `read` with the only `Parser` for them. Fails if tokens are left.
pub(crate) fn read_text<T>(
    text: &str,
    read: impl FnOnce(&mut Cursor) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    let (scan, tokens) = tokenize(text)?;
    let dialect = Postgres::new(scan);
    let all = Visible::before(tokens.len());
    let mut parser = Parser::new(&dialect)
        .with_recursion_limit(RECURSION_MAX)
        .with_tokens_with_locations(tokens);
    Cursor::new(&dialect, &mut parser).within(all, read)
}

/// Reads tokens from left to right.
pub(crate) struct Cursor<'a, 'p> {
    pub(crate) parser: &'a mut Parser<'p>,
    pub(crate) dialect: &'a Postgres,
    pub(crate) scan: &'a Scan,
}

impl<'a, 'p> Cursor<'a, 'p> {
    pub(crate) fn new(dialect: &'a Postgres, parser: &'a mut Parser<'p>) -> Self {
        Self { parser, dialect, scan: &dialect.scan }
    }

    /// Parses a part of the tokens. Fails if some of them are left.
    pub(crate) fn within<T>(
        &mut self,
        part: Visible,
        parse: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let outer = self.dialect.visible.replace(part);
        let parsed = parse(self).and_then(|parsed| self.expect_end().map(|()| parsed));
        self.dialect.visible.set(outer);
        parsed
    }

    /// Returns the index of the next token.
    pub(crate) fn index(&self) -> usize {
        self.parser.index()
    }

    /// Makes token `index` the next one.
    pub(crate) fn seek(&mut self, index: usize) {
        (index..self.index()).for_each(|_| self.parser.prev_token());
        (self.index()..index).for_each(|_| self.parser.advance_token());
    }

    /// Reads `count` tokens.
    pub(crate) fn skip(&mut self, count: usize) {
        self.seek(self.dialect.visible.get().after(self.index(), count));
    }

    /// Returns the next token.
    pub(crate) fn peek(&self) -> Option<&Token> {
        self.peek_at(0)
    }

    /// Returns the token after the next `ahead` ones.
    pub(crate) fn peek_at(&self, ahead: usize) -> Option<&Token> {
        self.dialect.token(self.parser, ahead)
    }

    /// Returns the next token in lower case if it is a keyword, otherwise an empty text.
    pub(crate) fn keyword(&self) -> &'static str {
        self.keyword_at(0)
    }

    /// Does the same for the token after the next `ahead` ones.
    pub(crate) fn keyword_at(&self, ahead: usize) -> &'static str {
        self.dialect.keyword(self.parser, ahead).map_or("", |keyword| keyword.text)
    }

    /// Returns the category of the next word, or `None` for other tokens. Words that are no keywords count as unreserved.
    pub(crate) fn category(&self) -> Option<KeywordCategory> {
        let Token::Word(_) = self.peek()? else { return None };
        Some(
            self.dialect
                .keyword(self.parser, 0)
                .map_or(KeywordCategory::Unreserved, |keyword| keyword.category),
        )
    }

    /// Returns the next token in lower case if it is an unquoted word.
    pub(crate) fn peek_word(&self) -> Option<String> {
        self.peek_word_at(0)
    }

    /// Does the same for the token after the next `ahead` ones.
    pub(crate) fn peek_word_at(&self, ahead: usize) -> Option<String> {
        self.unquoted(ahead).map(str::to_ascii_lowercase)
    }

    fn unquoted(&self, ahead: usize) -> Option<&str> {
        match self.peek_at(ahead)? {
            Token::Word(word) if word.quote_style.is_none() => Some(&word.value),
            _ => None, // no such word
        }
    }

    /// Whether the next token is `(`.
    pub(crate) fn peek_is_open(&self) -> bool {
        matches!(self.peek(), Some(Token::LParen))
    }

    /// Whether the token after the next one is `(`.
    pub(crate) fn second_is_open(&self) -> bool {
        matches!(self.peek_at(1), Some(Token::LParen))
    }

    /// Whether all tokens have been read.
    pub(crate) fn at_end(&self) -> bool {
        self.peek().is_none()
    }

    /// Whether the statement ends here, or the next one within CREATE SCHEMA begins.
    pub(crate) fn at_element_end(&self) -> bool {
        self.at_end() || matches!(self.keyword(), "create" | "grant")
    }

    /// Returns the position of the next token.
    pub(crate) fn position(&self) -> u32 {
        self.scan.position(self.index())
    }

    /// Returns a syntax error at the next token.
    pub(crate) fn unexpected(&self) -> SqlError {
        self.scan.unexpected(self.index())
    }

    /// Returns the error "`what` is not supported" at the next token.
    pub(crate) fn unsupported(&self, what: &str) -> SqlError {
        unsupported(what, self.position())
    }

    /// Fails with 0A000 if one of these clauses is next. Each is given as its first words in upper case, with spaces.
    pub(crate) fn refuse(&self, clauses: &[&str]) -> Result<(), SqlError> {
        let found = self
            .unquoted(0)
            .and_then(|_| clauses.iter().find(|clause| self.at_words(clause.split(' '))));
        found.map_or(Ok(()), |clause| Err(self.unsupported(&format!("{clause} in this place"))))
    }

    fn at_words<'w>(&self, words: impl Iterator<Item = &'w str>) -> bool {
        words.enumerate().all(|(ahead, word)| {
            self.unquoted(ahead).is_some_and(|next| next.eq_ignore_ascii_case(word))
        })
    }

    /// Whether the next token is the unquoted word `word`.
    pub(crate) fn at_word(&self, word: &str) -> bool {
        self.at_words(std::iter::once(word))
    }

    /// Reads `word` if it is next. Returns whether it was.
    pub(crate) fn eat(&mut self, word: &str) -> bool {
        self.eat_all(&[word])
    }

    /// Reads all of `words` if they are next, otherwise nothing. Returns whether they were.
    pub(crate) fn eat_all(&mut self, words: &[&str]) -> bool {
        let is_there = self.at_words(words.iter().copied());
        if is_there {
            self.skip(words.len());
        }
        is_there
    }

    /// Reads `word`. Returns an error if it is not next.
    pub(crate) fn expect(&mut self, word: &str) -> Result<(), SqlError> {
        if self.eat(word) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Reads one of some words, and returns the value for it. Returns an error if none is next.
    pub(crate) fn choose<T: Copy>(&mut self, words: &[(&str, T)]) -> Result<T, SqlError> {
        let found = words.iter().find(|(word, _)| self.eat(word));
        found.map(|(_, value)| *value).ok_or_else(|| self.unexpected())
    }

    /// Reads a token if it is next. Returns whether it was.
    pub(crate) fn eat_token(&mut self, token: &Token) -> bool {
        let is_there = self.peek() == Some(token);
        if is_there {
            self.skip(1);
        }
        is_there
    }

    /// Reads a token. Returns an error if it is not next.
    pub(crate) fn expect_token(&mut self, token: &Token) -> Result<(), SqlError> {
        if self.eat_token(token) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn expect_end(&self) -> Result<(), SqlError> {
        if self.at_end() { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Whether the next token can name a column or table.
    pub(crate) fn at_name(&self) -> bool {
        matches!(self.category(), Some(KeywordCategory::Unreserved | KeywordCategory::ColumnName))
    }

    /// Reads the name of a column, a table or a similar object: PostgreSQL's `ColId`.
    pub(crate) fn name(&mut self) -> Result<Name, SqlError> {
        if self.at_name() { self.unreserved_name() } else { Err(self.unexpected()) }
    }

    /// Reads a word that is not reserved, such as the name of a role.
    pub(crate) fn unreserved_name(&mut self) -> Result<Name, SqlError> {
        if self.category() == Some(KeywordCategory::Reserved) {
            Err(self.unexpected())
        } else {
            self.label()
        }
    }

    /// Reads any word as a name, as after AS or a dot.
    pub(crate) fn label(&mut self) -> Result<Name, SqlError> {
        let Some(Token::Word(word)) = self.peek() else { return Err(self.unexpected()) };
        let name = Name::new(&word.value, word.quote_style.is_some(), self.position());
        self.skip(1);
        Ok(name)
    }

    /// Reads `a`, `a.b` or `a.b.c`.
    pub(crate) fn object_name(&mut self) -> Result<ObjectName, SqlError> {
        self.name().and_then(|first| self.qualified(first, 3))
    }

    /// Does the same for a function or type, whose name may be a word such as `left`.
    pub(crate) fn function_name(&mut self) -> Result<ObjectName, SqlError> {
        self.unreserved_name().and_then(|first| self.qualified(first, 3))
    }

    /// Does the same for a column, whose name follows that of its table.
    pub(crate) fn qualified_column(&mut self) -> Result<ObjectName, SqlError> {
        self.name().and_then(|first| self.qualified(first, 4))
    }

    fn qualified(&mut self, first: Name, parts_max: usize) -> Result<ObjectName, SqlError> {
        let mut parts = vec![first];
        while self.eat_token(&Token::Period) {
            parts.push(self.label()?);
        }
        if parts_max < parts.len() { Err(too_many_dots(&parts)) } else { Ok(ObjectName { parts }) }
    }

    /// Reads `(names)` if it is next.
    pub(crate) fn column_names(&mut self) -> Result<Vec<Name>, SqlError> {
        if self.peek_is_open() { self.parens(Self::name) } else { Ok(Vec::new()) }
    }

    /// Reads items separated by commas.
    pub(crate) fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        let mut items = vec![item(self)?];
        while self.eat_token(&Token::Comma) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Reads some words and a list after them. The result is empty if the first word is not next.
    pub(crate) fn list_after<T>(
        &mut self,
        words: &[&str],
        item: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        if !self.at_word(words[0]) {
            return Ok(Vec::new());
        }
        words.iter().try_for_each(|word| self.expect(word))?;
        self.list(item)
    }

    /// Reads a word and an expression, if the word is next.
    pub(crate) fn expr_after(&mut self, word: &str) -> Result<Option<Expr>, SqlError> {
        self.eat(word).then(|| self.expr()).transpose()
    }

    /// Reads one item in parentheses.
    pub(crate) fn enclosed<T>(
        &mut self,
        item: impl FnOnce(&mut Self) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        self.expect_token(&Token::LParen)?;
        let item = item(self)?;
        self.expect_token(&Token::RParen).map(|()| item)
    }

    /// Reads items in parentheses, separated by commas.
    pub(crate) fn parens<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        self.enclosed(|cursor| cursor.list(item))
    }

    /// Reads a string literal in any notation.
    pub(crate) fn string(&mut self) -> Result<String, SqlError> {
        let text = self.peek().and_then(string_of).ok_or_else(|| self.unexpected())?.to_owned();
        self.skip(1);
        Ok(text)
    }

    /// Reads an integer with an optional sign.
    pub(crate) fn integer(&mut self) -> Result<i64, SqlError> {
        let start = self.index();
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
            self.seek(start);
            return Err(error);
        };
        self.skip(1);
        Ok(value)
    }

    /// Reads `CASCADE` or `RESTRICT` if it is next. Returns whether it was CASCADE.
    pub(crate) fn cascade(&mut self) -> bool {
        self.eat("cascade") || {
            self.eat("restrict");
            false
        }
    }

    /// Reads `IF EXISTS` if it is next.
    pub(crate) fn if_exists(&mut self) -> bool {
        self.eat_all(&["if", "exists"])
    }

    /// Reads `IF NOT EXISTS` if it is next.
    pub(crate) fn if_not_exists(&mut self) -> bool {
        self.eat_all(&["if", "not", "exists"])
    }

    /// Reads `(name [= value], …)`.
    pub(crate) fn storage_options(&mut self) -> Result<Vec<StorageOption>, SqlError> {
        self.parens(|cursor| {
            let name = cursor.object_name()?;
            let name = Name { text: name.to_string(), position: name.position() };
            let value =
                if cursor.eat_token(&Token::Eq) { Some(cursor.option_value()?) } else { None };
            Ok(StorageOption { name, value })
        })
    }

    /// Reads a word, a string or a number and returns it as text.
    pub(crate) fn option_value(&mut self) -> Result<String, SqlError> {
        match self.peek() {
            Some(Token::Word(word)) => {
                let text = word.value.clone();
                self.skip(1);
                Ok(text)
            }
            Some(Token::Number(..) | Token::Minus | Token::Plus) => {
                let sign = if self.eat_token(&Token::Minus) { "-" } else { "" };
                self.eat_token(&Token::Plus);
                match self.peek() {
                    Some(Token::Number(digits, _)) => {
                        let text = format!("{sign}{digits}");
                        self.skip(1);
                        Ok(text)
                    }
                    _ => Err(self.unexpected()),
                }
            }
            _ => self.string(),
        }
    }

    /// Reads an expression that the catalog stores.
    pub(crate) fn source_expr(&mut self) -> Result<SourceExpr, SqlError> {
        self.with_source(Self::expr)
    }

    /// Returns the expression that `read` parses, with its text.
    pub(crate) fn with_source(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<Expr, SqlError>,
    ) -> Result<SourceExpr, SqlError> {
        let first = self.index();
        let position = self.position();
        let expr = read(self)?;
        Ok(SourceExpr { expr, text: self.scan.text_of(first..self.index()).to_owned(), position })
    }

    /// Reads `COLLATE name` if it is next. The name gets the position of the keyword.
    pub(crate) fn collation(&mut self) -> Result<Option<ObjectName>, SqlError> {
        let position = self.position();
        let mut name = self.eat("collate").then(|| self.object_name()).transpose()?;
        name.iter_mut().for_each(|collation| collation.parts[0].position = position);
        Ok(name)
    }

    /// Parses a list in parentheses that may be empty.
    pub(crate) fn parens_or_empty<T>(
        &mut self,
        item: impl FnMut(&mut Self) -> Result<T, SqlError>,
    ) -> Result<Vec<T>, SqlError> {
        if self.peek_is_open() && self.peek_at(1) == Some(&Token::RParen) {
            self.skip(2);
            return Ok(Vec::new());
        }
        self.parens(item)
    }

    /// Reads the expression after DEFAULT.
    pub(crate) fn default_expr(&mut self) -> Result<SourceExpr, SqlError> {
        self.with_source(Self::restricted_expr)
    }
}
