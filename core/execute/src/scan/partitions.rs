//! The scan of a partitioned table: runs the scans of its partitions one after the other, or merges their rows.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use super::{Scanner, reader_of};
use crate::merge_sort::order;
use crate::partition::{access_in, catalog_of_parts, changed_in_use};
use crate::row_id::OldRow;
use crate::run::PlanState;
use crate::run::bytes_of;
use crate::run::row_bytes;
use shardforge_base::error::SqlError;
use shardforge_base::limit;
use shardforge_base::work;
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::catalog::descriptor::TableDescriptor;
use shardforge_planner::catalog::index::FIRST_EXPRESSION;
use shardforge_planner::catalog::partition::Partitioning;
use shardforge_planner::plan::TableScan;
use shardforge_planner::plan::{PartitionScans, SortKey};
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;

/// The scans that have not ended.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionScanners {
    /// Each with the rows that wait to be merged, after their sort keys.
    pub(super) all: VecDeque<(Scanner, VecDeque<(Row, OldRow)>)>,
    /// Empty unless the rows are merged.
    order: Vec<SortKey>,
}

/// Returns the planned scans whose partitions can have rows for the present parameters.
pub(crate) async fn selected(
    table: &TableDescriptor,
    planned: &PartitionScans,
    run: &PlanState,
) -> Result<Vec<Rc<TableScan>>, SqlError> {
    let mut keys = planned.keys.clone();
    for value in keys.exprs_mut() {
        *value = Expr::constant(run.value(value).await?);
    }
    let oids = table.scan_routing().and_then(|partitioning| partitioning.select(&keys));
    Ok(planned
        .scans
        .iter()
        .filter(|scan| oids.as_ref().is_none_or(|all| all.contains(&scan.table.oid)))
        .cloned()
        .collect())
}

impl PartitionScanners {
    /// Starts the planned scans. Without them, each partition is read like its table.
    pub(super) async fn new(
        scan: &TableScan,
        table: &Rc<TableDescriptor>,
        run: &PlanState,
    ) -> Result<Box<Self>, SqlError> {
        let mut scanners = Box::<Self>::default();
        let Some(planned) = &scan.partitions else {
            let catalog = catalog_of_parts(table, &run.context)?;
            for part in table.scanned_oids().filter_map(|oid| catalog.table_by_oid(oid)) {
                let converted = scan.for_part(table, part);
                scanners.add_unplanned(
                    Scanner::new(
                        converted.as_ref().unwrap_or(scan),
                        &access_in(&catalog, part),
                        run,
                    )
                    .await?,
                );
                run.context.tick(4).await;
            }
            return Ok(scanners);
        };
        for part in selected(table, planned, run).await? {
            scanners.add(Scanner::new(&part, &reader_of(&part), run).await?);
            run.context.tick(4).await;
        }
        if planned.merges && 1 < scanners.all.len() {
            scanners.order.clone_from(&planned.order);
        }
        Ok(scanners)
    }

    /// As [`Scanner::lookup`]. A list of values that contains the partition key is searched only in its partition.
    pub(super) fn lookup(
        scan: &TableScan,
        whole: &TableDescriptor,
        table: &Partitioning,
        index: usize,
        wanted: Vec<Row>,
        run: &PlanState,
    ) -> Result<Box<Self>, SqlError> {
        let index = &whole.indexes[index];
        let given = &index.columns[..wanted.first().map_or(0, Vec::len)];
        let place = |key: &IndexColumn| {
            given
                .iter()
                .position(|index_column| {
                    index_column.column == key.column && key.column < FIRST_EXPRESSION
                })
                .filter(|at| !index.options.collation.rules.contains_key(at))
        };

        // Assign each list of values to its partition. Without the whole partition key, all partitions get all lists.
        let mut by_part: BTreeMap<u32, Vec<Row>> = BTreeMap::new();
        match table.key.columns.iter().map(place).collect::<Option<Vec<_>>>() {
            Some(places) => {
                for values in wanted {
                    if let Some(oid) =
                        table.find(&Vec::from_iter(places.iter().map(|at| values[*at].clone())))
                    {
                        by_part.entry(oid).or_default().push(values);
                    }
                }
            }
            None => {
                shardforge_base::budget::check_memory(4 * table.parts.len() * bytes_of(&wanted))?;
                by_part.extend(table.parts.iter().map(|part| (part.oid, wanted.clone())));
            }
        }

        // Create a scanner for each of these partitions, on its copy of the index.
        let mut scanners = Box::<Self>::default();
        let catalog = catalog_of_parts(whole, &run.context)?;
        for (oid, wanted) in by_part {
            let (part, at) = catalog
                .table_by_oid(oid)
                .and_then(|part| Some((part, part.index_copy(index.oid)?)))
                .ok_or_else(|| changed_in_use(&run.context))?;
            work::charge(work::ROW * wanted.len() as u64);
            let converted = scan.for_part(whole, part);
            scanners.add_unplanned(Scanner::lookup(
                converted.as_ref().unwrap_or(scan),
                &access_in(&catalog, part),
                run,
                at,
                wanted,
            )?);
        }
        Ok(scanners)
    }

    /// Adds a scan that has no node in the plan. The scan of the whole table counts its rows.
    fn add_unplanned(&mut self, scanner: Scanner) {
        self.add(Scanner { meter: None, ..scanner });
    }

    fn add(&mut self, scanner: Scanner) {
        self.all.push_back((scanner, VecDeque::new()));
    }

    /// Returns the smallest of the waiting rows, until one scan has none left.
    fn merged(&mut self, count: usize) -> Vec<OldRow> {
        let mut out = Vec::new();
        while out.len() < count
            && self.all.iter().all(|(_, rows)| !rows.is_empty())
            && (out.is_empty() || !work::is_slice_spent())
        {
            work::charge(work::COMPARISON * self.all.len() as u64);
            let first = self
                .all
                .iter_mut()
                .map(|(_, rows)| rows)
                .min_by(|a, b| order(&self.order, &a[0].0, &b[0].0));
            let Some((_, row)) = first.and_then(VecDeque::pop_front) else { break };
            out.push(row);
        }
        out
    }
}

impl Scanner {
    /// As [`Self::next`].
    pub(super) async fn next_of_partitions(
        &mut self,
        run: &PlanState,
    ) -> Result<Option<Vec<OldRow>>, SqlError> {
        let Some(parts) = self.partitions.as_mut().filter(|scanners| !scanners.all.is_empty())
        else {
            return Ok(None);
        };
        let count = parts.all.len();
        let keys = Vec::from_iter(parts.order.iter().map(|key| key.expr.clone()));
        let rows = loop {
            run.context.tick(1 + count / 16).await;
            // Find a partition without buffered rows. A merge is possible only when there is none.
            let Some(at) = parts.all.iter().position(|(_, rows)| rows.is_empty()) else {
                break parts.merged(self.left.unwrap_or(usize::MAX));
            };
            // Read its next batch. In a merge, the partitions share the limit on the rows of a batch.
            let (scanner, waiting) = &mut parts.all[at];
            scanner.left = self.left;
            // A merge reads rows before their turn, so it must not lock them.
            if keys.is_empty() {
                scanner.lock = self.lock;
            }
            if !keys.is_empty() {
                scanner.batch = scanner.batch.min(limit::SCAN_ROWS_MAX.div_ceil(count).max(8));
            }
            let mut found = scanner.next(run).await?;
            // Convert the rows if the columns of the partition differ from those of the table.
            if let Some(values) = self.access.descriptor.columns_over(&scanner.access.descriptor) {
                for row in found.iter_mut().flatten() {
                    row.values = run.values(&values, &row.values).await?;
                }
            }
            // Without an order, return the batch at once. Otherwise buffer its rows with their sort keys.
            match found {
                None => drop(parts.all.remove(at)),
                Some(rows) if keys.is_empty() => break rows,
                Some(rows) => {
                    shardforge_base::budget::check_memory(
                        count * rows.iter().map(|row| row_bytes(&row.values)).sum::<usize>(),
                    )?;
                    for row in rows {
                        waiting.push_back((run.values(&keys, &row.values).await?, row));
                    }
                }
            }
        };
        self.left = self.left.map(|left| left - rows.len());
        Ok(Some(rows))
    }
}
