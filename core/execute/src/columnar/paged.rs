//! Rows that are appended and then read by their numbers. Those beyond the budget are in a temporary file.
//!
//! The last page consists of rows, so that a few rows need no conversion. Full pages are column batches. The pages that
//! were read last are also kept as rows. So reading is fast for readers that move in small steps.

use std::collections::VecDeque;

use super::spill::{KeptBatch, MemoryShare, SpoolWriter, piece_bytes};
use crate::run::{BATCH_ROWS, PlanState, row_bytes};
use shardforge_base::error::SqlError;
use shardforge_value::columnar::batch::ColumnBatch;
use shardforge_value::datum::Row;

/// Full pages that are kept as rows.
const LOADED_PAGES_MAX: usize = 32;

/// See the module.
#[derive(Default)]
pub(in super::super) struct PagedRows {
    /// The full pages, each after the number of its first row.
    pages: Vec<(usize, KeptBatch)>,
    /// The same as rows. The most recently used page is the first.
    loaded: VecDeque<(usize, Vec<Row>)>,
    last: Vec<Row>,
    last_start: usize,
    last_bytes: usize,
    writer: SpoolWriter,
    memory: MemoryShare,
}

impl PagedRows {
    /// Returns the number of rows.
    pub(in super::super) fn len(&self) -> usize {
        self.last_start + self.last.len()
    }

    /// Appends a row. All rows must have the same width.
    pub(in super::super) async fn push(
        &mut self,
        row: Row,
        run: &PlanState,
    ) -> Result<(), SqlError> {
        self.last_bytes += row_bytes(&row);
        self.last.push(row);
        if BATCH_ROWS <= self.last.len() || piece_bytes(run) <= self.last_bytes {
            Box::pin(self.close_page(run)).await?;
        }
        Ok(())
    }

    async fn close_page(&mut self, run: &PlanState) -> Result<(), SqlError> {
        let start = self.last_start;
        (self.last_start, self.last_bytes) = (self.len(), 0);
        let batch = ColumnBatch::of_rows(self.last.drain(..));
        run.context.tick(batch.len).await;
        let page = if self.memory.try_grow(batch.size_bytes(), run)? {
            KeptBatch::InMemory(batch)
        } else {
            self.writer.write_piece(batch, run).await?
        };
        self.pages.push((start, page));
        Ok(())
    }

    /// Returns a row. The first has the number 0.
    ///
    /// # Panics
    ///
    /// If the row does not exist.
    pub(in super::super) async fn get(
        &mut self,
        at: usize,
        run: &PlanState,
    ) -> Result<&Row, SqlError> {
        if self.last_start <= at {
            return Ok(&self.last[at - self.last_start]);
        }
        let has_row =
            |(start, rows): &(usize, Vec<Row>)| (*start..start + rows.len()).contains(&at);
        match self.loaded.iter().position(has_row) {
            Some(place) => (0..place).rev().for_each(|at| self.loaded.swap(at, at + 1)),
            None => Box::pin(self.load(at, run)).await?,
        }
        let (start, rows) = &self.loaded[0];
        Ok(&rows[at - start])
    }

    async fn load(&mut self, at: usize, run: &PlanState) -> Result<(), SqlError> {
        let number = self.pages.partition_point(|(start, _)| *start <= at) - 1;
        let (mut start, page) = self.pages[number].clone();
        let is_next = |(start, rows): &(usize, Vec<Row>)| start + rows.len() == at;
        // A reader that jumps needs one row. Only reading a file costs more than converting the others.
        let is_single = matches!(page, KeptBatch::InMemory(_)) && !self.loaded.iter().any(is_next);
        let mut batch = page.load().await?;
        if is_single {
            (batch, start) = (batch.slice(at - start, 1), at);
        }
        run.context.tick(batch.len * batch.columns.len().div_ceil(4)).await;
        self.loaded.truncate(LOADED_PAGES_MAX - 1);
        self.loaded.push_front((start, batch.rows().collect()));
        Ok(())
    }

    /// Moves `position` forward to the first row that fails a test, or to the end. Returns the new position.
    pub(in super::super) async fn skip_while(
        &mut self,
        position: &mut usize,
        test: impl Fn(&Row) -> bool,
        run: &PlanState,
    ) -> Result<usize, SqlError> {
        while *position < self.len() && test(self.get(*position, run).await?) {
            *position += 1;
            run.context.tick(1).await;
        }
        Ok(*position)
    }
}
