//! Temporary tables at the end of a transaction and of the session.

use std::rc::Rc;

use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::SqlError;
use shardforge_ddl as ddl;
use shardforge_sql::context::modes::Modes;

impl Session {
    /// Applies ON COMMIT to the temporary tables. Rolls the transaction back if this fails.
    pub(crate) async fn end_temporary_rows(&mut self) -> Result<(), SqlError> {
        let due = self.temporary.due();
        let Some(open) = self.transactions.open.clone().filter(|open| open.has_begun()) else {
            return Ok(());
        };
        if due.is_empty() || !open.txn.has_writes() {
            return Ok(());
        }
        let context = self.context(&open, &Rc::from([]));
        let result = context.audited("COMMIT", ddl::end_transaction(&context, &due)).await;
        if result.is_err() {
            let services = Rc::clone(&self.services);
            self.transactions.abort(&services, Block::Idle).await;
            self.settings.transaction_ended(false);
        }
        result
    }

    /// Removes all temporary objects, in a transaction of its own.
    pub(crate) async fn drop_temporary(&mut self) -> Result<(), SqlError> {
        // The client may have disconnected, which ends all work for a statement.
        let services = Rc::clone(&self.services);
        let default = self.default_modes();
        let modes = Modes { read_only: false, ..default };
        let open = self.transactions.for_statement(&services, modes, false).await?;
        let context = self.context(&open, &Rc::from([]));
        context
            .audited("DISCARD TEMP", ddl::clear_schema(&context, &self.temporary.schema()))
            .await?;
        self.temporary.end();
        self.commit_block().await
    }
}
