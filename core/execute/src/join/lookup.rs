//! Lookup join: finds the right rows of each batch of left rows in an index.
//!
//! The planner may have no statistics. So the lookups end when they have cost more than reading the right side would,
//! and a hash join gets the remaining left rows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use super::pairs::{JoinInputs, Probe};
use crate::columnar::hash_join::hash_join;
use crate::operator::{BoxOperator, Operator, resumed};
use crate::run::{Pending, PlanState, bytes_of, row_bytes};
use crate::scan::{Scanner, reader_of};
use crate::scan_keys::key_value;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::plan::{JoinMethod, Lookup};
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// The rows of one batch of look-ups may take so many bytes.
const FOUND_BYTES_MAX: usize = 16 << 20;

/// Cost of a lookup that may find several rows, because each needs its own request.
const SPAN_COST: usize = 4;

/// Estimated memory of a key in bytes, beyond its values.
const KEY_BYTES: usize = 96;

/// An inner, left, semi or anti join.
pub(in super::super) struct LookupJoinOp {
    /// It is `None` once `rest` has the inputs.
    join: Option<JoinInputs>,
    rest: BoxOperator,
    found: FoundRows,
    /// Left rows that are not joined yet, after their keys.
    lefts: VecDeque<(Row, Probe)>,
}

/// The right rows for one batch of left rows.
struct FoundRows {
    lookup: Lookup,
    access: Rc<TableAccess>,
    /// The cost of all lookups so far.
    cost: usize,
    by_key: BTreeMap<Row, Vec<Row>>,
    /// Memory that is charged for `by_key`, in bytes.
    bytes: usize,
}

impl LookupJoinOp {
    pub(in super::super) fn new(join: JoinInputs, lookup: &Lookup) -> Self {
        let access = reader_of(&lookup.scan);
        let lookup = lookup.clone();
        let found = FoundRows { lookup, access, cost: 0, by_key: BTreeMap::new(), bytes: 0 };
        Self { join: Some(join), rest: Box::new(None), found, lefts: VecDeque::new() }
    }
}

impl Operator for LookupJoinOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let Some(join) = &mut self.join else { return self.rest.pull(run).await };
            let mut out = Vec::new();
            if self.lefts.is_empty() {
                self.found.clear(run);
                let Some(lefts) = join.left.pull(run).await? else { return Ok(None) };
                let mut keys = Vec::with_capacity(lefts.len());
                for left in &lefts {
                    keys.push(run.values(&join.left_keys, left).await?);
                }
                if !self.found.look_up(&keys, &join.right_keys, run).await? {
                    if let Some(join) = self.join.take() {
                        let left = resumed(lefts, join.left);
                        self.rest = hash_join(JoinInputs { left, ..join }, JoinMethod::HashRight);
                    }
                    return Ok(Some(out));
                }
                self.lefts = keys.into_iter().zip(lefts.into_iter().map(Probe::new)).collect();
            }
            while let Some((key, probe)) = self.lefts.front_mut() {
                run.context.tick(1).await;
                let matches = self.found.by_key.get(key).map(Vec::as_slice).unwrap_or_default();
                let on = join.residual.as_ref();
                if !join.shape.join(run, probe, matches, on, &mut out, None).await? {
                    break;
                }
                self.lefts.pop_front();
            }
            Ok(Some(out))
        })
    }
}

impl FoundRows {
    fn clear(&mut self, run: &PlanState) {
        self.by_key.clear();
        run.context.release(std::mem::take(&mut self.bytes));
    }

    /// Looks the keys of left rows up in the index. Returns `false` and keeps no rows if lookups have become too expensive.
    async fn look_up(
        &mut self,
        keys: &[Row],
        right_keys: &[Expr],
        run: &PlanState,
    ) -> Result<bool, SqlError> {
        let Lookup { scan, index, keys: columns, always, rows_max } = &self.lookup;
        let access = &self.access;
        let descriptor = &access.descriptor.indexes[*index];

        // Compute the distinct index keys. Skip a value that no key of the index can equal.
        let mut wanted = BTreeSet::new();
        for key in keys {
            let values = run.values(columns, key).await?;
            let value = |(value, key): (_, &IndexColumn)| {
                key_value(value, descriptor.key_type(&access.descriptor, key.column))
            };
            wanted
                .extend(values.iter().zip(&descriptor.columns).map(value).collect::<Option<Row>>());
        }

        // A whole unique key costs one read. Any other key needs a scan, which costs more.
        let whole = descriptor.unique && columns.len() == descriptor.columns.len();
        self.cost += wanted.len() * if whole { 1 } else { SPAN_COST };
        if !always && *rows_max < self.cost {
            return Ok(false);
        }

        // Read the rows, and group them by their join keys. A null key matches no row.
        let wanted = wanted.into_iter().collect();
        let mut scanner = Scanner::lookup(scan, access, run, *index, wanted)?;
        let mut found_bytes = 0;
        while let Some(rows) = scanner.next_values(run).await? {
            found_bytes += bytes_of(&rows);
            if FOUND_BYTES_MAX < found_bytes {
                self.clear(run);
                return Ok(false);
            }
            for row in rows {
                let key = run.values(right_keys, &row).await?;
                if key.iter().any(Datum::is_null) {
                    continue;
                }
                let key_bytes = row_bytes(&key) + KEY_BYTES;
                let matches = self.by_key.entry(key).or_default();
                let bytes = row_bytes(&row) + if matches.is_empty() { key_bytes } else { 0 };
                run.context.charge(bytes)?;
                self.bytes += bytes;
                matches.push(row);
            }
        }
        Ok(true)
    }
}
