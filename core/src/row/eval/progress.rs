//! What the evaluation for one row has completed, so that it can be interrupted and continued.
//!
//! The evaluator does not wait. If it needs data or has used up its slice, it fails, and its caller waits and evaluates
//! again. Each such *pass* visits the same nodes in the same order. A later pass takes the results of volatile calls
//! from here. After the first long evaluation of a statement it also takes the results of all completed operands, so
//! that each pass continues where the last one has stopped.

use std::cell::{Cell, RefCell};

use crate::base::error::{SqlError, sqlstate};
use crate::base::{limit, work};
use crate::row::datum::Datum;

/// Values below this size do not count towards the memory limit.
pub(super) const SMALL_BYTES: usize = 4_096;

/// The completed parts of the current evaluation of a statement.
#[derive(Debug, Default)]
pub struct EvalProgress {
    /// The results of volatile calls, in the order of the calls.
    effects: RefCell<Vec<Datum>>,
    /// The completed nodes whose parent is not completed, in the order of their visits.
    completed: RefCell<Vec<Completed>>,
    /// The size of their values.
    bytes: Cell<usize>,
    /// How far the current pass has come.
    at: Cell<Position>,
    /// The value of [`work::total`] at which the current pass began.
    began: Cell<u64>,
    /// Whether the current pass keeps completed nodes, and whether the following ones do.
    keeps: Cell<bool>,
    will_keep: Cell<bool>,
    /// The current pass has completed a node.
    has_advanced: Cell<bool>,
    wants_pause: Cell<bool>,
}

/// The numbers of visited nodes, of volatile calls, and of used entries of `completed`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    nodes: usize,
    effects: usize,
    entries: usize,
}

#[derive(Debug)]
struct Completed {
    /// The number of nodes that were visited before this one.
    node: usize,
    end: Position,
    value: Datum,
    bytes: usize,
}

impl EvalProgress {
    /// Begins a pass.
    #[inline]
    pub fn begin_pass(&self) {
        self.at.set(Position::default());
        self.began.set(work::total());
        self.keeps.set(self.will_keep.get());
    }

    /// Drops all results, unless the evaluation continues after a pause.
    #[inline]
    pub fn end(&self) {
        if self.wants_pause.get() {
            return;
        }
        self.effects.borrow_mut().clear();
        if self.keeps.get() {
            self.completed.borrow_mut().clear();
            self.bytes.set(0);
        }
    }

    /// Returns whether the last pass has failed only to let its task pause.
    pub fn take_pause(&self) -> bool {
        self.wants_pause.take()
    }

    /// Returns the memory of the kept results, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Computes the result of a volatile call, or returns the one from an earlier pass.
    ///
    /// # Errors
    ///
    /// Those of `compute`.
    pub(crate) fn once(
        &self,
        compute: impl FnOnce() -> Result<Datum, SqlError>,
    ) -> Result<Datum, SqlError> {
        let at = self.at.get();
        self.at.set(Position { effects: at.effects + 1, ..at });
        if let Some(result) = self.effects.borrow().get(at.effects) {
            return Ok(result.clone());
        }
        let result = compute()?;
        // A completed node releases the results of the calls below it.
        self.will_keep.set(self.will_keep.get() || SMALL_BYTES <= result.size_bytes());
        self.effects.borrow_mut().push(result.clone());
        Ok(result)
    }

    /// Returns the value of [`work::total`] at which the pass began, and whether it keeps completed nodes.
    #[inline]
    pub(super) fn pass(&self) -> (u64, bool) {
        (self.began.get(), self.keeps.get())
    }

    /// Ends a pass that has used up its slice, unless the next pass would stop at the same place.
    pub(super) fn interrupt(&self) -> Result<(), SqlError> {
        if self.keeps.get() && !self.has_advanced.take() {
            return Ok(());
        }
        self.will_keep.set(true);
        self.wants_pause.set(true);
        Err(SqlError::unsupported("a long computation in this place"))
    }

    /// Visits the next node. Returns its value if it is completed, and otherwise the argument for [`Self::complete`].
    pub(super) fn visit(&self) -> Result<Datum, Position> {
        let at = self.at.get();
        match self.completed.borrow().get(at.entries) {
            Some(done) if done.node == at.nodes => {
                self.at.set(done.end);
                Ok(done.value.clone())
            }
            Some(_) | None => {
                self.at.set(Position { nodes: at.nodes + 1, ..at });
                Err(at)
            }
        }
    }

    /// Keeps the value of a node instead of those of its operands. `bytes` is the memory that only this value holds.
    pub(super) fn complete(
        &self,
        start: Position,
        value: Datum,
        bytes: usize,
    ) -> Result<(), SqlError> {
        let end = Position { entries: start.entries + 1, ..self.at.get() };
        let mut completed = self.completed.borrow_mut();
        let released: usize = completed.drain(start.entries..).map(|done| done.bytes).sum();
        completed.push(Completed { node: start.nodes, end, value, bytes });
        if let Some(below) = self.effects.borrow_mut().get_mut(start.effects..end.effects) {
            below.fill(Datum::Null);
        }
        self.at.set(end);
        self.has_advanced.set(true);
        self.bytes.set(self.bytes.get() + bytes - released);
        check_held(self.bytes.get())
    }
}

/// Fails with 53200 if the values that an evaluation holds at the same time take too much memory.
pub(super) fn check_held(bytes: usize) -> Result<(), SqlError> {
    if limit::EXPRESSION_MEMORY_MAX < bytes {
        return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of memory")
            .detail("The arguments of one expression take too much memory."));
    }
    Ok(())
}
