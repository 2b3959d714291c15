//! Access paths: the ranges of each index that the conditions on a table restrict.

use std::borrow::Cow;

use super::lower::Lowering;
use super::restriction::{KeyTypes, Restriction, RestrictionKind, column_of, restrictions};
use super::{conjuncts, keyset};
use crate::catalog::descriptor::{IndexColumn, IndexDescriptor, TableDescriptor};
use crate::catalog::index::FIRST_EXPRESSION;
use crate::plan::{Access, KeyRange, RangeBound};
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::{CompareOp, Expr};
use shardforge_value::functions::FunctionId;

/// The longest IN list for an index that is not unique. Each value is a request of its own.
const SPANS_MAX: usize = 1_000;
/// The scores of an equality, and of one end of a range.
pub(super) const EQUAL_SCORE: usize = 100;
pub(super) const END_SCORE: usize = 10;

/// A possible access to a table.
#[derive(Clone)]
pub(super) struct AccessPath {
    /// Without statistics, the access with the highest score is chosen.
    pub(super) score: usize,
    pub(super) access: Access,
    /// Positions of the conditions that the access checks completely.
    pub(super) used: Vec<usize>,
    /// Positions of all conditions that reduce the rows which it reads.
    pub(super) narrowing: Vec<usize>,
    pub(super) reverse: bool,
}

impl AccessPath {
    pub(super) const FULL: Self = Self {
        score: 0,
        access: Access::Full,
        used: Vec::new(),
        narrowing: Vec::new(),
        reverse: false,
    };

    /// Records that the condition at position `conjunct` narrows the path. With `exact`, no filter has to check it again.
    fn take(&mut self, conjunct: usize, exact: bool, score: usize) {
        self.score += score;
        self.used.extend(exact.then_some(conjunct));
        if !self.narrowing.contains(&conjunct) {
            self.narrowing.push(conjunct);
        }
    }
}

/// The conditions on a table, as they apply to one index.
pub(super) struct IndexConditions<'a> {
    at: usize,
    index: &'a IndexDescriptor,
    types: KeyTypes<'a>,
    /// The expressions of the index are columns in them.
    conjuncts: Cow<'a, [Expr]>,
    /// Positions of the conditions that all rows of a partial index pass.
    implied: Vec<usize>,
}

/// Returns an expression in which those of an index are columns, from [`FIRST_EXPRESSION`] on.
/// If the index contains sort keys, the column of such a key stands for the sort key. Its string is then no plain column.
pub(super) fn over_keys<'a>(index: &IndexDescriptor, expr: &'a Expr) -> Cow<'a, Expr> {
    let mut expr = over_expressions(index, expr);
    let rules = &index.options.collation.rules;
    if rules.is_empty() {
        return expr;
    }
    let rule_of = |column: usize| {
        rules
            .iter()
            .find(|(at, _)| usize::from(index.columns[**at].column) == column)
            .map(|entry| entry.1.as_str())
    };
    let mut open = vec![expr.to_mut()];
    while let Some(part) = open.pop() {
        if let Expr::Call { function: FunctionId::SORT_KEY, args, .. } = &*part
            && let [value, Expr::Const(rule, _)] = &args[..]
            && let Some(column) = column_of(value).filter(|at| {
                rule_of(*at).is_some_and(|index_rule| rule.as_str() == Some(index_rule))
            })
        {
            *part = Expr::Column(column);
        } else if matches!(part, Expr::Column(at) if rule_of(*at).is_some()) {
            // COALESCE of one operand keeps the value, but no longer matches a key column.
            *part = Expr::Coalesce(vec![part.clone()]);
        } else {
            open.extend(part.children_mut());
        }
    }
    expr
}

/// Replaces each part that equals an expression of the index, such as `lower(name)`, by the column number of that key.
fn over_expressions<'a>(index: &IndexDescriptor, expr: &'a Expr) -> Cow<'a, Expr> {
    let Some(bound) = index.options.bound.0.get().filter(|bound| !bound.expressions.is_empty())
    else {
        return Cow::Borrowed(expr);
    };
    let mut expr = expr.normalized();
    let mut open = vec![&mut expr];
    while let Some(part) = open.pop() {
        match bound.normalized.0.iter().position(|key| key == part) {
            Some(at) => *part = Expr::Column(usize::from(FIRST_EXPRESSION) + at),
            None => open.extend(part.children_mut()),
        }
    }
    Cow::Owned(expr)
}

impl<'a> IndexConditions<'a> {
    /// Returns `None` if the index may lack rows that pass the conditions.
    pub(super) fn new(
        table: &'a TableDescriptor,
        at: usize,
        conjuncts: &'a [Expr],
        lowering: Lowering<'_>,
    ) -> Option<Self> {
        Self::of(table, at, &table.indexes[at], conjuncts, lowering)
    }

    /// As `new`, for an index that need not belong to the table. `at` is the index position that its accesses get.
    fn of(
        table: &'a TableDescriptor,
        at: usize,
        index: &'a IndexDescriptor,
        conjuncts: &'a [Expr],
        lowering: Lowering<'_>,
    ) -> Option<Self> {
        let types = KeyTypes(table, &index.options.expressions);
        let mut conditions =
            Self { at, index, types, conjuncts: conjuncts.into(), implied: Vec::new() };
        if index.options.is_plain() {
            return Some(conditions);
        }

        // An index that is being built, is newer than the snapshot, is outdated or has a stale collation cannot be used.
        let (keys, predicate) = &index
            .options
            .bound
            .0
            .get()
            .filter(|_| {
                index.options.build.is_none()
                    && !index.options.is_late
                    && !index.options.collation.is_stale()
            })?
            .normalized;

        // The conditions must imply the predicate of a partial index. Note those that it implies in turn.
        if let Some(predicate) = predicate {
            let all: Vec<Expr> = conjuncts.iter().map(Expr::normalized).collect();
            conditions.implied = (0..all.len()).filter(|at| predicate.implies(&all[*at])).collect();
            conjuncts::join(all).filter(|all| all.implies(predicate))?;
        }

        // Rewrite the conditions in terms of the index keys. If policies hide rows, rewrite only theirs.
        let has_rules = !index.options.collation.rules.is_empty();
        if !keys.is_empty() || has_rules {
            let hides_rows = (lowering.planning.hides_rows)(table);
            let converted = |part: &Expr| match hides_rows && !is_of_policy(part, conjuncts) {
                true if has_rules => Expr::Coalesce(vec![part.clone()]),
                true => part.clone(),
                false => over_keys(index, part).into_owned(),
            };
            conditions.conjuncts = conjuncts.iter().map(converted).collect();
        }
        Some(conditions)
    }

    pub(super) fn restrictions(&self, lowering: Lowering<'_>) -> Vec<Restriction> {
        restrictions(self.types, &self.conjuncts, lowering)
    }

    /// Returns the narrowest access. With `skips`, the first column may have any value.
    fn path(&self, all: &[Restriction], skips: bool, lowering: Lowering<'_>) -> AccessPath {
        let index = self.index;
        let first = usize::from(skips);
        let mut path =
            AccessPath { score: index.options.predicate.iter().len(), ..AccessPath::FULL };
        self.implied.iter().for_each(|at| path.take(*at, true, 0));
        let mut range = KeyRange { index: self.at, skips, ..KeyRange::default() };

        // Extend the prefix while an equality or IS NULL fixes the next key column.
        for key in &index.columns[first..] {
            budget::search(all.len());
            let Some((restriction, value)) = fixed(all, key.column) else { break };
            range.nulls |= u32::from(value.is_none()) << range.prefix.len();
            range.prefix.push(value.cloned().unwrap_or(Expr::constant(Datum::Null)));
            // IS NULL is often true for most rows.
            path.take(
                restriction.conjunct,
                true,
                if value.is_some() { EQUAL_SCORE } else { END_SCORE },
            );
        }

        // Prefer an access by listed keys.
        if !skips
            && range.nulls == 0
            && let Some(access) = self.keys(all, &range.prefix, &mut path)
        {
            return AccessPath { access, ..path };
        }

        if index.options.is_hashed() && range.prefix.is_empty() {
            return AccessPath { access: Access::Range(Box::new(range)), ..path };
        }

        // Otherwise bound the range after the prefix, by a keyset condition or a comparison of the next column.
        let rest = index.entry_columns(self.types.0).skip(first + range.prefix.len());
        let next = rest.clone().next().map(|key| usize::from(key.column));
        let on_next = || all.iter().filter(|restriction| Some(restriction.column) == next);
        [range.low, range.high] = [CompareOp::Gt, CompareOp::Lt].map(|beyond| {
            let page = self.conjuncts.iter().enumerate().find_map(|(at, condition)| {
                Some((
                    at,
                    false,
                    keyset::bound(condition, beyond, rest.clone(), self.types, lowering)?,
                ))
            });
            let (at, exact, bound) =
                page.or_else(|| on_next().find_map(|restriction| end(restriction, beyond)))?;
            path.take(at, exact, END_SCORE);
            Some(bound)
        });
        for restriction in
            on_next().filter(|restriction| matches!(restriction.kind, RestrictionKind::NotNull))
        {
            range.not_null = true;
            path.take(restriction.conjunct, true, 0);
        }
        AccessPath { access: Access::Range(Box::new(range)), ..path }
    }

    /// Returns the access for a complete unique key, or for a list of values of the column after a prefix.
    /// Updates the score and the conditions of `path`. Returns `None` if neither case applies.
    fn keys(&self, all: &[Restriction], prefix: &[Expr], path: &mut AccessPath) -> Option<Access> {
        let index = self.at;
        let IndexDescriptor { unique, columns, .. } = self.index;
        let Some(next) = columns.get(prefix.len()) else {
            return unique.then(|| {
                path.score = 100 * EQUAL_SCORE;
                Access::Points { index, keys: vec![prefix.to_vec()] }
            });
        };

        // Equalities of the following columns narrow each listed key, and may contain the shard key.
        let equality =
            |key: &IndexColumn| fixed(all, key.column).and_then(|(by, value)| Some((by, value?)));
        let later = Vec::from_iter(columns[prefix.len() + 1..].iter().map_while(equality));
        let suffix = Vec::from_iter(later.iter().map(|(_, value)| Expr::clone(value)));
        let whole = *unique && prefix.len() + 1 + later.len() == columns.len();
        let keys = |list: &[Expr]| {
            let key = |listed| [prefix, std::slice::from_ref(listed), &suffix].concat();
            list.iter().map(key).collect()
        };
        let mut of_next =
            all.iter().filter(|restriction| restriction.column == usize::from(next.column));
        let (restriction, access) = of_next.find_map(|restriction| {
            let access = match &restriction.kind {
                RestrictionKind::In(list) if whole => Access::Points { index, keys: keys(list) },
                RestrictionKind::In(list) if list.len() <= SPANS_MAX => {
                    Access::Prefixes { index, prefixes: keys(list) }
                }
                RestrictionKind::Any(array) => Access::AnyOf {
                    index,
                    prefix: prefix.to_vec(),
                    array: array.clone(),
                    suffix: suffix.clone(),
                },
                _ => return None,
            };
            Some((restriction, access))
        })?;
        path.take(
            restriction.conjunct,
            true,
            if whole { 50 * EQUAL_SCORE } else { EQUAL_SCORE / 2 },
        );
        later.iter().for_each(|(by, _)| path.take(by.conjunct, true, END_SCORE));
        Some(access)
    }
}

/// Whether a condition is a part of the policies, which are the first condition of their scan.
fn is_of_policy(condition: &Expr, all: &[Expr]) -> bool {
    matches!(&all[0], Expr::IsBool { expr, .. } if conjuncts::contains(expr, |part| part == condition))
}

/// Returns the restriction that gives a column one value, and that value unless it is IS NULL.
pub(super) fn fixed(all: &[Restriction], column: u16) -> Option<(&Restriction, Option<&Expr>)> {
    all.iter().filter(|restriction| restriction.column == usize::from(column)).find_map(
        |restriction| match &restriction.kind {
            RestrictionKind::Compare(CompareOp::Eq, value) => Some((restriction, Some(value))),
            RestrictionKind::Null => Some((restriction, None)),
            _ => None,
        },
    )
}

/// Converts a comparison to one end of a range: the lower one if `beyond` is `>`, the upper one if it is `<`.
/// Returns the position of the condition, whether the bound checks it completely, and the bound.
fn end(restriction: &Restriction, beyond: CompareOp) -> Option<(usize, bool, RangeBound)> {
    let RestrictionKind::Compare(op, value) = &restriction.kind else { return None };
    (op.or_equal() == beyond.or_equal()).then(|| {
        (
            restriction.conjunct,
            restriction.exact,
            RangeBound { value: value.clone(), inclusive: *op != beyond, tail: Vec::new() },
        )
    })
}

/// Returns a way to read the table for each index that may be used. The primary key comes first, and therefore wins a tie.
/// With `may_skip` there are skip scans, too.
pub(super) fn paths(
    table: &TableDescriptor,
    conjuncts: &[Expr],
    may_skip: bool,
    lowering: Lowering<'_>,
) -> Vec<AccessPath> {
    let of_columns = restrictions(KeyTypes(table, &[]), conjuncts, lowering);
    let mut paths = Vec::new();
    for index_conditions in (0..table.indexes.len())
        .filter(|at| table.indexes[*at].options.has_entries())
        .filter_map(|at| IndexConditions::new(table, at, conjuncts, lowering))
    {
        let of_keys = matches!(index_conditions.conjuncts, Cow::Owned(_))
            .then(|| index_conditions.restrictions(lowering));
        let all = of_keys.as_ref().unwrap_or(&of_columns);
        let path = index_conditions.path(all, false, lowering);
        let skips = may_skip
            && path.score < END_SCORE
            && 1 < index_conditions.index.columns.len()
            && index_conditions.index.options.collation.rules.is_empty();
        paths.push(path);
        paths.extend(
            skips
                .then(|| index_conditions.path(all, true, lowering))
                .filter(|path| END_SCORE <= path.score),
        );
    }
    paths
}

/// Returns the keys or ranges to which conditions restrict a partition key, or [`Access::Full`]. The key is described as an index.
pub(super) fn partition_key_access(
    table: &TableDescriptor,
    key: &IndexDescriptor,
    conjuncts: &[Expr],
    lowering: Lowering<'_>,
) -> Access {
    IndexConditions::of(table, 0, key, conjuncts, lowering).map_or(Access::Full, |conditions| {
        conditions.path(&conditions.restrictions(lowering), false, lowering).access
    })
}
