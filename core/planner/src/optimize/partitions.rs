//! Plans the scan of a partitioned table. Each partition chooses among its own indexes, with its own statistics.

use std::rc::Rc;

use shardforge_base::budget;
use shardforge_parser::ast::PartitionStrategy;
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;

use super::estimate::{bounded_rows, table_estimate};
use super::lower::Lowering;
use super::{Planning, access, conjuncts, order};
use crate::catalog::descriptor::TableDescriptor;
use crate::catalog::partition::Partitioning;
use crate::catalog::statistics::{ColumnStatistics, TableStatistics};
use crate::plan::{Access, Estimate, PartitionScans, ScanMethod, TableScan};

/// As [`super::scan::scan`].
pub(super) fn scan(
    (table, own): (&Rc<TableDescriptor>, &Partitioning),
    conjuncts: Vec<Expr>,
    mut needed: Vec<bool>,
    lowering: Lowering<'_>,
) -> TableScan {
    let mut keys = access::of_partition_key(table, &own.key, &conjuncts, lowering);
    let is_empty =
        conjuncts.iter().any(|own| matches!(own, Expr::Const(Datum::Bool(false) | Datum::Null, _)));
    let selected = if is_empty { Some([].into()) } else { own.select(&keys) };
    let wanted = lowering.order.map_or(&[][..], |wanted| wanted.keys);
    wanted.iter().for_each(|key| conjuncts::mark(&key.expr, &mut needed));
    // The policies of the named table apply to the rows of its partitions.
    let hides_rows = (lowering.planning.hides_rows)(table);
    // Many small partitions are a large table.
    let large_rows = lowering.planning.large_rows / own.parts.len().clamp(1, 4) as f64;
    let planning = &Planning { hides_rows: &|_| hides_rows, large_rows, ..*lowering.planning };
    let parts =
        own.parts.iter().filter(|part| selected.as_ref().is_none_or(|all| all.contains(&part.oid)));
    let plan = |part| {
        budget::steps(8 + needed.len() / 4);
        Rc::new(super::scan::scan(
            part,
            conjuncts.clone(),
            needed.clone(),
            Lowering { planning, ..lowering },
        ))
    };
    let mut scans: Vec<_> = parts.filter_map(|part| (planning.table)(part.oid)).map(plan).collect();
    let order = if scans.iter().all(|scan| order::is_scanned(scan, wanted)) { wanted } else { &[] };
    let by_bounds = order.first().filter(|first| {
        own.strategy == PartitionStrategy::Range
            && matches!(own.key.columns[..], [key] if first.expr == Expr::Column(key.column.into()))
            && scans.last().map(|last| last.table.oid) != own.default_part()
    });
    if by_bounds.is_some_and(|first| first.descending) {
        scans.reverse();
    }
    let merges = !order.is_empty() && by_bounds.is_none() && 1 < scans.len();
    let is_one =
        matches!(&keys, Access::Range(range) if range.prefix.len() == own.key.columns.len());
    let sum = |of: fn(&Estimate) -> f64| {
        scans.iter().map(|scan| of(&scan.estimate)).sum::<f64>()
            / if is_one { scans.len().max(1) as f64 } else { 1.0 }
    };
    let estimate = Estimate {
        rows: bounded_rows(sum(|own| own.rows)),
        cost: sum(|own| own.cost),
        ..table_estimate(table, planning.statistics_of(table).as_ref())
    };
    if keys.exprs_mut().iter().all(|value| matches!(value, Expr::Const(..))) {
        keys = Access::Full;
    }
    let (row_ids, has_filter) =
        (table.columns.len() < needed.len(), scans.iter().any(|scan| scan.filter.is_some()));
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

impl Planning<'_> {
    /// Returns the statistics of a table. A partitioned table has the rows of all partitions, and the values of the largest one.
    pub(super) fn statistics_of(&self, table: &TableDescriptor) -> Option<Rc<TableStatistics>> {
        let Some(own) = table.routing() else { return (self.statistics)(table) };
        budget::search(own.parts.len());
        let parts = own.parts.iter().filter_map(|part| (self.table)(part.oid));
        let all: Vec<_> =
            parts.filter_map(|part| Some((self.statistics_of(&part)?, part))).collect();
        let (largest, part) = all.iter().max_by(|a, b| a.0.rows.total_cmp(&b.0.rows))?;
        let rows: f64 = all.iter().map(|(known, _)| known.rows).sum();
        let column = |at: usize| {
            let known = &largest.columns[largest.position(&part.columns[at])?];
            let column = (table.columns[at].id, known.column.1);
            let has_own_values =
                own.key.ordinals(table).any(|key| key == at) || largest.rows < 2.0 * known.distinct;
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
        Some(Rc::new(TableStatistics {
            table: table.oid,
            rows,
            bytes: all.iter().map(|(known, _)| known.bytes).sum(),
            columns: (0..table.columns.len()).filter_map(column).collect(),
        }))
    }
}
