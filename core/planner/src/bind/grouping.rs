//! Binds GROUP BY: keys, grouping sets and GROUPING.
//!
//! # Source
//!
//! PostgreSQL 15, "GROUPING SETS, CUBE, and ROLLUP"; `parse_agg.c` (`expand_grouping_sets`).

use super::binder::{Binder, Clause, GROUPING_BASE, SET_BASE, Typed, WINDOW_BASE};
use super::collated::KeyUse;
use super::query::ordinal;
use super::select::Items;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ExprKind, GroupingKind};
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::types::DataType;
use std::collections::BTreeSet;

/// Largest number of grouping sets, as in PostgreSQL.
const SETS_MAX: usize = 4_096;
/// Largest number of items of CUBE, as in PostgreSQL.
const CUBE_MAX: usize = 12;
/// Largest number of arguments of GROUPING, whose result is an integer.
const GROUPING_ARGS_MAX: usize = 31;

/// The bound GROUP BY clause.
#[derive(Debug, Default)]
pub(super) struct GroupKeys {
    pub(super) keys: Vec<Expr>,
    /// The grouping sets, as positions in `keys`. Empty if there is only one set with all keys.
    pub(super) sets: Vec<Vec<usize>>,
}

/// A key, and the position of the item of the select list that it stands for.
type ItemKey = (Expr, Option<usize>);

fn too_many(message: &str, position: u32) -> SqlError {
    SqlError::new(sqlstate::STATEMENT_TOO_COMPLEX, message).at(position)
}

impl Binder<'_> {
    /// Binds GROUP BY.
    pub(super) fn group_keys(
        &mut self,
        group_by: &[ast::Expr],
        items: &mut Items,
    ) -> Result<GroupKeys, SqlError> {
        let (group_by, is_distinct) = match group_by {
            [
                ast::Expr {
                    kind: ExprKind::GroupingSets { kind: GroupingKind::Distinct, items },
                    ..
                },
            ] => (&items[..], true),
            _ => (group_by, false),
        };
        let mut keys = Vec::new();
        let mut sets = vec![Vec::new()];
        for expr in group_by {
            // Each set so far is combined with each set of this item.
            let item_sets = self.grouping_sets(expr, items, &mut keys)?;
            if SETS_MAX < sets.len() * item_sets.len() {
                let message = format!("too many grouping sets present (maximum {SETS_MAX})");
                return Err(too_many(&message, expr.position));
            }
            let pair = |left: &Vec<usize>, right: &Vec<usize>| {
                let mut set = left.clone();
                right.iter().for_each(|at| add(&mut set, *at));
                set
            };
            sets = sets.iter().flat_map(|left| item_sets.iter().map(|o| pair(left, o))).collect();
        }

        // GROUP BY DISTINCT removes duplicate sets.
        let mut seen = BTreeSet::new();
        sets.retain(|set| !is_distinct || seen.insert(BTreeSet::from_iter(set.iter().copied())));

        // A single set is an ordinary GROUP BY.
        if sets.len() == 1 {
            sets.clear();
        } else if let Some(call) = &mut self.inlined {
            call.has_sets = true;
        }
        Ok(GroupKeys { keys: keys.into_iter().map(|(key, _)| key).collect(), sets })
    }

    /// Returns the grouping sets of an item of GROUP BY, as positions in `keys`.
    fn grouping_sets(
        &mut self,
        expr: &ast::Expr,
        items: &mut Items,
        keys: &mut Vec<ItemKey>,
    ) -> Result<Vec<Vec<usize>>, SqlError> {
        let position = expr.position;

        // A row or a plain expression is one set. The other forms combine the sets of their parts.
        let (kind, parts) = match &expr.kind {
            ExprKind::Row(parts) => {
                let mut set = Vec::with_capacity(parts.len());
                for part in parts {
                    budget::step();
                    match part.kind {
                        ExprKind::Row(_) => self.grouping_sets(part, items, keys)?[0]
                            .iter()
                            .for_each(|at| add(&mut set, *at)),
                        _ => add(&mut set, self.key_number(part, items, keys)?),
                    }
                }
                return Ok(vec![set]);
            }
            ExprKind::GroupingSets { kind, items } => (*kind, items),
            ExprKind::Function(call) if call.name.parts.len() == 1 => {
                match call.name.name().text.as_str() {
                    "rollup" => (GroupingKind::Rollup, &call.args),
                    "cube" => (GroupingKind::Cube, &call.args),
                    _ => return Ok(vec![vec![self.key_number(expr, items, keys)?]]),
                }
            }
            _ => return Ok(vec![vec![self.key_number(expr, items, keys)?]]),
        };
        let mut sets = Vec::with_capacity(parts.len());
        for part in parts {
            sets.append(&mut self.grouping_sets(part, items, keys)?);
        }
        let joined = |chosen: &dyn Fn(usize) -> bool| {
            let mut set = Vec::new();
            for (_, part) in sets.iter().enumerate().filter(|(at, _)| chosen(*at)) {
                part.iter().for_each(|at| add(&mut set, *at));
            }
            set
        };
        Ok(match kind {
            GroupingKind::Sets | GroupingKind::Distinct => sets,
            // `ROLLUP (a, b)` becomes `(a, b), (a), ()`.
            GroupingKind::Rollup => {
                (0..=sets.len()).rev().map(|count| joined(&|at| at < count)).collect()
            }
            GroupingKind::Cube if CUBE_MAX < sets.len() => {
                let message = format!("CUBE is limited to {CUBE_MAX} elements");
                return Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message).at(position));
            }
            // `CUBE (a, b)` becomes `(a, b), (a), (b), ()`.
            GroupingKind::Cube => {
                let last = sets.len();
                let all = (0..1_usize << last).rev();
                all.map(|mask| joined(&|at| mask >> (last - 1 - at) & 1 == 1)).collect()
            }
        })
    }

    /// Binds a key and returns its position in `keys`.
    fn key_number(
        &mut self,
        expr: &ast::Expr,
        items: &mut Items,
        keys: &mut Vec<ItemKey>,
    ) -> Result<usize, SqlError> {
        // Bind the key, and find the item of the select list that it refers to, if any.
        let (value, item) = if let ExprKind::Literal(_) = &expr.kind
            && let Some(at) = ordinal(expr, items.values.len(), "GROUP BY")?
        {
            (items.values[at].clone(), Some(at))
        } else {
            let key = self.group_key(expr, items)?;
            let columns = &self.level().scope.columns;
            let alias = match &expr.kind {
                ExprKind::Column(names) if names.len() == 1 => Some(&names[0].text),
                _ => None,
            };
            let alias = alias.filter(|name| columns.iter().all(|column| column.name != **name));
            let is_alias = |at: &usize| alias == Some(&items.fields[*at].name);
            let mut equal = (0..items.values.len()).filter(|at| items.values[*at].expr == key.expr);
            let item = equal.clone().find(is_alias).or_else(|| equal.next());
            (key, item)
        };
        if let Some(at) = item {
            self.check_sortable(&items.values[at].ty, "equality", expr.position)?;
        }
        let mut key = self.clause_rule(&value, KeyUse::Equality)?.key(value.expr);

        // A key cannot contain an aggregate or a window function.
        let mut aggregated = false;
        let mut windowed = false;
        key.walk(&mut |part| {
            let Expr::Column(at) = part else { return };
            match *at {
                SET_BASE.. => {} // may be a key
                WINDOW_BASE.. => windowed = true,
                GROUPING_BASE.. => aggregated = true,
                _ => {} // a column
            }
        });
        if aggregated {
            let message = "aggregate functions are not allowed in GROUP BY";
            return Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(expr.position));
        }
        if windowed {
            let message = "window functions are not allowed in GROUP BY";
            return Err(SqlError::new(sqlstate::WINDOWING_ERROR, message).at(expr.position));
        }

        // Two items of the select list with equal expressions stay separate keys.
        if let Some(at) = item
            && key == items.values[at].expr
            && keys.iter().any(|(known, other)| *known == key && *other != item)
        {
            key = distinguished(key, at);
            items.values[at].expr = key.clone();
        }
        Ok(keys.iter().position(|(known, _)| *known == key).unwrap_or_else(|| {
            keys.push((key, item));
            keys.len() - 1
        }))
    }

    /// Binds `GROUPING(…)`. The result is a placeholder until the grouping is built.
    pub(super) fn grouping(
        &mut self,
        args: &[ast::Expr],
        position: u32,
    ) -> Result<Typed, SqlError> {
        let level = self.level();
        if let Some(place) = level.clause.refuses_aggregates() {
            let message = format!("grouping operations are not allowed in {place}");
            return Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(position));
        }
        if GROUPING_ARGS_MAX < args.len() {
            let message = "GROUPING must have fewer than 32 arguments";
            let state = sqlstate::PROGRAM_LIMIT_EXCEEDED;
            return Err(SqlError::new(state, message).at(position));
        }
        let args: Vec<Expr> = args
            .iter()
            .map(|arg| {
                Ok(self
                    .within(Clause::GroupBy, |binder| binder.clause_key(arg, KeyUse::Equality))?
                    .expr)
            })
            .collect::<Result<_, SqlError>>()?;
        let groupings = &mut self.level().groupings;
        groupings.push((args, position));
        let expr = Expr::Column(GROUPING_BASE + groupings.len() - 1);
        Ok(Typed::new(expr, DataType::Int4, position))
    }
}

/// Returns an expression with the same value that equals no other item. Two equal items are two keys: one of them can
/// be missing in a grouping set, and volatile ones have two values.
fn distinguished(key: Expr, item: usize) -> Expr {
    let number = Expr::constant(Datum::Int8(item as i64));
    let always = Expr::compare(CompareOp::Eq, number.clone(), number);
    Expr::Case { operand: None, branches: vec![(always, key)], otherwise: None }
}

/// Returns an item as it was before [`distinguished`].
pub(super) fn undistinguished(item: &Expr) -> &Expr {
    if let Expr::Case { operand: None, branches, otherwise: None } = item
        && let [(Expr::Compare { op: CompareOp::Eq, left, right }, key)] = branches.as_slice()
        && matches!(**left, Expr::Const(Datum::Int8(_), _))
        && left == right
    {
        return key;
    }
    item
}

fn add(set: &mut Vec<usize>, at: usize) {
    if !set.contains(&at) {
        set.push(at);
    }
}

/// Returns the value of GROUPING over the result of a grouping: a bit for each argument, which is 1 if the grouping set
/// of the row does not contain it. `number` is the column with the number of the set.
pub(super) fn grouping_value(
    args: &[Expr],
    position: u32,
    keys: &GroupKeys,
    number: usize,
) -> Result<Expr, SqlError> {
    let mut places = Vec::with_capacity(args.len());
    for arg in args {
        let Some(at) = keys.keys.iter().position(|key| key == arg) else {
            let message =
                "arguments to GROUPING must be grouping expressions of the associated query level";
            return Err(SqlError::new(sqlstate::GROUPING_ERROR, message).at(position));
        };
        places.push(at);
    }
    if keys.sets.is_empty() {
        return Ok(Expr::Const(Datum::Int4(0), DataType::Int4));
    }
    let mask = |set: &Vec<usize>| {
        let bits = places.iter().map(|at| i32::from(!set.contains(at)));
        Datum::Int4(bits.fold(0, |mask, bit| mask << 1 | bit))
    };
    let masks = Datum::array(DataType::Int4, keys.sets.iter().map(mask).collect());
    let array = Box::new(Expr::Const(masks, DataType::array_of(DataType::Int4)));
    // The sets are numbered from 0, array elements from 1.
    Ok(Expr::Subscript { array, index: Box::new(Expr::Column(number)), base: 0 })
}
