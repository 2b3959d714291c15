//! What a transaction reads differently in the catalog than a reader at another timestamp.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::error::TxnError;
use super::reads::LockedTable;
use super::transaction::{Transaction, unexpected};
use super::types::{CommandNumber, Isolation, TxnOptions};
use crate::replica::request::{Grant, RequestBody, ShardResponse};
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::key::{Key, Span};
use shardforge_base::table_lock::TableLockMode;
use shardforge_base::timestamp::Timestamp;

impl Transaction {
    /// Returns the keys that changes of the catalog may have written between `other` and the transaction's timestamp.
    /// `None` means that any key may have changed.
    ///
    /// # Errors
    ///
    /// [`TxnError::Unavailable`] if the system shard does not answer.
    pub async fn catalog_writes_since(
        &self,
        other: Timestamp,
    ) -> Result<Option<Vec<Key>>, TxnError> {
        let at = self.timestamp().await?;
        if at == other {
            return Ok(Some(Vec::new()));
        }
        if self.is_stale {
            return Ok(None);
        }
        let body = RequestBody::CatalogWrites { after: at.min(other), up_to: at.max(other) };
        match self.source.ask(SYSTEM_SHARD, body).await? {
            ShardResponse::Keys(keys) => Ok(keys),
            other => Err(unexpected(&other)),
        }
    }

    /// Checks that no table that the transaction reads has lost its storage, an index or a column up to a grant. Later writers
    /// do not change these, so a refresh would not find their writes. The same holds for the rows of a new partition.
    /// Call it if the grant has another catalog version.
    pub(super) async fn check_read_tables(&self, grant: Grant) -> Result<(), TxnError> {
        let unused = BTreeSet::from_iter(self.state.borrow().locked_tables.unused.iter().copied());
        let (tables, old) = {
            let state = self.state.borrow();
            // The running statement may read these later. A fence protects those that it writes.
            let used = self
                .table_uses()
                .into_iter()
                .filter(|(_, held)| held.iter().all(|mode| mode < TableLockMode::RowExclusive));
            let used = used.filter(|(table, _)| !unused.contains(table));
            let all = state.reads.tables().chain(used.map(|(table, ..)| table));
            let mut tables = BTreeSet::from_iter(all);
            tables.retain(|table| {
                !state
                    .locked_tables
                    .tables
                    .contains(&LockedTable { table: *table, is_fenced: true })
            });
            (tables, Grant::derived(state.at, state.catalog_version))
        };
        let mut locked = Vec::from_iter(self.table_uses().into_iter().map(|(table, _)| table));
        locked.retain(|table| !unused.contains(table));
        let is_needed = self.options.isolation != Isolation::ReadCommitted
            && !(tables.is_empty() && locked.is_empty());
        let Some(definitions) = self.source.definitions.get().filter(|_| is_needed) else {
            return Ok(());
        };
        // This transaction may change the catalog at the granted timestamp itself.
        let new = Grant { first: Timestamp(grant.first.0 - 1), ..grant };
        let snapshots = [old, new].map(|grant| {
            let reader = self.source.begin(TxnOptions { read_only: true, ..self.options });
            // The reader borrows its timestamp. This transaction keeps the versions for it.
            {
                let mut state = reader.state.borrow_mut();
                (state.start, state.first_catalog_version) = (grant.first, grant.catalog_version);
            }
            reader.begin_at(grant);
            reader
        });
        match definitions.are_kept(&tables, &locked, &snapshots).await? {
            true => Ok(()),
            false => {
                Err(TxnError::Serialization("the definition of a table that was read changed"))
            }
        }
    }

    /// Lets the transaction move to a later timestamp although the catalog that it has read has changed.
    pub fn forget_catalog_reads(&self) {
        self.state.borrow_mut().reads.remove_system();
    }

    /// Returns the buffered writes in a span. `None` stands for a deletion.
    pub fn own_writes(&self, span: &Span) -> Vec<(Key, Option<Bytes>)> {
        self.state.borrow().buffer.within(span, CommandNumber::NEWEST)
    }
}
