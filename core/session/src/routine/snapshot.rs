//! Gives a statement of a VOLATILE routine its new snapshot. A timestamp from another node costs no round trip of its own, if the
//! statement begins with one row or is a query. See `shardforge_kv::txn::ahead` and `shardforge_kv::txn::early`.

use std::rc::Rc;

use super::frame::{CallFrame, ResultRows};
use super::open_query::{RowDemand, rows};
use crate::early::allows_early;
use crate::read_ahead::read_first_row;
use shardforge_base::error::SqlError;
use shardforge_base::table_lock::TableLockMode;
use shardforge_execute::planned::Planned;
use shardforge_execute::point::first_row;
use shardforge_kv::txn::early::EarlyOutcome;
use shardforge_kv::txn::transaction::Transaction;
use shardforge_sql::context::execution::ExecContext;

/// Ends an early query whose statement is cancelled.
struct EarlyGuard<'a>(&'a Transaction);

impl Drop for EarlyGuard<'_> {
    fn drop(&mut self) {
        drop(self.0.end_early(true));
    }
}

/// Whether a plan only reads, needs no further check, and can run twice unnoticed.
fn is_early_query(planned: &Planned, context: &ExecContext, keep: RowDemand) -> bool {
    let open = &context.open;
    let only_reads =
        |&(table, mode): &_| mode == TableLockMode::AccessShare && !open.txn.is_closed(table, mode);
    planned.may_begin_early
        && matches!(keep, RowDemand::All(_) | RowDemand::First(_))
        && !planned.plan.needs_values
        && planned.tables.iter().all(only_reads)
        && planned.needs.is_authorized(context.plan_role())
        && !open.has_own_catalog()
        && allows_early(open, &context.facts.objects, &context.services)
}

impl CallFrame {
    /// Takes a new snapshot. Returns the result of the plan if that has run meanwhile.
    pub(super) async fn begin_snapshot(
        &self,
        planned: Option<&Rc<Planned>>,
        context: &Rc<ExecContext>,
        keep: RowDemand,
    ) -> Result<Option<ResultRows>, SqlError> {
        if let Some(planned) = planned.filter(|_| context.services.source.is_oracle_on_peer()) {
            if first_row(planned, &context.parameters).is_some()
                || !is_early_query(planned, context, keep)
            {
                let role = context.plan_role();
                read_first_row(planned, &context.parameters, role, &context.open).await?;
            } else if let Some(result) = Box::pin(self.query_early(planned, context, keep)).await? {
                return Ok(Some(result));
            }
        }
        context.open.begin_statement(&context.services).await.map(|()| None)
    }

    /// Returns `None` if the query must run as usual.
    async fn query_early(
        &self,
        planned: &Rc<Planned>,
        context: &Rc<ExecContext>,
        keep: RowDemand,
    ) -> Result<Option<ResultRows>, SqlError> {
        let open = &context.open;
        let backoff = &self.compiled.backoff;
        open.txn.end_read_ahead();
        if !backoff.admits() || !open.txn.begin_early(planned.catalog_version) {
            return Ok(None);
        }
        let _guard = EarlyGuard(&open.txn);
        let attempt = async {
            open.begin_statement(&context.services).await?;
            context.authorize_plan(&planned.needs, planned.catalog_version)?;
            let facts = &context.facts;
            let tables = planned.tables_for(&context.parameters, &facts.zone, facts.style, open);
            if open.use_tables(&tables, false).is_some() {
                open.txn.refuse_early()?;
            }
            rows(planned, context, keep).await
        };
        let result = attempt.await;
        let outcome = open.txn.end_early(true).await?;
        backoff.note(outcome);
        if outcome == EarlyOutcome::Outdated {
            return Ok(None);
        }
        self.context.absorb(context)?;
        result.map(Some)
    }
}
