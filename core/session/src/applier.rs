//! The steps of a subscription for which SQL would need a superuser. Its session has only the rights of a table's owner.

use std::rc::Rc;

use crate::session::{Flow, Session, violation};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_ddl as ddl;
use shardforge_pg_catalog::replication::subscriber::progress;
use shardforge_sql::context::security::principal_of;
use shardforge_sql::protocol::ApplyStep;

impl Session {
    /// Handles a step within an extended batch. It has no reply unless it fails.
    pub(crate) async fn apply_step(&mut self, step: ApplyStep) -> Flow {
        if !self.is_job {
            return Err(violation("unexpected message of a subscription"));
        }
        // A repeated block would lack this step.
        self.transactions.journal.end();
        let result = self.run_step(step).await;
        self.in_batch(result).await
    }

    async fn run_step(&mut self, step: ApplyStep) -> Result<(), SqlError> {
        let catalog = self.services.catalog.newest().unwrap_or_default();
        if !principal_of(&catalog, self.user.oid).superuser {
            let message = "the owner of a subscription must be a superuser";
            return Err(SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message));
        }
        match step {
            ApplyStep::ActAs { role, ignores_policies } => {
                let applier = if ignores_policies { self.user.oid } else { role };
                self.settings.log_in_job(principal_of(&catalog, role), false, Some(applier));
                Ok(())
            }
            ApplyStep::Truncate { tables, restarts } => {
                self.begin_running("TRUNCATE");
                let open = self.open_transaction(false).await?;
                let context = self.context(&open, &Rc::from([]));
                let work = Box::pin(ddl::truncate_for_owners(&tables, restarts, &context));
                Self::guarded(&self.inbox, None, work).await
            }
            ApplyStep::Advance(encoded) => {
                self.begin_running("COMMIT");
                let open = self.open_transaction(false).await?;
                let work = Box::pin(progress::advance(&encoded, &open.txn, &self.database));
                Self::guarded(&self.inbox, None, work).await
            }
        }
    }
}
