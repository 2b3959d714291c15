//! Our dialect for sqlparser.
//!
//! sqlparser's tokenizer reads the text, its `Parser` holds the tokens, and `Parser::parse_subexpr` groups operators and
//! operands. It calls the hooks of [`Postgres`] for the precedence of the next token, for an operand, and for an operator.
//! The hooks build [`crate::ast`]. sqlparser's tree cannot contain ours, so the dialect holds the expression between two
//! hooks, and sqlparser gets a constant in its place.
//!
//! # Where sqlparser 0.63 differs from PostgreSQL 15
//!
//! | text | sqlparser with `PostgreSqlDialect` | PostgreSQL's rule is in |
//! |---|---|---|
//! | `a>=-1`, `a *< b` | other ends of operators | `lexer.rs` |
//! | `1..10` | the numbers `1.` and `.10` | `lexer.rs` |
//! | `(a)._b` | an error | `lexer.rs` |
//! | `U&"a"`, `12ab` | several tokens | `lexer.rs` |
//! | `E'\xc3\xa4'`, `UESCAPE`, a string that continues on the next line | an error, or other tokens | `lexer.rs` |
//! | `#--comment` | other tokens | no file: 0A000 |
//! | `top`, `minus`, `a XOR b` | keywords of other databases | `shardforge_base::keyword` |
//! | `SELECT WHERE a`, `SELECT a ISNULL`, `FROM ONLY t` | reserved words are names | `shardforge_base::keyword` |
//! | `-2 ^ 2`, `@ a + b`, `a = b ~ c`, `NOT EXISTS (…) IS NULL` | other precedences | `precedence.rs` |
//! | `a < b < c` | no error | `precedence.rs` |
//! | `a + b`, `a::text`, `a IN (…)` | the tree has no position of the operator | `grammar/expr/operator.rs` |
//! | `a::text COLLATE "C"`, `LIKE ALL (…)`, `a @> ANY (…)` | an error | `grammar/expr/operator.rs` |
//! | `inet '::1'`, `(a).*`, `((SELECT 1) UNION SELECT 2)` | an error | `grammar/expr/operand.rs` |
//! | `interval + 1`, `date "a"`, `INTERVAL '1' days` | other literals | `grammar/expr/literal.rs` |
//! | `TRIM(LEADING a, b)` | trims both ends | `grammar/expr/call.rs` |
//! | `EXCLUDE TIES` | not in the tree | `grammar/expr/window.rs` |
//! | `RANGE '1' PRECEDING` | an interval | `grammar/expr/window.rs` |
//! | `FOR NO KEY UPDATE`, `FOR KEY SHARE`, `OF a, b` | not in the tree | `grammar/query/clauses.rs` |
//! | `TABLE t` | the tree has no positions | `grammar/query/select.rs` |
//! | `ROWS FROM (…)`, `f() AS (a int)` | not in the tree | `grammar/query/from.rs` |
//! | `OVERRIDING`, `ON CONFLICT (lower(a)) WHERE b` | not in the tree | `grammar/dml.rs` |
//! | `SET a[1] = 2` | not in the tree | `grammar/assignment.rs` |

use std::any::TypeId;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use shardforge_base::error::SqlError;
use sqlparser::ast as sp;
use sqlparser::dialect::{Dialect, PostgreSqlDialect};
use sqlparser::parser::{Parser, ParserError};

use crate::ast::Expr;
use crate::cursor::{Cursor, Visible};
use crate::depth::Depth;
use crate::error::too_complex;
use crate::grammar::expr;
use crate::lexer::Scan;
use crate::precedence::Precedence;

/// The dialect, with the state of the text that is being parsed. The hooks get no other state than this and the `Parser`.
#[derive(Debug, Default)]
pub(crate) struct Postgres {
    pub(crate) scan: Scan,
    pub(crate) visible: Cell<Visible>,
    pub(crate) depth: Cell<Depth>,
    /// Whether the innermost expression is that of [`Cursor::restricted_expr`].
    is_restricted: Cell<bool>,
    /// The result of the last hook.
    held: RefCell<Option<Result<Expr, SqlError>>>,
    /// The level of the operator that sqlparser has last asked for.
    next_level: Cell<Precedence>,
    /// The first token of the innermost expression or operand.
    start: Cell<usize>,
    /// If it is set, the parser adds the tokens of each operation under the token of its operator.
    pub(crate) operations: OnceCell<RefCell<BTreeMap<usize, Range<usize>>>>,
}

impl Postgres {
    pub(crate) fn new(scan: Scan) -> Self {
        Self { scan, ..Self::default() }
    }

    /// Returns the level of the next token as an operator after an operand.
    pub(crate) fn level(&self, parser: &Parser<'_>) -> Precedence {
        Precedence::of_infix(self, parser, self.is_restricted.get())
    }

    fn hold(&self, result: Result<Expr, SqlError>) -> Result<sp::Expr, ParserError> {
        let outcome = match result {
            Ok(_) => Ok(sp::Expr::value(sp::Value::Null)),
            Err(_) => Err(ParserError::ParserError(String::new())),
        };
        self.held.replace(Some(result));
        outcome
    }
}

impl Dialect for Postgres {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        self.next_level.set(self.level(parser));
        Some(Ok(self.next_level.get() as u8))
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Result<sp::Expr, ParserError>> {
        let mut cursor = Cursor::new(self, parser);
        let operand = expr::prefix(&mut cursor);
        // sqlparser would read these tokens as a part of the operand. None of them is valid here.
        let is_continued = matches!(self.scan.raw(cursor.index()), "." | "[")
            || cursor.peek_is_open() && self.scan.raw(cursor.index() + 1) == "+";
        Some(self.hold(if is_continued && operand.is_ok() {
            Err(cursor.unexpected())
        } else {
            operand
        }))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser<'_>,
        _: &sp::Expr,
        _: u8,
    ) -> Option<Result<sp::Expr, ParserError>> {
        let mut cursor = Cursor::new(self, parser);
        let left = self.held.take()?;
        Some(self.hold(left.and_then(|left| expr::infix(&mut cursor, left, self.next_level.get()))))
    }

    fn is_identifier_start(&self, letter: char) -> bool {
        PostgreSqlDialect {}.is_identifier_start(letter)
    }

    fn is_identifier_part(&self, letter: char) -> bool {
        PostgreSqlDialect {}.is_identifier_part(letter)
    }

    fn is_delimited_identifier_start(&self, letter: char) -> bool {
        letter == '"'
    }

    fn supports_nested_comments(&self) -> bool {
        true
    }

    fn supports_numeric_literal_underscores(&self) -> bool {
        true
    }

    fn supports_string_escape_constant(&self) -> bool {
        true
    }
}

impl Cursor<'_, '_> {
    /// Reads an expression, up to the first token that cannot belong to it.
    pub(crate) fn expr(&mut self) -> Result<Expr, SqlError> {
        self.whole_expr(false)
    }

    /// Reads an expression that AND, IN, NOT or COLLATE may follow: PostgreSQL's `b_expr`. Outside of parentheses, its only
    /// operator of words is IS DISTINCT FROM.
    pub(crate) fn restricted_expr(&mut self) -> Result<Expr, SqlError> {
        self.whole_expr(true)
    }

    /// Whether the innermost expression is that of [`Self::restricted_expr`].
    pub(crate) fn is_restricted(&self) -> bool {
        self.dialect.is_restricted.get()
    }

    /// Records that the operation with the symbol at a token ends here.
    pub(crate) fn note_operation(&self, symbol: usize) {
        if let Some(all) = self.dialect.operations.get() {
            all.borrow_mut().insert(symbol, self.dialect.start.get()..self.index());
        }
    }

    fn whole_expr(&mut self, is_restricted: bool) -> Result<Expr, SqlError> {
        let outer = self.dialect.is_restricted.replace(is_restricted);
        let expr = self.expr_above(Precedence::End);
        self.dialect.is_restricted.set(outer);
        expr
    }

    /// Reads an operand, with the operators after it that have a higher level.
    pub(crate) fn expr_above(&mut self, level: Precedence) -> Result<Expr, SqlError> {
        self.subtree(|cursor| {
            let outer = cursor.dialect.start.replace(cursor.index());
            let is_parsed = cursor.parser.parse_subexpr(level as u8).is_ok();
            cursor.dialect.start.set(outer);
            // sqlparser has one error of its own here: its limit of recursion.
            let held = cursor.dialect.held.take().filter(|held| is_parsed || held.is_err());
            held.unwrap_or_else(|| Err(too_complex(cursor.position())))
        })
    }
}
