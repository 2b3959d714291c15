//! Repeats a statement after a conflict, as long as only notices were sent to the client.
//!
//! After each failure the session undoes the smallest part that allows another attempt:
//!
//! | part | when |
//! |---|---|
//! | the statement | a row has changed at READ COMMITTED; the transaction keeps its locks |
//! | the transaction | the statement is its only one |
//! | the transaction block | its earlier statements return the same results again (`replay.rs`) |

use std::rc::Rc;

use crate::run::{Completion, Request};
use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::SqlError;
use shardforge_base::error::sqlstate::{
    DEADLOCK_DETECTED, SCHEMA_RETRY, SERIALIZATION_FAILURE, STATEMENT_RETRY,
};
use shardforge_base::limit;
use shardforge_kv::knob;
use shardforge_kv::txn::types::Isolation;
use shardforge_parser::ast::{Repeats, Statement};
use shardforge_sql::context::transaction::OpenTransaction;

/// The failed attempts of a statement since its block was last repeated.
#[derive(Default)]
struct Failures {
    all: usize,
    /// Those that a schema change has caused.
    refusals: usize,
}

impl Session {
    /// Runs a statement. After a conflict, repeats it, its transaction or its block if that is possible.
    pub(crate) async fn run_retried(&mut self, request: &Request) -> Result<Completion, SqlError> {
        // Read the state before the statement runs. A failed COMMIT has ended its block. If it were repeated, it
        // would find nothing to commit and report success.
        let alone = request.autocommit && self.transactions.block == Block::Idle;
        if alone && self.begins_table_job(request) {
            return Box::pin(self.run_table_job(request)).await;
        }
        let mut failures = Failures::default();
        loop {
            let mark = self.replies.begin_attempt();
            let (notifications, routines) = self.mark_notifications();
            let writes = self.write_count();
            let effects = self.effects();
            let undoable = self.undoable(request);
            let savepoint = self.transactions.savepoints.len();
            if let Some(open) = &undoable {
                open.txn.set_savepoint();
            }
            self.has_notices = false;
            let result = match self.begin_attempt(request, alone, &failures) {
                Some(result) => result,
                None => {
                    let result = self.run_statement(request).await;
                    self.transactions.open.iter().for_each(|open| open.txn.end_read_ahead());
                    result
                }
            };
            self.add_notices();
            self.replies.end_attempt();
            let mut is_undone = false;
            if let Some(open) = undoable {
                // If this fails, the transaction refuses all further statements.
                is_undone = result.is_err() && open.txn.undo_writes(savepoint).await.is_ok();
                open.txn.release_savepoint(savepoint);
            }
            let indexes = self.objects.index_jobs.take();
            let detached = self.objects.pending_detach.take();
            let error = match result {
                Ok(completion) if let Some(part) = detached => {
                    return Box::pin(self.complete_detach(part)).await.map(|()| completion);
                }
                Ok(completion) if !indexes.is_empty() => {
                    return Box::pin(self.run_index_jobs(indexes)).await.map(|()| completion);
                }
                Ok(completion) => {
                    self.record(request, mark, &completion);
                    return Ok(completion);
                }
                Err(error) => Box::pin(self.confirmed(error)).await,
            };
            failures.all += 1;
            let statement = request.prepared.statement.as_ref();
            let repeats =
                statement.map_or(Repeats::Never, |statement| statement.properties().repeats);
            is_undone |= repeats == Repeats::Statement && writes == self.write_count();
            let has_effects =
                self.objects.has_ended_transaction.take() || self.effects() != effects;
            // The notices before an error that is no conflict are sent. An error of RAISE is never a conflict.
            let is_final = if error.state.as_str().starts_with("40") {
                error.is_raised
            } else {
                self.has_notices
            };
            let may_repeat =
                repeats != Repeats::Never && !has_effects && !is_final && self.replies.rewind(mark);
            let is_local =
                error.state == STATEMENT_RETRY && failures.all <= knob::statement_replays_max();
            if may_repeat && is_undone && is_local {
                self.rewind_notifications(notifications, routines);
            } else if may_repeat && alone {
                Box::pin(self.restart_transaction(request, error, &mut failures)).await?;
            } else if let Some(block) = self.repeatable_block(request, &error)
                && self.replies.rewind(mark)
            {
                Box::pin(self.replay(block, error)).await?;
                failures = Failures::default();
            } else {
                return Err(error);
            }
        }
    }

    /// Returns the error of a statement, or a conflict if the transaction has lost a lock whose row has changed since.
    async fn confirmed(&self, error: SqlError) -> SqlError {
        // The rows that a statement has read cannot cause these errors. A duplicate key is confirmed where it is found.
        let is_certain = matches!(
            &error.state.0,
            [b'0' | b'5' | b'7', ..] | [b'4', b'0', ..] | [b'2', b'5', ..] | b"23505" | b"42501"
        );
        match self.transactions.open.as_ref().filter(|_| !is_certain) {
            Some(open) => open.txn.confirm_failure().await.map_or_else(SqlError::from, |()| error),
            None => error,
        }
    }

    /// Counts the uses of the session's advisory locks and cursors. A repeated statement would change them once more.
    fn effects(&self) -> u64 {
        self.advisory.calls() + self.objects.cursor_uses.get()
    }

    /// Returns the result of the first attempt, if the fast path can run the statement.
    fn begin_attempt(
        &mut self,
        request: &Request,
        alone: bool,
        failures: &Failures,
    ) -> Option<Result<Completion, SqlError>> {
        if 0 < failures.all {
            return None;
        }
        self.transactions.replays = 0;
        (alone || self.transactions.block == Block::Explicit).then(|| self.run_at_once(request))?
    }

    /// Rolls back the transaction of an autocommit statement. Fails with `error` if another attempt is not allowed.
    async fn restart_transaction(
        &mut self,
        request: &Request,
        error: SqlError,
        failures: &mut Failures,
    ) -> Result<(), SqlError> {
        let again = match error.state {
            SCHEMA_RETRY => {
                failures.refusals += 1;
                self.await_schema(request, failures.refusals).await?
            }
            DEADLOCK_DETECTED if !self.settings.hot().retries => false,
            SERIALIZATION_FAILURE | DEADLOCK_DETECTED | STATEMENT_RETRY => {
                failures.all <= limit::REPLAYS_MAX + failures.refusals
            }
            _ => false, // no conflict
        };
        if !again {
            return Err(error);
        }
        self.transactions.abort(&self.services, Block::Idle).await;
        if self.services.source.lacks_majority() && !self.await_majority().await? {
            return Err(error);
        }
        self.transactions.replays = self.transactions.replays.saturating_add(1);
        self.observed.retries = self.observed.retries.saturating_add(1);
        Ok(())
    }

    /// Returns the open transaction if the statement needs a savepoint to be repeated within it. This is so for an
    /// INSERT or a change in WITH at READ COMMITTED, which may have buffered a part of its rows. Rows of new tables are not buffered, so
    /// they cannot be undone.
    fn undoable(&mut self, request: &Request) -> Option<Rc<OpenTransaction>> {
        let statement = request.prepared.statement.as_ref()?;
        let modes = self.transactions.modes()?;
        let has_parts = || matches!(&**statement, Statement::Query(query) if query.changes_rows());
        if self.transactions.block != Block::Explicit
            || modes.isolation() != Isolation::ReadCommitted
            || statement.properties().repeats != Repeats::Transaction && !has_parts()
        {
            return None;
        }
        let open = self.transactions.open(&self.services, modes, false);
        (!open.has_new_tables()).then_some(open)
    }

    fn write_count(&self) -> u64 {
        self.transactions.open.as_ref().map_or(0, |open| open.txn.write_count())
    }
}
