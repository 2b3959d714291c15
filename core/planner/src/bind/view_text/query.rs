//! Prints queries and their clauses. `indent` is the column at which the keywords of a query are aligned.

use super::from::{FromItem, PrintedColumn};
use crate::bind::binder::{Binder, Clause, Level};
use crate::bind::deparse::Spelling;
use crate::bind::query::ordinal;
use crate::bind::written::collated_operand;
use crate::catalog::objects::ViewField;
use crate::plan::{Field, LogicalPlan};
use shardforge_base::budget;
use shardforge_base::error::SqlError;
use shardforge_base::identifier::quote_ident;
use shardforge_parser::ast::{
    self, Cte, Distinct, ExprKind, GroupingKind, Name, OrderItem, Query, Select, SelectItem,
    SetBody, SetOperation, SetOperator,
};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// The indentation of a query within another one.
pub(super) const STEP: usize = 8;

pub(super) type Printed = Result<String, SqlError>;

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
}

/// An item of a select list: its name in the query, and its text as a key of GROUP BY or ORDER BY.
pub(super) type Output = (String, String);

pub(super) fn unprintable() -> SqlError {
    SqlError::unsupported("this kind of query in the catalog")
}

pub(super) fn line(indent: usize, text: &str) -> String {
    format!("\n{}{text}", " ".repeat(indent))
}

/// Prints items with commas between them.
pub(super) fn listed<T>(items: &[T], print: &mut dyn FnMut(&T) -> Printed) -> Printed {
    Ok(items.iter().map(print).collect::<Result<Vec<_>, _>>()?.join(", "))
}

fn names(all: &[Name]) -> String {
    Vec::from_iter(all.iter().map(|name| quote_ident(&name.text))).join(", ")
}

/// Whether a query has a clause beside its body.
fn has_clauses(query: &Query) -> bool {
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
            body => self.level(body, query, form, indent),
        }
    }

    /// Prints FROM and the condition of a policy's query.
    pub(super) fn policy(&mut self, query: &Query) -> Result<[String; 2], SqlError> {
        let SetBody::Select(select) = &query.body else { return Err(unprintable()) };
        self.binder.levels.push(Level::new());
        self.bare_depth = Some(self.binder.levels.len());
        let from = self.name_items(&select.from)?;
        let condition = self.value(select.filter.as_ref().ok_or_else(unprintable)?, 0)?;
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
        let (ctes, tables) = (self.binder.visible_ctes.len(), self.tables.len());
        self.binder.levels.push(Level::new());
        self.binder.with(query)?;
        // The tables of the body get their names before those in WITH.
        let from =
            if let SetBody::Select(own) = body { self.name_items(&own.from)? } else { Vec::new() };
        let scope = std::mem::take(&mut self.binder.level().scope);
        let mut out = self.with(&query.with, indent)?;
        let outputs = if let SetBody::Select(select) = body {
            let from = self.list_items(&from, indent)?;
            self.binder.level().scope = scope;
            self.select(select, &from, (form, indent), &mut out)?
        } else {
            self.combination(body, (form, indent), &mut out)?
        };
        let indent =
            if let SetBody::Operation(_) = body { indent.saturating_sub(STEP) } else { indent };
        out += &self.last_clauses(query, &outputs, &from, indent)?;
        self.binder.levels.pop();
        self.binder.visible_ctes.truncate(ctes);
        self.tables.truncate(tables);
        budget::build(out.len());
        Ok(out)
    }

    fn with(&mut self, all: &[Cte], indent: usize) -> Printed {
        let Some(first) = all.first() else { return Ok(String::new()) };
        let (inner, form) =
            (line(indent + STEP, ""), ResultForm { has_names: true, ..ResultForm::default() });
        let all = listed(all, &mut |cte| {
            let mut out = quote_ident(&cte.name.text);
            out.extend(cte.columns.first().map(|_| format!("({})", names(&cte.columns))));
            let how = if cte.is_materialized { "MATERIALIZED " } else { "" };
            Ok(format!(
                "{out} AS {how}({inner}{}{inner})",
                self.query(&cte.query, form, indent + STEP)?
            ))
        })?;
        Ok(format!(
            " WITH {}{all}{}",
            if first.recursive { "RECURSIVE " } else { "" },
            line(indent, "")
        ))
    }

    /// Appends VALUES or a set operation.
    fn combination(
        &mut self,
        body: &SetBody,
        (form, indent): (ResultForm<'_>, usize),
        out: &mut String,
    ) -> Result<Vec<Output>, SqlError> {
        let (bound, _) = self.binder.nested(|binder| binder.set_body(body, None))?;
        match (body, &bound.plan) {
            (SetBody::Operation(own), _) => {
                *out +=
                    &self.operation(own, ResultForm { united: &bound.fields, ..form }, indent)?
            }
            (SetBody::Values(_), LogicalPlan::Values { rows, .. }) => {
                *out += " VALUES ";
                *out += &listed(rows, &mut |row| {
                    let values = row.iter().map(|value| self.bound(value, None, indent + STEP));
                    Ok(format!("({})", values.collect::<Result<Vec<_>, _>>()?.join(",")))
                })?;
            }
            _ => return Err(unprintable()),
        }
        Ok(bound
            .fields
            .into_iter()
            .zip(1..)
            .map(|(own, at): (_, usize)| (own.name, at.to_string()))
            .collect())
    }

    fn operation(&mut self, own: &SetOperation, form: ResultForm<'_>, indent: usize) -> Printed {
        budget::step();
        let (start, inner) = (line(indent, ""), line(indent + STEP, ""));
        let left = match without_parentheses(&own.left) {
            SetBody::Operation(left) if (left.op, left.all) == (own.op, own.all) => {
                self.operation(left, form, indent)? + &start
            }
            SetBody::Operation(left) => {
                format!("({inner}{}{start}) ", self.operation(left, form, indent + STEP)?)
            }
            left => self.side(left, form, indent)? + &start,
        };
        let form = ResultForm { has_names: false, ..form };
        let right = match without_parentheses(&own.right) {
            SetBody::Operation(right) => {
                format!(" ({inner}{}{start})", self.operation(right, form, indent + STEP)?)
            }
            right => start + &self.side(right, form, indent)?,
        };
        let word = match own.op {
            SetOperator::Union => "UNION",
            SetOperator::Intersect => "INTERSECT",
            SetOperator::Except => "EXCEPT",
        };
        Ok(left + word + if own.all { " ALL" } else { "" } + &right)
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
        (form, indent): (ResultForm<'_>, usize),
        out: &mut String,
    ) -> Result<Vec<Output>, SqlError> {
        self.binder.level().has_from = !select.from.is_empty();
        self.binder.name_windows(&select.windows)?;
        let ((list, outputs), inner) = (self.outputs(&select.items, form, indent)?, indent + STEP);
        let distinct = match &select.distinct {
            Distinct::No => String::new(),
            Distinct::All => " DISTINCT".to_owned(),
            Distinct::On(keys) => format!(
                " DISTINCT ON ({})",
                listed(keys, &mut |key| self.key(key, &outputs, inner))?
            ),
        };
        out.extend([" SELECT", &distinct, &list, from]);
        let windows = listed(&select.windows, &mut |(name, own)| {
            Ok(format!("{} AS {}", quote_ident(&name.text), self.window(own, inner)?))
        })?;
        for (words, text) in [
            ("  WHERE ", listed(select.filter.as_slice(), &mut |own| self.value(own, inner))?),
            ("  GROUP BY ", listed(&select.group_by, &mut |own| self.group(own, &outputs, inner))?),
            (" HAVING ", listed(select.having.as_slice(), &mut |own| self.value(own, inner))?),
            ("  WINDOW ", windows),
        ] {
            out.extend((!text.is_empty()).then(|| line(indent, words) + &text));
        }
        Ok(outputs)
    }

    fn outputs(
        &mut self,
        items: &[SelectItem],
        form: ResultForm<'_>,
        indent: usize,
    ) -> Result<(String, Vec<Output>), SqlError> {
        let (mut out, mut outputs) = (String::new(), Vec::new());
        for item in items {
            let source = if let SelectItem::Expr { expr, .. } = item { Some(expr) } else { None };
            let bound = self.binder.items(std::slice::from_ref(item), Clause::Select)?;
            for (mut value, field) in bound.values.into_iter().zip(bound.fields) {
                let at = outputs.len();
                if value.ty == DataType::Unknown {
                    value = self.binder.coerce(
                        value,
                        form.united.get(at).map_or(&DataType::Text, |own| &own.ty),
                    )?;
                }
                let mut text = self.bound(&value.expr, source, indent + STEP)?;
                if let Expr::Row { is_whole: true, .. } = value.expr {
                    text = format!("{text}::{}", self.spelling.type_name(&value.ty));
                }
                out += &match (at, text.starts_with('\n')) {
                    (0, true) => text.clone(),
                    (0, false) => format!(" {text}"),
                    (_, true) => format!(",{text}"),
                    (_, false) => format!(",{}", line(indent + 4, &text)),
                };
                let name = form.columns.get(at).map_or(&field.name, |own| &own.name);
                let implied = self.column_name(&value.expr).map(|own| own.1);
                if implied.or((!form.has_names).then_some("?column?")) != Some(name.as_str()) {
                    out.extend([" AS ", &quote_ident(name)]);
                }
                outputs.push((field.name, self.as_key(&value.expr, text)));
            }
        }
        Ok((out, outputs))
    }

    fn as_key(&self, value: &Expr, text: String) -> String {
        let is_plain = self.column_name(value).is_some() || matches!(value, Expr::Const(..));
        let is_call = matches!(value, Expr::Call { .. } | Expr::Column(_))
            && value.operator().is_none()
            && collated_operand(value).is_none();
        if !is_plain && (self.pretty || is_call) { format!("({text})") } else { text }
    }

    /// Prints a key, which may be the number or the name of an output.
    pub(super) fn key(&mut self, key: &ast::Expr, outputs: &[Output], indent: usize) -> Printed {
        budget::search(outputs.len());
        let at = match &key.kind {
            ExprKind::Column(name) if name.len() == 1 => {
                outputs.iter().position(|own| own.0 == name[0].text)
            }
            _ => ordinal(key, outputs.len(), "ORDER BY")?,
        };
        if let Some(at) = at {
            budget::build(outputs[at].1.len());
            return Ok(outputs[at].1.clone());
        }
        let value = self.binder.value(key)?.expr;
        let text = self.bound(&value, Some(key), indent)?;
        Ok(self.as_key(&value, text))
    }

    fn group(&mut self, key: &ast::Expr, outputs: &[Output], indent: usize) -> Printed {
        let (word, items) = match &key.kind {
            ExprKind::GroupingSets { kind: GroupingKind::Sets, items } => ("GROUPING SETS ", items),
            ExprKind::GroupingSets { kind: GroupingKind::Rollup, items } => ("ROLLUP", items),
            ExprKind::GroupingSets { kind: GroupingKind::Cube, items } => ("CUBE", items),
            ExprKind::Row(items) => ("", items),
            // A column of FROM hides an output.
            ExprKind::Column(_) if self.binder.expr(key).is_ok() => {
                return self.key(key, &[], indent);
            }
            _ => return self.key(key, outputs, indent),
        };
        Ok(format!("{word}({})", listed(items, &mut |own| self.group(own, outputs, indent))?))
    }

    pub(super) fn order(
        &mut self,
        items: &[OrderItem],
        outputs: &[Output],
        indent: usize,
    ) -> Printed {
        listed(items, &mut |item| {
            let direction = match (item.descending, item.nulls_first) {
                (false, Some(true)) => " NULLS FIRST",
                (false, _) => "",
                (true, Some(false)) => " DESC NULLS LAST",
                (true, _) => " DESC",
            };
            Ok(self.key(&item.expr, outputs, indent)? + direction)
        })
    }

    fn last_clauses(
        &mut self,
        query: &Query,
        outputs: &[Output],
        from: &[FromItem<'_>],
        indent: usize,
    ) -> Printed {
        let (mut out, inner) = (String::new(), indent + STEP);
        if !query.order_by.is_empty() {
            out += &(line(indent, "  ORDER BY ") + &self.order(&query.order_by, outputs, inner)?);
        }
        let limit =
            if query.with_ties { (" FETCH FIRST (", ") ROWS WITH TIES") } else { (" LIMIT ", "") };
        for (count, (before, after)) in [(&query.offset, (" OFFSET ", "")), (&query.limit, limit)] {
            if let Some(count) = count {
                out += &(line(indent, before) + &self.value(count, inner)? + after);
            }
        }
        match (&query.locking[..], from) {
            ([], _) => Ok(out),
            ([lock], [FromItem { name: Some(name), .. }]) if lock.wait == ast::LockWait::Wait => {
                Ok(out
                    + &line(
                        indent,
                        &format!(" {} OF {}", lock.strength.clause(), quote_ident(name)),
                    ))
            }
            _ => Err(unprintable()),
        }
    }
}
