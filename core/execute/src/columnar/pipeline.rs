//! A pipeline: a source of batches, and the stages that jobs apply to them.

use std::collections::VecDeque;
use std::sync::Arc;

use super::job::{InlineJob, JobSize, is_free};
use super::portable::{is_portable, specialize};
use super::spill::MemoryShare;
use crate::operator::{BoxOperator, Operator};
use crate::project::projection;
use crate::run::{BATCH_BYTES_MAX, BATCH_ROWS, Pending, PlanState, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_base::{budget, stack};
use shardforge_sql::context::wire::moment_micros;
use shardforge_value::columnar::batch::ColumnBatch;
use shardforge_value::columnar::fragment::{Fragment, Morsel, Stage};
use shardforge_value::datum::Row;
use shardforge_value::expr::Expr;
use shardforge_value::types::datetime::Zone;

/// Batches in one job.
const MORSEL_BATCHES_MAX: usize = 32;
/// Running jobs of one pipeline.
const JOBS_MAX: usize = 32;
/// Values that are converted to rows in one slice of the node's thread.
const CONVERTED_VALUES: usize = 8_192;

/// Produces batches.
pub(in super::super) trait BatchSource {
    /// Returns the next batches, possibly none, or `None` at the end.
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>>;

    /// Offers the stages of its pipeline to a source that has not begun. It may remove the first ones, and then returns a
    /// source of their output.
    fn absorb<'a>(
        &'a self,
        _stages: &'a mut Vec<Stage>,
        _run: &'a PlanState,
    ) -> Option<Pending<'a, Option<Box<dyn BatchSource>>>> {
        None
    }
}

impl BatchSource for BoxOperator {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            let Some(rows) = self.pull(run).await? else { return Ok(None) };
            let mut rows = rows.into_iter();
            let mut batches = Vec::new();
            while 0 < rows.len() {
                run.context.tick(rows.len().min(BATCH_ROWS)).await;
                batches.push(ColumnBatch::of_rows(rows.by_ref().take(BATCH_ROWS)));
            }
            Ok(Some(batches))
        })
    }
}

/// One pipeline after the other.
impl BatchSource for VecDeque<Pipeline> {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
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
type Continuation = Box<dyn for<'a> FnOnce(Pipeline, &'a PlanState) -> Pending<'a, Pipeline>>;

type MorselJob = Pending<'static, (Vec<ColumnBatch>, Morsel)>;

/// The threads that run the stages of a pipeline.
#[derive(Clone, Copy, Default, Eq, PartialEq)]
pub(super) enum StageThreads {
    /// The node's thread until the input turns out to be large, and for tiny batches after that.
    #[default]
    BySize,
    Workers,
    Node,
}

/// Nothing runs before the first batch is requested. The default has no rows.
#[derive(Default)]
pub(crate) struct Pipeline {
    source: Option<Box<dyn BatchSource>>,
    continuations: VecDeque<Continuation>,
    stages: Vec<Stage>,
    has_started: bool,
    threads: StageThreads,
    /// The input of all inline jobs, and the last of them if it has further output.
    inline: (JobSize, Option<Morsel>),
    /// The stages as workers run them. It is `None` before their first job.
    fragment: Option<Arc<Fragment>>,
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
    pub(in super::super) fn new(source: impl BatchSource + 'static) -> Self {
        Self { source: Some(Box::new(source)), ..Self::default() }
    }

    pub(super) fn on(self, threads: StageThreads) -> Self {
        Self { threads, ..self }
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
        step: impl AsyncFnOnce(Self, &PlanState) -> Result<Self, SqlError> + 'static,
    ) -> Self {
        self.continuations.push_back(Box::new(move |input, run| Box::pin(step(input, run))));
        self
    }

    /// Adds a stage. Its expressions must be portable, unless only the node's thread runs it.
    pub(in super::super) fn stage(mut self, stage: Stage) -> Self {
        if !self.continuations.is_empty() {
            return self.then(async move |pipeline: Self, _: &PlanState| Ok(pipeline.stage(stage)));
        }
        self.stages.push(stage);
        self
    }

    /// Computes new columns. The expressions must be portable.
    pub(super) fn project(self, exprs: Vec<Expr>) -> Self {
        self.stage(Stage::Project(exprs))
    }

    /// Returns the values of any expressions for the rows of an operator.
    pub(super) fn computed(input: BoxOperator, exprs: Vec<Expr>) -> Self {
        if exprs.iter().all(is_portable) {
            Self::of(input).project(exprs)
        } else {
            Self::of(projection(input, exprs))
        }
    }

    /// Appends keys to rows of `width` columns.
    pub(super) fn with_keys(input: BoxOperator, width: usize, keys: Vec<Expr>) -> Self {
        if keys.is_empty() {
            return Self::of(input);
        }
        Self::computed(input, (0..width).map(Expr::Column).chain(keys).collect())
    }

    async fn start(&mut self, run: &PlanState) -> Result<(), SqlError> {
        while let Some(step) = self.continuations.pop_front() {
            let mut later = std::mem::take(&mut self.continuations);
            *self = step(std::mem::take(self), run).await?;
            self.continuations.append(&mut later);
        }
        let replacement =
            match self.source.as_ref().and_then(|source| source.absorb(&mut self.stages, run)) {
                Some(pending) => pending.await?,
                None => None,
            };
        self.source = replacement.or(self.source.take());
        let is_trivial =
            |stage: &Stage| matches!(stage, Stage::Project(exprs) if exprs.iter().all(is_free));
        if self.threads == StageThreads::BySize && self.stages.iter().all(is_trivial) {
            self.threads = StageThreads::Node;
        }
        self.has_started = true;
        Ok(())
    }

    /// Returns the next batches, or `None` at the end. No batch is empty.
    pub(in super::super) async fn batches(
        &mut self,
        run: &PlanState,
    ) -> Result<Option<Vec<ColumnBatch>>, SqlError> {
        stack::check()?;
        if !self.has_started {
            self.start(run).await?;
        }
        loop {
            run.context.tick(16).await;
            let next = match &mut self.source {
                _ if !self.stages.is_empty() => self.next_output(run).await?,
                Some(source) => source.next(run).await?,
                None => None,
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

    /// Like [`Self::batches`], but reads on while the result is tiny. For operators that need all their input.
    pub(super) async fn gathered(
        &mut self,
        run: &PlanState,
    ) -> Result<Option<Vec<ColumnBatch>>, SqlError> {
        let Some(mut all) = self.batches(run).await? else { return Ok(None) };
        let mut size = JobSize::of(&all);
        while all.len() < MORSEL_BATCHES_MAX
            && size.is_tiny(run)
            && let Some(batches) = self.batches(run).await?
        {
            size = batches.iter().fold(size, JobSize::with);
            all.extend(batches);
        }
        Ok(Some(all))
    }

    /// Whether the last call of [`Self::gathered`] has reached the end.
    pub(super) fn has_ended(&self) -> bool {
        !self.has_started && self.source.is_none()
    }

    /// Whether the next waiting batch is processed on the node's thread.
    fn is_next_inline(&self, run: &PlanState) -> bool {
        self.waiting.front().is_some_and(|next| match self.threads {
            StageThreads::BySize => {
                self.fragment.is_none() && self.inline.0.with(next).is_small(run)
                    || JobSize::default().with(next).is_tiny(run)
            }
            StageThreads::Workers => false,
            StageThreads::Node => true,
        })
    }

    /// Runs a job on the node's thread. No other job may be running. A worker continues it if a join multiplies its rows.
    async fn run_inline(
        &mut self,
        mut morsel: Morsel,
        run: &PlanState,
    ) -> Result<Vec<ColumnBatch>, SqlError> {
        let takes_all = self.threads == StageThreads::Node;
        let batches = morsel.run(&self.stages, &mut InlineJob { run, takes_all, rows: 0 }).await?;
        self.inline.1 = (!morsel.is_done()).then_some(morsel);
        Ok(batches)
    }

    /// Starts a job on a worker.
    async fn start_job(&mut self, mut morsel: Morsel, run: &PlanState) -> MorselJob {
        let fragment = Arc::clone(match &self.fragment {
            Some(fragment) => fragment,
            None => self
                .fragment
                .insert(Box::pin(worker_fragment(self.stages.clone(), run)).await.into()),
        });
        run.context.services.compute(move || Ok((morsel.run_on_worker(&fragment)?, morsel)))
    }

    async fn next_output(&mut self, run: &PlanState) -> Result<Option<Vec<ColumnBatch>>, SqlError> {
        if let Some(morsel) = self.inline.1.take() {
            if self.threads == StageThreads::Node {
                return self.run_inline(morsel, run).await.map(Some);
            }
            let job = self.start_job(morsel, run).await;
            self.running.push_back(job);
        }
        while self.running.len() <= self.more_jobs {
            if self.is_next_inline(run) {
                if !self.running.is_empty() {
                    break; // their output comes first
                }
                let count = if self.threads == StageThreads::Node { self.waiting.len() } else { 1 };
                let batches: Vec<_> = self.waiting.drain(..count).collect();
                self.inline.0 = batches.iter().fold(self.inline.0, JobSize::with);
                return self.run_inline(Morsel::new(batches), run).await.map(Some);
            }
            if !self.waiting.is_empty() {
                let count = self.waiting.len().min(1 + self.more_batches);
                let morsel = Morsel::new(self.waiting.drain(..count).collect());
                let job = self.start_job(morsel, run).await;
                self.running.push_back(job);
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
            let job = self.start_job(morsel, run).await;
            self.running.push_front(job);
        }
        Ok(Some(batches))
    }
}

impl Operator for Pipeline {
    fn next<'a>(&'a mut self, run: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            if self.output.0.is_empty() {
                self.output = (self.batches(run).await?.unwrap_or_default().into(), 0);
            }
            let (batches, next) = &mut self.output;
            let Some(first) = batches.front() else { return Ok(None) };
            let count = (CONVERTED_VALUES / first.columns.len().max(1)).clamp(1, BATCH_ROWS);
            run.context.tick(count.min(first.len) * first.columns.len().div_ceil(4)).await;
            let part = first.slice(*next, count);
            let mut bytes = 0;
            let mut rows = Vec::with_capacity(part.len);
            for row in part.rows() {
                bytes += row_bytes(&row);
                rows.push(row);
                if BATCH_BYTES_MAX <= bytes {
                    break;
                }
            }
            // Later operators copy each value of a row, also if several columns share it.
            budget::check_memory(bytes)?;
            *next += rows.len();
            if *next == first.len {
                *next = 0;
                batches.pop_front();
            }
            Ok(Some(rows))
        })
    }

    fn as_pipeline(&mut self) -> Option<&mut Pipeline> {
        (!self.has_started).then_some(self)
    }
}

/// Returns stages in the form that needs no session.
pub(super) async fn worker_fragment(mut stages: Vec<Stage>, run: &PlanState) -> Fragment {
    for stage in &mut stages {
        let exprs = match stage {
            Stage::Filter(condition) => std::slice::from_mut(condition),
            Stage::Project(exprs) => exprs.as_mut_slice(),
            Stage::Probe(_, residual) => residual.as_mut_slice(),
            Stage::Top(..) | Stage::Group(..) | Stage::Count(_) => &mut [],
        };
        for expr in exprs {
            specialize(expr, run).await;
        }
    }
    let context = &run.context;
    Fragment {
        stages,
        zone: Zone::clone(&context.facts.zone),
        style: context.facts.style,
        transaction_time: moment_micros(context.open.began),
    }
}
