//! Runs a statement before its timestamp has arrived from another node. See `shardforge_kv::txn::early`.

use std::cell::Cell;
use std::rc::Rc;

use crate::prepared::Work;
use crate::run::{Completion, Request};
use crate::session::Session;
use shardforge_base::error::SqlError;
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::cursor::Cursor;
use shardforge_kv::knob;
use shardforge_kv::txn::early::EarlyOutcome;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::objects::SessionObjects;
use shardforge_sql::context::services::Services;
use shardforge_sql::context::transaction::OpenTransaction;

/// How far a statement has come before its grant.
enum Progress {
    /// The rows of a query are in the buffer of the replies.
    Sent(Completion),
    /// A change is complete. Its cursor has the rows of RETURNING, which may not fit into that buffer.
    Written(Box<Cursor>),
}

/// Keeps a statement from early runs if these are mostly outdated, for example because it reads a hot row.
#[derive(Debug, Default)]
pub(crate) struct EarlyBackoff {
    /// The runs that wait for their timestamp after the next outdated one.
    pause: Cell<u32>,
    /// The runs that remain of the present pause.
    left: Cell<u32>,
}

impl EarlyBackoff {
    /// Counts a run. Returns whether it may be early.
    pub(crate) fn admits(&self) -> bool {
        self.left.replace(self.left.get().saturating_sub(1)) == 0
    }

    pub(crate) fn note(&self, outcome: EarlyOutcome) {
        let pause = self.pause.get();
        match outcome {
            EarlyOutcome::Confirmed => self.pause.set(pause / 2),
            EarlyOutcome::Outdated => {
                self.left.set(pause);
                self.pause.set(knob::early_pause_max().min(2 * pause + 1));
            }
        }
    }
}

/// Whether the state of a session lets its next statement begin early.
pub(crate) fn allows_early(
    open: &OpenTransaction,
    objects: &SessionObjects,
    services: &Services,
) -> bool {
    // A statement can move a cursor, and the rows of new tables cannot be undone.
    !open.has_changed_catalog()
        && !open.has_new_tables()
        && !open.has_refused_tables()
        && objects.cursors().is_empty()
        && !services.source.lacks_majority()
}

impl Session {
    /// Runs a statement early, without its commit. Returns `None` if it must run as usual. The client has not received anything then.
    pub(crate) async fn run_early(
        &mut self,
        request: &Request,
        open: &Rc<OpenTransaction>,
    ) -> Result<Option<Completion>, SqlError> {
        let prepared = &request.prepared;
        let Work::Planned(slot) = &prepared.work else { return Ok(None) };
        let Some(catalog) = self.services.catalog.newest() else { return Ok(None) };
        let is_possible = slot.borrow().as_ref().is_none_or(|planned| planned.may_begin_early)
            && allows_early(open, &self.objects, &self.services);
        if !is_possible || !prepared.backoff.admits() || !open.txn.begin_early(catalog.version()) {
            return Ok(None);
        }
        let mark = self.replies.mark();
        let savepoint = open.txn.savepoint_count();
        let draws = open.volatile.draw_count();
        let result = self.try_early(request, open).await;

        let confirmed = open.txn.end_early(savepoint == open.txn.savepoint_count());
        let confirmed = async { Ok(confirmed.await?) };
        let outcome = match &result {
            // The session's cancel request or timeout is used up.
            Err(error) if error.state.0.starts_with(b"57") => Ok(EarlyOutcome::Confirmed),
            _ => Self::guarded(&self.inbox, self.statement_expiry(), confirmed).await,
        };
        let mut undone = Ok(());
        // The cursor of an outdated statement ends before its writes are undone.
        let result = (outcome == Ok(EarlyOutcome::Confirmed)).then_some(result);
        if result.is_none() {
            assert!(self.replies.rewind(mark), "the rows of an early statement were sent");
            open.volatile.give_back(draws, &self.sequences, &self.services.common.numbers);
            if savepoint < open.txn.savepoint_count() {
                undone = open.txn.undo_writes(savepoint).await;
                // The next run may find a new row that it must lock before these.
                open.txn.release_locks(savepoint).await;
            }
        }
        open.txn.release_savepoint(savepoint);
        undone?;
        prepared.backoff.note(outcome?);
        let Some((context, progress)) = result.transpose()? else { return Ok(None) };
        let completion = match progress {
            Progress::Sent(completion) => completion,
            Progress::Written(mut cursor) => {
                self.send_rows(&mut cursor, request.formats.as_ref(), 0).await?
            }
        };
        self.conclude(&context).map(|()| Some(completion))
    }

    /// Plans and runs a statement that has begun early. Sets a savepoint if it may lock rows.
    async fn try_early(
        &mut self,
        request: &Request,
        open: &Rc<OpenTransaction>,
    ) -> Result<(Rc<ExecContext>, Progress), SqlError> {
        self.open_transaction(request.autocommit).await?;
        let planned = self.current_plan(&request.prepared, &request.parameters, open).await?;
        if !planned.may_begin_early {
            open.txn.refuse_early()?;
        }
        let context = self.announce(request, &planned, open)?;
        if planned.tables.iter().any(|(_, mode)| TableLockMode::AccessShare < *mode) {
            open.txn.set_savepoint();
        }
        let progress = if planned.plan.root.target().is_some() {
            Progress::Written(Box::new(self.start(&planned, &context).await?))
        } else {
            let mut cursor = self.start(&planned, &context).await?;
            Progress::Sent(self.send_rows(&mut cursor, request.formats.as_ref(), 0).await?)
        };
        Ok((context, progress))
    }
}
