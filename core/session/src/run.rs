//! Runs one statement, including its transaction. Both query protocols use this module.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;

use crate::prepared::{Prepared, Work};
use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::border::Critical;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::work;
use shardforge_execute::cursor::{Cursor, Fetched};
use shardforge_execute::planned::Planned;
use shardforge_parser::ast::{Runner, Statement};
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::{ExecContext, SessionState};
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::context::wire::Formats;
use shardforge_sql::protocol::{ClientReply, FieldDescription};
use shardforge_value::datum::Datum;

/// A statement to run.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) prepared: Rc<Prepared>,
    pub(crate) parameters: Rc<[Datum]>,
    /// Formats of the result's columns. `None` in the simple protocol, which sends text and describes the columns
    /// first.
    pub(crate) formats: Option<Formats>,
    /// Whether the statement is the only one of its transaction, provided that no block is open.
    pub(crate) autocommit: bool,
}

impl Request {
    /// Fails with 42P02 if the plan has a parameter without a value.
    #[inline]
    pub(crate) fn check_parameters(&self, planned: &Planned) -> Result<(), SqlError> {
        if self.parameters.len() < planned.parameters.len() {
            let message = format!("there is no parameter ${}", self.parameters.len() + 1);
            return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, message));
        }
        Ok(())
    }
}

/// The last reply to a statement.
#[derive(Debug)]
pub(crate) enum Completion {
    /// CommandComplete with this tag.
    Tag(String),
    /// The text was empty.
    Empty,
    /// The row limit was reached. The portal may have more rows.
    Suspended,
}

impl Session {
    /// Runs a statement once.
    pub(crate) async fn run_statement(
        &mut self,
        request: &Request,
    ) -> Result<Completion, SqlError> {
        let Some(statement) = request.prepared.statement.clone() else {
            return Ok(Completion::Empty);
        };
        self.check_runnable(&statement)?;

        // Statements that control the block or the session need no open transaction.
        if matches!(statement.properties().runner, Runner::Block | Runner::Session) {
            return self.run_control(&statement, request.formats.as_ref()).await;
        }
        self.settle_portals(&statement).await?;

        // A timestamp from another node needs a round trip, so request the first row together with it.
        if self.services.source.is_oracle_remote() {
            let open =
                self.transactions.open(&self.services, self.default_modes(), request.autocommit);
            self.services.source.keep_catalog_lease();
            Box::pin(self.read_ahead(request, &open)).await?;
            if self.services.source.is_oracle_on_peer()
                && let Some(completion) = Box::pin(self.run_early(request, &open)).await?
            {
                return Box::pin(self.statement_done()).await.map(|()| completion);
            }
        }
        let open = self.open_transaction(request.autocommit).await?;

        // Only a statement outside a block can end its transaction from within a routine.
        if statement.may_end_transaction()
            && request.autocommit
            && self.transactions.block == Block::Idle
        {
            return Box::pin(self.run_procedure(request, &statement, &open)).await;
        }

        // Run the plan, or the utility statement.
        let completion = match &request.prepared.work {
            Work::Planned(_) => {
                let planned =
                    self.current_plan(&request.prepared, &request.parameters, &open).await?;
                self.run_planned(request, &planned, &open).await?
            }
            Work::Empty | Work::Utility => {
                let inbox = Rc::clone(&self.inbox);
                let expiry = self.statement_expiry();
                let work = self.run_utility(request, &statement, &open);
                Self::guarded(&inbox, expiry, work).await?
            }
        };
        self.statement_done().await?;
        Ok(completion)
    }

    /// Fails with 25P02 in a failed transaction block, unless the statement ends the block or returns to a savepoint.
    /// Also fails if the statement needs a majority that this node does not reach.
    pub(crate) fn check_runnable(&self, statement: &Statement) -> Result<(), SqlError> {
        let ends = matches!(
            statement,
            Statement::Commit { .. }
                | Statement::Rollback { .. }
                | Statement::RollbackTo(_)
                | Statement::PrepareTransaction(_)
        );
        if self.transactions.block != Block::Failed || ends {
            return self.check_majority(statement);
        }
        let message =
            "current transaction is aborted, commands ignored until end of transaction block";
        Err(SqlError::new(sqlstate::IN_FAILED_SQL_TRANSACTION, message))
    }

    /// Returns the transaction for a statement. Begins one if none is open.
    pub(crate) async fn open_transaction(
        &mut self,
        autocommit: bool,
    ) -> Result<Rc<OpenTransaction>, SqlError> {
        let default = self.default_modes();
        let inbox = Rc::clone(&self.inbox);
        let expiry = self.statement_expiry();
        let services = Rc::clone(&self.services);
        let work = pin!(self.transactions.for_statement(&services, default, autocommit));
        Self::guarded(&inbox, expiry, work).await
    }

    /// Commits the transaction at the end of a statement, unless a transaction block is open.
    pub(crate) async fn statement_done(&mut self) -> Result<(), SqlError> {
        if self.transactions.block == Block::Idle {
            self.commit_block().await?;
        }
        Ok(())
    }

    /// Commits the open transaction. Rolls it back if that fails.
    pub(crate) async fn commit_once(&mut self) -> Result<(), SqlError> {
        let services = Rc::clone(&self.services);
        if self.temporary.in_use() {
            Box::pin(self.end_temporary_rows()).await?;
        }
        let used = work::SLICE_UNITS.saturating_sub(work::slice().saturating_sub(work::total()));
        // Resume normal priority first. The commit holds latches for which other transactions wait.
        services.clock.resume_foreground();
        let mut checked = self.check_deferred().await;
        if services.source.lacks_majority() && checked.is_ok() && self.has_implicit_writes() {
            checked = Box::pin(self.await_majority()).await.map(drop);
        }
        if let Some(open) =
            self.transactions.open.as_ref().filter(|open| open.depends_on_publications())
            && checked.is_ok()
        {
            let confirmed = Box::pin(open.confirm_publications(&services, self.lock_wait()));
            checked = Self::guarded(&self.inbox, self.statement_expiry(), confirmed).await;
        }
        if let Err(error) = checked {
            self.transactions.abort(&services, Block::Idle).await;
            return Err(error);
        }
        let txn = self.transactions.open.as_ref().map(|open| &open.txn);
        let began = txn.filter(|txn| txn.has_writes()).map(|_| services.clock.now().mono);
        if let Some(txn) = txn.filter(|txn| began.is_some() && txn.is_unlocked()) {
            let inbox = Rc::clone(&self.inbox);
            let expiry = self.statement_expiry();
            txn.interrupt_commit_by(Self::interruption(inbox, expiry));
        }
        let result = match self.pending_notifications() {
            None => self.transactions.commit(&services).await,
            Some(pending) => Box::pin(Critical::new(self.commit_and_notify(pending))).await,
        };
        if let Some(began) = began {
            self.observe_commit(began);
        }
        // The former slice continues. Otherwise a loop of commits that never wait would never pause.
        work::begin_slice(used + work::WRITE);
        result
    }

    /// Whether the open transaction has written and ends without a COMMIT statement.
    fn has_implicit_writes(&self) -> bool {
        self.transactions.block != Block::Explicit
            && self.transactions.open.as_ref().is_some_and(|open| open.txn.has_writes())
    }

    /// Creates the context in which a statement is executed.
    pub(crate) fn context(
        &self,
        open: &Rc<OpenTransaction>,
        parameters: &Rc<[Datum]>,
    ) -> Rc<ExecContext> {
        let wait = self.lock_wait();
        let context = ExecContext::new(
            Rc::clone(&self.services),
            Rc::clone(open),
            Rc::clone(parameters),
            SessionState {
                database: Rc::clone(&self.database),
                info: self.info(),
                sequences: Rc::clone(&self.sequences),
                temporary: Rc::clone(&self.temporary),
                advisory: Rc::clone(&self.advisory),
                listener: Rc::clone(&self.listener),
                objects: Rc::clone(&self.objects),
                zone: Rc::clone(&self.settings.hot().zone),
                style: self.settings.hot().style,
                disabled: self.settings.hot().disabled,
                work_bytes: self.settings.hot().work_bytes,
                settings: self.settings_view(),
                wait,
            },
        );
        Rc::new(context)
    }

    /// Describes the result of a plan, and returns the context in which it runs.
    #[inline]
    pub(crate) fn announce(
        &mut self,
        request: &Request,
        planned: &Planned,
        open: &Rc<OpenTransaction>,
    ) -> Result<Rc<ExecContext>, SqlError> {
        request.check_parameters(planned)?;
        let context = self.context(open, &request.parameters);
        if request.formats.is_none()
            && let Some(fields) = &planned.fields
        {
            let described = planned.described.get_or_init(|| describe(fields, &Formats::All(0)));
            self.replies.push(ClientReply::RowDescription(Rc::clone(described)));
        }
        Ok(context)
    }

    async fn run_planned(
        &mut self,
        request: &Request,
        planned: &Rc<Planned>,
        open: &Rc<OpenTransaction>,
    ) -> Result<Completion, SqlError> {
        let context = self.announce(request, planned, open)?;
        let mut cursor = self.start(planned, &context).await?;
        let completion = self.send_rows(&mut cursor, request.formats.as_ref(), 0).await?;
        self.conclude(&context)?;
        Ok(completion)
    }

    /// Starts a plan whose rows are all read.
    pub(crate) fn start(
        &mut self,
        planned: &Rc<Planned>,
        context: &Rc<ExecContext>,
    ) -> impl Future<Output = Result<Cursor, SqlError>> {
        self.start_as(planned, context, false)
    }

    /// As [`Cursor::start_as`]. Stops if the statement is cancelled or its timeout expires.
    pub(crate) async fn start_as(
        &mut self,
        planned: &Rc<Planned>,
        context: &Rc<ExecContext>,
        is_lazy: bool,
    ) -> Result<Cursor, SqlError> {
        let inbox = Rc::clone(&self.inbox);
        let expiry = self.statement_expiry();
        let work = pin!(Cursor::start_as(planned, context, is_lazy));
        let started = Self::guarded(&inbox, expiry, self.with_notices(work)).await;
        self.add_notices();
        started
    }

    /// Sends at most `rows_max` rows of a cursor, or all rows if it is zero.
    pub(crate) async fn send_rows(
        &mut self,
        cursor: &mut Cursor,
        formats: Option<&Formats>,
        rows_max: u64,
    ) -> Result<Completion, SqlError> {
        let inbox = Rc::clone(&self.inbox);
        let mut left = if rows_max == 0 { u64::MAX } else { rows_max };
        while 0 < left {
            cursor.expect_rows(usize::try_from(left).unwrap_or(usize::MAX));
            let expiry = self.statement_expiry();
            let next =
                Self::guarded(&inbox, expiry, self.with_notices(pin!(cursor.next(left)))).await;
            self.add_notices();
            match next? {
                Fetched::Rows(rows) => {
                    left -= u64::try_from(rows.len()).unwrap_or(left).min(left);
                    self.send_batch(cursor, &rows, formats).await?;
                    self.flow_guarded().await?;
                }
                Fetched::Finished(tag) => return Ok(Completion::Tag(tag)),
            }
        }
        Ok(Completion::Suspended)
    }

    /// Sends the replies if there are many. Waits for a slow client, and pauses if encoding them has taken long.
    pub(crate) async fn flow_guarded(&mut self) -> Result<(), SqlError> {
        if !self.replies.is_burst() {
            return Ok(());
        }
        if let Some(open) = &self.transactions.open {
            open.txn.refuse_early()?;
        }
        let inbox = Rc::clone(&self.inbox);
        let expiry = self.statement_expiry();
        let replies = &mut self.replies;
        let services = &self.services;
        let work = async {
            replies.flow().await;
            services.pause_if_spent().await;
            Ok(())
        };
        Self::guarded(&inbox, expiry, work).await
    }

    async fn send_batch(
        &mut self,
        cursor: &Cursor,
        rows: &[Vec<Datum>],
        formats: Option<&Formats>,
    ) -> Result<(), SqlError> {
        let Some(fields) = cursor.fields() else {
            return Ok(());
        };
        let encoder = cursor.encoder(formats);
        for (number, row) in rows.iter().enumerate() {
            self.replies.row(fields.len(), |out| encoder.encode(fields, row, out))?;
            if number == 0 {
                self.replies.make_room(rows.len() - 1);
            }
            if work::is_slice_spent() {
                self.flow_guarded().await?;
            }
        }
        Ok(())
    }

    /// Sends the notices of a statement, and adopts the settings that it has changed.
    pub(crate) fn conclude(&mut self, context: &ExecContext) -> Result<(), SqlError> {
        self.drop_closed_cursors();
        self.add_notices();
        for change in context.take_setting_changes() {
            // The transaction of a single statement can still fail, too.
            if !context.facts.is_confined() {
                self.apply_setting(&change, true)?;
            }
        }
        Ok(())
    }

    /// Runs the work of a statement, and sends its notices whenever it pauses or waits, unless the client is slow.
    pub(crate) fn with_notices<'a, T>(
        &'a mut self,
        mut work: Pin<&'a mut (impl Future<Output = T> + ?Sized)>,
    ) -> impl Future<Output = T> {
        let mut drained = None;
        poll_fn(move |task| {
            self.objects.notices.is_served.set(true);
            let polled = work.as_mut().poll(task);
            self.objects.notices.is_served.set(false);
            if polled.is_pending()
                && !self.objects.notices.is_empty()
                && drained.insert(self.replies.drained()).as_mut().poll(task).is_ready()
            {
                self.add_notices();
                self.replies.flush_notices();
            }
            polled
        })
    }

    /// Moves the queued notices to the replies.
    #[inline]
    pub(crate) fn add_notices(&mut self) {
        if self.objects.notices.is_empty() {
            return;
        }
        self.has_notices = true;
        for (severity, notice) in self.objects.notices.take() {
            self.tell(severity, notice);
        }
    }
}

/// Returns the column descriptions for the client.
pub(crate) fn describe(fields: &[Field], formats: &Formats) -> Rc<[FieldDescription]> {
    let described = fields.iter().enumerate().map(|(at, field)| FieldDescription {
        name: field.name.clone(),
        table_oid: field.table_oid,
        column: field.column,
        type_oid: field
            .rules
            .domain
            .filter(|_| field.ty.is_nested())
            .unwrap_or_else(|| field.ty.oid()),
        type_len: field.ty.len(),
        type_modifier: field.ty.typmod(),
        format: formats.of(at),
    });
    described.collect()
}
