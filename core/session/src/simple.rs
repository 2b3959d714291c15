//! The simple query protocol: a string with one or more statements.

use std::rc::Rc;

use crate::cache::Lookup;
use crate::inbox::Signal;
use crate::prepared::{PortalState, Prepared};
use crate::run::{Completion, Request};
use crate::session::{End, Flow, Session};
use crate::transaction::Block;
use shardforge_base::error::{ErrorCause, SqlError, sqlstate};
use shardforge_parser::Parsed;
use shardforge_parser::ast::Runner;
use shardforge_sql::context::activity::describe_deadlock;
use shardforge_sql::context::services::SessionSignal;
use shardforge_sql::protocol::{ClientReply, NoticeSeverity};

impl Session {
    /// Handles a Query message, including ReadyForQuery.
    pub(crate) async fn simple_query(&mut self, sql: &str) -> Flow {
        self.portals.remove("");
        self.statements.unnamed = None;
        let result = match self.begin_text(sql) {
            Ok(converted) => self.run_script(converted.as_deref().unwrap_or(sql)).await,
            Err(error) => Err(error),
        };
        self.services.pause_if_spent().await;
        self.end_running();
        if let Err(error) = result {
            self.fail(error).await?;
        }
        self.ready();
        Ok(())
    }

    /// Begins the work for a text of the client. With `standard_conforming_strings = off`, returns the text to parse in its place.
    #[inline]
    pub(crate) fn begin_text(&mut self, sql: &str) -> Result<Option<String>, SqlError> {
        if self.settings.hot().has_escapes
            && let Some(converted) = self.settings_view().conforming(sql)
        {
            self.begin_running(&converted.text);
            converted
                .warnings
                .into_iter()
                .for_each(|warning| self.tell(NoticeSeverity::Warning, warning));
            return converted.refusal.map_or(Ok(Some(converted.text)), Err);
        }
        self.begin_running(sql);
        Ok(None)
    }

    /// Sends an error to the client. The transaction is rolled back, as far as its newest savepoint if it has one. An
    /// explicit transaction block becomes a failed one.
    pub(crate) async fn fail(&mut self, error: SqlError) -> Flow {
        // A transaction timeout or a termination ends the session.
        if error.state == sqlstate::TRANSACTION_TIMEOUT {
            return Err(End::Fatal(error));
        } else if error.state == sqlstate::QUERY_CANCELED && self.inbox.is_terminated() {
            return Err(self.end_of(Signal::Stopped));
        }

        // Record the failure for the audit log and the statistics.
        let services = Rc::clone(&self.services);
        self.drop_closed_cursors();
        self.audit_error(&error);
        self.objects.audit.pace_denials(&services).await;
        self.transactions.journal.end();
        self.add_notices();
        let mut error = shown(error);
        self.observe_failure(&error);

        // Describe a deadlock by the processes that take part in it.
        if let Some(ErrorCause::Deadlock(cycle)) = &error.cause
            && let Some(processes) = Box::pin(describe_deadlock(&services, cycle)).await
        {
            error.detail = Some(processes);
        }

        // Roll back to the newest savepoint, or else abort the whole transaction.
        if self.fail_to_savepoint().await {
            self.replies.push(ClientReply::Error(error));
            return Ok(());
        }
        let then = match self.transactions.block {
            Block::Idle | Block::Implicit | Block::Batch => Block::Idle,
            Block::Explicit | Block::Failed => Block::Failed,
        };
        self.stop_portals(then == Block::Failed);
        self.transactions.abort(&services, then).await;
        // The settings of a failed block are restored when the block ends.
        if then == Block::Idle {
            self.settings.transaction_ended(false);
        }
        self.replies.push(ClientReply::Error(error));
        Ok(())
    }

    /// Closes all portals, because their cursors belong to the transaction that ends. Only SQL cursors that an earlier
    /// transaction has kept remain open.
    pub(crate) fn end_transaction_portals(&mut self) {
        self.stop_portals(false);
    }

    /// Drops the cursors of the transaction. The portals of a failed block keep their names until it ends.
    fn stop_portals(&mut self, keeps_names: bool) {
        self.portals.retain(|portal| match &portal.state {
            PortalState::Declared(cursor) if cursor.line.tracking.is_held.get() => true,
            _ => {
                portal.state = PortalState::Done;
                keeps_names
            }
        });
    }

    async fn run_script(&mut self, sql: &str) -> Result<(), SqlError> {
        let mut failed = None;
        match self.cached_statement(uncommented(sql)) {
            Lookup::Hit(hit) => {
                if let Some(result) = self.run_cached(uncommented(sql), hit).await {
                    return result;
                }
            }
            Lookup::Failed(key) => failed = Some((key, self.last_catalog().version())),
            Lookup::Excluded => {}
        }
        let mut statements =
            self.parsed(sql, shardforge_parser::parse).await?.into_iter().peekable();
        if statements.peek().is_none() {
            self.check_retirement()?;
            self.replies.push(ClientReply::EmptyQueryResponse);
            return Ok(());
        }
        let several = 1 < statements.len();
        while let Some(parsed) = statements.next() {
            self.services.pause_if_spent().await;
            let is_last = statements.peek().is_none();
            self.run_parsed(sql, parsed, several, is_last).await?;
            if !is_last {
                self.flow_guarded().await?;
                self.start_timeout();
            }
        }
        // With an older catalog, the reason may have been a table that was still missing.
        if let Some((key, version)) = failed
            && version == self.last_catalog().version()
        {
            self.add_to_cache(key, None);
        }
        Ok(())
    }

    async fn run_parsed(
        &mut self,
        sql: &str,
        parsed: Parsed,
        several: bool,
        is_last: bool,
    ) -> Result<(), SqlError> {
        let text: Rc<str> = Rc::from(sql.get(parsed.range.clone()).unwrap_or(sql));
        let statement = Rc::new(parsed.statement);
        let runner = statement.properties().runner;
        if several && self.transactions.block.is_absent() && runner != Runner::Block {
            self.transactions.enter(Block::Implicit, None);
        }
        let prepared = Rc::new(Prepared::raw(text, statement));
        let autocommit = !several;
        let request = Request { prepared, parameters: Rc::from([]), formats: None, autocommit };
        let completion = self.run_retried(&request).await?;
        if is_last && matches!(self.transactions.block, Block::Implicit | Block::Batch) {
            self.keep_cursors().await?;
            self.end_transaction_portals();
            self.commit_block().await?;
        }

        self.complete(&request.prepared, completion);
        Ok(())
    }

    /// Ends the session at an empty query between two transactions, if the node drains.
    ///
    /// A pool tests a connection with such a query. It then takes another one, and the application gets no error.
    pub(crate) fn check_retirement(&self) -> Result<(), SqlError> {
        let is_in_block = matches!(self.transactions.block, Block::Explicit | Block::Failed);
        if !self.inbox.is_retiring() || is_in_block || self.transactions.open.is_some() {
            return Ok(());
        }
        self.handle.interrupt(true);
        Err(SqlError::new(sqlstate::QUERY_CANCELED, "the node is shutting down"))
    }

    pub(crate) fn complete(&mut self, prepared: &Prepared, completion: Completion) {
        match completion {
            Completion::Tag(tag) => {
                self.observe_success(prepared, &tag);
                self.replies.push(ClientReply::CommandComplete(tag));
            }
            Completion::Empty => self.replies.push(ClientReply::EmptyQueryResponse),
            Completion::Suspended => self.replies.push(ClientReply::PortalSuspended),
        }
    }
}

/// Replaces internal error codes by those that clients see, and shortens long texts.
fn shown(mut error: SqlError) -> SqlError {
    if matches!(error.state, sqlstate::STATEMENT_RETRY | sqlstate::SCHEMA_RETRY) {
        error.state = sqlstate::SERIALIZATION_FAILURE;
    }
    error.shortened()
}

/// Removes a comment at the end, such as one with a `traceparent`, which would keep each statement out of the plan cache. If it
/// only looks like a comment, the rest has an open quote or comment, and the cache refuses that.
fn uncommented(sql: &str) -> &str {
    let parts = sql
        .strip_suffix(';')
        .unwrap_or(sql)
        .strip_suffix("*/")
        .and_then(|rest| rest.rsplit_once(" /*"));
    parts
        .filter(|(_, comment)| !comment.contains('*') && !comment.ends_with('/'))
        .map_or(sql, |(statement, _)| statement)
}
