//! Collects the keys of rows from several ranges of indexes.
//!
//! The ranges are read in rounds, each with more keys. A range that has not ended counts as if it had all rows. So an
//! intersection ends with its shortest range, also with wrong statistics, and a search that narrows nothing becomes a scan of
//! the table. The filter of the scan checks each row again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;

use smallvec::SmallVec;

use crate::counted::{RunMeter, Stopwatch};
use crate::run::{Pending, PlanState, StackChecked};
use crate::scan_steps::{Step, steps_of};
use shardforge_base::error::SqlError;
use shardforge_base::key::Key;
use shardforge_base::limit;
use shardforge_kv::replica::request::LockMode;
use shardforge_kv::txn::types::{Locking, ScanRequest};
use shardforge_planner::plan::ActualScan;
use shardforge_planner::plan::KeySearch;
use shardforge_sql::store::table_access::TableAccess;
use shardforge_value::inverted::TermQuery;

/// The keys that each range gives in the first round.
const FIRST_KEYS: usize = 32;
/// Reading a row costs as much as collecting so many keys.
const KEYS_PER_ROW: usize = 4;
/// The memory of the collected keys, and that of each beyond its bytes.
const BYTES_MAX: usize = 16 << 20;
const KEY_BYTES: usize = 96;
/// Further terms are not searched.
const RANGES_MAX: usize = 2_048;

/// A condition on the ranges that contain a row.
#[derive(Clone, Debug)]
enum RangeTest {
    In(usize),
    AtLeast(usize, Vec<RangeTest>),
}

/// The keys of rows, each with the numbers of the ranges that contain it.
type FoundKeys = BTreeMap<Key, SmallVec<u32, 4>>;

/// A search that has not begun.
#[derive(Clone, Debug)]
pub(crate) struct RowSearch {
    test: RangeTest,
    /// The position of the index of each range, and its unread part.
    ranges: Vec<(usize, VecDeque<Step>)>,
    keys_max: usize,
    /// The numbers of the ranges of each part of the search, in preorder.
    parts: Vec<Range<usize>>,
    /// For EXPLAIN ANALYZE.
    pub(crate) actual: Option<Rc<ActualScan>>,
}

impl RowSearch {
    /// Evaluates the ranges of a search. It becomes a table scan if a round of more than `keys_max` keys for each range narrows nothing.
    pub(crate) async fn new(
        keys: &KeySearch,
        keys_max: usize,
        table: &TableAccess,
        run: &PlanState,
    ) -> Result<Self, SqlError> {
        let mut search = Self {
            test: RangeTest::In(0),
            ranges: Vec::new(),
            keys_max,
            parts: Vec::new(),
            actual: None,
        };
        search.test = search.add(keys, table, run).await?;
        Ok(search)
    }

    /// Adds the ranges of one part of the search, and returns its test. Records their numbers in `parts`, for EXPLAIN ANALYZE.
    async fn add(
        &mut self,
        keys: &KeySearch,
        table: &TableAccess,
        run: &PlanState,
    ) -> Result<RangeTest, SqlError> {
        let part = self.parts.len();
        self.parts.push(self.ranges.len()..self.ranges.len());
        let test = StackChecked(self.test_of(keys, table, run)).await?;
        self.parts[part].end = self.ranges.len();
        Ok(test)
    }

    /// Adds the ranges that `keys` reads. Returns the test for which of them must contain a row.
    fn test_of<'a>(
        &'a mut self,
        keys: &'a KeySearch,
        table: &'a TableAccess,
        run: &'a PlanState,
    ) -> Pending<'a, RangeTest> {
        Box::pin(async move {
            let (least, parts) = match keys {
                KeySearch::Index(access) => {
                    return Ok(self.add_range(
                        access.index().unwrap_or_default(),
                        steps_of(access, table, run).await?,
                    ));
                }
                &KeySearch::Terms { index, key, operator, ref value } => {
                    let descriptor = &table.descriptor.indexes[index];
                    let kind = descriptor.options.term_kind(
                        key,
                        descriptor.key_type(&table.descriptor, descriptor.columns[key].column),
                    );
                    let kind = kind.expect("the planner has chosen a key with terms");
                    let value = run.value(value).await?;
                    let query =
                        run.evaluator().with(|context| kind.query(operator, &value, context));
                    return Ok(self.add_terms(&query, index, key, table));
                }
                KeySearch::Addresses(_) => unreachable!("it is no part of a search"),
                KeySearch::Any(parts) => (1, parts),
                KeySearch::All(parts) => (parts.len(), parts),
            };
            let mut tests = Vec::with_capacity(parts.len());
            for part in parts {
                tests.push(self.add(part, table, run).await?);
            }
            Ok(RangeTest::AtLeast(least, tests))
        })
    }

    /// Adds the ranges of a query in an inverted index, and returns its test.
    /// `index` and `key` are the positions of the index and of its key.
    fn add_terms(
        &mut self,
        query: &TermQuery,
        index: usize,
        key: usize,
        table: &TableAccess,
    ) -> RangeTest {
        let id = table.descriptor.indexes[index].term_id();
        match query {
            // This holds for all rows.
            _ if RANGES_MAX <= self.ranges.len() => RangeTest::AtLeast(0, Vec::new()),
            TermQuery::Between(first, last) => {
                let (span, route) = table.term_span(id, key, first, last);
                self.add_range(index, [Step::EntrySpan(id, span, route)].into())
            }
            TermQuery::AtLeast(least, parts) => RangeTest::AtLeast(
                *least,
                parts.iter().map(|part| self.add_terms(part, index, key, table)).collect(),
            ),
        }
    }

    fn add_range(&mut self, index: usize, steps: VecDeque<Step>) -> RangeTest {
        self.ranges.push((index, steps));
        RangeTest::In(self.ranges.len() - 1)
    }

    /// Whether a row may pass a test, if it was found in these ranges so far.
    fn may_pass(&self, test: &RangeTest, found: &[u32]) -> bool {
        match test {
            RangeTest::In(at) => !self.ranges[*at].1.is_empty() || found.contains(&(*at as u32)),
            RangeTest::AtLeast(least, parts) => {
                parts.iter().filter(|part| self.may_pass(part, found)).take(*least).count()
                    == *least
            }
        }
    }

    /// Returns the step that reads the rows, in the order of their keys.
    pub(crate) async fn run(
        mut self,
        table: &TableAccess,
        run: &PlanState,
    ) -> Result<Step, SqlError> {
        let mut found = FoundKeys::new();
        let mut bytes = 0;
        let mut count = FIRST_KEYS;
        let mut is_narrowed = false;
        let counters = |index| table.scans(&run.context.services.common.statistics, Some(index));
        self.ranges.iter().for_each(|(index, _)| counters(*index).add(1, 0));
        let all = self.actual.iter().flat_map(|actual| &actual.search);
        let mut meters =
            Vec::from_iter(all.map(|actual_rows| RunMeter::new(actual_rows.clone(), 1)));

        // Read all ranges in rounds of growing size. `found` has the ranges in which each key was seen.
        loop {
            for (at, (index, steps)) in (0..).zip(&mut self.ranges) {
                let mut left = count;
                while 0 < left && bytes < BYTES_MAX && !steps.is_empty() {
                    let watch = match &self.actual {
                        Some(actual) => Stopwatch::start(&actual.rows, &run.context).await,
                        None => None,
                    };
                    let keys = read_keys(steps, left.min(limit::SCAN_ROWS_MAX), table, run).await?;
                    let cost = Stopwatch::stop(watch).await;
                    for (meter, part) in meters.iter_mut().zip(&self.parts) {
                        if part.contains(&(at as usize)) {
                            meter.add(&cost, keys.len());
                        }
                    }
                    run.context.tick(2 * keys.len() + 1).await;
                    counters(*index).add(0, keys.len());
                    left = left.saturating_sub(keys.len().max(FIRST_KEYS));
                    let added = keys.iter().map(|key| key.0.len() + KEY_BYTES).sum();
                    run.context.charge(added)?;
                    bytes += added;
                    for key in keys {
                        if !is_narrowed || found.contains_key(&key) {
                            found.entry(key).or_default().push(at);
                        }
                    }
                }
            }
            // The search is narrowed when no unseen row can pass the test. Then the set of keys can only shrink.
            is_narrowed = !self.may_pass(&self.test, &[]);
            if is_narrowed {
                found = self.passing(found, run).await;
            }
            // Stop when another round would cost more than it saves, or at the memory limit.
            let open = self.ranges.iter().filter(|(_, steps)| !steps.is_empty()).count();
            count = count.saturating_mul(4);
            let is_enough = if is_narrowed {
                KEYS_PER_ROW * found.len() < open.saturating_mul(count)
            } else {
                self.keys_max < count / 4
            };
            if open == 0 || is_enough || BYTES_MAX <= bytes {
                break;
            }
        }
        run.context.release(bytes);

        // Without a narrowed set, the whole table must be read.
        if !is_narrowed {
            return Ok(Step::all_rows(table));
        }
        let mut keys = found.into_keys();
        let mut routed = VecDeque::new();
        while 0 < keys.len() {
            run.context.tick(keys.len().min(limit::KEYS_READ_MAX)).await;
            routed.extend(table.routed(keys.by_ref().take(limit::KEYS_READ_MAX).collect())?);
        }
        Ok(Step::Rows(routed))
    }

    async fn passing(&self, found: FoundKeys, run: &PlanState) -> FoundKeys {
        let mut kept = Vec::new();
        for (key, ranges) in found {
            run.context.tick(1 + self.ranges.len() * ranges.len() / 32).await;
            if self.may_pass(&self.test, &ranges) {
                kept.push((key, ranges));
            }
        }
        kept.into_iter().collect()
    }
}

/// Returns the keys of the next rows of a range, at most `rows_max`.
async fn read_keys(
    steps: &mut VecDeque<Step>,
    rows_max: usize,
    table: &TableAccess,
    run: &PlanState,
) -> Result<Vec<Key>, SqlError> {
    let txn = &run.context.open.txn;
    let lock = LockMode::None;
    let wait = run.context.facts.wait;

    // The first step reads the entries of an index, or the rows of the table.
    let index = match steps.front() {
        Some(Step::Entries(index, _) | Step::EntrySpan(index, ..)) => Some(*index),
        _ => None,
    };
    let index_ref = index.map_or(table.rows(), |index| table.index_ref(index));

    // Read a part of its keys or of its span. The step keeps the rest.
    let (found, has_ended) = match steps.front_mut() {
        Some(Step::Rows(keys) | Step::Entries(_, keys)) => {
            let first: Vec<_> = keys.drain(..rows_max.min(keys.len())).collect();
            (
                txn.read_routed(index_ref, &first, Locking { mode: lock, wait }, run.command)
                    .await?
                    .into_iter()
                    .flatten()
                    .collect(),
                keys.is_empty(),
            )
        }
        Some(Step::Span(span, route) | Step::EntrySpan(_, span, route)) => {
            let request = ScanRequest {
                index_ref,
                route: *route,
                span: span.clone(),
                reverse: false,
                rows_max,
            };
            let batch = txn.scan_as_of(request, run.command).await?;
            (batch.rows, batch.resume.map(|rest| *span = rest).is_none())
        }
        _ => unreachable!("a search consists of plain ranges"),
    };
    if has_ended {
        steps.pop_front();
    }
    // A copy does not keep the whole batch of rows in memory.
    Ok(found
        .iter()
        .map(|stored_row| {
            if index.is_some() {
                table.row_key_of_entry(&stored_row.row)
            } else {
                stored_row.key.0.to_vec().into()
            }
        })
        .collect())
}
