//! Locking clauses that sqlparser does not support: `FOR NO KEY UPDATE`, `FOR KEY SHARE`, and `OF` with several tables.
//!
//! They are written as `FOR UPDATE OF` or `FOR SHARE OF` and one name. Its first part is [`KEY`] or [`PLAIN`], and the
//! others are the tables.

use sqlparser::ast as sp;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};

use super::lower::Lower;
use super::only::keyword;
use crate::ast::{LockStrength, LockWait, LockingClause};
use shardforge_base::error::SqlError;

/// Marks `FOR NO KEY UPDATE` and `FOR KEY SHARE`. No name in a statement contains a zero byte.
const KEY: &str = "\0key";
/// Marks the other clauses.
const PLAIN: &str = "\0";

/// Rewrites the locking clause at the beginning of these tokens. Returns the tokens for sqlparser and the number of
/// tokens that they replace. Returns `None` if there is no such clause or if sqlparser supports it.
pub(super) fn rewritten(tokens: &[TokenWithSpan]) -> Option<(Vec<TokenWithSpan>, usize)> {
    let word = |at: usize| tokens.get(at).and_then(keyword);
    let start = match (word(0)?, word(1)?, word(2)) {
        (Keyword::FOR, Keyword::NO, Some(Keyword::KEY)) if word(3) == Some(Keyword::UPDATE) => 3,
        (Keyword::FOR, Keyword::KEY, Some(Keyword::SHARE)) => 2,
        (Keyword::FOR, Keyword::UPDATE | Keyword::SHARE, _) => 1,
        _ => return None, // another clause
    };
    let mut tables = Vec::new();
    let mut end = start + 1;
    if word(end) == Some(Keyword::OF) {
        loop {
            let name = tokens.get(end + 1).filter(|t| matches!(t.token, Token::Word(_)))?;
            tables.push(name);
            end += 2;
            if tokens.get(end).is_none_or(|token| token.token != Token::Comma) {
                break;
            }
        }
    }
    if start == 1 && tables.len() < 2 {
        return None;
    }
    let new = |token: Token| TokenWithSpan::new(token, tokens[start].span);
    let mark = if start == 1 { PLAIN } else { KEY };
    let mark = Word { value: mark.to_owned(), quote_style: Some('"'), keyword: Keyword::NoKeyword };
    let mut out = vec![tokens[0].clone(), tokens[start].clone()];
    out.extend([new(Token::make_keyword("OF")), new(Token::Word(mark))]);
    for table in tables {
        out.extend([new(Token::Period), table.clone()]);
    }
    Some((out, end))
}

impl Lower<'_> {
    /// Converts a locking clause.
    pub(super) fn locking(self, lock: sp::LockClause) -> Result<LockingClause, SqlError> {
        let sp::LockClause { lock_type, of, nonblock } = lock;
        let mut strength = match lock_type {
            sp::LockType::Share => LockStrength::Share,
            sp::LockType::Update => LockStrength::Update,
        };
        let mut tables = Vec::new();
        if let Some(sp::ObjectName(parts)) = of {
            let mark = match parts.first() {
                Some(sp::ObjectNamePart::Identifier(first)) => first.value.as_str(),
                _ => "",
            };
            if mark == KEY {
                strength = match strength {
                    LockStrength::Share => LockStrength::KeyShare,
                    _ => LockStrength::NoKeyUpdate, // of `FOR UPDATE`
                };
            }
            if mark == KEY || mark == PLAIN {
                for part in parts.into_iter().skip(1) {
                    tables.push(self.single_name(&sp::ObjectName(vec![part]))?);
                }
            } else {
                tables.push(self.single_name(&sp::ObjectName(parts))?);
            }
        }
        let wait = match nonblock {
            None => LockWait::Wait,
            Some(sp::NonBlock::Nowait) => LockWait::NoWait,
            Some(sp::NonBlock::SkipLocked) => LockWait::SkipLocked,
        };
        Ok(LockingClause { strength, of: tables, wait })
    }
}
