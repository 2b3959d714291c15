//! The precedence of operators.
//!
//! An operator takes as its right operand all that follows, up to the next operator of the same or a lower level. In
//! `1 - 2 * 3 - 4`, the first `-` takes `2 * 3`, and the result is the left operand of the second `-`. The same holds for a
//! prefix operator: `-2 ^ 2` is `(-2) ^ 2`, and `@ a + b` is `@ (a + b)`.
//!
//! # Source
//!
//! PostgreSQL 15, manual, "Operator Precedence".

use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use crate::dialect::Postgres;

/// The levels, from the lowest to the highest.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Precedence {
    /// No operator.
    #[default]
    End,
    Or,
    And,
    Not,
    /// IS, ISNULL, NOTNULL
    Is,
    /// `<` `>` `=` `<=` `>=` `<>`
    Comparison,
    /// BETWEEN, IN, LIKE, ILIKE, SIMILAR TO
    Predicate,
    /// All symbols without a level of their own, and `OPERATOR(…)`.
    Symbol,
    /// `+` `-`
    Sum,
    /// `*` `/` `%`
    Product,
    /// `^`
    Power,
    AtTimeZone,
    Collate,
    /// `+` and `-` before an operand.
    Sign,
    /// `::`
    Cast,
}

impl Precedence {
    /// Whether `a op b op c` is valid. It then means `(a op b) op c`.
    pub(crate) fn is_associative(self) -> bool {
        !matches!(self, Self::Is | Self::Comparison | Self::Predicate)
    }

    /// Returns the level of a symbol between two operands.
    pub(crate) fn of_symbol(token: &Token) -> Self {
        match token {
            Token::Lt | Token::Gt | Token::Eq | Token::LtEq | Token::GtEq | Token::Neq => {
                Self::Comparison
            }
            Token::CustomBinaryOperator(_) | Token::DoubleEq => Self::Symbol,
            Token::Plus | Token::Minus => Self::Sum,
            Token::Mul | Token::Div | Token::Mod => Self::Product,
            Token::Caret => Self::Power,
            _ => Self::End, // no symbol of an operator
        }
    }

    /// Returns the level of the next token after an operand.
    pub(crate) fn of_infix(dialect: &Postgres, parser: &Parser<'_>, is_restricted: bool) -> Self {
        let word = |ahead| dialect.keyword(parser, ahead).map_or("", |keyword| keyword.text);
        match dialect.token(parser, 0) {
            None => return Self::End,
            Some(Token::DoubleColon) => return Self::Cast,
            Some(Token::Word(_)) => {}
            Some(symbol) => return Self::of_symbol(symbol),
        }
        let second = dialect.token(parser, 1);
        match (word(0), word(1)) {
            ("operator", _) if second == Some(&Token::LParen) => Self::Symbol,
            ("is", next) if next == "distinct" || word(2) == "distinct" => Self::Is,
            ("at", "time") if !is_restricted => Self::AtTimeZone,
            ("collate", _) if !is_restricted => Self::Collate,
            _ if is_restricted => Self::End,
            ("or", _) => Self::Or,
            ("and", _) => Self::And,
            ("is" | "isnull" | "notnull", _) => Self::Is,
            // BETWEEN is not reserved, so it can name a column of the result.
            ("between", next) if next == "from" || matches!(second, None | Some(Token::Comma)) => {
                Self::End
            }
            ("between" | "in" | "like" | "ilike", _)
            | ("similar", "to")
            | ("not", "between" | "in" | "like" | "ilike" | "similar") => Self::Predicate,
            _ => Self::End, // another word
        }
    }
}
