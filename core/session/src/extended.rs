//! The extended query protocol: Parse, Bind, Describe, Execute, Close and Sync.
//!
//! Outside of a transaction block, all messages up to Sync form one transaction. If Sync is the next message after
//! Execute and no transaction is open, the statement commits at once. Its CommandComplete is then sent after the commit.
//! Such an Execute waits for the next message, so that no result depends on when messages arrive.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;

use crate::prepared::{Portal, PortalState, Prepared, Work};
use crate::run::{Completion, Request};
use crate::session::{Flow, Session};
use crate::transaction::Block;
use shardforge_base::error::{ErrorCause, SqlError, sqlstate};
use shardforge_base::limit;
use shardforge_execute::cursor::Cursor;
use shardforge_execute::planned::{self, PlanFacts, Planned};
use shardforge_planner::catalog::objects::TypeRules;
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::catalog::standard_domains::is_standard_domain;
use shardforge_sql::context::authority::usable_path;
use shardforge_sql::context::objects::PortalLine;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::InputSize;
use shardforge_value::types::datetime::Moment;
use shardforge_value::types::enums::USER_TYPES_START;

use shardforge_parser::ast::{Runner, Statement};
use shardforge_sql::context::objects::PreparedLine;
use shardforge_sql::context::transaction::{OpenTransaction, closed_table};
use shardforge_sql::context::wire::{self, Formats};
use shardforge_sql::protocol::ClientReply;

impl Session {
    /// Completes a message of an extended batch. After an error, all messages up to Sync are skipped.
    pub(crate) async fn in_batch(&mut self, result: Result<(), SqlError>) -> Flow {
        self.services.pause_if_spent().await;
        self.end_running();
        if let Err(error) = result {
            self.skip_to_sync = true;
            self.fail(error).await?;
            self.replies.flush();
        }
        Ok(())
    }

    pub(crate) async fn sync(&mut self) -> Flow {
        if self.just_parsed.is_some() {
            self.hold_parsed_tables().await?;
        }
        (self.skip_to_sync, self.just_parsed) = (false, None);
        if matches!(self.transactions.block, Block::Idle | Block::Implicit | Block::Batch) {
            let kept = self.keep_cursors().await;
            self.end_transaction_portals();
            let result = match kept {
                Ok(()) => self.commit_block().await,
                Err(error) => Err(error),
            };
            match result {
                Ok(()) => self.observe_sync(),
                Err(error) => self.fail(error).await?,
            }
        }
        self.ready();
        Ok(())
    }

    pub(crate) async fn parse(
        &mut self,
        name: String,
        sql: String,
        types: Vec<u32>,
    ) -> Result<(), SqlError> {
        if !name.is_empty() && self.statements.contains_key(&name) {
            let message = format!("prepared statement \"{name}\" already exists");
            return Err(SqlError::new(sqlstate::DUPLICATE_PREPARED_STATEMENT, message));
        }
        let sql = self.begin_text(&sql)?.unwrap_or(sql);
        if let Some(earlier) = self.unexecuted() {
            Box::pin(self.hold_tables(earlier)).await?;
        }
        // After a failed Parse, a Bind must not find the earlier statement.
        if name.is_empty() {
            self.statements.unnamed = None;
        }
        if self.is_of_call {
            let mut prepared = Box::pin(self.prepare_for_call(&sql)).await?;
            if self.has_closed_table(&prepared) {
                prepared = Box::pin(self.prepare_after_changes(prepared, &[])).await?.into();
            }
            self.statements.insert(name.clone(), prepared);
        } else {
            let mut prepared = self.prepare(&sql, &types).await?;
            if self.has_closed_table(&prepared) {
                prepared = Box::pin(self.prepare_after_changes(prepared.into(), &types)).await?;
            }
            self.add_prepared(name.clone(), prepared, false)?;
        }
        self.complete_parse(name);
        Ok(())
    }

    pub(crate) async fn prepare(&mut self, sql: &str, types: &[u32]) -> Result<Prepared, SqlError> {
        let text: Rc<str> = Rc::from(sql);
        let Some(parsed) = self.parsed(sql, shardforge_parser::parse_one).await? else {
            let work = Work::Empty;
            let parameters = Vec::new();
            let fields = None;
            let line = None;
            return Ok(Prepared {
                text,
                statement: None,
                work,
                parameters,
                literals: None,
                rules: Vec::new(),
                settings: None,
                fields,
                line,
                memory: RefCell::default(),
                backoff: Default::default(),
                counters: RefCell::default(),
            });
        };
        let statement = Rc::new(parsed.statement);
        self.check_runnable(&statement)?;
        let hints = self.parameter_hints(types).await?;
        let count = types.iter().rposition(|oid| is_in_catalog(*oid)).map_or(0, |at| at + 1);
        // The type of a domain's values has another OID.
        let domains = types[..count].iter().zip(&hints).map(|(oid, ty)| {
            TypeRules::of_domain(Some(*oid).filter(|oid| {
                is_in_catalog(*oid) && ty.as_ref().is_some_and(|ty| ty.oid() != *oid)
            }))
        });
        let rules = Vec::from_iter(domains);
        self.prepare_statement(text, statement, (&hints, &rules)).await
    }

    /// Plans a statement to determine its parameters and columns. After an error it waits for a schema change of its tables.
    pub(crate) async fn prepare_statement(
        &mut self,
        text: Rc<str>,
        statement: Rc<Statement>,
        hints: planned::ParameterHints<'_>,
    ) -> Result<Prepared, SqlError> {
        match self.prepare_at_once(Rc::clone(&text), Rc::clone(&statement), hints).await {
            Err(error) if closed_table(&error, &self.services).is_some() => {
                Box::pin(self.prepare_after_error(error, text, statement, hints)).await
            }
            result => result,
        }
    }

    /// Plans a statement with the catalog that the session has now.
    pub(crate) async fn prepare_at_once(
        &mut self,
        text: Rc<str>,
        statement: Rc<Statement>,
        hints: planned::ParameterHints<'_>,
    ) -> Result<Prepared, SqlError> {
        let mut prepared = Prepared::raw(text, Rc::clone(&statement));
        prepared.rules = hints.1.to_vec();
        let open = self.transactions.open.clone().filter(|open| open.has_begun());
        let plan = async |statement: &Statement| match &open {
            Some(open) => self.plan(statement, hints, open.catalog().await?),
            None => self.plan_outside(statement, hints).await,
        };

        // A statement with a plan keeps it, unless the plan depends on uncommitted schema changes.
        if let Work::Planned(slot) = &prepared.work {
            let plan = plan(&statement).await?;
            prepared.parameters = plan.parameters.clone();
            prepared.fields = plan.fields.clone();
            if open.is_none_or(|open| !open.has_own_catalog()) {
                *slot.borrow_mut() = Some(plan);
            }
            return Ok(prepared);
        }

        // A utility statement has the parameters of the query that it contains.
        let inner = match &*statement {
            Statement::DeclareCursor(declare) => Some(Statement::Query(declare.query.clone())),
            Statement::Explain(wanted)
                if !matches!(wanted.statement, Statement::Execute { .. }) =>
            {
                Some(wanted.statement.clone())
            }
            Statement::CreateTableAs(create)
                if prepared.text.contains("$1") && !create.query.changes_rows() =>
            {
                Some(Statement::Query(Box::new(create.query.clone())))
            }
            _ => None, // has no parameters
        };
        if let Some(inner) = inner {
            prepared.parameters.clone_from(&plan(&inner).await?.parameters);
        }
        self.refine_utility(&mut prepared)?;
        Ok(prepared)
    }

    /// Adds a prepared statement to the session. Fails if the session has too many or too large ones.
    pub(crate) fn add_prepared(
        &mut self,
        name: String,
        mut prepared: Prepared,
        from_sql: bool,
    ) -> Result<(), SqlError> {
        if !name.is_empty() {
            if limit::PREPARED_MAX <= self.statements.len() {
                let message = "too many prepared statements";
                return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message));
            }
            prepared.memory.replace(Some(self.reserve(2 * name.len() + prepared.size_bytes())?));
            let hot = self.settings.hot();
            prepared.settings = Some((Rc::clone(&hot.zone), hot.style));
            prepared.line = Some(self.objects.add_prepared(PreparedLine {
                name: name.clone(),
                statement: Rc::clone(&prepared.text),
                created: self.services.clock.now().wall,
                parameters: prepared.parameters.clone(),
                from_sql,
            }));
        }
        self.statements.insert(name, Rc::new(prepared));
        Ok(())
    }

    /// Plans a statement outside of a transaction, with the newest cached catalog. After an error it loads the
    /// current catalog and plans again. The execution checks the catalog's version in any case.
    async fn plan_outside(
        &self,
        statement: &Statement,
        hints: planned::ParameterHints<'_>,
    ) -> Result<Rc<Planned>, SqlError> {
        let services = &self.services;
        services.catalog.follow(&services.source).await;
        let held = match services.catalog.newest() {
            Some(catalog) => catalog,
            None => services.catalog.refresh(&services.source).await?,
        };
        let version = held.version();
        match self.plan(statement, hints, held) {
            Ok(plan) => Ok(plan),
            Err(error) => {
                let fresh = services.catalog.refresh(&services.source).await?;
                if fresh.version() == version {
                    return Err(error);
                }
                self.plan(statement, hints, fresh)
            }
        }
    }

    pub(crate) fn plan(
        &self,
        statement: &Statement,
        hints: planned::ParameterHints<'_>,
        catalog: Rc<Catalog>,
    ) -> Result<Rc<Planned>, SqlError> {
        let (types, rules) = hints;
        Ok(Rc::new(planned::plan_declared(statement, types, rules, &self.plan_facts(catalog))?))
    }

    /// Returns the environment in which statements are planned.
    pub(crate) fn plan_facts(&self, catalog: Rc<Catalog>) -> PlanFacts {
        let database = Rc::clone(&self.database);
        PlanFacts {
            search_path: usable_path(&self.search_path(), self.authority(&catalog)),
            catalog,
            database,
            role: self.policy_role(),
            temporary: Rc::clone(&self.temporary),
            services: Rc::clone(&self.services),
            disabled: self.settings.hot().disabled,
            style: self.settings.hot().style,
            literal_zone: None,
            values: None,
        }
    }

    /// As [`Self::plan_facts`], for a statement whose literals keep the meaning that they had when it was prepared.
    pub(crate) fn facts_for(&self, prepared: Option<&Prepared>, catalog: Rc<Catalog>) -> PlanFacts {
        let mut facts = self.plan_facts(catalog);
        let changed = prepared.filter(|prepared| !self.has_settings_of(prepared));
        if let Some((zone, style)) = changed.and_then(|prepared| prepared.settings.clone()) {
            (facts.literal_zone, facts.style) = (Some(zone), style);
        }
        facts
    }

    /// Whether the session reads literals as it did when a statement was prepared.
    fn has_settings_of(&self, prepared: &Prepared) -> bool {
        let hot = self.settings.hot();
        let is_same = |(zone, style): &(_, _)| Rc::ptr_eq(zone, &hot.zone) && *style == hot.style;
        prepared.settings.as_ref().is_none_or(is_same)
    }

    /// Returns the parameter types that a client has declared by their OIDs.
    async fn parameter_hints(&self, types: &[u32]) -> Result<Vec<Option<DataType>>, SqlError> {
        if limit::PARAMETERS_MAX < types.len() {
            return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "too many parameters"));
        }
        let mut hints = Vec::with_capacity(types.len());
        for oid in types {
            hints.push(match DataType::from_oid(*oid, -1) {
                _ if matches!(oid, 0 | 705) => None,
                Some(ty) => Some(ty),
                None if !is_in_catalog(*oid) => return Err(unsupported_type(*oid)),
                None => Some(self.user_type(*oid).await?),
            });
        }
        Ok(hints)
    }

    async fn user_type(&self, oid: u32) -> Result<DataType, SqlError> {
        let services = &self.services;
        let catalog = match self.transactions.open.as_ref().filter(|open| open.has_begun()) {
            Some(open) => open.catalog().await?,
            None => services.catalog.refresh(&services.source).await?,
        };
        let database = shardforge_pg_catalog::database_of(&catalog, oid);
        let facts = self.plan_facts(catalog);
        let is_visible = database.is_none_or(|database| database == self.database.oid);
        facts.type_of_oid(oid).filter(|_| is_visible).ok_or_else(|| unsupported_type(oid))
    }

    /// Returns the statement's plan for the catalog of its transaction.
    pub(crate) async fn plan_in(
        &self,
        prepared: &Prepared,
        open: &Rc<OpenTransaction>,
    ) -> Result<Rc<Planned>, SqlError> {
        let (Work::Planned(slot), Some(statement)) = (&prepared.work, &prepared.statement) else {
            return Err(SqlError::new(sqlstate::INTERNAL_ERROR, "a statement without a plan"));
        };
        let path = self.search_path();
        if !open.has_own_catalog() {
            let catalog = open.catalog().await?;
            if let Some(plan) = slot.borrow().as_ref()
                && plan.catalog_version == catalog.version()
                && (plan.search_path == path && plan.needs.is_authorized(self.role().oid)
                    || plan.search_path == usable_path(&path, self.authority(&catalog)))
                && plan.tuned_for
                    == (self.services.common.statistics.epoch(), self.settings.hot().disabled)
                && plan.needs.is_for(self.policy_role())
                && (self.has_settings_of(prepared) || plan.has_fixed_literals)
            {
                return Ok(Rc::clone(plan));
            }
        }
        let declared = || prepared.parameters.iter().cloned().map(Some).collect();
        let facts = self.facts_for(Some(prepared), open.for_plans(open.catalog().await?));
        let hints = prepared.literals.clone().unwrap_or_else(declared);
        let plan = Rc::new(planned::plan_declared(statement, &hints, &prepared.rules, &facts)?);
        if !prepared.fits(&plan) {
            let message = "cached plan must not change result type";
            let error = SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message);
            return Err(error.caused_by(ErrorCause::ResultChanged));
        }
        if !open.has_own_catalog() {
            prepared.keep_plan(Rc::clone(&plan));
        }
        Ok(plan)
    }

    pub(crate) async fn bind(
        &mut self,
        portal: String,
        statement: &str,
        values: Vec<Option<Bytes>>,
        formats: (Vec<i16>, Vec<i16>),
    ) -> Result<(), SqlError> {
        if statement.is_empty() && self.has_released_statement() {
            Box::pin(self.restore_statement()).await?;
        }

        // Check that the portal can be created, and that the statement can run in this transaction.
        let prepared = self.prepared(statement)?;
        if let Some(statement) = &prepared.statement {
            self.check_runnable(statement)?;
        }
        if !portal.is_empty() && self.portals.contains_key(&portal) {
            let message = format!("cursor \"{portal}\" already exists");
            return Err(SqlError::new(sqlstate::DUPLICATE_CURSOR, message));
        }
        if limit::PREPARED_MAX <= self.portals.len() {
            let message = "too many portals";
            return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message));
        }

        // Decode the parameters, and check the formats of the result.
        let parameters = self.decode_parameters(statement, &prepared, &values, &formats.0);
        let parameters = parameters.inspect_err(|_| self.observe_start(&prepared.text))?;
        let columns = prepared.fields.as_ref().map_or(0, |fields| fields.len());
        let Some(result_formats) = Formats::given(&formats.1, columns) else {
            let message = format!(
                "bind message has {} result formats but query has {columns} columns",
                formats.1.len()
            );
            return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, message));
        };

        // Create the portal. It does not run before Execute.
        let depth = self.transactions.savepoints.len();
        let line = (!portal.is_empty()).then(|| {
            self.objects.add_portal(PortalLine {
                name: portal.clone(),
                statement: Rc::clone(&prepared.text),
                created: self.services.clock.now().wall,
            })
        });
        let fresh = Portal {
            prepared,
            parameters,
            formats: result_formats,
            state: PortalState::Fresh,
            depth,
            sent_rows: 0,
            memory: None,
            line,
        };
        self.portals.insert(portal.clone(), fresh);
        self.account_portal(&portal)?;
        self.replies.push(ClientReply::BindComplete);
        Ok(())
    }

    pub(crate) fn decode_parameters(
        &self,
        name: &str,
        prepared: &Prepared,
        values: &[Option<Bytes>],
        formats: &[i16],
    ) -> Result<Rc<[Datum]>, SqlError> {
        let wanted = prepared.parameters.len();
        if values.len() != wanted {
            let message = format!(
                "bind message supplies {} parameters, but prepared statement \"{name}\" \
                 requires {wanted}",
                values.len()
            );
            return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, message));
        }
        let Some(formats) = Formats::given(formats, wanted) else {
            let message = format!(
                "bind message has {} parameter formats but {wanted} parameters",
                formats.len()
            );
            return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, message));
        };
        let hot = self.settings.hot();
        let now = wire::moment_micros(self.services.clock.now().wall);
        let moment = Moment { now, zone: &hot.zone, style: hot.style };
        let mut size = InputSize::default();
        let decode = |at: usize| match &values[at] {
            None => Ok(Datum::Null),
            Some(bytes) => {
                let ty = &prepared.parameters[at];
                size.counted(wire::decode_parameter(ty, formats.of(at), bytes, &moment)?)
            }
        };
        (0..wanted).map(decode).collect()
    }

    pub(crate) fn prepared(&self, name: &str) -> Result<Rc<Prepared>, SqlError> {
        self.statements.get(name).cloned().ok_or_else(|| {
            let message = match name {
                "" => "unnamed prepared statement does not exist".to_owned(),
                name => format!("prepared statement \"{name}\" does not exist"),
            };
            SqlError::new(sqlstate::INVALID_SQL_STATEMENT_NAME, message)
        })
    }

    /// Waits until the inbox has a message. A client that wants a result must send Sync or Flush after Execute.
    pub(crate) async fn await_successor(&mut self) -> Flow {
        let next = self.next_request().await?;
        self.inbox.put_back(next);
        Ok(())
    }

    pub(crate) async fn execute_portal(
        &mut self,
        name: &str,
        rows_max: u32,
    ) -> Result<(), SqlError> {
        let text = Rc::clone(&self.portals.get(name).ok_or_else(|| no_portal(name))?.prepared.text);
        self.begin_running(&text);
        let mut result = self.continue_portal(name, rows_max).await;
        if let Err(error) = result {
            result = Box::pin(self.execute_renewed(name, rows_max, error)).await;
        }
        self.just_parsed = None;
        result
    }

    pub(crate) async fn continue_portal(
        &mut self,
        name: &str,
        rows_max: u32,
    ) -> Result<(), SqlError> {
        let portal = self.portals.get(name).ok_or_else(|| no_portal(name))?;
        if !matches!(portal.state, PortalState::Fresh)
            && let Some(statement) = &portal.prepared.statement
        {
            self.check_runnable(statement)?;
        }

        // The portal counts as done unless a step below stores another state.
        let portal = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        let state = std::mem::replace(&mut portal.state, PortalState::Done);
        let prepared = Rc::clone(&portal.prepared);
        let parameters = Rc::clone(&portal.parameters);
        let formats = portal.formats.clone();
        let completion = match state {
            PortalState::Done => done_again(&prepared)?,
            PortalState::Running(cursor) => {
                self.go_on(name, cursor, &formats, u64::from(rows_max)).await?
            }
            PortalState::Declared(cursor) => self.execute_cursor(name, cursor, rows_max).await?,
            PortalState::Fresh => {
                // The statement is its own transaction if Sync follows or if it must run alone. Otherwise it joins a batch.
                let autocommit = self.inbox.is_sync_next()
                    || prepared.statement.as_deref().is_some_and(runs_alone);
                if !autocommit && self.transactions.block == Block::Idle {
                    self.transactions.enter(Block::Batch, None);
                }
                let formats = Some(formats);
                let request =
                    Request { prepared: Rc::clone(&prepared), parameters, formats, autocommit };
                if rows_max == 0 || request.prepared.fields.is_none() {
                    self.run_retried(&request).await?
                } else {
                    self.run_in_parts(name, &request, u64::from(rows_max)).await?
                }
            }
        };
        self.account_portal(name)?;
        if matches!(completion, Completion::Empty) {
            self.check_retirement()?;
        }
        self.complete(&prepared, completion);
        Ok(())
    }

    /// Runs a portal with a row limit. Its cursor is kept for the next Execute.
    async fn run_in_parts(
        &mut self,
        name: &str,
        request: &Request,
        rows_max: u64,
    ) -> Result<Completion, SqlError> {
        if request.prepared.statement.is_none() {
            return Ok(Completion::Empty);
        } else if !matches!(request.prepared.work, Work::Planned(_)) {
            return self.run_retried(request).await;
        }
        let cursor = self.start_portal(&request.prepared, &request.parameters).await?;
        let formats = request.formats.clone().unwrap_or(Formats::All(0));
        self.go_on(name, Box::new(cursor), &formats, rows_max).await
    }

    /// Starts a planned statement whose rows are sent in parts. The session cannot repeat its transaction afterwards.
    pub(crate) async fn start_portal(
        &mut self,
        prepared: &Prepared,
        parameters: &Rc<[Datum]>,
    ) -> Result<Cursor, SqlError> {
        if let Some(statement) = &prepared.statement {
            self.check_runnable(statement)?;
            self.settle_portals(statement).await?;
        }
        if self.transactions.block == Block::Idle {
            self.transactions.enter(Block::Batch, None);
        }
        self.transactions.journal.end();
        let open = self.open_transaction(false).await?;
        let plan = self.current_plan(prepared, parameters, &open).await?;
        let context = self.context(&open, parameters);
        let cursor = self.start_as(&plan, &context, plan.locks_rows()).await?;
        cursor.context().nesting.held.begin_measuring();
        Ok(cursor)
    }

    /// Protects suspended portals from what command numbers do not hide: bulk loads and schema changes. Before a statement
    /// that may change definitions, the portals read their remaining rows into memory.
    pub(crate) async fn settle_portals(&mut self, next: &Statement) -> Result<(), SqlError> {
        if let Some(open) =
            self.transactions.open.as_ref().filter(|open| open.routines.borrow().has_queries())
            && may_change_definitions(next)
        {
            Box::pin(self.finish_routine_queries(&Rc::clone(open))).await?;
        }
        let running = |portal: &Portal| {
            matches!(portal.state, PortalState::Running(_) | PortalState::Declared(_))
        };
        if !self.portals.values().any(running) {
            return Ok(());
        }
        if let Some(open) =
            self.transactions.open.as_ref().filter(|_| !may_change_definitions(next))
        {
            open.end_bulk_loads();
            return Ok(());
        }
        let inbox = Rc::clone(&self.inbox);
        let expiry = self.statement_expiry();
        let portals = &mut self.portals;
        let work = async {
            for portal in portals.values_mut() {
                match &mut portal.state {
                    PortalState::Running(cursor) => cursor.finish_reading().await?,
                    PortalState::Declared(cursor) => cursor.enter()?.finish_reading().await?,
                    PortalState::Fresh | PortalState::Done => {}
                }
            }
            Ok(())
        };
        Self::guarded(&inbox, expiry, work).await?;
        let names: Vec<_> = self.portals.names().collect();
        names.iter().try_for_each(|name| self.account_portal(name))
    }

    async fn go_on(
        &mut self,
        name: &str,
        mut cursor: Box<Cursor>,
        formats: &Formats,
        rows_max: u64,
    ) -> Result<Completion, SqlError> {
        cursor.restart_count();
        let completion = self.send_rows(&mut cursor, Some(formats), rows_max).await?;
        self.conclude(cursor.context())?;
        if let (Completion::Suspended, Some(portal)) = (&completion, self.portals.get_mut(name)) {
            portal.state = PortalState::Running(cursor);
            portal.sent_rows += rows_max;
        }
        Ok(completion)
    }
}

/// Whether a statement that begins a batch is a transaction of its own, because it cannot be a part of one.
fn runs_alone(statement: &Statement) -> bool {
    !statement.properties().in_block || matches!(statement, Statement::Discard(_))
}

pub(crate) fn no_portal(name: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}

/// Returns the result of executing a finished portal again: no rows, or an error if the statement returns none.
fn done_again(prepared: &Prepared) -> Result<Completion, SqlError> {
    match (&prepared.statement, &prepared.fields) {
        (None, _) => Ok(Completion::Empty),
        (Some(statement), Some(_)) => Ok(Completion::Tag(match &**statement {
            Statement::Insert(_) => "INSERT 0 0".to_owned(),
            Statement::Update(_) | Statement::Delete(_) | Statement::Merge(_) => {
                format!("{} 0", statement.properties().tag)
            }
            _ => "SELECT 0".to_owned(), // a query
        })),
        (Some(_), None) => Err(SqlError::new(
            sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
            "portal cannot be run anymore",
        )),
    }
}

fn unsupported_type(oid: u32) -> SqlError {
    SqlError::unsupported(format!("parameter type with OID {oid}"))
}

/// Whether only the catalog can describe the type with an OID.
fn is_in_catalog(oid: u32) -> bool {
    USER_TYPES_START <= oid || is_standard_domain(oid)
}

/// Whether a statement is a schema change, or a DO block that may contain one.
fn may_change_definitions(statement: &Statement) -> bool {
    match statement {
        Statement::Explain(explain) => explain.create.is_some() || !explain.has_plan,
        Statement::Lock(_) => false,
        other => other.properties().runner == Runner::Schema,
    }
}
