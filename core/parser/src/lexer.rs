//! Lexer: splits a text into tokens with character positions.
//!
//! sqlparser's tokenizer reads the text once. It counts lines and columns, but PostgreSQL counts the characters of the
//! whole text. Some of its tokens also end at other characters than PostgreSQL's; [`crate::dialect`] lists them. No rule
//! here depends on the grammar.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Lexical Structure".

use std::cell::Cell;
use std::ops::Range;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::keyword::SqlKeyword;
use shardforge_base::{budget, limit};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer, Word};

use crate::dialect::Postgres;
use crate::error::{error_at_end, error_near, scan_error, too_complex, unsupported};
use crate::escape::{escaped_string, unicode_string};

/// The characters of the operators of standard SQL.
const STANDARD_SIGNS: [char; 7] = ['+', '-', '*', '/', '<', '>', '='];
/// The further characters of operators.
const CUSTOM_SIGNS: [char; 10] = ['~', '!', '@', '#', '%', '^', '&', '|', '`', '?'];

/// A text and the places of its tokens. White space and comments are no tokens.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    text: String,
    pub(crate) places: Vec<Place>,
    /// The position after the last character.
    end: u32,
}

/// The place of a token in its text.
#[derive(Debug)]
pub(crate) struct Place {
    pub(crate) bytes: Range<usize>,
    /// One-based, in characters.
    position: u32,
    /// `None` for a quoted word, and for all that is no keyword of PostgreSQL.
    pub(crate) keyword: Option<SqlKeyword>,
}

thread_local! {
    /// The most tokens of a text, with its spaces.
    static TOKENS_MAX: Cell<usize> = const { Cell::new(limit::STATEMENT_TOKENS_MAX) };
    /// Whether a text had more.
    static HAS_EXCEEDED: Cell<bool> = const { Cell::new(false) };
}

/// Runs a parser for whose tokens the memory is scarce.
///
/// # Errors
///
/// 53200 if a text has more than `tokens_max` tokens, with its spaces. The errors of the parser.
pub fn with_tokens_max<T>(
    tokens_max: usize,
    parse: impl FnOnce() -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    /// Restores the usual limit, also after a panic.
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            TOKENS_MAX.set(limit::STATEMENT_TOKENS_MAX);
        }
    }
    if limit::STATEMENT_TOKENS_MAX <= tokens_max {
        return parse();
    }
    let _reset = Reset;
    TOKENS_MAX.set(tokens_max);
    HAS_EXCEEDED.set(false);
    parse().map_err(|error| match HAS_EXCEEDED.get() {
        true => SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory for the statement")
            .detail(format!("The free memory of the node suffices for {tokens_max} tokens.")),
        false => error,
    })
}

/// Splits a text into tokens.
///
/// # Errors
///
/// 42601 for an unterminated literal, comment or name, for letters directly after a number, and for an invalid escape.
/// 22021 for the zero character. 54001 if more than [`limit::NESTING_MAX`] brackets are open.
pub(crate) fn tokenize(text: &str) -> Result<(Scan, Vec<TokenWithSpan>), SqlError> {
    if text.contains('\0') {
        let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
        return Err(SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message));
    }
    let mut lexer = Lexer { text, position: 1, ..Lexer::default() };
    read_all(&mut lexer)?;
    Ok((Scan { text: text.to_owned(), places: lexer.places, end: lexer.position }, lexer.tokens))
}

/// Returns the tokens before the first error with their bytes, and whether the text has no error.
pub(crate) fn leading_tokens(text: &str) -> (impl Iterator<Item = (Token, Range<usize>)>, bool) {
    let mut lexer = Lexer { text, position: 1, ..Lexer::default() };
    let is_complete = read_all(&mut lexer).is_ok();
    let tokens = lexer.tokens.into_iter().zip(lexer.places);
    (tokens.map(|(token, place)| (token.token, place.bytes)), is_complete)
}

fn read_all(lexer: &mut Lexer<'_>) -> Result<(), SqlError> {
    let text = lexer.text;
    let dialect = Postgres::default();
    let mut raw = Vec::with_capacity(text.len().min(limit::STATEMENT_TOKENS_MAX) / 2);
    let masked = crate::backslash::masked(text);
    let tokens_max = TOKENS_MAX.get();

    // Run sqlparser's tokenizer. After an error that this lexer can handle, it restarts behind that token.
    loop {
        let mut tokenizer = Tokenizer::new(&dialect, &masked[lexer.byte..]);
        let mut count = lexer.tokens.len();
        let outcome = tokenizer.tokenize_with_location_into_buf_with_mapper(&mut raw, |token| {
            count += 1;
            if tokens_max < count {
                HAS_EXCEEDED.set(true);
                budget::steps(1 << 30); // more than any budget, which ends the tokenizer
            }
            token
        });
        budget::steps(raw.len());
        lexer.tokens.reserve(raw.len());
        lexer.places.reserve(raw.len());
        // Convert its tokens to those of PostgreSQL.
        for TokenWithSpan { token, span } in raw.drain(..) {
            let place = lexer.advance(span.start, span.end);
            lexer.read(token, place)?;
        }
        lexer.end_operators()?;
        // The tokenizer rejects `._` and some strings with `E`. Read these here.
        match outcome {
            Ok(()) => break,
            Err(_) if text[lexer.byte..].starts_with("._") => {
                let place = lexer.advance(Location::new(1, 1), Location::new(1, 2));
                lexer.read(Token::Period, place)?;
            }
            Err(_) if matches!(text.as_bytes()[lexer.byte..], [b'e' | b'E', b'\'', ..]) => {
                let start = lexer.byte;
                let position = lexer.position;
                let (value, len) = escaped_string(&text[start..], position)?;
                lexer.byte += len;
                lexer.position += text[start..lexer.byte].chars().count() as u32;
                lexer.push(
                    Token::EscapedStringLiteral(value),
                    Place { bytes: start..lexer.byte, position, keyword: None },
                );
            }
            Err(_) => return Err(lexer.error()),
        }
    }
    if lexer.has_unicode {
        lexer.decode_unicode()?;
    }
    Ok(())
}

/// Returns the value of a string in any notation, or `None` for other tokens.
pub(crate) fn string_of(token: &Token) -> Option<&str> {
    match token {
        Token::SingleQuotedString(text)
        | Token::EscapedStringLiteral(text)
        | Token::NationalStringLiteral(text) => Some(text),
        Token::DollarQuotedString(text) => Some(&text.value),
        _ => None, // no string
    }
}

#[derive(Default)]
struct Lexer<'a> {
    text: &'a str,
    tokens: Vec<TokenWithSpan>,
    places: Vec<Place>,
    /// The first byte that has not been read, and its position.
    byte: usize,
    position: u32,
    /// Characters of operators that have been read, and are no tokens yet.
    signs: Option<Place>,
    open_brackets: usize,
    /// Whether a token begins with `U&`.
    has_unicode: bool,
}

impl Lexer<'_> {
    /// Reads the characters between two locations, and returns their place.
    fn advance(&mut self, mut at: Location, end: Location) -> Place {
        let start = self.byte;
        let position = self.position;
        let mut rest = self.text[start..].chars();
        while at < end
            && let Some(next) = rest.next()
        {
            (at.line, at.column) =
                if next == '\n' { (at.line + 1, 1) } else { (at.line, at.column + 1) };
            self.byte += next.len_utf8();
            self.position += 1;
        }
        Place { bytes: start..self.byte, position, keyword: None }
    }

    fn read(&mut self, mut token: Token, mut place: Place) -> Result<(), SqlError> {
        let raw = &self.text[place.bytes.clone()];
        if matches!(token, Token::Whitespace(_)) {
            return self.end_operators();
        }

        // Collect adjacent operator characters. They are split into operators when the sequence ends.
        if raw.chars().all(|sign| STANDARD_SIGNS.contains(&sign) || CUSTOM_SIGNS.contains(&sign)) {
            self.signs.get_or_insert(place).bytes.end = self.byte;
            return Ok(());
        }
        self.end_operators()?;

        // `glued` is the previous token, if no space separates it from this one.
        let last = self.places.last().filter(|last| last.bytes.end == place.bytes.start);
        let glued = last.map_or("", |last| &self.text[last.bytes.clone()]);

        // Correct or reject the tokens that PostgreSQL reads differently, and limit the depth of brackets.
        match &mut token {
            Token::Word(word) if word.quote_style.is_none() => {
                if let (Some(last), Some(Token::Number(..))) =
                    (last, self.tokens.last().map(|last| &last.token))
                {
                    let junk = &self.text[last.bytes.start..self.byte];
                    return Err(scan_error(
                        "trailing junk after numeric literal",
                        junk,
                        last.position,
                    ));
                }
                (word.keyword, place.keyword) = (Keyword::NoKeyword, SqlKeyword::of(raw));
            }
            Token::Word(word) if word.value.is_empty() => {
                return Err(scan_error("zero-length delimited identifier", raw, place.position));
            }
            Token::Word(_) | Token::SingleQuotedString(_) if glued == "&" => {
                self.join_prefix(&mut place)
            }
            Token::SingleQuotedString(part) if self.is_continuation(&place) => {
                return self.continue_string(part, &place);
            }
            Token::Period | Token::Number(..)
                if raw.starts_with('.') && glued.ends_with('.') && glued != ".." =>
            {
                self.push_dots(&place);
                return Ok(());
            }
            Token::LParen | Token::LBracket if self.open_brackets == limit::NESTING_MAX => {
                return Err(too_complex(place.position));
            }
            Token::LParen | Token::LBracket => self.open_brackets += 1,
            Token::RParen | Token::RBracket => {
                self.open_brackets = self.open_brackets.saturating_sub(1)
            }
            _ => {} // the token is PostgreSQL's
        }
        self.push(token, place);
        Ok(())
    }

    fn push(&mut self, token: Token, place: Place) {
        self.tokens.push(TokenWithSpan::wrap(token));
        self.places.push(place);
    }

    /// Adds a token for some bytes of the ASCII text that begins at `first`.
    fn push_part(&mut self, token: Token, first: &Place, bytes: Range<usize>) {
        let position = first.position + (bytes.start - first.bytes.start) as u32;
        self.push(token, Place { bytes, position, keyword: None });
    }

    /// Adds the operators of a sequence of their characters. An operator may end with `+` or `-` only if it contains one of
    /// [`CUSTOM_SIGNS`]. So `a<-1` compares `a` with -1.
    fn end_operators(&mut self) -> Result<(), SqlError> {
        let Some(place) = self.signs.take() else { return Ok(()) };
        let signs = &self.text[place.bytes.clone()];
        if 2 < signs.len() && (signs.contains("/*") || signs.contains("--")) {
            return Err(unsupported("a comment directly after this operator", place.position));
        }
        let bare = signs.trim_end_matches(['+', '-']);
        let first = if signs.contains(CUSTOM_SIGNS) { signs } else { bare };
        let mut start = place.bytes.start;
        for end in place.bytes.start + first.len().max(1)..=place.bytes.end {
            self.push_part(operator(&self.text[start..end]), &place, start..end);
            start = end;
        }
        Ok(())
    }

    /// Adds the `..` of PL/pgSQL, whose second dot begins `second`. Digits beside the dots are numbers.
    fn push_dots(&mut self, second: &Place) {
        let (Some(_), Some(first)) = (self.tokens.pop(), self.places.pop()) else { return };
        let dots = second.bytes.start - 1..second.bytes.start + 1;
        for bytes in [first.bytes.start..dots.start, dots.clone(), dots.end..second.bytes.end] {
            match &self.text[bytes.clone()] {
                "" => {}
                ".." => self.push_part(Token::Char('.'), &first, bytes),
                digits => self.push_part(Token::Number(digits.to_owned(), false), &first, bytes),
            }
        }
    }

    /// If `U&` precedes a quoted name or a string, makes it a part of that token.
    fn join_prefix(&mut self, place: &mut Place) {
        if let [earlier @ .., prefix, _] = self.places.as_slice()
            && self.text[prefix.bytes.start..place.bytes.start].eq_ignore_ascii_case("u&")
        {
            (place.bytes.start, place.position) = (prefix.bytes.start, prefix.position);
            self.tokens.truncate(earlier.len());
            self.places.truncate(self.tokens.len());
            self.has_unicode = true;
        }
    }

    /// Decodes the tokens that begin with `U&`, and makes `UESCAPE 'c'` a part of them.
    fn decode_unicode(&mut self) -> Result<(), SqlError> {
        let text = self.text;
        let raw = |place: &Place| &text[place.bytes.clone()];
        let mut all = std::mem::take(&mut self.tokens)
            .into_iter()
            .zip(std::mem::take(&mut self.places))
            .peekable();
        while let Some((TokenWithSpan { mut token, .. }, mut place)) = all.next() {
            if let [b'u' | b'U', b'&', ..] = raw(&place).as_bytes()
                && let Token::SingleQuotedString(value) | Token::Word(Word { value, .. }) =
                    &mut token
            {
                let mut mark = b'\\';
                // The escape character is one visible ASCII character, other than a hexadecimal digit, a plus or a quote.
                if all.next_if(|next| raw(&next.1).eq_ignore_ascii_case("uescape")).is_some() {
                    let (given, last) = all.next().ok_or_else(|| error_at_end(self.position))?;
                    let fail = |what| Err(scan_error(what, raw(&last), last.position));
                    mark = match string_of(&given.token).map(str::as_bytes) {
                        Some([one])
                            if one.is_ascii_graphic()
                                && !one.is_ascii_hexdigit()
                                && !b"+'\"".contains(one) =>
                        {
                            *one
                        }
                        Some(_) => return fail("invalid Unicode escape character"),
                        None => return fail("UESCAPE must be followed by a simple string literal"),
                    };
                    place.bytes.end = last.bytes.end;
                }
                *value = unicode_string(value, mark.into(), place.position)?;
            }
            self.push(token, place);
        }
        Ok(())
    }

    /// Whether a string follows another one on a later line.
    fn is_continuation(&self, place: &Place) -> bool {
        let end = self.places.last().map_or(0, |last| last.bytes.end);
        let (before, gap) = self.text[..place.bytes.start].split_at(end);
        before.ends_with('\'')
            && gap.contains(['\n', '\r'])
            && !gap.lines().any(|line| line.trim_start().starts_with("/*"))
    }

    fn continue_string(&mut self, part: &str, place: &Place) -> Result<(), SqlError> {
        let (Some(last), Some(whole)) = (self.tokens.last_mut(), self.places.last_mut()) else {
            return Ok(());
        };
        whole.bytes.end = place.bytes.end;
        match &mut last.token {
            Token::SingleQuotedString(value)
            | Token::NationalStringLiteral(value)
            | Token::HexStringLiteral(value)
            | Token::SingleQuotedByteStringLiteral(value) => value.push_str(part),
            Token::EscapedStringLiteral(value)
                if let (part, len) =
                    escaped_string(&self.text[place.bytes.start..], place.position)?
                    && len == place.bytes.len() =>
            {
                value.push_str(&part)
            }
            // The tokenizer has found another end of the string.
            _ => return Err(error_near(&self.text[place.bytes.clone()], place.position)),
        }
        Ok(())
    }

    /// Returns the error for the token that the tokenizer could not read.
    fn error(&self) -> SqlError {
        let rest = &self.text[self.byte..];
        let what = match rest.as_bytes() {
            [b'\'', ..] | [_, b'\'' | b'&', ..] if !rest.starts_with('"') => {
                "unterminated quoted string"
            }
            [b'/', ..] => "unterminated /* comment",
            [b'$', ..] => "unterminated dollar-quoted string",
            [b'"', ..] => "unterminated quoted identifier",
            _ => return error_near(&rest.chars().take(1).collect::<String>(), self.position),
        };
        scan_error(what, rest, self.position)
    }
}

fn operator(text: &str) -> Token {
    match text {
        "+" => Token::Plus,
        "-" => Token::Minus,
        "*" => Token::Mul,
        "/" => Token::Div,
        "%" => Token::Mod,
        "^" => Token::Caret,
        "<" => Token::Lt,
        ">" => Token::Gt,
        "=" => Token::Eq,
        "<=" => Token::LtEq,
        ">=" => Token::GtEq,
        "<>" | "!=" => Token::Neq,
        "==" => Token::DoubleEq,
        "=>" => Token::RArrow,
        _ => Token::CustomBinaryOperator(text.to_owned()),
    }
}

impl Scan {
    /// Returns the text of token `index`. It is empty if there is no such token.
    pub(crate) fn raw(&self, index: usize) -> &str {
        self.places.get(index).map_or("", |place| &self.text[place.bytes.clone()])
    }

    /// Returns the bytes from the first to the last of some tokens.
    pub(crate) fn bytes_of(&self, tokens: Range<usize>) -> Range<usize> {
        let places = self.places.get(tokens).unwrap_or_default();
        places
            .first()
            .zip(places.last())
            .map_or(0..0, |(first, last)| first.bytes.start..last.bytes.end)
    }

    /// Returns the text from the first to the last of some tokens.
    pub(crate) fn text_of(&self, tokens: Range<usize>) -> &str {
        &self.text[self.bytes_of(tokens)]
    }

    /// Returns the position of token `index`, or the end of the text if there is no such token.
    pub(crate) fn position(&self, index: usize) -> u32 {
        self.places.get(index).map_or(self.end, |place| place.position)
    }

    /// Returns the index of the token that begins at `position`.
    pub(crate) fn index_at(&self, position: u32) -> Option<usize> {
        self.places.binary_search_by_key(&position, |place| place.position).ok()
    }

    /// Returns the error for a token that the grammar does not allow.
    pub(crate) fn unexpected(&self, index: usize) -> SqlError {
        let Some(place) = self.places.get(index) else { return error_at_end(self.end) };
        error_near(self.raw(index), place.position)
    }
}
