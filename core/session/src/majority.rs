//! Read-only mode: what sessions may do while their node reaches no majority.
//!
//! Writes fail with 25006 at once. Reads and logins fail with 57P03, unless the session allows stale reads and the node has a
//! state that is recent enough. A statement that was already running waits for the majority, as it waits for a leader.

use std::rc::Rc;

use crate::instance::Instance;
use crate::session::Session;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{Runner, Statement, TableLockMode};
use shardforge_planner::catalog::snapshot::Catalog;
use shardforge_sql::context::transaction::write_without_majority;

/// Returns the error for a read or a login without a majority.
pub fn no_majority() -> SqlError {
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, "no majority of the replicas is reachable")
}

/// Whether a statement writes in any case. Others may write through a function, which is refused when it runs.
fn writes(statement: &Statement) -> bool {
    match statement {
        Statement::Insert(_)
        | Statement::Update(_)
        | Statement::Delete(_)
        | Statement::Merge(_)
        | Statement::Listen(_)
        | Statement::Notify { .. }
        | Statement::PrepareTransaction(_)
        | Statement::FinishPrepared { .. } => true,
        Statement::Query(query) => query.changes_rows(),
        Statement::Lock(lock) => lock.mode != TableLockMode::AccessShare,
        Statement::Copy(copy) => copy.from_stdin,
        other => other.properties().runner == Runner::Schema,
    }
}

impl Session {
    /// Fails at once if a statement needs a majority that this node does not reach.
    #[inline]
    pub(crate) fn check_majority(&self, statement: &Statement) -> Result<(), SqlError> {
        if self.services.source.lacks_majority() {
            self.check_without_majority(statement)
        } else {
            Ok(())
        }
    }

    /// Lets a running statement wait for the majority before it commits or is repeated. The node notices the end of a
    /// partition later than its requests do, so the statement would otherwise be refused after it has waited for that end.
    /// Returns whether the majority is reachable again.
    pub(crate) async fn await_majority(&self) -> Result<bool, SqlError> {
        let wait = async {
            self.services.source.return_of_majority().await;
            Ok(!self.services.source.lacks_majority())
        };
        Self::guarded(&self.inbox, self.statement_expiry(), wait).await
    }

    fn check_without_majority(&self, statement: &Statement) -> Result<(), SqlError> {
        let properties = statement.properties();
        let staleness_max = self.services.server.borrow().staleness_max;
        let allows_stale =
            self.transactions.modes().unwrap_or_else(|| self.default_modes()).allows_stale;
        match &self.transactions.open {
            _ if writes(statement) => Err(write_without_majority(properties.tag)),
            _ if matches!(statement, Statement::SetSnapshot { .. }) => Err(no_majority()),
            _ if matches!(properties.runner, Runner::Block | Runner::Session) => Ok(()),
            Some(open) if open.txn.is_stale() => Ok(()),
            Some(_) => Err(no_majority()),
            None if !allows_stale => Err(no_majority().hint(
                "With consistency_level = bounded_staleness, this node can read a recent state.",
            )),
            None if self.services.source.stale_snapshot(staleness_max).is_some() => Ok(()),
            None => {
                Err(no_majority()
                    .hint("This node has no state within replication.max_staleness_sec."))
            }
        }
    }

    /// Checks that the session may use the roles of [`Self::last_catalog`] without a majority. Fails with 57P03 otherwise.
    pub(crate) async fn accept_stale_roles(&self) -> Result<(), SqlError> {
        let stale =
            self.instance.stale_catalog().await.filter(|_| self.default_modes().allows_stale);
        match stale.is_some_and(|stale| stale.version() <= self.last_catalog().version()) {
            true => Ok(()),
            false => Err(no_majority()),
        }
    }
}

impl Instance {
    /// Returns the catalog for a login without a majority, if this node has a recent state. A password may have been
    /// changed since.
    pub(crate) async fn stale_catalog(&self) -> Option<Rc<Catalog>> {
        let staleness_max = self.services.server.borrow().staleness_max;
        let txn = self.services.source.begin_stale(staleness_max)?;
        let stale = self.services.catalog.of(&txn).await.ok()?;
        Some(
            self.services
                .catalog
                .newest()
                .filter(|newest| stale.version() < newest.version())
                .unwrap_or(stale),
        )
    }
}
