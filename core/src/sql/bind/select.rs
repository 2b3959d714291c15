//! Binds SELECT.

use super::apply::apply;
use super::binder::{Binder, BoundQuery, Clause, Typed};
use super::collation::collated;
use super::grouping::GroupKeys;
use super::naming;
use super::query::{check_width, ordinal, sort_key};
use super::scope::ScopeColumn;
use super::sets::{reads_later, reads_set};
use super::window::BoundWindow;
use crate::base::budget;
use crate::base::error::{SqlError, sqlstate};
use crate::row::eval::Expr;
use crate::row::types::DataType;
use crate::sql::parse::ast::{
    self, Distinct, ExprKind, LockingClause, ObjectName, OrderItem, Query, Select, SelectItem,
};
use crate::sql::plan::{Field, LogicalPlan, RowLock, SortKey, SubqueryKind};

/// The bound items of a select list.
pub(super) struct Items<'q> {
    pub(super) values: Vec<Typed>,
    pub(super) fields: Vec<Field>,
    /// The syntax tree of each item. `None` for columns of a star.
    sources: Vec<Option<&'q ast::Expr>>,
}

impl Binder<'_> {
    /// Binds a SELECT, with the ORDER BY, LIMIT and locks of the `query` around it.
    pub(super) fn select(
        &mut self,
        select: &Select,
        query: &Query,
        targets: Option<&[DataType]>,
    ) -> Result<BoundQuery, SqlError> {
        // DISTINCT and ORDER BY need a type, so the columns become text.
        let is_side = std::mem::take(&mut self.is_side)
            && select.distinct == Distinct::No
            && query.order_by.is_empty();
        self.check_locking(select, query)?;
        let locking = &query.locking;
        let plan = self.bind_from_items(&select.from, &|table| lock_of(locking, table))?;
        self.level().has_from = !select.from.is_empty();
        self.name_windows(&select.windows)?;
        self.check_locked_names(locking)?;
        let plan = self.filter(plan, select.filter.as_ref())?;
        let mut items = self.items(&select.items, Clause::Select)?;
        check_width(items.values.len())?;
        for (at, value) in items.values.iter_mut().enumerate() {
            let target = targets.and_then(|targets| targets.get(at));
            if value.ty == DataType::Unknown && !is_side {
                let ty = target.map_or(DataType::Text, DataType::without_modifier);
                *value = self.coerce(value.clone(), &ty)?;
                items.fields[at].ty = ty;
            }
        }
        let mut keys = self.group_keys(&select.group_by, &items)?;
        let having = match &select.having {
            Some(having) => {
                Some(self.within(Clause::Having, |binder| binder.condition(having, "HAVING"))?)
            }
            None => None,
        };
        let order = self.order_values(&query.order_by, &items)?;
        let distinct_on = match &select.distinct {
            Distinct::On(keys) => Some(self.distinct_keys(keys, &items)?),
            Distinct::No | Distinct::All => None,
        };
        let mut parts = Parts { items, having, order, distinct_on };
        let groups = self.level().groups() || !select.group_by.is_empty() || parts.having.is_some();
        if self.level().reads_work && self.level().groups() {
            let message =
                "aggregate functions are not allowed in a recursive query's recursive term";
            return Err(SqlError::new(sqlstate::INVALID_RECURSION, message));
        }
        if let (true, Some(lock)) = (groups, locking.first()) {
            return Err(not_lockable(lock, "aggregate functions"));
        }
        let plan = if groups {
            let plan = self.expand_keys(plan, &mut keys, &mut parts)?;
            self.group(plan, keys, &mut parts.all())?
        } else {
            plan
        };
        let plan = match &mut parts.having {
            Some(having) => {
                let width = plan.width();
                let input = Box::new(self.apply_subqueries(plan, &mut [having]));
                let predicate = having.clone();
                LogicalPlan::Filter { input, predicate }.trimmed(width)
            }
            None => plan,
        };
        parts.having = None;
        let plan = self.compute(plan, &mut parts)?;
        self.output(plan, parts, select, query)
    }

    /// Calls the set-returning functions in keys of GROUP BY. All others are called after the grouping.
    fn expand_keys(
        &mut self,
        plan: LogicalPlan,
        keys: &mut GroupKeys,
        parts: &mut Parts<'_>,
    ) -> Result<LogicalPlan, SqlError> {
        let keys = &mut keys.keys;
        if !keys.iter().any(reads_set) {
            return Ok(plan);
        }
        let mut exprs = parts.all();
        exprs.extend(keys.iter_mut());
        self.merge_equal_sets(&mut exprs);
        let roots = keys.to_vec();
        let mut exprs = parts.all();
        exprs.extend(keys.iter_mut());
        self.expand(plan, &roots, &mut exprs)
    }

    /// Adds operators that compute the subqueries, window functions and set-returning functions of the select list
    /// and ORDER BY.
    fn compute(
        &mut self,
        plan: LogicalPlan,
        parts: &mut Parts<'_>,
    ) -> Result<LogicalPlan, SqlError> {
        // Subqueries are computed first, so that they run once for each row that a function repeats.
        let level = self.level();
        let mut pending = std::mem::take(&mut level.subqueries);
        let waits = pending.iter().flatten().any(|subquery| match &subquery.kind {
            SubqueryKind::Compare { left, .. } => reads_later(left),
            _ => false, // reads only columns
        });
        let sets = level.sets.iter_mut().flatten();
        let mut exprs: Vec<&mut Expr> = sets.flat_map(|set| &mut set.call.args).collect();
        exprs.extend(level.windows.iter_mut().flat_map(BoundWindow::exprs_mut));
        if !waits {
            exprs.append(&mut parts.all());
        }
        let plan = apply(plan, &mut pending, &mut exprs);
        level.subqueries = pending;
        let plan = self.add_windows(plan, &mut parts.all());
        let roots: Vec<Expr> = parts.all().into_iter().map(|expr| expr.clone()).collect();
        let plan = self.expand(plan, &roots, &mut parts.all())?;
        Ok(self.apply_subqueries(plan, &mut parts.all()))
    }

    /// Binds WHERE over the rows of a plan.
    pub(super) fn filter(
        &mut self,
        plan: LogicalPlan,
        filter: Option<&ast::Expr>,
    ) -> Result<LogicalPlan, SqlError> {
        let Some(filter) = filter else { return Ok(plan) };
        let mut predicate =
            self.within(Clause::Where, |binder| binder.condition(filter, "WHERE"))?;
        let width = plan.width();
        let input = Box::new(self.apply_subqueries(plan, &mut [&mut predicate]));
        Ok(LogicalPlan::Filter { input, predicate }.trimmed(width))
    }

    /// Binds the select list, DISTINCT, ORDER BY and LIMIT over the rows of `plan`.
    fn output(
        &mut self,
        plan: LogicalPlan,
        parts: Parts<'_>,
        select: &Select,
        query: &Query,
    ) -> Result<BoundQuery, SqlError> {
        let fields = parts.items.fields;
        let width = fields.len();
        let mut exprs: Vec<Expr> = parts.items.values.into_iter().map(|v| v.expr).collect();
        // An ORDER BY key that equals an item of the select list uses its column. Others follow as new
        // columns.
        let mut place = |expr: Expr| {
            let at = exprs.iter().position(|known| *known == expr).unwrap_or_else(|| {
                exprs.push(expr);
                exprs.len() - 1
            });
            Expr::Column(at)
        };
        let mut order = Vec::with_capacity(parts.order.len());
        for key in parts.order {
            order.push(SortKey { expr: place(key.expr), ..key });
        }
        let ties = order.clone();
        let on: Option<Vec<Expr>> =
            parts.distinct_on.map(|keys| keys.into_iter().map(&mut place).collect());
        if select.distinct == Distinct::All && width < exprs.len() {
            let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
            let position = query.order_by.first().map_or(0, |item| item.expr.position);
            let state = sqlstate::INVALID_COLUMN_REFERENCE;
            return Err(SqlError::new(state, message).at(position));
        }
        // The columns that identify the rows to be locked come last.
        let mut locked = std::mem::take(&mut self.level().scope.locked);
        for table in &mut locked {
            exprs.push(Expr::Column(table.column));
            table.column = exprs.len() - 1;
        }
        let mut plan = LogicalPlan::Project { input: Box::new(plan), exprs };
        if select.distinct == Distinct::All {
            plan = LogicalPlan::Distinct { input: Box::new(plan), on: None };
        }
        if let Some(on) = on {
            check_distinct_on(&on, &order, query)?;
            let mut keys = order.clone();
            for expr in &on {
                if !keys.iter().any(|key| key.expr == *expr) {
                    let expr = expr.clone();
                    keys.push(SortKey { expr, descending: false, nulls_first: false });
                }
            }
            plan = LogicalPlan::Sort { input: Box::new(plan), keys };
            plan = LogicalPlan::Distinct { input: Box::new(plan), on: Some(on) };
        } else if !order.is_empty() {
            plan = LogicalPlan::Sort { input: Box::new(plan), keys: order };
        }
        if !locked.is_empty() {
            plan = LogicalPlan::Lock { input: Box::new(plan), tables: locked };
        }
        let plan = self.limit(plan, query, &ties)?.trimmed(width);
        Ok(BoundQuery { plan, fields })
    }

    /// Binds the items of a select list or of RETURNING.
    pub(super) fn items<'q>(
        &mut self,
        items: &'q [SelectItem],
        clause: Clause,
    ) -> Result<Items<'q>, SqlError> {
        let mut out = Items { values: Vec::new(), fields: Vec::new(), sources: Vec::new() };
        for item in items {
            if let Some(row) = self.expanded(item) {
                for (name, value) in self.within(clause, |binder| binder.fields_of(&row))? {
                    out.fields.push(self.field(name, &value));
                    out.values.push(value);
                    out.sources.push(None);
                }
                continue;
            }
            match item {
                SelectItem::Star { table, position } => {
                    for column in self.star(table.as_ref(), *position)? {
                        self.note_column((column.table_oid, column.attnum));
                        out.fields.push(column_field(&column));
                        let index = column.index;
                        let level = self.level();
                        budget::build(size_of::<Field>() + size_of::<Typed>());
                        budget::search(level.named.len());
                        if !level.named.iter().any(|(named, _)| *named == index) {
                            level.named.push((index, *position));
                        }
                        out.values.push(Typed {
                            expr: Expr::Column(index),
                            ty: column.ty,
                            position: *position,
                        });
                        out.sources.push(None);
                    }
                }
                SelectItem::Expr { expr, alias } => {
                    let value = self.within(clause, |binder| binder.expr(expr))?;
                    let name = match alias {
                        Some(alias) => alias.text.clone(),
                        None => naming::column_name(expr),
                    };
                    out.fields.push(self.field(name, &value));
                    out.values.push(value);
                    out.sources.push(Some(expr));
                }
            }
        }
        Ok(out)
    }

    fn field(&mut self, name: String, value: &Typed) -> Field {
        let column = match &value.expr {
            Expr::Column(index) => {
                self.level().scope.columns.iter().find(|column| column.index == *index)
            }
            _ => None,
        };
        let (table_oid, column) = column.map_or((0, 0), |column| (column.table_oid, column.attnum));
        Field { name, ty: value.ty.clone(), table_oid, column }
    }

    fn star(
        &mut self,
        table: Option<&ObjectName>,
        position: u32,
    ) -> Result<Vec<ScopeColumn>, SqlError> {
        let has_from = self.level().has_from;
        let scope = &self.level().scope;
        let Some(table) = table else {
            if scope.columns.is_empty() && !has_from {
                let message = "SELECT * with no tables specified is not valid";
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
            }
            return Ok(scope.columns.iter().filter(|c| !c.merged).cloned().collect());
        };
        let schema = table.schema().map(|schema| schema.text.as_str());
        let name = &table.name().text;
        let columns: Vec<_> = scope.of_table(schema, name).cloned().collect();
        if columns.is_empty() {
            let message = format!("missing FROM-clause entry for table \"{name}\"");
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message).at(position));
        }
        Ok(columns)
    }

    /// Binds a key of GROUP BY. A name refers to a column of FROM, or else to an output column, as in
    /// PostgreSQL.
    pub(super) fn group_key(
        &mut self,
        expr: &ast::Expr,
        items: &Items<'_>,
    ) -> Result<Expr, SqlError> {
        let bound = self.within(Clause::GroupBy, |binder| binder.value(expr));
        match (&bound, &expr.kind) {
            (Err(error), ExprKind::Column(names))
                if error.state == sqlstate::UNDEFINED_COLUMN && names.len() == 1 =>
            {
                match items.fields.iter().position(|field| field.name == names[0].text) {
                    Some(at) => Ok(items.values[at].expr.clone()),
                    None => Ok(bound?.expr),
                }
            }
            _ => Ok(bound?.expr),
        }
    }

    /// Binds the keys of ORDER BY. A name or number refers to an output column first, as in PostgreSQL.
    fn order_values(
        &mut self,
        order_by: &[OrderItem],
        items: &Items<'_>,
    ) -> Result<Vec<SortKey>, SqlError> {
        let mut keys: Vec<SortKey> = Vec::with_capacity(order_by.len());
        for item in order_by {
            let expr = match collated(&item.expr) {
                Some((operand, name)) => {
                    self.within(Clause::OrderBy, |binder| binder.collation_key(operand, name))?
                }
                None => self.output_value(&item.expr, items, "ORDER BY")?,
            };
            if !keys.iter().any(|key| key.expr == expr) {
                keys.push(sort_key(expr, item));
            }
        }
        Ok(keys)
    }

    fn output_value(
        &mut self,
        expr: &ast::Expr,
        items: &Items<'_>,
        clause: &str,
    ) -> Result<Expr, SqlError> {
        if let ExprKind::Literal(_) = &expr.kind
            && let Some(at) = ordinal(expr, items.values.len(), clause)?
        {
            return Ok(items.values[at].expr.clone());
        }
        if let ExprKind::Column(names) = &expr.kind
            && let [name] = names.as_slice()
        {
            let mut found =
                (0..items.fields.len()).filter(|at| items.fields[*at].name == name.text);
            if let Some(first) = found.next() {
                let value = &items.values[first].expr;
                if found.any(|other| items.values[other].expr != *value) {
                    let message = format!("{clause} \"{name}\" is ambiguous");
                    let state = sqlstate::AMBIGUOUS_COLUMN;
                    return Err(SqlError::new(state, message).at(expr.position));
                }
                return Ok(value.clone());
            }
        }
        budget::search(2 * items.sources.len());
        if let Some(at) = items.sources.iter().position(|source| *source == Some(expr)) {
            return Ok(items.values[at].expr.clone());
        }
        Ok(self.within(Clause::OrderBy, |binder| binder.value(expr))?.expr)
    }

    fn distinct_keys(
        &mut self,
        keys: &[ast::Expr],
        items: &Items<'_>,
    ) -> Result<Vec<Expr>, SqlError> {
        keys.iter().map(|key| self.output_value(key, items, "SELECT DISTINCT ON")).collect()
    }

    /// Returns 42P01 if FROM lacks a table that `FOR UPDATE OF` names.
    fn check_locked_names(&mut self, locking: &[LockingClause]) -> Result<(), SqlError> {
        for clause in locking {
            let scope = &self.level().scope;
            if let Some(name) = clause.of.iter().find(|name| !scope.has_table(None, &name.text)) {
                let what = clause.strength.clause();
                let message =
                    format!("relation \"{name}\" in {what} clause not found in FROM clause");
                return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message).at(name.position));
            }
        }
        Ok(())
    }

    fn check_locking(&mut self, select: &Select, query: &Query) -> Result<(), SqlError> {
        let Some(lock) = query.locking.first() else { return Ok(()) };
        let refused = match () {
            () if select.distinct != Distinct::No => Some("DISTINCT clause"),
            () if !select.group_by.is_empty() => Some("GROUP BY clause"),
            () if select.having.is_some() => Some("HAVING clause"),
            () => None,
        };
        match refused {
            None => Ok(()),
            Some(what) => Err(not_lockable(lock, what)),
        }
    }
}

/// Returns the error for a locking clause in a query whose rows are not rows of tables.
pub(super) fn not_lockable(lock: &LockingClause, what: &str) -> SqlError {
    let message = format!("{} is not allowed with {what}", lock.strength.clause());
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

/// The bound clauses of a SELECT.
struct Parts<'q> {
    items: Items<'q>,
    having: Option<Expr>,
    order: Vec<SortKey>,
    distinct_on: Option<Vec<Expr>>,
}

impl Parts<'_> {
    fn all(&mut self) -> Vec<&mut Expr> {
        self.items
            .values
            .iter_mut()
            .map(|value| &mut value.expr)
            .chain(self.having.as_mut())
            .chain(self.order.iter_mut().map(|key| &mut key.expr))
            .chain(self.distinct_on.iter_mut().flatten())
            .collect()
    }
}

fn lock_of(locking: &[LockingClause], table: &str) -> Option<RowLock> {
    let applies = |clause: &&LockingClause| {
        clause.of.is_empty() || clause.of.iter().any(|name| name.text == table)
    };
    let strongest = locking.iter().filter(applies).max_by_key(|clause| clause.strength)?;
    Some(RowLock { strength: strongest.strength, wait: strongest.wait })
}

fn column_field(column: &ScopeColumn) -> Field {
    Field {
        name: column.name.clone(),
        ty: column.ty.clone(),
        table_oid: column.table_oid,
        column: column.attnum,
    }
}

fn check_distinct_on(on: &[Expr], order: &[SortKey], query: &Query) -> Result<(), SqlError> {
    let leading = order.iter().take(on.len()).all(|key| on.contains(&key.expr));
    if leading {
        return Ok(());
    }
    let message = "SELECT DISTINCT ON expressions must match initial ORDER BY expressions";
    let position = query.order_by.first().map_or(0, |item| item.expr.position);
    Err(SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).at(position))
}
