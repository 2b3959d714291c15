//! Removes the word ONLY before table names. `from` finds it in the text; sqlparser
//! would parse it as a name.

use std::ops::Range;

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

/// Finds the places in a statement at which a table name follows.
pub(super) struct TablePlaces {
    /// The state of each open bracket. The first element is for the text outside of all brackets.
    levels: Vec<Level>,
}

/// State of the text between two brackets.
#[derive(Clone, Copy, Default)]
struct Level {
    /// Whether a query or statement has begun here. Otherwise FROM belongs to a function such as EXTRACT.
    query: bool,
    /// Whether this is a list of tables, so that another table follows a comma.
    list: bool,
    /// The level is between UPDATE and its SET. Elsewhere, SET is a name.
    updates: bool,
    /// The level is within the assignments of SET.
    assigns: bool,
    /// Whether a table name follows.
    next: bool,
}

impl TablePlaces {
    /// Whether a comma here separates assignments.
    pub(super) fn assigns(&self) -> bool {
        self.levels.last().is_some_and(|level| level.assigns)
    }

    /// Returns the state before the first token.
    pub(super) fn new() -> Self {
        Self { levels: vec![Level::default()] }
    }

    /// Whether a table name follows.
    pub(super) fn next(&self) -> bool {
        self.levels.last().is_some_and(|level| level.next)
    }

    /// Processes one token. `last` is the keyword before it.
    pub(super) fn pass(&mut self, token: &TokenWithSpan, last: Option<Keyword>) {
        match token.token {
            Token::LParen | Token::LBracket => return self.levels.push(Level::default()),
            Token::RParen | Token::RBracket if 1 < self.levels.len() => {
                self.levels.truncate(self.levels.len() - 1)
            }
            _ => {}
        }
        let Some(level) = self.levels.last_mut() else { return };
        match keyword(token) {
            Some(Keyword::SET) if level.updates => (level.updates, level.assigns) = (false, true),
            Some(Keyword::RETURNING) => level.assigns = false,
            None if !is_part_of_a_target(&token.token) => level.updates = false,
            _ => {}
        }
        let was_next = std::mem::take(&mut level.next);
        match keyword(token) {
            None => level.next = token.token == Token::Comma && level.list,
            Some(Keyword::FROM | Keyword::USING)
                if level.query && last != Some(Keyword::DISTINCT) =>
            {
                (level.list, level.next) = (true, true);
            }
            // Within a query, UPDATE is a name or a part of a locking clause.
            Some(Keyword::UPDATE) if !level.query || last == Some(Keyword::DO) => {
                *level = Level { query: true, next: true, updates: true, ..Level::default() };
            }
            Some(Keyword::JOIN) => level.next = true,
            Some(Keyword::LATERAL) => level.next = was_next,
            Some(Keyword::DELETE) if level.query => {} // a name
            Some(Keyword::SELECT | Keyword::DELETE) => {
                *level = Level { query: true, ..Level::default() };
            }
            Some(
                Keyword::WHERE
                | Keyword::GROUP
                | Keyword::HAVING
                | Keyword::WINDOW
                | Keyword::ORDER
                | Keyword::LIMIT
                | Keyword::OFFSET
                | Keyword::FETCH
                | Keyword::FOR
                | Keyword::RETURNING
                | Keyword::UNION
                | Keyword::INTERSECT
                | Keyword::EXCEPT,
            ) => level.list = false,
            Some(_) => {}
        }
    }
}

/// Whether a token can stand between UPDATE and SET.
fn is_part_of_a_target(token: &Token) -> bool {
    matches!(token, Token::Word(_) | Token::Period | Token::RParen)
}

/// Finds the table name after the word ONLY, as in `ONLY t` and `ONLY (s.t)`. Returns the range of the name
/// and the index of the next token, or `None` if the tokens do not begin with ONLY. An error is the index of
/// the token that is not a name.
pub(super) fn only(tokens: &[TokenWithSpan]) -> Result<Option<(Range<usize>, usize)>, usize> {
    if tokens.first().and_then(keyword) != Some(Keyword::ONLY) {
        return Ok(None);
    }
    let is = |at: usize, wanted: Token| tokens.get(at).is_some_and(|token| token.token == wanted);
    if !is(1, Token::LParen) {
        let end = name_end(tokens, 1)?;
        return Ok(Some((1..end, end)));
    }
    let end = name_end(tokens, 2)?;
    if is(end, Token::RParen) { Ok(Some((2..end, end + 1))) } else { Err(end) }
}

/// Returns the index after the name that begins at `at`. An error is the index at which a part of the name is
/// missing.
pub(super) fn name_end(tokens: &[TokenWithSpan], mut at: usize) -> Result<usize, usize> {
    let is =
        |at: usize, wanted: fn(&Token) -> bool| tokens.get(at).is_some_and(|t| wanted(&t.token));
    loop {
        if !is(at, |token| matches!(token, Token::Word(_))) {
            return Err(at);
        }
        at += 1;
        if !is(at, |token| *token == Token::Period) {
            return Ok(at);
        }
        at += 1;
    }
}

/// Returns the keyword of a token, unless the token is quoted.
pub(super) fn keyword(token: &TokenWithSpan) -> Option<Keyword> {
    match &token.token {
        Token::Word(Word { keyword, quote_style: None, .. }) => Some(*keyword),
        _ => None,
    }
}
