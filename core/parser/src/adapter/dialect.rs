//! sqlparser's dialect for PostgreSQL, with PostgreSQL's precedence of operators.
//!
//! The stock dialect differs in these places:
//!
//! | text | stock dialect | here |
//! |---|---|---|
//! | `-2 ^ 2` | `-(2 ^ 2)` | `(-2) ^ 2` |
//! | `@ a + b` | `(@ a) + b` | `@ (a + b)` |
//! | `a = b ~ c` | `(a = b) ~ c` | `a = (b ~ c)` |
//! | `a OPERATOR(+) b # c` | `a + (b # c)` | `(a + b) # c` |
//! | `NOT EXISTS (…) IS NULL` | `(NOT EXISTS (…)) IS NULL` | `NOT (EXISTS (…) IS NULL)` |
//! | `TRIM(LEADING a, b)` | trims both ends | trims the start |
//! | `interval + 1`, `date "name"` | a literal | a column |
//! | `INTERVAL '1' days` | one day | one second, with the name `days` |
//! | `INTERVAL(0) '1.5'` | has no precision | is rounded |
//! | `SELECT WHERE a` | a column `where` | no columns |
//! | `a::text COLLATE "C"` | an error | `(a::text) COLLATE "C"` |
//! | `ROLLUP ((SELECT a))` | an error | a subquery |
//! | `a NOT NULL`, `a XOR b`, `a REGEXP b` | operators | no operators |
//!
//! # Source
//!
//! PostgreSQL 15, "Operator Precedence"; sqlparser 0.63.

use std::any::TypeId;

use sqlparser::ast::{Expr, TrimWhereField, TypedString, UnaryOperator};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::Token;

use super::only::keyword;

const STOCK: PostgreSqlDialect = PostgreSqlDialect {};

/// The only item of a select list without items. No text has this tree.
pub(super) const NO_ITEMS: Expr = Expr::Tuple(Vec::new());

/// The dialect in which all queries and expressions are parsed.
#[derive(Debug)]
pub(super) struct Grammar;

/// Defines switches that have the value of the stock dialect.
macro_rules! stock {
    ($($name:ident)*) => {
        $(fn $name(&self) -> bool {
            STOCK.$name()
        })*
    };
}

impl Dialect for Grammar {
    fn dialect(&self) -> TypeId {
        STOCK.dialect()
    }

    fn is_identifier_start(&self, letter: char) -> bool {
        STOCK.is_identifier_start(letter)
    }

    fn is_identifier_part(&self, letter: char) -> bool {
        STOCK.is_identifier_part(letter)
    }

    fn is_reserved_for_identifier(&self, word: Keyword) -> bool {
        // Otherwise an error before its END makes CASE the name of a column.
        word == Keyword::CASE || STOCK.is_reserved_for_identifier(word)
    }

    fn is_table_alias(&self, word: &Keyword, parser: &mut Parser<'_>) -> bool {
        STOCK.is_table_alias(word, parser)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        STOCK.prec_value(precedence)
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        infix_precedence(parser).map(Ok).or_else(|| STOCK.get_next_precedence(parser))
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
        let [first, second] = parser.peek_tokens_ref();
        if let Some((op, precedence)) = prefix_operator(&first.token) {
            parser.advance_token();
            let operand = parser.parse_subexpr(precedence);
            return Some(operand.map(|operand| Expr::UnaryOp { op, expr: Box::new(operand) }));
        }
        let is_end = matches!(first.token, Token::RParen | Token::SemiColon | Token::EOF);
        if (is_end || keyword(first).is_some_and(ends_select_list))
            && keyword(parser.get_current_token()) == Some(Keyword::SELECT)
        {
            return Some(Ok(NO_ITEMS));
        }
        let word = keyword(first)?;
        let is_column = match (word, &second.token) {
            (Keyword::SELECT | Keyword::WITH, _) if begins_a_set_of_keys(parser) => {
                return Some(parser.parse_query().map(Expr::Subquery));
            }
            (Keyword::TRIM, Token::LParen) => return Some(trim(parser)),
            (Keyword::INTERVAL, next) if begins_an_interval(next) => return interval(parser),
            (Keyword::INTERVAL, _) => true,
            (
                Keyword::DATE | Keyword::TIME | Keyword::TIMESTAMP | Keyword::TEXT,
                Token::Word(next),
            ) => next.quote_style.is_some(),
            _ => false, // the stock dialect is right
        };
        is_column.then(|| parser.parse_identifier().map(Expr::Identifier))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        operand: &Expr,
        _: u8,
    ) -> Option<Result<Expr, ParserError>> {
        parser.parse_keyword(Keyword::COLLATE).then(|| {
            let collation = parser.parse_object_name(false)?;
            Ok(Expr::Collate { expr: Box::new(operand.clone()), collation })
        })
    }

    stock! {
        allow_extract_custom allow_extract_single_quotes supports_aliased_function_args
        supports_array_typedef_with_brackets supports_bitwise_shift_operators
        supports_empty_projections supports_factorial_operator supports_filter_during_aggregation
        supports_geometric_types supports_group_by_expr supports_insert_table_alias
        supports_interval_options supports_left_associative_joins_without_parens
        supports_named_fn_args_with_colon_operator supports_named_fn_args_with_expr_name
        supports_notnull_operator supports_order_by_using_operator
        supports_select_wildcard_with_alias supports_xml_expressions
    }
}

/// Whether the last token is a bracket that begins an item of a list. In GROUP BY sqlparser takes it for a set of keys.
fn begins_a_set_of_keys(parser: &Parser<'_>) -> bool {
    let earlier = (0..=parser.get_current_index()).rev().map(|at| &parser.token_at(at).token);
    let mut earlier = earlier.filter(|token| !matches!(token, Token::Whitespace(_)));
    matches!(
        (earlier.next(), earlier.next()),
        (Some(Token::LParen), Some(Token::LParen | Token::Comma))
    )
}

/// Returns a prefix operator, and the precedence that an operator in its operand must exceed.
fn prefix_operator(token: &Token) -> Option<(UnaryOperator, u8)> {
    let (sign, other) = (STOCK.prec_value(Precedence::AtTz), STOCK.prec_value(Precedence::PgOther));
    Some(match token {
        Token::Minus => (UnaryOperator::Minus, sign),
        Token::Plus => (UnaryOperator::Plus, sign),
        Token::AtSign => (UnaryOperator::PGAbs, other),
        Token::Tilde => (UnaryOperator::BitwiseNot, other),
        Token::PGSquareRoot => (UnaryOperator::PGSquareRoot, other),
        Token::PGCubeRoot => (UnaryOperator::PGCubeRoot, other),
        Token::DoubleExclamationMark => (UnaryOperator::PGPrefixFactorial, other),
        Token::Word(word) if word.keyword == Keyword::NOT => {
            (UnaryOperator::Not, STOCK.prec_value(Precedence::UnaryNot))
        }
        _ => return None, // no prefix operator of a supported type
    })
}

/// Returns the precedence of the next token as an infix operator, or `None` if the stock dialect has the right one.
fn infix_precedence(parser: &Parser<'_>) -> Option<u8> {
    use Keyword::{ALL, ANY, DIV, GLOB, MATCH, MEMBER, NOT, OPERATOR, REGEXP, RLIKE, SOME, XOR};
    let [first, second] = parser.peek_tokens_ref();
    let other = STOCK.prec_value(Precedence::PgOther);
    match &first.token {
        Token::Tilde
        | Token::TildeAsterisk
        | Token::ExclamationMarkTilde
        | Token::ExclamationMarkTildeAsterisk
        | Token::DoubleTilde
        | Token::DoubleTildeAsterisk
        | Token::ExclamationMarkDoubleTilde
        | Token::ExclamationMarkDoubleTildeAsterisk => {
            // sqlparser also applies this precedence between the parentheses of ANY, where `||` must be possible.
            Some(other - u8::from(matches!(keyword(second), Some(ANY | ALL | SOME))))
        }
        Token::Word(word) => match (word.keyword, keyword(second)) {
            (OPERATOR, _) if second.token == Token::LParen => Some(other),
            (OPERATOR | XOR | DIV | REGEXP | RLIKE | MATCH | GLOB | MEMBER, _)
            | (NOT, Some(Keyword::NULL | REGEXP | RLIKE | MATCH | GLOB | MEMBER)) => {
                Some(STOCK.prec_unknown())
            }
            _ => None, // the stock dialect is right
        },
        _ => None, // the stock dialect is right
    }
}

/// Whether a token after the word INTERVAL makes it the name of a type.
fn begins_an_interval(token: &Token) -> bool {
    matches!(
        token,
        Token::SingleQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::UnicodeStringLiteral(_)
            | Token::DollarQuotedString(_)
            | Token::Placeholder(_)
            | Token::LParen
    )
}

/// Whether a word after SELECT begins another clause. The stock dialect finds FROM.
fn ends_select_list(word: Keyword) -> bool {
    use Keyword::{EXCEPT, GROUP, HAVING, INTERSECT, UNION, WHERE};
    matches!(word, WHERE | GROUP | HAVING | UNION | INTERSECT | EXCEPT)
}

/// Parses `INTERVAL [(precision)] 'text'`. Returns `None` if one of PostgreSQL's fields follows.
fn interval(parser: &mut Parser<'_>) -> Option<Result<Expr, ParserError>> {
    use Keyword::{DAY, HOUR, MINUTE, MONTH, SECOND, YEAR};
    let [_, _, third] = parser.peek_tokens_ref();
    if matches!(keyword(third), Some(YEAR | MONTH | DAY | HOUR | MINUTE | SECOND)) {
        return None;
    }
    Some(parser.parse_data_type().and_then(|data_type| {
        let value = parser.parse_value()?;
        Ok(Expr::TypedString(TypedString { data_type, value, uses_odbc_syntax: false }))
    }))
}

/// Parses `TRIM([BOTH | LEADING | TRAILING] [[characters] FROM] string [, characters])`.
fn trim(parser: &mut Parser<'_>) -> Result<Expr, ParserError> {
    parser.expect_keyword_is(Keyword::TRIM)?;
    parser.expect_token(&Token::LParen)?;
    let ends = [Keyword::BOTH, Keyword::LEADING, Keyword::TRAILING];
    let trim_where = parser.parse_one_of_keywords(&ends).map(|end| match end {
        Keyword::LEADING => TrimWhereField::Leading,
        Keyword::TRAILING => TrimWhereField::Trailing,
        _ => TrimWhereField::Both, // the third of `ends`
    });
    let has_from = parser.parse_keyword(Keyword::FROM);
    let (mut expr, mut trim_what) = (Box::new(parser.parse_expr()?), None);
    if !has_from && parser.parse_keyword(Keyword::FROM) {
        trim_what = Some(std::mem::replace(&mut expr, Box::new(parser.parse_expr()?)));
    }
    let has_list = parser.consume_token(&Token::Comma);
    let trim_characters =
        has_list.then(|| parser.parse_comma_separated(Parser::parse_expr)).transpose()?;
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim { expr, trim_where, trim_what, trim_characters })
}
