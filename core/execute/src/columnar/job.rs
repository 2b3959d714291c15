//! Chooses the thread of a job by the size of its input.
//!
//! A small job runs inline on the node's thread, so a short statement does not wait for a worker. The size limits the time
//! of a kernel, but not that of an expression. So the node's thread uses the scalar evaluator, which can pause.

use crate::run::{BATCH_BYTES_MAX, Pending, PlanState, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_base::work;
use shardforge_value::columnar::batch::{BatchBuilder, ColumnBatch};
use shardforge_value::columnar::column::Vector;
use shardforge_value::columnar::fragment::{Interruption, StageRunner};
use shardforge_value::expr::Expr;

/// The size from which on a job runs on a worker, in bytes.
const LARGE_BYTES: usize = 256 << 10;
/// Rows that the stages of one inline job process together.
const INLINE_ROWS_MAX: usize = 16_384;

/// The data that a job reads or may have to move.
#[derive(Clone, Copy, Default)]
pub(in super::super) struct JobSize {
    pub(in super::super) rows: usize,
    pub(in super::super) bytes: usize,
}

impl JobSize {
    pub(super) fn of(batches: &[ColumnBatch]) -> Self {
        batches.iter().fold(Self::default(), Self::with)
    }

    pub(super) fn of_builder(rows: &BatchBuilder) -> Self {
        Self { rows: rows.rows(), bytes: rows.size_bytes() }
    }

    /// Adds a batch.
    pub(super) fn with(self, batch: &ColumnBatch) -> Self {
        Self { rows: self.rows + batch.len, bytes: self.bytes + batch.size_bytes() }
    }

    /// Adds the memory of a table, which moves when it grows.
    pub(super) fn with_bytes(self, bytes: usize) -> Self {
        Self { bytes: self.bytes + bytes, ..self }
    }

    /// Whether the job runs on the node's thread.
    pub(in super::super) fn is_small(self, run: &PlanState) -> bool {
        self.rows < run.context.services.analytic().large_rows && self.bytes < LARGE_BYTES
    }

    /// Whether the job takes less time than the way to a worker and back.
    pub(super) fn is_tiny(self, run: &PlanState) -> bool {
        Self { rows: 8 * self.rows, bytes: 4 * self.bytes }.is_small(run)
    }

    /// As [`Self::compute`], but a worker begins before the result is awaited.
    pub(super) fn start<T: Send + 'static>(
        self,
        run: &PlanState,
        job: impl FnOnce() -> Result<T, SqlError> + Send + 'static,
    ) -> Pending<'_, T> {
        match self.is_small(run) {
            true => Box::pin(self.compute(run, job)),
            false => run.context.services.compute(job),
        }
    }

    /// Runs a job of this size. It must not evaluate expressions.
    pub(super) async fn compute<T: Send + 'static>(
        self,
        run: &PlanState,
        job: impl FnOnce() -> Result<T, SqlError> + Send + 'static,
    ) -> Result<T, SqlError> {
        if !self.is_small(run) {
            return run.context.services.compute(job).await;
        }
        run.context.pause_if_spent().await;
        work::charge(work::COMPARISON * self.rows as u64);
        work::charge_bytes(self.bytes);
        job()
    }
}

/// Whether a projection computes the column without work for each row.
pub(super) fn is_free(expr: &Expr) -> bool {
    matches!(expr, Expr::Column(_) | Expr::Const(..))
}

/// Runs the stages of one job on the node's thread.
pub(super) struct InlineJob<'a> {
    pub(super) run: &'a PlanState,
    /// Whether it admits large batches, too.
    pub(super) takes_all: bool,
    /// The rows of its steps so far.
    pub(super) rows: usize,
}

impl StageRunner for InlineJob<'_> {
    async fn admits(&mut self, batch: &ColumnBatch) -> bool {
        self.run.context.tick(1).await;
        let has_time = self.rows < INLINE_ROWS_MAX;
        self.rows += batch.len;
        has_time && (self.takes_all || JobSize::default().with(batch).is_small(self.run))
    }

    async fn select(
        &mut self,
        condition: &Expr,
        batch: &ColumnBatch,
    ) -> Result<Vec<u32>, Interruption> {
        self.rows += batch.len;
        let mut passed = Vec::new();
        for (number, row) in (0..).zip(batch.rows()) {
            work::charge(work::ROW * row.len().div_ceil(8) as u64);
            if self.run.passes(Some(condition), &row).await? {
                passed.push(number);
            }
        }
        Ok(passed)
    }

    async fn project(
        &mut self,
        exprs: &[Expr],
        batch: &ColumnBatch,
    ) -> Result<ColumnBatch, Interruption> {
        let free = |expr: &Expr| match expr {
            Expr::Column(at) => Some(batch.columns[*at].clone()),
            Expr::Const(value, _) => Some(Vector::repeated(value.clone(), batch.len).into()),
            _ => None, // computed
        };
        if let Some(columns) = exprs.iter().map(free).collect() {
            return Ok(ColumnBatch { len: batch.len, columns });
        }
        let mut out = Vec::with_capacity(batch.len);
        let mut bytes = 0;
        for row in batch.rows() {
            if BATCH_BYTES_MAX < bytes {
                return Err(Interruption::TooLarge);
            }
            work::charge(work::ROW * row.len().div_ceil(8) as u64);
            let values = self.run.values(exprs, &row).await?;
            bytes += row_bytes(&values);
            out.push(values);
        }
        Ok(ColumnBatch::of_rows(out))
    }
}
