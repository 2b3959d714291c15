//! Join operators: nested loop, hash join and index lookup join.

mod lateral;
mod merge;

use std::collections::BTreeSet;
use std::rc::Rc;

use super::build::build;
use super::columnar::adaptive::{measured, resumed};
use super::columnar::join::{batch_join, is_batch_condition};
use super::columnar::pipeline::Pipeline;
use super::operator::{BoxOperator, Operator, collect, release};
use super::row_table::RowTable;
use super::run::{BATCH_ROWS, Pending, Run, bytes_of, row_bytes};
use super::scan::Scanner;
use super::scan_keys::key_value;
use crate::store::table_access::TableAccess;
use shardforge_base::error::SqlError;
use shardforge_planner::catalog::descriptor::IndexColumn;
use shardforge_planner::plan::{JoinMethod, JoinType, Lookup, PhysicalPlan};
use shardforge_value::datum::{Datum, Row};
use shardforge_value::expr::Expr;

/// The rows of one batch of look-ups may take so many bytes.
const FOUND_BYTES_MAX: usize = 16 << 20;
/// Cost of a lookup that may find several rows, because each needs its own request.
const SPAN_COST: usize = 4;
/// Estimated memory of a hash join's key in bytes, beyond its values.
const KEY_BYTES: usize = 96;

/// The join type and the widths of both sides.
#[derive(Clone, Copy, Debug)]
struct Shape {
    kind: JoinType,
    left_width: usize,
    right_width: usize,
}

impl Shape {
    fn keeps_left(self) -> bool {
        matches!(self.kind, JoinType::Left | JoinType::Full)
    }

    fn keeps_right(self) -> bool {
        matches!(self.kind, JoinType::Right | JoinType::Full)
    }

    /// Joins a left row with its candidates until there are no more, or until `out` contains a full batch. Returns
    /// whether the left row is completed. `seen` marks the right rows that had a match.
    async fn join(
        self,
        run: &Run,
        probe: &mut Probe,
        candidates: Candidates<'_>,
        on: Option<&Expr>,
        out: &mut Vec<Row>,
        mut seen: Option<&mut [bool]>,
    ) -> Result<bool, SqlError> {
        let mut pair: Row = Vec::with_capacity(self.left_width + self.right_width);
        while let Some((at, right)) = candidates.get(probe.next) {
            if BATCH_ROWS <= out.len() {
                return Ok(false);
            }
            probe.next += 1;
            run.context.tick(1).await;
            pair.clear();
            pair.extend(probe.left.iter().chain(right).cloned());
            if !run.passes(on, &pair).await? {
                continue;
            }
            probe.matched = true;
            if let Some(seen) = seen.as_deref_mut().and_then(|seen| seen.get_mut(at)) {
                *seen = true;
            }
            match self.kind {
                JoinType::Semi | JoinType::Anti => break,
                JoinType::Inner | JoinType::Left | JoinType::Right | JoinType::Full => {
                    out.push(pair.split_off(0));
                }
            }
        }
        out.extend(self.completed(std::mem::take(&mut probe.left), probe.matched));
        Ok(true)
    }

    /// Returns what a left row adds to the result after its pairs.
    fn completed(self, mut left: Row, has_match: bool) -> Option<Row> {
        match self.kind {
            JoinType::Semi => has_match.then_some(left),
            JoinType::Anti => (!has_match).then_some(left),
            _ if self.keeps_left() && !has_match => {
                left.resize(self.left_width + self.right_width, Datum::Null);
                Some(left)
            }
            _ => None, // rows without a match are dropped
        }
    }

    /// Returns the next batch of right rows without a match, starting at `at`. Returns `None` after the last batch.
    fn unmatched(self, rows: &[Row], seen: &[bool], at: &mut usize) -> Option<Vec<Row>> {
        if !self.keeps_right() || rows.len() <= *at {
            return None;
        }
        let part = *at..rows.len().min(*at + BATCH_ROWS);
        *at = part.end;
        let unmatched = rows[part.clone()].iter().zip(&seen[part]).filter(|(_, seen)| !**seen);
        let padded = unmatched.map(|(right, _)| {
            let nulls = std::iter::repeat_n(Datum::Null, self.left_width);
            nulls.chain(right.iter().cloned()).collect()
        });
        Some(padded.collect())
    }
}

/// A left row that is being joined.
struct Probe {
    left: Row,
    /// The number of the next candidate.
    next: usize,
    matched: bool,
}

impl Probe {
    fn new(left: Row) -> Self {
        Self { left, next: 0, matched: false }
    }
}

/// Right rows that may match a left row.
#[derive(Clone, Copy)]
enum Candidates<'a> {
    All(&'a [Row]),
    /// The rows at these positions.
    Some(&'a [Row], &'a [usize]),
}

impl<'a> Candidates<'a> {
    /// Returns a candidate and its position among the right rows.
    fn get(self, number: usize) -> Option<(usize, &'a Row)> {
        match self {
            Self::All(rows) => rows.get(number).map(|row| (number, row)),
            Self::Some(rows, places) => {
                let at = *places.get(number)?;
                rows.get(at).map(|row| (at, row))
            }
        }
    }
}

/// Nested loop join: compares every left row with every right row.
pub(super) struct NestedLoopOp {
    shape: Shape,
    left: BoxOperator,
    right: PhysicalPlan,
    on: Option<Expr>,
    /// Left rows that are not joined yet.
    lefts: std::vec::IntoIter<Row>,
    probe: Option<Probe>,
    /// The rows of the right side.
    rows: Option<Vec<Row>>,
    seen: Vec<bool>,
    /// Set after the end of the left side: the number of right rows that were checked for a missing match.
    ended: Option<usize>,
    /// Whether `left` is a pipeline that does the rest of the join.
    is_replaced: bool,
}

impl NestedLoopOp {
    fn new(shape: Shape, left: BoxOperator, right: &PhysicalPlan, on: Option<Expr>) -> Self {
        Self {
            shape,
            left,
            right: right.clone(),
            on,
            lefts: Vec::new().into_iter(),
            probe: None,
            rows: None,
            seen: Vec::new(),
            ended: None,
            is_replaced: false,
        }
    }

    /// Reads the right side. If it has many rows, a pipeline that can spill takes over the join.
    async fn read_right(&mut self, run: &Run) -> Result<(), SqlError> {
        let (before, ctes_before) = (run.context.memory_bytes(), run.cte_bytes());
        let (mut right, is_large) = measured(build(&self.right), run).await?;
        let Shape { kind, left_width, right_width } = self.shape;
        if is_large && is_batch_condition(kind, self.on.as_ref()) {
            let rest = std::mem::replace(&mut self.left, Box::new(Pipeline::default()));
            let left = (resumed(self.lefts.by_ref().collect(), rest), left_width, Vec::new());
            let right = (right, right_width, Vec::new());
            self.left = batch_join(kind, JoinMethod::HashRight, left, right, self.on.take());
            self.is_replaced = true;
            return Ok(());
        }
        let rows = collect(&mut right, run).await?;
        let ctes = run.cte_bytes().saturating_sub(ctes_before);
        run.context.release_to(before + ctes + bytes_of(&rows));
        self.seen = vec![false; rows.len()];
        self.rows = Some(rows);
        Ok(())
    }
}

impl Operator for NestedLoopOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let mut out = Vec::new();
            loop {
                if self.is_replaced {
                    return self.left.pull(run).await;
                }
                if let Some(at) = &mut self.ended {
                    let rows = self.rows.as_deref().unwrap_or_default();
                    return Ok(self.shape.unmatched(rows, &self.seen, at));
                }
                while self.probe.is_some() || 0 < self.lefts.len() {
                    if self.probe.is_none() {
                        self.probe = self.lefts.next().map(Probe::new);
                    }
                    let (Some(probe), Some(rows)) = (&mut self.probe, &self.rows) else { break };
                    let (candidates, on) = (Candidates::All(rows), self.on.as_ref());
                    let seen = Some(&mut *self.seen);
                    if !self.shape.join(run, probe, candidates, on, &mut out, seen).await? {
                        return Ok(Some(out));
                    }
                    self.probe = None;
                }
                if !out.is_empty() {
                    return Ok(Some(out));
                }
                match self.left.pull(run).await? {
                    Some(lefts) => self.lefts = lefts.into_iter(),
                    None => self.ended = Some(0),
                }
                let needs_right = match self.ended {
                    Some(_) => self.shape.keeps_right(),
                    None => 0 < self.lefts.len(),
                };
                if needs_right && self.rows.is_none() {
                    self.read_right(run).await?;
                }
            }
        })
    }
}

/// Hash join. It hashes either the whole right side, or only the rows that an index lookup finds for the current left
/// rows. NULL keys never match.
pub(super) struct HashJoinOp {
    shape: Shape,
    left: BoxOperator,
    right: Option<BoxOperator>,
    left_keys: Vec<Expr>,
    right_keys: Vec<Expr>,
    residual: Option<Expr>,
    lookup: Option<(Lookup, Rc<TableAccess>)>,
    /// The cost of all lookups so far.
    lookup_cost: usize,
    rows: Vec<Row>,
    seen: Vec<bool>,
    by_key: RowTable<Vec<usize>>,
    /// Memory that is charged for `by_key`, in bytes.
    by_key_bytes: usize,
    /// Left rows that are not joined yet, with their keys.
    lefts: std::vec::IntoIter<(Row, Row)>,
    probe: Option<(Probe, Row)>,
    /// Set after the end of the left side: the number of right rows that were checked for a missing match.
    ended: Option<usize>,
    method: JoinMethod,
    /// Whether `left` is a pipeline that does the rest of the join.
    is_replaced: bool,
}

impl HashJoinOp {
    /// Creates the operator.
    ///
    /// # Panics
    ///
    /// If `plan` is not a hash join.
    pub(super) fn new(plan: &PhysicalPlan) -> Self {
        let PhysicalPlan::HashJoin {
            kind,
            left,
            right,
            left_keys,
            right_keys,
            residual,
            lookup,
            method,
        } = plan
        else {
            unreachable!("only a hash join is built as one");
        };
        let shape = Shape { kind: *kind, left_width: left.width(), right_width: right.width() };
        let lookup = lookup.as_deref().map(|lookup| {
            (lookup.clone(), Rc::new(TableAccess::new(Rc::clone(&lookup.scan.table))))
        });
        Self {
            shape,
            left: build(left),
            right: Some(build(right)),
            left_keys: left_keys.clone(),
            right_keys: right_keys.clone(),
            residual: residual.clone(),
            lookup,
            lookup_cost: 0,
            method: *method,
            is_replaced: false,
            rows: Vec::new(),
            seen: Vec::new(),
            by_key: RowTable::default(),
            by_key_bytes: 0,
            lefts: Vec::new().into_iter(),
            probe: None,
            ended: None,
        }
    }

    /// Reads the whole right side, unless this was done before.
    async fn hash(&mut self, run: &Run) -> Result<(), SqlError> {
        let Some(right) = self.right.take() else { return Ok(()) };
        let (mut right, is_large) = measured(right, run).await?;
        if is_large && is_batch_condition(self.shape.kind, self.residual.as_ref()) {
            self.replace(right);
            return self.hold(Vec::new(), run).await;
        }
        let rows = collect(&mut right, run).await?;
        self.hold(rows, run).await
    }

    /// Replaces the rows of the right side and hashes them.
    async fn hold(&mut self, rows: Vec<Row>, run: &Run) -> Result<(), SqlError> {
        release(&self.rows, run);
        run.context.release(std::mem::take(&mut self.by_key_bytes));
        self.rows = rows;
        self.seen = vec![false; self.rows.len()];
        self.by_key = RowTable::default();
        for (at, row) in self.rows.iter().enumerate() {
            let key = run.values(&self.right_keys, row).await?;
            if key.iter().any(Datum::is_null) {
                continue;
            }
            match self.by_key.get_mut(&key) {
                Some(places) => places.push(at),
                None => {
                    let bytes = row_bytes(&key) + KEY_BYTES;
                    run.context.charge(bytes)?;
                    self.by_key_bytes += bytes;
                    self.by_key.insert_new(key, vec![at]);
                }
            }
        }
        Ok(())
    }

    /// Looks the keys of left rows up in the index. Returns `false` if lookups have become too expensive, so that the
    /// whole right side must be read.
    async fn look_up(&mut self, keys: &[Row], run: &Run) -> Result<bool, SqlError> {
        let Some((lookup, access)) = &self.lookup else { return Ok(false) };
        let Lookup { scan, index, keys: columns, always, rows_max } = lookup;
        let descriptor = &access.descriptor.indexes[*index];
        let value = |key: &Row, (at, column): (&usize, &IndexColumn)| {
            key_value(&key[*at], &access.descriptor.columns[usize::from(column.column)].ty)
        };
        let wanted: BTreeSet<Row> = keys
            .iter()
            .filter_map(|key| {
                columns.iter().zip(&descriptor.columns).map(|pair| value(key, pair)).collect()
            })
            .collect();
        let whole = descriptor.unique && columns.len() == descriptor.columns.len();
        self.lookup_cost += wanted.len() * if whole { 1 } else { SPAN_COST };
        if !always && *rows_max < self.lookup_cost {
            self.lookup = None;
            return Ok(false);
        }
        let wanted = wanted.into_iter().collect();
        let mut scanner = Scanner::lookup(scan, access, run, *index, wanted)?;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while let Some(batch) = scanner.next_values(run).await? {
            run.context.charge(bytes_of(&batch))?;
            bytes += bytes_of(&batch);
            rows.extend(batch);
            if FOUND_BYTES_MAX < bytes {
                run.context.release(bytes);
                self.lookup = None;
                return Ok(false);
            }
        }
        self.hold(rows, run).await?;
        Ok(true)
    }

    fn replace(&mut self, right: BoxOperator) {
        let left = (
            std::mem::replace(&mut self.left, Box::new(Pipeline::default())),
            self.shape.left_width,
            self.left_keys.clone(),
        );
        self.left = batch_join(
            self.shape.kind,
            self.method,
            left,
            (right, self.shape.right_width, self.right_keys.clone()),
            self.residual.take(),
        );
        self.is_replaced = true;
    }
}

impl HashJoinOp {
    /// Reads the next left rows and finds their right rows. Returns `false` at the end of the left side.
    async fn next_lefts(&mut self, run: &Run) -> Result<bool, SqlError> {
        if self.lookup.is_none() && self.right.is_some() {
            return self.hash(run).await.map(|()| true);
        }
        let Some(lefts) = self.left.pull(run).await? else { return Ok(false) };
        let mut keys = Vec::with_capacity(lefts.len());
        for left in &lefts {
            keys.push(run.values(&self.left_keys, left).await?);
        }
        if self.lookup.is_some() && !self.look_up(&keys, run).await? {
            self.left =
                resumed(lefts, std::mem::replace(&mut self.left, Box::new(Pipeline::default())));
            return Ok(true);
        }
        self.lefts = lefts.into_iter().zip(keys).collect::<Vec<_>>().into_iter();
        Ok(true)
    }
}

impl Operator for HashJoinOp {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            let mut out = Vec::new();
            loop {
                if let Some(at) = &mut self.ended {
                    return Ok(self.shape.unmatched(&self.rows, &self.seen, at));
                }
                if self.is_replaced {
                    return self.left.pull(run).await;
                }
                if self.probe.is_none() {
                    let next = self.lefts.next();
                    self.probe = next.map(|(left, key)| (Probe::new(left), key));
                }
                let Some((probe, key)) = &mut self.probe else {
                    if !out.is_empty() {
                        return Ok(Some(out));
                    }
                    if !self.next_lefts(run).await? {
                        self.ended = Some(0);
                    }
                    continue;
                };
                let matches = match key.iter().any(Datum::is_null) {
                    true => None,
                    false => self.by_key.get(key),
                };
                let matches = matches.map_or(&[] as &[usize], Vec::as_slice);
                run.context.tick(1).await;
                let candidates = Candidates::Some(&self.rows, matches);
                let (on, seen) = (self.residual.as_ref(), Some(&mut *self.seen));
                if !self.shape.join(run, probe, candidates, on, &mut out, seen).await? {
                    return Ok(Some(out));
                }
                self.probe = None;
            }
        })
    }
}

/// Creates the operator for a join without keys.
pub(super) fn nested_loop(
    kind: JoinType,
    left: &PhysicalPlan,
    right: &PhysicalPlan,
    on: Option<Expr>,
    lateral: &[(usize, Expr)],
) -> BoxOperator {
    let (widths, mut left) = ((left.width(), right.width()), build(left));
    let shape = Shape { kind, left_width: widths.0, right_width: widths.1 };
    if !lateral.is_empty() {
        return Box::new(lateral::LateralOp::new(shape, (left, right.clone()), on, lateral));
    }
    if left.as_pipeline().is_some() && is_batch_condition(kind, on.as_ref()) {
        return batch_join(
            kind,
            JoinMethod::HashRight,
            (left, widths.0, Vec::new()),
            (build(right), widths.1, Vec::new()),
            on,
        );
    }
    Box::new(NestedLoopOp::new(shape, left, right, on))
}

/// Creates the operator for `PhysicalPlan::HashJoin`.
pub(super) fn keyed_join(plan: &PhysicalPlan) -> BoxOperator {
    let mut join = HashJoinOp::new(plan);
    if join.method == JoinMethod::Merge {
        return Box::new(merge::MergeJoinOp::new(join));
    }
    if join.lookup.is_none()
        && let Some(right) = join.right.take_if(|right| {
            (join.left.as_pipeline().is_some() || right.as_pipeline().is_some())
                && is_batch_condition(join.shape.kind, join.residual.as_ref())
        })
    {
        join.replace(right);
        return join.left;
    }
    Box::new(join)
}
