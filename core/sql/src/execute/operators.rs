//! Operator interface, and the simple operators: values, scan, filter, project, limit and append.

use std::collections::VecDeque;
use std::rc::Rc;

use super::columnar::pipeline::Pipeline;
use super::columnar::portable::is_portable;
use super::columnar::scan::block_scan;
use super::cte::CteOp;
use super::expand::ExpandOp;
use super::explain::counted;
use super::group::grouping;
use super::join::{keyed_join, nested_loop};
use super::lock::LockOp;
use super::one_by_one::build_lazy;
use super::paced::paced;
use super::recursive::{RecursiveOp, RenewOp, WorkOp};
use super::run::{
    BATCH_BYTES_MAX, BATCH_ROWS, Pending, Pulled, Run, StackChecked, bytes_of, row_bytes,
};
use super::scan::Scanner;
use super::set::{distinct_rows, set_operation};
use super::sort::{order, sorting, top_rows};
use super::subquery::ApplyOp;
use super::window::WindowOp;
use crate::store::table_access::TableAccess;
use shardforge_base::budget;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::plan::{PhysicalPlan, ScanMethod, SortKey, TableScan};
use shardforge_value::datum::Datum;
use shardforge_value::datum::Row;
use shardforge_value::expr::{CompareOp, Expr, eval};
use shardforge_value::types::DataType;
use shardforge_value::vector::fragment::Stage;

/// An operator of a plan. It returns its rows in batches, which may be empty.
pub(crate) trait Operator {
    /// Returns the next batch. Returns `None` at the end and in all later calls.
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>>;
    /// Returns the operator if it is a pipeline that can still get further stages.
    fn as_pipeline(&mut self) -> Option<&mut Pipeline> {
        None
    }

    /// Whether it has read all its input already.
    fn is_buffered(&self) -> bool {
        false
    }
}

impl dyn Operator {
    /// Returns the next batch of an input. Operators use this and not [`Operator::next`], because it checks the stack
    /// and counts memory.
    pub(crate) fn pull<'a>(&'a mut self, run: &'a Run) -> Pulled<'a> {
        Pulled { batch: StackChecked(self.next(run)), held: &run.context.nesting.held }
    }
}

/// An operator of any type.
pub(crate) type BoxOperator = Box<dyn Operator>;

/// Creates the operator for a plan.
pub(crate) fn build(plan: &PhysicalPlan) -> BoxOperator {
    match plan {
        PhysicalPlan::Values { rows, .. } => Box::new(ValuesOp { rows: rows.clone().into() }),
        PhysicalPlan::Scan(scan) if scan.method == ScanMethod::Blocks => block_scan(scan),
        PhysicalPlan::Counted { input, actual } => counted(build(input), actual.clone()),
        PhysicalPlan::Scan(scan) => Box::new(ScanOp { scan: Rc::clone(scan), scanner: None }),
        PhysicalPlan::ViewScan { schema, name, filter, .. } => Box::new(ViewOp {
            view: (schema.clone(), name.clone()),
            filter: filter.clone(),
            done: false,
        }),
        PhysicalPlan::Expand { input, calls, ordinality } => {
            Box::new(ExpandOp::new(build(input), calls.clone(), *ordinality))
        }
        PhysicalPlan::CteScan { number, .. } => Box::new(CteOp::new(*number)),
        PhysicalPlan::Filter { input, predicate } => selection(build(input), predicate.clone()),
        PhysicalPlan::Project { input, exprs } => projection(build(input), exprs.clone()),
        PhysicalPlan::Apply { input, subqueries } => {
            Box::new(ApplyOp::new(build(input), subqueries))
        }
        PhysicalPlan::NestedLoop { kind, left, right, on, lateral } => {
            nested_loop(*kind, left, right, on.clone(), lateral)
        }
        PhysicalPlan::HashJoin { .. } => keyed_join(plan),
        PhysicalPlan::Aggregate { input, keys, aggregates, sets } => {
            grouping(build(input), keys.clone(), aggregates.clone(), sets.clone())
        }
        PhysicalPlan::Window { input, partition, order, calls } => {
            Box::new(WindowOp::new((build(input), input.width()), partition.clone(), order, calls))
        }
        PhysicalPlan::Recursive { number, all, first, step } => {
            Box::new(RecursiveOp::new(*number, *all, build(first), step))
        }
        PhysicalPlan::Work { number, .. } => Box::new(WorkOp::new(*number)),
        PhysicalPlan::Renew { input, ctes } => Box::new(RenewOp::new(build(input), ctes.clone())),
        PhysicalPlan::Sort { input, keys } => sorting(input, keys.clone()),
        PhysicalPlan::TopK { input, keys, limit, offset } => {
            top_rows(input, keys.clone(), limit.clone(), offset.clone())
        }
        PhysicalPlan::Limit { input, limit, offset, ties } => {
            let (limit, offset, ties) = (limit.clone(), offset.clone(), ties.clone());
            let input = if limit.is_some() { build_lazy(input) } else { build(input) };
            Box::new(LimitOp { input, limit, offset, left: None, ties, last: None })
        }
        PhysicalPlan::Lock { input, tables, limit, offset } => {
            Box::new(LockOp::new(input, tables, limit.clone(), offset.clone()))
        }
        PhysicalPlan::Distinct { input, on } => {
            distinct_rows(build(input), input.width(), on.clone())
        }
        PhysicalPlan::Append { inputs } if plan.reads_blocks() => {
            Box::new(Pipeline::concatenated(inputs.iter().map(build).map(Pipeline::of)))
        }
        PhysicalPlan::Append { inputs } => appended(inputs.iter().map(build)),
        PhysicalPlan::SetOperation { intersect, all, left, right } => {
            set_operation((*intersect, *all), [build(left), build(right)], left.width())
        }
    }
}

/// Returns all rows of an operator and charges their memory to the statement.
pub(crate) async fn collect(operator: &mut BoxOperator, run: &Run) -> Result<Vec<Row>, SqlError> {
    first_rows(operator, usize::MAX, run).await
}

/// Returns the first `count` rows of an operator, or fewer if it has fewer, and charges their memory to the
/// statement.
async fn first_rows(
    operator: &mut BoxOperator,
    count: usize,
    run: &Run,
) -> Result<Vec<Row>, SqlError> {
    let mut all = Vec::new();
    while all.len() < count
        && let Some(mut rows) = operator.pull(run).await?
    {
        rows.truncate(count - all.len());
        run.context.charge(bytes_of(&rows))?;
        run.context.tick(rows.len()).await;
        all.extend(rows);
    }
    Ok(all)
}

/// Runs a plan inside another one and returns its first `count` rows. Only the memory of these rows stays charged to
/// the statement. The memory of the plan's operators is released, because the plan may run once for each row of the
/// outer one.
pub(super) async fn rows_of(
    plan: &PhysicalPlan,
    count: usize,
    run: &Run,
) -> Result<Vec<Row>, SqlError> {
    let (before, ctes_before) = (run.context.memory_bytes(), run.cte_bytes());
    let mut operator = if count == usize::MAX { build(plan) } else { build_lazy(plan) };
    let rows = first_rows(&mut operator, count, run).await?;
    let ctes = run.cte_bytes().saturating_sub(ctes_before);
    run.context.release_to(before + ctes + bytes_of(&rows));
    Ok(rows)
}

/// Releases the memory of rows from [`collect`] or [`rows_of`].
pub(crate) fn release(rows: &[Row], run: &Run) {
    run.context.release(bytes_of(rows));
}

/// Converts the value of LIMIT or OFFSET. NULL means no limit.
pub(crate) fn count_of(value: &Datum, what: &str) -> Result<Option<usize>, SqlError> {
    match value.as_i64() {
        None => Ok(None),
        Some(count) => match usize::try_from(count) {
            Ok(count) => Ok(Some(count)),
            Err(_) => {
                let state = match what {
                    "LIMIT" => sqlstate::INVALID_ROW_COUNT_IN_LIMIT,
                    _ => sqlstate::INVALID_ROW_COUNT_IN_OFFSET,
                };
                Err(SqlError::new(state, format!("{what} must not be negative")))
            }
        },
    }
}

struct ValuesOp {
    rows: VecDeque<Vec<Expr>>,
}

impl Operator for ValuesOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.rows.is_empty() {
                return Ok(None);
            }
            let count = self.rows.len().min(run.batch_rows());
            let (mut rows, mut bytes) = (Vec::with_capacity(count), 0);
            while let Some(exprs) = self.rows.pop_front() {
                let row = run.values(&exprs, &[]).await?;
                bytes += if self.rows.is_empty() { 0 } else { row_bytes(&row) };
                rows.push(row);
                if rows.len() == count || BATCH_BYTES_MAX <= bytes {
                    break;
                }
            }
            Ok(Some(rows))
        })
    }
}

struct ScanOp {
    scan: Rc<TableScan>,
    scanner: Option<Scanner>,
}

impl Operator for ScanOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let scanner = match &mut self.scanner {
                Some(scanner) => scanner,
                None => {
                    let access = || Rc::new(TableAccess::new(Rc::clone(&self.scan.table))) as _;
                    let access = Rc::clone(self.scan.reader.get_or_init(access)).downcast();
                    let access = access.expect("only a scan sets the reader");
                    self.scanner.insert(Scanner::new(&self.scan, &access, run).await?)
                }
            };
            let rows = scanner.next_values(run).await?;
            if rows.is_none() && BATCH_ROWS < scanner.decoded.get() {
                let statistics = &run.context.services.statistics;
                statistics.observe(self.scan.table.oid, scanner.decoded.get() as f64);
            }
            Ok(rows)
        })
    }
}

struct ViewOp {
    view: (String, String),
    filter: Option<Expr>,
    done: bool,
}

impl Operator for ViewOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if std::mem::replace(&mut self.done, true) {
                return Ok(None);
            }
            let (schema, name) = &self.view;
            let wanted = wanted_oids(schema, name, self.filter.as_ref(), run).await;
            let mut rows = crate::pg_catalog::rows(schema, name, &wanted, &run.context).await?;
            if let Some(filter) = &self.filter {
                run.retain(filter, &mut rows).await?;
            }
            Ok(Some(rows))
        })
    }
}

/// Returns the oids that a filter requires in columns of a system view: (column, oid).
async fn wanted_oids(
    schema: &str,
    name: &str,
    filter: Option<&Expr>,
    run: &Run,
) -> Vec<(&'static str, u32)> {
    let mut wanted = Vec::new();
    let (Some(view), Some(filter)) = (crate::pg_catalog::view(schema, name), filter) else {
        return wanted;
    };
    let parts = match filter {
        Expr::And(parts) => parts.as_slice(),
        other => std::slice::from_ref(other),
    };
    for part in parts {
        let Expr::Compare { op: CompareOp::Eq, left, right } = part else { continue };
        let (column, value) = match (&**left, &**right) {
            (Expr::Column(column), value) | (value, Expr::Column(column)) => (*column, value),
            _ => continue, // no column alone
        };
        let Some((column, DataType::Oid)) = view.columns.get(column) else { continue };
        if !value.columns().is_empty() || value.is_volatile() {
            continue;
        }
        // If the value cannot be computed, the filter reports the error.
        let value = run.value(value).await.ok().and_then(|value| value.as_i64());
        wanted.extend(value.and_then(|oid| u32::try_from(oid).ok()).map(|oid| (*column, oid)));
    }
    wanted
}

struct FilterOp {
    input: BoxOperator,
    predicate: Expr,
    /// Whether the predicate is volatile. Rows are then evaluated one by one, because each may need data that is not
    /// cached.
    volatile: bool,
}

impl Operator for FilterOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let Some(mut rows) = self.input.pull(run).await? else {
                return Ok(None);
            };
            run.context.tick(rows.len()).await;
            if !self.volatile {
                run.retain(&self.predicate, &mut rows).await?;
                return Ok(Some(rows));
            }
            let mut passed = Vec::new();
            for row in rows {
                if run.passes(Some(&self.predicate), &row).await? {
                    passed.push(row);
                }
            }
            Ok(Some(passed))
        })
    }
}

struct ProjectOp {
    input: BoxOperator,
    exprs: Vec<Expr>,
    /// The columns, if all expressions are columns in ascending order. Rows are then changed in place.
    columns: Option<Vec<usize>>,
    /// Input rows that are left after a batch of large results.
    rest: Option<Vec<Row>>,
}

/// Returns the column numbers if all expressions are columns.
pub(super) fn columns_of<'a>(exprs: impl Iterator<Item = &'a Expr>) -> Option<Vec<usize>> {
    let column = |expr: &Expr| match expr {
        Expr::Column(column) => Some(*column),
        _ => None, // computed
    };
    exprs.map(column).collect()
}

/// As [`columns_of`], but only if the columns are in ascending order.
fn ascending_columns(exprs: &[Expr]) -> Option<Vec<usize>> {
    let columns = columns_of(exprs.iter())?;
    columns.is_sorted_by(|a, b| a < b).then_some(columns)
}

/// Reduces rows to these columns, which are in ascending order. Returns `false` and changes nothing if a row lacks a
/// column.
fn keep_columns(rows: &mut [Row], columns: &[usize]) -> bool {
    let width = columns.last().map_or(0, |last| last + 1);
    if rows.iter().any(|row| row.len() < width) {
        return false;
    }
    for row in rows {
        for (to, from) in columns.iter().enumerate() {
            row.swap(to, *from);
        }
        row.truncate(columns.len());
    }
    true
}

impl Operator for ProjectOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let next = match self.rest.take() {
                None => self.input.pull(run).await?,
                rest => rest,
            };
            let Some(mut rows) = next else { return Ok(None) };
            run.context.tick(rows.len()).await;
            if let Some(columns) = &self.columns
                && keep_columns(&mut rows, columns)
            {
                return Ok(Some(rows));
            }
            let exprs = &self.exprs;
            let project = |context: &shardforge_value::expr::EvalContext<'_>, row: &Row| {
                exprs.iter().map(|expr| eval(expr, row, context)).collect::<Result<Row, _>>()
            };
            let (mut out, mut bytes) = (Vec::with_capacity(rows.len()), 0);
            while out.len() < rows.len() && bytes < BATCH_BYTES_MAX {
                let row = &rows[out.len()];
                let values = run.with_catalog(|context| project(context, row)).await?;
                bytes += row_bytes(&values);
                out.push(values);
            }
            // Later operators copy each value of a row, also if several columns share it.
            budget::check_memory(bytes)?;
            self.rest = (out.len() < rows.len()).then(|| rows.split_off(out.len()));
            Ok(Some(out))
        })
    }
}

struct LimitOp {
    input: BoxOperator,
    limit: Option<Expr>,
    offset: Option<Expr>,
    /// Rows to skip and rows to return. `None` before the first batch.
    left: Option<(usize, usize)>,
    /// The order of the input, for WITH TIES.
    ties: Option<Vec<SortKey>>,
    /// The sort keys of the last row that was returned, for WITH TIES.
    last: Option<Row>,
}

impl LimitOp {
    /// Returns the rows after the limit that are equal to the last one in the order.
    async fn tied(&mut self, run: &Run) -> Result<Option<Vec<Row>>, SqlError> {
        let (Some(ties), Some(last)) = (&self.ties, &self.last) else { return Ok(None) };
        let Some(mut rows) = self.input.pull(run).await? else { return Ok(None) };
        let count = equal_rows(ties, last, &rows, run).await?;
        if count < rows.len() {
            rows.truncate(count);
            self.last = None;
        }
        Ok(Some(rows))
    }
}

/// Returns how many of the first rows have these sort keys.
async fn equal_rows(
    ties: &[SortKey],
    last: &Row,
    rows: &[Row],
    run: &Run,
) -> Result<usize, SqlError> {
    let exprs: Vec<Expr> = ties.iter().map(|key| key.expr.clone()).collect();
    for (at, row) in rows.iter().enumerate() {
        run.context.tick(1).await;
        if order(ties, last, &run.values(&exprs, row).await?).is_ne() {
            return Ok(at);
        }
    }
    Ok(rows.len())
}

impl Operator for LimitOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let (mut skip, mut give) = match self.left {
                Some(left) => left,
                None => limits(self.limit.as_ref(), self.offset.as_ref(), run).await?,
            };
            self.left = Some((skip, give));
            if give == 0 {
                return self.tied(run).await;
            }
            let Some(mut rows) = self.input.pull(run).await? else {
                return Ok(None);
            };
            let skipped = skip.min(rows.len());
            rows.drain(..skipped);
            skip -= skipped;
            let mut returned = give.min(rows.len());
            give -= returned;
            self.left = Some((skip, give));
            if let (0, Some(ties), Some(last)) = (give, &self.ties, returned.checked_sub(1)) {
                let exprs: Vec<Expr> = ties.iter().map(|key| key.expr.clone()).collect();
                let last = run.values(&exprs, &rows[last]).await?;
                returned += equal_rows(ties, &last, &rows[returned..], run).await?;
                self.last = (returned == rows.len()).then_some(last);
            }
            rows.truncate(returned);
            Ok(Some(rows))
        })
    }
}

/// Returns the number of rows to skip, and the number of rows to return after that.
pub(crate) async fn limits(
    limit: Option<&Expr>,
    offset: Option<&Expr>,
    run: &Run,
) -> Result<(usize, usize), SqlError> {
    let give = match limit {
        Some(limit) => count_of(&run.value(limit).await?, "LIMIT")?,
        None => None,
    };
    let skip = match offset {
        Some(offset) => count_of(&run.value(offset).await?, "OFFSET")?,
        None => None,
    };
    Ok((skip.unwrap_or(0), give.unwrap_or(usize::MAX)))
}

struct AppendOp {
    inputs: VecDeque<BoxOperator>,
}

impl Operator for AppendOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            while let Some(input) = self.inputs.front_mut() {
                if let Some(rows) = input.pull(run).await? {
                    return Ok(Some(rows));
                }
                self.inputs.pop_front();
            }
            Ok(None)
        })
    }
}

/// Keeps the rows for which a condition is TRUE.
pub(super) fn selection(mut input: BoxOperator, predicate: Expr) -> BoxOperator {
    if input.as_pipeline().is_some() {
        if is_portable(&predicate) {
            return Box::new(Pipeline::of(input).stage(Stage::Filter(predicate)));
        }
        // Workers evaluate the first conditions.
        if let Expr::And(parts) = &predicate
            && let count @ 1.. = parts.iter().take_while(|part| is_portable(part)).count()
        {
            return selection(
                Box::new(
                    parts[..count]
                        .iter()
                        .cloned()
                        .map(Stage::Filter)
                        .fold(Pipeline::of(input), Pipeline::stage),
                ),
                Expr::And(parts[count..].to_vec()),
            );
        }
    }
    let volatile = predicate.is_volatile();
    Box::new(FilterOp { volatile, input: paced(input, volatile), predicate })
}

/// Computes new columns.
pub(super) fn projection(mut input: BoxOperator, exprs: Vec<Expr>) -> BoxOperator {
    if input.as_pipeline().is_some() && exprs.iter().all(is_portable) {
        return Box::new(Pipeline::of(input).stage(Stage::Project(exprs)));
    }
    let input = paced(input, exprs.iter().any(Expr::is_volatile));
    Box::new(ProjectOp { input, columns: ascending_columns(&exprs), exprs, rest: None })
}

/// Returns the rows of one operator after those of the other.
pub(super) fn appended(inputs: impl Iterator<Item = BoxOperator>) -> BoxOperator {
    Box::new(AppendOp { inputs: inputs.collect() })
}

/// Skips some rows and returns some.
pub(super) fn sliced(input: BoxOperator, counts: (usize, usize)) -> BoxOperator {
    Box::new(LimitOp {
        input,
        limit: None,
        offset: None,
        left: Some(counts),
        ties: None,
        last: None,
    })
}
