//! Interfaces that a replica needs: its Raft group, its store, and the other shards.
//!
//! The module `node` implements them. All futures are `'static`. Dropping one does not cancel the operation.

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;

use super::request::{RequestBody, ShardResponse};
use crate::raft::{ApplyAnswer, ProposeError, RaftGroup, ReadError};
use crate::storage::port::{ReadReply, ReadRequest, StorageError, WriteBatch};
use shardforge_base::id::{NodeId, ShardId};
use shardforge_base::time::Mono;
use shardforge_base::timestamp::Timestamp;

/// The Raft group of a shard. Tests use a simulated group.
pub trait Consensus {
    /// Proposes a command under `term`.
    ///
    /// The future ends when the entry is applied on this node, when it can never be applied, or when the leadership
    /// of `term` has ended. It must not time out earlier: the replica holds latches until then.
    fn propose(
        &self,
        term: u64,
        command: Bytes,
    ) -> LocalBoxFuture<'static, Result<ApplyAnswer, ProposeError>>;
    /// Proves leadership at a moment after the call, with a round of messages to a majority. Ends when everything
    /// committed before the call is applied on this node. Returns an error if this node does not lead.
    fn read_index(&self) -> LocalBoxFuture<'static, Result<(), ReadError>>;
    /// Whether the leader's lease is valid at `now`. While it is, no other node can be the leader.
    fn lease_valid(&self, now: Mono) -> bool;
    /// Returns the newest term that this node has seen.
    fn term(&self) -> u64;
    /// Whether this node was elected in the current term. It may not have applied its no-op entry yet.
    fn leads(&self) -> bool;
    /// Whether this node leads, has applied the no-op entry of its term and has not withdrawn from service.
    fn is_serving_leader(&self) -> bool;
    /// Returns the probable leader.
    fn leader(&self) -> Option<NodeId>;
}

impl Consensus for RaftGroup {
    fn propose(
        &self,
        term: u64,
        command: Bytes,
    ) -> LocalBoxFuture<'static, Result<ApplyAnswer, ProposeError>> {
        let group = self.clone();
        Box::pin(async move {
            let proposed = group.propose(term, command).await;
            proposed.map(|proposed| proposed.answer)
        })
    }

    fn read_index(&self) -> LocalBoxFuture<'static, Result<(), ReadError>> {
        let group = self.clone();
        Box::pin(async move { group.read_index().await })
    }

    fn lease_valid(&self, now: Mono) -> bool {
        self.lease_valid(now)
    }

    fn term(&self) -> u64 {
        self.term()
    }

    fn leads(&self) -> bool {
        self.leader() == Some(self.config().node)
    }

    fn is_serving_leader(&self) -> bool {
        self.is_serving_leader()
    }

    fn leader(&self) -> Option<NodeId> {
        self.leader()
    }
}

/// The store of a shard.
pub trait StoreHandle {
    /// Reads from the state of the store at the time of the call, not of the first poll.
    fn read(
        &self,
        request: ReadRequest,
    ) -> LocalBoxFuture<'static, Result<ReadReply, StorageError>>;
    /// Writes a batch. Batches are written in the order of the calls, and later reads see them. The node halts if a
    /// write fails.
    fn write(&self, batch: WriteBatch);
}

/// The other shards of the cluster.
pub trait OtherShards {
    /// Ends the read leases up to an epoch, and returns a timestamp after it. For `u64::MAX` that is granted after this call.
    /// `Err` is temporary: try again later.
    fn recall_leases(&self, epoch: u64) -> LocalBoxFuture<'static, Result<Timestamp, ()>>;
    /// Ends the catalog leases of a node. Returns `false` if it does not answer.
    fn revoke_lease_of(&self, node: NodeId) -> LocalBoxFuture<'static, bool>;
    /// Sends a request that may be executed twice to a shard. `Err` means that there is no usable answer at present.
    fn ask(
        &self,
        shard: ShardId,
        body: RequestBody,
    ) -> LocalBoxFuture<'static, Result<ShardResponse, ()>>;
}
