//! Limits that are checked before a text is parsed.
//!
//! sqlparser recurses as deep as its tree is when it computes a span or drops the tree, and does not check our
//! stack. So the depth is estimated from the tokens, and a stack of that size is reserved.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::error::too_complex;
use crate::lexer::{Scan, is_isnull};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{budget, limit, stack};

/// Maximum number of operators other than AND and OR in one chain. Each is one level of the tree. AND and OR
/// may be as many as [`limit::OPERATOR_CHAIN_MAX`], because the tree represents them as flat lists.
pub(super) const OPERATOR_DEPTH_MAX: usize = limit::OPERATOR_CHAIN_MAX / 16;

/// The highest estimate of [`tree_depth`] that is parsed.
const TREE_DEPTH_MAX: usize = 8 * limit::OPERATOR_CHAIN_MAX;
/// The stack that sqlparser may need for one level of its tree.
const LEVEL_BYTES: usize = 8 << 10;

/// Splits a text into tokens and parses them, within the budget of the statement.
pub(super) fn parse_tokens<T>(
    text: &str,
    parse: impl FnOnce(&Scan<'_>) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    check_bytes(text)?;
    budget::bounded(|| {
        budget::cover_text(text.len());
        let scan = Scan::new(text)?;
        budget::steps(scan.tokens.len());
        stack::with_reserve(tree_depth(&scan.tokens)? * LEVEL_BYTES, || parse(&scan))
    })
}

/// Operators of the current item of a list, the most of any item, set operations, and the deepest bracket.
#[derive(Clone, Copy, Default)]
struct Bracket {
    item: usize,
    longest: usize,
    sets: usize,
    below: usize,
    /// Whether the word CASE has opened it.
    is_case: bool,
}

impl Bracket {
    fn depth(self) -> usize {
        self.longest + self.sets + self.below
    }

    /// Returns the bracket around this one after this one has ended.
    fn close(self, outer: &mut Vec<Self>) -> Self {
        let around = outer.pop().unwrap_or_default();
        let item = around.item + 1;
        let (longest, below) = (around.longest.max(item), around.below.max(self.depth()));
        Self { item, longest, below, ..around }
    }

    /// Ends the brackets that a CASE has opened and no certain END has closed. Their words may all have been names.
    fn leave_cases(mut self, outer: &mut Vec<Self>) -> Self {
        while self.is_case {
            let around = outer.pop().unwrap_or_default();
            let (item, sets) = (around.item + self.longest + 1, around.sets + self.sets);
            let (longest, below) = (around.longest.max(item), around.below.max(self.below));
            self = Self { item, longest, sets, below, ..around };
        }
        self
    }
}

/// Returns an upper bound for the depth of sqlparser's tree. sqlparser accepts most keywords as names. So a keyword
/// ends an expression only if it follows a literal or a name, where no second name can stand.
fn tree_depth(tokens: &[TokenWithSpan]) -> Result<usize, SqlError> {
    let (mut outer, mut own, mut deepest) = (Vec::new(), Bracket::default(), 0);
    let mut follows_operand = false;
    for token in tokens {
        let is_certain = std::mem::take(&mut follows_operand) && own.is_case;
        if matches!(token.token, Token::Comma | Token::SemiColon) {
            own = own.leave_cases(&mut outer);
            deepest = deepest.max(own.depth());
        }
        match &token.token {
            Token::LParen | Token::LBracket | Token::LBrace => outer.push(std::mem::take(&mut own)),
            Token::RParen | Token::RBracket | Token::RBrace => {
                own = own.leave_cases(&mut outer).close(&mut outer);
            }
            Token::SemiColon if outer.is_empty() => own = Bracket::default(),
            Token::Comma => own.item = 0,
            Token::Word(word) => match word.keyword {
                Keyword::UNION | Keyword::INTERSECT | Keyword::EXCEPT | Keyword::MINUS => {
                    own.sets += 1
                }
                Keyword::CASE => {
                    let case = Bracket { is_case: true, ..Bracket::default() };
                    outer.push(std::mem::replace(&mut own, case));
                }
                Keyword::WHEN | Keyword::THEN | Keyword::ELSE if is_certain => own.item = 0,
                Keyword::END if is_certain => own = own.close(&mut outer),
                Keyword::NoKeyword => follows_operand = true,
                _ => own.item += 1, // it may be an operator
            },
            Token::Number(..) | Token::SingleQuotedString(_) | Token::Placeholder(_) => {
                follows_operand = true;
            }
            _ => own.item += 1, // an operator
        }
        own.longest = own.longest.max(own.item);
        deepest = deepest.max(own.depth());
        if TREE_DEPTH_MAX < deepest {
            return Err(too_complex(u32::try_from(token.span.start.column).unwrap_or(u32::MAX)));
        }
    }
    // Brackets that are not closed.
    let own = own.leave_cases(&mut outer);
    if TREE_DEPTH_MAX < own.depth() {
        return Err(too_complex(1));
    }
    let open = own.depth() + outer.into_iter().map(Bracket::depth).sum::<usize>();
    Ok(deepest.max(open).min(TREE_DEPTH_MAX))
}

/// Returns an error if a text is too long.
pub(super) fn check_bytes(text: &str) -> Result<(), SqlError> {
    if limit::STATEMENT_BYTES_MAX < text.len() {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            format!("statement is longer than {} bytes", limit::STATEMENT_BYTES_MAX),
        ));
    }
    Ok(())
}

/// Number of operators in one bracket, or in the statement outside of all brackets.
#[derive(Clone, Copy, Default)]
struct Level {
    operators: usize,
    logical: usize,
}

/// Returns an error if the tokens nest too deeply or contain too many operators in one chain.
pub(super) fn check_depth(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    let mut stack = Vec::with_capacity(16);
    let mut level = Level::default();
    for token in tokens {
        let position = u32::try_from(token.span.start.column).unwrap_or(u32::MAX);
        match &token.token {
            Token::LParen | Token::LBracket | Token::LBrace => {
                // `a[1][2]…` is both a chain and nesting.
                level.operators += usize::from(token.token == Token::LBracket);
                stack.push(level);
                level = Level::default();
            }
            Token::RParen | Token::RBracket | Token::RBrace => {
                level = stack.pop().unwrap_or_default();
            }
            Token::Comma | Token::SemiColon => level = Level::default(),
            Token::Word(word) if word.quote_style.is_none() => match word.keyword {
                Keyword::CASE => {
                    stack.push(level);
                    level = Level::default();
                }
                Keyword::END => level = stack.pop().unwrap_or_default(),
                Keyword::AND | Keyword::OR => {
                    level.logical += 1;
                    level.operators = 0;
                }
                Keyword::WHEN | Keyword::THEN | Keyword::ELSE => level = Level::default(),
                keyword if is_chaining(keyword) || is_isnull(word) => level.operators += 1,
                _ => {}
            },
            Token::Word(_)
            | Token::Number(..)
            | Token::Placeholder(_)
            | Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::DollarQuotedString(_)
            | Token::Period => {}
            _ => level.operators += 1,
        }
        if limit::NESTING_MAX < stack.len()
            || OPERATOR_DEPTH_MAX < level.operators
            || limit::OPERATOR_CHAIN_MAX < level.logical
        {
            return Err(too_complex(position));
        }
    }
    Ok(())
}

/// Whether a keyword adds a level to the tree, as an operator does.
fn is_chaining(keyword: Keyword) -> bool {
    matches!(
        keyword,
        Keyword::NOT
            | Keyword::LIKE
            | Keyword::ILIKE
            | Keyword::SIMILAR
            | Keyword::IS
            | Keyword::NOTNULL
            | Keyword::IN
            | Keyword::BETWEEN
            | Keyword::COLLATE
            | Keyword::AT
            | Keyword::OPERATOR
            | Keyword::UNION
            | Keyword::INTERSECT
            | Keyword::EXCEPT
            | Keyword::JOIN
    )
}
