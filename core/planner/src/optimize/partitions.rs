//! Plans the scan of a partitioned table or of a family. Each partition chooses among its own indexes, with its own statistics.

use std::rc::Rc;
use std::sync::Arc;

use shardforge_base::budget;
use shardforge_parser::ast::PartitionStrategy;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

use super::estimate::{bounded_rows, table_estimate};
use super::lower::Lowering;
use super::{Planning, access, conjuncts, order};
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::statistics::{ColumnStatistics, TableStatistics};
use crate::plan::{Access, Estimate, PartitionScans, ScanMethod, TableScan};

/// As [`super::scan::scan`].
pub(super) fn scan(
    table: &Rc<TableDescriptor>,
    conjuncts: Vec<Expr>,
    mut needed: Vec<bool>,
    lowering: Lowering<'_>,
) -> TableScan {
    // Select the partitions that the conditions on the partition key allow.
    let routing = table.scan_routing();
    let mut keys = routing.map_or(Access::Full, |routing| {
        access::partition_key_access(table, &routing.key, &conjuncts, lowering)
    });
    let is_empty = conjuncts
        .iter()
        .any(|conjunct| matches!(conjunct, Expr::Const(Datum::Bool(false) | Datum::Null, _)));
    let selected =
        if is_empty { Some([].into()) } else { routing.and_then(|routing| routing.select(&keys)) };
    let wanted = lowering.order.map_or(&[][..], |wanted| wanted.keys);
    wanted.iter().for_each(|key| conjuncts::mark(&key.expr, &mut needed));
    // The policies of the named table apply to the rows of its partitions.
    let hides_rows = (lowering.planning.hides_rows)(table);
    // Many small partitions are a large table.
    let large_rows = lowering.planning.large_rows / table.part_oids().count().clamp(1, 4) as f64;
    let planning = &Planning { hides_rows: &|_| hides_rows, large_rows, ..*lowering.planning };

    // Plan a scan of each selected partition.
    let parts =
        table.scanned_oids().filter(|oid| selected.as_ref().is_none_or(|all| all.contains(oid)));
    let plan =
        |part| part_scan(table, part, &conjuncts, &needed, Lowering { planning, ..lowering });
    let (mut scans, are_sorted): (Vec<_>, Vec<_>) =
        parts.filter_map(planning.table).map(plan).unzip();

    // The wanted order needs sorted partitions. They are merged unless their ranges already give that order.
    let order = if are_sorted.contains(&false) { &[] } else { wanted };
    let by_bounds = order.first().zip(routing).filter(|(first, routing)| {
        routing.strategy == PartitionStrategy::Range
            && matches!(routing.key.columns[..], [key] if first.expr == Expr::Column(key.column.into()))
            && scans.last().map(|last| last.table.oid) != routing.default_part()
    });
    if by_bounds.is_some_and(|(first, _)| first.descending) {
        scans.reverse();
    }
    let merges = !order.is_empty() && by_bounds.is_none() && 1 < scans.len();

    // Add up the estimates. If the whole key is fixed, only one partition is read, so take their average.
    let is_one = matches!((&keys, routing), (Access::Range(range), Some(routing)) if range.prefix.len() == routing.key.columns.len());
    let sum = |of: fn(&Estimate) -> f64| {
        scans.iter().map(|scan| of(&scan.estimate)).sum::<f64>()
            / if is_one { scans.len().max(1) as f64 } else { 1.0 }
    };
    let estimate = Estimate {
        rows: bounded_rows(sum(|estimate| estimate.rows)),
        cost: sum(|estimate| estimate.cost),
        ..table_estimate(table, planning.statistics_of(table).as_ref())
    };

    // Constant keys were applied above. Only other keys can exclude more partitions at run time.
    if keys.exprs_mut().iter().all(|value| matches!(value, Expr::Const(..))) {
        keys = Access::Full;
    }
    let row_ids = table.columns.len() < needed.len();
    let has_filter = scans.iter().any(|scan| scan.filter.is_some());
    needed.truncate(table.columns.len());
    let has_blocks = !merges && scans.iter().any(|scan| scan.method == ScanMethod::Blocks);
    TableScan {
        needed: conjuncts::marked(&conjuncts, needed),
        filter: conjuncts::join(conjuncts).filter(|_| has_filter),
        row_ids,
        estimate: Rc::new(estimate),
        method: if has_blocks { ScanMethod::Blocks } else { ScanMethod::Rows },
        partitions: Some(Box::new(PartitionScans { scans, keys, order: order.to_vec(), merges })),
        ..TableScan::full(Rc::clone(table), Vec::new())
    }
}

/// Plans the scan of one part in terms of its own columns. Also returns whether its rows have the wanted order.
fn part_scan(
    table: &TableDescriptor,
    part: Rc<TableDescriptor>,
    conjuncts: &[Expr],
    needed: &[bool],
    lowering: Lowering<'_>,
) -> (Rc<TableScan>, bool) {
    budget::steps(8 + needed.len() / 4);
    let mut conjuncts = conjuncts.to_vec();
    let mut needed = needed.to_vec();
    let mut keys = lowering.order.map_or(Vec::new(), |wanted| wanted.keys.to_vec());
    if let Some(values) = table.columns_over(&part) {
        let exprs = conjuncts.iter_mut().chain(keys.iter_mut().map(|key| &mut key.expr));
        exprs.for_each(|expr| conjuncts::substitute(expr, &values));
        needed = needed_in(&part, &values, &needed);
    }
    let order = lowering.order.map(|wanted| order::Wanted { keys: &keys, ..wanted });
    let scan = super::scan::scan(part, conjuncts, needed, Lowering { order, ..lowering });
    let is_sorted = order::is_scanned(&scan, &keys);
    (Rc::new(scan), is_sorted)
}

/// Returns which columns of a part the needed `values` read. A further element for row ids remains.
fn needed_in(part: &TableDescriptor, values: &[Expr], needed: &[bool]) -> Vec<bool> {
    let mut part_needed = vec![false; part.columns.len()];
    values
        .iter()
        .zip(needed)
        .filter(|(_, is_needed)| **is_needed)
        .for_each(|(value, _)| conjuncts::mark(value, &mut part_needed));
    part_needed.extend(needed.get(values.len()));
    part_needed
}

impl TableScan {
    /// Converts a scan of `table` that uses no index to the columns of a part. Returns `None` if they are the same.
    pub fn for_part(&self, table: &TableDescriptor, part: &Rc<TableDescriptor>) -> Option<Self> {
        let values = table.columns_over(part)?;
        let needed = needed_in(part, &values, &self.needed);
        let mut scan =
            Self { table: Rc::clone(part), needed, reader: Default::default(), ..self.clone() };
        scan.filter.iter_mut().for_each(|filter| conjuncts::substitute(filter, &values));
        Some(scan)
    }
}

impl Planning<'_> {
    /// Returns the statistics of a table. A partitioned table has the rows of all partitions, and the values of the largest one.
    pub(super) fn statistics_of(&self, table: &TableDescriptor) -> Option<Arc<TableStatistics>> {
        if !table.has_parts() {
            return (self.statistics)(table);
        }
        budget::search(table.part_oids().count());

        // Collect the statistics of the partitions, and find the largest partition.
        let parts = table.part_oids().filter_map(self.table);
        let all: Vec<_> =
            parts.filter_map(|part| Some((self.statistics_of(&part)?, part))).collect();
        let (largest, part) = all.iter().max_by(|a, b| a.0.rows.total_cmp(&b.0.rows))?;
        let rows: f64 = all.iter().map(|(known, _)| known.rows).sum();

        // In a key column or a nearly unique one, each partition has different values, so their number is scaled up.
        let column = |at: usize| {
            let known =
                &largest.columns[largest.position(&part.columns[table.ordinal_in(part, at)?])?];
            let column = (table.columns[at].id, known.column.1);
            let has_own_values = table
                .routing()
                .is_some_and(|routing| routing.key.ordinals(table).any(|key| key == at))
                || largest.rows < 2.0 * known.distinct;
            Some(if has_own_values {
                ColumnStatistics {
                    column,
                    distinct: known.distinct * rows / largest.rows.max(1.0),
                    common: Vec::new(),
                    bounds: Vec::new(),
                    ..*known
                }
            } else {
                ColumnStatistics { column, ..known.clone() }
            })
        };
        Some(Arc::new(TableStatistics {
            table: table.oid,
            rows,
            bytes: all.iter().map(|(known, _)| known.bytes).sum(),
            columns: (0..table.columns.len()).filter_map(column).collect(),
        }))
    }
}
