//! Finds the keys of a table that were written after a timestamp. The stores skip their files without newer versions.

use super::error::TxnError;
use super::transaction::Transaction;
use crate::replica::request::HistoryBody;
use crate::storage::port::Family;
use crate::storage::versioned::split_physical;
use shardforge_base::id::{SYSTEM_SHARD, ShardId};
use shardforge_base::key::{Key, Span};
use shardforge_base::timestamp::Timestamp;

/// The rest of a search. It can pass from one transaction to the next.
#[derive(Clone, Debug)]
pub struct ChangeSearch {
    rows: Span,
    /// The shards of `init` that are not done. The last one is the present one.
    shards: Vec<ShardId>,
    request: HistoryBody,
}

impl Transaction {
    /// Begins a search for the rows of a span that were written after a timestamp, and up to that of this transaction.
    ///
    /// # Errors
    ///
    /// Those of the oracle.
    pub async fn search_changes(
        &self,
        rows: Span,
        after: Timestamp,
    ) -> Result<ChangeSearch, TxnError> {
        let up_to = self.timestamp().await?;
        let shards = self.source.router.cache().map().first_shards();
        let shards = shards.filter(|shard| *shard != SYSTEM_SHARD).collect();
        let span = rows.clone();
        let request =
            HistoryBody { family: Family::Data, span, after, up_to, includes_older: false };
        Ok(ChangeSearch { rows, shards, request })
    }

    /// Returns the next keys of a search, or `None` at its end. A list may be empty, and may repeat the last key of the one before.
    ///
    /// # Errors
    ///
    /// Those of a read. [`TxnError::TooOld`] unless a transaction at the lower timestamp has kept the versions.
    pub async fn changed_keys(
        &self,
        search: &mut ChangeSearch,
    ) -> Result<Option<Vec<Key>>, TxnError> {
        let Some(&shard) = search.shards.last() else { return Ok(None) };
        let versions = self.history(shard, &mut search.request).await?;
        if search.request.span.is_empty() {
            search.shards.pop();
            search.request.span = search.rows.clone();
        }
        let mut keys =
            Vec::from_iter(versions.iter().filter_map(|(key, _)| split_physical(&key.0)));
        keys.dedup_by_key(|(key, _)| *key);
        Ok(Some(keys.into_iter().map(|(key, _)| key.to_vec().into()).collect()))
    }
}
