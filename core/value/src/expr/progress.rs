//! What the evaluation for one row has completed, so that it can be interrupted and continued.
//!
//! The evaluator does not wait. If it needs data or has used up its slice, it fails, and its caller waits and evaluates
//! again. Each such *pass* visits the same nodes in the same order. For that, a later pass takes from here the result of
//! each *effect*. An effect is a call that is volatile, or that reads the catalog or the session, which a routine may have
//! changed since. After the first long evaluation of a statement a pass also takes the results of all completed operands,
//! so that it continues where the last one has stopped.
//!
//! # Invariants
//!
//! * An effect never gets the result of another function. Policies and domains rely on that, so a mismatch is an error.

use std::cell::{Cell, RefCell};

use crate::datum::Datum;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, work};

/// Values below this size do not count towards the memory limit.
pub(super) const SMALL_BYTES: usize = 4_096;

/// The completed parts of the current evaluation of a statement.
#[derive(Debug, Default)]
pub struct EvalProgress {
    /// The functions and results of the effects, in the order of the calls.
    effects: RefCell<Vec<(u64, Datum)>>,
    /// The function of the effect that has ended the last pass. The data that it needs is for no other one.
    waiting: Cell<Option<u64>>,
    /// A pass is running, and none of its effects is.
    records: Cell<bool>,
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

/// The numbers of visited nodes, of effects, and of used entries of `completed`.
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
        self.records.set(true);
    }

    /// Ends a pass. Drops all results, unless the evaluation continues after it `has_need` or after a pause.
    #[inline]
    pub fn end_pass(&self, has_need: bool) {
        self.records.set(false);
        if has_need || self.wants_pause.get() {
            return;
        }
        self.waiting.set(None);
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

    /// Runs `other`, which may evaluate other expressions, between two passes. The results are dropped if it fails.
    ///
    /// # Errors
    ///
    /// Those of `other`.
    pub async fn between_passes<T>(
        &self,
        other: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, SqlError> {
        let (effects, completed) = (self.effects.take(), self.completed.take());
        let (bytes, waiting) = (self.bytes.take(), self.waiting.take());
        let result = other.await?;
        self.effects.replace(effects);
        self.completed.replace(completed);
        self.bytes.set(bytes);
        self.waiting.set(waiting);
        Ok(result)
    }

    /// Computes the result of an effect, or returns the one from an earlier pass. `function` identifies what is called.
    ///
    /// # Errors
    ///
    /// Those of `compute`; XX000 if an earlier pass has called another function at this point.
    pub fn once(
        &self,
        function: u64,
        compute: impl FnOnce() -> Result<Datum, SqlError>,
    ) -> Result<Datum, SqlError> {
        if !self.records.get() {
            return compute();
        }
        let at = self.at.get();
        let earlier = self.effects.borrow().get(at.effects).cloned();
        let expected = earlier.as_ref().map(|(own, _)| *own).or(self.waiting.get());
        if expected.is_some_and(|expected| expected != function) {
            let message = "an expression has taken another path after a pause";
            return Err(SqlError::new(sqlstate::INTERNAL_ERROR, message));
        }
        self.at.set(Position { effects: at.effects + 1, ..at });
        if let Some((_, result)) = earlier {
            return Ok(result);
        }
        self.records.set(false);
        let result = compute();
        self.records.set(true);
        self.waiting.set(result.is_err().then_some(function));
        let result = result?;
        // A completed node releases the results of the calls below it.
        self.will_keep.set(self.will_keep.get() || SMALL_BYTES <= result.size_bytes());
        self.effects.borrow_mut().push((function, result.clone()));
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
            below.iter_mut().for_each(|(_, result)| *result = Datum::Null);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_effect_does_not_get_the_result_of_another_function() {
        let (progress, value) = (EvalProgress::default(), |n| move || Ok(Datum::Int4(n)));
        progress.begin_pass();
        assert_eq!(progress.once(1, value(10)), Ok(Datum::Int4(10)));
        assert!(progress.once(2, || Err(SqlError::unsupported("a need"))).is_err());
        progress.end_pass(true);
        progress.begin_pass();
        assert!(progress.once(3, value(0)).is_err());
        assert_eq!(progress.once(1, value(0)), Ok(Datum::Int4(10)));
        assert!(progress.once(3, value(0)).is_err());
        assert_eq!(progress.once(2, value(20)), Ok(Datum::Int4(20)));
    }
}
