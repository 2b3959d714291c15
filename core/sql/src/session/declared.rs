//! Position and rows of an SQL cursor.
//!
//! A cursor keeps the rows that it has passed, so that it can return to them. Without SCROLL it keeps only a limited
//! part of a result, and then becomes a cursor that moves forward only.
//!
//! # Source
//!
//! PostgreSQL 15, `pquery.c`: `DoPortalRunFetch`.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::context::execution::ExecContext;
use crate::context::objects::{CursorLine, KeptMemory};
use crate::execute::cursor::{Cursor, Fetched};
use crate::execute::run::row_bytes;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::Scroll;
use shardforge_value::datum::Row;

/// Memory of the passed rows that a cursor without SCROLL keeps, in bytes.
const HISTORY_BYTES_MAX: usize = 1 << 20;
/// Number of rows that a cursor reads at once if it skips them.
const BATCH_ROWS: u64 = 1_024;

/// An SQL cursor.
pub(super) struct Declared {
    /// The running query. `None` after all rows were read.
    source: Option<Box<Cursor>>,
    context: Rc<ExecContext>,
    /// The rows that were read, without the first `dropped` ones.
    rows: VecDeque<Row>,
    dropped: u64,
    /// The number of the current row, starting at 1. 0 is before the first row.
    position: u64,
    scroll: Scroll,
    /// Whether the passed rows are kept.
    keeps_rows: bool,
    /// Whether a read has failed or was cancelled. Rows may be lost then.
    has_failed: bool,
    memory: KeptMemory,
    /// Whether it remains open after its transaction.
    pub(super) hold: bool,
    /// Whether its transaction has ended.
    pub(super) is_held: bool,
    line: Rc<CursorLine>,
}

impl Declared {
    pub(super) fn new(
        source: Cursor,
        scroll: Scroll,
        memory: KeptMemory,
        line: Rc<CursorLine>,
    ) -> Self {
        Self {
            context: Rc::clone(source.context()),
            source: Some(Box::new(source)),
            rows: VecDeque::new(),
            dropped: 0,
            position: 0,
            scroll,
            keeps_rows: scroll != Scroll::No,
            memory,
            hold: line.is_holdable,
            is_held: false,
            has_failed: false,
            line,
        }
    }

    /// Sets the number of rows that the source has returned before. The cursor cannot return to them.
    pub(super) fn after(self, rows: u64) -> Self {
        Self { dropped: rows, position: rows, ..self }
    }

    pub(super) fn context(&self) -> &Rc<ExecContext> {
        &self.context
    }

    /// Returns the estimated memory of the running query.
    pub(super) fn source_bytes(&self) -> usize {
        self.source.as_ref().map_or(0, |source| source.size_bytes())
    }

    /// Number of rows that were read.
    fn read(&self) -> u64 {
        self.dropped + self.rows.len() as u64
    }

    /// Reads rows until the row with this number is there. Returns `false` if the result ends before it.
    async fn read_to(&mut self, number: u64) -> Result<bool, SqlError> {
        while self.read() < number {
            let wanted = (number - self.read()).min(BATCH_ROWS);
            if self.has_failed {
                let message = format!("portal \"{}\" cannot be run", self.line.name);
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
            }
            let Some(source) = &mut self.source else { return Ok(false) };
            self.has_failed = true;
            let fetched = source.next(wanted).await?;
            self.has_failed = false;
            match fetched {
                Fetched::Rows(rows) => {
                    self.memory.add(rows.iter().map(|row| row_bytes(row)).sum())?;
                    self.rows.extend(rows);
                }
                Fetched::Finished(_) => self.source = None,
            }
        }
        Ok(true)
    }

    /// Drops the rows before the current one if the cursor does not have to return to them.
    fn trim(&mut self) {
        if self.scroll == Scroll::Unspecified && HISTORY_BYTES_MAX < self.memory.bytes() {
            self.keeps_rows &= self.is_held;
        }
        while !self.keeps_rows
            && self.dropped + 1 < self.position
            && let Some(row) = self.rows.pop_front()
        {
            self.memory.remove(row_bytes(&row));
            self.dropped += 1;
        }
    }

    /// Moves to the row with this number. Returns whether it exists. Otherwise the cursor is at one of the ends.
    ///
    /// # Errors
    ///
    /// 55000 if the cursor cannot move backwards.
    async fn go_to(&mut self, number: u64) -> Result<bool, SqlError> {
        if number < self.position && !self.keeps_rows {
            return Err(forward_only());
        }
        // Rows that are skipped need not be in memory together.
        while self.read() < number {
            let next = self.read().saturating_add(BATCH_ROWS).min(number);
            let exists = self.read_to(next).await?;
            self.position = if exists { next } else { self.read() + 1 };
            self.trim();
            if !exists {
                return Ok(false);
            }
        }
        self.position = number;
        self.trim();
        Ok(0 < number)
    }

    /// Returns the current row, if the cursor is on one.
    fn current(&self) -> Option<Row> {
        let at = self.position.checked_sub(self.dropped + 1)?;
        self.rows.get(usize::try_from(at).ok()?).cloned()
    }

    /// Makes the current row that of WHERE CURRENT OF.
    pub(super) fn publish_position(&self) {
        self.line.tracking.set_current(self.current().as_ref());
    }

    /// Returns the next rows, at most `count` and not more than a batch. Returns none at the end.
    pub(super) async fn forward(&mut self, count: u64) -> Result<Vec<Row>, SqlError> {
        let count = count.min(BATCH_ROWS);
        self.read_to(self.position + count).await?;
        let mut rows = Vec::new();
        while (rows.len() as u64) < count && self.go_to(self.position + 1).await? {
            rows.extend(self.current());
        }
        Ok(rows)
    }

    /// As [`Self::forward`], in the other direction.
    pub(super) async fn backward(&mut self, count: u64) -> Result<Vec<Row>, SqlError> {
        let mut rows = Vec::new();
        while (rows.len() as u64) < count.min(BATCH_ROWS)
            && 0 < self.position
            && self.go_to(self.position - 1).await?
        {
            rows.extend(self.current());
        }
        Ok(rows)
    }

    /// Moves to the row with this number, counted from the end if it is negative, and returns it.
    pub(super) async fn absolute(&mut self, number: i64) -> Result<Option<Row>, SqlError> {
        let distance = number.unsigned_abs();
        let target = if number < 0 {
            self.go_to(u64::MAX).await?;
            self.position.saturating_sub(distance)
        } else {
            distance
        };
        if 0 < target && target == self.position && self.scroll == Scroll::No {
            return Err(forward_only());
        }
        Ok(if self.go_to(target).await? { self.current() } else { None })
    }

    /// Moves to the row at this distance and returns it.
    pub(super) async fn relative(&mut self, distance: i64) -> Result<Option<Row>, SqlError> {
        match distance {
            0 => Ok(self.current()),
            _ => {
                let target = self.position.saturating_add_signed(distance);
                Ok(if self.go_to(target).await? { self.current() } else { None })
            }
        }
    }

    /// Reads the remaining rows into memory, before a later statement changes the definitions of their tables.
    pub(super) async fn finish_reading(&mut self) -> Result<(), SqlError> {
        match &mut self.source {
            Some(source) => source.finish_reading().await,
            None => Ok(()),
        }
    }

    /// Keeps the cursor open after its transaction.
    pub(super) async fn keep(&mut self) -> Result<(), SqlError> {
        self.read_to(u64::MAX).await?;
        self.is_held = true;
        self.line.tracking.is_held.set(true);
        Ok(())
    }
}

fn forward_only() -> SqlError {
    let message = "cursor can only scan forward";
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Declare it with SCROLL option to enable backward scan.")
}
