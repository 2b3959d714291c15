//! Prints queries and their clauses. `indent` is the column at which the keywords of a query are aligned.

use super::from::PrintedColumn;
use super::layout::{BREAK, Printed, STEP, after, line, listed, names, unprintable, when};
use super::term::{PrintedTerm, TermShape, of_type};
use crate::bind::binder::{Binder, Clause, Level, Typed};
use crate::bind::deparse::Spelling;
use crate::bind::traversal::appended;
use crate::catalog::objects::ViewField;
use crate::plan::Field;
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    self, Cte, Distinct, Query, Select, SelectItem, SetBody, SetOperation, SetOperator,
};
use shardforge_value::types::DataType;

pub(super) struct QueryPrinter<'a, 's> {
    pub(super) binder: Binder<'a>,
    pub(super) spelling: Spelling<'s>,
    pub(super) pretty: bool,
    /// The columns of all items of FROM. The scopes of the binder contain positions in this list.
    pub(super) columns: Vec<PrintedColumn>,
    /// The printed names of the items of the open queries.
    pub(super) tables: Vec<String>,
    /// The number of open levels at which columns are printed without their table.
    pub(super) bare_depth: Option<usize>,
}

/// What the place of a query requires of its result.
#[derive(Clone, Copy, Default)]
pub(super) struct ResultForm<'a> {
    /// The columns of the view, for its outermost query.
    pub(super) columns: &'a [ViewField],
    /// The columns of the set operation. They give literals their types.
    pub(super) united: &'a [Field],
    /// Whether the names of the columns matter.
    pub(super) has_names: bool,
    /// Whether literals stay without a type, as they do for INSERT.
    pub(super) keeps_literals: bool,
}

/// An item of a select list: its name in the query, and its text as a key of GROUP BY or ORDER BY.
pub(super) type Output = (String, String);

/// Whether a query has a clause beside its body.
pub(super) fn has_clauses(query: &Query) -> bool {
    !(query.with.is_empty() && query.order_by.is_empty() && query.locking.is_empty())
        || query.limit.is_some()
        || query.offset.is_some()
}

fn without_parentheses(mut body: &SetBody) -> &SetBody {
    while let SetBody::Query(inner) = body
        && !has_clauses(inner)
    {
        body = &inner.body;
    }
    body
}

impl<'a, 's> QueryPrinter<'a, 's> {
    pub(super) fn new(binder: Binder<'a>, spelling: Spelling<'s>, pretty: bool) -> Self {
        Self { binder, spelling, pretty, columns: Vec::new(), tables: Vec::new(), bare_depth: None }
    }

    pub(super) fn query(&mut self, query: &Query, form: ResultForm<'_>, indent: usize) -> Printed {
        match without_parentheses(&query.body) {
            SetBody::Query(inner) if !has_clauses(query) => self.query(inner, form, indent),
            SetBody::Change(statement) => self.change(statement, query, form, indent),
            body => self.level(body, query, form, indent),
        }
    }

    /// Prints FROM and the condition of a policy's query.
    pub(super) fn policy(&mut self, query: &Query) -> Result<[String; 2], SqlError> {
        let SetBody::Select(select) = &query.body else { return Err(unprintable()) };
        self.binder.levels.push(Level::new());
        self.bare_depth = Some(self.binder.levels.len());
        let from = self.name_items(None, &select.from)?;
        let condition = self.filter(select.filter.as_ref(), 0)?;
        Ok([self.list_items(&from, 0)?, condition])
    }

    /// Prints a body with the clauses of `query`.
    fn level(
        &mut self,
        body: &SetBody,
        query: &Query,
        form: ResultForm<'_>,
        indent: usize,
    ) -> Printed {
        budget::step();
        let ctes = self.binder.visible_ctes.len();
        let tables = self.tables.len();
        self.binder.levels.push(Level::new());
        self.binder.with(query)?;
        // The tables of the body get their names before those in WITH.
        let from = if let SetBody::Select(select) = body {
            self.name_items(None, &select.from)?
        } else {
            Vec::new()
        };
        let scope = std::mem::take(&mut self.binder.level().scope);
        let mut out = self.with(&query.with, indent)?;
        let outputs = if let SetBody::Select(select) = body {
            let from = after(&line(indent, "   FROM "), &self.list_items(&from, indent)?);
            self.binder.level().scope = scope;
            self.select(select, &from, form, indent, &mut out)?
        } else {
            self.combination(body, form, indent, &mut out)?
        };
        let indent =
            if let SetBody::Operation(_) = body { indent.saturating_sub(STEP) } else { indent };
        out += &self.last_clauses(query, &outputs, &from, indent)?;
        self.leave_level(ctes, tables);
        budget::build(out.len());
        Ok(out)
    }

    /// Ends a level. The numbers are those of the WITH queries and the items of FROM before it.
    pub(super) fn leave_level(&mut self, ctes: usize, tables: usize) {
        self.binder.levels.pop();
        self.binder.visible_ctes.truncate(ctes);
        self.tables.truncate(tables);
    }

    /// Prints the clause WITH that was bound last.
    pub(super) fn with(&mut self, all: &[Cte], indent: usize) -> Printed {
        let Some(first) = all.first() else { return Ok(String::new()) };
        let inner = line(indent + STEP, "");
        let form = ResultForm { has_names: true, ..ResultForm::default() };
        // A query of WITH RECURSIVE follows those that it reads.
        let mut all = Vec::from_iter((self.binder.visible_ctes.len() - all.len()..).zip(all));
        all.sort_by_key(|entry| self.binder.visible_ctes[entry.0].number);
        let all = listed(&all, &mut |&(place, cte)| {
            let mut out = quote_ident(&cte.name.text);
            out.extend(cte.columns.first().map(|_| format!("({})", names(&cte.columns))));
            let how = cte.is_materialized.map_or("", |is_materialized| {
                if is_materialized { "MATERIALIZED " } else { "NOT MATERIALIZED " }
            });
            // Within the query, `*` omits the columns of SEARCH and CYCLE. Without RECURSIVE it reads only earlier queries.
            let visible = &mut self.binder.visible_ctes;
            visible[place].appended = appended(cte).len();
            budget::search(visible.len());
            let later = if cte.recursive { Vec::new() } else { visible.split_off(place) };
            let query = self.query(&cte.query, form, indent + STEP)?;
            self.binder.visible_ctes.extend(later);
            self.binder.visible_ctes[place].appended = 0;
            Ok(format!("{out} AS {how}({inner}{query}{inner}){}", self.traversal(cte)?))
        })?;
        Ok(format!(" WITH {}{all}{}", when(first.recursive, "RECURSIVE "), line(indent, "")))
    }

    /// Prints SEARCH and CYCLE.
    fn traversal(&mut self, cte: &Cte) -> Printed {
        let mut out = String::new();
        if let Some(search) = &cte.search {
            let order = if search.is_breadth_first { "BREADTH" } else { "DEPTH" };
            let columns = names(&search.columns);
            let sequence = quote_ident(&search.sequence.text);
            out += &format!(" SEARCH {order} FIRST BY {columns} SET {sequence}");
        }
        if let Some(cycle) = &cte.cycle {
            let [mark, other] = cycle.values.each_ref().map(|value| self.value(value, 0));
            let values = format!(" TO {} DEFAULT {}", mark?.text, other?.text);
            let values = when(values != " TO true DEFAULT false", &values);
            let [mark, path] = [&cycle.mark, &cycle.path].map(|name| quote_ident(&name.text));
            out += &format!(" CYCLE {} SET {mark}{values} USING {path}", names(&cycle.columns));
        }
        Ok(out)
    }

    /// Prints the values in the rows of VALUES. Their literals get the types of the columns.
    pub(super) fn rows(
        &mut self,
        rows: &[Vec<ast::Expr>],
        types: &[Typed],
        indent: usize,
    ) -> Result<Vec<Vec<String>>, SqlError> {
        let print = |row: &Vec<ast::Expr>| {
            let values = self.expanded(row, indent)?.into_iter().zip(types);
            values
                .map(|(term, to)| {
                    self.stored_as(term, to).map(|term| self.in_list_of_values(&term))
                })
                .collect()
        };
        rows.iter().map(print).collect()
    }

    /// Appends VALUES or a set operation.
    fn combination(
        &mut self,
        body: &SetBody,
        form: ResultForm<'_>,
        indent: usize,
        out: &mut String,
    ) -> Result<Vec<Output>, SqlError> {
        let (bound, _) = self.binder.nested(|binder| binder.set_body(body, None))?;
        match body {
            SetBody::Operation(operation) => {
                *out += &self.set_operation(
                    operation,
                    ResultForm { united: &bound.fields, keeps_literals: false, ..form },
                    indent,
                )?
            }
            SetBody::Values(rows) => {
                let types = Vec::from_iter(bound.fields.iter().map(|field| of_type(&field.ty)));
                let rows = self.rows(rows, &types, indent + STEP)?;
                *out += " VALUES ";
                *out += &listed(&rows, &mut |row| Ok(format!("({})", row.join(","))))?;
            }
            _ => return Err(unprintable()),
        }
        Ok(bound
            .fields
            .into_iter()
            .zip(1..)
            .map(|(field, at): (_, usize)| (field.name, at.to_string()))
            .collect())
    }

    fn set_operation(
        &mut self,
        operation: &SetOperation,
        form: ResultForm<'_>,
        indent: usize,
    ) -> Printed {
        budget::step();
        let start = line(indent, "");
        let inner = line(indent + STEP, "");
        let left = match without_parentheses(&operation.left) {
            SetBody::Operation(left) if (left.op, left.all) == (operation.op, operation.all) => {
                self.set_operation(left, form, indent)? + &start
            }
            SetBody::Operation(left) => {
                format!("({inner}{}{start}) ", self.set_operation(left, form, indent + STEP)?)
            }
            left => self.side(left, form, indent)? + &start,
        };
        let form = ResultForm { has_names: false, ..form };
        let right = match without_parentheses(&operation.right) {
            SetBody::Operation(right) => {
                format!(" ({inner}{}{start})", self.set_operation(right, form, indent + STEP)?)
            }
            right => start + &self.side(right, form, indent)?,
        };
        let word = match operation.op {
            SetOperator::Union => "UNION",
            SetOperator::Intersect => "INTERSECT",
            SetOperator::Except => "EXCEPT",
        };
        Ok(left + word + if operation.all { " ALL" } else { "" } + &right)
    }

    fn side(&mut self, body: &SetBody, form: ResultForm<'_>, indent: usize) -> Printed {
        match body {
            SetBody::Query(query) => Ok(format!("({})", self.query(query, form, indent)?)),
            _ => self.level(body, &Query::of(SetBody::Values(Vec::new())), form, indent),
        }
    }

    fn select(
        &mut self,
        select: &Select,
        from: &str,
        form: ResultForm<'_>,
        indent: usize,
        out: &mut String,
    ) -> Result<Vec<Output>, SqlError> {
        self.binder.level().has_from = !select.from.is_empty();
        self.binder.name_windows(&select.windows)?;
        let (list, outputs) = self.outputs(&select.items, form, indent)?;
        let inner = indent + STEP;
        let distinct = match &select.distinct {
            Distinct::No => String::new(),
            Distinct::All => " DISTINCT".to_owned(),
            Distinct::On(keys) => format!(
                " DISTINCT ON ({})",
                listed(keys, &mut |key| self.key(key, &outputs, inner))?
            ),
        };
        out.extend([" SELECT", &distinct, &list, from]);
        let windows = listed(&select.windows, &mut |(name, window)| {
            Ok(format!("{} AS {}", quote_ident(&name.text), self.window(window, inner)?))
        })?;
        for (words, text) in [
            ("  WHERE ", self.filter(select.filter.as_ref(), inner)?),
            ("  GROUP BY ", self.groups(&select.group_by, &outputs, inner)?),
            (" HAVING ", self.filter(select.having.as_ref(), inner)?),
            ("  WINDOW ", windows),
        ] {
            *out += &after(&line(indent, words), &text);
        }
        Ok(outputs)
    }

    /// Prints a select list.
    pub(super) fn outputs(
        &mut self,
        items: &[SelectItem],
        form: ResultForm<'_>,
        indent: usize,
    ) -> Result<(String, Vec<Output>), SqlError> {
        let mut out = String::new();
        let mut outputs = Vec::new();
        for item in items {
            // Expand the item into one term for each of its columns.
            let bound = self.binder.items(std::slice::from_ref(item), Clause::Select)?;
            let terms: Vec<PrintedTerm> = match item {
                SelectItem::Expr { expr, .. } => {
                    self.expanded(std::slice::from_ref(expr), indent + STEP)?
                }
                SelectItem::Star { .. } => bound
                    .values
                    .into_iter()
                    .map(|value| self.column_of_row(value))
                    .collect::<Result<_, _>>()?,
            };
            for (mut term, field) in terms.into_iter().zip(bound.fields) {
                let at = outputs.len();
                // An untyped literal gets the column type of its set operation, or else text.
                if term.value.ty == DataType::Unknown && !form.keeps_literals {
                    let ty = form
                        .united
                        .get(at)
                        .map_or(&DataType::Text, |united_column| &united_column.ty);
                    term = self.typed(term, &of_type(ty))?;
                }
                let text = self.in_list_of_values(&term);
                out += &match (at, text.starts_with(BREAK)) {
                    (0, _) => format!(" {text}"),
                    (_, true) => format!(",{text}"),
                    (_, false) => format!(",{}{text}", line(indent, "    ")),
                };
                // Add AS unless the term already implies the name of the column.
                let name = form.columns.get(at).map_or(&field.name, |column| &column.name);
                let implied = match &term.kind {
                    TermShape::Column(column_name) => Some(column_name.as_str()),
                    _ => (!form.has_names).then_some("?column?"),
                };
                if implied != Some(name.as_str()) {
                    out.extend([" AS ", &quote_ident(name)]);
                }
                outputs.push((field.name, self.as_key(term)));
            }
        }
        Ok((out, outputs))
    }
}
