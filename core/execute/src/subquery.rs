//! Subqueries in expressions: appends their values to each row as further columns.
//!
//! A subquery that does not depend on the row runs only once. Others run for each row. A deferred subquery is only
//! registered here, and runs when an expression above needs its value.

use std::cell::Cell;
use std::rc::Rc;

use crate::build::rows_of;
use crate::cte_rows::DeferredSubquery;
use crate::memo::Memo;
use crate::merge_sort::sorted;
use crate::operator::{BoxOperator, Operator, release};
use crate::paced::paced;
use crate::run::{BATCH_BYTES_MAX, Pending, PlanState, RowMemory, bytes_of, row_bytes};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use shardforge_planner::plan::{PhysicalPlan, Subquery, SubqueryKind};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::{CompareOp, are_identical};
use shardforge_value::types::dimensions::stacked;
use shardforge_value::types::record::compare;

/// Adds a column for each subquery.
pub(crate) struct ApplyOp {
    input: BoxOperator,
    subqueries: Subqueries,
    /// Input rows that are left after a batch of large results.
    rest: Option<Vec<Row>>,
}

impl ApplyOp {
    pub(crate) fn new(input: BoxOperator, subqueries: &Rc<[Subquery<PhysicalPlan>]>) -> Self {
        let input = paced(input, subqueries.iter().any(|subquery| !subquery.outer.is_empty()));
        Self { input, subqueries: Subqueries::new(subqueries), rest: None }
    }
}

impl Operator for ApplyOp {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            self.subqueries.begin(run).await?;
            let next = match self.rest.take() {
                None => self.input.pull(run).await?,
                rest => rest,
            };
            let Some(mut rows) = next else { return Ok(None) };
            let mut done = 0;
            let mut bytes = 0;
            while done < rows.len() && bytes < BATCH_BYTES_MAX {
                self.subqueries.append(&mut rows[done], run).await?;
                bytes += row_bytes(&rows[done]);
                done += 1;
            }
            self.rest = (done < rows.len()).then(|| rows.split_off(done));
            Ok(Some(rows))
        })
    }
}

/// Subqueries, and the results of those that run only once.
#[derive(Default)]
pub(crate) struct Subqueries {
    all: Rc<[Subquery<PhysicalPlan>]>,
    once: Vec<(Option<Vec<Row>>, Memo)>,
    /// The number of rows so far.
    count: i64,
}

impl Subqueries {
    pub(crate) fn new(subqueries: &Rc<[Subquery<PhysicalPlan>]>) -> Self {
        Self {
            all: Rc::clone(subqueries),
            once: subqueries.iter().map(|_| Default::default()).collect(),
            count: 0,
        }
    }

    /// Runs the subqueries whose values the input reads as parameters, unless they have run.
    pub(crate) async fn begin(&mut self, run: &PlanState) -> Result<(), SqlError> {
        for (subquery, (once, _)) in self.all.iter().zip(&mut self.once) {
            let Some(slot) = subquery.slot.filter(|_| once.is_none()) else { continue };
            let mut value = Box::pin(computed(subquery, &Datum::Null, once, run)).await?;
            // For IN, the parameter is an array of the values of the first column.
            if let SubqueryKind::Compare { by_fields, .. } = subquery.kind {
                let first = |row: &Row| match &row[0] {
                    Datum::Record(record) if by_fields => record.values[0].clone(),
                    value => value.clone(),
                };
                value =
                    Datum::array(subquery.ty.clone(), once.iter().flatten().map(first).collect());
            }
            run.set_param(slot, value);
        }
        Ok(())
    }

    /// Appends the subqueries' values to a row. A subquery may read the values of earlier ones.
    pub(crate) async fn append(&mut self, row: &mut Row, run: &PlanState) -> Result<(), SqlError> {
        let mut memory = RowMemory::default();
        self.count += 1;
        for (at, subquery) in self.all.iter().enumerate() {
            // A deferred subquery runs when an expression needs it. Its column holds only the number of the row.
            if subquery.is_deferred {
                if self.count == 1 {
                    register(&self.all, at, run);
                }
                row.push(Datum::Int8(self.count));
                continue;
            }
            let left = match &subquery.kind {
                SubqueryKind::Compare { left, .. } => run.evaluator().value(left, row).await?,
                _ => Datum::Null, // only a comparison has a left side
            };
            // Pass the outer values as parameters. With the left side, they are the key of memoized results.
            let (once, memo) = &mut self.once[at];
            let mut key = Row::new();
            for (slot, expr) in &subquery.outer {
                let value = run.evaluator().value(expr, row).await?;
                key.extend(subquery.memoizes.then(|| value.clone()));
                run.set_param(*slot, value);
            }
            key.extend(subquery.memoizes.then(|| left.clone()));
            // Reuse the result for an equal key, or run the subquery.
            let value = match memo.get(&key) {
                Some(known) => known[0][0].clone(),
                None => {
                    let value = computed(subquery, &left, once, run).await?;
                    if subquery.memoizes && 1 < self.count {
                        memo.put(key, vec![vec![value.clone()]], run);
                    }
                    value
                }
            };
            memory.add(std::slice::from_ref(&value))?;
            row.push(value);
        }
        Ok(())
    }
}

/// Makes the deferred subquery at a position available to expressions.
pub(crate) fn register(all: &Rc<[Subquery<PhysicalPlan>]>, at: usize, run: &PlanState) {
    let (once, last, bytes) = Default::default();
    let new = Rc::new(Deferred { all: Rc::clone(all), at, once, last, bytes });
    let old = run.ctes.subqueries.borrow_mut().insert(all[at].number, new);
    run.release_stored(old.map_or(0, |old| old.drop_results()));
}

/// The subquery at a position in `all`, with its results.
struct Deferred {
    all: Rc<[Subquery<PhysicalPlan>]>,
    at: usize,
    once: Cell<Option<Vec<Row>>>,
    /// The last operands and their value. An assignment to several columns reads the value once for each.
    last: Cell<Option<(Row, Datum)>>,
    bytes: Cell<usize>,
}

impl DeferredSubquery for Deferred {
    fn value<'a>(&'a self, operands: Row, run: &'a PlanState) -> Pending<'a, Datum> {
        Box::pin(async move {
            let subquery = &self.all[self.at];
            if let Some((known, value)) = self.last.take() {
                // Without the number of a row, each evaluation is that of another one.
                if !operands[0].is_null() && are_identical(&known, &operands) {
                    self.last.set(Some((known, value.clone())));
                    return Ok(value);
                }
                run.release_stored(self.bytes.take());
            }
            // The operands are the number of the row, the outer values, and the left side of a comparison.
            for ((slot, _), value) in subquery.outer.iter().zip(&operands[1..]) {
                run.set_param(*slot, value.clone());
            }
            let left = operands.get(1 + subquery.outer.len()).unwrap_or(&Datum::Null);
            let mut once = self.once.take();
            let is_known = once.is_some();
            let value = computed(subquery, left, &mut once, run).await?;
            // Count the memory of what is newly kept: the rows of a subquery that runs once, or else the last result.
            let bytes = match &once {
                Some(_) if is_known => 0,
                Some(rows) => bytes_of(rows),
                None => {
                    let bytes = row_bytes(&operands) + value.size_bytes();
                    run.context.charge(bytes)?;
                    self.last.set(Some((operands, value.clone())));
                    bytes
                }
            };
            self.once.set(once);
            self.bytes.update(|held_bytes| held_bytes + bytes);
            run.ctes.bytes.update(|all| all + bytes);
            Ok(value)
        })
    }

    fn drop_results(&self) -> usize {
        self.once.set(None);
        self.last.set(None);
        self.bytes.take()
    }
}

/// Returns the value of a subquery whose parameters are set. If it has none, `once` keeps its rows, which stay charged.
async fn computed(
    subquery: &Subquery<PhysicalPlan>,
    left: &Datum,
    once: &mut Option<Vec<Row>>,
    run: &PlanState,
) -> Result<Datum, SqlError> {
    let kind = &subquery.kind;
    if !subquery.outer.is_empty() && subquery.slot.is_none() {
        let rows = depended_on(subquery, run).await?;
        release(&rows, run);
        return value(kind, left, &rows);
    }
    let by_fields = matches!(kind, SubqueryKind::Compare { by_fields: true, .. });
    if once.is_none() {
        let mut rows = depended_on(subquery, run).await?;
        // `decisive_rows` needs sorted rows for its binary search, with those that contain NULL at the end.
        if is_membership(kind) {
            let is_open = |row: &Row| has_null(&row[0], by_fields);
            let order = |a: &Row, b: &Row| (is_open(a), a).cmp(&(is_open(b), b));
            let pause = async || run.context.pause_if_spent().await;
            rows = sorted(rows.into_iter(), order, pause).await;
        }
        *once = Some(rows);
    }
    let rows = once.as_deref().unwrap_or_default();
    value(kind, left, if is_membership(kind) { decisive_rows(left, rows, by_fields) } else { rows })
}

/// Returns the rows that determine a subquery's value.
async fn depended_on(
    subquery: &Subquery<PhysicalPlan>,
    run: &PlanState,
) -> Result<Vec<Row>, SqlError> {
    let enough = match &subquery.kind {
        SubqueryKind::Exists => 1,
        SubqueryKind::Scalar => 2, // a second row is an error
        SubqueryKind::Compare { .. } | SubqueryKind::Array(_) | SubqueryKind::Nested(_) => {
            usize::MAX
        }
    };
    rows_of(&subquery.plan, enough, run).await
}

/// Returns the value of a subquery with these rows. `left` is the `x` of `x = ANY (SELECT …)`. Only a comparison uses it.
fn value(kind: &SubqueryKind, left: &Datum, rows: &[Row]) -> Result<Datum, SqlError> {
    let first = |row: &Row| row.first().cloned().unwrap_or(Datum::Null);
    match kind {
        SubqueryKind::Exists => Ok(Datum::Bool(!rows.is_empty())),
        SubqueryKind::Scalar => match rows {
            [] => Ok(Datum::Null),
            [row] => Ok(first(row)),
            _ => {
                let message = "more than one row returned by a subquery used as an expression";
                Err(SqlError::new(sqlstate::CARDINALITY_VIOLATION, message))
            }
        },
        SubqueryKind::Nested(element) => {
            Ok(Datum::array(element.clone(), rows.iter().map(first).collect()))
        }
        SubqueryKind::Array(element) => stacked(element, rows.iter().map(first).collect()),
        SubqueryKind::Compare { op, all, by_fields, .. } => {
            Ok(compared(*op, *all, *by_fields, left, rows))
        }
    }
}

/// Evaluates `left op ANY (rows)` or `left op ALL (rows)`. The result is NULL if a comparison with NULL could change
/// it.
/// With `by_fields`, records are compared field by field, as in `(a, b) IN (SELECT …)`.
fn compared(op: CompareOp, all: bool, by_fields: bool, left: &Datum, rows: &[Row]) -> Datum {
    let mut unknown = false;
    for row in rows {
        work::charge(work::COMPARISON);
        let right = row.first().unwrap_or(&Datum::Null);
        let holds = match (left, right) {
            (Datum::Record(left), Datum::Record(right)) if by_fields => left.test(op, right),
            _ => compare(op, left, right), // one value
        };
        match holds {
            None => unknown = true,
            Some(holds) if holds != all => return Datum::Bool(!all),
            Some(_) => {}
        }
    }
    if unknown { Datum::Null } else { Datum::Bool(all) }
}

/// Whether the subquery is that of IN or NOT IN.
fn is_membership(kind: &SubqueryKind) -> bool {
    matches!(
        kind,
        SubqueryKind::Compare { op: CompareOp::Eq, all: false, .. }
            | SubqueryKind::Compare { op: CompareOp::Ne, all: true, .. }
    )
}

/// Whether a value is NULL, or a row with a NULL field that is compared by its fields.
fn has_null(value: &Datum, by_fields: bool) -> bool {
    match value {
        Datum::Record(record) if by_fields => record.values.iter().any(Datum::is_null),
        other => other.is_null(),
    }
}

/// Returns those of the rows that decide IN: an equal one, or else those whose comparison may be NULL. The rows must be
/// sorted, with those that contain NULL at the end.
fn decisive_rows<'a>(left: &Datum, rows: &'a [Row], by_fields: bool) -> &'a [Row] {
    let (complete, others) =
        rows.split_at(rows.partition_point(|row| !has_null(&row[0], by_fields)));
    match (left, complete.binary_search_by(|row| row[0].cmp(left))) {
        (Datum::Record(_), _) if has_null(left, by_fields) => rows,
        (_, Ok(at)) => &complete[at..=at],
        (_, Err(_)) if by_fields => others,
        (_, Err(_)) => &rows[rows.len().saturating_sub(1)..],
    }
}
