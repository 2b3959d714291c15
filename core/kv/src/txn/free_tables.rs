//! Locks many tables that no other transaction uses, in a few round trips.
//!
//! A transaction can wait for only one lock, so each table would take four round trips (`table`). Here the system shard grants
//! all locks at once, and then the nodes and the shards report their users.
//!
//! # Invariants
//!
//! * No request waits, and a conflict releases all these locks. So a transaction that waits for a table holds no later one.

use futures_util::future::join_all;

use super::error::TxnError;
use super::transaction::{Transaction, unexpected};
use crate::knob;
use crate::replica::request::{LockToken, RequestBody, ShardResponse, TableLockBody, Wait};
use shardforge_base::id::{SYSTEM_SHARD, TableId};
use shardforge_base::table_lock::TableLockMode;

/// Fewer tables are locked as fast one by one.
const TABLES_MIN: usize = 2;

impl Transaction {
    /// Locks the first ones of some tables, views or sequences without waiting. Returns the others, which the caller must lock
    /// in their order. The timestamp stays.
    ///
    /// # Errors
    ///
    /// [`TxnError`] if a shard does not answer.
    pub async fn lock_free_tables<'a>(
        &self,
        mut tables: &'a [TableId],
        mode: TableLockMode,
    ) -> Result<&'a [TableId], TxnError> {
        while TABLES_MIN <= tables.len() {
            let (some, rest) = tables.split_at(tables.len().min(knob::tables_at_once()));
            if !self.lock_all_or_none(some, mode).await? {
                break;
            }
            tables = rest;
        }
        Ok(tables)
    }

    /// Returns whether it has locked the tables.
    async fn lock_all_or_none(
        &self,
        tables: &[TableId],
        mode: TableLockMode,
    ) -> Result<bool, TxnError> {
        self.timestamp().await?;
        self.may_lock_in(SYSTEM_SHARD);

        // Each request ends before the release, also if another one fails.
        let answers =
            join_all(tables.iter().map(|table| self.lock_tentatively(*table, mode))).await;
        let attempt = async {
            let tokens: Vec<LockToken> = answers.into_iter().collect::<Result<_, _>>()?;
            self.check_unused(tables, mode).await.map(|()| tokens)
        };
        match attempt.await {
            Ok(tokens) => {
                for (table, token) in tables.iter().zip(tokens) {
                    self.note_table_lock(*table, mode, token);
                }
                Ok(true)
            }
            Err(error) => {
                let cache = self.source.router.cache();
                let since = self.state.borrow().savepoints.last_lock(SYSTEM_SHARD, &cache.map());
                let release = RequestBody::ReleaseSince { txn: self.id, since };
                self.source.ask(SYSTEM_SHARD, release).await?;
                if matches!(error, TxnError::LockTimeout) { Ok(false) } else { Err(error) }
            }
        }
    }

    /// Fails with [`TxnError::LockTimeout`] if the system shard has a conflicting holder or waiter.
    async fn lock_tentatively(
        &self,
        table: TableId,
        mode: TableLockMode,
    ) -> Result<LockToken, TxnError> {
        let body = TableLockBody {
            txn: self.as_ref(),
            table,
            mode,
            held: self.table_modes(table),
            users: None,
            is_tentative: true,
            wait: Wait::No,
        };
        match self.source.ask(SYSTEM_SHARD, RequestBody::LockTable(Box::new(body))).await? {
            ShardResponse::TableLocked(token, _) => Ok(token),
            ShardResponse::Done => Err(TxnError::LockTimeout), // a cancelled statement has left its place in the queue
            other => Err(unexpected(&other)),
        }
    }

    /// Closes tables at all nodes. Fails with [`TxnError::LockTimeout`] if one has a conflicting user.
    async fn check_unused(&self, tables: &[TableId], mode: TableLockMode) -> Result<(), TxnError> {
        let closings = tables.iter().map(|table| self.users_of(*table, mode, true, Wait::No));
        // A user that a node no longer reports may have been prepared, so the shards answer last.
        let is_unused = join_all(closings).await.iter().all(Vec::is_empty)
            && self.prepared_uses(tables).await?.is_empty();
        if is_unused { Ok(()) } else { Err(TxnError::LockTimeout) }
    }
}
