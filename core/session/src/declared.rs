//! Position and rows of an SQL cursor.
//!
//! A cursor keeps the rows that it has passed, so that it can return to them. Without SCROLL it keeps only a limited
//! part of a result, and then becomes a cursor that moves forward only.
//!
//! # Source
//!
//! PostgreSQL 15, `pquery.c`: `DoPortalRunFetch`.

use std::collections::VecDeque;
use std::rc::{Rc, Weak};

use futures_util::FutureExt;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_execute::cursor::{Cursor, Fetched};
use shardforge_execute::run::{Pending, bytes_of, row_bytes};
use shardforge_kv::step::{Mutex, MutexGuard};
use shardforge_parser::ast::{FetchDirection, Scroll};
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::objects::{CursorLine, KeptMemory, PortalCursor};
use shardforge_value::datum::Row;

/// Memory of the passed rows that a cursor without SCROLL keeps, in bytes.
const HISTORY_BYTES_MAX: usize = 1 << 20;
/// Number of rows that a cursor reads at once if it skips them.
const BATCH_ROWS: u64 = 1_024;

/// An SQL cursor.
pub(crate) struct Declared {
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

    line: Rc<CursorLine>,
}

impl Declared {
    pub(crate) fn new(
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

            has_failed: false,
            line,
        }
    }

    /// Sets the number of rows that the source has returned before. The cursor cannot return to them.
    pub(crate) fn after(self, rows: u64) -> Self {
        Self { dropped: rows, position: rows, ..self }
    }

    pub(crate) fn context(&self) -> &Rc<ExecContext> {
        &self.context
    }

    /// Returns the estimated memory of the running query.
    pub(crate) fn source_bytes(&self) -> usize {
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
                return Err(cannot_run(&self.line));
            }
            let Some(source) = &mut self.source else { return Ok(false) };
            self.has_failed = true;
            source.expect_rows(wanted as usize);
            let fetched = source.next(wanted).await?;
            self.has_failed = false;
            match fetched {
                Fetched::Rows(mut rows) => {
                    let state = self.context.open.routines.borrow();
                    rows.retain(|row| {
                        !self.line.tracking.skips(row, state.replacements.as_deref())
                    });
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
            self.keeps_rows &= self.line.tracking.is_held.get();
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

    /// Returns the next rows of a FETCH that has returned `count` so far. Returns none at its end.
    pub(crate) async fn next_rows(
        &mut self,
        direction: FetchDirection,
        count: u64,
    ) -> Result<Vec<Row>, SqlError> {
        let rows = match direction {
            FetchDirection::Forward(all @ 1..) => self.forward(all.unsigned_abs() - count).await,
            FetchDirection::Forward(all @ ..=-1) => self.backward(all.unsigned_abs() - count).await,
            _ if 0 < count => Ok(Vec::new()),
            FetchDirection::Absolute(number) => self.absolute(number).await.map(Vec::from_iter),
            FetchDirection::Forward(distance) | FetchDirection::Relative(distance) => {
                self.relative(distance).await.map(Vec::from_iter)
            }
        };
        self.line.tracking.set_current(self.current().as_ref());
        rows
    }

    /// Makes the cursor available to routines.
    pub(crate) fn shared(self, fields: Option<Rc<[Field]>>) -> Rc<SharedCursor> {
        let shared_cursor =
            Rc::new(SharedCursor { line: Rc::clone(&self.line), fields, cursor: Mutex::new(self) });
        let weak: Weak<SharedCursor> = Rc::downgrade(&shared_cursor);
        shared_cursor.line.portal.get_or_init(|| weak);
        shared_cursor
    }

    /// Returns the next rows, at most `count` and not more than a batch. Returns none at the end.
    async fn forward(&mut self, count: u64) -> Result<Vec<Row>, SqlError> {
        let count = count.min(BATCH_ROWS);
        self.read_to(self.position + count).await?;
        let mut rows = Vec::new();
        while (rows.len() as u64) < count && self.go_to(self.position + 1).await? {
            rows.extend(self.current());
        }
        Ok(rows)
    }

    /// As [`Self::forward`], in the other direction.
    async fn backward(&mut self, count: u64) -> Result<Vec<Row>, SqlError> {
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
    async fn absolute(&mut self, number: i64) -> Result<Option<Row>, SqlError> {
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
    async fn relative(&mut self, distance: i64) -> Result<Option<Row>, SqlError> {
        match distance {
            0 => Ok(self.current()),
            _ => {
                let target = self.position.saturating_add_signed(distance);
                Ok(if self.go_to(target).await? { self.current() } else { None })
            }
        }
    }

    /// Reads the remaining rows into memory, before a later statement changes the definitions of their tables.
    pub(crate) async fn finish_reading(&mut self) -> Result<(), SqlError> {
        match &mut self.source {
            Some(source) => source.finish_reading().await,
            None => Ok(()),
        }
    }

    /// Keeps the cursor open after its transaction.
    pub(crate) async fn keep(&mut self) -> Result<(), SqlError> {
        self.read_to(u64::MAX).await?;
        self.line.tracking.is_held.set(true);
        Ok(())
    }
}

/// A cursor that the session and its routines move.
pub(crate) struct SharedCursor {
    pub(crate) line: Rc<CursorLine>,
    fields: Option<Rc<[Field]>>,
    cursor: Mutex<Declared>,
}

impl SharedCursor {
    /// Returns the cursor. Fails with 55000 in a routine that its own query has called.
    pub(crate) fn enter(&self) -> Result<MutexGuard<'_, Declared>, SqlError> {
        self.cursor.lock().now_or_never().ok_or_else(|| cannot_run(&self.line))
    }
}

impl PortalCursor for SharedCursor {
    fn fields(&self) -> &[Field] {
        self.fields.as_deref().unwrap_or_default()
    }

    fn is_running(&self) -> bool {
        self.enter().is_err()
    }

    fn fetch(&self, direction: FetchDirection, keep: usize) -> Pending<'_, (u64, Vec<Row>)> {
        Box::pin(async move {
            let mut cursor = self.enter()?;
            let mut count = 0;
            let mut kept = Vec::new();
            let mut memory = KeptMemory::new(&cursor.context.facts.objects);
            while let mut rows = cursor.next_rows(direction, count).await?
                && !rows.is_empty()
            {
                count += rows.len() as u64;
                cursor.context.tick(rows.len()).await;
                rows.truncate(keep - kept.len());
                rows.iter_mut().for_each(|row| row.truncate(self.fields().len()));
                memory.add(bytes_of(&rows))?;
                kept.extend(rows);
            }
            Ok((count, kept))
        })
    }
}

fn cannot_run(line: &CursorLine) -> SqlError {
    let message = format!("portal \"{}\" cannot be run", line.name);
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

fn forward_only() -> SqlError {
    let message = "cursor can only scan forward";
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Declare it with SCROLL option to enable backward scan.")
}
