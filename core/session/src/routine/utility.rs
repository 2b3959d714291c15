//! Runs the statements within a routine that have no plan of their own.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use super::call::restrict_value;
use super::frame::{CallFrame, ResultRows};
use super::open_query::RowDemand;
use shardforge_base::error::{SqlError, SqlState, sqlstate};
use shardforge_ddl as ddl;
use shardforge_execute::constraint_modes::set_constraints;
use shardforge_execute::explain::explain;
use shardforge_execute::planned::{self, PlanFacts, Planned};
use shardforge_execute::row_id::changed_too_often;
use shardforge_parser::ast::{
    CreateTableAs, Explain, Expr, Name, Runner, SetBody, Setting, SettingScope, Statement,
    TransactionModes,
};
use shardforge_planner::bind::rules_in;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::context::modes::Modes;
use shardforge_sql::context::routine_state::finish_queries;
use shardforge_sql::context::routines::{TransactionControl, TransactionRequest};
use shardforge_value::datum::Datum;
use shardforge_value::types::DataType;
use shardforge_value::types::bounds::InputSize;
use shardforge_value::types::record::RowType;

impl CallFrame {
    pub(super) async fn utility(
        &self,
        statement: &Statement,
        plan: &dyn Fn(&PlanFacts) -> Result<Rc<Planned>, SqlError>,
        keep: RowDemand,
        context: &Rc<ExecContext>,
    ) -> Result<ResultRows, SqlError> {
        let properties = statement.properties();

        // CREATE TABLE AS EXECUTE runs a prepared statement.
        if let Statement::CreateTableAs(create) = statement
            && let Some((name, args)) = prepared_source(create)
        {
            let create: &CreateTableAs = create;
            return self.execute_prepared(name, args, Some(create), keep, context).await;
        }
        match statement {
            Statement::Reset(Some(name)) => context.change_setting(Setting {
                name: name.clone(),
                value: None,
                scope: SettingScope::Session,
            })?,
            Statement::Set(setting) => context.change_setting(setting.clone())?,
            Statement::Notify { channel, payload } => {
                context.open.notifications().borrow_mut().notify(&channel.text, payload)?
            }
            Statement::SetConstraints { names, deferred } => {
                self.check_writable(statement, context)?;
                set_constraints(names, *deferred, context).await?
            }
            Statement::Show(name) if name != "all" => {
                return Ok(column(name, vec![Datum::text(&context.settings().show(name)?)]));
            }
            Statement::Explain(wanted) => {
                if wanted.analyze {
                    self.check_writable(statement, context)?;
                }
                return explained(wanted, plan, context).await;
            }
            Statement::DeclareCursor(declare) if !declare.hold && !declare.binary => {
                let query = Statement::Query(declare.query.clone());
                let result = self
                    .statement(&query, Rc::clone(&context.parameters), plan, RowDemand::Cursor)
                    .await?;
                self.add_cursor(declare.name.text.clone(), "", result, declare.scroll)?;
                context.open.volatile.forbid_repeat();
            }
            Statement::Fetch(fetch) => {
                return self
                    .fetch_from(
                        &fetch.name.text,
                        fetch.direction,
                        if fetch.is_move { 0 } else { keep.rows_max() },
                    )
                    .await;
            }
            Statement::CloseCursor(Some(name)) => self.close(&name.text)?,
            Statement::SetTransaction(modes) => {
                // Here the statement is accepted only if it changes no mode.
                if self.changed_modes(modes)? != context.settings().modes {
                    return Err(SqlError::unsupported(
                        "SET TRANSACTION where COMMIT is not allowed",
                    ));
                }
            }
            Statement::Execute { name, args } => {
                return self.execute_prepared(name, args, None, keep, context).await;
            }
            _ if !properties.in_block => {
                let message = format!("{} cannot be executed from a function", properties.tag);
                return Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message));
            }
            _ if properties.runner == Runner::Schema => {
                self.check_writable(statement, context)?;
                context.open.volatile.forbid_repeat();
                if !statement.may_end_transaction() {
                    finish_queries(context).await?;
                }
                ddl::run(statement, context).await?;
                if !statement.may_end_transaction() {
                    context.open.catalog().await?;
                }
            }
            _ => return Err(SqlError::unsupported(format!("{} in a routine", properties.tag))),
        }
        Ok(ResultRows::default())
    }

    /// Runs a statement that PREPARE has created. It gets a new plan, for the role of the routine.
    async fn execute_prepared(
        &self,
        name: &Name,
        args: &[Expr],
        into: Option<&CreateTableAs>,
        keep: RowDemand,
        context: &Rc<ExecContext>,
    ) -> Result<ResultRows, SqlError> {
        // Find the prepared statement in the session, and parse its text again.
        let Some(line) = context
            .facts
            .client_objects()
            .into_iter()
            .flat_map(|objects| objects.prepared())
            .find(|line| line.name == name.text)
        else {
            let message = format!("prepared statement \"{name}\" does not exist");
            return Err(SqlError::new(sqlstate::INVALID_SQL_STATEMENT_NAME, message));
        };
        let parsed = context.services.parsed(&line.statement, shardforge_parser::parse_one).await?;
        let Some(Statement::Prepare(prepare)) =
            parsed.map(|parsed| parsed.statement).filter(|_| line.from_sql)
        else {
            return Err(SqlError::unsupported(
                "EXECUTE of a statement of the protocol in a routine",
            ));
        };
        if args.len() != line.parameters.len() {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            return Err(SqlError::new(sqlstate::SYNTAX_ERROR, message));
        }

        // Evaluate the arguments, and apply the rules of the declared types.
        let facts = PlanFacts::of(context).await?;
        let mut values = Vec::new();
        let bare = Rc::new(context.child(Rc::from([])));
        let mut size = InputSize::default();
        for (at, (arg, ty)) in args.iter().zip(&line.parameters).enumerate() {
            let rules = prepare
                .types
                .get(at)
                .map(|type_name| rules_in(type_name, &facts))
                .unwrap_or_default();
            let value = size.counted(ddl::constant(arg, ty, &bare).await?)?;
            values.push(restrict_value(value, ty, rules, context).await?);
        }

        // Run the statement, or create a table from its result.
        let types: Vec<_> = line.parameters.iter().cloned().map(Some).collect();
        let plan =
            |facts: &PlanFacts| planned::plan(&prepare.statement, &types, facts).map(Rc::new);
        let statement = match (into, &prepare.statement) {
            (None, prepared_statement) => prepared_statement.clone(),
            (Some(create), Statement::Query(query)) => Statement::CreateTableAs(
                CreateTableAs { query: (**query).clone(), ..create.clone() }.into(),
            ),
            (Some(_), _) => {
                return Err(SqlError::new(
                    sqlstate::WRONG_OBJECT_TYPE,
                    "prepared statement is not a SELECT",
                ));
            }
        };
        self.statement(&statement, values.into(), &plan, keep)
            .await
            .map_err(SqlError::without_position)
    }

    /// Fails with 0A000 unless the routine may run a statement that changes something.
    pub(super) fn check_writable(
        &self,
        statement: &Statement,
        context: &ExecContext,
    ) -> Result<(), SqlError> {
        if context.nesting.is_read_only || !self.is_volatile {
            let message =
                format!("{} is not allowed in a non-volatile function", statement.properties().tag);
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        Ok(())
    }

    /// Returns the modes that SET TRANSACTION would give the transaction. Fails with 25001 if it is too late for them.
    pub(super) fn changed_modes(&self, requested: &TransactionModes) -> Result<Modes, SqlError> {
        let has_begun = !self.context.open.routines.borrow().is_fresh;
        self.context.settings().modes.changed(requested, has_begun, 0 < self.guards)
    }

    /// Runs COMMIT or ROLLBACK. Fails with 2D000 in a transaction block, a function, or a block with handlers.
    pub(super) async fn end_transaction(
        &mut self,
        commits: bool,
        chain: bool,
    ) -> Result<(), SqlError> {
        let message = match self.control.clone() {
            None => "invalid transaction termination",
            Some(control) if self.guards == 0 => {
                // The loops around the statement outlast the transaction.
                self.context.open.routines.borrow_mut().close_cursors();
                finish_queries(&self.context).await?;
                self.exchange(Some(&control), TransactionRequest::End { commits, chain }).await;
                return Ok(());
            }
            Some(_) if commits => "cannot commit while a subtransaction is active",
            Some(_) => "cannot roll back while a subtransaction is active",
        };
        Err(SqlError::new(SqlState::new("2D000"), message))
    }

    /// Passes the changed settings to the session, and continues in the transaction that the session returns.
    pub(super) async fn exchange(
        &mut self,
        control: Option<&TransactionControl>,
        request: TransactionRequest,
    ) {
        let Some(control) = control else { return };
        let former = self.context.continue_in(&self.context.child(Rc::from([])));
        control.request.set(Some((Box::new(former), request)));
        // The session finds the request after this poll, and polls again without a wake-up.
        let next = poll_fn(|_| control.reply.take().map_or(Poll::Pending, Poll::Ready)).await;
        self.context.continue_in(&next);
        self.context.allow_nested_writes();
    }
}

/// Runs EXPLAIN.
async fn explained(
    wanted: &Explain,
    plan: &dyn Fn(&PlanFacts) -> Result<Rc<Planned>, SqlError>,
    context: &Rc<ExecContext>,
) -> Result<ResultRows, SqlError> {
    let open = &context.open;
    let began = context.services.clock.now().mono;
    for _ in 0..super::query::ATTEMPTS_MAX {
        // A plan for given values is not cached, so it can get counters.
        let values = Some(Rc::clone(&context.parameters));
        let planned = plan(&PlanFacts { values, ..PlanFacts::of(context).await? })?;
        context.authorize_plan(&planned.needs, planned.catalog_version)?;
        super::query::check_parameters(&planned, context)?;
        let Some(table) = open.use_tables(&planned.tables, false) else {
            return Ok(column(
                "QUERY PLAN",
                explain(wanted, planned, began, ddl::run_planned, context).await?,
            ));
        };
        open.await_tables(table, &planned.tables, context.facts.wait, &context.services).await?;
    }
    Err(changed_too_often())
}

/// Returns a result with one column.
fn column(name: &str, values: Vec<Datum>) -> ResultRows {
    let ty = values.first().map_or(DataType::Text, Datum::natural_type);
    let ty = Arc::new(RowType::new(vec![(name.to_owned(), ty)]));
    let count = values.len() as u64;
    ResultRows {
        ty: Some(ty),
        count: Some(count),
        rows: values.into_iter().map(|value| vec![value]).collect(),
        ..ResultRows::default()
    }
}

pub(super) async fn create_table_as(
    create: &CreateTableAs,
    planned: &Rc<Planned>,
    context: &Rc<ExecContext>,
) -> Result<Option<u64>, SqlError> {
    context.open.volatile.forbid_repeat();
    let work = async {
        let count = ddl::create_from(create, planned, context).await?;
        ddl::apply_defaults(context).await.map(|()| count)
    };
    context.audited("CREATE TABLE AS", work).await
}

/// Returns the name and the arguments in CREATE TABLE AS EXECUTE.
fn prepared_source(create: &CreateTableAs) -> Option<(&Name, &[Expr])> {
    let SetBody::Change(inner) = &create.query.body else { return None };
    if let Statement::Execute { name, args } = &**inner { Some((name, &args[..])) } else { None }
}

/// Whether a statement is CREATE TABLE AS with a query.
pub(super) fn has_own_query(statement: &Statement) -> bool {
    matches!(statement, Statement::CreateTableAs(create) if prepared_source(create).is_none())
}
