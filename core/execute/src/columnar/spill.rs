//! Memory budgets and temporary files.
//!
//! An operator spills when its query or the node is over budget. It may always keep a small share, so no query waits for
//! memory. It may wait for disk space (`statement::file_space`).

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use super::pipeline::{BatchSource, Pipeline};
use crate::operator::{BoxOperator, Operator};
use crate::run::{Pending, PlanState, bytes_of};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_kv::storage::compute::WorkerRequest;
use shardforge_kv::storage::port::StorageError;
use shardforge_sql::context::execution::ExecContext;
use shardforge_value::columnar::batch::{BatchBuilder, ColumnBatch, VECTOR_ROWS};
use shardforge_value::columnar::column::Vector;
use shardforge_value::columnar::keys::{PARTITIONS, partition_batch};
use shardforge_value::datum::Row;
use shardforge_value::types::DataType;

/// The share of its query's budget that an operator may always use.
const GUARANTEED_SHARE: usize = 32;
/// The largest usual size of a piece of a temporary file, in bytes.
const PIECE_BYTES: usize = 128 << 10;

/// Time between two checks whether a statement may write to its temporary files.
const SPACE_PAUSE: Duration = Duration::from_millis(20);

fn budget(context: &ExecContext) -> usize {
    let settings = context.services.analytic();
    context.facts.work_bytes.unwrap_or(settings.query_bytes).min(settings.total_bytes)
}

pub(super) fn piece_bytes(run: &PlanState) -> usize {
    PIECE_BYTES.min(budget(&run.context) / 4)
}

/// Returns the size of the rows that an operator processes at a time, if it cannot divide them by their keys.
pub(super) fn chunk_bytes(run: &PlanState) -> usize {
    budget(&run.context) / 4
}

/// Memory of an operator. Dropping it returns the memory to the budgets.
#[derive(Default)]
pub(super) struct MemoryShare {
    context: Option<Rc<ExecContext>>,
    bytes: usize,
}

impl MemoryShare {
    fn set(&mut self, bytes: usize) {
        if let Some(context) = &self.context {
            context.reserved_bytes.update(|total| total - self.bytes + bytes);
            context.services.common.reserved_bytes.exchange(self.bytes, bytes);
            context.nesting.held.note_state(self.bytes, bytes);
        }
        self.bytes = bytes;
    }

    /// Sets the size, and returns whether the operator should spill. Fails with 53200 far above the budget.
    pub(super) fn resize(&mut self, bytes: usize, run: &PlanState) -> Result<bool, SqlError> {
        let context = &run.context;
        let budget = budget(&run.context);
        self.context.get_or_insert_with(|| Rc::clone(context));
        self.set(bytes);
        if budget + limit::QUERY_MEMORY_MAX < context.reserved_bytes.get() {
            let message = "out of memory";
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message).detail("The rows of one key or the values of the aggregates do not fit into the memory of a query."));
        }
        Ok(budget / GUARANTEED_SHARE < bytes
            && (budget < context.reserved_bytes.get()
                || context.services.analytic().total_bytes
                    < context.services.common.reserved_bytes.get() as usize))
    }

    /// Adds bytes, unless the operator should spill them instead. Returns whether they were added.
    pub(super) fn try_grow(&mut self, bytes: usize, run: &PlanState) -> Result<bool, SqlError> {
        let held = self.bytes;
        let is_over = self.resize(held + bytes, run)?;
        if is_over {
            self.set(held);
        }
        Ok(!is_over)
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

fn file_error(error: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, format!("could not use a temporary file: {error}"))
}

/// A temporary file. It is removed with its last piece.
pub(super) struct TemporaryFile {
    context: Rc<ExecContext>,
    number: u64,
    pieces: Cell<usize>,
    bytes: Cell<usize>,
}

impl TemporaryFile {
    fn new(run: &PlanState) -> Rc<Self> {
        let number = run.context.services.common.temporary.last_file.add(1) + 1;
        run.context.first_file.update(|first| first.min(number));
        Rc::new(Self {
            context: Rc::clone(&run.context),
            number,
            pieces: Cell::new(0),
            bytes: Cell::new(0),
        })
    }

    async fn append(self: &Rc<Self>, batch: ColumnBatch) -> Result<KeptBatch, SqlError> {
        let ExecContext { services, temporary_bytes, removed_bytes, .. } = &*self.context;
        let mut types = Vec::new();
        let statement = self.context.first_file.get();

        // Wait until the temporary files of the node may grow.
        while !services.common.temporary.may_grow(
            statement,
            services.clock.now().mono,
            &services.analytic(),
        ) {
            services.clock.sleep(SPACE_PAUSE).await;
        }
        let (bytes, types) = services
            .compute(move || Ok((batch.encode(&mut types).map_err(file_error)?, types)))
            .await?;

        // Count the bytes for the node, the statement and this file, and check the limit of the statement.
        services.common.temporary.bytes.exchange(0, bytes.len());
        [temporary_bytes, &self.bytes]
            .iter()
            .for_each(|total| total.set(total.get() + bytes.len()));
        if services.analytic().disk_bytes < temporary_bytes.get() - removed_bytes.get() {
            let message = "temporary file size exceeds sql.query_disk_size";
            return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message));
        }

        // Write nothing while the node lacks disk space.
        let has_space = services.source.lack_of_space.borrow().is_none();
        let written = if has_space {
            services
                .config
                .node_services
                .work(WorkerRequest::Append(self.number, bytes.into()))
                .await
        } else {
            Err(StorageError::DiskFull)
        };
        written.map_err(|error| match error {
            StorageError::DiskFull => SqlError::new(
                sqlstate::DISK_FULL,
                "could not write a temporary file: the disk is full",
            ),
            other => file_error(other),
        })?;
        Ok(KeptBatch::Stored(Rc::clone(self), self.pieces.replace(self.pieces.get() + 1), types))
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        let ExecContext { services, temporary_bytes, removed_bytes, first_file, .. } =
            &*self.context;
        removed_bytes.update(|total| total + self.bytes.get());
        services.common.temporary.bytes.exchange(self.bytes.get(), 0);
        if removed_bytes == temporary_bytes {
            services.common.temporary.note_end(first_file.get());
        }
        drop(services.config.node_services.work(WorkerRequest::Remove(self.number)));
    }
}

/// A batch that is read later.
#[derive(Clone)]
pub(super) enum KeptBatch {
    InMemory(ColumnBatch),
    Stored(Rc<TemporaryFile>, usize, Vec<DataType>),
}

impl KeptBatch {
    pub(super) async fn load(self) -> Result<ColumnBatch, SqlError> {
        let (file, piece, types) = match self {
            Self::InMemory(batch) => return Ok(batch),
            Self::Stored(file, piece, types) => (file, piece, types),
        };
        let services = &file.context.services;
        services
            .common
            .temporary
            .note_use(file.context.first_file.get(), services.clock.now().mono);
        let bytes = services
            .config
            .node_services
            .work(WorkerRequest::Read(file.number, piece))
            .await
            .map_err(file_error)?;
        services.compute(move || ColumnBatch::decode(&bytes, &types).map_err(file_error)).await
    }
}

/// Batches in order.
pub(super) type Spool = VecDeque<KeptBatch>;

impl BatchSource for Spool {
    fn next<'a>(&'a mut self, _: &'a PlanState) -> Pending<'a, Option<Vec<ColumnBatch>>> {
        Box::pin(async move {
            let Some(first) = self.pop_front() else { return Ok(None) };
            Ok(Some(vec![first.load().await?]))
        })
    }
}

/// Writes the spools of one operator to one file.
#[derive(Default)]
pub(super) struct SpoolWriter(Option<Rc<TemporaryFile>>);

impl SpoolWriter {
    /// Appends a batch to a spool. Returns the number of bytes that it takes in the file.
    pub(super) async fn write(
        &mut self,
        batch: &ColumnBatch,
        spool: &mut Spool,
        run: &PlanState,
    ) -> Result<usize, SqlError> {
        let size = |writer: &Self| writer.0.as_ref().map_or(0, |file| file.bytes.get());
        let before = size(self);
        for piece in batch
            .pieces(VECTOR_ROWS.min(batch.len * piece_bytes(run) * 2 / batch.size_bytes().max(1)))
        {
            spool.push_back(self.write_piece(piece, run).await?);
        }
        Ok(size(self) - before)
    }

    /// Writes a batch without dividing it.
    pub(super) async fn write_piece(
        &mut self,
        batch: ColumnBatch,
        run: &PlanState,
    ) -> Result<KeptBatch, SqlError> {
        self.0.get_or_insert_with(|| TemporaryFile::new(run)).append(batch).await
    }
}

/// Divides rows by the hash of their last columns, and writes the parts to a file.
#[derive(Default)]
pub(super) struct Partitioner {
    keys: usize,
    level: u32,
    buffers: Vec<BatchBuilder>,
    parts: [Spool; PARTITIONS],
    writer: SpoolWriter,
    /// If it is set, each row gets its number as a new first column.
    next_number: Option<i64>,
}

impl Partitioner {
    pub(super) fn new(keys: usize, level: u32, numbers_rows: bool) -> Self {
        Self { keys, level: level % 8, next_number: numbers_rows.then_some(0), ..Self::default() }
    }

    pub(super) async fn add(
        &mut self,
        mut batches: Vec<ColumnBatch>,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        batches.retain(|batch| 0 < batch.len);
        if batches.is_empty() {
            return Ok(());
        }
        let keys = self.keys;
        let level = self.level;
        let mut number = self.next_number;
        let mut buffers = std::mem::take(&mut self.buffers);
        buffers.resize_with(PARTITIONS, BatchBuilder::default);
        (self.buffers, self.next_number) = run
            .context
            .services
            .compute(move || {
                for mut batch in batches {
                    if let Some(next) = &mut number {
                        batch.columns.insert(
                            0,
                            Vector::of_integers((*next..).take(batch.len).collect()).into(),
                        );
                        *next += batch.len as i64;
                    }
                    buffers
                        .iter_mut()
                        .zip(partition_batch(&batch, keys, level))
                        .for_each(|(buffer, part)| buffer.append(&part));
                }
                Ok((buffers, number))
            })
            .await?;
        self.flush(piece_bytes(run), run).await
    }

    async fn flush(&mut self, bytes_min: usize, run: &PlanState) -> Result<(), SqlError> {
        for (buffer, part) in self.buffers.iter_mut().zip(&mut self.parts) {
            if bytes_min <= buffer.size_bytes() {
                self.writer.write(&std::mem::take(buffer).finish(), part, run).await?;
            }
        }
        Ok(())
    }

    /// Adds the rest of an input, and returns the parts.
    pub(super) async fn finish(
        mut self,
        mut rest: Pipeline,
        run: &PlanState,
    ) -> Result<[Spool; PARTITIONS], SqlError> {
        while let Some(batches) = rest.batches(run).await? {
            self.add(batches, run).await?;
        }
        self.flush(0, run).await?;
        Ok(self.parts)
    }
}

/// Rows that are read later, possibly several times. Those beyond the budget are in a file.
#[derive(Default)]
pub(in super::super) struct RowStore {
    first: Vec<Vec<Row>>,
    rest: Spool,
    writer: SpoolWriter,
    memory: MemoryShare,
    /// The next batch that it returns as an operator.
    next: usize,
}

impl RowStore {
    pub(in super::super) async fn push(
        &mut self,
        rows: Vec<Row>,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        run.context.tick(rows.len()).await;
        if rows.is_empty() {
            return Ok(());
        }
        if self.rest.is_empty() && self.memory.try_grow(bytes_of(&rows), run)? {
            self.first.push(rows);
            return Ok(());
        }
        Box::pin(self.writer.write(&ColumnBatch::of_rows(rows), &mut self.rest, run))
            .await
            .map(drop)
    }

    /// Returns a batch by its number, if it exists.
    pub(in super::super) fn batch(&self, at: usize) -> Option<Pending<'static, Vec<Row>>> {
        if let Some(rows) = self.first.get(at) {
            return Some(Box::pin(std::future::ready(Ok(rows.clone()))));
        }
        let kept = self.rest.get(at - self.first.len())?.clone();
        Some(Box::pin(async move { Ok(kept.load().await?.rows().collect()) }))
    }
}

impl Operator for RowStore {
    fn next<'a>(&'a mut self, _: &'a PlanState) -> Pending<'a, Option<Vec<Row>>> {
        Box::pin(async move {
            self.next += 1;
            if let Some(rows) = self.first.get_mut(self.next - 1) {
                self.memory.set(self.memory.bytes - bytes_of(rows));
                return Ok(Some(std::mem::take(rows)));
            }
            match self.batch(self.next - 1) {
                Some(rows) => rows.await.map(Some),
                None => Ok(None),
            }
        })
    }

    fn is_buffered(&self) -> bool {
        true
    }
}

/// Runs an operator to its end, and returns one that has its rows.
pub(in super::super) async fn buffered(
    mut input: BoxOperator,
    run: &PlanState,
) -> Result<BoxOperator, SqlError> {
    if input.is_buffered() {
        return Ok(input);
    }
    let mut store = RowStore::default();
    while let Some(rows) = Operator::next(&mut *input, run).await? {
        store.push(rows, run).await?;
    }
    Ok(Box::new(store))
}
