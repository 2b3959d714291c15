//! Binds queries: set operations, VALUES, and the ORDER BY and LIMIT of a whole query.

use super::binder::{Binder, BoundQuery, Clause, Level, Typed};
use super::collated::{KeyUse, nondeterministic, set_by_keys};
use super::collation::outside;
use super::domain::common_rules;
use super::scope::{ColumnOrigin, Presence};
use super::scope::{Scope, ScopeColumn};
use super::select::not_lockable;
use super::types;
use crate::catalog::objects::TypeRules;
use crate::plan::{Field, LogicalPlan, SortKey};
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_parser::ast::{
    self, ExprKind, Literal, OrderItem, Query, SetBody, SetOperation, SetOperator,
};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::types::{CastContext, DataType};

/// The estimated memory of a query without its expressions: its syntax tree and its plan.
const QUERY_BYTES: usize = 2 << 10;

impl Binder<'_> {
    /// Binds a query in the innermost level. `targets` are the types for values without a type, for example
    /// those of an INSERT's columns. Without `targets` they become text.
    pub(super) fn query(
        &mut self,
        query: &Query,
        targets: Option<&[DataType]>,
    ) -> Result<BoundQuery, SqlError> {
        budget::build(QUERY_BYTES);
        self.query_level(query, targets)
    }

    /// Binds WITH and the body for `query`. The names of WITH are visible only until it returns.
    fn query_level(
        &mut self,
        query: &Query,
        targets: Option<&[DataType]>,
    ) -> Result<BoundQuery, SqlError> {
        let visible = self.visible_ctes.len();
        // The flag marks a side of a set operation. It applies to the body, so a SELECT in WITH must not consume it.
        let is_side = std::mem::take(&mut self.is_side);
        let renewed = self.with(query)?;
        let bound = match &query.body {
            SetBody::Select(select) => {
                self.is_side = is_side;
                self.select(select, query, targets)
            }
            body => {
                if let Some(lock) = query.locking.first() {
                    return Err(not_lockable(lock, "UNION/INTERSECT/EXCEPT or VALUES"));
                }
                let bound = self.set_body(body, targets)?;
                self.order_and_limit(bound, query)
            }
        };
        self.visible_ctes.truncate(visible);
        Ok(self.renewed(bound?, renewed))
    }

    /// Binds a query body or an operand of a set operation, without the clauses around it. `targets` is as for `query`.
    pub(super) fn set_body(
        &mut self,
        body: &SetBody,
        targets: Option<&[DataType]>,
    ) -> Result<BoundQuery, SqlError> {
        budget::build(QUERY_BYTES);
        match body {
            SetBody::Select(select) => {
                let (bound, _) = self.side(|binder| {
                    // `select` takes ORDER BY, LIMIT and locks from a query. This one has none of them.
                    let bare = Query::of(SetBody::Values(Vec::new()));
                    binder.select(select, &bare, targets)
                })?;
                Ok(bound)
            }
            SetBody::Values(rows) => {
                self.is_side = false;
                self.values(rows, targets)
            }
            SetBody::Query(query) => {
                let (bound, _) = self.side(|binder| binder.query(query, targets))?;
                Ok(bound)
            }
            SetBody::Operation(operation) => self.set_operation(operation),
            SetBody::Change(_) => {
                Err(SqlError::unsupported("a data-modifying statement in a query"))
            }
        }
    }

    /// Binds one side of a set operation. It cannot read names of the other side, but it is on the same
    /// level.
    fn side<R>(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<R, SqlError>,
    ) -> Result<(R, ()), SqlError> {
        let level = self.level();
        let scope = std::mem::take(&mut level.scope);
        let named = std::mem::take(&mut level.named);
        let windows = std::mem::take(&mut level.named_windows);
        let has_from = level.has_from;
        let reads_work = std::mem::take(&mut level.reads_work);
        let result = bind(self);
        let level = self.level();
        (level.scope, level.named, level.named_windows) = (scope, named, windows);
        (level.has_from, level.reads_work) = (has_from, reads_work);
        Ok((result?, ()))
    }

    /// Binds UNION, INTERSECT or EXCEPT. `is_side` keeps the literals of each side untyped, so that the other side can type them.
    fn set_operation(&mut self, operation: &SetOperation) -> Result<BoundQuery, SqlError> {
        // A chain of UNIONs is as deep as it is long. A loop needs no stack for it.
        let mut spine = vec![operation];
        let mut leftmost = &operation.left;
        while let SetBody::Operation(inner) = leftmost {
            spine.push(inner);
            leftmost = &inner.left;
        }
        self.is_side = true;
        let mut left = self.set_body(leftmost, None)?;
        while let Some(operation) = spine.pop() {
            self.is_side = true;
            let right = match operation.op {
                SetOperator::Union => self.set_body(&operation.right, None),
                SetOperator::Intersect => self.without_recursion("INTERSECT", |binder| {
                    binder.set_body(&operation.right, None)
                }),
                SetOperator::Except => self
                    .without_recursion("EXCEPT", |binder| binder.set_body(&operation.right, None)),
            };
            left = self.combine(operation, left, right?)?;
        }
        Ok(left)
    }

    /// Applies the operator of `operation` to its two bound sides.
    pub(super) fn combine(
        &mut self,
        operation: &SetOperation,
        left: BoundQuery,
        right: BoundQuery,
    ) -> Result<BoundQuery, SqlError> {
        let word = match operation.op {
            SetOperator::Union => "UNION",
            SetOperator::Intersect => "INTERSECT",
            SetOperator::Except => "EXCEPT",
        };
        if left.fields.len() != right.fields.len() {
            let message = format!("each {word} query must have the same number of columns");
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }

        // Each result column has the name from the left side, and the common type and collation of both.
        let mut fields = Vec::with_capacity(left.fields.len());
        for (l, r) in left.fields.iter().zip(&right.fields) {
            let ty = types::common([&l.ty, &r.ty].into_iter())
                .map_err(|(one, other)| super::special::no_common_type(word, &one, &other, 0))?;
            if !operation.all || word != "UNION" {
                self.check_sortable(&ty, "equality", 0)?;
            }
            let rules = TypeRules::common([l.rules, r.rules]);
            let collation = self.set_collation(operation, fields.len(), [l, r])?;
            fields.push(Field {
                name: l.name.clone(),
                ty,
                collation,
                table_oid: 0,
                column: 0,
                rules,
            });
        }

        // Duplicates are found by the keys of the collations, if a column has one.
        let on = if operation.all && word == "UNION" { None } else { self.row_keys(&fields)? };
        // The last operator of a chain removes all duplicates.
        let left = match self.retype(left, &fields)? {
            LogicalPlan::Distinct { input, on: None } if !operation.all => *input,
            other => other,
        };
        let right = self.retype(right, &fields)?;

        // UNION appends its inputs, and a chain of them shares one node. INTERSECT and EXCEPT continue below.
        let intersect = match operation.op {
            SetOperator::Union => {
                let mut inputs = match left {
                    LogicalPlan::Append { inputs } => inputs,
                    other => vec![other],
                };
                inputs.push(right);
                let append = LogicalPlan::Append { inputs };
                let plan = if operation.all {
                    append
                } else {
                    LogicalPlan::Distinct { input: Box::new(append), on }
                };
                return Ok(BoundQuery { plan, fields });
            }
            SetOperator::Intersect => true,
            SetOperator::Except => false,
        };
        let plan = match (on, operation.all) {
            (Some(_), true) => return Err(nondeterministic(&format!("{word} ALL"))),
            (Some(keys), false) => set_by_keys(intersect, [left, right], keys, &fields),
            (None, all) => {
                LogicalPlan::SetOperation { intersect, all, left: left.into(), right: right.into() }
            }
        };
        Ok(BoundQuery { plan, fields })
    }

    /// Casts the columns of a query to the types of `fields`.
    pub(super) fn retype(
        &mut self,
        mut bound: BoundQuery,
        fields: &[Field],
    ) -> Result<LogicalPlan, SqlError> {
        for (at, (from, to)) in bound.fields.iter_mut().zip(fields).enumerate() {
            if from.ty == DataType::Unknown
                && let Some(expr) = output(&mut bound.plan, at)
            {
                let value = Typed::new(expr.clone(), DataType::Unknown, 0);
                *expr = self.coerce(value, &to.ty)?.expr;
                from.ty = to.ty.clone();
            }
        }
        if bound.fields.iter().zip(fields).all(|(from, to)| from.ty == to.ty) {
            return Ok(bound.plan);
        }
        let mut exprs = Vec::with_capacity(fields.len());
        for (index, (from, to)) in bound.fields.iter().zip(fields).enumerate() {
            let column = Typed::new(Expr::Column(index), from.ty.clone(), 0);
            exprs.push(
                self.converted(column, &to.ty, shardforge_value::types::CastContext::Assignment)?
                    .expr,
            );
        }
        Ok(LogicalPlan::Project { input: Box::new(bound.plan), exprs })
    }

    /// Binds VALUES as a query.
    pub(super) fn values(
        &mut self,
        rows: &[Vec<ast::Expr>],
        targets: Option<&[DataType]>,
    ) -> Result<BoundQuery, SqlError> {
        // Bind the values, and arrange them by column.
        let width = rows.first().map_or(0, Vec::len);
        let mut columns: Vec<Vec<Typed>> = vec![Vec::with_capacity(rows.len()); width];
        for row in rows {
            if row.len() != width {
                let message = "VALUES lists must all be the same length";
                let position = row.first().map_or(0, |value| value.position);
                return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(position));
            }
            for (value, column) in row.iter().zip(&mut columns) {
                let value = self.within(Clause::Values, |binder| binder.expr(value))?;
                column.push(value);
            }
        }

        // Give each column one type, and rebuild the rows.
        let mut fields = Vec::with_capacity(width);
        let mut out: Vec<Vec<Expr>> = vec![Vec::with_capacity(width); rows.len()];
        for (at, mut column) in columns.into_iter().enumerate() {
            // A column of only untyped values takes the type of its target.
            if let Some(target) = targets.and_then(|targets| targets.get(at))
                && column.iter().all(|value| value.ty == DataType::Unknown)
            {
                let target = target.without_modifier();
                column = column
                    .into_iter()
                    .map(|value| self.coerce(value, &target))
                    .collect::<Result<_, _>>()?;
            }
            let rules = common_rules(&column);
            let collation = outside(&self.common_collation(&column)?);
            let (exprs, ty) = self.unify("VALUES", column)?;
            for (row, expr) in out.iter_mut().zip(exprs) {
                row.push(expr);
            }
            let name = format!("column{}", at + 1);
            fields.push(Field { name, ty, collation, table_oid: 0, column: 0, rules });
        }
        Ok(BoundQuery { plan: self.constant_rows(out, width), fields })
    }

    /// Binds ORDER BY and LIMIT of a query whose result columns are the only names in scope.
    pub(super) fn order_and_limit(
        &mut self,
        bound: BoundQuery,
        query: &Query,
    ) -> Result<BoundQuery, SqlError> {
        let BoundQuery { mut plan, fields } = bound;
        let mut order = Vec::new();
        if !query.order_by.is_empty() {
            // Bind the sort keys in a temporary scope of the result columns.
            let columns = fields.iter().enumerate().map(|(index, field)| ScopeColumn {
                table: None,
                schema: None,
                name: field.name.clone(),
                ty: field.ty.clone(),
                collation: outside(&field.collation),
                table_oid: 0,
                attnum: 0,
                rules: field.rules,
                index,
                primary: false,
                merged: false,
                is_whole: false,
                row_oid: 0,
                is_required: false,
                presence: Presence::Always,
                cast_from: None,
                origin: ColumnOrigin::Derived,
            });
            let scope = Scope { columns: columns.collect(), locked: Vec::new() };
            let before = std::mem::replace(&mut self.level().scope, scope);
            let keys = query.order_by.iter().map(|item| self.output_key(item, &fields));
            let keys = keys.collect::<Result<Vec<_>, _>>();
            self.level().scope = before;
            order = keys?;
            plan = LogicalPlan::Sort { input: Box::new(plan), keys: order.clone() };
        }
        let plan = self.limit(plan, query, &order)?;
        Ok(BoundQuery { plan, fields })
    }

    /// Binds a key of ORDER BY that must be the number or the name of one of the result columns `fields`.
    fn output_key(&mut self, item: &OrderItem, fields: &[Field]) -> Result<SortKey, SqlError> {
        let (index, collation) = match ordinal(&item.expr, fields.len(), "ORDER BY")? {
            Some(index) => (index, fields[index].collation.clone()),
            None => match self.within(Clause::OrderBy, |binder| binder.value(&item.expr)) {
                Ok(Typed { expr: Expr::Column(index), collation, .. }) if index < fields.len() => {
                    (index, collation)
                }
                Err(error) => return Err(error),
                Ok(_) => {
                    let message = "invalid UNION/INTERSECT/EXCEPT ORDER BY clause";
                    return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message)
                        .detail(
                            "Only result column names can be used, not expressions or functions.",
                        )
                        .at(item.expr.position));
                }
            },
        };
        self.check_sortable(&fields[index].ty, "ordering", item.expr.position)?;
        let rule = self.key_rule(&collation, &fields[index].ty, KeyUse::Order)?;
        Ok(sort_key(rule.key(Expr::Column(index)), item))
    }

    /// Binds LIMIT and OFFSET. `order` is that of the plan's rows.
    pub(super) fn limit(
        &mut self,
        plan: LogicalPlan,
        query: &Query,
        order: &[SortKey],
    ) -> Result<LogicalPlan, SqlError> {
        if query.with_ties && order.is_empty() {
            let message = "WITH TIES cannot be specified without ORDER BY clause";
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }
        if query.limit.is_none() && query.offset.is_none() {
            return Ok(plan);
        }
        let limit = self.row_count(query.limit.as_ref(), "LIMIT")?;
        let offset = self.row_count(query.offset.as_ref(), "OFFSET")?;
        if limit.is_none() && offset.is_none() {
            return Ok(plan);
        }
        let ties = query.with_ties.then(|| order.to_vec());
        Ok(LogicalPlan::Limit { input: Box::new(plan), limit, offset, ties })
    }

    /// Binds the argument of the clause `what`, LIMIT or OFFSET, as `bigint`. Returns `None` if it is absent or a constant NULL.
    fn row_count(
        &mut self,
        count: Option<&ast::Expr>,
        what: &str,
    ) -> Result<Option<Expr>, SqlError> {
        let Some(count) = count else { return Ok(None) };
        // LIMIT cannot read the columns of the query.
        let scope = std::mem::take(&mut self.level().scope);
        let value = self.within(Clause::Limit, |binder| binder.expr(count));
        self.level().scope = scope;
        let mut value = value.map_err(|error| match error.state {
            sqlstate::UNDEFINED_COLUMN => {
                let message = format!("argument of {what} must not contain variables");
                SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).at(count.position)
            }
            _ => error,
        })?;
        self.detach([&mut value.expr])?;
        let from = value.ty.base_name().into_owned();
        match self.try_coerce(value, &DataType::Int8, CastContext::Assignment)? {
            Some(value) if matches!(value.expr, Expr::Const(Datum::Null, _)) => Ok(None),
            Some(value) => Ok(Some(value.expr)),
            None => {
                let message = format!("argument of {what} must be type bigint, not type {from}");
                Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(count.position))
            }
        }
    }
}

/// Returns the expression that computes a column of a SELECT.
fn output(plan: &mut LogicalPlan, column: usize) -> Option<&mut Expr> {
    match plan {
        LogicalPlan::Project { exprs, .. } => exprs.get_mut(column),
        LogicalPlan::Limit { input, .. } => output(input, column),
        _ => None, // its types are determined
    }
}

impl Level {
    /// Whether the query of this level has aggregates or calls GROUPING.
    pub(super) fn groups(&self) -> bool {
        !self.aggregates.is_empty() || !self.groupings.is_empty()
    }
}

/// Returns the output column that an integer constant in ORDER BY or GROUP BY refers to.
pub(super) fn ordinal(
    expr: &ast::Expr,
    width: usize,
    clause: &str,
) -> Result<Option<usize>, SqlError> {
    let ExprKind::Literal(literal) = &expr.kind else { return Ok(None) };
    let number = match literal {
        Literal::Number(digits) => digits.parse::<usize>().ok(),
        _ => None,
    };
    let Some(number) = number else {
        let message = format!("non-integer constant in {clause}");
        return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).at(expr.position));
    };
    if number == 0 || width < number {
        let message = format!("{clause} position {number} is not in select list");
        let state = sqlstate::INVALID_COLUMN_REFERENCE;
        return Err(SqlError::new(state, message).at(expr.position));
    }
    Ok(Some(number - 1))
}

/// Returns a sort key with the direction of `item`. By default, nulls are larger than all values.
pub(super) fn sort_key(expr: Expr, item: &OrderItem) -> SortKey {
    SortKey {
        expr,
        descending: item.descending,
        nulls_first: item.nulls_first.unwrap_or(item.descending),
    }
}

/// Returns an error if a result has too many columns.
pub(super) fn check_width(width: usize) -> Result<(), SqlError> {
    if limit::COLUMNS_MAX < width {
        let message = format!("target lists can have at most {} entries", limit::COLUMNS_MAX);
        return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message));
    }
    Ok(())
}
