//! Helpers of the adapter: names, positions, and errors for unsupported clauses.

use sqlparser::ast as sp;
use sqlparser::tokenizer::{Span, Token};

use crate::ast::{Name, ObjectName};
use crate::cursor::is_reserved;
use crate::error::{error_near, unsupported};
use crate::lexer::Scan;
use shardforge_base::error::{SqlError, sqlstate};

/// Converts sqlparser's trees. Their spans are positions in the text of `scan`.
#[derive(Clone, Copy)]
pub(super) struct Lower<'a> {
    pub(super) scan: &'a Scan<'a>,
}

/// Returns 0A000 if one of the conditions is true.
macro_rules! refuse {
    ($position:expr; $($present:expr => $what:expr),* $(,)?) => {
        $(if $present {
            return Err($crate::error::unsupported($what, $position));
        })*
    };
}

pub(super) use refuse;

/// Returns the position at which a span begins, or 0 if it is empty.
pub(super) fn start(span: Span) -> u32 {
    u32::try_from(span.start.column).unwrap_or(0)
}

/// Returns the position at which a span ends, or 0 if it is empty.
pub(super) fn end(span: Span) -> u32 {
    u32::try_from(span.end.column).unwrap_or(0)
}

/// Returns the error "improper qualified name (too many dotted names)".
pub(crate) fn too_many_dots(parts: &[Name]) -> SqlError {
    let text: Vec<&str> = parts.iter().map(|part| part.text.as_str()).collect();
    let message = format!("improper qualified name (too many dotted names): {}", text.join("."));
    SqlError::new(sqlstate::SYNTAX_ERROR, message).at(parts.first().map_or(0, |p| p.position))
}

impl Lower<'_> {
    /// Converts an identifier. Reserved words are allowed.
    pub(super) fn name(self, ident: &sp::Ident) -> Result<Name, SqlError> {
        let sp::Ident { value, quote_style, span } = ident;
        let position = start(*span);
        match quote_style {
            // sqlparser composed this name from several tokens, as in Snowflake's `FROM @stage`.
            None if position == 0 => {
                let sign = self.scan.tokens.iter().position(|token| token.token == Token::AtSign);
                let position = sign.map_or(0, |index| self.scan.position(index));
                Err(error_near(&self.raw_at(position, value), position))
            }
            None => Ok(Name::new(value, false, position)),
            Some('"') if !value.is_empty() => Ok(Name::new(value, true, position)),
            // sqlparser accepts strings as names where PostgreSQL does not.
            Some(_) => {
                let string = Token::SingleQuotedString(value.clone());
                let index = self.scan.tokens.iter().position(|token| token.token == string);
                let position = index.map_or(position, |index| self.scan.position(index));
                Err(error_near(&self.raw_at(position, value), position))
            }
        }
    }

    /// Converts an identifier. A reserved word is a syntax error.
    pub(super) fn plain_name(self, ident: &sp::Ident) -> Result<Name, SqlError> {
        let name = self.name(ident)?;
        if ident.quote_style.is_none() && is_reserved(&name.text) {
            return Err(error_near(&self.raw_at(name.position, &ident.value), name.position));
        }
        Ok(name)
    }

    /// Converts a list of identifiers.
    pub(super) fn names(self, idents: &[sp::Ident]) -> Result<Vec<Name>, SqlError> {
        idents.iter().map(|ident| self.name(ident)).collect()
    }

    /// Converts `a`, `a.b` or `a.b.c`.
    pub(super) fn object_name(self, name: &sp::ObjectName) -> Result<ObjectName, SqlError> {
        let mut parts = Vec::with_capacity(name.0.len());
        for part in &name.0 {
            match part {
                sp::ObjectNamePart::Identifier(ident) => parts.push(self.name(ident)?),
                sp::ObjectNamePart::Function(_) => {
                    return Err(unsupported("a name that is a function call", 0));
                }
            }
        }
        if 3 < parts.len() {
            return Err(too_many_dots(&parts));
        }
        Ok(ObjectName { parts })
    }

    /// Converts a name that must have only one part.
    pub(super) fn single_name(self, name: &sp::ObjectName) -> Result<Name, SqlError> {
        let mut name = self.object_name(name)?;
        match (name.parts.len(), name.parts.pop()) {
            (1, Some(part)) => Ok(part),
            _ => Err(unsupported("a qualified name here", name.position())),
        }
    }

    /// Returns the text of the token at `position`, or `fallback` if there is none.
    pub(super) fn raw_at(self, position: u32, fallback: &str) -> String {
        match self.scan.index_at(position) {
            Some(index) => self.scan.raw(index).to_owned(),
            None => fallback.to_owned(),
        }
    }

    /// Returns the position of the last token `text` before `position`, or `position` if there is none. Words
    /// are compared without regard to case.
    pub(super) fn find_before(self, position: u32, text: &str) -> u32 {
        let Some(index) = self.scan.index_at(position) else { return position };
        (0..index)
            .rev()
            .take(SEARCH_TOKENS_MAX)
            .find(|at| self.scan.raw(*at).eq_ignore_ascii_case(text))
            .map_or(position, |at| self.scan.position(at))
    }

    /// Returns the position of the first token `text` at or after `position`, or `position` if there is none.
    pub(super) fn find_after(self, position: u32, text: &str) -> u32 {
        let tokens = &self.scan.tokens;
        let from = tokens.partition_point(|t| t.span.start.column < u64::from(position));
        (from..tokens.len())
            .take(SEARCH_TOKENS_MAX)
            .find(|at| self.scan.raw(*at) == text)
            .map_or(position, |at| self.scan.position(at))
    }
}

/// Maximum number of tokens to search for an operator. The brackets and words of one operand can be in
/// between.
const SEARCH_TOKENS_MAX: usize = 64;
