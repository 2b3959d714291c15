//! Unions and intersections of indexes, as in `user_id = $1 OR reference = $2`, and searches in inverted indexes.

use super::access::{AccessPath, END_SCORE, EQUAL_SCORE, IndexConditions, over_keys};
use super::conjuncts;
use super::estimate::{KEYED_ROW, RANGE_ROW, SEEK};
use super::order::{self, Wanted};
use super::restriction::{POINTS_MAX, column_of, is_row_independent};
use super::scan::{ScanCandidate, ScanPlanner};
use crate::plan::{Access, KeySearch};
use shardforge_base::budget;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FunctionId;

/// The most ranges in a union. Complete keys of one index count as one.
const RANGES_MAX: usize = 256;
/// So many conditions beside an OR may narrow its branches.
const SHARED_MAX: usize = 8;
/// A search may collect so many keys, however small the table seems to be.
const KEYS_MIN: f64 = 10_000.0;

/// Terms have no statistics. The search itself notices one that most rows have.
const TERM_ROWS: f64 = 20.0;

/// A search with the rows that it finds, the cost of their keys, and the conditions that it uses.
struct Searched {
    keys: KeySearch,
    rows: f64,
    cost: f64,
    narrowing: Vec<usize>,
}

impl Searched {
    /// Returns a path as a search. Returns `None` for a skip scan, and for a path that no condition narrows.
    fn of(candidate: &ScanCandidate) -> Option<Self> {
        let skips = matches!(&candidate.path.access, Access::Range(range) if range.skips);
        (!skips && !candidate.path.narrowing.is_empty()).then(|| Self {
            keys: KeySearch::Index(candidate.path.access.clone()),
            rows: candidate.all_rows,
            cost: SEEK + candidate.all_rows * RANGE_ROW,
            narrowing: candidate.path.narrowing.clone(),
        })
    }

    /// Returns the cost of collecting the keys and then fetching their rows.
    fn total(&self) -> f64 {
        self.cost + self.rows * KEYED_ROW
    }
}

/// Returns the cheapest search that is more than one of the `plain` paths, with its rows and its cost.
pub(super) fn best(
    planner: &ScanPlanner<'_>,
    plain: &[ScanCandidate],
) -> Option<(AccessPath, f64, f64)> {
    // Collect searches for the conditions that no plain path uses. The plain paths can be combined with them.
    let is_used = |at: &usize| plain.iter().any(|candidate| candidate.path.narrowing.contains(at));
    let mut all: Vec<Searched> = (0..planner.conjuncts.len())
        .filter(|at| !is_used(at))
        .filter_map(|at| of_condition(planner, at))
        .collect();
    if planner.has_values && 1 < all.len() + plain.len() {
        all.extend(plain.iter().filter_map(Searched::of));
    }

    // Start with the cheapest search, and intersect it with each further one that halves the cost.
    all.sort_by(|a, b| a.total().total_cmp(&b.total()));
    let best = all.into_iter().reduce(|best, next| {
        let rows = best.rows * next.rows / planner.rows.0;
        let cost = best.cost + next.cost;
        // Conditions are seldom independent, so the gain must be clear.
        if best.total() < 2.0 * (cost + rows * KEYED_ROW)
            || next.narrowing.iter().any(|at| best.narrowing.contains(at))
        {
            return best;
        }
        Searched {
            keys: KeySearch::All(vec![best.keys, next.keys]),
            rows,
            cost,
            narrowing: [best.narrowing, next.narrowing].concat(),
        }
    })?;
    // If many rows match, a scan in the same order soon has the first of them.
    let is_in_order = |wanted: &Wanted<'_>| {
        wanted.keys.is_empty() || order::gives(planner.table, &Access::Full, false, wanted.keys)
    };
    let first = planner
        .lowering
        .order
        .filter(is_in_order)
        .and_then(|wanted| wanted.rows)
        .filter(|_| planner.has_values);
    let cost = best.total();
    let keys_max = first
        .map_or((planner.rows.0 / 8.0).max(KEYS_MIN), |rows| (rows * planner.rows.0).sqrt())
        as usize;

    // A single plain path is no search. A union of one part becomes that part.
    let access = match best.keys {
        KeySearch::Index(_) => return None,
        KeySearch::Any(mut parts) if matches!(parts[..], [KeySearch::Index(_)]) => {
            let KeySearch::Index(points) = parts.remove(0) else { return None };
            points
        }
        keys => Access::Search { keys: Box::new(keys), keys_max },
    };
    Some((
        AccessPath {
            score: EQUAL_SCORE - END_SCORE,
            access,
            narrowing: best.narrowing,
            ..AccessPath::FULL
        },
        best.rows,
        cost,
    ))
}

/// Returns the search for one condition that no range of an index covers.
fn of_condition(planner: &ScanPlanner<'_>, at: usize) -> Option<Searched> {
    budget::step();
    let Expr::Or(branches) = &planner.conjuncts[at] else { return of_terms(planner, at) };
    if POINTS_MAX < branches.len() {
        return None;
    }

    // An OR becomes a union of one search for each branch. A branch can also use the simple conditions beside it.
    let shared = planner
        .conjuncts
        .iter()
        .filter(|part| matches!(part, Expr::Compare { .. } | Expr::IsNull { .. }))
        .take(SHARED_MAX);
    let mut parts = Vec::new();
    let mut rows = 0.0;
    let mut cost = 0.0;
    for branch in branches {
        // The first place is that of policies.
        let mut conditions = vec![Expr::constant(Datum::Bool(true))];
        conjuncts::split(branch.clone(), &mut conditions);
        let count = conditions.len();
        conditions.extend(shared.clone().cloned());
        // Take the cheapest search that uses a condition of the branch itself.
        let inner = planner.with(&conditions);
        let plain = inner.candidates(false);
        let plain = plain
            .iter()
            .filter_map(Searched::of)
            .filter(|search| search.narrowing.iter().any(|at| (1..count).contains(at)));
        let best = plain
            .chain((0..count).filter_map(|at| of_condition(&inner, at)))
            .min_by(|a, b| a.total().total_cmp(&b.total()))?;
        (rows, cost) = (rows + best.rows, cost + best.cost);
        // Merge adjacent lists of keys in the same index, and flatten nested unions.
        match (parts.last_mut(), best.keys) {
            (
                Some(KeySearch::Index(Access::Points { index, keys })),
                KeySearch::Index(Access::Points { index: same, keys: added }),
            ) if *index == same => keys.extend(added),
            (_, KeySearch::Any(nested)) => parts.extend(nested),
            (_, keys) => parts.push(keys),
        }
    }
    (parts.len() <= RANGES_MAX).then(|| Searched {
        keys: KeySearch::Any(parts),
        rows,
        cost,
        narrowing: vec![at],
    })
}

/// Returns the search in an inverted index for one condition.
fn of_terms(planner: &ScanPlanner<'_>, at: usize) -> Option<Searched> {
    let table = planner.table;
    let condition = &planner.conjuncts[at];
    let (left, right) = match condition {
        _ if (planner.lowering.planning.hides_rows)(table) => return None,
        Expr::Call { args, .. } => (args.first()?, args.get(1)?),
        Expr::Like { expr, pattern, escape: None, .. } => (&**expr, &**pattern),
        _ => return None,
    };

    // Put the indexed operand on the left, and commute the operator if needed.
    let (operand, operator, value) = match condition.operator()? {
        operator if is_row_independent(right) => (left, operator, right),
        _ if !is_row_independent(left) => return None,
        operator @ ("&&" | "@@" | "@@@" | "%") => (right, operator, left),
        "@>" => (right, "<@", left),
        "<@" => (right, "@>", left),
        "<%" => (right, "%>", left),
        _ => return None,
    };

    // Take the first usable inverted index that has the operand as a key and supports the operator.
    table
        .indexes
        .iter()
        .enumerate()
        .filter(|(_, descriptor)| descriptor.options.is_inverted)
        .find_map(|(index, descriptor)| {
            let key_of = |operand| column_of(&over_keys(descriptor, operand));
            let column = key_of(operand).or_else(|| {
                key_of(without_lowering(operand)).filter(|_| matches!(condition, Expr::Like { .. }))
            })?;
            let key =
                descriptor.columns.iter().position(|key| usize::from(key.column) == column)?;
            let ty = descriptor.key_type(table, descriptor.columns[key].column);
            descriptor
                .options
                .term_kind(key, ty)
                .filter(|kind| kind.supports(operator) && !ty.has_tsquery())?;
            IndexConditions::new(table, index, planner.conjuncts, planner.lowering)?;
            let keys = KeySearch::Terms { index, key, operator, value: value.clone() };
            Some(Searched {
                keys,
                rows: TERM_ROWS.min(planner.rows.0),
                cost: 2.0 * SEEK,
                narrowing: vec![at],
            })
        })
}

/// Returns the operand of the conversion by which ILIKE applies a locale of ICU, and any other expression as it is.
/// Trigrams ignore case, but not by the rules of Turkic languages.
fn without_lowering(expr: &Expr) -> &Expr {
    const LOWER: u32 = 870;
    match expr {
        Expr::Call { function: FunctionId::CHANGE_CASE, args, .. }
            if let [
                value,
                Expr::Const(Datum::Oid(LOWER), _),
                _,
                Expr::Const(Datum::Bool(false), _),
            ] = &args[..] =>
        {
            value
        }
        _ => expr,
    }
}
