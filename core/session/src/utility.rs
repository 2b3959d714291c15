//! Statements without a plan: transaction control, settings, prepared statements, and the calls to those that change
//! the catalog.

use std::rc::Rc;

use crate::prepared::{Prepared, Work};
use crate::routine::restrict_value;
use crate::run::{Completion, Request, describe};
use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_ddl as ddl;
use shardforge_execute::explain;
use shardforge_execute::planned::Planned;
use shardforge_execute::planned::plain;
use shardforge_parser::ast::{
    CreateTableAs, DiscardTarget, Name, Prepare, SetBody, Setting, SettingScope, Statement,
};
use shardforge_planner::bind::{resolve_type, rules_in};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_planner::plan::Field;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::settings::role::{authorize_change, is_for_superusers, is_role};
use shardforge_sql::context::settings::{Scope, Settings};
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::context::wire::{Encoder, Formats};
use shardforge_sql::protocol::ClientReply;
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::InputSize;

impl Session {
    /// Runs BEGIN, COMMIT, ROLLBACK, SET, SHOW and other statements that only concern the session. `formats` are those of
    /// the result.
    pub(crate) async fn run_control(
        &mut self,
        statement: &Statement,
        formats: Option<&Formats>,
    ) -> Result<Completion, SqlError> {
        // These statements run without a snapshot, so load the newest roles if the statement depends on them.
        if self.depends_on_role(statement) {
            Box::pin(self.renew_authority()).await?;
        }
        let tag = match statement {
            Statement::Begin { modes, start } => {
                self.begin(modes)?;
                if *start { "START TRANSACTION".to_owned() } else { "BEGIN".to_owned() }
            }
            Statement::Commit { chain } => self.end_block(true, *chain).await?,
            Statement::Rollback { chain } => self.end_block(false, *chain).await?,
            Statement::PrepareTransaction(gid) => Box::pin(self.prepare_transaction(gid)).await?,
            Statement::SetSnapshot { source, begin } => {
                if let Some(modes) = begin {
                    self.begin(modes)?;
                }
                Box::pin(self.set_snapshot(source)).await?;
                statement.properties().tag.to_owned()
            }
            Statement::Savepoint(name) => self.set_savepoint(name)?,
            Statement::Release(name) => self.release_savepoint(name)?,
            Statement::RollbackTo(name) => self.roll_back_to(name).await?,
            Statement::Show(name) => {
                self.show(name, formats)?;
                "SHOW".to_owned()
            }
            Statement::Set(setting) => self.set(setting)?,
            Statement::Reset(name) => self.reset(name.as_deref())?,
            Statement::SetTransaction(modes) => self.set_transaction(modes)?,
            Statement::SetSessionTransaction(modes) => self.set_session_transaction(modes)?,
            Statement::Deallocate(name) => self.deallocate(name.as_ref())?,
            Statement::Fetch(fetch) => self.fetch(fetch, formats).await?,
            Statement::CloseCursor(name) => self.close_cursor(name.as_ref())?,
            Statement::Discard(target) => {
                Box::pin(self.discard(*target)).await?;
                statement.properties().tag.to_owned()
            }
            Statement::Checkpoint => "CHECKPOINT".to_owned(),
            other => return Err(SqlError::unsupported(format!("{other:?}"))),
        };
        Ok(Completion::Tag(tag))
    }

    /// Whether SET, RESET or SHOW has another result for a superuser or for a member of a role.
    fn depends_on_role(&self, statement: &Statement) -> bool {
        match statement {
            Statement::Set(setting) => is_role(&setting.name) || is_for_superusers(&setting.name),
            Statement::Reset(Some(name)) => is_for_superusers(name),
            Statement::Show(name) => self.settings_view().is_configured(name),
            _ => false, // needs no privilege
        }
    }

    /// Makes [`Self::last_catalog`] contain the newest roles.
    async fn renew_authority(&self) -> Result<(), SqlError> {
        let services = &self.services;
        match self.transactions.open.as_ref().filter(|open| open.has_begun()) {
            Some(open) => {
                open.renew_authority(services).await?;
                open.catalog().await.map(drop)
            }
            None if services.source.lacks_majority() => self.accept_stale_roles().await,
            None => Ok(services.catalog.refresh(&services.source).await.map(drop)?),
        }
    }

    pub(crate) async fn end_block(
        &mut self,
        commit: bool,
        chain: bool,
    ) -> Result<String, SqlError> {
        let block = self.transactions.block;
        let modes = self.transactions.modes();
        if matches!(block, Block::Idle | Block::Implicit | Block::Batch) {
            if chain {
                let verb = if commit { "COMMIT" } else { "ROLLBACK" };
                let message = format!("{verb} AND CHAIN can only be used in transaction blocks");
                return Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
            }
            self.warn(sqlstate::NO_ACTIVE_SQL_TRANSACTION, "there is no transaction in progress");
        }
        let committed = commit && block != Block::Failed;
        if committed {
            self.keep_cursors().await?;
        }
        self.end_transaction_portals();
        if committed {
            self.commit_block().await?;
        } else {
            let services = Rc::clone(&self.services);
            self.transactions.abort(&services, Block::Idle).await;
            self.transactions.journal.end();
            self.settings.transaction_ended(false);
        }
        if chain {
            self.transactions.began = self.services.clock.now().mono;
            self.transactions.enter(Block::Explicit, modes.or(Some(self.default_modes())));
        }
        Ok(if committed { "COMMIT" } else { "ROLLBACK" }.to_owned())
    }

    pub(crate) fn in_block(&self) -> bool {
        matches!(self.transactions.block, Block::Explicit | Block::Implicit | Block::Batch)
    }

    pub(crate) fn set(&mut self, setting: &Setting) -> Result<String, SqlError> {
        if setting.scope == SettingScope::Local && self.transactions.block.is_absent() {
            self.warn(
                sqlstate::NO_ACTIVE_SQL_TRANSACTION,
                "SET LOCAL can only be used in transaction blocks",
            );
        }
        authorize_change(&setting.name, self.authority(&self.last_catalog()))?;
        self.apply_setting(setting, self.in_block())?;
        if self.transactions.block == Block::Idle && setting.scope == SettingScope::Local {
            self.settings.transaction_ended(true);
        }
        Ok("SET".to_owned())
    }

    /// Changes a setting. `in_block` means that a transaction is open, and its rollback undoes the change.
    pub(crate) fn apply_setting(
        &mut self,
        setting: &Setting,
        in_block: bool,
    ) -> Result<(), SqlError> {
        let scope = match setting.scope {
            SettingScope::Session => Scope::Session,
            SettingScope::Local => Scope::Local,
        };

        match (setting.name.as_str(), &setting.value) {
            (name, Some(value)) if self.set_mode(name, value)? => {}
            (name, value) if is_role(name) => {
                let catalog = self.last_catalog();
                self.settings.set_role(name, value.as_deref(), &catalog, scope, in_block)?;
            }
            (name, Some(value)) => self.settings.set(name, value, scope, in_block)?,
            (name, None) => self.settings.reset(name, scope, in_block)?,
        }
        Ok(())
    }

    fn reset(&mut self, name: Option<&str>) -> Result<String, SqlError> {
        let in_block = self.in_block();
        match name {
            Some(name) if is_role(name) => {
                self.settings.set_role(name, None, &Catalog::default(), Scope::Session, in_block)?
            }
            Some(name) => {
                authorize_change(name, self.authority(&self.last_catalog()))?;
                self.settings.reset(name, Scope::Session, in_block)?
            }
            None => self.settings.reset_all(in_block),
        }
        Ok("RESET".to_owned())
    }

    fn deallocate(&mut self, name: Option<&Name>) -> Result<String, SqlError> {
        let Some(name) = name else {
            self.statements.named.clear();
            return Ok("DEALLOCATE ALL".to_owned());
        };
        if self.statements.remove(&name.text).is_none() {
            let message = format!("prepared statement \"{}\" does not exist", name.text);
            return Err(SqlError::new(sqlstate::INVALID_SQL_STATEMENT_NAME, message));
        }
        Ok("DEALLOCATE".to_owned())
    }

    async fn discard(&mut self, target: DiscardTarget) -> Result<(), SqlError> {
        match target {
            DiscardTarget::All => self.discard_all().await?,
            DiscardTarget::Temporary => self.discard_temporary().await?,
            DiscardTarget::Sequences => self.sequences = Rc::default(),
            DiscardTarget::Plans => {
                for prepared in self.statements.values() {
                    if let Work::Planned(plan) = &prepared.work {
                        plan.take();
                    }
                }
            }
        }
        Ok(())
    }

    async fn discard_temporary(&mut self) -> Result<(), SqlError> {
        if !self.temporary.in_use() {
            return Ok(());
        }
        if self.in_block() {
            // A rollback restores the objects, so the schema stays in the search path.
            self.settle_portals(&Statement::Discard(DiscardTarget::Temporary)).await?;
            let open = self.open_transaction(false).await?;
            let context = self.context(&open, &Rc::from([]));
            let schema = self.temporary.schema();
            let work =
                Box::pin(context.audited("DISCARD TEMP", ddl::clear_schema(&context, &schema)));
            return Self::guarded(&self.inbox, self.statement_expiry(), work).await;
        }
        Box::pin(self.drop_temporary()).await
    }

    async fn discard_all(&mut self) -> Result<(), SqlError> {
        if self.in_block() {
            let message = "DISCARD ALL cannot run inside a transaction block";
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }
        self.statements.clear();
        self.portals.clear();
        self.settings.reset_all(false);
        self.settings.log_in(Rc::clone(&self.user));
        self.sequences = Rc::default();
        self.advisory.unlock_all(None).await;
        self.unlisten_all();
        self.discard_temporary().await
    }

    /// Runs a statement that needs a transaction but no plan.
    pub(crate) async fn run_utility(
        &mut self,
        request: &Request,
        statement: &Statement,
        open: &Rc<OpenTransaction>,
    ) -> Result<Completion, SqlError> {
        let properties = statement.properties();
        if !properties.in_block && self.in_block() {
            let message = format!("{} cannot run inside a transaction block", properties.tag);
            return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
        }
        let formats = request.formats.as_ref();
        let tag = match statement {
            Statement::Explain(wanted) => {
                // Plan the inner statement, and send the explanation as one row for each line.
                let began = self.services.clock.now().mono;
                let (plan, context) =
                    Box::pin(self.inner_plan(&wanted.statement, request, open)).await?;
                let mut work =
                    Box::pin(explain::explain(wanted, plan, began, ddl::run_planned, &context));
                let lines = self.with_notices(work.as_mut()).await;
                let lines = self.conclude(&context).and(lines)?;
                self.send_table(
                    &[plain("QUERY PLAN", explain::result_type(wanted))],
                    lines.into_iter().map(|line| vec![line]).collect(),
                    formats,
                )?;
                "EXPLAIN".to_owned()
            }
            Statement::FinishPrepared { gid, commit } => {
                self.finish_prepared(gid, *commit, open).await?;
                properties.tag.to_owned()
            }
            Statement::CreateTableAs(create)
                if !request.parameters.is_empty()
                    || matches!(create.query.body, SetBody::Change(_)) =>
            {
                Box::pin(self.create_with_parameters(statement, create, request, open)).await?
            }
            Statement::Copy(copy) => self.copy(copy, open).await?,
            Statement::SetConstraints { names, deferred } => {
                open.postpone_snapshot();
                self.set_constraints(names, *deferred, open).await?
            }
            Statement::Prepare(prepare) => self.prepare_by_name(prepare, request, open).await?,
            Statement::DeclareCursor(declare) => self.declare(declare, request, open).await?,
            Statement::Execute { name, args } => {
                return self.execute_by_name(name, args, open, request).await;
            }
            Statement::Listen(_) | Statement::Unlisten(_) | Statement::Notify { .. } => {
                open.postpone_snapshot();
                self.notify(statement, open)?
            }
            other => self.change_schema(other, open).await?,
        };
        Ok(Completion::Tag(tag))
    }

    async fn change_schema(
        &mut self,
        statement: &Statement,
        open: &Rc<OpenTransaction>,
    ) -> Result<String, SqlError> {
        if matches!(statement, Statement::Lock(_)) && self.transactions.block.is_absent() {
            let message = "LOCK TABLE can only be used in transaction blocks";
            return Err(SqlError::new(sqlstate::NO_ACTIVE_SQL_TRANSACTION, message));
        }
        let context = self.context(open, &Rc::from([]));
        let mut work = Box::pin(ddl::run(statement, &context));
        // A schema change keeps its notices, because a repeated one would send them again.
        let result = match statement.may_end_transaction() {
            true => self.with_notices(work.as_mut()).await,
            false => work.await,
        };
        self.conclude(&context)?;
        result
    }

    fn show(&mut self, name: &str, formats: Option<&Formats>) -> Result<(), SqlError> {
        if name.eq_ignore_ascii_case("all") {
            let fields = text_fields(&["name", "setting", "description"]);
            let all = self.settings_view().all().into_iter();
            let texts = all.map(|line| {
                vec![Datum::text(line.name), Datum::text(&line.shown), Datum::text(line.about)]
            });
            return self.send_table(&fields, texts.collect(), formats);
        }
        let value = self.settings_view().show_to(name, self.authority(&self.last_catalog()))?;
        let fields = text_fields(&[&Settings::spelling(name)]);
        self.send_table(&fields, vec![vec![Datum::text(&value)]], formats)
    }

    fn send_table(
        &mut self,
        fields: &[Field],
        rows: Vec<Vec<Datum>>,
        formats: Option<&Formats>,
    ) -> Result<(), SqlError> {
        if formats.is_none() {
            self.replies.push(ClientReply::RowDescription(describe(fields, &Formats::All(0))));
        }
        let encoder = Encoder::new(formats, Rc::default(), self.settings.hot().style, None);
        for row in rows {
            self.replies.row(fields.len(), |out| encoder.encode(fields, &row, out))?;
        }
        Ok(())
    }

    /// Sets the columns of a utility statement for Describe. They depend on the session.
    pub(crate) fn refine_utility(&self, prepared: &mut Prepared) -> Result<(), SqlError> {
        match prepared.statement.as_deref() {
            Some(Statement::Show(name)) if name.eq_ignore_ascii_case("all") => {
                prepared.fields = Some(text_fields(&["name", "setting", "description"]).into());
            }
            Some(Statement::Show(name)) => {
                self.settings_view().show_to(name, self.authority(&self.last_catalog()))?;
                prepared.fields = Some(text_fields(&[&Settings::spelling(name)]).into());
            }
            Some(Statement::Explain(wanted)) => {
                prepared.fields = Some([plain("QUERY PLAN", explain::result_type(wanted))].into());
            }
            Some(Statement::Fetch(fetch)) if !fetch.is_move => {
                let cursor = self.portals.get(&fetch.name.text);
                prepared.fields = cursor
                    .and_then(|cursor| cursor.prepared.fields.clone())
                    .or_else(|| self.routine_cursor_fields(&fetch.name.text));
            }
            Some(Statement::Execute { name, .. }) => {
                let inner = self.statements.get(&name.text);
                prepared.fields = inner.and_then(|inner| inner.fields.clone());
            }
            _ => {} // others return no rows
        }
        Ok(())
    }

    async fn prepare_by_name(
        &mut self,
        prepare: &Prepare,
        request: &Request,
        open: &OpenTransaction,
    ) -> Result<String, SqlError> {
        if self.statements.contains_key(&prepare.name.text) {
            let message = format!("prepared statement \"{}\" already exists", prepare.name.text);
            return Err(SqlError::new(sqlstate::DUPLICATE_PREPARED_STATEMENT, message));
        }
        let facts = self.plan_facts(open.catalog().await?);
        let types = prepare.types.iter();
        let hints: Result<Vec<_>, SqlError> = types
            .map(|ty| resolve_type(ty, &facts).map(|ty| Some(ty.without_modifier())))
            .collect();
        let statement = Rc::new(prepare.statement.clone());
        let text = Rc::clone(&request.prepared.text);
        let rules = Vec::from_iter(prepare.types.iter().map(|ty| rules_in(ty, &facts)));
        let hints = (&hints?[..], &rules[..]);
        let mut prepared = self.prepare_statement(text.clone(), statement.clone(), hints).await?;
        if self.has_closed_table(&prepared) {
            // A cancel request drops this future, so the block must not be replayed within it.
            self.transactions.journal.end();
            Box::pin(self.register_tables(&prepared.into(), request.autocommit)).await?;
            prepared = self.prepare_statement(text, statement, hints).await?;
        }
        self.add_prepared(prepare.name.text.clone(), prepared, true)?;
        Ok("PREPARE".to_owned())
    }

    /// Plans the statement within EXPLAIN or CREATE TABLE AS. Also returns the context with its parameters.
    async fn inner_plan(
        &mut self,
        statement: &Statement,
        request: &Request,
        open: &Rc<OpenTransaction>,
    ) -> Result<(Rc<Planned>, Rc<ExecContext>), SqlError> {
        let (prepared, values) = match statement {
            Statement::Execute { name, args } => self.with_arguments(name, args, open).await?,
            _ => (Rc::clone(&request.prepared), Rc::clone(&request.parameters)),
        };
        let named = prepared
            .statement
            .as_deref()
            .filter(|_| matches!(statement, Statement::Execute { .. }));
        let plan =
            self.plan_once(named.unwrap_or(statement), Some(&prepared), &values, open).await?;
        Ok((plan, self.context(open, &values)))
    }

    async fn create_with_parameters(
        &mut self,
        statement: &Statement,
        create: &CreateTableAs,
        request: &Request,
        open: &Rc<OpenTransaction>,
    ) -> Result<String, SqlError> {
        let (plan, context) = self.inner_plan(&create.source(), request, open).await?;
        let result = ddl::run_planned(statement, &plan, &context).await;
        self.conclude(&context)?;
        result
    }

    /// Returns the prepared statement that EXECUTE names, and the values of its parameters.
    async fn with_arguments(
        &mut self,
        name: &Name,
        args: &[shardforge_parser::ast::Expr],
        open: &Rc<OpenTransaction>,
    ) -> Result<(Rc<Prepared>, Rc<[Datum]>), SqlError> {
        let Some(inner) = self.statements.get(&name.text).cloned() else {
            let message = format!("prepared statement \"{}\" does not exist", name.text);
            return Err(SqlError::new(sqlstate::INVALID_SQL_STATEMENT_NAME, message));
        };
        if args.len() != inner.parameters.len() {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            let detail =
                format!("Expected {} parameters but got {}.", inner.parameters.len(), args.len());
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message).detail(detail));
        }
        let Work::Planned(_) = inner.work else {
            return Err(SqlError::unsupported("EXECUTE of a utility statement"));
        };
        let context = self.context(open, &Rc::from([]));
        let mut values = Vec::with_capacity(args.len());
        let mut size = InputSize::default();
        for (at, (arg, ty)) in args.iter().zip(&inner.parameters).enumerate() {
            let value = size.counted(ddl::constant(arg, ty, &context).await?)?;
            let rules = inner.rules.get(at).copied().unwrap_or_default();
            values.push(restrict_value(value, ty, rules, &context).await?);
        }
        self.conclude(&context)?;
        Ok((inner, values.into()))
    }

    async fn execute_by_name(
        &mut self,
        name: &Name,
        args: &[shardforge_parser::ast::Expr],
        open: &Rc<OpenTransaction>,
        request: &Request,
    ) -> Result<Completion, SqlError> {
        let (inner, parameters) = self.with_arguments(name, args, open).await?;
        let plan = self.current_plan(&inner, &parameters, open).await?;
        let context = self.context(open, &parameters);
        if let (None, Some(fields)) = (&request.formats, &plan.fields) {
            self.replies.push(ClientReply::RowDescription(describe(fields, &Formats::All(0))));
        }
        let mut work = Box::pin(shardforge_execute::cursor::Cursor::start(&plan, &context));
        let mut cursor = self.with_notices(work.as_mut()).await?;
        let completion = self.send_rows(&mut cursor, request.formats.as_ref(), 0).await?;
        self.conclude(&context)?;
        Ok(completion)
    }
}

fn text_fields(names: &[&str]) -> Vec<Field> {
    names.iter().map(|name| plain(name, DataType::Text)).collect()
}
