//! What a transaction reads differently in the catalog than a reader at another timestamp.

use bytes::Bytes;

use super::error::TxnError;
use super::transaction::{Transaction, unexpected};
use super::types::CommandNumber;
use crate::replica::request::{RequestBody, ShardResponse};
use shardforge_base::id::SYSTEM_SHARD;
use shardforge_base::key::{Key, Span};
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

    /// Returns the buffered writes in a span. `None` stands for a deletion.
    pub fn own_writes(&self, span: &Span) -> Vec<(Key, Option<Bytes>)> {
        self.state.borrow().buffer.within(span, CommandNumber::NEWEST)
    }
}
