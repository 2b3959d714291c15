//! Interfaces through which transactions reach nodes and the catalog.

use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;

use super::error::TxnError;
use super::transaction::Transaction;
use crate::replica::error::ReplicaError;
use crate::replica::range_cache::RowRef;
use crate::replica::request::{KeyRead, ShardRequest, ShardResponse, SpanRead, StoredVersion};
use shardforge_base::id::{NodeId, TableId};
use shardforge_base::key::Span;

/// Why a call has no response.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CallError {
    /// The node returned an error.
    #[error(transparent)]
    Refused(#[from] ReplicaError),
    /// The request was certainly not delivered.
    #[error("not sent")]
    NotSent,
    /// The request may or may not have been executed.
    #[error("no answer")]
    Lost,
}

/// Compares the definitions of tables, which only the layer of SQL can decode.
pub trait TableDefinitions {
    /// Whether tables have kept their storage, indexes and columns from the first snapshot to the second one,
    /// and the `locked` ones their partitions.
    fn are_kept<'a>(
        &'a self,
        tables: &'a BTreeSet<TableId>,
        locked: &'a [TableId],
        snapshots: &'a [Transaction; 2],
    ) -> LocalBoxFuture<'a, Result<bool, TxnError>>;
}

/// Sends requests to nodes, including this one.
pub trait ShardCalls {
    /// Sends a request to a node. The caller may drop the future to stop waiting. The result is `Lost` as soon as it
    /// is certain that no response will arrive.
    fn call(
        &self,
        to: NodeId,
        request: Rc<ShardRequest>,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, CallError>>;

    /// Returns the nodes that may run transactions: this node, and all from which a message has arrived recently.
    fn nodes(&self) -> Vec<NodeId>;

    /// Whether the cluster has no other node. Then no call is lost or repeated, and no other leader can answer.
    fn is_single_node(&self) -> bool {
        false
    }

    /// Executes a request on this node without waiting. Returns `None` if it would have to wait; use [`Self::call`]
    /// then.
    fn try_call(&self, _request: &ShardRequest) -> Option<Result<ShardResponse, ReplicaError>> {
        None
    }

    /// As [`Self::try_call`], for one key without a lock. The inner `None` means that the key has no version.
    fn try_read(&self, _read: &KeyRead<'_>) -> Option<Option<StoredVersion>> {
        None
    }

    /// As [`Self::try_call`], for a scan without locks. Passes the rows to `visit` and returns the unread rest of the
    /// span.
    fn try_scan(
        &self,
        _read: &SpanRead<'_>,
        _visit: &mut dyn FnMut(RowRef<'_>),
    ) -> Option<Option<Span>> {
        None
    }
}
