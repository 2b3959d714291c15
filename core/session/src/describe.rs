//! The message Describe, and schema changes between Parse and the first Execute.
//!
//! PostgreSQL's Parse locks the tables. Here it waits for their running schema changes, and otherwise needs no transaction. So a
//! change can begin before Execute. The statement then takes the new columns, as long as its replies are in the session's
//! buffer. A transaction block registers the tables before it sends these replies.

use std::rc::{Rc, Weak};

use crate::extended::no_portal;
use crate::prepared::{PortalState, Prepared, Work, is_result_changed};
use crate::replies::Mark;
use crate::run::Request;
use crate::session::{Flow, Session};
use crate::transaction::Block;
use shardforge_base::error::SqlError;
use shardforge_execute::planned::ParameterHints;
use shardforge_kv::knob;
use shardforge_parser::ast::Statement;
use shardforge_sql::context::wire::Formats;
use shardforge_sql::protocol::{ClientReply, ClientRequest};
use shardforge_value::types::DataType;

/// The statement of the last Parse, until the end of the next Execute.
pub(crate) struct JustParsed {
    name: String,
    prepared: Weak<Prepared>,
    /// The position of its ParseComplete.
    since: Mark,
    /// The positions and formats of the RowDescription for the statement and for a portal.
    descriptions: [Option<(Mark, Formats)>; 2],
    /// The number of messages since.
    messages: u8,
}

impl JustParsed {
    /// Counts a message. Returns whether even a full buffer waits for it: Bind, two Describe and Execute may follow a Parse.
    pub(crate) fn delays_replies(&mut self, next: &ClientRequest) -> bool {
        use ClientRequest::{Bind, DescribePortal, DescribeStatement, Execute};
        self.messages = self.messages.saturating_add(1);
        self.messages <= 4
            && matches!(
                next,
                Bind { .. } | DescribePortal(_) | DescribeStatement(_) | Execute { .. }
            )
    }
}

impl Session {
    /// Replies to a Parse that has added a statement.
    pub(crate) fn complete_parse(&mut self, name: String) {
        let prepared = self.statements.get(&name).map_or_else(Weak::new, Rc::downgrade);
        let since = self.replies.mark();
        let descriptions = [None, None];
        self.just_parsed = Some(JustParsed { name, prepared, since, descriptions, messages: 0 });
        self.replies.push(ClientReply::ParseComplete);
    }

    /// Whether the client has received nothing about a statement.
    fn is_unreported(&self, prepared: &Rc<Prepared>) -> bool {
        self.just_parsed.as_ref().is_some_and(|parsed| {
            parsed.prepared.as_ptr() == Rc::as_ptr(prepared)
                && self.replies.is_buffered(parsed.since)
        })
    }

    pub(crate) fn describe_statement(&mut self, name: &str) -> Result<(), SqlError> {
        let prepared = self.prepared(name)?;
        self.check_describable(&prepared)?;
        let oids = prepared.parameters.iter().map(DataType::oid).collect();
        self.replies.push(ClientReply::ParameterDescription(oids));
        self.send_description(&prepared, Formats::All(0));
        Ok(())
    }

    pub(crate) fn describe_portal(&mut self, name: &str) -> Result<(), SqlError> {
        let portal = self.portals.get(name).ok_or_else(|| no_portal(name))?;
        let prepared = Rc::clone(&portal.prepared);
        let formats = portal.formats.clone();
        self.check_describable(&prepared)?;
        self.send_description(&prepared, formats);
        Ok(())
    }

    /// Fails with 25P02 for a statement with rows in a failed block.
    fn check_describable(&self, prepared: &Prepared) -> Result<(), SqlError> {
        let is_refused = self.transactions.block == Block::Failed && prepared.fields.is_some();
        let statement = prepared.statement.as_ref().filter(|_| is_refused);
        statement.map_or(Ok(()), |statement| self.check_runnable(statement))
    }

    fn send_description(&mut self, prepared: &Rc<Prepared>, formats: Formats) {
        let Some(fields) = prepared.described(&formats) else {
            return self.replies.push(ClientReply::NoData);
        };
        if self.is_unreported(prepared) {
            let mut slots = self.just_parsed.iter_mut().flat_map(|parsed| &mut parsed.descriptions);
            match (slots.find(|slot| slot.is_none()), &formats) {
                (Some(slot), Formats::All(_)) => *slot = Some((self.replies.mark(), formats)),
                _ => self.just_parsed = None, // the columns are final
            }
        }
        self.replies.push(ClientReply::RowDescription(fields));
    }

    /// Whether a schema change may be running on a table of a new statement.
    pub(crate) fn has_closed_table(&self, prepared: &Prepared) -> bool {
        let Work::Planned(slot) = &prepared.work else { return false };
        let is_closed = |(table, what): &(_, _)| match &self.transactions.open {
            Some(open) => open.txn.is_closed(*table, *what),
            None => self.services.source.has_closed(*table, *what),
        };
        slot.borrow().iter().flat_map(|plan| plan.tables.iter()).any(is_closed)
    }

    /// Waits for the schema changes of a new statement's tables. Prepares it again, so that its parameters get the new types.
    pub(crate) async fn prepare_after_changes(
        &mut self,
        prepared: Rc<Prepared>,
        types: &[u32],
    ) -> Result<Prepared, SqlError> {
        let is_alone = self.transactions.block == Block::Idle && self.transactions.open.is_none();
        self.register_tables(&prepared, is_alone).await?;
        let renewed = self.prepare(&prepared.text, types).await?;
        if is_alone {
            self.transactions.abort(&self.services, Block::Idle).await;
        }
        Ok(renewed)
    }

    /// Prepares a statement again after the schema changes that may have caused its error.
    pub(crate) async fn prepare_after_error(
        &mut self,
        error: SqlError,
        text: Rc<str>,
        statement: Rc<Statement>,
        hints: ParameterHints<'_>,
    ) -> Result<Prepared, SqlError> {
        let is_alone = self.transactions.block == Block::Idle && self.transactions.open.is_none();
        let open = self.open_transaction(is_alone).await?;
        let mut result = Err(error);
        // Each round locks one more table.
        for _ in 0..knob::statement_plans_max() {
            let Err(error) = result else { break };
            self.await_definitions(error, &open).await?;
            result = self.prepare_at_once(Rc::clone(&text), Rc::clone(&statement), hints).await;
        }
        if is_alone {
            self.transactions.abort(&self.services, Block::Idle).await;
        }
        result
    }

    /// Registers the tables of a statement in the transaction. Returns true if the statement needs a new plan first, as after a wait.
    pub(crate) async fn register_tables(
        &mut self,
        prepared: &Rc<Prepared>,
        autocommit: bool,
    ) -> Result<bool, SqlError> {
        let open = self.open_transaction(autocommit).await?;
        // Only Execute needs the privileges. The caller plans again, and gets the other errors then.
        let Ok(planned) = self.plan_in(prepared, &open).await else { return Ok(true) };
        let Ok(Some(table)) = self.use_tables(&planned, &[], &open) else { return Ok(false) };
        if let Err(error) = self.await_tables(table, &planned, &[], &open).await {
            let prepared = Rc::clone(prepared);
            let parameters = Rc::from([]);
            let request = Request { prepared, parameters, formats: None, autocommit };
            let Some(block) = self.repeatable_block(&request, &error) else { return Err(error) };
            Box::pin(self.replay(block, error)).await?;
        }
        Ok(true)
    }

    /// Call this at Sync and Flush. Lets a block keep the tables of a statement that it has parsed and not executed.
    pub(crate) async fn hold_parsed_tables(&mut self) -> Flow {
        let Some(prepared) = self.unexecuted() else { return Ok(()) };
        Box::pin(async {
            self.begin_running(&prepared.text);
            let result = self.hold_tables(prepared).await;
            self.in_batch(result).await
        })
        .await
    }

    /// Returns the statement of the last Parse if a block has neither executed it nor sent its replies.
    pub(crate) fn unexecuted(&self) -> Option<Rc<Prepared>> {
        self.just_parsed.as_ref()?.prepared.upgrade().filter(|prepared| {
            self.transactions.block == Block::Explicit
                && matches!(prepared.work, Work::Planned(_))
                && self.is_unreported(prepared)
        })
    }

    pub(crate) async fn hold_tables(&mut self, mut prepared: Rc<Prepared>) -> Result<(), SqlError> {
        for _ in 0..knob::statement_plans_max() {
            if !self.register_tables(&prepared, false).await? {
                break;
            }
            let open = self.open_transaction(false).await?;
            if let Err(error) = self.plan_in(&prepared, &open).await {
                prepared = self.renew_columns(&prepared, error).await?;
            }
        }
        Ok(())
    }

    /// Executes a portal again after an error, if the cause is a change of columns that the client has not received.
    pub(crate) async fn execute_renewed(
        &mut self,
        name: &str,
        rows_max: u32,
        mut error: SqlError,
    ) -> Result<(), SqlError> {
        for _ in 0..knob::statement_plans_max() {
            let Some(old) = self.portals.get(name).map(|portal| Rc::clone(&portal.prepared)) else {
                break;
            };
            self.renew_columns(&old, error).await?;
            self.portals.get_mut(name).ok_or_else(|| no_portal(name))?.state = PortalState::Fresh;
            let Err(next) = self.continue_portal(name, rows_max).await else { return Ok(()) };
            error = next;
        }
        Err(error)
    }

    /// Prepares a statement again, and replaces it in its portals and buffered descriptions.
    ///
    /// # Errors
    ///
    /// `error`, unless that reports other columns, and the client has neither received the old ones nor given a format for each.
    async fn renew_columns(
        &mut self,
        old: &Rc<Prepared>,
        error: SqlError,
    ) -> Result<Rc<Prepared>, SqlError> {
        let is_possible = is_result_changed(&error)
            && matches!(old.work, Work::Planned(_))
            && self.is_unreported(old)
            && self.portals.values().all(|portal| {
                !Rc::ptr_eq(&portal.prepared, old) || matches!(portal.formats, Formats::All(_))
            });
        let parsed = self.just_parsed.take().filter(|parsed| {
            is_possible
                && self
                    .statements
                    .get(&parsed.name)
                    .is_some_and(|prepared| Rc::ptr_eq(prepared, old))
        });
        let Some((parsed, statement)) = parsed.zip(old.statement.clone()) else {
            return Err(error);
        };
        let types = Vec::from_iter(old.parameters.iter().cloned().map(Some));
        let new = self.prepare_statement(old.text.clone(), statement, (&types, &old.rules)).await?;
        self.statements.remove(&parsed.name);
        self.add_prepared(parsed.name.clone(), new, false)?;
        let new = self.prepared(&parsed.name)?;
        for portal in self.portals.values_mut().filter(|portal| Rc::ptr_eq(&portal.prepared, old)) {
            portal.prepared = Rc::clone(&new);
        }
        for (at, formats) in parsed.descriptions.iter().flatten() {
            let fields = new.described(formats).unwrap_or_default();
            self.replies.replace(*at, ClientReply::RowDescription(fields));
        }
        self.just_parsed = Some(JustParsed { prepared: Rc::downgrade(&new), ..parsed });
        Ok(new)
    }
}
