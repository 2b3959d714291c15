//! Converts ON CONFLICT and the assignments of SET.

use sqlparser::ast as sp;
use sqlparser::tokenizer::Token;

use super::lower::Lower;
use crate::ast::{
    Assignment, ConflictTarget, ConflictUpdate, Expr, ExprKind, Name, OnConflict, Query,
    SelectItem, SetBody, TableAlias, TableRef,
};
use crate::cursor::Cursor;
use crate::error::unsupported;
use shardforge_base::error::{SqlError, sqlstate};

/// The alias of a subquery that computes several columns. Quoted names may be the same, but the subquery is the
/// only table of its FROM.
const ROW_ALIAS: &str = "row";

impl Lower<'_> {
    /// Converts the clause after the rows of an INSERT that begins at `position`.
    pub(super) fn on_conflict(
        self,
        on: Option<sp::OnInsert>,
        position: u32,
    ) -> Result<Option<OnConflict>, SqlError> {
        let clause = match on {
            None => return Ok(None),
            Some(sp::OnInsert::OnConflict(clause)) => clause,
            Some(_) => return Err(unsupported("ON DUPLICATE KEY", position)),
        };
        let sp::OnConflict { conflict_target, action } = clause;
        let position = self.conflict_position(position);
        let target = match conflict_target {
            None | Some(sp::ConflictTarget::Columns(_)) => self.conflict_keys(position)?,
            Some(sp::ConflictTarget::OnConstraint(name)) => {
                ConflictTarget::Constraint(self.single_name(&name)?)
            }
        };
        let update = match action {
            sp::OnConflictAction::DoNothing => None,
            sp::OnConflictAction::DoUpdate(sp::DoUpdate { assignments, selection }) => {
                Some(ConflictUpdate {
                    assignments: self.assignments(assignments, position)?,
                    filter: selection.map(|filter| self.expr(filter)).transpose()?,
                })
            }
        };

        Ok(Some(OnConflict { target, update, position }))
    }

    /// Returns the position of `ON CONFLICT` in a statement that begins at `position`.
    fn conflict_position(self, position: u32) -> u32 {
        let is = |at: usize, word: &str| self.scan.raw(at).eq_ignore_ascii_case(word);
        let first = self.scan.index_at(position).unwrap_or(0);
        let found = (first..self.scan.tokens.len().saturating_sub(1))
            .find(|at| is(*at, "on") && is(at + 1, "conflict"));
        found.map_or(0, |at| self.scan.position(at))
    }

    /// Parses the keys and the predicate after ON CONFLICT. `rewrite` has removed them for sqlparser.
    fn conflict_keys(self, position: u32) -> Result<ConflictTarget, SqlError> {
        let start = self.scan.index_at(position).map_or(0, |at| at + 2);
        let count = super::rewrite::conflict_keys(&self.scan.tokens, start).unwrap_or(0);
        let mut cursor = Cursor::new(self.scan, start..start + count);
        if cursor.at_end() {
            return Ok(ConflictTarget::Any);
        }
        let keys = cursor.parens(crate::grammar::ddl::index_element)?;
        let predicate = cursor.eat("where").then(|| cursor.expr()).transpose()?;
        cursor.expect_end()?;
        Ok(ConflictTarget::Keys(
            keys.into_iter().map(|key| key.value.expr).collect(),
            predicate.map(Box::new),
        ))
    }

    /// Converts the assignments of a statement that begins at `position`. `(a, b) = (1, 2)` becomes two of them.
    pub(super) fn assignments(
        self,
        assignments: Vec<sp::Assignment>,
        position: u32,
    ) -> Result<Vec<Assignment>, SqlError> {
        let mut out = Vec::with_capacity(assignments.len());
        for sp::Assignment { target, value } in assignments {
            let value = self.expr(value)?;
            match target {
                sp::AssignmentTarget::ColumnName(name) => {
                    let column = self.single_name(&name)?;
                    let value = self.with_subscripts(&column, value, &mut out)?;
                    out.push(Assignment { column, value });
                }
                sp::AssignmentTarget::Tuple(names) => {
                    let columns = names.iter().map(|name| self.single_name(name));
                    let columns = columns.collect::<Result<Vec<_>, _>>()?;
                    out.extend(several(columns, value, position)?);
                }
            }
        }
        Ok(out)
    }
}

/// Returns the assignments of `(columns) = value`.
fn several(columns: Vec<Name>, value: Expr, position: u32) -> Result<Vec<Assignment>, SqlError> {
    let wrong_count = || {
        let message = "number of columns does not match number of values";
        SqlError::new(sqlstate::SYNTAX_ERROR, message).at(value.position)
    };
    match &value.kind {
        ExprKind::Row(items) if items.len() == columns.len() => {
            let pairs = columns.into_iter().zip(items.iter().cloned());
            Ok(pairs.map(|(column, value)| Assignment { column, value }).collect())
        }
        ExprKind::Row(_) => Err(wrong_count()),
        ExprKind::ScalarQuery(query) => {
            if width(query).is_some_and(|width| width != columns.len()) {
                return Err(wrong_count());
            }
            // The binder recognizes the copies of the subquery, so that it runs once.
            let (row, position) =
                (ExprKind::ScalarQuery(Box::new(row_of(query, columns.len()))), value.position);
            let value = |at: usize| {
                let operand = Box::new(Expr { kind: row.clone(), position });
                let field = Name::new(&format!("f{}", at + 1), true, position);
                Expr { kind: ExprKind::Field { operand, field }, position }
            };
            let pairs = columns.iter().enumerate();
            Ok(pairs
                .map(|(at, column)| Assignment { column: column.clone(), value: value(at) })
                .collect())
        }
        _ => {
            let message =
                "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
            let state = sqlstate::FEATURE_NOT_SUPPORTED;
            let at = if value.position == 0 { position } else { value.position };
            Err(SqlError::new(state, message).at(at))
        }
    }
}

/// Returns the number of columns of a query, or `None` if it has a star.
fn width(query: &Query) -> Option<usize> {
    match &query.body {
        SetBody::Select(select) => {
            let is_star = |item: &SelectItem| matches!(item, SelectItem::Star { .. });
            (!select.items.iter().any(is_star)).then_some(select.items.len())
        }
        SetBody::Values(rows) => rows.first().map(Vec::len),
        SetBody::Query(_) | SetBody::Operation(_) | SetBody::Change(_) => None,
    }
}

/// Returns the query `SELECT ROW(c1, c2, …) FROM (query) AS row(c1, c2, …)`.
fn row_of(query: &Query, width: usize) -> Query {
    let name = |text: String| Name { text, position: 0 };
    let column = |at: usize| name(format!("c{at}"));
    let alias =
        TableAlias { name: name(ROW_ALIAS.to_owned()), columns: (0..width).map(column).collect() };
    let from = TableRef::Query {
        lateral: false,
        query: Box::new(query.clone()),
        alias: Some(alias),
        position: 0,
    };
    let field = |at| Expr { kind: ExprKind::Column(vec![column(at)]), position: 0 };
    let expr = Expr { kind: ExprKind::Row((0..width).map(field).collect()), position: 0 };
    Query::selecting(SelectItem::Expr { expr, alias: None }, vec![from])
}

impl Lower<'_> {
    /// If subscripts follow the column, converts the value of the element to one of the column. This replaces an earlier assignment.
    fn with_subscripts(
        self,
        column: &Name,
        value: Expr,
        earlier: &mut Vec<Assignment>,
    ) -> Result<Expr, SqlError> {
        let start = self.scan.index_at(column.position).map_or(0, |at| at + 1);
        let Some(count) = super::rewrite::assigned_subscripts(&self.scan.tokens, start) else {
            return Ok(value);
        };
        let mut args = match earlier.iter().position(|own| own.column.text == column.text && matches!(&own.value.kind, ExprKind::Function(call) if call.name.name().text == "\0assign")).map(|at| earlier.remove(at).value.kind) { Some(ExprKind::Function(call)) => call.args, _ => Vec::new() };
        let (mut cursor, mut items) = (Cursor::new(self.scan, start..start + count), vec![value]);
        while cursor.eat_token(&Token::LBracket) {
            items.push(cursor.expr()?);
            cursor.expect_token(&Token::RBracket)?;
        }
        args.push(Expr { kind: ExprKind::Row(items), position: column.position });
        Ok(self.named_call("\0assign", column.position, "set", args))
    }
}
