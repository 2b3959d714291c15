//! A pipeline: a source of batches, and the stages that workers apply to them.

use std::collections::VecDeque;
use std::sync::Arc;

use super::portable::specialize;
use super::spill::MemoryShare;
use crate::context::wire::moment_micros;
use crate::execute::operator::{BoxOperator, Operator};
use crate::execute::project::projection;
use crate::execute::run::{BATCH_ROWS, Pending, Run};
use shardforge_base::error::SqlError;
use shardforge_base::stack;
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;
use shardforge_value::types::datetime::Zone;
use shardforge_value::vector::batch::ColumnBatch;
use shardforge_value::vector::fragment::{Fragment, Morsel, Stage};

/// Batches in one job.
const MORSEL_BATCHES_MAX: usize = 32;
/// Running jobs of one pipeline.
const JOBS_MAX: usize = 32;
/// Values that are converted to rows in one slice of the node's thread.
const CONVERTED_VALUES: usize = 8_192;

/// Produces batches.
pub(super) trait BatchSource {
    /// Returns the next batches, possibly none, or `None` at the end.
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<ColumnBatch>>>;
}

impl BatchSource for BoxOperator {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            let Some(rows) = Operator::next(&mut **self, run).await? else { return Ok(None) };
            let mut batches = Vec::new();
            for rows in rows.chunks(BATCH_ROWS) {
                run.context.tick(rows.len()).await;
                batches.push(ColumnBatch::of_rows(rows));
            }
            Ok(Some(batches))
        })
    }
}

/// One pipeline after the other.
impl BatchSource for VecDeque<Pipeline> {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            while let Some(first) = self.front_mut() {
                if let Some(batches) = first.batches(run).await? {
                    return Ok(Some(batches));
                }
                self.pop_front();
            }
            Ok(None)
        })
    }
}

/// Continues a pipeline when its first rows are needed.
type Continuation = Box<dyn for<'a> FnOnce(Pipeline, &'a Run) -> Pending<'a, Pipeline>>;

type MorselJob = Pending<'static, (Vec<ColumnBatch>, Morsel)>;

/// Nothing runs before the first batch is requested. The default has no rows.
#[derive(Default)]
pub(crate) struct Pipeline {
    source: Option<Box<dyn BatchSource>>,
    continuations: VecDeque<Continuation>,
    /// The stages, before and after the start.
    pub(super) fragment: Fragment,
    started: Option<Arc<Fragment>>,
    /// What the stages and the source keep in memory.
    pub(super) memory: Vec<MemoryShare>,
    waiting: VecDeque<ColumnBatch>,
    running: VecDeque<MorselJob>,
    /// Further jobs at a time, and further batches in a job. Both grow, so that the first rows come early.
    more_jobs: usize,
    more_batches: usize,
    /// Batches to be returned as rows, and the next row of the first one.
    output: (VecDeque<ColumnBatch>, usize),
}

/// Returns expressions that read a range of columns.
pub(in super::super) fn column_exprs(columns: std::ops::Range<usize>) -> Vec<Expr> {
    columns.map(Expr::Column).collect()
}

impl Pipeline {
    pub(super) fn new(source: impl BatchSource + 'static) -> Self {
        Self { source: Some(Box::new(source)), ..Self::default() }
    }

    /// Reads the rest of an operator's rows.
    pub(in super::super) fn of(mut operator: BoxOperator) -> Self {
        operator.as_pipeline().map(std::mem::take).unwrap_or_else(|| Self::new(operator))
    }

    pub(in super::super) fn concatenated(parts: impl IntoIterator<Item = Self>) -> Self {
        Self::new(parts.into_iter().collect::<VecDeque<_>>())
    }

    /// Adds a step that runs at the start, after those that were added before it.
    pub(in super::super) fn then(
        mut self,
        step: impl AsyncFnOnce(Self, &Run) -> Result<Self, SqlError> + 'static,
    ) -> Self {
        self.continuations.push_back(Box::new(move |input, run| Box::pin(step(input, run))));
        self
    }

    /// Adds a stage. Its expressions must be portable.
    pub(in super::super) fn stage(self, mut stage: Stage) -> Self {
        self.then(async move |mut own: Self, run: &Run| {
            let exprs = match &mut stage {
                Stage::Filter(condition) => std::slice::from_mut(condition),
                Stage::Project(exprs) => exprs.as_mut_slice(),
                _ => &mut [],
            };
            for expr in exprs {
                specialize(expr, &mut own.fragment, run).await;
            }
            own.fragment.stages.push(stage);
            Ok(own)
        })
    }

    pub(in super::super) fn project(self, exprs: Vec<Expr>) -> Self {
        Self::of(projection(Box::new(self), exprs))
    }

    /// Appends keys to rows of `width` columns.
    pub(super) fn with_keys(self, width: usize, keys: impl IntoIterator<Item = Expr>) -> Self {
        self.project(column_exprs(0..width).into_iter().chain(keys).collect())
    }

    async fn start(&mut self, run: &Run) -> Result<(), SqlError> {
        while let Some(step) = self.continuations.pop_front() {
            let mut later = std::mem::take(&mut self.continuations);
            *self = step(std::mem::take(self), run).await?;
            self.continuations.append(&mut later);
        }
        let context = &run.context;
        self.started = Some(Arc::new(Fragment {
            zone: Zone::clone(&context.facts.zone),
            style: context.facts.style,
            transaction_time: moment_micros(context.open.began),
            ..std::mem::take(&mut self.fragment)
        }));
        Ok(())
    }

    /// Returns the next batches, or `None` at the end. No batch is empty.
    pub(super) async fn batches(
        &mut self,
        run: &Run,
    ) -> Result<Option<Vec<ColumnBatch>>, SqlError> {
        stack::check()?;
        if self.started.is_none() {
            self.start(run).await?;
        }
        loop {
            run.context.tick(16).await;
            let next = match (
                self.started.clone().filter(|fragment| !fragment.stages.is_empty()),
                &mut self.source,
            ) {
                (Some(fragment), _) => self.next_output(&fragment, run).await?,
                (None, Some(source)) => source.next(run).await?,
                (None, None) => None,
            };
            let Some(mut batches) = next else {
                *self = Self::default();
                return Ok(None);
            };
            batches.retain(|batch| 0 < batch.len);
            if !batches.is_empty() {
                return Ok(Some(batches));
            }
        }
    }

    async fn next_output(
        &mut self,
        fragment: &Arc<Fragment>,
        run: &Run,
    ) -> Result<Option<Vec<ColumnBatch>>, SqlError> {
        let job = |mut morsel: Morsel| {
            let fragment = Arc::clone(fragment);
            run.context.services.compute(move || Ok((morsel.run(&fragment)?, morsel)))
        };
        while self.running.len() <= self.more_jobs {
            if !self.waiting.is_empty() {
                self.running.push_back(job(Morsel::new(
                    self.waiting.drain(..self.waiting.len().min(1 + self.more_batches)).collect(),
                )));
                continue;
            }
            let Some(source) = &mut self.source else { break };
            match source.next(run).await {
                Ok(Some(batches)) => {
                    self.waiting.extend(batches.into_iter().filter(|batch| 0 < batch.len))
                }
                Ok(None) => self.source = None,
                // The error counts only if the reader gets that far.
                Err(error) => {
                    self.source = None;
                    self.running.push_back(Box::pin(async { Err(error) }));
                }
            }
        }
        let Some(first) = self.running.pop_front() else { return Ok(None) };
        let (batches, morsel) = first.await?;
        self.more_jobs =
            (2 * self.more_jobs + 1).min(2 * run.context.services.analytic().workers).min(JOBS_MAX);
        // Only the first job is continued. So jobs must be small enough to end in one run, or they do not run in parallel.
        if morsel.is_done() {
            self.more_batches = (self.more_batches + 1).min(MORSEL_BATCHES_MAX - 1);
        } else {
            self.more_batches /= 2;
            self.running.push_front(job(morsel));
        }
        Ok(Some(batches))
    }
}

impl Operator for Pipeline {
    fn next<'a>(&'a mut self, run: &'a Run) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.output.0.is_empty() {
                self.output = (self.batches(run).await?.unwrap_or_default().into(), 0);
            }
            let (batches, next) = &mut self.output;
            let Some(first) = batches.front() else { return Ok(None) };
            let count = (CONVERTED_VALUES / first.columns.len().max(1)).clamp(1, BATCH_ROWS);
            run.context.tick(count.min(first.len) * first.columns.len().div_ceil(4)).await;
            let rows = first.slice(*next, count).to_rows();
            *next += rows.len();
            if *next == first.len {
                *next = 0;
                batches.pop_front();
            }
            Ok(Some(rows))
        })
    }

    fn as_pipeline(&mut self) -> Option<&mut Pipeline> {
        self.started.is_none().then_some(self)
    }
}
