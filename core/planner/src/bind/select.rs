//! Binds SELECT.

use super::apply::conjuncts;
use super::binder::{Binder, BoundQuery, Clause, Typed};
use super::collated::{KeyRule, KeyUse};
use super::grouping::GroupKeys;
use super::output::SelectClauses;
use super::query::{check_width, ordinal};
use super::repeats;
use super::scope::{ColumnOrigin, ScopeColumn};
use super::sets::reads_set;
use crate::plan::{Field, LogicalPlan, RowLock};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{
    self, Distinct, ExprKind, LockingClause, ObjectName, Query, Select, SelectItem,
};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// The bound items of a select list.
pub(super) struct Items {
    pub(super) values: Vec<Typed>,
    pub(super) fields: Vec<Field>,
}

/// A key of ORDER BY or DISTINCT ON.
pub(super) enum OutputKey {
    /// The item of the select list at this position.
    Item(usize),
    /// A value that the select list does not contain.
    Own(Expr),
}

impl Items {
    /// Returns the key for a value. It is the first item that equals the value, if there is one.
    fn key(&self, expr: Expr) -> OutputKey {
        let at = self.values.iter().position(|value| value.expr == expr);
        at.map_or(OutputKey::Own(expr), OutputKey::Item)
    }

    /// Returns the key for an item. A volatile item has another value than an earlier one that looks the same.
    fn key_at(&self, at: usize) -> OutputKey {
        let expr = &self.values[at].expr;
        if expr.is_volatile() { OutputKey::Item(at) } else { self.key(expr.clone()) }
    }
}

impl Binder<'_> {
    /// Binds a SELECT, with the ORDER BY, LIMIT and locks of the `query` around it.
    /// `targets` are the types for untyped items, for example those of the columns of an INSERT.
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

        // Bind FROM and WHERE.
        self.check_locking(select, query)?;
        let locking = &query.locking;
        let plan = self.bind_from_items(&select.from, &|table| lock_of(locking, table))?;
        self.level().has_from = !select.from.is_empty();
        self.name_windows(&select.windows)?;
        self.check_locked_names(locking)?;
        let plan = if query.sample.is_empty() { plan } else { self.sampled(plan, query)? };
        let plan = self.filter(plan, select.filter.as_ref())?;

        // Bind the select list. An untyped value gets the type of its target, or else text.
        let mut items = self.items(&select.items, Clause::Select)?;
        check_width(items.values.len())?;
        for (at, value) in items.values.iter_mut().enumerate() {
            let target = targets.and_then(|targets| targets.get(at));
            if value.ty == DataType::Unknown && !is_side {
                let ty = target.map_or(DataType::Text, DataType::without_modifier);
                let rules = self.target.inserted.get(at).copied().unwrap_or_default();
                let given = self.with_interval_fields(value.clone(), &ty, rules)?;
                *value = self.coerce(given, &ty)?;
                items.fields[at].ty = ty;
            }
        }

        // Bind GROUP BY, HAVING and the keys of DISTINCT and ORDER BY.
        let mut keys = self.group_keys(&select.group_by, &mut items)?;
        let having =
            |condition| self.within(Clause::Having, |binder| binder.condition(condition, "HAVING"));
        let having = select.having.as_ref().map(having).transpose()?;
        let mut parts = self.with_keys(items, having, &select.distinct, query)?;

        repeats::unite(self.level(), select, query, &mut keys, &mut parts);
        let groups = self.level().groups() || !select.group_by.is_empty() || parts.having.is_some();
        if self.level().reads_work && self.level().groups() {
            let message =
                "aggregate functions are not allowed in a recursive query's recursive term";
            return Err(SqlError::new(sqlstate::INVALID_RECURSION, message));
        }
        self.check_locked_items(locking, groups)?;
        if query.is_cursor && !groups {
            self.add_row_ids(select, &mut parts.items);
        }

        // Add the grouping and the filter of HAVING to the plan.
        let plan = if groups {
            let plan = self.expand_keys(plan, &mut keys, &mut parts)?;
            self.group(plan, keys, &mut parts.all())?
        } else {
            plan
        };
        let plan = match &mut parts.having {
            Some(having) => {
                let width = plan.width();
                let input = Box::new(self.apply_subqueries(plan, &mut conjuncts(having)));
                let predicate = having.clone();
                LogicalPlan::Filter { input, predicate }.trimmed(width)
            }
            None => plan,
        };
        parts.having = None;
        self.output(plan, parts, select, query)
    }

    /// Calls the set-returning functions in keys of GROUP BY. All others are called after the grouping.
    fn expand_keys(
        &mut self,
        plan: LogicalPlan,
        keys: &mut GroupKeys,
        parts: &mut SelectClauses,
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
        let input = Box::new(self.apply_subqueries(plan, &mut conjuncts(&mut predicate)));
        Ok(LogicalPlan::Filter { input, predicate }.trimmed(width))
    }

    /// Binds the items of a select list or of RETURNING.
    pub(super) fn items(
        &mut self,
        items: &[SelectItem],
        clause: Clause,
    ) -> Result<Items, SqlError> {
        let mut out = Items { values: Vec::new(), fields: Vec::new() };
        for item in items {
            // An item that expands a row value yields one column for each field.
            if let Some(row) = self.expanded(item) {
                for (name, value) in self.within(clause, |binder| binder.fields_of(&row, true))? {
                    out.fields.push(self.field(name, &value));
                    out.values.push(value);
                }
                continue;
            }
            match item {
                SelectItem::Star { table, position } => {
                    for column in self.star(table.as_ref(), *position)? {
                        if column.origin == ColumnOrigin::Appended || column.name.is_empty() {
                            continue;
                        }
                        self.note_column(column.table_oid, column.attnum);
                        out.fields.push(column_field(&column));
                        let index = column.index;
                        let level = self.level();
                        budget::build(size_of::<Field>() + size_of::<Typed>());
                        budget::search(level.named.len());
                        if !level.named.iter().any(|(named, _)| *named == index) {
                            level.named.push((index, *position));
                        }
                        out.values.push(
                            Typed::new(column.value(level.column(index)), column.ty, *position)
                                .collated(column.collation)
                                .ruled(column.rules),
                        );
                    }
                }
                SelectItem::Expr { expr, alias } => {
                    let value = self.within(clause, |binder| binder.expr(expr))?;
                    let name = match alias {
                        Some(alias) => alias.text.clone(),
                        None => shardforge_parser::ast::column_name(expr),
                    };
                    out.fields.push(self.field(name, &value));
                    out.values.push(value);
                }
            }
        }
        self.respell_items(items);
        Ok(out)
    }

    /// Describes the result column for a value. Only a plain column of FROM has a table and a column number; others have 0.
    fn field(&mut self, name: String, value: &Typed) -> Field {
        let column = match &value.expr {
            Expr::Column(index) => {
                self.level().scope.columns.iter().find(|column| column.index == *index)
            }
            _ => None,
        };
        let (table_oid, column) = column.map_or((0, 0), |column| (column.table_oid, column.attnum));
        Field {
            name,
            ty: value.ty.clone(),
            collation: value.collation.clone(),
            table_oid,
            column,
            rules: value.rules,
        }
    }

    /// Returns the columns for `*` or `table.*`. A bare `*` omits the columns that USING or NATURAL has merged into another.
    fn star(
        &mut self,
        table: Option<&ObjectName>,
        position: u32,
    ) -> Result<Vec<ScopeColumn>, SqlError> {
        let has_from = self.level().has_from;
        let scope = &self.levels[self.levels.len() - 1].scope;
        let Some(table) = table else {
            if scope.columns.is_empty() && !has_from {
                let message = "SELECT * with no tables specified is not valid";
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
            }
            return Ok(scope.columns.iter().filter(|c| !c.merged).cloned().collect());
        };
        if let Some(database) = table.database() {
            self.check_database(database, &table.parts)?;
        }
        let schema = table.schema().map(|schema| schema.text.as_str());
        let name = &table.name().text;
        let columns: Vec<_> = scope.of_table(schema, name).cloned().collect();
        if !scope.has_table(schema, name) {
            let message = format!("missing FROM-clause entry for table \"{name}\"");
            return Err(SqlError::new(sqlstate::UNDEFINED_TABLE, message).at(position));
        }
        Ok(columns)
    }

    /// Binds a key of GROUP BY. A name refers to a column of FROM, or else to an output column, as in
    /// PostgreSQL.
    pub(super) fn group_key(&mut self, expr: &ast::Expr, items: &Items) -> Result<Typed, SqlError> {
        let bound = self.within(Clause::GroupBy, |binder| binder.value(expr));
        if let Ok(key) = &bound {
            self.check_sortable(&key.ty, "equality", expr.position)?;
        }
        match (&bound, &expr.kind) {
            (Err(error), ExprKind::Column(names))
                if error.state == sqlstate::UNDEFINED_COLUMN && names.len() == 1 =>
            {
                match named_item(items, &names[0], "GROUP BY")? {
                    Some(at) => Ok(items.values[at].clone()),
                    None => bound,
                }
            }
            _ => bound,
        }
    }

    /// Binds ORDER BY and DISTINCT, and returns all clauses.
    fn with_keys(
        &mut self,
        items: Items,
        having: Option<Expr>,
        distinct: &Distinct,
        query: &Query,
    ) -> Result<SelectClauses, SqlError> {
        let mut order = Vec::new();
        let mut rules = Vec::new();
        for item in &query.order_by {
            order.push(self.output_value(&item.expr, &items, "ORDER BY", &mut rules)?);
        }
        let distinct_on = self.distinct_on(distinct, &items, &mut rules)?;
        Ok(SelectClauses { items, having, order, distinct_on, rules })
    }

    /// Binds a key of ORDER BY or DISTINCT ON, and appends its rule. A name or number refers to an output column first.
    fn output_value(
        &mut self,
        expr: &ast::Expr,
        items: &Items,
        clause: &str,
        rules: &mut Vec<KeyRule>,
    ) -> Result<OutputKey, SqlError> {
        if let ExprKind::Literal(_) = &expr.kind
            && let Some(at) = ordinal(expr, items.values.len(), clause)?
        {
            self.check_sortable(&items.fields[at].ty, "ordering", expr.position)?;
            rules.push(self.clause_rule(&items.values[at], KeyUse::Order)?);
            return Ok(items.key_at(at));
        }
        if let ExprKind::Column(names) = &expr.kind
            && let [name] = names.as_slice()
            && let Some(first) = named_item(items, name, clause)?
        {
            self.check_sortable(&items.fields[first].ty, "ordering", expr.position)?;
            rules.push(self.clause_rule(&items.values[first], KeyUse::Order)?);
            return Ok(items.key_at(first));
        }
        budget::search(items.values.len());
        let value = self.within(Clause::OrderBy, |binder| binder.value(expr))?;
        self.check_sortable(&value.ty, "ordering", expr.position)?;
        rules.push(self.clause_rule(&value, KeyUse::Order)?);
        Ok(items.key(value.expr))
    }

    /// Returns the keys of DISTINCT ON. For DISTINCT it checks the types of the items.
    fn distinct_on(
        &mut self,
        distinct: &Distinct,
        items: &Items,
        rules: &mut Vec<KeyRule>,
    ) -> Result<Option<Vec<OutputKey>>, SqlError> {
        match distinct {
            Distinct::On(keys) => keys
                .iter()
                .map(|key| self.output_value(key, items, "SELECT DISTINCT ON", rules).map(Some))
                .collect(),
            Distinct::All => {
                let check =
                    |value: &Typed| self.check_sortable(&value.ty, "equality", value.position);
                items.values.iter().try_for_each(check).map(|()| None)
            }
            Distinct::No => Ok(None),
        }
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

    /// Fails with 0A000 if a query with a locking clause calls a function whose result does not belong to one row of its tables.
    fn check_locked_items(
        &mut self,
        locking: &[LockingClause],
        groups: bool,
    ) -> Result<(), SqlError> {
        let Some(lock) = locking.first() else { return Ok(()) };
        let level = self.level();
        let what = match () {
            () if groups => "aggregate functions",
            () if !level.windows.is_empty() => "window functions",
            () if level.sets.iter().any(Option::is_some) => {
                "set-returning functions in the target list"
            }
            () => return Ok(()),
        };
        Err(not_lockable(lock, what))
    }
}

/// Returns the error for a locking clause in a query whose rows are not rows of tables.
pub(super) fn not_lockable(lock: &LockingClause, what: &str) -> SqlError {
    let message = format!("{} is not allowed with {what}", lock.strength.clause());
    SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
}

/// Returns the position of the result column with a name. Fails with 42702 if columns with different values have it.
fn named_item(items: &Items, name: &ast::Name, clause: &str) -> Result<Option<usize>, SqlError> {
    let mut found = (0..items.fields.len()).filter(|at| items.fields[*at].name == name.text);
    let Some(first) = found.next() else { return Ok(None) };
    let value = |at: usize| super::grouping::undistinguished(&items.values[at].expr);
    if found.any(|other| value(other) != value(first)) {
        let message = format!("{clause} \"{name}\" is ambiguous");
        return Err(SqlError::new(sqlstate::AMBIGUOUS_COLUMN, message).at(name.position));
    }
    Ok(Some(first))
}

/// Returns the strongest lock among the clauses such as FOR UPDATE that apply to a table. A clause without OF applies to all.
fn lock_of(locking: &[LockingClause], table: &str) -> Option<RowLock> {
    let applies = |clause: &&LockingClause| {
        clause.of.is_empty() || clause.of.iter().any(|name| name.text == table)
    };
    let strongest = locking.iter().filter(applies).max_by_key(|clause| clause.strength)?;
    // NOWAIT in any clause applies, and otherwise SKIP LOCKED.
    let is_requested =
        |wait: &ast::LockWait| locking.iter().filter(applies).any(|clause| clause.wait == *wait);
    let wait = [ast::LockWait::NoWait, ast::LockWait::SkipLocked].into_iter().find(is_requested);
    Some(RowLock { strength: strongest.strength, wait: wait.unwrap_or(ast::LockWait::Wait) })
}

pub(super) fn column_field(column: &ScopeColumn) -> Field {
    Field {
        name: column.name.clone(),
        ty: column.ty.clone(),
        collation: column.collation.clone(),
        table_oid: column.table_oid,
        column: column.attnum,
        rules: column.rules,
    }
}
