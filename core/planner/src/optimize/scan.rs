//! Chooses how a table is read: by which index, or in column blocks.
//!
//! A scan of few rows always uses an index that applies. A scan of the whole table would conflict with every writer.

use super::access::AccessPath;
use super::estimate::{
    BLOCK_ROW, BLOCK_START, FIRST_ROWS, HASHED_ROW, KEYED_ROW, RANGE_ROW, bounded_rows,
    table_estimate,
};
use super::lower::Lowering;
use super::order::Wanted;
use super::selectivity::Selectivity;
use super::{access, conjuncts, order};
use crate::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use crate::catalog::statistics::TableStatistics;
use crate::plan::{Access, Estimate, ScanMethod, TableScan};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;
use std::cell::OnceCell;
use std::cmp::Reverse;
use std::rc::Rc;

/// Score of an index that gives the requested order. Every condition scores at least ten, so the order only
/// breaks ties.
const ORDER_SCORE: usize = 5;

struct ScanCandidate {
    path: AccessPath,
    method: ScanMethod,
    /// The rows that it reads.
    rows: f64,
    cost: f64,
}

struct ScanPlanner<'a> {
    table: &'a TableDescriptor,
    conjuncts: &'a [Expr],
    needed: &'a [bool],
    lowering: Lowering<'a>,
    known: Selectivity<'a>,
    /// The rows of the table, and those that pass the conditions.
    rows: (f64, f64),
    /// Whether the rows are locked or changed.
    needs_versions: bool,
}

/// Plans a scan. An additional element of `needed` asks for row ids.
pub(super) fn scan(
    table: Rc<TableDescriptor>,
    conjuncts: Vec<Expr>,
    mut needed: Vec<bool>,
    lowering: Lowering<'_>,
) -> TableScan {
    let (planning, row_ids) = (lowering.planning, table.columns.len() < needed.len());
    needed.truncate(table.columns.len());
    let statistics = (planning.statistics)(&table);
    let whole = table_estimate(&table, statistics.as_ref());
    let known = Selectivity { columns: &whole.columns, now: planning.now };
    let rows = bounded_rows(whole.rows * known.of_all(&conjuncts));
    let planner = ScanPlanner {
        table: &table,
        conjuncts: &conjuncts,
        needed: &needed,
        lowering,
        known,
        rows: (whole.rows, rows),
        needs_versions: row_ids,
    };
    let ScanCandidate { path: AccessPath { access, used, reverse, .. }, method, cost, .. } =
        planner.best(statistics.as_deref().filter(|known| planning.large_rows <= known.rows));
    let filter = conjuncts::join(
        conjuncts
            .into_iter()
            .enumerate()
            .filter(|(at, _)| !used.contains(at))
            .map(|(_, conjunct)| conjunct)
            .collect(),
    );
    filter.iter().for_each(|filter| conjuncts::mark(filter, &mut needed));
    let (limit, offset, lock, reader, estimate) =
        (None, None, None, OnceCell::new(), Rc::new(Estimate { rows, cost, ..whole }));
    TableScan {
        table,
        access,
        filter,
        needed,
        reverse,
        limit,
        offset,
        lock,
        row_ids,
        reader,
        method,
        estimate,
    }
}

impl ScanPlanner<'_> {
    fn best(&self, large: Option<&TableStatistics>) -> ScanCandidate {
        let planning = self.lowering.planning;
        let has_values = large.is_some_and(|known| !known.columns.is_empty());
        let paths = access::paths(self.table, self.conjuncts, self.lowering)
            .into_iter()
            .filter(|_| !planning.disabled.index_scan);
        // The value of a parameter may be much rarer than the average one. So an index that it restricts is always used.
        let has_parameter =
            |path: &AccessPath| path.used.iter().any(|at| reads_parameter(&self.conjuncts[*at]));
        let is_generic = self.conjuncts.iter().any(reads_parameter);
        let rank = |own: &ScanCandidate| {
            (
                is_generic && own.path.score <= ORDER_SCORE,
                if has_values && !matches!(own.path.access, Access::Points { .. }) {
                    own.cost as u64
                } else {
                    0
                },
                Reverse(own.path.score),
            )
        };
        let full = || {
            self.candidate(AccessPath {
                score: 0,
                access: Access::Full,
                used: Vec::new(),
                reverse: false,
            })
        };
        let best = paths
            .filter_map(|path| self.ordered(path))
            .map(|path| self.candidate(path))
            .min_by_key(rank)
            .unwrap_or_else(full);
        let is_certain = match &best.path.access {
            Access::Full => true,
            _ if planning.disabled.full_scan || has_parameter(&best.path) => false,
            Access::Range { low, high, .. } => {
                has_values
                    && low
                        .iter()
                        .chain(high)
                        .all(|bound| self.known.constant(&bound.value).is_some())
            }
            _ => has_values,
        };
        // A sort would delay the first row of a cursor.
        let loses_order = self.lowering.order.is_some_and(|wanted| {
            !wanted.limited && best.path.reverse && best.path.score == ORDER_SCORE
        });
        let cost = self.rows.0 * BLOCK_ROW;
        if large.is_some()
            && is_certain
            && !self.needs_versions
            && !loses_order
            && planning.large_rows <= best.rows
            && cost < best.cost
        {
            return ScanCandidate {
                method: ScanMethod::Blocks,
                cost: cost + BLOCK_START.min(self.rows.0 * HASHED_ROW),
                ..full()
            };
        }
        best
    }

    /// Prefers a path that has the wanted order. Returns `None` for one that is of no use.
    fn ordered(&self, mut path: AccessPath) -> Option<AccessPath> {
        if let Some(Wanted { keys: keys @ [_, ..], limited }) = self.lowering.order {
            let given = [false, true]
                .into_iter()
                .find(|reverse| order::gives(self.table, &path.access, *reverse, keys));
            // Reading all rows through a secondary index is slower than a sort.
            if let Some(reverse) =
                given.filter(|_| 0 < path.score || limited || self.secondary(&path).is_none())
            {
                path.reverse = reverse;
                path.score += ORDER_SCORE;
            }
        }
        (0 < path.score).then_some(path)
    }

    fn secondary(&self, path: &AccessPath) -> Option<&IndexDescriptor> {
        path.access.index().map(|at| &self.table.indexes[at]).filter(|index| !index.primary)
    }

    fn candidate(&self, path: AccessPath) -> ScanCandidate {
        let index = self.secondary(&path);
        let mut rows =
            self.rows.0 * self.known.of_all(path.used.iter().map(|at| &self.conjuncts[*at]));
        // Expressions and predicates have no statistics. Such an index was made for its condition.
        if index.is_some_and(|index| !index.options.is_plain()) {
            rows = self.rows.1.min(self.lowering.planning.large_rows / 2.0);
        }
        if self.lowering.order.is_some_and(|wanted| {
            wanted.limited
                && (wanted.keys.is_empty()
                    || order::gives(self.table, &path.access, path.reverse, wanted.keys))
        }) {
            rows *= (FIRST_ROWS / self.rows.1).min(1.0);
        }
        let (method, each) = match index {
            Some(index) if self.covers(index) => (ScanMethod::IndexOnly, RANGE_ROW),
            Some(_) => (ScanMethod::Rows, KEYED_ROW),
            None => (ScanMethod::Rows, RANGE_ROW),
        };
        ScanCandidate { path, method, rows, cost: KEYED_ROW + rows.max(1.0) * each }
    }

    /// Whether the entries of an index contain all needed values. Keys of other types lose details such as the scale.
    fn covers(&self, index: &IndexDescriptor) -> bool {
        if self.needs_versions || !index.options.is_plain() || index.options.is_checked_later() {
            return false;
        }
        let mut missing = self.needed.to_vec();
        self.conjuncts.iter().for_each(|conjunct| conjuncts::mark(conjunct, &mut missing));
        let is_exact = |at: usize| {
            missing[at] = false;
            matches!(
                self.table.columns[at].ty,
                DataType::Bool
                    | DataType::Int2
                    | DataType::Int4
                    | DataType::Int8
                    | DataType::Text
                    | DataType::Varchar(_)
                    | DataType::Date
                    | DataType::Timestamp
                    | DataType::Timestamptz
                    | DataType::Uuid
            )
        };
        [index]
            .into_iter()
            .chain(self.table.primary())
            .flat_map(|index| &index.columns)
            .map(|key| usize::from(key.column))
            .all(is_exact)
            && !missing.contains(&true)
    }
}

fn reads_parameter(expr: &Expr) -> bool {
    conjuncts::contains(expr, |part| matches!(part, Expr::Param(_)))
}
