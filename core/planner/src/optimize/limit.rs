//! Lowers LIMIT so that the operators below it stop early.
//!
//! An index can give the whole order, or its first keys (incremental sort), or that of the groups of GROUP BY. Each branch of
//! UNION ALL gets the limit, too.

use std::rc::Rc;

use super::estimate::{FIRST_ROWS, estimate, group_count};
use super::lower::{Lowering, fold, fold_keys};
use super::order::{self, Wanted};
use super::{conjuncts, parameters};
use crate::plan::{Access, JoinType, LogicalPlan, PhysicalPlan, SortKey};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

/// Returns the sum of LIMIT and OFFSET, if both are valid constants.
pub(super) fn total(limit: Option<&Expr>, offset: Option<&Expr>) -> Option<i64> {
    let count = |expr: &Expr| {
        if let Expr::Const(count, _) = expr {
            count.as_i64().filter(|count| 0 <= *count)
        } else {
            None
        }
    };
    count(limit?)?.checked_add(offset.map_or(Some(0), count)?)
}

/// Returns the first `count` rows or groups of a sorted plan, with all rows that have the same keys as the last one.
pub(super) fn with_ties(
    input: PhysicalPlan,
    keys: &[SortKey],
    count: i64,
    counts_groups: bool,
) -> PhysicalPlan {
    let input = Rc::new(input);
    let limit = Some(Expr::constant(Datum::Int8(count)));
    PhysicalPlan::Limit { input, limit, offset: None, ties: Some(keys.to_vec()), counts_groups }
}

impl Lowering<'_> {
    /// Lowers `input` with LIMIT and OFFSET. `needed` marks the columns that are read from the result.
    pub(super) fn limited(
        self,
        input: LogicalPlan,
        limit: Option<Expr>,
        offset: Option<Expr>,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let limit = limit.map(fold);
        let offset = offset.map(fold);

        // Estimate how many rows are wanted, so that the input can be planned for its first rows.
        let count = total(limit.as_ref(), offset.as_ref());
        let rows = limit
            .as_ref()
            .filter(|limit| !matches!(limit, Expr::Const(Datum::Null, _)))
            .map(|_| count.map_or(FIRST_ROWS, |count| count.max(1) as f64));
        let unordered = self.wanting(rows.map(|_| Wanted::new(&[], rows)));
        match (input, limit) {
            // ORDER BY with LIMIT: use a nearest-neighbour scan or an input in that order, or else keep the top rows.
            (LogicalPlan::Sort { input, keys }, Some(limit)) => {
                let keys = fold_keys(keys);
                let is_large = self.planning.is_large(&input);
                if let Some(plan) =
                    self.nearest(&input, Wanted::new(&keys, rows), &limit, offset.as_ref(), &needed)
                {
                    return plan;
                }
                let input = match count.filter(|_| is_large) {
                    Some(count) => self.top_candidates(
                        *input,
                        &keys,
                        count,
                        total(offset.as_ref(), None).unwrap_or(0),
                        needed,
                    ),
                    None => self.sort_input(*input, Vec::new(), needed, Wanted::new(&keys, rows)),
                };
                if self.is_sorted(&input, &keys) {
                    return first_rows(input, Some(limit), offset);
                }
                if is_large
                    && offset.iter().chain([&limit]).any(parameters::reads_client)
                    && input.reads_blocks()
                {
                    self.shared.needs_values.set(true);
                }
                PhysicalPlan::TopK { input: Rc::new(input), keys, limit, offset }
            }
            // The locks may skip some of the first rows, so a sort keeps all.
            (LogicalPlan::Lock { input, tables }, limit) => {
                unordered.locked(*input, tables, Vec::new(), [limit, offset], needed)
            }
            // `OFFSET 0` without a limit needs no operator.
            (input, None) if matches!(&offset, Some(Expr::Const(count, _)) if count.as_i64() == Some(0)) => {
                self.lower(input, Vec::new(), needed)
            }
            (mut input, limit) => {
                // A large, filtered input may get a second plan, in case the first one finds its rows late.
                let count = count.filter(|count| {
                    self.planning.is_large(&input) && super::fallback::applies(&mut input, *count)
                });
                let second = count.map(|count| (count, input.clone(), needed.clone()));
                let mut rows = unordered.lower(input, Vec::new(), needed);
                if let Some((count, input, needed)) = second {
                    rows = self.with_fallback(rows, &input, &[], count, needed);
                }
                first_rows(rows, limit, offset)
            }
        }
    }

    /// Returns a plan whose rows contain the first `count` of an order.
    /// `count` is LIMIT plus OFFSET, and `dropped` is OFFSET. The rows need not be sorted.
    fn top_candidates(
        self,
        mut input: LogicalPlan,
        keys: &[SortKey],
        count: i64,
        dropped: i64,
        mut needed: Vec<bool>,
    ) -> PhysicalPlan {
        keys.iter().for_each(|key| conjuncts::mark(&key.expr, &mut needed));
        let copy = super::fallback::applies(&mut input, count).then(|| input.clone());
        let early = self.early_candidates(input, keys, count, dropped, needed.clone());
        match copy {
            Some(input) => self.with_fallback(early, &input, keys, count, needed),
            None => early,
        }
    }

    /// As [`Self::top_candidates`], for matching rows that are spread evenly.
    fn early_candidates(
        self,
        mut input: LogicalPlan,
        keys: &[SortKey],
        count: i64,
        dropped: i64,
        needed: Vec<bool>,
    ) -> PhysicalPlan {
        let rows = count.max(1) as f64;
        let groups = pass_limit(&mut input, keys, count).then_some(count);
        let whole = self.wanting(Some(Wanted {
            groups,
            dropped: dropped as f64,
            ..Wanted::new(keys, Some(rows))
        }));
        let has_prefix =
            1 < keys.len() && groups.is_none() && !self.planning.disabled.incremental_sort;
        let copy = (has_prefix && input.nodes().nth(64).is_none()).then(|| input.clone());
        let all = whole.lower(input, Vec::new(), needed.clone());
        let Some(copy) = copy.filter(|_| !order::is_given(&all, keys)) else { return all };
        // Try an input that is sorted by the first key only. It is read to the end of the last wanted group of that key.
        // It is used only if that is less than a quarter of all rows.
        let expected = estimate(&all);
        let rows = rows + expected.rows / group_count(&expected, &[keys[0].expr.clone()]);
        let partly = (4.0 * rows < expected.rows).then(|| {
            self.wanting(Some(Wanted::new(&keys[..1], Some(rows)))).trial(&copy, Vec::new(), needed)
        });
        let Some(partly) = partly.flatten() else { return all };
        // Keep all rows that tie on the sorted keys, because the other keys decide which of them come first.
        match (1..keys.len()).take_while(|len| self.is_sorted(&partly, &keys[..*len])).last() {
            Some(len) => with_ties(partly, &keys[..len], count, false),
            None => all,
        }
    }

    /// Returns the input of GROUP BY without the rows after the wanted groups, if an index gives their order.
    pub(super) fn first_groups(
        self,
        input: &LogicalPlan,
        keys: &[Expr],
        needed: &[bool],
    ) -> Option<PhysicalPlan> {
        let count = self.order?.groups?;
        let wanted = self.order?.keys.get(..1)?;
        let first = order::through(
            Some(wanted).filter(|wanted| order::reads_first(wanted, keys.len()))?,
            keys,
        )?;
        // Equal values of a key may differ in what is computed from them.
        if !matches!(wanted[0].expr, Expr::Column(_)) {
            return None;
        }
        let all = estimate(&self.wanting(None).trial(input, Vec::new(), needed.to_vec())?);
        let rows =
            Some(count.max(1) as f64 * all.rows / group_count(&all, &[first[0].expr.clone()]))
                .filter(|rows| 4.0 * rows < all.rows)?;
        let sorted = self.wanting(Some(Wanted::new(&first, Some(rows)))).trial(
            input,
            Vec::new(),
            needed.to_vec(),
        )?;
        self.is_sorted(&sorted, &first).then(|| with_ties(sorted, &first, count, true))
    }
}

/// Limits the branches of a UNION ALL below projections. Returns whether a GROUP BY is there instead.
fn pass_limit(plan: &mut LogicalPlan, keys: &[SortKey], count: i64) -> bool {
    match plan {
        LogicalPlan::Project { input, exprs } => {
            !exprs.iter().any(Expr::is_volatile)
                && order::through(keys, exprs).is_some_and(|keys| pass_limit(input, &keys, count))
        }
        LogicalPlan::Append { inputs } if keys.iter().all(|key| !key.expr.is_volatile()) => {
            for branch in inputs {
                let input = Box::new(std::mem::replace(branch, LogicalPlan::one_row()));
                let input = Box::new(LogicalPlan::Sort { input, keys: keys.to_vec() });
                *branch = LogicalPlan::Limit {
                    input,
                    limit: Some(Expr::constant(Datum::Int8(count))),
                    offset: None,
                    ties: None,
                };
            }
            false
        }
        _ => matches!(plan, LogicalPlan::Aggregate { .. }),
    }
}

/// Applies a limit and an offset, and limits the number of rows that the scan below reads.
pub(super) fn first_rows(
    mut input: PhysicalPlan,
    limit: Option<Expr>,
    mut offset: Option<Expr>,
) -> PhysicalPlan {
    if let Some(limit) = &limit
        && !limit.is_volatile()
        && !offset.as_ref().is_some_and(Expr::is_volatile)
    {
        limit_scan(&mut input, limit, &mut offset, true);
    }
    PhysicalPlan::Limit { input: Rc::new(input), limit, offset, ties: None, counts_groups: false }
}

/// Passes a limit to the scan below operators that remove no rows.
/// With `may_drop`, the operators so far return each row once and have no effects. The scan then takes the offset.
fn limit_scan(plan: &mut PhysicalPlan, limit: &Expr, offset: &mut Option<Expr>, may_drop: bool) {
    match plan {
        PhysicalPlan::Scan(scan) if scan.limit.is_none() => {
            let scan = Rc::make_mut(scan);
            let is_range = matches!(scan.access, Access::Range(_));
            scan.drops_offset = may_drop && is_range && scan.filter.is_none();
            (scan.limit, scan.offset) = (
                Some(limit.clone()),
                if scan.drops_offset { offset.take() } else { offset.clone() },
            );
        }
        PhysicalPlan::Project { input, exprs } => limit_scan(
            Rc::make_mut(input),
            limit,
            offset,
            may_drop && !exprs.iter().any(Expr::is_volatile),
        ),
        // A left join returns at least one row for each left row.
        PhysicalPlan::Apply { input, .. }
        | PhysicalPlan::NestedLoop { kind: JoinType::Left, left: input, .. }
        | PhysicalPlan::HashJoin { kind: JoinType::Left, left: input, .. } => {
            limit_scan(Rc::make_mut(input), limit, offset, false)
        }
        _ => {} // may return fewer rows than it reads
    }
}
