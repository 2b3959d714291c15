//! Statements that run during a schema change of another session.
//!
//! A statement in a transaction block registers the tables that it uses. If a schema change of such a table is in
//! progress, the statement waits for its end. A short autocommit statement does not register its tables. If a schema
//! change comes first, the shards refuse its commit, and the statement is repeated.

use std::rc::Rc;

use crate::prepared::{Prepared, Work};
use crate::run::Request;
use crate::session::Session;
use shardforge_base::error::SqlError;
use shardforge_base::id::TableId;
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::planned::{self, Planned};
use shardforge_kv::knob;
use shardforge_kv::txn::error::TxnError;
use shardforge_parser::ast::Statement;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_value::datum::Datum;

impl Session {
    /// Returns the statement's plan for the catalog of its transaction. Registers the tables that it uses, so that
    /// schema changes wait for the end of the transaction. Short autocommit statements are not registered.
    pub(crate) async fn current_plan(
        &self,
        prepared: &Prepared,
        values: &[Datum],
        open: &Rc<OpenTransaction>,
    ) -> Result<Rc<Planned>, SqlError> {
        for _ in 0..knob::statement_plans_max() {
            let planned = match self.plan_in(prepared, open).await {
                Ok(planned) => planned,
                Err(error) => {
                    Box::pin(self.await_definitions(error, open)).await?;
                    continue;
                }
            };
            if planned.plan.needs_values
                && let Some(statement) = &prepared.statement
            {
                return Box::pin(self.plan_once(statement, Some(prepared), values, open)).await;
            }
            match self.use_tables(&planned, values, open)? {
                None => return Ok(planned),
                Some(table) => self.await_tables(table, &planned, values, open).await?,
            }
        }
        Err(changed_too_often())
    }

    async fn plan_for_values(
        &self,
        statement: &Statement,
        prepared: Option<&Prepared>,
        values: &[Datum],
        open: &Rc<OpenTransaction>,
    ) -> Result<Rc<Planned>, SqlError> {
        let types = prepared.iter().flat_map(|prepared| &prepared.parameters);
        let hints: Vec<_> = types.cloned().map(Some).collect();
        let rules = prepared.map_or(&[][..], |prepared| &prepared.rules);
        let catalog = open.for_plans(open.catalog().await?);
        let facts = self.facts_for(prepared, catalog).with_values(values);
        planned::plan_declared(statement, &hints, rules, &facts).map(Rc::new)
    }

    /// As [`OpenTransaction::await_definitions`], until the statement is cancelled.
    pub(crate) async fn await_definitions(
        &self,
        error: SqlError,
        open: &Rc<OpenTransaction>,
    ) -> Result<(), SqlError> {
        let work = open.await_definitions(error, self.lock_wait(), &self.services);
        Self::guarded(&self.inbox, self.statement_expiry(), work).await
    }

    /// As [`Self::current_plan`], for a plan that runs only once, with the parameters of `prepared` and these values.
    pub(crate) async fn plan_once(
        &self,
        statement: &Statement,
        prepared: Option<&Prepared>,
        values: &[Datum],
        open: &Rc<OpenTransaction>,
    ) -> Result<Rc<Planned>, SqlError> {
        for _ in 0..knob::statement_plans_max() {
            let planned = match self.plan_for_values(statement, prepared, values, open).await {
                Ok(planned) => planned,
                Err(error) => {
                    Box::pin(self.await_definitions(error, open)).await?;
                    continue;
                }
            };
            match self.use_tables(&planned, values, open)? {
                None => return Ok(planned),
                Some(table) => self.await_tables(table, &planned, values, open).await?,
            }
        }
        Err(changed_too_often())
    }

    /// As [`OpenTransaction::use_tables`]. Authorizes the plan first, because others wait for the users of a table.
    pub(crate) fn use_tables(
        &self,
        planned: &Planned,
        values: &[Datum],
        open: &Rc<OpenTransaction>,
    ) -> Result<Option<TableId>, SqlError> {
        if !planned.tables.is_empty() && !planned.needs.is_authorized(self.role().oid) {
            self.context(open, &Rc::from([]))
                .authorize_plan(&planned.needs, planned.catalog_version)?;
        }
        Ok(open.use_tables(&self.tables_of(planned, values, open), planned.is_brief))
    }

    /// Returns the locks that a run of a plan needs.
    #[inline]
    fn tables_of(
        &self,
        planned: &Planned,
        values: &[Datum],
        open: &OpenTransaction,
    ) -> Rc<[(TableId, TableLockMode)]> {
        let settings = self.settings.hot();
        planned.tables_for(values, &settings.zone, settings.style, open)
    }

    /// Waits for the end of the schema changes of a plan's tables, and reads the new catalog.
    pub(crate) async fn await_tables(
        &self,
        first: TableId,
        planned: &Planned,
        values: &[Datum],
        open: &Rc<OpenTransaction>,
    ) -> Result<(), SqlError> {
        let tables = self.tables_of(planned, values, open);
        let work = open.await_tables(first, &tables, self.lock_wait(), &self.services);
        Self::guarded(&self.inbox, self.statement_expiry(), work).await
    }

    /// Decides whether to repeat a statement that the shards have refused for the `refusals`th time. The repeated
    /// statement waits for the end of the schema change. From the second refusal on, this function also pauses.
    ///
    /// # Errors
    ///
    /// If the statement is cancelled while it waits.
    pub(crate) async fn await_schema(
        &mut self,
        request: &Request,
        refusals: usize,
    ) -> Result<bool, SqlError> {
        if knob::schema_refusals_max() < refusals {
            return Ok(false);
        }
        if let Work::Planned(plan) = &request.prepared.work
            && let Some(plan) = plan.borrow().as_ref()
        {
            let written =
                plan.tables.iter().filter(|(_, what)| *what == TableLockMode::RowExclusive);
            self.transactions.refused = written.map(|(table, _)| *table).collect();
        }
        if refusals <= 1 {
            return Ok(true);
        }
        let clock = self.services.clock.clone();
        let pause = async {
            clock.sleep_until(clock.now().mono + knob::schema_retry_pause()).await;
            Ok(true)
        };
        Self::guarded(&self.inbox, self.statement_expiry(), pause).await
    }
}

fn changed_too_often() -> SqlError {
    TxnError::Serialization("other transactions changed the tables too often").into()
}
