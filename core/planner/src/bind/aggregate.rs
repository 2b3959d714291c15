//! Binds aggregate functions and GROUP BY.

use super::apply::apply_with;
use super::binder::{AGGREGATE_BASE, Binder, Clause, GROUPING_BASE, SLOT_BASE, Typed, WINDOW_BASE};
use super::call::types_of;
use super::collated::KeyUse;
use super::collated_call::representative;
use super::grouping::{GroupKeys, grouping_value};
use super::registry::Candidate;
use super::scope::{ColumnOrigin, Scope};
use crate::plan::{Aggregate, LogicalPlan, SortKey};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{FunctionCall, OrderItem};
use shardforge_value::aggregate::{AggregateCall, AggregateKind};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

impl Binder<'_> {
    /// Binds a call of an aggregate function. The result is a column of the grouping, which is built later.
    /// `captures` has the number of values that each level read from outer ones before the arguments were bound.
    pub(super) fn aggregate(
        &mut self,
        call: &FunctionCall,
        kind: AggregateKind,
        chosen: Candidate,
        args: Vec<Typed>,
        captures: Vec<usize>,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let name = call.name.name().text.clone();
        if 1 < call.within_group.len() {
            return Err(SqlError::unsupported("several values in WITHIN GROUP").at(position));
        }
        let (filter, mut order_by) =
            self.within_call(true, false, |binder| binder.aggregate_clauses(call))?;
        // The arguments were bound without restrictions if a routine has the same name.
        if let Some(arg) =
            args.iter().find(|arg| arg.expr.columns().iter().any(|at| GROUPING_BASE <= *at))
        {
            let message = "aggregate function calls cannot be nested";
            return Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(arg.position));
        }
        let sorted = args.iter().filter(|_| call.distinct || kind.is_ordered_set());
        let rules = sorted
            .map(|arg| self.clause_rule(arg, KeyUse::Order))
            .collect::<Result<Vec<_>, _>>()?;
        let written =
            Vec::from_iter(args.iter().zip(&rules).map(|(arg, rule)| rule.key(arg.expr.clone())));

        check_order(call, &order_by, &written)?;
        let (resolved, args) = self.aggregate_call(kind, chosen, args)?;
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
        if let ([item], Some(rule)) = (&call.within_group[..], rules.last()) {
            order_by.push(sort_key(item, rule.key(args[0].clone())));
        }
        let distinct = call.distinct;
        let mut aggregate =
            Aggregate { kind, name, args, arg_types, distinct, filter, order_by, ty: ty.clone() };
        let innermost = self.levels.len() - 1;
        let depth = self.level_of(&mut aggregate);
        if depth < innermost {
            let is_moved = self.move_out(&mut aggregate, depth, position)?;
            // The levels between read the result, and not the arguments.
            for (level, count) in self.levels.iter_mut().zip(captures).skip(depth + 1) {
                level.captures.truncate(count);
            }
            if !is_moved {
                return self.bind_outside(call, depth, position);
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
        Ok(Typed::new(expr, ty, position))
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
                    depth = depth.max(self.source_of(*slot).map(|(source_depth, _)| source_depth))
                }
                Expr::Subquery(number) => {
                    let subquery =
                        self.level().subqueries.get_mut(*number).and_then(Option::as_mut);
                    open.extend(
                        subquery
                            .into_iter()
                            .flat_map(|subquery| subquery.operands())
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
                (captured_slot, Expr::Column(column)) if *captured_slot == slot => {
                    Some((depth, *column))
                }
                _ => None, // another value, or one that this level only passes on
            })
        })
    }

    /// Binds an aggregate again in the outer level `depth`, so that its subqueries belong to that level.
    fn bind_outside(
        &mut self,
        call: &FunctionCall,
        depth: usize,
        position: u32,
    ) -> Result<Typed, SqlError> {
        let inner = self.levels.split_off(depth + 1);
        let bound = self.call(call, position);
        self.levels.extend(inner);
        match bound? {
            Typed { expr: Expr::Column(column), ty, .. } => {
                Ok(Typed::new(self.capture(depth, column, &ty), ty, position))
            }
            _ => Err(SqlError::unsupported("a subquery in this aggregate of an outer query")
                .at(position)),
        }
    }

    /// Changes an aggregate of the current level into one over the rows of the outer level `depth`. Returns false if it has a subquery.
    fn move_out(
        &mut self,
        aggregate: &mut Aggregate,
        depth: usize,
        position: u32,
    ) -> Result<bool, SqlError> {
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
                Expr::Param(slot) => {
                    match self.source_of(slot).filter(|(source_depth, _)| *source_depth == depth) {
                        Some((_, GROUPING_BASE..)) => {
                            return refused("aggregate function calls cannot be nested");
                        }
                        Some((_, column)) => *part = Expr::Column(column),
                        None => {} // has the same value in both levels
                    }
                }
                Expr::Subquery(_) => {
                    return Ok(false);
                }
                _ => open.extend(part.children_mut()),
            }
        }
        Ok(true)
    }

    /// Returns the chosen aggregate with the types of its arguments, and the arguments of its accumulator.
    pub(super) fn aggregate_call(
        &mut self,
        mut kind: AggregateKind,
        mut chosen: Candidate,
        mut args: Vec<Typed>,
    ) -> Result<(AggregateCall, Vec<Expr>), SqlError> {
        if let (AggregateKind::JsonAgg { lines, binary: false }, [value]) = (&mut kind, &args[..]) {
            *lines = value.ty.element().is_some()
                || matches!(value.ty, DataType::Row(_) | DataType::Record);
        }
        if let (true, [direct, _]) = (kind.is_ordered_set(), &args[..]) {
            self.note_direct_argument(direct);
        }
        chosen.resolve_types(&types_of(&args))?;
        self.apply_hook(&mut chosen, &mut args)?;
        let mut exprs = self.cast_arguments(&chosen, args)?;
        if kind.is_ordered_set() {
            // The value in WITHIN GROUP was bound last, but is the first argument of the accumulator.
            exprs.rotate_right(1);
            chosen.args.rotate_right(1);
        }
        Ok((AggregateCall { kind, args: chosen.args, returns: chosen.returns }, exprs))
    }

    /// Records an argument before WITHIN GROUP, and the values that its subqueries read.
    pub(super) fn note_direct_argument(&mut self, argument: &Typed) {
        let level = self.level();
        let mut open = vec![argument.expr.clone()];
        while let Some(expr) = open.pop() {
            expr.walk(&mut |part| {
                if let Expr::Subquery(at) = part
                    && let Some(Some(subquery)) = level.subqueries.get_mut(*at)
                {
                    open.extend(subquery.operands().map(|operand| operand.clone()));
                }
            });
            level.direct_arguments.push((expr, argument.position));
        }
    }

    /// Binds FILTER and ORDER BY.
    fn aggregate_clauses(
        &mut self,
        call: &FunctionCall,
    ) -> Result<(Option<Expr>, Vec<SortKey>), SqlError> {
        let filter =
            call.filter.as_ref().map(|filter| self.condition(filter, "FILTER")).transpose()?;
        let keys = call
            .order_by
            .iter()
            .map(|item| Ok(sort_key(item, self.clause_key(&item.expr, KeyUse::Order)?.expr)));
        Ok((filter, keys.collect::<Result<_, SqlError>>()?))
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

        // A collated key groups by its sort key. An extra aggregate keeps one original value for each group.
        let mut members = Vec::new();
        for (at, aggregate) in grouping
            .keys
            .iter()
            .enumerate()
            .filter_map(|(at, key)| Some((at, representative(key)?)))
        {
            members.push((aggregate.args[0].clone(), at, aggregates.len()));
            aggregates.push(aggregate);
        }
        // The other clauses are compared with the keys as they were before their subqueries became columns.
        let mut computed = grouping.keys.clone();
        let input = apply_with(input, &mut level.subqueries, |applied| {
            for Aggregate { args, filter, order_by, .. } in &mut aggregates {
                let values = args.iter_mut().chain(order_by.iter_mut().map(|key| &mut key.expr));
                applied.place_filtered(filter.as_mut(), values);
            }
            computed.iter_mut().for_each(|key| applied.place(key));
        });
        let scope = std::mem::take(&mut level.scope);
        let named = std::mem::take(&mut level.named);

        // Add the used columns that depend on a grouped primary key as further keys.
        let mut used: Vec<usize> = exprs.iter().flat_map(|expr| expr.columns()).collect();
        used.extend(level.exprs().into_iter().flat_map(|expr| expr.columns()));
        used.extend(level.direct_arguments.iter().flat_map(|argument| argument.0.columns()));
        let keyed_tables = add_dependent_keys(&scope, &mut grouping, &used, exprs);

        // Compute each GROUPING call from the number of the grouping set, which follows the keys and aggregates.
        let number = grouping.keys.len() + aggregates.len();
        let groupings = std::mem::take(&mut level.groupings);
        let groupings = groupings
            .iter()
            .map(|(args, position)| grouping_value(args, *position, &grouping, number));
        let groupings = groupings.collect::<Result<Vec<_>, _>>()?;
        let keys = &grouping.keys;

        // Rewrite the expressions to read the grouped rows. A column that is not grouped is an error.
        let regroup = Regroup {
            keys,
            members: &members,
            groupings: &groupings,
            scope: &scope,
            named: &named,
            is_outer: false,
        };
        regroup.check_direct(std::mem::take(&mut level.direct_arguments), &grouping.sets)?;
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

fn sort_key(item: &OrderItem, expr: Expr) -> SortKey {
    let nulls_first = item.nulls_first.unwrap_or(item.descending);
    SortKey { expr, descending: item.descending, nulls_first }
}

/// Applies [`add_dependent_columns`] to the keys that all grouping sets have. Each set gets the new keys.
/// `used` are the columns that the query reads after the grouping. Returns the OIDs of the tables whose primary key it relies on.
fn add_dependent_keys(
    scope: &Scope,
    grouping: &mut GroupKeys,
    used: &[usize],
    exprs: &[&mut Expr],
) -> Vec<u32> {
    let GroupKeys { keys, sets } = grouping;
    if sets.is_empty() {
        return add_dependent_columns(scope, keys, used);
    }
    shardforge_base::budget::search(keys.len() * sets.iter().map(Vec::len).sum::<usize>());
    let shared = (0..keys.len()).filter(|at| sets.iter().all(|set| set.contains(at)));
    let mut shared = Vec::from_iter(shared.map(|at| keys[at].clone()));
    let needed =
        Vec::from_iter(used.iter().copied().filter(|at| !keys.contains(&Expr::Column(*at))));
    let mut determined = shared.clone();
    let mut tables = add_dependent_columns(scope, &mut shared, &needed);
    // A whole row keeps the columns that a set lacks.
    let of_rows = add_dependent_columns(scope, &mut determined, used);
    for expr in exprs {
        expr.walk(&mut |part| {
            if let Expr::Row { items, is_whole: true, .. } = part
                && items.iter().all(|field| determined.contains(field))
            {
                shared.push(part.clone());
                tables.extend(&of_rows);
            }
        });
    }
    shared.retain(|key| !keys.contains(key));
    sets.iter_mut().for_each(|set| set.extend(keys.len()..keys.len() + shared.len()));
    keys.append(&mut shared);
    tables
}

/// Adds the columns in `used` as keys if the whole primary key of their table is grouped by: they depend on it.
/// Returns the OIDs of these tables.
fn add_dependent_columns(scope: &Scope, keys: &mut Vec<Expr>, used: &[usize]) -> Vec<u32> {
    // USING may cast a column to a wider integer. The cast loses nothing, so grouping by it also groups by the column.
    for column in scope.columns.iter().filter(|column| column.cast_from.is_some()) {
        let key = Expr::Column(column.index);
        let is_integer = matches!(column.ty, DataType::Int4 | DataType::Int8);
        if is_integer && keys.contains(&column.value(key.clone())) && !keys.contains(&key) {
            keys.push(key);
        }
    }
    let mut tables = Vec::new();
    for (table, primary) in primary_keys(scope) {
        let covered = primary.iter().all(|column| keys.contains(&Expr::Column(*column)));
        if !covered || primary.is_empty() {
            continue;
        }
        for column in scope.columns.iter().filter(|c| c.table.as_deref() == Some(&table)) {
            let row_id = if let ColumnOrigin::Scan(id) = column.origin { id } else { None };
            for at in [column.index].into_iter().chain(row_id) {
                if used.contains(&at) && !keys.contains(&Expr::Column(at)) {
                    keys.push(Expr::Column(at));
                    tables.push(column.table_oid);
                }
            }
        }
    }
    tables
}

/// Converts expressions over the input of a grouping to expressions over its result.
struct Regroup<'a> {
    keys: &'a [Expr],
    /// Each value that is grouped by its sort key, with the positions of that key and of its [`representative`].
    members: &'a [(Expr, usize, usize)],
    /// The values of GROUPING.
    groupings: &'a [Expr],
    scope: &'a Scope,
    /// Columns with the position of their first mention.
    named: &'a [(usize, u32)],
    /// Whether a subquery reads the expressions. Only the text of an error differs.
    is_outer: bool,
}

impl Regroup<'_> {
    /// Replaces the keys, aggregates and GROUPING calls in `expr` by their results. Fails with 42803 for a column that is not grouped.
    fn convert(&self, expr: &mut Expr) -> Result<(), SqlError> {
        if let Some(at) = self.keys.iter().position(|key| key == expr) {
            *expr = Expr::Column(at);
            return Ok(());
        }
        if let Some(&(_, key, at)) = self.members.iter().find(|member| member.0 == *expr) {
            // The key is null in a grouping set without it.
            let is_grouped = Expr::IsNull { expr: Box::new(Expr::Column(key)), negated: true };
            *expr = super::row::only_if(is_grouped, Expr::Column(self.keys.len() + at));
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

    /// Checks that arguments before WITHIN GROUP read only keys of all grouping sets. Any row of a group then has their values.
    fn check_direct(
        &self,
        arguments: Vec<(Expr, u32)>,
        sets: &[Vec<usize>],
    ) -> Result<(), SqlError> {
        for (mut expr, position) in arguments {
            let detail =
                "Direct arguments of an ordered-set aggregate must use only grouped columns.";
            self.convert(&mut expr).map_err(|error| error.detail(detail).at(position))?;
            if expr
                .columns()
                .iter()
                .any(|at| *at < self.keys.len() && sets.iter().any(|set| !set.contains(at)))
            {
                let what = "a direct argument that a grouping set lacks";
                return Err(SqlError::unsupported(what).at(position));
            }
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

/// Fails with 42P10 if an aggregate with DISTINCT is sorted by a value that is none of its arguments.
fn check_order(call: &FunctionCall, keys: &[SortKey], args: &[Expr]) -> Result<(), SqlError> {
    let mut pairs = keys.iter().zip(&call.order_by).filter(|_| call.distinct);
    let Some((_, item)) =
        pairs.find(|(key, item)| !args.contains(&key.expr) && !call.args.contains(&item.expr))
    else {
        return Ok(());
    };
    let message =
        "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
    Err(SqlError::new(sqlstate::INVALID_COLUMN_REFERENCE, message).at(item.expr.position))
}
