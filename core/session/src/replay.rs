//! Transparent retry: repeats a transaction block that has failed because of a conflict.
//!
//! The session records the statements of a block, each with a hash of its result. After a conflict it runs them again in
//! a new transaction. If all results are the same, the client would have sent the same statements, so the new transaction
//! replaces the old one. Otherwise the client gets the error.
//!
//! # Source
//!
//! The JDBC driver of Cloud Spanner retries transactions in this way.

use std::rc::Rc;

use crate::replies::{Mark, Replies};
use crate::run::{Completion, Request};
use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_execute::run::row_bytes;
use shardforge_kv::knob;
use shardforge_kv::txn::types::LockWait;
use shardforge_parser::ast::{Runner, Statement};
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::transaction::OpenTransaction;

/// The statements of the open transaction block.
#[derive(Default)]
pub(crate) struct Journal {
    /// Each with the hash of its result.
    statements: Vec<(Request, u128)>,
    bytes: usize,
    /// Whether the statements describe all that the block has done.
    is_complete: bool,
    replays: u8,
    is_replaying: bool,
}

impl Journal {
    /// Begins to record a block.
    pub(crate) fn begin(&mut self) {
        self.end();
        (self.bytes, self.replays, self.is_complete) = (0, 0, true);
    }

    /// Stops to record. The block is not repeated.
    pub(crate) fn end(&mut self) {
        self.statements.clear();
        self.is_complete = false;
    }
}

/// The state of a block before a step that may fail.
pub(crate) struct BlockState {
    block: Block,
    modes: Option<Modes>,
    open: Rc<OpenTransaction>,
}

impl Session {
    /// Returns the state of the open block if it may be repeated after this error of a statement.
    pub(crate) fn repeatable_block(
        &self,
        request: &Request,
        error: &SqlError,
    ) -> Option<BlockState> {
        // With a savepoint the client may want to continue the old transaction.
        let is_repeatable = is_conflict(error)
            && is_recorded(request)
            && self.transactions.savepoints.is_empty()
            && !self.transactions.journal.is_replaying;
        self.block_state().filter(|_| is_repeatable)
    }

    /// Commits the open transaction. Repeats its block after a conflict. A commit in progress cannot be cancelled.
    pub(crate) async fn commit_block(&mut self) -> Result<(), SqlError> {
        let result = loop {
            let state = self.block_state();
            match (self.commit_once().await, state) {
                (Err(error), Some(state)) if is_conflict(&error) => {
                    if let Err(error) = Box::pin(self.replay(state, error)).await {
                        self.transactions.abort(&self.services, Block::Idle).await;
                        break Err(error);
                    }
                }
                (result, _) => break result,
            }
        };
        self.transactions.journal.end();
        self.settings.transaction_ended(result.is_ok());
        result
    }

    /// Records a statement that has succeeded. Its replies follow `mark`.
    pub(crate) fn record(&mut self, request: &Request, mark: Mark, completion: &Completion) {
        let journal = &mut self.transactions.journal;
        let Some(statement) = request
            .prepared
            .statement
            .as_ref()
            .filter(|_| journal.is_complete && !journal.is_replaying)
        else {
            return;
        };
        if !is_recorded(request) {
            // Settings remain as they are, so they must have been set before the first statement.
            let is_setup = matches!(statement.properties().runner, Runner::Block | Runner::Session)
                && self.transactions.open.is_none();
            if !is_setup && !matches!(**statement, Statement::Show(_) | Statement::Deallocate(_)) {
                journal.end();
            }
            return;
        }
        journal.bytes +=
            size_of::<Request>() + request.prepared.text.len() + row_bytes(&request.parameters);
        match digest(&mut self.replies, mark, completion) {
            Some(digest) if journal.bytes <= knob::replay_bytes_max() => {
                journal.statements.push((request.clone(), digest))
            }
            _ => journal.end(), // too large
        }
    }

    /// Returns the state of the open block, or `None` if it cannot be repeated.
    fn block_state(&self) -> Option<BlockState> {
        let journal = &self.transactions.journal;
        let is_allowed = journal.is_complete
            && self.in_block()
            && usize::from(journal.replays) < limit::REPLAYS_MAX
            && self.settings.hot().retries
            && !self.temporary.in_use();
        let open = self
            .transactions
            .open
            .as_ref()
            .filter(|open| is_allowed && open.volatile.is_repeatable())?;
        Some(BlockState {
            block: self.transactions.block,
            modes: self.transactions.modes(),
            open: Rc::clone(open),
        })
    }

    /// Runs the recorded statements in a new transaction. Fails with `conflict` if a result differs.
    pub(crate) async fn replay(
        &mut self,
        mut state: BlockState,
        conflict: SqlError,
    ) -> Result<(), SqlError> {
        // The client already has the results, so discard the replies of the replay.
        let statements = std::mem::take(&mut self.transactions.journal.statements);
        let replies = std::mem::replace(&mut self.replies, Replies::discarding());
        self.transactions.journal.is_replaying = true;

        // Run the statements in a new transaction, and start again after each further conflict.
        let result = loop {
            self.transactions.abort(&self.services, state.block).await;
            self.transactions.enter(state.block, state.modes);
            self.transactions.journal.replays += 1;
            self.observed.retries = self.observed.retries.saturating_add(1);
            self.transactions.reopen(
                &self.services,
                self.default_modes(),
                &state.open,
                self.transactions.journal.replays,
            );
            state.open.volatile.restore(&self.sequences);
            match (self.run_again(&statements).await, self.block_state()) {
                (Ok(true), _) => break Ok(()),
                (Err(error), Some(next)) if is_conflict(&error) => state = next,
                (Err(error), _)
                    if matches!(
                        error.state,
                        sqlstate::QUERY_CANCELED | sqlstate::TRANSACTION_TIMEOUT
                    ) =>
                {
                    break Err(error);
                }
                (Err(error), _) => {
                    self.audit_error(&error);
                    break Err(conflict);
                }
                (Ok(false), _) => break Err(conflict),
            }
        };

        // Restore the replies and the journal. A failed replay leaves no transaction open.
        self.replies = replies;
        let journal = &mut self.transactions.journal;
        (journal.statements, journal.is_replaying) = (statements, false);
        if result.is_err() {
            self.transactions.abort(&self.services, state.block).await;
        }
        result
    }

    /// Returns whether all statements have their recorded results.
    async fn run_again(&mut self, statements: &[(Request, u128)]) -> Result<bool, SqlError> {
        for (request, expected) in statements {
            self.replies.flush();
            let mark = self.replies.mark();
            let completion = self.run_retried(request).await?;
            let is_same = digest(&mut self.replies, mark, &completion) == Some(*expected);
            if !is_same {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns how long a statement waits for a lock.
    pub(crate) fn lock_wait(&self) -> LockWait {
        match LockWait::of_timeout(self.settings.hot().lock_timeout) {
            LockWait::Forever if self.transactions.journal.is_replaying => {
                LockWait::Timeout(knob::replay_lock_wait())
            }
            wait => wait,
        }
    }
}

/// Whether an error means that the transaction has had no effect and may succeed if it is repeated. Clients must learn of
/// deadlocks, so these do not count.
fn is_conflict(error: &SqlError) -> bool {
    !error.is_raised
        && matches!(
            error.state,
            sqlstate::SERIALIZATION_FAILURE | sqlstate::STATEMENT_RETRY | sqlstate::SCHEMA_RETRY
        )
}

/// Whether a rollback undoes all effects of a statement, so that it can run again.
fn is_recorded(request: &Request) -> bool {
    request.prepared.statement.as_deref().is_some_and(|statement| {
        statement.properties().runner == Runner::Plan
            || matches!(
                statement,
                Statement::Savepoint(_)
                    | Statement::Release(_)
                    | Statement::RollbackTo(_)
                    | Statement::SetConstraints { .. }
                    | Statement::Notify { .. }
            )
    })
}

fn digest(replies: &mut Replies, mark: Mark, completion: &Completion) -> Option<u128> {
    match completion {
        Completion::Tag(tag) => replies.digest(mark, tag),
        Completion::Empty | Completion::Suspended => None,
    }
}
