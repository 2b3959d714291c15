//! The part of the session in routines: COMMIT and ROLLBACK in them, and the cursors that they return.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use crate::run::{Completion, Request, describe};
use crate::session::Session;
use shardforge_base::border::Critical;
use shardforge_base::error::SqlError;
use shardforge_ddl as ddl;
use shardforge_execute::cursor::Cursor;
use shardforge_execute::planned::plain;
use shardforge_execute::run::Pending;
use shardforge_parser::ast::{Fetch, Statement};
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::routine_state::{RoutineCursor, finish_queries, move_named};
use shardforge_sql::context::routines::{TransactionControl, TransactionRequest};
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::context::wire::{Encoder, Formats};
use shardforge_sql::protocol::ClientReply;

impl Session {
    /// Runs a CALL or DO that is the only statement of its transaction, and commits.
    pub(crate) async fn run_procedure(
        &mut self,
        request: &Request,
        statement: &Statement,
        open: &Rc<OpenTransaction>,
    ) -> Result<Completion, SqlError> {
        let mut has_ended = false;
        let result: Result<Completion, SqlError> = async {
            let context = self.context(open, &request.parameters);
            let completion = if let Statement::Call(_) = statement {
                let planned =
                    self.current_plan(&request.prepared, &request.parameters, open).await?;
                request.check_parameters(&planned)?;
                let work = Box::pin(Cursor::start(&planned, &context));
                let mut cursor = self.serve_procedure(work, &context, &mut has_ended).await?;
                if let (None, Some(fields)) = (&request.formats, &planned.fields) {
                    self.replies
                        .push(ClientReply::RowDescription(describe(fields, &Formats::All(0))));
                }
                let completion = self.send_rows(&mut cursor, request.formats.as_ref(), 0).await?;
                self.conclude(&context)?;
                completion
            } else {
                let work = Box::pin(ddl::run(statement, &context));
                Completion::Tag(self.serve_procedure(work, &context, &mut has_ended).await?)
            };
            self.statement_done().await.map(|()| completion)
        }
        .await;
        self.objects.has_ended_transaction.set(has_ended && result.is_err());
        result
    }

    /// Polls the work, and ends the transaction whenever it requests that. A commit is never cancelled.
    async fn serve_procedure<T>(
        &mut self,
        mut work: Pending<'_, T>,
        context: &ExecContext,
        has_ended: &mut bool,
    ) -> Result<T, SqlError> {
        let control = Rc::new(TransactionControl::default());
        let inbox = Rc::clone(&self.inbox);
        context.nesting.control.set(Some(Rc::clone(&control)));
        let mut open = Rc::clone(&context.open);
        let mut result = None;
        let first_modes = self.default_modes();
        loop {
            // Run the routine until it finishes or has a request.
            let next = poll_fn(|task| match work.as_mut().poll(task) {
                Poll::Ready(done) => {
                    result = Some(done);
                    Poll::Ready(Ok(None))
                }
                Poll::Pending => control
                    .request
                    .take()
                    .map_or(Poll::Pending, |request| Poll::Ready(Ok(Some(request)))),
            });
            let expiry = self.statement_expiry();
            let request = Self::guarded(&inbox, expiry, self.with_notices(pin!(next))).await?;
            self.conclude(
                request.as_ref().map_or(context, |(request_context, _)| &**request_context),
            )?;
            if let Some(result) = result.take() {
                context.nesting.control.take();
                return result;
            }
            // Perform the request. COMMIT and ROLLBACK begin a new transaction at once.
            match request.map(|(_, transaction_request)| transaction_request) {
                Some(TransactionRequest::End { commits, chain }) => {
                    let modes = self.transactions.modes().unwrap_or(first_modes);
                    if commits {
                        self.commit_block().await?;
                    } else {
                        self.transactions.abort(&self.services, self.transactions.block).await;
                        self.settings.transaction_ended(false);
                    }
                    *has_ended = true;
                    self.transactions.began = self.services.clock.now().mono;
                    open = self
                        .begin_in_procedure(if chain { modes } else { self.default_modes() })
                        .await?;
                }
                Some(TransactionRequest::Set(modes)) if open.routines.borrow().is_fresh => {
                    // The isolation level of an open transaction cannot be changed.
                    let notifications = open.notifications().take();
                    self.transactions.open = None;
                    Critical::new(open.abort(&self.services)).await;
                    open = self.begin_in_procedure(modes).await?;
                    open.notifications().replace(notifications);
                }
                Some(TransactionRequest::Set(modes)) => {
                    self.transactions.set_modes(modes);
                    open.read_only.set(modes.read_only);
                }
                Some(TransactionRequest::Continue) | None => {}
            }
            // The routine continues with a context of the transaction that is open now.
            self.flow_guarded().await?;
            control.reply.set(Some(self.context(&open, &Rc::from([]))));
        }
    }

    async fn begin_in_procedure(&mut self, modes: Modes) -> Result<Rc<OpenTransaction>, SqlError> {
        self.transactions.set_modes(modes);
        let open = self.open_transaction(false).await?;
        open.routines.borrow_mut().is_fresh = true;
        Ok(open)
    }

    /// Returns the columns of the cursor that a routine has opened under a name.
    pub(crate) fn routine_cursor_fields(&self, name: &str) -> Option<Rc<[Field]>> {
        let mut state = self.transactions.open.as_ref()?.routines.borrow_mut();
        let fields =
            &state.cursors(self.settings.security().compartment).get(name)?.result.ty.fields;
        Some(fields.iter().map(|(name, ty)| plain(name, ty.clone())).collect())
    }

    /// Lets the cursors of routines read their remaining rows.
    pub(crate) async fn finish_routine_queries(
        &mut self,
        open: &Rc<OpenTransaction>,
    ) -> Result<(), SqlError> {
        let context = self.context(open, &Rc::from([]));
        let result =
            Self::guarded(&self.inbox, self.statement_expiry(), finish_queries(&context)).await;
        self.conclude(&context).and(result)
    }

    /// Runs FETCH or MOVE, and returns its tag. Returns `None` if no routine has opened the cursor.
    pub(crate) async fn fetch_of_routine(
        &mut self,
        fetch: &Fetch,
        formats: Option<&Formats>,
    ) -> Result<Option<String>, SqlError> {
        let name = &fetch.name.text;
        let Some((fields, open)) =
            self.routine_cursor_fields(name).zip(self.transactions.open.clone())
        else {
            return Ok(None);
        };
        let context = self.context(&open, &Rc::from([]));
        let work = move_named(name, fetch.direction, &context);
        let moved = Self::guarded(&self.inbox, self.statement_expiry(), work).await;
        let moved = self.conclude(&context).and(moved)?;
        let Some((RoutineCursor { result, .. }, places)) = moved else { return Ok(None) };
        let count = places.len();
        if fetch.is_move {
            return Ok(Some(format!("MOVE {count}")));
        }
        if formats.is_none() {
            self.replies.push(ClientReply::RowDescription(describe(&fields, &Formats::All(0))));
        }
        let encoder = Encoder::new(
            formats,
            Rc::clone(&context.facts.zone),
            context.facts.style,
            Some(&*context),
        );
        for at in places {
            self.replies
                .row(fields.len(), |out| encoder.encode(&fields, &result.rows.borrow()[at], out))?;
            self.flow_guarded().await?;
        }
        Ok(Some(format!("FETCH {count}")))
    }
}
