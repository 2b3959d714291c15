//! Recognises a subquery that a SELECT repeats in a key of GROUP BY, ORDER BY or DISTINCT ON.
//!
//! Each mention of a subquery is bound by itself and gets its own number, so two mentions are unequal expressions. This step
//! replaces a repetition by the key or item that it repeats.

use std::collections::{BTreeMap, BTreeSet};

use super::binder::Level;
use super::grouping::GroupKeys;
use super::output::SelectClauses;
use super::select::OutputKey;
use crate::plan::SubqueryKind;
use shardforge_base::budget;
use shardforge_parser::ast::{self, Distinct, Query, Select, SelectItem, Window};
use shardforge_value::expr::Expr;

/// For each subquery that repeats an earlier one, the number of the first.
#[derive(Default)]
struct Originals(BTreeMap<usize, usize>);

/// An expression with subqueries, and the same one with the numbers of their originals.
struct Pattern {
    expr: Expr,
    normal: Expr,
}

/// Makes the repetitions of a key equal to it, and removes their subqueries from the level.
pub(super) fn unite(
    level: &mut Level,
    select: &Select,
    query: &Query,
    grouping: &mut GroupKeys,
    parts: &mut SelectClauses,
) {
    let keys = &grouping.keys;
    let is_own = |key: &OutputKey| matches!(key, OutputKey::Own(expr) if has_subquery(expr));
    let mut output_keys = parts.order.iter().chain(parts.distinct_on.iter().flatten());
    if level.subqueries.len() < 2 || !keys.iter().any(has_subquery) && !output_keys.any(is_own) {
        return;
    }
    let originals = Originals::of(level, &mentions(select, query));
    originals.unite_group_keys(grouping, parts);
    let keys = &grouping.keys;
    let patterns: Vec<_> = keys.iter().filter_map(|key| originals.pattern(key)).collect();
    let mut groupings = std::mem::take(&mut level.groupings);
    let arguments = groupings.iter_mut().flat_map(|(args, _)| args);
    for expr in parts.all().into_iter().chain(level.exprs()).chain(arguments) {
        replace(expr, &originals.normal(expr), &patterns);
    }
    level.groupings = groupings;
    originals.unite_output_keys(parts);
    originals.remove_unread(level, keys, parts);
}

fn numbers(expr: &Expr) -> Vec<usize> {
    let mut found = Vec::new();
    expr.walk(&mut |part| {
        if let Expr::Subquery(number) = part {
            found.push(*number);
        }
    });
    found
}

fn has_subquery(expr: &Expr) -> bool {
    !numbers(expr).is_empty()
}

/// Returns the subqueries of the clauses that are computed during or after the grouping.
fn mentions<'q>(select: &'q Select, query: &'q Query) -> Vec<&'q Query> {
    let items = select.items.iter().filter_map(|item| match item {
        SelectItem::Expr { expr, .. } => Some(expr),
        SelectItem::Star { .. } => None,
    });
    let distinct = match &select.distinct {
        Distinct::On(keys) => keys.as_slice(),
        Distinct::No | Distinct::All => &[],
    };
    let order = query.order_by.iter().map(|item| &item.expr);
    let exprs = items.chain(&select.group_by).chain(&select.having).chain(order).chain(distinct);
    let mut open: Vec<_> = exprs.collect();
    let mut found = Vec::new();
    while let Some(expr) = open.pop() {
        for part in expr.parts() {
            found.extend(part.subquery());
            if let Some(call) = part.kind.call() {
                open.extend(call.over.as_deref().into_iter().flat_map(window_keys));
            }
        }
    }
    found
}

fn window_keys(window: &Window) -> impl Iterator<Item = &ast::Expr> {
    window.partition_by.iter().chain(window.order_by.iter().map(|item| &item.expr))
}

/// Replaces the largest parts of an expression that repeat a pattern.
/// `normal` is `expr` with the numbers of the original subqueries.
fn replace(expr: &mut Expr, normal: &Expr, patterns: &[Pattern]) {
    budget::search(2 * patterns.len());
    if patterns.iter().any(|pattern| pattern.expr == *expr) {
        return;
    } else if let Some(pattern) = patterns.iter().find(|pattern| pattern.normal == *normal) {
        return expr.clone_from(&pattern.expr);
    }
    for (child, normal) in expr.children_mut().into_iter().zip(normal.children()) {
        replace(child, normal, patterns);
    }
}

impl Originals {
    /// Finds the subqueries of a level with the same kind and syntax tree as an earlier one. Only those in `mentions` count.
    fn of(level: &Level, mentions: &[&Query]) -> Self {
        let mut originals = Self::default();
        let mut known = Vec::new();
        for &(number, address) in &level.subquery_sources {
            budget::search(mentions.len() + known.len());
            let query = mentions.iter().find(|query| std::ptr::eq(**query, address));
            let (Some(query), Some(subquery)) = (query, &level.subqueries[number]) else {
                continue;
            };
            let mut kind = subquery.kind.clone();
            if let SubqueryKind::Compare { left, .. } = &mut kind {
                *left = originals.normal(left);
            }
            let shape = (kind, *query);
            match known.iter().find(|(_, earlier)| *earlier == shape) {
                Some((first, _)) => drop(originals.0.insert(number, *first)),
                None => known.push((number, shape)),
            }
        }
        originals
    }

    /// Returns a copy in which each subquery has the number of its original. Repetitions have equal copies.
    fn normal(&self, expr: &Expr) -> Expr {
        let mut normal = expr.clone();
        let mut open = vec![&mut normal];
        while let Some(part) = open.pop() {
            match part {
                Expr::Subquery(number) => *number = self.0.get(number).copied().unwrap_or(*number),
                _ => open.extend(part.children_mut()),
            }
        }
        normal
    }

    fn pattern(&self, expr: &Expr) -> Option<Pattern> {
        has_subquery(expr).then(|| Pattern { expr: expr.clone(), normal: self.normal(expr) })
    }

    /// Removes each key of GROUP BY that repeats an earlier one. The keys of two items of the select list remain two.
    fn unite_group_keys(&self, grouping: &mut GroupKeys, parts: &SelectClauses) {
        let mut kept = Vec::new();
        let mut places = Vec::new();
        for key in std::mem::take(&mut grouping.keys) {
            budget::search(kept.len() + parts.items.values.len());
            let is_item = parts.items.values.iter().any(|value| value.expr == key);
            let normal = self.normal(&key);
            let repeats =
                |(earlier, of_item): &(Expr, bool)| *earlier == normal && !(is_item && *of_item);
            let place = kept.iter().position(repeats);
            places.push(place.unwrap_or(kept.len()));
            if place.is_none() {
                kept.push((normal, is_item));
                grouping.keys.push(key);
            }
        }
        for set in &mut grouping.sets {
            budget::search(set.len());
            let mut seen = BTreeSet::new();
            *set = set.iter().map(|at| places[*at]).filter(|at| seen.insert(*at)).collect();
        }
    }

    /// Replaces each key of ORDER BY and DISTINCT ON that repeats an item or an earlier key.
    fn unite_output_keys(&self, parts: &mut SelectClauses) {
        let items = parts.items.values.iter().enumerate();
        let items = items.filter_map(|(at, value)| Some((Some(at), self.pattern(&value.expr)?)));
        let mut known: Vec<_> = items.collect();
        for key in parts.order.iter_mut().chain(parts.distinct_on.iter_mut().flatten()) {
            let OutputKey::Own(expr) = key else { continue };
            let Some(pattern) = self.pattern(expr) else { continue };
            budget::search(known.len());
            match known.iter().find(|(_, earlier)| earlier.normal == pattern.normal) {
                Some((Some(at), _)) => *key = OutputKey::Item(*at),
                Some((None, earlier)) => expr.clone_from(&earlier.expr),
                None => known.push((None, pattern)),
            }
        }
    }

    /// Removes the mentions that were replaced. The grouping would refuse the columns that they read.
    fn remove_unread(&self, level: &mut Level, keys: &[Expr], parts: &mut SelectClauses) {
        let mut subqueries = std::mem::take(&mut level.subqueries);
        let mut read: BTreeSet<usize> = keys.iter().flat_map(numbers).collect();
        read.extend(level.groupings.iter().flat_map(|(args, _)| args).flat_map(numbers));
        let aggregated = level.aggregates.iter_mut().flat_map(|call| call.exprs_mut());
        read.extend(aggregated.flat_map(|expr| numbers(expr)));
        read.extend(parts.all().into_iter().chain(level.exprs()).flat_map(|expr| numbers(expr)));
        let repeated: BTreeSet<_> =
            self.0.iter().flat_map(|(repeat, first)| [*repeat, *first]).collect();
        // The operands of a subquery read only earlier ones, or keys.
        for (number, subquery) in subqueries.iter_mut().enumerate().rev() {
            if repeated.contains(&number) && !read.contains(&number) {
                *subquery = None;
            }
            let operands = subquery.iter_mut().flat_map(|subquery| subquery.operands());
            read.extend(operands.flat_map(|expr| numbers(expr)));
        }
        level.subqueries = subqueries;
    }
}
