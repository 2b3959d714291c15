//! Chooses how a table is read: by which indexes, or in column blocks.
//!
//! A scan of few rows always uses an index that applies. A scan of the whole table would conflict with every writer.

use std::cmp::Reverse;
use std::rc::Rc;

use super::access::{self, AccessPath, END_SCORE};
use super::estimate::SORTED_ROW;
use super::estimate::{
    BLOCK_ROW, BLOCK_START, HASHED_ROW, KEYED_ROW, RANGE_ROW, SEEK, bounded_rows, table_estimate,
};
use super::lower::Lowering;
use super::order::{self, Wanted};
use super::selectivity::Selectivity;
use super::{conjuncts, key_search, parameters};
use crate::catalog::descriptor::{IndexDescriptor, TableDescriptor};
use crate::catalog::index::is_exact;
use crate::plan::{Access, Estimate, KeySearch, ScanMethod, TableScan};
use shardforge_value::expr::Expr;
use shardforge_value::types::DataType;

/// Score of an index that gives the requested order. It only breaks ties.
const ORDER_SCORE: usize = END_SCORE / 2;
/// A scan of so few rows takes less time than planning it again.
const CHEAP_ROWS: f64 = 100.0;

pub(super) struct ScanCandidate {
    pub(super) path: AccessPath,
    method: ScanMethod,
    /// The rows in its ranges, and those that it reads before a LIMIT ends it.
    pub(super) all_rows: f64,
    rows: f64,
    cost: f64,
}

#[derive(Clone, Copy)]
pub(super) struct ScanPlanner<'a> {
    pub(super) table: &'a TableDescriptor,
    pub(super) conjuncts: &'a [Expr],
    needed: &'a [bool],
    pub(super) lowering: Lowering<'a>,
    pub(super) known: Selectivity<'a>,
    /// The rows of the table, and those that pass the conditions.
    pub(super) rows: (f64, f64),
    /// Whether the rows are locked or changed.
    needs_versions: bool,
    is_large: bool,
    /// Whether the table is large and has statistics of its columns. Only then costs decide.
    pub(super) has_values: bool,
}

/// Plans a scan. An additional element of `needed` asks for row ids.
pub(super) fn scan(
    table: Rc<TableDescriptor>,
    conjuncts: Vec<Expr>,
    mut needed: Vec<bool>,
    lowering: Lowering<'_>,
) -> TableScan {
    if table.has_parts() {
        return super::partitions::scan(&table, conjuncts, needed, lowering);
    }
    let planning = lowering.planning;
    let row_ids = table.columns.len() < needed.len();
    needed.truncate(table.columns.len());

    // Estimate the size of the table and the number of rows that pass the conditions.
    let statistics = (planning.statistics)(&table);
    let mut whole = table_estimate(&table, statistics.as_ref());
    let known = Selectivity { columns: &whole.columns, now: planning.now };
    let rows = bounded_rows(whole.rows * known.of_all(&conjuncts));
    let large = statistics.filter(|known| planning.large_rows <= known.rows);

    // Choose the access path.
    let planner = ScanPlanner {
        table: &table,
        conjuncts: &conjuncts,
        needed: &needed,
        lowering,
        known,
        rows: (whole.rows, rows),
        needs_versions: row_ids,
        is_large: large.is_some(),
        has_values: large.is_some_and(|known| !known.columns.is_empty()),
    };
    let best = planner.or_nearest(planner.best());
    if planner.needs_values(&best) {
        lowering.shared.needs_values.set(true);
    }

    // Scale the estimate down if the scan ends before the last row of its path.
    let rows = bounded_rows(rows.min(best.all_rows) * best.rows / best.all_rows.max(1.0));
    let first_rows = (best.rows < best.all_rows).then_some(best.rows as usize + 1);
    let ScanCandidate { path: AccessPath { access, used, reverse, .. }, method, cost, .. } = best;

    // A column that a condition fixes has only one value in the result.
    for column in conjuncts.iter().filter_map(conjuncts::fixed_column) {
        whole
            .columns
            .iter_mut()
            .skip(column)
            .take(1)
            .for_each(|column_estimate| column_estimate.distinct = Some(1.0));
    }

    // The conditions that the path does not check become the filter of the scan.
    let rest = conjuncts.into_iter().enumerate().filter(|(at, _)| !used.contains(at));
    let filter = conjuncts::join(rest.map(|(_, conjunct)| conjunct).collect());
    filter.iter().for_each(|filter| conjuncts::mark(filter, &mut needed));
    let estimate = Rc::new(Estimate { rows, cost, ..whole });
    TableScan {
        access,
        filter,
        reverse,
        first_rows,
        row_ids,
        method,
        estimate,
        ..TableScan::full(table, needed)
    }
}

impl<'a> ScanPlanner<'a> {
    /// Returns the planner for all rows that pass other conditions.
    pub(super) fn with(self, conjuncts: &'a [Expr]) -> Self {
        Self { conjuncts, lowering: self.lowering.wanting(None), ..self }
    }

    /// Returns the useful paths through one index.
    /// `may_skip` adds skip scans, which visit each value of an index's first column.
    pub(super) fn candidates(&self, may_skip: bool) -> Vec<ScanCandidate> {
        let paths = access::paths(self.table, self.conjuncts, may_skip, self.lowering);
        let all = paths
            .into_iter()
            .filter_map(|path| self.ordered(path))
            .map(|path| self.candidate(path));
        all.filter(|candidate| candidate.cost.is_finite()).collect()
    }

    /// Chooses among the indexes, their combinations, and a full scan by rows or by blocks. Vector indexes are not considered.
    fn best(&self) -> ScanCandidate {
        // Collect the paths through indexes. The lookup of a single key makes a search of several keys unnecessary.
        let planning = self.lowering.planning;
        let full = self.candidate(AccessPath::FULL);
        let mut all = if planning.disabled.index_scan {
            Vec::new()
        } else {
            self.candidates(self.has_values)
        };
        let is_point = |candidate: &ScanCandidate| matches!(&candidate.path.access, Access::Points { keys, .. } if keys.len() == 1);
        if !planning.disabled.index_scan
            && !planning.disabled.bitmap_scan
            && !all.iter().any(is_point)
        {
            all.extend(key_search::best(self, &all).map(|(path, rows, cost)| ScanCandidate {
                path,
                method: ScanMethod::Rows,
                all_rows: rows,
                rows,
                cost,
            }));
        }
        // The value of a parameter may be much rarer than the average one. So an index that it restricts is always used.
        let is_generic = self.conjuncts.iter().any(reads_parameter);
        let rank = |candidate: &ScanCandidate| {
            (
                is_generic && candidate.path.score <= ORDER_SCORE,
                if self.has_values && !is_point(candidate) { candidate.cost as u64 } else { 0 },
                Reverse(candidate.path.score),
            )
        };
        let best =
            all.into_iter().min_by_key(rank).unwrap_or_else(|| self.candidate(AccessPath::FULL));

        // Keep this path unless it is certain to read many rows of a large table.
        if !self.is_large || !self.is_certain(&best.path) || best.rows < planning.large_rows {
            return best;
        }
        // A sort would delay the first row of a cursor.
        let loses_order = self.lowering.order.is_some_and(|wanted| {
            wanted.rows.is_none() && best.path.reverse && best.path.score == ORDER_SCORE
        });

        // Compare it with a full scan by rows or by blocks. A path that avoids a sort gets credit for that.
        let cost = self.rows.0 * BLOCK_ROW;
        let unsorted = self
            .lowering
            .order
            .filter(|wanted| self.gives(&best.path, *wanted) && !self.gives(&full.path, *wanted));
        let best_cost = best.cost
            - unsorted
                .and_then(|wanted| wanted.rows)
                .map_or(0.0, |rows| rows.min(self.rows.1) * SORTED_ROW);
        if !self.needs_versions
            && !loses_order
            && planning.large_rows <= full.rows
            && cost < best_cost.min(full.cost)
        {
            ScanCandidate {
                method: ScanMethod::Blocks,
                cost: cost + BLOCK_START.min(self.rows.0 * HASHED_ROW),
                ..full
            }
        } else if full.cost < best_cost && !loses_order {
            full
        } else {
            best
        }
    }

    /// Prefers a vector index to the best other path, unless that one finds few rows by the conditions.
    fn or_nearest(&self, other: ScanCandidate) -> ScanCandidate {
        let Some(nearest) = super::nearest::path(self).map(|path| self.candidate(path)) else {
            return other;
        };
        let is_few = !self.has_values || other.all_rows < CHEAP_ROWS + 2.0 * nearest.rows;
        if is_few && END_SCORE <= other.path.score { other } else { nearest }
    }

    /// Whether the estimate of a path is good enough to read the whole table instead.
    fn is_certain(&self, path: &AccessPath) -> bool {
        let has_parameter = path.narrowing.iter().any(|at| reads_parameter(&self.conjuncts[*at]));
        match &path.access {
            Access::Full => true,
            _ if self.lowering.planning.disabled.full_scan || has_parameter || !self.has_values => {
                false
            }
            Access::Range(range) => range
                .low
                .iter()
                .chain(&range.high)
                .all(|bound| self.known.constant(&bound.value).is_some()),
            _ => true,
        }
    }

    /// Whether some values of the client's parameters may need another path than the chosen one.
    fn needs_values(&self, best: &ScanCandidate) -> bool {
        // Find the conditions with parameters. Lookups of keys, and searches of terms, suit all values.
        let path = &best.path;
        let is_open = |at: &usize| parameters::reads_client(&self.conjuncts[*at]);
        let open: Vec<usize> = (0..self.conjuncts.len()).filter(is_open).collect();
        let is_searched = matches!(&path.access, Access::Search { keys, .. } if matches!(**keys, KeySearch::Terms { .. }))
            && open == path.narrowing;
        if open.is_empty() || is_searched || matches!(path.access, Access::Points { .. }) {
            return false;
        }

        // In a small table, the values matter only if an index that is not plain might check a remaining condition.
        let checks_all = open.iter().all(|at| path.used.contains(at));
        if !self.is_large {
            return !checks_all && self.table.indexes.iter().any(|index| !index.options.is_plain());
        }

        // Estimate the rows for the worst values of the parameters. The path suits all values if they are few.
        let share = |at: &usize| match &self.conjuncts[*at] {
            conjunct if !is_open(at) => self.known.of_all([conjunct]),
            conjunct => conjuncts::fixed_column(conjunct)
                .map_or(1.0, |column| self.known.of_commonest(column)),
        };
        let rows_max = self.rows.0 * path.narrowing.iter().map(share).product::<f64>();
        if rows_max <= CHEAP_ROWS {
            return false;
        }
        self.lowering.shared.uncertain_scans.update(|count| count + 1);

        // A path that may read many rows is still good if it reads little more than the result.
        let has_common_value = self.has_values
            && self.lowering.planning.large_rows <= rows_max
            && open.iter().all(|at| conjuncts::fixed_column(&self.conjuncts[*at]).is_some());
        let reads_only_result = match self.lowering.order.filter(|wanted| wanted.rows.is_some()) {
            Some(wanted) => self.gives(path, wanted),
            None if has_common_value => false,
            None => self.secondary(path).is_none() || best.method == ScanMethod::IndexOnly,
        };
        !(checks_all && reads_only_result)
    }

    fn gives(&self, path: &AccessPath, wanted: Wanted<'_>) -> bool {
        wanted.keys.is_empty() || order::gives(self.table, &path.access, path.reverse, wanted.keys)
    }

    /// Prefers a path that has the wanted order. Returns `None` for one that is of no use.
    fn ordered(&self, mut path: AccessPath) -> Option<AccessPath> {
        if let Some(Wanted { keys: keys @ [_, ..], rows, .. }) = self.lowering.order {
            let given = [false, true]
                .into_iter()
                .find(|reverse| order::gives(self.table, &path.access, *reverse, keys));
            // Reading all rows through a secondary index is slower than a sort.
            if let Some(reverse) = given
                .filter(|_| 0 < path.score || rows.is_some() || self.secondary(&path).is_none())
            {
                path.reverse = reverse;
                path.score += ORDER_SCORE;
            }
        }
        (0 < path.score || self.has_values && !path.narrowing.is_empty()).then_some(path)
    }

    fn secondary(&self, path: &AccessPath) -> Option<&IndexDescriptor> {
        path.access.index().map(|at| &self.table.indexes[at]).filter(|index| !index.primary)
    }

    /// Returns the number of rows in the ranges of a path.
    fn rows_of(&self, path: &AccessPath) -> f64 {
        let rows =
            self.rows.0 * self.known.of_all(path.narrowing.iter().map(|at| &self.conjuncts[*at]));
        let options = self.secondary(path).map(|index| &index.options);
        let predicate = options.and_then(|options| options.bound.0.get()?.predicate.as_ref());
        match &path.access {
            Access::Points { keys, .. } => keys.len() as f64,
            // An index of expressions without statistics was made for its condition.
            _ if END_SCORE <= path.score
                && options.and_then(|options| options.bound.0.get()).is_some_and(
                    |bound_index| {
                        bound_index.expressions.iter().any(|key| self.known.column(key).is_none())
                    },
                ) =>
            {
                rows.min(CHEAP_ROWS)
            }
            _ => rows.min(self.rows.0 * self.known.of_all(predicate)),
        }
    }

    /// Estimates the rows and the cost of a path. The cost is infinite for a skip scan that must not be used.
    fn candidate(&self, path: AccessPath) -> ScanCandidate {
        // A path that has the wanted order can end early, so it reads only a share of its rows.
        let all_rows = self.rows_of(&path);
        let wanted = self
            .lowering
            .order
            .filter(|wanted| self.gives(&path, *wanted))
            .and_then(|wanted| wanted.rows);
        let share = wanted.map_or(1.0, |rows| (rows / self.rows.1).min(1.0));

        // Choose the method and the cost of a row. A secondary index needs a lookup unless it has all columns.
        let mut read = self.needed.to_vec();
        let unchecked = self.conjuncts.iter().enumerate().filter(|(at, _)| !path.used.contains(at));
        unchecked.for_each(|(_, conjunct)| conjuncts::mark(conjunct, &mut read));
        let (method, each) = match self.secondary(&path) {
            Some(index) if !self.needs_versions && covers(self.table, index, read) => {
                (ScanMethod::IndexOnly, RANGE_ROW)
            }
            Some(_) => (ScanMethod::Rows, KEYED_ROW),
            None if matches!(path.access, Access::Points { .. }) => (ScanMethod::Rows, KEYED_ROW),
            None => (ScanMethod::Rows, RANGE_ROW),
        };

        // Count the seeks. A skip scan needs two for each value of its first column, and is refused if that is slow.
        let seeks = match &path.access {
            Access::Prefixes { prefixes, .. } => prefixes.len() as f64,
            Access::Range(range) if range.skips => {
                let first = usize::from(self.table.indexes[range.index].columns[0].column);
                let is_decoded = self.table.columns.get(first).is_some_and(|column| {
                    is_exact(&column.ty) || matches!(column.ty, DataType::Enum(_))
                });
                let seeks = self
                    .known
                    .distinct(&Expr::Column(first))
                    .filter(|_| is_decoded)
                    .map(|values| 2.0 * values);
                seeks
                    .filter(|seeks| {
                        seeks * SEEK < self.rows.0 * RANGE_ROW / 4.0
                            || self.lowering.planning.disabled.full_scan
                    })
                    .unwrap_or(f64::INFINITY)
            }
            _ => 1.0,
        };

        // A row that OFFSET drops is cheap if the path checks all conditions.
        let rows = all_rows * share;
        let drops = wanted.is_some() && (0..self.conjuncts.len()).all(|at| path.used.contains(&at));
        let dropped =
            self.lowering.order.filter(|_| drops).map_or(0.0, |wanted| wanted.dropped.min(rows));
        ScanCandidate {
            path,
            method,
            all_rows,
            rows,
            cost: (seeks * share).max(1.0) * SEEK
                + (rows - dropped).max(1.0) * each
                + dropped * RANGE_ROW,
        }
    }
}

/// Whether the entries of an index contain the values of the `missing` columns.
pub(super) fn covers(
    table: &TableDescriptor,
    index: &IndexDescriptor,
    mut missing: Vec<bool>,
) -> bool {
    if !index.options.expressions.is_empty()
        || index.options.is_approximate()
        || index.options.is_hashed()
        || index.options.is_checked_later()
        || !index.options.collation.rules.is_empty()
    {
        return false;
    }
    let included = Vec::from_iter(index.included(table));
    included.iter().for_each(|at| missing[*at] = false);
    // Keys of some types lose details, such as the scale of a number. Such a key column must be in INCLUDE too.
    let is_exact = |at: usize| {
        missing[at] = false;
        is_exact(&table.columns[at].ty) || included.contains(&at)
    };
    let keys = [index].into_iter().chain(table.primary()).flat_map(|index| &index.columns);
    keys.map(|key| usize::from(key.column)).all(is_exact) && !missing.contains(&true)
}

fn reads_parameter(expr: &Expr) -> bool {
    conjuncts::contains(expr, |part| matches!(part, Expr::Param(_)))
}
