//! Binds aggregate functions and GROUP BY.

use super::apply::apply_with;
use super::binder::{AGGREGATE_BASE, Binder, Clause, GROUPING_BASE, SLOT_BASE, Typed, WINDOW_BASE};
use super::coerce::cast_to;
use super::grouping::{GroupKeys, grouping_value};
use super::registry::{Choice, choose_function};
use super::scope::Scope;
use crate::plan::{Aggregate, LogicalPlan, SortKey};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::FunctionCall;
use shardforge_value::aggregate::{AggregateCall, AggregateKind, is_ordered_set, resolve};
use shardforge_value::expr::Expr;
use shardforge_value::types::{CastContext, DataType};

impl Binder<'_> {
    /// Binds a call of an aggregate function. The result is a column of the grouping, which is built later.
    pub(super) fn aggregate(
        &mut self,
        call: &FunctionCall,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let name = call.name.name().text.clone();
        if 1 < call.within_group.len() {
            return Err(SqlError::unsupported("several values in WITHIN GROUP").at(position));
        }
        let captures: Vec<usize> = self.levels.iter().map(|level| level.captures.len()).collect();
        let is_nested = std::mem::replace(&mut self.level().in_aggregate, true);
        let parts = self.aggregate_parts(call);
        self.level().in_aggregate = is_nested;
        let (args, filter, mut order_by) = parts?;
        if is_ordered_set(&name) == call.within_group.is_empty() {
            let types: Vec<DataType> = args.iter().map(|arg| arg.ty.clone()).collect();
            return Err(super::call::no_function(&name, &types, position));
        }
        let written: Vec<Expr> =
            args.iter().filter(|_| call.distinct).map(|arg| arg.expr.clone()).collect();
        let (resolved, args) = self.resolved_aggregate(call, args, position)?;
        // PostgreSQL removes duplicates by sorting, and applications rely on that order.
        if resolved.kind.keeps_arguments() && !written.iter().any(Expr::is_volatile) {
            let varying = written.into_iter().filter(|expr| !expr.columns().is_empty());
            order_by.extend(varying.map(|expr| SortKey {
                expr,
                descending: false,
                nulls_first: false,
            }));
        }
        let AggregateCall { kind, args: arg_types, returns: ty } = resolved;
        if let (true, Some(key), Some(value)) =
            (is_ordered_set(&name), order_by.first_mut(), args.first())
        {
            key.expr.clone_from(value);
        }
        let distinct = call.distinct;
        let mut aggregate =
            Aggregate { kind, name, args, arg_types, distinct, filter, order_by, ty: ty.clone() };
        let (innermost, depth) = (self.levels.len() - 1, self.level_of(&mut aggregate));
        if depth < innermost {
            self.move_out(&mut aggregate, depth, position)?;
            // The levels between read the result, and not the arguments.
            for (level, count) in self.levels.iter_mut().zip(captures).skip(depth + 1) {
                level.captures.truncate(count);
            }
        }
        let level = &mut self.levels[depth];
        level.check_aggregate_place(position)?;
        // Each volatile call has its own value, unless ORDER BY repeats an item of the select list.
        let is_own =
            level.clause != Clause::OrderBy && aggregate.exprs_mut().any(|expr| expr.is_volatile());
        let aggregates = &mut level.aggregates;
        let at = aggregates.iter().position(|known| !is_own && *known == aggregate);
        let column = AGGREGATE_BASE
            + at.unwrap_or_else(|| {
                aggregates.push(aggregate);
                aggregates.len() - 1
            });
        let expr =
            if depth < innermost { self.capture(depth, column, &ty) } else { Expr::Column(column) };
        Ok(Typed { expr, ty, position })
    }

    /// Returns the level that an aggregate belongs to: the innermost one whose columns it reads, or else the current one.
    fn level_of(&mut self, aggregate: &mut Aggregate) -> usize {
        let innermost = self.levels.len() - 1;
        let mut open: Vec<Expr> = aggregate.exprs_mut().map(|expr| expr.clone()).collect();
        let mut depth = None;
        while let Some(expr) = open.pop() {
            expr.walk(&mut |part| match part {
                Expr::Column(_) => depth = Some(innermost),
                Expr::Param(slot @ SLOT_BASE..) => {
                    depth = depth.max(self.source_of(*slot).map(|(own, _)| own))
                }
                Expr::Subquery(number) => {
                    let subquery =
                        self.level().subqueries.get_mut(*number).and_then(Option::as_mut);
                    open.extend(
                        subquery
                            .into_iter()
                            .flat_map(|own| own.operands())
                            .map(|expr| expr.clone()),
                    );
                }
                _ => {} // reads no row
            });
        }
        depth.unwrap_or(innermost)
    }

    /// Returns the level and the column whose value a parameter passes to the current level.
    fn source_of(&self, slot: usize) -> Option<(usize, usize)> {
        self.levels.iter().skip(1).enumerate().find_map(|(depth, inner)| {
            inner.captures.iter().find_map(|capture| match capture {
                (own, Expr::Column(column)) if *own == slot => Some((depth, *column)),
                _ => None, // another value, or one that this level only passes on
            })
        })
    }

    /// Changes an aggregate of the current level into one over the rows of the outer level `depth`.
    fn move_out(
        &mut self,
        aggregate: &mut Aggregate,
        depth: usize,
        position: u32,
    ) -> Result<(), SqlError> {
        let refused =
            |message: &str| Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(position));
        let outer = &self.levels[depth];
        if !outer.has_from && outer.clause.refuses_aggregates().is_none() {
            return refused(
                "aggregate functions are not allowed in FROM clause of their own query level",
            );
        }
        let mut open: Vec<&mut Expr> = aggregate.exprs_mut().collect();
        while let Some(part) = open.pop() {
            match *part {
                Expr::Param(slot) => match self.source_of(slot).filter(|(own, _)| *own == depth) {
                    Some((_, GROUPING_BASE..)) => {
                        return refused("aggregate function calls cannot be nested");
                    }
                    Some((_, column)) => *part = Expr::Column(column),
                    None => {} // has the same value in both levels
                },
                Expr::Subquery(_) => {
                    return Err(SqlError::unsupported(
                        "a subquery in an aggregate of an outer query",
                    )
                    .at(position));
                }
                _ => open.extend(part.children_mut()),
            }
        }
        Ok(())
    }

    /// Chooses the aggregate for the types of its arguments and casts them.
    pub(super) fn resolved_aggregate(
        &mut self,
        call: &FunctionCall,
        args: Vec<Typed>,
        position: u32,
    ) -> Result<(AggregateCall, Vec<Expr>), SqlError> {
        let name = &call.name.name().text;
        let begins_lines = args.first().is_some_and(|arg| {
            arg.ty.element().is_some() || matches!(arg.ty, DataType::Row(_) | DataType::Record)
        });
        let args = self.json_values(name, args, position)?;
        let types: Vec<DataType> = args.iter().map(|arg| arg.ty.clone()).collect();
        let Some(mut resolved) = resolve(name, &types) else {
            return Err(super::call::no_function(name, &types, position));
        };
        if let AggregateKind::JsonAgg { lines, binary: false } = &mut resolved.kind {
            *lines = begins_lines;
        }
        let args = args
            .into_iter()
            .zip(&resolved.args)
            .map(|(arg, ty)| Ok(self.coerce(arg, ty)?.expr))
            .collect::<Result<Vec<_>, SqlError>>()?;
        Ok((resolved, args))
    }

    /// Converts the arguments of an aggregate for JSON: the value to JSON, and the key of a member to text.
    fn json_values(
        &mut self,
        name: &str,
        mut args: Vec<Typed>,
        position: u32,
    ) -> Result<Vec<Typed>, SqlError> {
        let (convert, count) = match name {
            "json_agg" => ("to_json", 1),
            "jsonb_agg" => ("to_jsonb", 1),
            "json_object_agg" => ("to_json", 2),
            "jsonb_object_agg" => ("to_jsonb", 2),
            _ => return Ok(args),
        };
        if args.len() != count {
            return Ok(args); // there is no such aggregate
        }
        let Some(value) = args.pop() else { return Ok(args) };
        if let Some(key) = args.pop() {
            let key = super::call::padded(self.decided(key)?);
            args.push(cast_to(key, &DataType::Text, CastContext::Explicit)?);
        }
        let value = self.decided(value)?;
        if let Choice::One(candidate) = choose_function(convert, std::slice::from_ref(&value.ty)) {
            args.push(self.call_candidate(&candidate, vec![value], position)?);
        }
        Ok(args)
    }

    #[allow(clippy::type_complexity)]
    fn aggregate_parts(
        &mut self,
        call: &FunctionCall,
    ) -> Result<(Vec<Typed>, Option<Expr>, Vec<SortKey>), SqlError> {
        let mut args = call.args.iter().map(|arg| self.expr(arg)).collect::<Result<Vec<_>, _>>()?;
        for arg in args.iter().filter(|_| !call.within_group.is_empty()) {
            if !arg.expr.columns().is_empty() {
                let what = "a column as the direct argument of an ordered-set aggregate";
                return Err(SqlError::unsupported(what).at(arg.position));
            }
        }
        let filter = match &call.filter {
            Some(filter) => Some(self.condition(filter, "FILTER")?),
            None => None,
        };
        let mut order_by = Vec::with_capacity(call.order_by.len());
        for item in call.order_by.iter().chain(&call.within_group) {
            let key = self.value(&item.expr)?;
            if !call.within_group.is_empty() {
                args.insert(0, key.clone());
            }
            order_by.push(SortKey {
                expr: key.expr,
                descending: item.descending,
                nulls_first: item.nulls_first.unwrap_or(item.descending),
            });
        }
        Ok((args, filter, order_by))
    }

    /// Builds the grouping. Changes `exprs` from expressions over its input into expressions over its result.
    pub(super) fn group(
        &mut self,
        input: LogicalPlan,
        mut grouping: GroupKeys,
        exprs: &mut [&mut Expr],
    ) -> Result<LogicalPlan, SqlError> {
        let level = self.level();
        let mut aggregates = std::mem::take(&mut level.aggregates);
        // The other clauses are compared with the keys as they were before their subqueries became columns.
        let mut computed = grouping.keys.clone();
        let input = apply_with(input, &mut level.subqueries, |applied| {
            for Aggregate { args, filter, order_by, .. } in &mut aggregates {
                let values = args.iter_mut().chain(order_by.iter_mut().map(|key| &mut key.expr));
                applied.place_filtered(filter.as_mut(), values);
            }
            computed.iter_mut().for_each(|key| applied.place(key));
        });
        let (scope, named) = (std::mem::take(&mut level.scope), std::mem::take(&mut level.named));
        let mut used: Vec<usize> = exprs.iter().flat_map(|expr| expr.columns()).collect();
        used.extend(level.exprs().into_iter().flat_map(|expr| expr.columns()));
        let keyed_tables = match grouping.sets.is_empty() {
            true => add_dependent_columns(&scope, &mut grouping.keys, &used),
            false => Vec::new(),
        };
        let number = grouping.keys.len() + aggregates.len();
        let groupings = std::mem::take(&mut level.groupings);
        let groupings = groupings.iter().map(|call| grouping_value(call, &grouping, number));
        let groupings = groupings.collect::<Result<Vec<_>, _>>()?;
        let keys = &grouping.keys;
        let regroup =
            Regroup { keys, groupings: &groupings, scope: &scope, named: &named, is_outer: false };
        for expr in exprs {
            regroup.convert(expr)?;
        }
        for (_, value) in level.subqueries.iter().flatten().flat_map(|subquery| &subquery.outer) {
            Regroup { is_outer: true, ..regroup }.convert(&mut value.clone())?;
        }
        for expr in level.exprs() {
            regroup.convert(expr)?;
        }
        (level.scope, level.named) = (scope, named);
        self.views.note_primary_keys(keyed_tables);
        let GroupKeys { mut keys, sets } = grouping;
        keys.splice(..computed.len(), computed);
        Ok(LogicalPlan::Aggregate { input: Box::new(input), keys, aggregates, sets })
    }
}

/// Adds the columns in `used` as keys if the whole primary key of their table is grouped by: they depend on it.
/// Returns the OIDs of these tables.
fn add_dependent_columns(scope: &Scope, keys: &mut Vec<Expr>, used: &[usize]) -> Vec<u32> {
    let mut tables = Vec::new();
    for (table, primary) in primary_keys(scope) {
        let covered = primary.iter().all(|column| keys.contains(&Expr::Column(*column)));
        if !covered || primary.is_empty() {
            continue;
        }
        for column in scope.columns.iter().filter(|c| c.table.as_deref() == Some(&table)) {
            let key = Expr::Column(column.index);
            if used.contains(&column.index) && !keys.contains(&key) {
                keys.push(key);
                tables.push(column.table_oid);
            }
        }
    }
    tables
}

/// Converts expressions over the input of a grouping to expressions over its result.
struct Regroup<'a> {
    keys: &'a [Expr],
    /// The values of GROUPING.
    groupings: &'a [Expr],
    scope: &'a Scope,
    /// Columns with the position of their first mention.
    named: &'a [(usize, u32)],
    /// Whether a subquery reads the expressions. Only the text of an error differs.
    is_outer: bool,
}

impl Regroup<'_> {
    fn convert(&self, expr: &mut Expr) -> Result<(), SqlError> {
        if let Some(at) = self.keys.iter().position(|key| key == expr) {
            *expr = Expr::Column(at);
            return Ok(());
        }
        if let Expr::Column(index) = expr {
            match *index {
                WINDOW_BASE.. => {} // replaced later
                AGGREGATE_BASE.. => *index = self.keys.len() + *index - AGGREGATE_BASE,
                GROUPING_BASE.. => {
                    if let Some(value) = self.groupings.get(*index - GROUPING_BASE) {
                        *expr = value.clone();
                    }
                }
                _ => return Err(self.ungrouped(*index)),
            }
            return Ok(());
        }
        for child in expr.children_mut() {
            self.convert(child)?;
        }
        Ok(())
    }

    fn ungrouped(&self, index: usize) -> SqlError {
        let column = self.scope.columns.iter().find(|column| column.index == index);
        let name = column.map_or_else(String::new, |column| match &column.table {
            Some(table) => format!("{table}.{}", column.name),
            None => column.name.clone(),
        });
        let message = match self.is_outer {
            true => format!("subquery uses ungrouped column \"{name}\" from outer query"),
            false => format!(
                "column \"{name}\" must appear in the GROUP BY clause or be used in an aggregate function"
            ),
        };
        let error = SqlError::new(sqlstate::GROUPING_ERROR, message);
        match self.named.iter().find(|(named, _)| *named == index) {
            Some((_, position)) => error.at(*position),
            None => error,
        }
    }
}

/// Returns the primary key columns of each table in a scope.
fn primary_keys(scope: &Scope) -> Vec<(String, Vec<usize>)> {
    let mut tables: Vec<(String, Vec<usize>)> = Vec::new();
    for column in &scope.columns {
        let Some(table) = &column.table else { continue };
        if !tables.iter().any(|(name, _)| name == table) {
            tables.push((table.clone(), Vec::new()));
        }
        if column.primary
            && let Some((_, keys)) = tables.iter_mut().find(|(name, _)| name == table)
        {
            keys.push(column.index);
        }
    }
    tables
}
