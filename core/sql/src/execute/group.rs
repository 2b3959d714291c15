//! GROUP BY and aggregate functions.
//!
//! Groups are returned in the order of their first rows.

use super::columnar::adaptive::by_size;
use super::columnar::group::is_batch_aggregate;
use super::columnar::pipeline::Pipeline;
use super::merge_sort::{order, sorted};
use super::operator::{BoxOperator, Operator};
use super::row_table::RowTable;
use super::run::{BATCH_ROWS, Pending, Run, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_base::work;
use shardforge_planner::plan::{Aggregate, SortKey};
use shardforge_value::aggregate::{Accumulator, AggregateCall};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// Estimated memory of a group in bytes, beyond its key, for each of its aggregates.
const GROUP_BYTES: usize = 128;

/// Returns one row for each group: its keys, followed by the aggregates.
pub(super) struct GroupOp {
    input: BoxOperator,
    keys: Vec<Expr>,
    aggregates: Vec<Aggregate>,
    /// The grouping sets, as positions in `keys`. Empty without GROUPING SETS.
    sets: Vec<Vec<usize>>,
    groups: Option<Box<dyn Iterator<Item = (Row, Vec<Sum>)>>>,
}

/// The state of one aggregate of one group.
#[derive(Clone)]
struct Sum {
    accumulator: Accumulator,
    /// The distinct arguments, for DISTINCT.
    seen: RowTable<()>,
    /// Sort keys and arguments, for ORDER BY. They are aggregated at the end.
    held: Vec<(Row, Row)>,
    /// The memory that is charged for the growth of the accumulator, in bytes.
    grown_bytes: usize,
}

impl Sum {
    /// Adds the arguments of one row to the accumulator. Fails with 53200 if the query then needs too much memory.
    fn update(&mut self, args: &[Datum], run: &Run) -> Result<(), SqlError> {
        let before = self.accumulator.size_bytes();
        self.accumulator.update(args)?;
        let after = self.accumulator.size_bytes();
        if after != before {
            run.context.release(self.grown_bytes);
            self.grown_bytes = (self.grown_bytes + after).saturating_sub(before);
            run.context.charge(self.grown_bytes)?;
            work::charge_bytes(after.saturating_sub(before));
        }
        Ok(())
    }
}

impl GroupOp {
    /// Returns the key of a row in each grouping set: nulls for the keys that are not in the set, and the set's number.
    fn set_keys(&self, key: Row) -> Vec<Row> {
        if self.sets.is_empty() {
            return vec![key];
        }
        let of_set = |(number, set): (usize, &Vec<usize>)| {
            let mut own = vec![Datum::Null; key.len() + 1];
            for at in set {
                own[*at].clone_from(&key[*at]);
            }
            own[key.len()] = Datum::Int4(i32::try_from(number).unwrap_or(i32::MAX));
            own
        };
        self.sets.iter().enumerate().map(of_set).collect()
    }

    fn fresh(&self) -> Vec<Sum> {
        let sum = |aggregate: &Aggregate| Sum {
            accumulator: Accumulator::new(&call_of(aggregate)),
            seen: RowTable::default(),
            held: Vec::new(),
            grown_bytes: 0,
        };
        self.aggregates.iter().map(sum).collect()
    }

    /// Reads the input and groups it. Without keys there is exactly one group, even if there are no rows.
    async fn group(&mut self, run: &Run) -> Result<RowTable<Vec<Sum>>, SqlError> {
        let fresh = self.fresh();
        let mut groups: RowTable<Vec<Sum>> = RowTable::default();
        let mut whole = fresh.clone();
        let is_whole = self.keys.is_empty() && self.sets.is_empty();
        // A set without keys has a group even if there are no rows.
        for (key, set) in
            self.set_keys(vec![Datum::Null; self.keys.len()]).into_iter().zip(&self.sets)
        {
            if set.is_empty() {
                groups.insert_new(key, fresh.clone());
            }
        }
        while let Some(rows) = self.input.pull(run).await? {
            run.context.tick(rows.len()).await;
            for row in &rows {
                if is_whole {
                    self.add(&mut whole, row, run).await?;
                    continue;
                }
                for key in self.set_keys(run.values(&self.keys, row).await?) {
                    if let Some(sums) = groups.get_mut(&key) {
                        self.add(sums, row, run).await?;
                        continue;
                    }
                    run.context.charge(row_bytes(&key) + GROUP_BYTES * fresh.len().max(1))?;
                    let mut sums = fresh.clone();
                    self.add(&mut sums, row, run).await?;
                    groups.insert_new(key, sums);
                }
            }
        }
        if is_whole {
            groups.insert_new(Vec::new(), whole);
        }
        Ok(groups)
    }

    async fn add(&self, sums: &mut [Sum], row: &Row, run: &Run) -> Result<(), SqlError> {
        for (aggregate, sum) in self.aggregates.iter().zip(sums) {
            if aggregate.filter.is_some() && !run.passes(aggregate.filter.as_ref(), row).await? {
                continue;
            }
            if !aggregate.distinct
                && aggregate.order_by.is_empty()
                && let Some(args) = plain_args(&aggregate.args, row)
            {
                sum.update(args, run)?;
                run.context.pause_if_spent().await;
                continue;
            }
            let args = run.values(&aggregate.args, row).await?;
            if aggregate.distinct {
                if sum.seen.get(&args).is_some() {
                    continue;
                }
                run.context.charge(row_bytes(&args))?;
                sum.seen.insert_new(args.clone(), ());
            }
            if aggregate.order_by.is_empty() {
                sum.update(&args, run)?;
                continue;
            }
            let exprs: Vec<_> = aggregate.order_by.iter().map(|key| key.expr.clone()).collect();
            let keys = run.values(&exprs, row).await?;
            run.context.charge(row_bytes(&keys) + row_bytes(&args))?;
            sum.held.push((keys, args));
        }
        Ok(())
    }

    async fn finish(&self, key: Row, sums: Vec<Sum>, run: &Run) -> Result<Row, SqlError> {
        run.context.tick(1).await;
        let mut row = key;
        let set = if self.sets.is_empty() { None } else { row.pop() };
        for (aggregate, mut sum) in self.aggregates.iter().zip(sums) {
            if !sum.held.is_empty() {
                for (_, args) in
                    sort_keyed(&aggregate.order_by, std::mem::take(&mut sum.held), run).await
                {
                    run.context.tick(1).await;
                    sum.update(&args, run)?;
                }
            }
            row.push(sum.accumulator.finish()?);
            run.context.release(sum.grown_bytes);
            run.context.pause_if_spent().await;
        }
        row.extend(set);
        Ok(row)
    }
}

/// Returns the arguments without copying them, if they are one column or none.
fn plain_args<'a>(args: &[Expr], row: &'a [Datum]) -> Option<&'a [Datum]> {
    match args {
        [] => Some(&[]),
        [Expr::Column(at)] => row.get(*at).map(std::slice::from_ref),
        _ => None, // computed, or several
    }
}

pub(super) fn call_of(aggregate: &Aggregate) -> AggregateCall {
    AggregateCall {
        kind: aggregate.kind,
        args: aggregate.arg_types.clone(),
        returns: aggregate.ty.clone(),
    }
}

impl Operator for GroupOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.groups.is_none() {
                self.groups = Some(Box::new(self.group(run).await?.into_entries()));
            }
            let mut rows = Vec::new();
            while rows.len() < BATCH_ROWS
                && let Some((key, sums)) = self.groups.as_mut().and_then(Iterator::next)
            {
                rows.push(self.finish(key, sums, run).await?);
            }
            Ok((!rows.is_empty()).then_some(rows))
        })
    }
}

/// Creates the operator for GROUP BY.
pub(super) fn grouping(
    mut input: BoxOperator,
    keys: Vec<Expr>,
    aggregates: Vec<Aggregate>,
    sets: Vec<Vec<usize>>,
) -> BoxOperator {
    let may_grow =
        !keys.is_empty() || aggregates.iter().any(|own| own.distinct || !own.order_by.is_empty());
    let has_choice =
        aggregates.iter().all(is_batch_aggregate) && (may_grow || input.as_pipeline().is_some());
    let make = move |input, is_large: bool| -> BoxOperator {
        if !is_large {
            return Box::new(GroupOp { input, keys, aggregates, sets, groups: None });
        }
        if sets.is_empty() {
            return Box::new(Pipeline::of(input).group(keys, &aggregates));
        }
        let empty = GroupOp {
            input: Box::new(Pipeline::default()),
            keys: keys.clone(),
            aggregates: aggregates.clone(),
            sets: sets.clone(),
            groups: None,
        };
        Box::new(Pipeline::of(input).group_sets((keys, sets), aggregates, Box::new(empty)))
    };
    if has_choice { by_size(input, make) } else { make(input, false) }
}

/// Sorts rows by the keys that precede them.
async fn sort_keyed(keys: &[SortKey], rows: Vec<(Row, Row)>, run: &Run) -> Vec<(Row, Row)> {
    let order = |left: &(Row, Row), right: &(Row, Row)| order(keys, &left.0, &right.0);
    sorted(rows.into_iter(), order, async || run.context.pause_if_spent().await).await
}
