//! PREPARE TRANSACTION, COMMIT PREPARED and ROLLBACK PREPARED.
//!
//! Each of them is one commit, which changes a row of a system table together with the state of the transaction in its
//! shards (`txn::detached`).
//!
//! # Source
//!
//! PostgreSQL 15, `twophase.c`, for the SQLSTATEs and messages.

use std::rc::Rc;

use crate::session::Session;
use crate::transaction::Block;
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_kv::txn::error::TxnError;
use shardforge_sql::context::transaction::OpenTransaction;
use shardforge_sql::store::rows;
use shardforge_sql::store::two_phase::PreparedTransaction;

/// Length of a transaction's name, in bytes.
const GID_BYTES_MAX: usize = 199;

impl Session {
    /// Ends the transaction block, also after an error.
    pub(crate) async fn prepare_transaction(&mut self, gid: &str) -> Result<String, SqlError> {
        if self.transactions.block != Block::Explicit {
            return self.end_block(false, false).await;
        }
        self.transactions.journal.end();
        if let Err(error) = self.detach(gid).await {
            self.end_block(false, false).await?;
            return Err(error);
        }
        self.end_transaction_portals();
        self.commit_block().await?;
        Ok("PREPARE TRANSACTION".to_owned())
    }

    async fn detach(&mut self, gid: &str) -> Result<(), SqlError> {
        if GID_BYTES_MAX < gid.len() {
            let message = format!("transaction identifier \"{gid}\" is too long");
            return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        let open = self.open_transaction(false).await?;
        if let Some(what) = self.obstacle(&open).await? {
            let message = format!("cannot PREPARE a transaction that has {what}");
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
        }
        self.check_deferred().await?;
        let work = async {
            self.check_prepared(gid, &open).await?;
            let prepared = PreparedTransaction {
                gid: gid.to_owned(),
                owner: self.role().oid,
                database: self.database.name.clone(),
                prepared_us: self.services.clock.now().wall.0,
                changes: open.txn.detach_changes().await?,
                txn: open.txn.detach().await?,
            };
            rows::insert_described(&open.txn, &prepared).await.map_err(|error| match error {
                TxnError::Duplicate { .. } => in_use(gid),
                other => other.into(),
            })
        };
        Self::guarded(&self.inbox, self.statement_expiry(), work).await
    }

    /// Fails with 55000 if the node allows no prepared transactions, with 42710 if the name is used, and with 53200 if there are too many.
    async fn check_prepared(&self, gid: &str, open: &OpenTransaction) -> Result<(), SqlError> {
        let most = self.services.server.borrow().prepared_transactions_max;
        if most == 0 {
            let message = "prepared transactions are disabled";
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .hint("Set sql.max_prepared_transactions to a nonzero value."));
        }
        // This read is not checked at the commit. Otherwise all transactions that are prepared at once would conflict.
        let _view = open.txn.view_newest().await?;
        let all = rows::load_all::<PreparedTransaction>(&open.txn).await?;
        if all.iter().any(|prepared| prepared.gid == gid) {
            return Err(in_use(gid));
        }
        if most <= all.len() {
            let message = "maximum number of prepared transactions reached";
            return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, message)
                .hint(format!("Increase sql.max_prepared_transactions (currently {most}).")));
        }
        Ok(())
    }

    /// Returns what a transaction has done that cannot outlive its session.
    async fn obstacle(&self, open: &OpenTransaction) -> Result<Option<&'static str>, SqlError> {
        let catalog = open.catalog().await?;
        let tables = open.txn.table_uses();
        let is_temporary = |id| {
            catalog.table_of_rows(id).is_some_and(|table| table.schema == self.temporary.schema())
        };
        Ok(if !open.notifications().borrow().is_empty() {
            Some("executed LISTEN, UNLISTEN, or NOTIFY")
        } else if tables.iter().any(|(id, ..)| is_temporary(*id)) {
            Some("operated on temporary objects")
        } else if open.is_earlier() || open.has_changed_catalog() {
            Some("changed the schema or imported a snapshot")
        } else if tables.iter().any(|(_, held)| held.iter().any(|mode| !mode.is_weak()))
            || self.advisory.has_transaction_locks()
        {
            Some("taken a table lock or an advisory lock")
        } else {
            None
        })
    }

    /// Commits a prepared transaction or rolls it back, with the commit of `open`.
    pub(crate) async fn finish_prepared(
        &self,
        gid: &str,
        commit: bool,
        open: &Rc<OpenTransaction>,
    ) -> Result<(), SqlError> {
        let key = PreparedTransaction::key_of(gid);
        let Some(locked) =
            rows::lock::<PreparedTransaction>(&open.txn, key, self.lock_wait()).await?
        else {
            let message = format!("prepared transaction with identifier \"{gid}\" does not exist");
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, message));
        };
        if locked.value.database != self.database.name {
            let message = "prepared transaction belongs to another database";
            return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message).hint(format!(
                "Connect to the database \"{}\" to finish it.",
                locked.value.database
            )));
        }
        let context = self.context(open, &Rc::from([]));
        if !context.authority(&*open.catalog().await?).has(|role| role.oid == locked.value.owner) {
            return Err(context.denied("permission denied to finish prepared transaction"));
        }
        rows::delete(&open.txn, &locked).await?;
        if let Some(changes) = locked.value.changes.filter(|_| commit) {
            open.txn.adopt_changes(changes);
        }
        open.txn.finish_detached(locked.value.txn.clone(), commit);
        Ok(())
    }
}

fn in_use(gid: &str) -> SqlError {
    SqlError::new(
        sqlstate::DUPLICATE_OBJECT,
        format!("transaction identifier \"{gid}\" is already in use"),
    )
}
