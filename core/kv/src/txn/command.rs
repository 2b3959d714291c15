//! Command numbers: which of its own writes a transaction's reads find.
//!
//! Each write has the number of the last command that had begun. A read as of a command finds the writes with lower
//! numbers. So a statement finds neither its own writes nor those of its routines, and a cursor does not find later
//! statements' writes. A savepoint has a number from the same series.
//!
//! # Invariants
//!
//! * The buffer keeps a replaced write while an open command or a savepoint lies between it and the next write of its key.
//! * The writes before and after an open command are spilled in different batches. So a shard needs only one timestamp to
//!   hide the later batches.
//!
//! # Source
//!
//! PostgreSQL's command identifiers (`cmin`, `cmax`, `CommandCounterIncrement`). It stores them in each tuple. Here no
//! stored row contains one.

use smallvec::SmallVec;

use super::error::TxnError;
use super::transaction::{State, Transaction};
use super::types::CommandNumber;
use shardforge_base::key::Key;
use shardforge_base::routing::IndexRef;
use shardforge_base::timestamp::Timestamp;

#[derive(Clone, Copy, Debug)]
struct OpenCommand {
    number: CommandNumber,
    /// The last batch of spilled writes that were made before the command.
    last_batch: Timestamp,
    /// The timestamp at which it reads, if a later statement at READ COMMITTED has taken a new one.
    at: Option<Timestamp>,
}

/// The commands and savepoints of a transaction that may need earlier writes. Both lists are in ascending order.
#[derive(Debug, Default)]
pub(super) struct Commands {
    last: u64,
    open: SmallVec<OpenCommand, 2>,
    pub(super) savepoints: Vec<CommandNumber>,
}

impl Commands {
    /// Returns the number that a write gets now.
    pub(super) fn current(&self) -> CommandNumber {
        CommandNumber(self.last)
    }

    /// Returns a number above those of all writes so far.
    pub(super) fn draw(&mut self) -> CommandNumber {
        self.last += 1;
        self.current()
    }

    pub(super) fn begin(&mut self, last_batch: Timestamp) -> CommandNumber {
        let number = self.draw();
        self.open.push(OpenCommand { number, last_batch, at: None });
        number
    }

    pub(super) fn end(&mut self, number: CommandNumber) {
        if let Some(at) = self.position(number) {
            self.open.remove(at);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.savepoints.is_empty()
    }

    /// Returns the first open command or savepoint after a write, or [`CommandNumber::NEWEST`].
    pub(super) fn boundary_after(&self, write: CommandNumber) -> CommandNumber {
        let open = self.open.get(self.open.partition_point(|open| open.number <= write));
        let savepoint =
            self.savepoints.get(self.savepoints.partition_point(|savepoint| *savepoint <= write));
        let first = open.map(|open| open.number).into_iter().chain(savepoint.copied()).min();
        first.unwrap_or(CommandNumber::NEWEST)
    }

    /// Records a batch of writes that precede the command `end`.
    pub(super) fn note_batch(&mut self, end: CommandNumber, at: Timestamp) {
        let later = self.open.iter_mut().filter(|open| end <= open.number);
        later.for_each(|open| open.last_batch = at);
    }

    /// Lets the open commands go on reading at `at`, unless they have an earlier timestamp.
    pub(super) fn keep_timestamp(&mut self, at: Timestamp) {
        self.open.iter_mut().for_each(|open| open.at = open.at.or(Some(at)));
    }

    fn position(&self, number: CommandNumber) -> Option<usize> {
        self.open.iter().rposition(|open| open.number == number)
    }
}

/// What a request to a shard reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadPoint {
    pub(super) at: Timestamp,
    /// The last one of the transaction's batches that the request finds.
    pub(super) last_batch: Timestamp,
}

impl State {
    /// Whether a command finds only the transaction's own rows in a table.
    /// This applies to a table that was created after the snapshot. A bulk load may have given its rows earlier timestamps.
    pub(super) fn hides(&self, index_ref: IndexRef, command: CommandNumber) -> bool {
        !self.late_tables.is_empty()
            && command != CommandNumber::NEWEST
            && self.late_tables.contains(&index_ref.table)
    }

    /// Returns what a command reads. One that is not open, such as `NEWEST`, reads at the present timestamp and finds all batches.
    pub(super) fn read_point(&self, command: CommandNumber) -> ReadPoint {
        let commands = &self.buffer.commands;
        match commands.position(command).map(|at| &commands.open[at]) {
            Some(open) => ReadPoint { at: open.at.unwrap_or(self.at), last_batch: open.last_batch },
            None => ReadPoint { at: self.at, last_batch: Timestamp::MAX },
        }
    }
}

impl Transaction {
    /// Begins a command. Reads as of it find the writes so far and no later ones, until [`Self::end_command`].
    pub fn begin_command(&self) -> CommandNumber {
        let State { buffer, spill, .. } = &mut *self.state.borrow_mut();
        buffer.commands.begin(spill.last)
    }

    /// Returns the number that a write gets now. Commands with higher numbers find it.
    pub fn current_command(&self) -> CommandNumber {
        self.state.borrow().buffer.commands.current()
    }

    /// Ends a command. The writes that only it could find are dropped.
    pub fn end_command(&self, command: CommandNumber) {
        self.state.borrow_mut().buffer.end_command(command);
    }

    /// Returns the timestamp at which a command reads.
    pub fn timestamp_of(&self, command: CommandNumber) -> Timestamp {
        self.state.borrow().read_point(command).at
    }

    /// Lets a command read at the transaction's timestamp again. Call this when the command has moved the transaction.
    pub fn move_command(&self, command: CommandNumber) {
        let commands = &mut self.state.borrow_mut().buffer.commands;
        if let Some(at) = commands.position(command) {
            commands.open[at].at = None;
        }
    }

    /// Whether the transaction has written a key since a command began, or may have.
    pub fn may_have_written_since(&self, command: CommandNumber, key: &Key) -> bool {
        let state = self.state.borrow();
        match state.buffer.get(key) {
            Some(newest) => command <= newest.command,
            None => state.read_point(command).last_batch < state.spill.last,
        }
    }

    /// Returns what a command reads. Gets a timestamp if there is none yet.
    /// An early statement is refused, unless the caller uses [`Self::checked_point`].
    pub(super) async fn read_point(&self, command: CommandNumber) -> Result<ReadPoint, TxnError> {
        let point = self.checked_point(command).await?;
        if self.state.borrow().is_early(point.at) {
            self.refuse_early()?;
        }
        Ok(point)
    }

    /// As [`Self::read_point`], for a request that `ask_waiting` sends.
    pub(super) async fn checked_point(
        &self,
        command: CommandNumber,
    ) -> Result<ReadPoint, TxnError> {
        self.timestamp().await?;
        Ok(self.state.borrow().read_point(command))
    }
}
