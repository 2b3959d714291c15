//! SQL cursors: DECLARE, FETCH, MOVE and CLOSE. A cursor is a portal, as in PostgreSQL, so that the extended protocol can
//! describe and execute it.

use std::pin::pin;
use std::rc::Rc;

use crate::declared::{Declared, SharedCursor};
use crate::prepared::{Portal, PortalState, Prepared, Work};
use crate::run::{Completion, Request, describe};
use crate::session::Session;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_base::{limit, work};
use shardforge_execute::cursor::Cursor;
use shardforge_parser::ast::{DeclareCursor, Fetch, FetchDirection, Name, Scroll, Statement};
use shardforge_sql::context::current_row::CursorTracking;
use shardforge_sql::context::objects::{CursorLine, KeptMemory};
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::context::wire::{Encoder, Formats};
use shardforge_sql::protocol::ClientReply;
use shardforge_value::datum::Row;

/// What happens to the rows that a cursor passes.
struct Output<'a> {
    prepared: &'a Prepared,
    /// The formats of the columns. `None` for MOVE, which sends no rows.
    formats: Option<Formats>,
    count: u64,
}

impl Session {
    /// DECLARE.
    pub(crate) async fn declare(
        &mut self,
        declare: &DeclareCursor,
        request: &Request,
        open: &Rc<OpenTransaction>,
    ) -> Result<String, SqlError> {
        let name = &declare.name.text;

        // Check that the session can declare a cursor with this name.
        if !declare.hold && self.transactions.block.is_absent() {
            let message = "DECLARE CURSOR can only be used in transaction blocks";
            return Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        if self.portals.contains_key(name) || self.routine_cursor_fields(name).is_some() {
            let message = format!("cursor \"{name}\" already exists");
            return Err(SqlError::new(sqlstate::DUPLICATE_CURSOR, message));
        }
        if limit::PREPARED_MAX <= self.portals.len() {
            let message = "too many portals";
            return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message));
        }

        // Plan the query with the parameters of DECLARE, and start it.
        let text = Rc::clone(&request.prepared.text);
        let query = Rc::new(Statement::Query(declare.query.clone()));
        let mut prepared = Prepared::raw(Rc::clone(&text), query);
        prepared.parameters.clone_from(&request.prepared.parameters);
        let plan = self.current_plan(&prepared, &request.parameters, open).await?;
        prepared.fields.clone_from(&plan.fields);
        let context = self.context(open, &request.parameters);
        let source = Cursor::start_as(&plan, &context, !declare.hold || plan.locks_rows()).await?;

        // Register the cursor for `pg_cursors` and WHERE CURRENT OF.
        let line = self.objects.add_cursor(CursorLine {
            name: name.clone(),
            statement: text,
            is_holdable: declare.hold,
            is_binary: declare.binary,
            tracking: CursorTracking::begin(&plan.plan.fields, &plan.tables, &context)?,
            is_scrollable: declare.scroll != Scroll::No,
            portal: Default::default(),
            is_closed: Default::default(),
            created: self.services.clock.now().wall,
        });
        let memory = KeptMemory::new(&self.objects);
        let mut cursor = Declared::new(source, declare.scroll, memory, line);

        // Outside a block the transaction ends with this statement, so the cursor must keep its rows now.
        if !self.in_block() {
            cursor.keep().await?;
        }

        // Store the cursor as a portal.
        let portal = Portal {
            prepared: Rc::new(prepared),
            parameters: Rc::clone(&request.parameters),
            formats: Formats::All(i16::from(declare.binary)),
            state: PortalState::Declared(cursor.shared(plan.fields.clone())),
            depth: self.transactions.savepoints.len(),
            sent_rows: 0,
            memory: None,
            line: None,
        };
        self.portals.insert(name.clone(), portal);
        self.account_portal(name)?;
        Ok("DECLARE CURSOR".to_owned())
    }

    /// Reads the remaining rows of the cursors that remain open after the transaction. Call this before its commit.
    pub(crate) async fn keep_cursors(&mut self) -> Result<(), SqlError> {
        let is_declared = |portal: &Portal| matches!(portal.state, PortalState::Declared(_));
        if !self.portals.values().any(is_declared) {
            return Ok(());
        }
        let inbox = Rc::clone(&self.inbox);
        let expiry = self.statement_expiry();
        let portals = &mut self.portals;
        let work = async {
            for portal in portals.values_mut() {
                if let PortalState::Declared(cursor) = &mut portal.state
                    && cursor.line.is_holdable
                    && !cursor.line.tracking.is_held.get()
                {
                    cursor.enter()?.keep().await?;
                    portal.depth = 0;
                }
            }
            Ok(())
        };
        Self::guarded(&inbox, expiry, work).await
    }

    /// Makes the portal of a query an SQL cursor without SCROLL. asyncpg skips the rows of its portals with MOVE.
    async fn declare_portal(&mut self, name: &str) -> Result<(), SqlError> {
        let is_open = |portal: &&mut Portal| {
            matches!(portal.state, PortalState::Fresh | PortalState::Running(_))
                && matches!(portal.prepared.work, Work::Planned(_))
                && portal.prepared.fields.is_some()
        };
        let Some(portal) = self.portals.get_mut(name).filter(is_open) else { return Ok(()) };
        let prepared = Rc::clone(&portal.prepared);
        let parameters = Rc::clone(&portal.parameters);
        let created = portal.line.take().map(|line| line.created);
        let source = match std::mem::replace(&mut portal.state, PortalState::Done) {
            PortalState::Running(source) => *source,
            _ => self.start_portal(&prepared, &parameters).await?, // it is fresh
        };
        self.conclude(source.context())?;
        let line = self.objects.add_cursor(CursorLine {
            name: name.to_owned(),
            statement: Rc::clone(&prepared.text),
            is_holdable: false,
            is_binary: false,
            tracking: CursorTracking::default(),
            is_scrollable: false,
            portal: Default::default(),
            is_closed: Default::default(),
            created: created.unwrap_or_else(|| self.services.clock.now().wall),
        });
        let cursor = Declared::new(source, Scroll::No, KeptMemory::new(&self.objects), line);
        if let Some(portal) = self.portals.get_mut(name) {
            portal.state = PortalState::Declared(
                cursor.after(portal.sent_rows).shared(prepared.fields.clone()),
            );
        }
        Ok(())
    }

    /// FETCH and MOVE.
    pub(crate) async fn fetch(
        &mut self,
        fetch: &Fetch,
        formats: Option<&Formats>,
    ) -> Result<String, SqlError> {
        let name = &fetch.name.text;
        if let Some(tag) = Box::pin(self.fetch_of_routine(fetch, formats)).await? {
            return Ok(tag);
        }
        Box::pin(self.declare_portal(name)).await?;
        let Some(Portal {
            state: PortalState::Declared(cursor),
            prepared,
            formats: portal_formats,
            ..
        }) = self.portals.get(name)
        else {
            return Err(no_cursor(name));
        };
        let cursor = Rc::clone(cursor);
        let prepared = Rc::clone(prepared);
        let own_formats = portal_formats.clone();
        if let (None, false, Some(fields)) = (formats, fetch.is_move, &prepared.fields) {
            self.replies.push(ClientReply::RowDescription(describe(fields, &own_formats)));
        }
        let formats = formats.cloned().unwrap_or(own_formats);
        let formats = (!fetch.is_move).then_some(formats);
        let mut output = Output { prepared: &prepared, formats, count: 0 };
        self.run_fetch(&cursor, fetch.direction, &mut output).await?;
        self.account_portal(name)?;
        let verb = if fetch.is_move { "MOVE" } else { "FETCH" };
        Ok(format!("{verb} {}", output.count))
    }

    async fn run_fetch(
        &mut self,
        cursor: &SharedCursor,
        direction: FetchDirection,
        output: &mut Output<'_>,
    ) -> Result<(), SqlError> {
        let inbox = Rc::clone(&self.inbox);
        let mut cursor = cursor.enter()?;
        loop {
            let expiry = self.statement_expiry();
            let rows = {
                let next = pin!(cursor.next_rows(direction, output.count));
                Self::guarded(&inbox, expiry, self.with_notices(next)).await
            };
            // The settings that a query changes apply only to the role that has declared it.
            let context = Rc::clone(cursor.context());
            if context.facts.user.oid != self.role().oid {
                context.take_setting_changes();
            }
            let rows = self.conclude(&context).and(rows)?;
            if rows.is_empty() {
                return Ok(());
            }
            self.pass(&cursor, rows, output).await?;
        }
    }

    /// Removes the portals of the cursors that routines have closed.
    #[inline]
    pub(crate) fn drop_closed_cursors(&mut self) {
        if self.objects.has_closed_cursors.take() {
            self.portals.retain(|portal| !matches!(&portal.state, PortalState::Declared(cursor) if cursor.line.is_closed.get()));
        }
    }

    /// Sends rows to the client, or only counts them.
    async fn pass(
        &mut self,
        cursor: &Declared,
        rows: Vec<Row>,
        output: &mut Output<'_>,
    ) -> Result<(), SqlError> {
        output.count += rows.len() as u64;
        let (Some(fields), Some(formats)) = (&output.prepared.fields, &output.formats) else {
            return Ok(());
        };
        let hot = self.settings.hot();
        let encoder =
            Encoder::new(Some(formats), Rc::clone(&hot.zone), hot.style, Some(&**cursor.context()));
        for row in &rows {
            self.replies.row(fields.len(), |out| encoder.encode(fields, row, out))?;
            if work::is_slice_spent() {
                self.flow_guarded().await?;
            }
        }
        self.flow_guarded().await
    }

    /// Executes the portal of an SQL cursor: sends its next rows.
    pub(crate) async fn execute_cursor(
        &mut self,
        name: &str,
        cursor: Rc<SharedCursor>,
        rows_max: u32,
    ) -> Result<Completion, SqlError> {
        let portal = self.portals.get(name).map(|p| (Rc::clone(&p.prepared), p.formats.clone()));
        let Some((prepared, formats)) = portal else { return Err(no_cursor(name)) };
        let mut output = Output { prepared: &prepared, formats: Some(formats), count: 0 };
        let count = if rows_max == 0 { i64::MAX } else { i64::from(rows_max) };
        let result = self.run_fetch(&cursor, FetchDirection::Forward(count), &mut output).await;
        if let Some(portal) = self.portals.get_mut(name) {
            portal.state = PortalState::Declared(cursor);
        }
        result?;
        Ok(match rows_max {
            0 => Completion::Tag(format!("SELECT {}", output.count)),
            max if output.count < u64::from(max) => {
                Completion::Tag(format!("SELECT {}", output.count))
            }
            _ => Completion::Suspended,
        })
    }

    /// CLOSE.
    pub(crate) fn close_cursor(&mut self, name: Option<&Name>) -> Result<String, SqlError> {
        if let Some(open) = &self.transactions.open {
            let mut state = open.routines.borrow_mut();
            let cursors = state.cursors(self.settings.security().compartment);
            match name {
                Some(name) if cursors.remove(&name.text).is_some() => {
                    return Ok("CLOSE CURSOR".to_owned());
                }
                Some(_) => {}
                None => cursors.clear(),
            }
        }
        let Some(name) = name else {
            // The portal that runs this statement has the state `Done`.
            self.portals.retain(|portal| matches!(portal.state, PortalState::Done));
            return Ok("CLOSE CURSOR ALL".to_owned());
        };
        match self.portals.remove(&name.text) {
            Some(_) => Ok("CLOSE CURSOR".to_owned()),
            None => Err(no_cursor(&name.text)),
        }
    }
}

fn no_cursor(name: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
}
