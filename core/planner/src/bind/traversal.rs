//! Binds SEARCH and CYCLE, which append columns to the rows of a recursive query.
//!
//! The second term also returns the appended columns of the row that it has read. The new values are computed from them.
//!
//! # Source
//!
//! PostgreSQL 15, "Search Order" and "Cycle Detection" in "WITH Queries".

use std::sync::Arc;

use super::binder::{Binder, BoundQuery, Typed};
use super::collated::KeyUse;
use super::collation::{of_fields, outside};
use super::row::parts;
use super::target::filtered;
use crate::plan::{Field, LogicalPlan};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, Cte, Name, SelectItem, SetBody, TableRef};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;
use shardforge_value::types::record::RowType;

/// Returns the columns that the clauses append: the name, its kind in messages, and the position of its clause.
pub(super) fn appended(cte: &Cte) -> Vec<(&Name, &'static str, u32)> {
    let search =
        cte.search.iter().map(|search| (&search.sequence, "search sequence", search.word.position));
    let cycle = cte.cycle.iter().flat_map(|cycle| {
        [
            (&cycle.mark, "cycle mark", cycle.word.position),
            (&cycle.path, "cycle path", cycle.word.position),
        ]
    });
    search.chain(cycle).collect()
}

/// Returns the second term with the appended columns at the end of its select list.
pub(super) fn passing_on(cte: &Cte, term: &SetBody) -> Result<SetBody, SqlError> {
    let mut term = term.clone();
    let mut body = &mut term;
    while let SetBody::Query(query) = body {
        body = &mut query.body;
    }
    let SetBody::Select(select) = body else { return Err(no_select("right")) };

    // Find the name under which FROM refers to the recursive query.
    let mut open = Vec::from_iter(&select.from);
    let table = loop {
        match open.pop() {
            Some(TableRef::Table { name, alias, .. })
                if name.parts.len() == 1 && *name.name() == cte.name =>
            {
                break alias.as_ref().map_or(&cte.name, |alias| &alias.name).clone();
            }
            Some(TableRef::Join(join)) => open.extend([&join.left, &join.right]),
            Some(_) => {}
            None => {
                let message = format!(
                    "with a SEARCH or CYCLE clause, the recursive reference to WITH query \"{}\" must be at the top level of its right-hand SELECT",
                    cte.name
                );
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
        }
    };

    // Select the appended columns of that reference.
    for (name, ..) in appended(cte) {
        select.items.push(SelectItem::Expr {
            expr: ast::Expr::column(vec![table.clone(), name.clone()]),
            alias: None,
        });
    }
    Ok(term)
}

/// Returns the error for a term that is a set operation.
pub(super) fn no_select(side: &str) -> SqlError {
    let message =
        format!("with a SEARCH or CYCLE clause, the {side} side of the UNION must be a SELECT");
    SqlError::new(sqlstate::SYNTAX_ERROR, message)
}

impl Binder<'_> {
    /// Computes the appended columns of a term. Its first `width` columns are those of the query. Only the second term has more.
    pub(super) fn traversed(
        &mut self,
        cte: &Cte,
        term: BoundQuery,
        width: usize,
    ) -> Result<BoundQuery, SqlError> {
        let BoundQuery { mut plan, mut fields } = term;
        // The appended columns of the row that the second term has read: sequence, mark, path. The first term has none.
        let mut earlier = (width..)
            .zip(fields.split_off(width))
            .map(|(at, field)| Typed::new(Expr::Column(at), field.ty, 0));
        let mut values = Vec::new();

        // SEARCH: the sequence is the depth with the key for BREADTH FIRST, and the path of keys for DEPTH FIRST.
        if let Some(search) = &cte.search {
            let mut key = key(&search.columns, &fields, &search.word)?;
            values.push(if search.is_breadth_first {
                let number =
                    |value| Typed::new(Expr::constant(Datum::Int8(value)), DataType::Int8, 0);
                let depth = match earlier.next() {
                    Some(last) => {
                        self.binary_typed("+", parts(&last).swap_remove(0), number(1), 0)?
                    }
                    None => number(0),
                };
                key.insert(0, ("*DEPTH*".to_owned(), depth));
                row(key)
            } else {
                self.extended_path(earlier.next(), row(key))?
            });
        }

        // CYCLE: mark a row whose key is already in its path. The recursion does not continue from a marked row.
        if let Some(cycle) = &cte.cycle {
            let key = row(key(&cycle.columns, &fields, &cycle.word)?);
            // In `SET mark TO a DEFAULT b`, the first value marks a cycle and the second all other rows.
            let marks = vec![self.expr(&cycle.values[0])?, self.expr(&cycle.values[1])?];
            let (marks, ty) = self.unify("CYCLE", marks)?;
            let last = earlier.next();
            let path = earlier.next();
            let mut mark = marks[1].clone();
            if let (Some(last), Some(path)) = (last, &path) {
                let closed = Typed::new(marks[0].clone(), ty.clone(), 0);
                plan =
                    filtered(plan, Some(self.compare("<>", CompareOp::Ne, last, closed, 0)?.expr));
                let keyed = |value: &Typed| {
                    self.key_rule(&key.collation, &value.ty, KeyUse::Equality)
                        .map(|rule| Box::new(rule.key(value.expr.clone())))
                };
                let left = keyed(&key)?;
                let array = keyed(path)?;
                let branches = vec![(
                    Expr::AnyAll { op: CompareOp::Eq, left, array, all: false },
                    marks[0].clone(),
                )];
                mark = Expr::Case { operand: None, branches, otherwise: Some(Box::new(mark)) };
            }
            values.extend([Typed::new(mark, ty, 0), self.extended_path(path, key)?]);
        }

        // Append the new values to the columns of the query.
        check_names(cte, &fields)?;
        let mut exprs = Vec::from_iter((0..width).map(Expr::Column));
        for ((name, ..), value) in appended(cte).into_iter().zip(values) {
            fields.push(Field {
                name: name.text.clone(),
                ty: value.ty,
                collation: value.collation,
                table_oid: 0,
                column: 0,
                rules: Default::default(),
            });
            exprs.push(value.expr);
        }
        Ok(BoundQuery { plan: LogicalPlan::Project { input: Box::new(plan), exprs }, fields })
    }

    /// Returns the array of the rows of `path`, followed by `row`.
    fn extended_path(&mut self, path: Option<Typed>, row: Typed) -> Result<Typed, SqlError> {
        match path {
            Some(path) => self.built_in_call("array_append", vec![path, row], 0),
            None => Ok(Typed::new(
                Expr::Array { element: row.ty.clone(), items: vec![row.expr] },
                DataType::array_of(row.ty),
                0,
            )
            .collated(row.collation)),
        }
    }
}

/// Returns the columns that identify a row in the clause that begins with `word`.
fn key(names: &[Name], fields: &[Field], word: &Name) -> Result<Vec<(String, Typed)>, SqlError> {
    let column = |(number, name): (usize, &Name)| {
        budget::search(fields.len());
        let (state, problem) = match fields.iter().position(|field| field.name == name.text) {
            None => (sqlstate::SYNTAX_ERROR, "not in WITH query column list"),
            Some(_) if names[..number].contains(name) => {
                (sqlstate::DUPLICATE_COLUMN, "specified more than once")
            }
            Some(at) => {
                return Ok((
                    name.text.clone(),
                    Typed::new(Expr::Column(at), fields[at].ty.clone(), 0)
                        .collated(outside(&fields[at].collation)),
                ));
            }
        };
        Err(SqlError::new(state, format!("{word} column \"{name}\" {problem}")).at(word.position))
    };
    names.iter().enumerate().map(column).collect()
}

fn row(values: Vec<(String, Typed)>) -> Typed {
    let collation = of_fields(values.iter().map(|entry| entry.1.collation.clone()));
    let (fields, items) =
        values.into_iter().map(|(name, value)| ((name, value.ty), value.expr)).unzip();
    let ty = Arc::new(RowType::new(fields));
    Typed::new(Expr::Row { ty: Arc::clone(&ty), items, is_whole: true }, DataType::Row(ty), 0)
        .collated(collation)
}

/// Fails with 42601 if an appended column has the name of another column.
fn check_names(cte: &Cte, fields: &[Field]) -> Result<(), SqlError> {
    let all = appended(cte);
    for (at, (name, kind, position)) in all.iter().enumerate() {
        let message = if fields.iter().any(|field| field.name == name.text) {
            format!("{kind} column name \"{name}\" already used in WITH query column list")
        } else if let Some((_, other, _)) = all[at + 1..].iter().find(|later| later.0 == *name) {
            format!("{kind} column name and {other} column name are the same")
        } else {
            continue;
        };
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(*position));
    }
    Ok(())
}
